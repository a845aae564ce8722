//! The file for one machine, and the configuration that follows from it.

use std::collections::BTreeMap;
use std::io::Read;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use clinch_backup::time;
use clinch_transport::{CertBundle, PeerId, check_identity};
use clinch_types::{Clock as _, NodeId, WallMs};
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use toml::Value;

use super::folder::{CA, Cluster, Member};
use super::{GATEWAY_PORT, NODE_PORT, SECRET, address};
use clinch_server::SystemClock;

pub(super) const MANIFEST: &str = "setup.toml";
pub(super) const RUNNER_ENV: &str = "runner.env";
pub(super) const BACKUP_ENV: &str = "backup.env";
/// The CAs of an S3 store.
pub(super) const BACKUP_CA: &str = "backup-ca.pem";
/// The last file of a bundle: the digest of all others.
const DIGEST: &str = "sha256";
const FORMAT: u32 = 1;
/// With regions or sites, which releases before 0.1.3 would ignore.
const FORMAT_WITH_PLACES: u32 = 2;
const BYTES_MAX: u64 = 16 << 20;

/// Which node a machine is. It has no secret.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Manifest {
    pub(super) format: u32,
    pub(super) node: NodeId,
    /// Whether the node creates the cluster if it has no data.
    pub(super) bootstrap: bool,
    /// Until when it may do so. `setup` chooses that. Releases before 0.2.0 have set no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) bootstrap_until: Option<WallMs>,
    /// Whether a host name of the cluster has only IPv6 addresses. `setup` finds that out.
    #[serde(default)]
    pub(super) ipv6: bool,
    /// Whether a `setup` on this machine has found that the cluster exists.
    #[serde(default)]
    pub(super) knows_cluster: bool,
    pub(super) admin_sha256: String,
    pub(super) runner_sha256: String,
    pub(super) cluster: Cluster,
}

/// The texts of files, by name.
pub(super) type Files = BTreeMap<String, String>;

pub(crate) fn sha256(bytes: impl AsRef<[u8]>) -> String {
    HEXLOWER.encode(ring::digest::digest(&ring::digest::SHA256, bytes.as_ref()).as_ref())
}

pub(super) fn format_for(cluster: &Cluster) -> u32 {
    match cluster.stretch_ms.is_some() || cluster.members().any(|member| member.region != 0) {
        true => FORMAT_WITH_PLACES,
        false => FORMAT,
    }
}

fn digest(files: &Files) -> String {
    sha256(String::from_iter(files.values().map(String::as_str)))
}

pub(super) fn pack(manifest: &Manifest, mut files: Files) -> anyhow::Result<Vec<u8>> {
    files.insert(MANIFEST.to_owned(), toml::to_string(manifest)?);
    let (mut archive, digest) = (tar::Builder::new(Vec::new()), digest(&files));
    for (name, text) in files.into_iter().chain([(DIGEST.to_owned(), digest)]) {
        let mut header = tar::Header::new_ustar();
        header.set_size(text.len() as u64);
        header.set_mode(SECRET);
        header.set_uid(0);
        header.set_gid(0);
        archive.append_data(&mut header, name, text.as_bytes())?;
    }
    Ok(archive.into_inner()?)
}

/// The text files of an archive. No name in it becomes a path.
pub(super) fn untar(input: impl Read) -> Option<Files> {
    let mut files = Files::new();
    for entry in tar::Archive::new(input.take(BYTES_MAX)).entries().ok()? {
        let entry = entry.ok()?;
        let name = entry
            .path()
            .ok()?
            .to_string_lossy()
            .trim_start_matches("./")
            .to_owned();
        let (is_file, size) = (entry.header().entry_type().is_file(), entry.size());
        let text = std::io::read_to_string(entry).ok();
        files.extend(
            text.filter(|text| is_file && text.len() as u64 == size)
                .map(|text| (name, text)),
        );
    }
    Some(files)
}

/// Reads and checks a bundle in memory.
pub(super) fn unpack(input: impl Read) -> anyhow::Result<(Manifest, Files)> {
    let read = || {
        let mut files = untar(input)?;
        (files.remove(DIGEST)? == digest(&files)).then_some(files)
    };
    let files = read().context(
        "the input is damaged, or is no bundle: \
                 give one of the files node-N.tar that `clinch init` has written",
    )?;
    let manifest = Manifest::parse(file(&files, MANIFEST)?)?;
    file(&files, CA)?;
    file(&files, RUNNER_ENV)?;
    if !manifest.member().keeps_certificate {
        manifest.certificate(&files[CA], &files).context(
            "the certificate cannot be used: check the clock of this machine, or run `clinch init --renew`",
        )?;
    }
    Ok((manifest, files))
}

pub(super) fn file<'a>(files: &'a Files, name: &str) -> anyhow::Result<&'a str> {
    Ok(files.get(name).with_context(|| format!("{name} is missing"))?)
}

impl Manifest {
    /// The certificate in these files, if this node can use it with these CAs.
    pub(super) fn certificate(&self, authorities: &str, files: &Files) -> anyhow::Result<CertBundle> {
        let [_, certificate, key] = self.certificate_files();
        let identity = CertBundle::from_pem(authorities, file(files, &certificate)?, file(files, &key)?)?;
        ensure!(
            *identity.peer() == PeerId::Node(self.node),
            "{certificate} is the certificate of {}",
            identity.peer()
        );
        check_identity(&identity, SystemClock.wall())?;
        Ok(identity)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let table: toml::Table = text.parse().context(MANIFEST)?;
        ensure!(
            [FORMAT, FORMAT_WITH_PLACES]
                .into_iter()
                .any(|known| table.get("format") == Some(&known.into())),
            "{MANIFEST} is from a later release of Clinch: install that release on this machine"
        );
        let manifest: Self = table.try_into().context(MANIFEST)?;
        manifest.cluster.check()?;
        ensure!(
            manifest
                .cluster
                .members()
                .any(|member| member.id == manifest.node),
            "{MANIFEST} does not list its own node"
        );
        Ok(manifest)
    }

