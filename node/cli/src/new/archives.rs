//! Where a new TypeScript project gets Clinch from: npm archives, of which it keeps copies.
//!
//! Invariant: the project names each package of Clinch by the path of a file. Their names are not ours in any registry.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use super::VENDOR;

/// The package with the launcher and the preload.
const LAUNCHER: &str = "clinch";
/// The packages with the program.
pub(super) const PLATFORMS: [&str; 4] = [
    "clinch-darwin-arm64",
    "clinch-darwin-x64",
    "clinch-linux-arm64",
    "clinch-linux-x64",
];

/// The npm packages of Clinch on this machine, by name. Each is an archive or an installed folder.
#[derive(Debug)]
pub(super) struct Archives(BTreeMap<&'static str, PathBuf>);

fn file_of(package: &str) -> String {
    format!("{package}-{}.tgz", env!("CARGO_PKG_VERSION"))
}

impl Archives {
    /// The archives in `given`. Without it, the packages from which this program runs, if npm has installed it.
    pub(super) fn find(given: Option<&Path>) -> anyhow::Result<Option<Self>> {
        if let Some(folder) = given {
            return Self::at(folder).map(Some);
        }
        let Some(launcher) = std::env::var_os("CLINCH_NPM_PACKAGE") else {
            return Ok(None);
        };
        let program = std::env::current_exe()?;
        let folder = program.ancestors().nth(2).unwrap_or(&program);
        let platform = PLATFORMS.into_iter().find(|name| folder.ends_with(name));
        Ok(platform.map(|name| Self([(LAUNCHER, launcher.into()), (name, folder.into())].into())))
    }

    fn at(folder: &Path) -> anyhow::Result<Self> {
        let names = PLATFORMS.into_iter().chain([LAUNCHER]);
        let mut files: BTreeMap<_, _> = names.map(|name| (name, folder.join(file_of(name)))).collect();
        files.retain(|_, file| file.is_file());
        ensure!(
            files.contains_key(LAUNCHER) && files.len() > 1,
            "--source {}: a TypeScript project needs a folder with {} and the archive of a platform, such as {}. \
             `cargo xtask package` writes them",
            folder.display(),
            file_of(LAUNCHER),
            file_of("clinch-linux-x64")
        );
        Ok(Self(files))
    }

    fn platforms(&self) -> impl Iterator<Item = &'static str> {
        self.0.keys().copied().filter(|name| *name != LAUNCHER)
    }

    /// A sentence for the user.
    pub(super) fn about(&self) -> String {
        let platforms = Vec::from_iter(self.platforms().map(|name| name.trim_start_matches("clinch-")));
        format!(
            "Its folder {VENDOR} has Clinch for {}: commit it with the project.",
            platforms.join(", ")
        )
    }

    /// Copies the archives into a project. Returns what its `package.json` needs after the last of its `dependencies`.
    pub(super) fn add_to(&self, project: &Path) -> anyhow::Result<String> {
        let vendor = project.join(VENDOR);
        fs::create_dir(&vendor)?;
        for (name, from) in &self.0 {
            let archive = File::create(vendor.join(file_of(name)))?;
            copy(from, archive).with_context(|| from.display().to_string())?;
        }
        let line = |name| format!("\n    \"{name}\": \"file:{VENDOR}/{}\"", file_of(name));
        // npm skips an optional package that is for another platform.
        let optional = Vec::from_iter(self.platforms().map(line)).join(",");
        Ok(format!(
            ",{}\n  }},\n  \"optionalDependencies\": {{{optional}",
            line(LAUNCHER)
        ))
    }
}

/// Writes a package as an archive.
fn copy(package: &Path, mut archive: File) -> anyhow::Result<()> {
    if package.is_file() {
        std::io::copy(&mut File::open(package)?, &mut archive)?;
        return Ok(());
    }
    let gzip = Command::new("gzip")
        .arg("--fast")
        .stdin(Stdio::piped())
        .stdout(archive)
        .spawn();
    let mut gzip = gzip.context("gzip cannot be run")?;
    let mut tar = tar::Builder::new(gzip.stdin.take().context("gzip has no input")?);
    tar.mode(tar::HeaderMode::Deterministic);
    tar.sparse(false);
    // Not all folders: a package manager may have added one.
    tar.append_dir_all("package/bin", package.join("bin"))?;
    for entry in fs::read_dir(package)? {
        let entry = entry?;
        if entry.path().is_file() {
            tar.append_path_with_name(entry.path(), Path::new("package").join(entry.file_name()))?;
        }
    }
    drop(tar.into_inner()?);
    ensure!(gzip.wait()?.success(), "gzip has failed");
    Ok(())
}
