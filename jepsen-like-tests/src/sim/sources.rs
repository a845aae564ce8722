//! A hash of the sources of the product and the simulator, from which the check takes its seeds.
//!
//! Invariant: it depends only on the content of the Rust files below a `src`, and of the lock file. So every clone of a commit has the
//! same hash, and a change of the documentation does not change it.

use std::path::Path;

use anyhow::Context as _;
use clinch_types::hash_128;

/// The packages outside of `crates` that the simulator is built from.
const PACKAGES: [&str; 4] = ["jepsen-like-tests", "membership", "node/server", "storage"];

/// The hash of the repository in `root`.
pub(super) fn hash(root: &Path) -> anyhow::Result<u128> {
    let read = || {
        let mut packages = Vec::from(PACKAGES.map(|name| root.join(name)));
        for entry in std::fs::read_dir(root.join("crates"))? {
            packages.push(entry?.path());
        }
        let lock = hash_128(&[&std::fs::read(root.join("Cargo.lock"))?]);
        packages
            .iter()
            .try_fold(lock, |sum, package| add(sum, &package.join("src")))
    };
    read().with_context(|| format!("cannot read the sources in {}: give --seed", root.display()))
}

/// Adds the hashes of the Rust files at or below `path`. A sum does not depend on the order in which a folder lists them.
fn add(sum: u128, path: &Path) -> std::io::Result<u128> {
    if path.is_dir() {
        std::fs::read_dir(path)?.try_fold(sum, |sum, entry| add(sum, &entry?.path()))
    } else if path.is_file() && path.extension().is_some_and(|extension| extension == "rs") {
        Ok(sum.wrapping_add(hash_128(&[&std::fs::read(path)?])))
    } else {
        Ok(sum)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash_with(changed: &str) -> u128 {
        let root = tempfile::tempdir().unwrap();
        let files = ["Cargo.lock", "crates/a/src/lib.rs", "node/server/src/b/c.rs"].map(|name| (name, name));
        for (name, text) in files.into_iter().chain([(changed, "changed")]) {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        hash(root.path()).unwrap()
    }

    #[test]
    fn hash_changes_with_the_code_and_with_nothing_else() {
        let usual = hash_with("README.md");
        for other in [
            "node/tests/a.rs",
            "node/server/src/b/c.rs~",
            "crates/.DS_Store",
            "target/a.rs",
        ] {
            assert_eq!(hash_with(other), usual, "{other}");
        }
        for code in [
            "Cargo.lock",
            "crates/a/src/lib.rs",
            "node/server/src/b/c.rs",
            "storage/src/new.rs",
        ] {
            assert_ne!(hash_with(code), usual, "{code}");
        }
    }
}
