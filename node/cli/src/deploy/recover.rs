//! `clinch init --recover`: rebuilds a lost or outdated folder from the files of a machine.
//!
//! Invariant: the bundles that follow have no certificates, so all nodes can trust a new CA before one uses it.

use std::io::IsTerminal as _;
use std::path::Path;

use anyhow::{Context as _, ensure};
use clinch_server::SystemClock;
use clinch_transport::ClusterCa;
use clinch_types::Clock as _;

use super::bundle::{BACKUP_CA, BACKUP_ENV, MANIFEST, Manifest, RUNNER_ENV, sha256, untar};
use super::folder::{ADMIN_TOKEN, CA, CLUSTER, Cluster, RUNNER_TOKEN, read_token};
use super::init::{create_folder, is_free};
use super::merge::{TOKEN, variable};
use super::record::{RECORD, Record};
use super::{PUBLIC, SECRET, read, write};
use crate::terminal::say;

const NEW_CA: &str = "new-ca.pem";
const USAGE: &str = "--recover reads the files of a machine, as in `ssh 10.0.0.1 sudo tar -chC /etc/clinch . | clinch init shop --recover`";

/// Writes the folder, except its bundles and the tokens that must be replaced.
pub(super) fn run(dir: &Path, program: &str) -> anyhow::Result<()> {
    ensure!(!std::io::stdin().is_terminal(), USAGE);
    let files = untar(std::io::stdin().lock()).context(USAGE)?;
    let manifest = Manifest::parse(files.get(MANIFEST).context(USAGE)?)?;
    let trusted = files.get(&format!("certs/{CA}")).context(USAGE)?;
    // An operator may have replaced a token in the configuration itself.
    let config = files
        .get(&format!("{program}.toml"))
        .and_then(|text| text.parse::<toml::Table>().ok());
    let config = config.with_context(|| {
        format!("the input has no valid {program}.toml: use the program that the nodes run")
    })?;
    let is_valid = |token: &str, kind: &str| {
        let mut all = config
            .get("tokens")
            .and_then(toml::Value::as_array)
            .into_iter()
            .flatten();
        all.any(|known| {
            known.get("kind") == Some(&kind.into()) && known.get("sha256") == Some(&sha256(token).into())
        })
    };
    let mut cluster = manifest.cluster;
    if let Some(record) = files.get(RECORD) {
        cluster.history.push(Record::parse(record)?.changed);
    }
    cluster
        .nodes
        .iter_mut()
        .for_each(|member| member.keeps_certificate = true);

    if is_free(dir) {
        add_authority(dir, &cluster, trusted)?;
    } else {
        check_copy(dir, &mut cluster, trusted)?;
        write(&dir.join(CA), trusted, PUBLIC, None)?;
    }
    let runner = files.get(RUNNER_ENV).and_then(|file| variable(file, TOKEN));
    for (name, found, kind) in [(ADMIN_TOKEN, None, "admin"), (RUNNER_TOKEN, runner, "runner")] {
        let (own, path) = (read_token(dir, name).ok(), dir.join(name));
        match found
            .into_iter()
            .chain(own.as_deref())
            .find(|token| is_valid(token, kind))
        {
            Some(token) => write(&path, format!("{token}\n"), SECRET, None)?,
            None if path.exists() => std::fs::remove_file(path)?,
            None => {}
        }
    }
    if let Some(keys) = files.get(BACKUP_ENV) {
        write(&dir.join(BACKUP_ENV), keys, SECRET, None)?;
    }
    if let Some(authorities) = files.get(BACKUP_CA) {
        write(&dir.join(BACKUP_CA), authorities, PUBLIC, None)?;
    }
    write(&dir.join(CLUSTER), toml::to_string(&cluster)?, PUBLIC, None)
}

/// Creates the folder with a new CA, which is trusted beside the old ones.
fn add_authority(dir: &Path, cluster: &Cluster, trusted: &str) -> anyhow::Result<()> {
    create_folder(dir, &ClusterCa::generate(&cluster.name, SystemClock.wall())?)?;
    let new = read(&dir.join(CA))?.unwrap_or_default();
    write(&dir.join(NEW_CA), &new, PUBLIC, None)?;
    write(
        &dir.join(CA),
        format!("{}\n{new}", trusted.trim_end()),
        PUBLIC,
        None,
    )?;
    say(&format!(
        "note: the folder has a new CA. Set up all machines, and give {CA} to balancers and clients, before you use --renew or add a node"
    ));
    Ok(())
}

/// Fails unless the folder is an outdated copy whose CA the machine trusts. Adds the nodes that only the copy knows.
fn check_copy(dir: &Path, cluster: &mut Cluster, trusted: &str) -> anyhow::Result<()> {
    let (copy, shown) = (Cluster::read(dir)?, dir.display());
    ensure!(
        copy.id == cluster.id,
        "{shown} is the folder of another cluster: give --recover a new folder"
    );
    ensure!(
        copy.written < cluster.written || copy.history.is_empty() || !copy.descends_from(cluster.written),
        "{shown} has all that this machine knows: run `clinch init` without --recover"
    );
    let trial = tempfile::tempdir_in(dir)?;
    std::fs::write(trial.path().join(CA), trusted)?;
    std::os::unix::fs::symlink(dir.join("ca.key"), trial.path().join("ca.key"))?;
    ensure!(
        ClusterCa::load(trial.path()).is_ok(),
        "{shown} has the key of no CA that the machine trusts: give --recover a new folder"
    );
    cluster
        .nodes
        .extend(copy.nodes.into_iter().skip(cluster.nodes.len()));
    cluster
        .regions
        .extend(copy.regions.into_iter().skip(cluster.regions.len()));
    Ok(())
}
