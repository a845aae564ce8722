//! What a machine remembers of its bundles.
//!
//! Invariant: a bundle changes tokens, CAs, backups or nodes only if its folder knows their last change. A replaced token, key or CA does not
//! return.

use std::collections::BTreeSet;

use anyhow::ensure;
use clinch_types::{WallMs, pem};
use serde::{Deserialize, Serialize};

use super::bundle::{BACKUP_CA, BACKUP_ENV, Files, Manifest, sha256};
use super::folder::CA;
use super::merge::variable;

pub(super) const RECORD: &str = "setup-record.toml";
pub(super) const STALE: &str = "Use the current folder of the cluster, or update this copy with `clinch init --recover`. --force installs the bundle anyway";

/// The content of [`RECORD`]. It has secrets. Add only fields with a default.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// The time of the last bundle.
    pub(super) written: WallMs,
    /// That of the last bundle that has changed more than a certificate.
    pub(super) changed: WallMs,
    /// The hashes of the tokens, keys and CAs that were replaced.
    pub(super) replaced: BTreeSet<String>,
    /// The files of the last bundle.
    pub(super) files: Files,
}

/// The hashes of the CAs and of the key for S3.
fn of_cluster(files: &Files) -> BTreeSet<String> {
    let authorities = files
        .get(CA)
        .and_then(|text| pem::certificates(text.as_bytes()).ok());
    let key = files
        .get(BACKUP_ENV)
        .and_then(|text| variable(text, "AWS_SECRET_ACCESS_KEY"));
    authorities
        .iter()
        .flatten()
        .map(sha256)
        .chain(key.map(sha256))
        .collect()
}

impl Record {
    /// Fails without a line of the file.
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        toml::from_str(text).map_err(|_| anyhow::anyhow!("{RECORD} is damaged: delete it on the machine"))
    }

    /// The record after a bundle. Its files lack a certificate whose key was replaced.
    pub(super) fn after(
        &self,
        old: &Manifest,
        new: &Manifest,
        mut files: Files,
        is_forced: bool,
    ) -> anyhow::Result<Self> {
        let differs = |name: &str| self.files.get(name) != files.get(name);
        let nodes = |manifest: &Manifest| {
            Vec::from_iter(
                manifest
                    .cluster
                    .members()
                    .map(|member| (member.id, member.host.clone())),
            )
        };
        let changes = [
            ("admin token", old.admin_sha256 != new.admin_sha256),
            ("runner token", old.runner_sha256 != new.runner_sha256),
            ("CAs", differs(CA)),
            (
                "backups",
                differs(BACKUP_ENV) || differs(BACKUP_CA) || old.cluster.backup != new.cluster.backup,
            ),
            ("list of nodes", nodes(old) != nodes(new)),
        ];
        let changes = Vec::from_iter(
            changes
                .into_iter()
                .filter_map(|(what, is_changed)| is_changed.then_some(what)),
        );
        let [_, certificate, key] = new.certificate_files();
        if !is_forced {
            ensure!(
                old.cluster.written <= new.cluster.written,
                "this machine has a newer bundle, and the older one may have replaced tokens or keys: run `clinch init` again, and use its bundle"
            );
            ensure!(
                changes.is_empty() || new.cluster.descends_from(self.changed),
                "the bundle is from an outdated copy of the folder, and would change this machine's {}. {STALE}",
                changes.join(", ")
            );
            ensure!(
                !self.replaced.contains(&new.admin_sha256) && !self.replaced.contains(&new.runner_sha256),
                "the bundle has a token that was replaced on this machine. Use the current folder of the cluster, or delete the file of \
                 that token and run `clinch init`. --force installs the bundle anyway"
            );
            ensure!(
                self.replaced.is_disjoint(&of_cluster(&files)),
                "the bundle has a CA or an S3 key that was replaced on this machine. {STALE}"
            );
            if files
                .get(&key)
                .is_some_and(|key| self.replaced.contains(&sha256(key)))
            {
                files.retain(|name, _| *name != key && *name != certificate);
            }
        }
        let secrets = |manifest: &Manifest, files: &Files| {
            let tokens = [manifest.admin_sha256.clone(), manifest.runner_sha256.clone()];
            BTreeSet::from_iter(
                tokens
                    .into_iter()
                    .chain(of_cluster(files))
                    .chain(files.get(&key).map(sha256)),
            )
        };
        Ok(Self {
            written: new.cluster.written,
            changed: if changes.is_empty() && !is_forced {
                self.changed
            } else {
                new.cluster.written
            },
            replaced: &(&self.replaced | &secrets(old, &self.files)) - &secrets(new, &files),
            files,
        })
    }
}
