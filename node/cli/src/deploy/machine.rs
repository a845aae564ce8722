//! The files, the user and the unit of a node, where the package has them.
//!
//! Invariant: nothing is written on a machine that has the files or the data of another node.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

use super::bundle::{BACKUP_CA, BACKUP_ENV, Files, MANIFEST, Manifest, RUNNER_ENV, updated};
use super::merge::{self, TOKEN, Versions};
use super::record::{RECORD, Record};
use super::unit::{self, output, systemctl};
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
    config: bool,
}

/// What `setup` is going to write.
pub(super) struct Plan {
    files: Files,
    record: Record,
    changed: Changed,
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

    /// Whether the cluster has existed, as far as this machine knows. It may have lost its disk since.
    pub(super) fn knows_cluster(&self) -> bool {
        let has_only_waited = |old: &Manifest| {
            !old.knows_cluster && old.cluster.founder() != Some(old.node) && self.data.join(OWNER).exists()
        };
        self.has_entered()
            || self
                .installed
                .as_ref()
                .is_some_and(|old| !old.bootstrap && !has_only_waited(old))
    }

    /// The names of the files that a bundle may have, and their places.
    fn places(&self, manifest: &Manifest) -> Vec<(String, PathBuf)> {
        let certs = manifest
            .certificate_files()
            .map(|name| (name.clone(), self.etc.join("certs").join(name)));
        [
            certs,
            [BACKUP_ENV, BACKUP_CA, RUNNER_ENV].map(|name| (name.to_owned(), self.etc.join(name))),
        ]
        .concat()
    }

    /// The record of the last `setup`. Releases before 0.1.2 write none: then the files that are not newer than it are its bundle.
    fn record(
        &self,
        old: &Manifest,
        present: &Files,
        new: &Files,
        takes_new: bool,
    ) -> anyhow::Result<Record> {
        let record = read(&self.etc.join(RECORD))?
            .as_deref()
            .map(Record::parse)
            .transpose()?
            .unwrap_or_default();
        let written = old.cluster.written;
        if record.written >= written {
            return Ok(record);
        }
        let time = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
        let (end, mut files) = (
            time(&self.data.join(OWNER)).max(time(&self.etc.join(MANIFEST))),
            present.clone(),
        );
        for (name, path) in self.places(old) {
            if time(&path) > end || name == RUNNER_ENV {
                ensure!(
                    takes_new
                        || !present
                            .get(&name)
                            .zip(new.get(&name))
                            .is_some_and(|(own, new)| merge::contradicts(&name, own, new)),
                    "{} was edited, and the bundle has other values. To keep yours, copy the file into the folder and run `clinch init`. \
                     --force takes those of the bundle",
                    path.display()
                );
                files.remove(&name);
            }
        }
        Ok(Record {
            written,
            changed: written,
            files,
            ..record
        })
    }

    /// Checks a bundle against this machine, and merges its files. Writes nothing.
    pub(super) fn plan(&self, manifest: &Manifest, mut new: Files, is_forced: bool) -> anyhow::Result<Plan> {
        new.remove(MANIFEST);
        if new.contains_key(BACKUP_CA)
            && let Some(keys) = new.get_mut(BACKUP_ENV)
            && merge::variable(keys, "SSL_CERT_FILE").is_none()
        {
            *keys = format!("SSL_CERT_FILE={}\n{keys}", self.etc.join(BACKUP_CA).display());
        }
        let mut present = Files::new();
        for (name, path) in self.places(manifest) {
            present.extend(read(&path)?.map(|text| (name, text)));
        }
        let installed = self.installed.as_ref();
        let last = installed
            .map(|old| {
                self.record(
                    old,
                    &present,
                    &new,
                    is_forced || manifest.member().keeps_certificate,
                )
            })
            .transpose()?
            .unwrap_or_default();
        let record = last.after(
            installed.unwrap_or(manifest),
            manifest,
            new,
            is_forced || installed.is_none(),
        )?;
        let files = Versions {
            present: &present,
            old: &last.files,
            new: &record.files,
            is_forced,
        }
        .merged(installed, manifest)?;
        let token = |files| merge::variable(Files::get(files, RUNNER_ENV)?, TOKEN);
        let changed = Changed {
            unit: false,
            runner_token: token(&present).is_some_and(|old| Some(old) != token(&files)),
            config: Some(self.config_for(manifest)?) != read(&self.config)?,
        };
        Ok(Plan {
            files,
            record,
            changed,
        })
    }