    pub(super) fn member(&self) -> &Member {
        self.cluster
            .members()
            .find(|member| member.id == self.node)
            .expect("`parse` has checked it")
    }

    pub(super) fn others(&self) -> impl Iterator<Item = &Member> {
        self.cluster.members().filter(|member| member.id != self.node)
    }

    /// Names the node among those of all clusters.
    pub(super) fn identity(&self) -> String {
        format!(
            "node {} of cluster {} (folder id {})",
            self.node, self.cluster.name, self.cluster.id
        )
    }

    pub(super) fn certificate_files(&self) -> [String; 3] {
        [
            CA.to_owned(),
            format!("node-{}.pem", self.node),
            format!("node-{}.key", self.node),
        ]
    }

    /// The configuration of the node. Each setting is always on the same line.
    pub(super) fn config(&self, data_dir: &Path) -> String {
        let (host, text) = (&self.member().host, |text: &str| Value::from(text));
        let own = match host.parse::<IpAddr>() {
            Ok(ip) if ip.is_loopback() => vec![host.as_str()],
            Ok(_) => vec![host, "127.0.0.1"],
            Err(_) if self.ipv6 => vec!["::"],
            Err(_) => vec!["0.0.0.0"],
        };
        let seeds = Vec::from_iter(self.others().map(|other| address(&other.host, NODE_PORT)));
        let (place, for_place) = super::sites::settings(&self.cluster, self.member());
        let first_nodes = match self.member().region {
            0 => self.cluster.first_nodes,
            region => self.cluster.members_in(region).count() as u64,
        };
        format!(
            include_str!("node.toml.in"),
            node = self.node,
            data_dir = text(&data_dir.to_string_lossy()),
            listen = address(own[0], NODE_PORT),
            advertise = address(host, NODE_PORT),
            gateway = Value::from(Vec::from_iter(own.iter().map(|host| address(host, GATEWAY_PORT)))),
            name = text(&self.cluster.name),
            first_nodes = first_nodes,
            place = place,
            for_place = for_place,
            await_restore = self.cluster.await_restore,
            entry = if self.bootstrap || seeds.is_empty() {
                let until = self.bootstrap_until.map(|until| Value::from(time::show(until)));
                format!("bootstrap = {}", until.unwrap_or(true.into()))
            } else {
                format!("join = {}", Value::from(seeds))
            },
            backup = text(&self.cluster.backup),
            admin = text(&self.admin_sha256),
            runner = text(&self.runner_sha256)
        )
    }

    /// The configuration of a machine that has none. No later bundle changes the namespace of the runner token, which is the last table.
    pub(super) fn first_config(&self, data_dir: &Path) -> String {
        let mut config = self.config(data_dir);
        if self.cluster.limits_runner_token {
            config.push_str("namespace = \"default\"\n");
        }
        config
    }
}

/// Applies the difference between two results of [`Manifest::config`] to a file that its operator may have edited.
pub(super) fn updated(file: &str, old: &str, new: &str) -> anyhow::Result<String> {
    ensure!(
        old.lines().count() == new.lines().count(),
        "the bundle has lost the region or site of this node, as after `clinch init` of an earlier release: use `clinch init --recover` with a new folder"
    );
    let mut file = file.to_owned();
    for (old, new) in old.lines().zip(new.lines()).filter(|(old, new)| old != new) {
        let has = |wanted: &str| file.lines().any(|line| line.trim_start().starts_with(wanted));
        ensure!(
            has(old) || has(new),
            "the line `{old}` was edited, and the bundle changes it: write `{new}` in its place"
        );
        file = file.replace(old, new);
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As machines have it on their disks.
    const FORMAT_1: &str = "format = 1\nnode = 1\nbootstrap = true\nadmin-sha256 = 'a'\nrunner-sha256 = 'b'\n[cluster]\nname = 'shop'\nid = 'c'\n\
                            first-nodes = 2\nnodes = [{ id = 1, host = 'one' }, { id = 2, host = 'fd00::2' }]";

    #[test]
    fn a_changed_bundle_changes_only_its_own_lines() {
        let config = |text: &str| Manifest::parse(text).unwrap().config(Path::new("/data"));
        let (old, new) = (config(FORMAT_1), config(&FORMAT_1.replace("true", "false")));
        assert!(new.contains("join = [\"[fd00::2]:7420\"]"), "{new}");
        assert_eq!(
            updated(&format!("zone = 'a'\n{old}"), &old, &new).unwrap(),
            format!("zone = 'a'\n{new}")
        );
        assert!(updated(&old.replace("bootstrap", "# bootstrap"), &old, &new).is_err());
        assert!(Manifest::parse(&FORMAT_1.replace("format = 1", "format = 3")).is_err());
    }

    #[test]
    fn runner_token_is_for_default_unless_its_folder_is_older() {
        let last_token = |text: &str| {
            let config = Manifest::parse(text).unwrap().first_config(Path::new("/data"));
            config.parse::<toml::Table>().unwrap()["tokens"][1].clone()
        };
        assert_eq!(last_token(FORMAT_1).get("namespace"), None);
        let token = last_token(&format!("{FORMAT_1}\nlimits-runner-token = true"));
        assert_eq!(token["kind"].as_str(), Some("runner"));
        assert_eq!(token["namespace"].as_str(), Some("default"));
    }
}
