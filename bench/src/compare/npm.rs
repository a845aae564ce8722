//! Installs the packages of a peer from npm.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use super::processes::{run, version};

/// The processor, as the names of packages have it.
pub(super) const ARCH: &str = if cfg!(target_arch = "aarch64") {
    "arm64"
} else {
    "x64"
};

/// Installs `bench/peers/PEER` below `dir`, unless it is there. Returns its folder, and the version of one of its packages.
///
/// # Errors
/// When npm is missing or fails.
pub(super) fn install(
    dir: &Path,
    (peer, script): (&str, &str),
    package: &str,
    flags: &[&str],
) -> anyhow::Result<(PathBuf, String)> {
    version("npm").context("the program `npm` is not installed (it comes with Node.js)")?;
    let read = |name: &str| {
        let file = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("peers")
            .join(peer)
            .join(name);
        std::fs::read_to_string(&file).with_context(|| format!("reading {}", file.display()))
    };
    let packages = read("package.json")?;
    let wanted: serde_json::Value = serde_json::from_str(&packages)?;
    let version = wanted["dependencies"][package].as_str().unwrap_or_default();
    let dir = dir.join(format!("{peer}-{version}"));
    std::fs::create_dir_all(&dir)?;
    std::fs::write(dir.join(script), read(script)?)?;
    // Written at the end of an installation: one that was interrupted begins again.
    let installed = dir.join("installed.json");
    if std::fs::read_to_string(&installed).ok().as_ref() != Some(&packages) {
        eprintln!("installing {package} {version} (up to 300 MB)");
        std::fs::write(dir.join("package.json"), &packages)?;
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-audit", "--no-fund", "--loglevel=error"])
            .args(flags)
            .current_dir(&dir);
        // Its output would be part of the table.
        run(npm.stdout(std::io::stderr())).context("installing its packages")?;
        std::fs::write(&installed, &packages)?;
    }
    Ok((dir, version.to_owned()))
}
