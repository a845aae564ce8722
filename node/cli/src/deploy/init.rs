//! `clinch init`: creates or updates the folder of a cluster. It contacts no machine.
//!
//! Invariant: no CA, token or id of a node in the folder is replaced.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clinch_transport::{CertBundle, ClusterCa, PeerId};
use clinch_types::{Clock as _, NodeId, WallMs, text};

use super::bundle::{self, BACKUP_ENV, FORMAT, Files, Manifest, RUNNER_ENV, sha256};
use super::folder::{self, ADMIN_TOKEN, CLUSTER, Cluster, Member, RUNNER_TOKEN, read_token};
use super::{PUBLIC, SECRET, read, write};
use crate::exit::{Outcome, ResultExt as _};
use crate::new::for_shell;
use crate::program_name;
use crate::terminal::{print, say};
use clinch_server::SystemClock;
use clinch_server::internal::automatic;
use clinch_server::internal::file::path_argument;

/// Write the CA, the tokens and a bundle for each machine of a cluster
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run it again to change the folder, and give the new bundles to `clinch setup`.\n\nExamples:\n  \
                  clinch init shop 10.0.0.1 10.0.0.2 10.0.0.3 --backup s3://bucket/shop\n  clinch init shop 10.0.0.4\n  clinch init shop --renew"
)]
pub(crate) struct Args {
    /// Folder to write, which gives the cluster its name
    #[arg(value_name = "NAME", value_parser = path_argument())]
    dir: PathBuf,
    /// Address at which the other machines reach this one; an unknown one becomes a new node
    #[arg(value_name = "HOST", value_parser = folder::host, value_delimiter = ',')]
    hosts: Vec<String>,
    /// Folder on the nodes, or s3://bucket/prefix; the nodes get the AWS_* variables of this command
    #[arg(long, value_name = "TARGET")]
    backup: Option<String>,
    /// Give all nodes new certificates and keys
    #[arg(long)]
    renew: bool,
    /// Days for which new certificates are valid; default: as long as the CA, which has ten years
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u64).range(1..=3650))]
    days: Option<u64>,
    /// Forget a node that `clinch remove` has removed, so that its address is free for a new one
    #[arg(long, value_name = "NODE")]
    retire: Option<u64>,
    /// Make the new cluster wait for `clinch restore`
    #[arg(long)]
    await_restore: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (dir, program) = (&std::path::absolute(&args.dir)?, program_name()?);
    let (mut cluster, ca) = open(dir, args).usage()?;
    let known = cluster.nodes.len();
    change(&mut cluster, args).usage()?;
    let keys = backup_keys(dir, args).usage()?;
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .with_context(|| dir.display().to_string())?;
    if known == 0 {
        ca.save(dir).map_err(anyhow::Error::new)?;
        write(&dir.join(".gitignore"), "*\n", PUBLIC, None)?;
    }
    if let Some(keys) = keys {
        write(&dir.join(BACKUP_ENV), keys, SECRET, None)?;
    }
    let has_new_token = known > 0
        && [ADMIN_TOKEN, RUNNER_TOKEN]
            .iter()
            .any(|name| !dir.join(name).exists());
    write_bundles(dir, &cluster, ca, args)?;
    if has_new_token {
        say(
            "note: a missing token was replaced. Each node accepts the old one, and refuses the new one, until its `setup`",
        );
    }

    if cluster.members().count() < 3 {
        say("note: with fewer than three machines, the cluster tolerates no loss of one");
    }
    if args.backup.is_some() && cluster.backup.starts_with('/') {
        say("note: unless that folder is a shared mount, each backup stays on the machine that has taken it");
    }
    if args.backup.is_some() && known > 0 {
        say(
            "note: after the commands below, `clinch set backup TARGET` makes the running cluster use the target",
        );
    }
    let only_adds = cluster.nodes.len() > known && !args.renew && args.backup.is_none() && !has_new_token;
    let due = cluster
        .nodes
        .iter()
        .skip(if only_adds { known } else { 0 })
        .filter(|member| !member.retired);
    let steps = String::from_iter(due.map(|Member { id, host, .. }| {
        format!(
            "  ssh {host} sudo {program} setup < {}\n",
            for_shell(&args.dir.join(format!("node-{id}.tar")))
        )
    }));
    print(&format!(
        "{} has the CA, the admin token and the bundles of cluster {}. Keep it secret, and keep a copy.\nNext:\n{steps}  \
         export CLINCH_CLUSTER={}\n  {program} {}",
        args.dir.display(),
        cluster.name,
        for_shell(&dir.canonicalize()?),
        if args.await_restore {
            "restore TARGET"
        } else {
            "status"
        }
    ))
}

fn random() -> anyhow::Result<String> {
    let bytes = ring::rand::generate::<[u8; 32]>(&ring::rand::SystemRandom::new())
        .map_err(|_| anyhow!("the system has no random numbers"))?;
    Ok(sha256(bytes.expose()))
}

