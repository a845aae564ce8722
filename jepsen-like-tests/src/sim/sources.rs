//! A hash of the sources of the product and the simulator, from which the simulations of the gate take their seeds.
//!
//! Invariant: it depends only on the content of the Rust files below a `src`, and of the lock file. So every clone of a commit has the
//! same hash, and a change of the documentation does not change it.

use std::ops::Range;
use std::path::Path;

use anyhow::Context as _;
use clinch_types::hash_128;

use crate::bed::{SEED_VARIABLE, number};

/// The packages outside of `crates` that the simulator is built from.
const PACKAGES: [&str; 4] = ["jepsen-like-tests", "membership", "node/server", "storage"];
/// The first seed lies in this range, far above the seeds that have faults of their own.
const FIRST_SEEDS: Range<u64> = 1_000_000_000_000..10_000_000_000_000;

/// The first seed for these sources.
pub(super) fn seed() -> anyhow::Result<u64> {
    let hash = hash(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/..")))?;
    Ok(FIRST_SEEDS.start + hash as u64 % (FIRST_SEEDS.end - FIRST_SEEDS.start))
}

/// Runs a test with as many seeds as the variable `count` says, by default one. The first is `CLINCH_SEED`, or that of the sources.
///
/// # Errors
/// The first error of `test`, with its seed.
pub fn for_each_seed(count: &str, mut test: impl FnMut(u64) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let first = number(SEED_VARIABLE, seed()?);
    (first..first + number(count, 1)).try_for_each(|seed| {
        // Before the test, which may panic.
        println!("{SEED_VARIABLE}={seed}");
        test(seed).with_context(|| format!("with {SEED_VARIABLE}={seed}"))
    })
}

/// The hash of the repository in `root`.
fn hash(root: &Path) -> anyhow::Result<u128> {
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