    /// Writes all files, in an order after which an interrupted `setup` can be repeated.
    pub(super) fn install(&mut self, manifest: &Manifest, plan: &Plan) -> anyhow::Result<Changed> {
        // The node must be able to enter the new folders, whatever the mask of its operator is.
        rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
        let (certs, user) = (self.etc.join("certs"), Some(self.user));
        fs::create_dir_all(&certs).with_context(|| certs.display().to_string())?;
        let is_first = self.installed.is_none();
        if is_first {
            self.configure(manifest)?;
        }
        for (name, path) in self.places(manifest) {
            let Some(text) = plan.files.get(&name) else {
                continue;
            };
            if !is_first && !path.exists() {
                say(&format!(
                    "note: {} is missing, and is written from the bundle",
                    path.display()
                ));
            }
            // Only systemd reads the token of the runners.
            write(
                &path,
                text,
                if name.ends_with(".pem") { PUBLIC } else { SECRET },
                user.filter(|_| name != RUNNER_ENV),
            )?;
            if plan.record.files.get(&name).is_some_and(|new| new != text) {
                say(&format!("note: {} keeps your changes", path.display()));
            }
        }
        write(
            &self.etc.join(RECORD),
            toml::to_string(&plan.record)?,
            SECRET,
            None,
        )?;
        self.configure(manifest)?;
        self.give_folder(&self.data)?;
        write(&self.data.join(OWNER), manifest.identity(), SECRET, user)?;
        let (backup, mut changed) = (&manifest.cluster.backup, plan.changed);
        if backup.starts_with('/') {
            self.give_folder(Path::new(backup))?;
            changed.unit = unit::allow_writes(&self.name, backup)?;
        }
        Ok(changed)
    }

    /// The configuration with the changes of a bundle.
    fn config_for(&self, manifest: &Manifest) -> anyhow::Result<String> {
        match self.installed.as_ref().zip(read(&self.config)?) {
            Some((old, file)) => updated(&file, &old.config(&self.data), &manifest.config(&self.data))
                .with_context(|| self.config.display().to_string()),
            None => Ok(manifest.first_config(&self.data)),
        }
    }

    /// Writes the configuration and the manifest, in an order after which an interrupted `setup` can be repeated.
    pub(super) fn configure(&mut self, manifest: &Manifest) -> anyhow::Result<()> {
        let record = || write(&self.etc.join(MANIFEST), toml::to_string(manifest)?, PUBLIC, None);
        let new = self.config_for(manifest)?;
        if let Some(file) = read(&self.config)? {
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

    /// Starts the unit, or makes its running node reload the files. Returns `false` if its operator has stopped and disabled it.
    pub(super) fn start(&self, changed: Changed) -> anyhow::Result<bool> {
        let (name, is_running) = (&self.name, clinch_storage::FileDisk::is_in_use(&self.data));
        if changed.unit {
            systemctl(&["daemon-reload"])?;
        }
        // Before the reload, so that its actors can still save.
        if changed.runner_token {
            systemctl(&["try-restart", &format!("{name}-runner")])?;
        }
        if is_running && changed.config && !self.has_entered() {
            // It has no data yet, and a reload does not apply addresses.
            systemctl(&["restart", name])?;
        } else if is_running {
            systemctl(&["reload", name])?;
            if changed.unit {
                say(&format!(
                    "note: the node can write to its new backup folder only after `systemctl restart {name}`"
                ));
            }
        }
        if self.has_entered() && unit::is_disabled(name) {
            return Ok(is_running);
        }
        systemctl(&["enable", "--now", name]).map(|()| true)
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

    /// Why the node cannot use a folder of backups. Their files are private, like the one that this leaves for the next machine.
    pub(super) fn backup_problem(&self, folder: &str) -> Option<String> {
        const TRY: &str = r#"umask 077; test -w "$0" && touch "$0/.setup" || exit 9"#;
        let name = &self.name;
        let owner = Path::new(folder)
            .metadata()
            .ok()
            .filter(|_| folder.starts_with('/'))?
            .uid();
        let as_user = [
            "--reuid",
            name,
            "--regid",
            &output("id", &["-g", name]).ok()?,
            "--init-groups",
        ];
        let tried = Command::new("setpriv")
            .args(as_user)
            .args(["sh", "-c", TRY, folder])
            .output()
            .ok()?;
        (tried.status.code() == Some(9)).then(|| {
            format!(
                "the user {name} (uid {}) cannot write to the backups in {folder}, which belongs to uid {owner}. On a shared mount it needs \
                 the same uid on all machines: run `usermod --uid {owner} {name}`. Otherwise give it the folder",
                self.user
            )
        })
    }
}