/// The cluster of the folder, or a new one. Writes nothing.
fn open(dir: &Path, args: &Args) -> anyhow::Result<(Cluster, ClusterCa)> {
    if dir.join(CLUSTER).exists() {
        let cluster = Cluster::read(dir)?;
        ensure!(
            cluster.await_restore || !args.await_restore,
            "--await-restore is for a new cluster: give it a new name"
        );
        return Ok((cluster, ClusterCa::load(dir)?));
    }
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    ensure!(
        name.parse::<std::net::IpAddr>().is_err(),
        "the name of the cluster comes first, as in `clinch init shop {name}`"
    );
    ensure!(
        !args.renew && args.retire.is_none(),
        "{} has no cluster: give the folder that `clinch init` has written",
        dir.display()
    );
    ensure!(
        !dir.exists() || dir.read_dir().is_ok_and(|mut entries| entries.next().is_none()),
        "{} exists and is not the folder of a cluster: choose another name, or a path such as deploy/{name}",
        dir.display()
    );
    let ca = ClusterCa::generate(&name, SystemClock.wall())?;
    Ok((
        Cluster {
            name,
            id: random()?[..12].to_owned(),
            written: WallMs(0),
            first_nodes: args.hosts.len() as u64,
            await_restore: args.await_restore,
            backup: String::new(),
            nodes: Vec::new(),
        },
        ca,
    ))
}

fn change(cluster: &mut Cluster, args: &Args) -> anyhow::Result<()> {
    if let Some(id) = args.retire {
        cluster
            .nodes
            .iter_mut()
            .find(|member| member.id.0 == id)
            .with_context(|| format!("--retire {id}: {CLUSTER} lists no such node"))?
            .retired = true;
    }
    for (index, host) in args.hosts.iter().enumerate() {
        ensure!(
            !args.hosts[..index].contains(host),
            "{host} is given twice: each node needs a machine of its own"
        );
        if cluster.members().all(|member| member.host != *host) {
            let last = cluster.nodes.iter().map(|member| member.id.0).max().unwrap_or(0);
            cluster.nodes.push(Member {
                id: NodeId(last + 1),
                host: host.clone(),
                retired: false,
            });
        }
    }
    if let Some(target) = &args.backup {
        text::setting(target).clone_into(&mut cluster.backup);
    }
    cluster.written = SystemClock
        .wall()
        .max(cluster.written.after(Duration::from_millis(1)));
    cluster.check()
}

/// Checks `--backup`. For a bucket, returns the variables that the nodes need.
fn backup_keys(dir: &Path, args: &Args) -> anyhow::Result<Option<String>> {
    let Some(target) = args.backup.as_deref().map(text::setting) else {
        return Ok(None);
    };
    automatic::open(target, "").map_err(|why| anyhow!("--backup: {why}"))?;
    if target.starts_with('/') {
        let is_hidden = ["/home", "/root", "/tmp", "/var/tmp", "/dev", "/run/user"]
            .iter()
            .any(|hidden| Path::new(target).starts_with(hidden));
        ensure!(
            !is_hidden,
            "--backup: the unit of a node cannot see {target}: give a folder such as /mnt/backups/shop"
        );
        return Ok(None);
    }
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let variables = Files::from_iter(variables.filter(|(name, value)| {
        (name.starts_with("AWS_") || name.starts_with("CLINCH_S3_")) && !value.is_empty()
    }));
    ensure!(
        !variables.contains_key("AWS_SESSION_TOKEN"),
        "--backup: AWS_SESSION_TOKEN is set, so these keys expire: use keys that are made for the bucket, or CLINCH_S3_USE_ROLE=true"
    );
    say(&format!(
        "note: {} and the bundles get {}",
        dir.join(BACKUP_ENV).display(),
        Vec::from_iter(variables.keys().map(String::as_str)).join(", ")
    ));
    Ok(Some(
        variables
            .iter()
            .map(|(name, value)| format!("{name}={}\n", text::setting(value)))
            .collect(),
    ))
}

fn write_bundles(dir: &Path, cluster: &Cluster, mut ca: ClusterCa, args: &Args) -> anyhow::Result<()> {
    write(&dir.join(CLUSTER), toml::to_string(cluster)?, PUBLIC, None)?;
    let token = |name| {
        if !dir.join(name).exists() {
            write(&dir.join(name), random()? + "\n", SECRET, None)?;
        }
        read_token(dir, name)
    };
    let (admin, runner, certs) = (token(ADMIN_TOKEN)?, token(RUNNER_TOKEN)?, dir.join("certs"));
    if let Some(days) = args.days {
        ca = ca.until(SystemClock.wall().after(Duration::from_hours(24 * days)));
    }
    for Member { id, host, .. } in cluster.members() {
        if args.renew || CertBundle::load(&certs, &PeerId::Node(*id)).is_err() {
            ca.issue_node(*id, std::slice::from_ref(host))?.save(&certs)?;
        }
        let manifest = Manifest {
            format: FORMAT,
            node: *id,
            bootstrap: id.0 == 1,
            admin_sha256: sha256(&admin),
            runner_sha256: sha256(&runner),
            cluster: cluster.clone(),
        };
        let [authority, certificate, key] = manifest.certificate_files();
        let mut files = Files::from([(RUNNER_ENV.to_owned(), format!("CLINCH_TOKEN={runner}\n"))]);
        for (folder, name) in [
            (dir, authority),
            (&certs, certificate),
            (&certs, key),
            (dir, BACKUP_ENV.to_owned()),
        ] {
            files.extend(read(&folder.join(&name))?.map(|text| (name, text)));
        }
        write(
            &dir.join(format!("node-{id}.tar")),
            bundle::pack(&manifest, files)?,
            SECRET,
            None,
        )?;
    }
    Ok(())
}
