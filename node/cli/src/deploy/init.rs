//! `clinch init`: creates or updates the folder of a cluster. It contacts no machine.
//!
//! Invariant: no CA, token or id of a node in the folder is replaced, except by `recover`.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use clinch_transport::{CertBundle, ClusterCa, PeerId};
use clinch_types::{Clock as _, WallMs, text};

use super::bundle::{self, BACKUP_CA, BACKUP_ENV, Files, Manifest, RUNNER_ENV, sha256};
use super::folder::{ADMIN_TOKEN, CLUSTER, Cluster, Member, RUNNER_TOKEN, ensure_token};
use super::{PUBLIC, SECRET, merge, read, recover, sites, write};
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
                  clinch init shop 10.0.0.1 10.0.0.2 10.0.0.3 --backup s3://bucket/shop\n  clinch init shop 10.0.0.4\n  clinch init shop --renew\n  \
                  clinch init shop eu=10.0.0.1,10.0.0.2,10.0.0.3 us=10.1.0.1,10.1.0.2,10.1.0.3 witness=10.2.0.1\n  \
                  clinch init shop --stretch 30ms fra=10.0.0.1 ams=10.1.0.1 par=10.2.0.1\n  \
                  ssh 10.0.0.4 sudo tar -chC /etc/clinch . | clinch init shop --recover"
)]
pub(crate) struct Args {
    /// Folder to write, which gives the cluster its name
    #[arg(value_name = "NAME", value_parser = path_argument())]
    dir: PathBuf,
    /// Address at which the other machines reach this one; an unknown one becomes a new node. NAME=HOST,HOST names their region or site, and witness=HOST only votes
    #[arg(value_name = "HOST", value_parser = sites::group)]
    hosts: Vec<sites::Group>,
    /// Keep a replica in each named site instead of making regions; give the longest round trip between them, as in 30ms
    #[arg(long, value_name = "DURATION", value_parser = |text: &str| crate::duration::within(text, "ms", "1ms", "500ms"))]
    stretch: Option<Duration>,
    /// Folder on the nodes, or s3://bucket/prefix; the nodes get the AWS_* variables and SSL_CERT_FILE of this command
    #[arg(long, value_name = "TARGET")]
    backup: Option<String>,
    /// Give all nodes new certificates and keys
    #[arg(long)]
    renew: bool,
    /// How long certificates are valid from now on, as in 365 or 1y; default: as before, or else the ten years of the CA
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::validity)]
    days: Option<Duration>,
    /// Rebuild a lost or outdated folder from a tar archive of a machine's /etc/clinch on standard input
    #[arg(long, conflicts_with_all = ["hosts", "stretch", "backup", "renew", "retire", "await_restore"])]
    recover: bool,
    /// Forget a node that was removed or never started, so that its address is free for a new one
    #[arg(long, value_name = "NODE")]
    retire: Option<u64>,
    /// Make the new cluster wait for `clinch restore`
    #[arg(long)]
    await_restore: bool,
}

