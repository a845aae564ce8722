//! Where a new Rust project gets Clinch from: the packaged crates that were installed with this program, or a clone.
//!
//! Invariant: the project asks no registry for a crate of Clinch. They are in none, and others could take their names there.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use super::VENDOR;

/// The crates that a project gets, without `clinch-`. Cargo also reads the optional ones.
const PARTS: &str = "actor backup cli client example-actors gateway harness macros membership raft runner seams server shard sim sql storage transport types";

/// The code of Clinch on this machine.
#[derive(Debug)]
pub(super) enum Source {
    /// The root of a clone. The project refers to it.
    Clone(PathBuf),
    /// The file of each packaged crate, by name. The project gets copies, so that an upgrade of the package does not change it.
    Crates(BTreeMap<String, PathBuf>),
}

fn crates() -> impl Iterator<Item = String> {
    let parts = PARTS.split(' ').map(|part| format!("clinch-{part}"));
    parts.chain(["clinch".to_owned()])
}

/// Whether a crate of Clinch has this name.
pub(super) fn is_crate(name: &str) -> bool {
    crates().any(|known| known == name.replace('_', "-"))
}

impl Source {
    /// The source in `given`. Without it, the crates beside this program, or else the clone in which it was built.
    pub(super) fn find(given: Option<&Path>) -> anyhow::Result<Self> {
        if let Some(folder) = given {
            return Self::at(folder).with_context(|| format!("--source {}", folder.display()));
        }
        let program = std::env::current_exe()?;
        let prefix = program.ancestors().nth(2).unwrap_or(Path::new("/"));
        let installed = prefix.join("share/clinch/crates");
        if installed.exists() {
            return Self::at(&installed).with_context(|| installed.display().to_string());
        }
        Self::at(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."))
            .ok()
            .with_context(|| {
                format!(
                    "the crates of Clinch are not in {}. Install the package or the archive of Clinch, or name a clone of its \
                     repository with --source DIR. For a TypeScript project, add --lang typescript",
                    installed.display()
                )
            })
    }

    fn at(folder: &Path) -> anyhow::Result<Self> {
        let folder = folder.canonicalize()?;
        if folder.join("node/Cargo.toml").is_file() && folder.join("Cargo.lock").is_file() {
            return Ok(Self::Clone(folder));
        }
        let mut files = BTreeMap::new();
        for name in crates() {
            let file = format!("{name}-{}.crate", env!("CARGO_PKG_VERSION"));
            ensure!(
                folder.join(&file).is_file(),
                "this is no clone of Clinch, and it has no file {file}, which `cargo crates` writes in a clone"
            );
            files.insert(name, folder.join(file));
        }
        Ok(Self::Crates(files))
    }

    /// A sentence for the user.
    pub(super) fn about(&self) -> String {
        match self {
            Self::Clone(root) => format!("It depends on the clone of Clinch in {}.", root.display()),
            Self::Crates(_) => format!("Its folder {VENDOR} has the crates of Clinch."),
        }
    }

    /// Adds the crates to a project, if it needs copies, and the lock file with which Clinch was tested. Returns the path of the crate
    /// `clinch`.
    pub(super) fn add_to(&self, project: &Path) -> anyhow::Result<String> {
        let (clinch, lock) = match self {
            Self::Clone(root) => (root.join("node"), root.join("Cargo.lock")),
            Self::Crates(files) => {
                for (name, file) in files {
                    unpack(file, &project.join(VENDOR).join(name))
                        .with_context(|| file.display().to_string())?;
                }
                let clinch = Path::new(VENDOR).join("clinch");
                let lock = project.join(&clinch).join("Cargo.lock");
                (clinch, lock)
            }
        };
        // Not `fs::copy`: the file may be read-only, and Cargo has to add the project to it.
        fs::write(project.join("Cargo.lock"), fs::read(lock)?)?;
        let clinch = clinch.into_os_string().into_string();
        clinch.map_err(|path| anyhow::anyhow!("the path {} is not UTF-8", path.display()))
    }
}

/// Unpacks a crate, and points its dependencies on other crates of Clinch to the folders beside it.
fn unpack(file: &Path, folder: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(folder)?;
    // With `-m`, Cargo notices when these files replace those of an earlier release.
    let tar = Command::new("tar")
        .args([
            "--extract",
            "--gzip",
            "-m",
            "--no-same-owner",
            "--strip-components=1",
            "--file",
        ])
        .arg(file)
        .current_dir(folder)
        .output()
        .context("tar cannot be run")?;
    ensure!(
        tar.status.success(),
        "{}",
        String::from_utf8_lossy(&tar.stderr).trim()
    );
    let file = folder.join("Cargo.toml");
    let mut manifest: toml::Table = fs::read_to_string(&file)?.parse()?;
    let tables = manifest
        .iter_mut()
        .filter(|(key, _)| key.ends_with("dependencies"));
    for (name, dependency) in tables.filter_map(|(_, table)| table.as_table_mut()).flatten() {
        if let Some(dependency) = dependency.as_table_mut().filter(|_| is_crate(name)) {
            dependency.insert("path".to_owned(), format!("../{name}").into());
        }
    }
    Ok(fs::write(file, manifest.to_string())?)
}
