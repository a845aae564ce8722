//! The files, the user and the unit of a node, where the package has them.
//!
//! Invariant: nothing is written on a machine that has the files or the data of another node.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::bundle::{BACKUP_ENV, Files, MANIFEST, Manifest, RUNNER_ENV, updated};
use super::{PUBLIC, SECRET, read, write};
use crate::terminal::say;
use clinch_server::Settings;

/// The file in the data directory with [`Manifest::identity`]. The disk may outlive `/etc`.
const OWNER: &str = "setup-id";

pub(super) struct Machine {
    /// The name of the program, its package, its user and its unit.
    pub(super) name: String,
    user: u32,
    etc: PathBuf,
    pub(super) config: PathBuf,
    pub(super) data: PathBuf,
    /// That of the last `setup`.
    pub(super) installed: Option<Manifest>,
}

/// What a reload does not apply.
#[derive(Clone, Copy)]
pub(super) struct Changed {
    unit: bool,
    runner_token: bool,
}

/// Runs a command, and returns its output.
pub(super) fn output(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .with_context(|| format!("running {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn has_files(dir: &Path) -> bool {
    dir.read_dir()
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| entry.file_name() != "lost+found")
}

impl Machine {
    /// This machine, if it is new or is this node already.
    pub(super) fn claim(name: String, manifest: &Manifest) -> anyhow::Result<Self> {
        ensure!(
            rustix::process::geteuid().is_root(),
            "this command needs root: run it with sudo"
        );
        let user = output("id", &["-u", &name]).with_context(|| {
            format!(
                "the user {name} is missing: install the package, \
                 or run `useradd --system --user-group {name}`"
            )
        })?;
        let (etc, wanted) = (Path::new("/etc").join(&name), manifest.identity());
        let (config, mut data) = (
            etc.join(format!("{name}.toml")),
            Path::new("/var/lib").join(&name),
        );
        let installed = read(&etc.join(MANIFEST))?
            .as_deref()
            .map(Manifest::parse)
            .transpose()?;
        let remedy = format!(
            "To reuse the machine, remove that node from its cluster, stop it, and move {} and its data away",
            etc.display()
        );
        match installed.as_ref().map(Manifest::identity) {
            Some(found) => ensure!(
                found == wanted,
                "this machine is {found}, and the bundle is for {wanted}. {remedy}"
            ),
            None => ensure!(
                !config.exists() && !has_files(&etc.join("certs")),
                "{} has a node that was set up by hand. {remedy}",
                etc.display()
            ),
        }
        ensure!(
            installed
                .as_ref()
                .is_none_or(|old| old.cluster.written <= manifest.cluster.written),
            "this machine has a newer bundle, and the older one may have replaced tokens or keys: run `clinch init` again, and use its bundle"
        );
        if config.exists() {
            data = Settings::load(&config)?.node.data_dir;
        }
        match read(&data.join(OWNER))? {
            Some(found) => ensure!(
                found == wanted,
                "{} has the data of {found}, and the bundle is for {wanted}. {remedy}",
                data.display()
            ),
            None if installed.is_none() && has_files(&data) => {
                bail!("{} has the data of another node. {remedy}", data.display())
            }
            None => {}
        }
        Ok(Self {
            name,
            user: user.parse()?,
            etc,
            config,
            data,
            installed,
        })
    }

    /// Whether the node has entered its cluster with the data directory that it has now.
    pub(super) fn has_entered(&self) -> bool {
        clinch_storage::noted(&self.data, "cluster").is_some()
    }

    /// Writes all files.
    pub(super) fn install(&mut self, manifest: &Manifest, files: &Files) -> anyhow::Result<Changed> {
        let runner_token =
            read(&self.etc.join(RUNNER_ENV))?.is_some_and(|old| Some(&old) != files.get(RUNNER_ENV));

        // The node must be able to enter the new folders, whatever the mask of its operator is.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        let (certs, user) = (self.etc.join("certs"), Some(self.user));
        fs::create_dir_all(&certs).with_context(|| certs.display().to_string())?;
        self.configure(manifest)?;
        // Only systemd reads the token of the runners.
        let places = manifest.certificate_files().map(|name| (&certs, name, user));
        for (folder, name, owner) in places.into_iter().chain([
            (&self.etc, BACKUP_ENV.to_owned(), user),
            (&self.etc, RUNNER_ENV.to_owned(), None),
        ]) {
            if let Some(text) = files.get(&name) {
                write(
                    &folder.join(&name),
                    text,
                    if name.ends_with(".pem") { PUBLIC } else { SECRET },
                    owner,
                )?;
            }
        }
        self.give_folder(&self.data)?;
        write(&self.data.join(OWNER), manifest.identity(), SECRET, user)?;
        let backup = &manifest.cluster.backup;
        Ok(Changed {
            unit: backup.starts_with('/') && self.allow_writes(backup)?,
            runner_token,
        })
    }

    /// Writes the configuration and the manifest, in an order after which an interrupted `setup` can be repeated.
    pub(super) fn configure(&mut self, manifest: &Manifest) -> anyhow::Result<()> {
        let record = || write(&self.etc.join(MANIFEST), toml::to_string(manifest)?, PUBLIC, None);
        let new = manifest.config(&self.data);
        if let Some((old, file)) = self.installed.as_ref().zip(read(&self.config)?) {
            let new = updated(&file, &old.config(&self.data), &new)
                .with_context(|| self.config.display().to_string())?;
            if new != file {
                write(&self.config, new, PUBLIC, None)?;
            }
            record()?;
        } else {
            record()?;
            write(&self.config, new, PUBLIC, None)?;
        }
        self.installed = Some(manifest.clone());
        Ok(())
    }

    /// Starts the unit, or makes its running node reload the files.
    pub(super) fn start(&self, changed: Changed) -> anyhow::Result<()> {
        let name = &self.name;
        if changed.unit {
            output("systemctl", &["daemon-reload"])?;
        }
        // Before the reload, so that its actors can still save.
        if changed.runner_token {
            output("systemctl", &["try-restart", &format!("{name}-runner")])?;
        }
        if clinch_storage::FileDisk::is_in_use(&self.data) {
            output("systemctl", &["reload", name])?;
            if changed.unit {
                say(&format!(
                    "note: the node can write to its new backup folder only after `systemctl restart {name}`"
                ));
            }
        }
        output("systemctl", &["enable", "--now", name]).map(drop)
    }

    /// Creates a folder for the node. One that has files keeps its owner.
    fn give_folder(&self, dir: &Path) -> anyhow::Result<()> {
        let give = || {
            fs::create_dir_all(dir)?;
            if has_files(dir) || dir.metadata()?.uid() == self.user {
                Ok(())
            } else {
                chown(dir, Some(self.user), None)
            }
        };
        give().with_context(|| format!("{} must be a folder of the user {}", dir.display(), self.name))
    }

    /// Returns whether the unit has changed.
    fn allow_writes(&self, folder: &str) -> anyhow::Result<bool> {
        self.give_folder(Path::new(folder))?;
        let dir = PathBuf::from(format!("/etc/systemd/system/{}.service.d", self.name));
        let quoted = folder
            .replace('\\', "\\\\")
            .replace('"', "\\\"")
            .replace('%', "%%");
        // With the `-`, a missing mount stops only the backups, and not the node.
        let (path, text) = (
            dir.join("backup.conf"),
            format!("[Unit]\nAfter=remote-fs.target\n[Service]\nReadWritePaths=\"-{quoted}\"\n"),
        );
        let has_changed = read(&path)?.as_ref() != Some(&text);
        fs::create_dir_all(dir)?;
        write(&path, text, PUBLIC, None)?;
        Ok(has_changed)
    }
}