pub(crate) fn run(args: &Args) -> Outcome {
    let (dir, program) = (&std::path::absolute(&args.dir)?, program_name()?);
    if args.recover {
        recover::run(dir, &program).usage()?;
    }
    let (mut cluster, ca) = open(dir, args).usage()?;
    let known = cluster.nodes.len();
    let keys = backup_keys(dir, &cluster, args).usage()?;
    change(&mut cluster, args).usage()?;
    if known == 0 {
        create_folder(dir, &ca)?;
    }
    for (name, text) in keys {
        write(&dir.join(name), text, SECRET, None)?;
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

    for note in sites::notes(&cluster) {
        say(&format!("note: {note}"));
    }
    if args.backup.is_some() && cluster.backup.starts_with('/') {
        say("note: unless that folder is a shared mount, each backup stays on the machine that has taken it");
    }
    if args.backup.is_some() && known > 0 {
        say(
            "note: after the commands below, `clinch set backup TARGET` makes the running cluster use the target",
        );
    }
    let only_adds = cluster.nodes.len() > known
        && !args.renew
        && args.stretch.is_none()
        && args.retire.is_none()
        && args.backup.is_none()
        && !has_new_token;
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

pub(super) fn is_free(dir: &Path) -> bool {
    !dir.exists() || dir.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

pub(super) fn create_folder(dir: &Path, ca: &ClusterCa) -> anyhow::Result<()> {
    std::fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .with_context(|| dir.display().to_string())?;
    ca.save(dir)?;
    write(&dir.join(".gitignore"), "*\n", PUBLIC, None)
}

pub(super) fn random() -> anyhow::Result<String> {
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
        ensure!(
            cluster.stretch_ms.is_some() || args.stretch.is_none(),
            "--stretch is for a new cluster: give it a new name"
        );
        return Ok((cluster, ClusterCa::load(dir)?));
    }
    let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    ensure!(
        name.parse::<std::net::IpAddr>().is_err() && !name.contains('='),
        "the name of the cluster comes first, as in `clinch init shop {name}`"
    );
    ensure!(
        !args.renew && args.retire.is_none(),
        "{} has no cluster: give the folder that `clinch init` has written",
        dir.display()
    );
    ensure!(
        is_free(dir),
        "{} exists and is not the folder of a cluster: choose another name, or a path such as deploy/{name}",
        dir.display()
    );
    let ca = ClusterCa::generate(&name, SystemClock.wall())?;
    Ok((
        Cluster {
            name,
            id: random()?[..12].to_owned(),
            written: WallMs(0),
            history: Vec::new(),
            validity_s: None,
            first_nodes: 0,
            regions: Vec::new(),
            stretch_ms: None,
            await_restore: args.await_restore,
            limits_runner_token: true,
            backup: String::new(),
            nodes: Vec::new(),
        },
        ca,
    ))
}

fn change(cluster: &mut Cluster, args: &Args) -> anyhow::Result<()> {
    let living = Vec::from_iter(cluster.members().map(|member| member.region));
    if let Some(id) = args.retire {
        cluster
            .nodes
            .iter_mut()
            .find(|member| member.id.0 == id)
            .with_context(|| format!("--retire {id}: {CLUSTER} lists no such node"))?
            .retired = true;
    }
    cluster.stretch_ms = args
        .stretch
        .map(|time| time.as_millis() as u64)
        .or(cluster.stretch_ms);
    sites::add(cluster, &args.hosts, &living)?;
    if let Some(target) = &args.backup {
        text::setting(target).clone_into(&mut cluster.backup);
    }
    cluster
        .nodes
        .iter_mut()
        .for_each(|member| member.keeps_certificate &= !args.renew);
    cluster.validity_s = args.days.map(|time| time.as_secs()).or(cluster.validity_s);
    cluster.history.push(cluster.written);
    cluster.written = SystemClock
        .wall()
        .max(cluster.written.after(Duration::from_millis(1)));
    cluster.check()
}

/// Checks `--backup`. For a bucket, returns the files that the nodes need.
fn backup_keys(dir: &Path, cluster: &Cluster, args: &Args) -> anyhow::Result<Files> {
    let Some(target) = args.backup.as_deref().map(text::setting) else {
        return Ok(Files::new());
    };
    automatic::open(target, None).map_err(|why| anyhow!("--backup: {why}"))?;
    if target.starts_with('/') {
        let is_hidden = ["/home", "/root", "/tmp", "/var/tmp", "/dev", "/run/user"]
            .iter()
            .any(|hidden| Path::new(target).starts_with(hidden));
        ensure!(
            !is_hidden,
            "--backup: the unit of a node cannot see {target}: give a folder such as /mnt/backups/shop"
        );
        return Ok(Files::new());
    }
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let is_for_s3 = |name: &str| name.starts_with("AWS_") || name.starts_with("CLINCH_S3_");
    let variables = Files::from_iter(variables.filter(|(name, value)| is_for_s3(name) && !value.is_empty()));
    ensure!(
        !variables.contains_key("AWS_SESSION_TOKEN"),
        "--backup: AWS_SESSION_TOKEN is set, so these keys expire: use keys that are made for the bucket, or CLINCH_S3_USE_ROLE=true"
    );
    say(&format!(
        "note: {} and the bundles get {}",
        dir.join(BACKUP_ENV).display(),
        Vec::from_iter(variables.keys().map(String::as_str)).join(", ")
    ));
    // Old keys never stay, nor the endpoint and the options of another target.
    let mut keys = merge::without(&read(&dir.join(BACKUP_ENV))?.unwrap_or_default(), |name| {
        variables.contains_key(name)
            || is_for_s3(name) && (name.contains("ACCESS_KEY") || cluster.backup != target)
    });
    keys.extend(
        variables
            .iter()
            .map(|(name, value)| clinch_backup::target::variables::line(name, text::setting(value))),
    );
    let mut files = Files::from([(BACKUP_ENV.to_owned(), keys)]);
    if let Some(path) = std::env::var_os("SSL_CERT_FILE")
        && let Ok(Some(authorities)) = read(path.as_ref())
    {
        say("note: the nodes get the CAs of SSL_CERT_FILE for this store");
        files.insert(BACKUP_CA.to_owned(), merge::authorities("", "", &authorities));
    }
    Ok(files)
}

fn write_bundles(dir: &Path, cluster: &Cluster, mut ca: ClusterCa, args: &Args) -> anyhow::Result<()> {
    let text = format!(
        "# `clinch init` rewrites this file. It keeps the values, but no comments.\n{}",
        toml::to_string(cluster)?
    );
    write(&dir.join(CLUSTER), text, PUBLIC, None)?;
    let token = |name| ensure_token(dir, name);
    let (admin, runner, certs) = (token(ADMIN_TOKEN)?, token(RUNNER_TOKEN)?, dir.join("certs"));
    if let Some(seconds) = cluster.validity_s {
        let now = SystemClock.wall();
        ca = ca.since(now).until(now.after(Duration::from_secs(seconds)));
    }
    for Member {
        id,
        host,
        keeps_certificate,
        ..
    } in cluster.members()
    {
        let old = CertBundle::load(&certs, &PeerId::Node(*id));
        if !keeps_certificate && (args.renew || old.is_err()) {
            // An operator may have issued it for further hosts.
            let mut hosts = old.map(|old| old.hosts()).unwrap_or_default();
            hosts.extend((!hosts.contains(host)).then(|| host.clone()));
            ca.issue_node(*id, &hosts)?.save(&certs)?;
        }
        let manifest = Manifest {
            format: bundle::format_for(cluster),
            node: *id,
            bootstrap: Some(*id) == cluster.founder(),
            bootstrap_until: None,
            ipv6: false,
            knows_cluster: false,
            admin_sha256: sha256(&admin),
            runner_sha256: sha256(&runner),
            cluster: cluster.clone(),
        };
        let [authority, certificate, key] = manifest.certificate_files();
        let mut files = Files::from([(RUNNER_ENV.to_owned(), format!("CLINCH_TOKEN={runner}\n"))]);
        let own = [certificate, key]
            .into_iter()
            .filter(|_| !keeps_certificate)
            .map(|name| (&*certs, name));
        for (folder, name) in
            own.chain([authority, BACKUP_ENV.to_owned(), BACKUP_CA.to_owned()].map(|name| (dir, name)))
        {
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
