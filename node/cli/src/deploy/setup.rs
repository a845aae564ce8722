//! `clinch setup`: makes this machine the node of a bundle. It never restarts a node that has entered its cluster.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch_client::Trust;
use clinch_types::{Clock as _, WallMs};
use tokio::time::Instant;

use super::bundle::{self, Files, Manifest, RUNNER_ENV};
use super::folder::CA;
use super::machine::Machine;
use super::merge::{self, TOKEN};
use super::peers::{self, Peer};
use super::record::STALE;
use super::unit::systemctl;
use super::{GATEWAY_PORT, NODE_PORT};
use crate::ask::{Reach, get};
use crate::commands::config_check;
use crate::duration;
use crate::exit::{Outcome, ResultExt as _};
use crate::terminal::{print, say};
use crate::{doctor, program_name};
use clinch_server::internal::file::path_argument;
use clinch_server::internal::model::Probe;
use clinch_server::{Settings, SystemClock};

/// How long after `setup` the first node may create its cluster.
const BOOTSTRAP_TIME: Duration = Duration::from_hours(1);

const ANSWER_MAX: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

/// Make this machine a node, from a bundle of `clinch init`
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Checks the machine, installs the files and starts the unit. A running node reloads them.\n\nExample:\n  ssh 10.0.0.1 sudo clinch setup < shop/node-1.tar"
)]
pub(crate) struct Args {
    /// The bundle; default: standard input
    #[arg(value_parser = path_argument())]
    file: Option<PathBuf>,
    /// Install the files, and leave the start or reload to you
    #[arg(long)]
    no_start: bool,
    /// Install the bundle's tokens, keys and CAs, even if they are outdated
    #[arg(long)]
    force: bool,
    /// How long to wait for the node
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::timeout)]
    timeout: Duration,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let (manifest, files) = read_bundle(args).usage()?;
    let machine = check_machine(program_name()?, &manifest, args).context("nothing was changed")?;
    print(&Box::pin(install(machine, manifest, files, args)).await?)
}

fn read_bundle(args: &Args) -> anyhow::Result<(Manifest, Files)> {
    match args.file.as_ref().filter(|path| *path != "-") {
        Some(path) => bundle::unpack(std::fs::File::open(path).with_context(|| path.display().to_string())?),
        None if std::io::stdin().is_terminal() => {
            bail!("the bundle is missing: write `clinch setup < node-1.tar`")
        }
        None => bundle::unpack(std::io::stdin().lock()),
    }
}

fn check_machine(name: String, manifest: &Manifest, args: &Args) -> anyhow::Result<Machine> {
    let (machine, host) = (Machine::claim(name, manifest)?, &manifest.member().host);
    std::net::UdpSocket::bind((host.as_str(), 0)).with_context(|| {
        format!(
            "this bundle is for {host}, which is no address of this machine. \
                 Take its own bundle; behind NAT, give `clinch init` the private addresses"
        )
    })?;
    if !args.no_start {
        systemctl(&["daemon-reload"])
            .context("systemd does not answer. With --no-start, you can start the node in another way")?;
    }
    let (findings, is_bad) = doctor::of_machine(&machine.data);
    // A node that exists must be able to get new certificates.
    ensure!(
        !is_bad || machine.installed.is_some(),
        "this machine cannot run a node:\n{findings}"
    );
    if !findings.is_empty() {
        say(&findings);
    }
    Ok(machine)
}

/// Returns what to tell the user.
async fn install(
    mut machine: Machine,
    mut manifest: Manifest,
    files: Files,
    args: &Args,
) -> anyhow::Result<String> {
    let reach = Reach {
        trust: Trust::from_pem(files[CA].as_bytes()).map_err(anyhow::Error::msg)?,
        timeout: ANSWER_MAX,
    };
    manifest.ipv6 =
        machine.installed.as_ref().is_some_and(|old| old.ipv6) || peers::need_ipv6(&manifest).await;
    let manifest = &manifest;
    let mut peers = Vec::new();
    for other in manifest.others() {
        peers.push(peers::examine(manifest.member(), other, &reach).await);
    }
    // A new machine has no record that shows an outdated bundle.
    let token = merge::variable(&files[RUNNER_ENV], TOKEN);
    ensure!(
        args.force
            || machine.installed.is_some()
            || !peers::refuse_tokens(&peers, manifest, token, &reach).await,
        "nothing was changed: no running node accepts the tokens and the CA of this bundle. If they are new, set up a running node first. \
         Otherwise they were replaced. {STALE}"
    );
    // After the loss of its disk, the first node must not create a second cluster.
    let exists = machine.knows_cluster() || peers.iter().any(|peer| peer.is_in_cluster);
    let manifest = &Manifest {
        bootstrap_until: bootstrap_until(&machine, exists),
        ..manifest.clone()
    };
    let (bootstrap, joining) = (
        manifest.bootstrap && !exists,
        Manifest {
            bootstrap: false,
            knows_cluster: exists,
            ..manifest.clone()
        },
    );
    let first = if bootstrap { manifest } else { &joining };
    let plan = machine
        .plan(first, files, args.force)
        .context("nothing was changed")?;
    let changed = machine.install(first, &plan)?;
    let settings = check_installed(&machine, manifest, &peers)?;
    let (name, node) = (&machine.name, manifest.node);
    if args.no_start {
        if let Some(until) = manifest.bootstrap_until.filter(|_| bootstrap) {
            say(&format!(
                "note: node {node} creates the cluster if it starts before {}. For a later first start, repeat this command",
                clinch_backup::time::show(until)
            ));
        }
        return Ok(format!(
            "node {node} is installed. As the user {name}, run `{name} start --config {}`",
            machine.config.display()
        ));
    }
    if !machine.start(changed)? {
        return Ok(format!(
            "node {node} is installed. Its unit stays disabled: `systemctl enable --now {name}` starts it"
        ));
    }
    let expected = awaited(manifest, &peers);
    let state = wait(&machine, first, &settings, &reach, expected, args.timeout).await?;
    machine.configure(&joining)?;
    Ok(format!(
        "node {node} of cluster {} {state}",
        manifest.cluster.name
    ))
}

/// Until when the first node may create its cluster. A node that is alone has no other to join, and keeps that time for good.
fn bootstrap_until(machine: &Machine, cluster_exists: bool) -> Option<WallMs> {
    let now = SystemClock.wall();
    match machine.installed.as_ref().and_then(|old| old.bootstrap_until) {
        // A repeated `setup` changes no file.
        Some(until) if cluster_exists || until > now.after(BOOTSTRAP_TIME / 2) => Some(until),
        // The last release cannot read a time.
        None if cluster_exists => (!clinch_storage::can_be_downgraded(&machine.data)).then_some(now),
        Some(_) | None => Some(now.after(BOOTSTRAP_TIME)),
    }
}

fn check_installed(machine: &Machine, manifest: &Manifest, peers: &[Peer<'_>]) -> anyhow::Result<Settings> {
    let settings = Settings::load(&machine.config)?
        .validate()
        .with_context(|| machine.config.display().to_string())?;
    let mut problems = config_check::problems(&settings.node, &settings.tuning, SystemClock.wall());
    problems.extend(peers.iter().filter_map(|peer| {
        Some(format!(
            "UDP port {NODE_PORT} of {} is blocked: node {} answers this machine over TCP, but \
                 not over UDP. Allow that port between all nodes",
            peer.blocked?.host, peer.member.id
        ))
    }));
    if let Some(problem) = machine.backup_problem(&manifest.cluster.backup) {
        say(&format!("warning: {problem}"));
    }
    ensure!(
        problems.is_empty(),
        "{}\nThe files are installed. Run this command again when that is repaired",
        problems.join("\n")
    );
    Ok(settings)
}

/// Waits until the node is ready, or only waits for its operator. Returns which.
async fn wait(
    machine: &Machine,
    manifest: &Manifest,
    settings: &Settings,
    reach: &Reach,
    expected: Option<String>,
    timeout: Duration,
) -> anyhow::Result<String> {
    // On loopback it speaks plain HTTP, whichever certificate its operator has given it.
    let local = settings
        .node
        .gateway
        .iter()
        .find(|address| address.ip().is_loopback() || address.ip().is_unspecified());
    let gateway = local.map_or_else(
        || manifest.member().gateway(),
        |address| format!("http://{address}"),
    );
    let (name, node, deadline) = (&machine.name, manifest.node, Instant::now() + timeout);
    loop {
        let reason = match (get(&gateway, "/ready", None, reach).await, &expected) {
            (Ok(answer), _) if answer.status == 200 => {
                return Ok(format!("is ready at {}", manifest.member().gateway()));
            }
            (Ok(answer), _) if answer.read::<Probe>().code == "awaits_replace_disk" => {
                return Ok(format!(
                    "runs without the data that it had. If its disk is not mounted, stop the node and mount it. If it is lost, run \
                     `{name} nodes replace-disk {node}`"
                ));
            }
            (Ok(_), Some(what)) if !manifest.bootstrap || machine.has_entered() => {
                return Ok(format!("runs, and waits for {what}"));
            }
            (Ok(answer), _) => answer.read::<Probe>().reason.unwrap_or_default(),
            (Err(reason), _) => reason,
        };
        ensure!(
            Instant::now() < deadline,
            "node {node} is not ready after {timeout:?}: {reason}. See `journalctl -u {name}`. All nodes need their current bundles, \
             and UDP port {NODE_PORT} open between them"
        );
        tokio::time::sleep(PAUSE).await;
    }
}

/// What must happen before the node can be ready.
fn awaited(manifest: &Manifest, peers: &[Peer<'_>]) -> Option<String> {
    let founding = || {
        manifest
            .cluster
            .members_in(0)
            .take(manifest.cluster.first_nodes as usize)
    };
    let first = peers
        .iter()
        .filter(|peer| founding().any(|member| member.id == peer.member.id));
    let missing = Vec::from_iter(first.filter_map(|peer| {
        Some(format!(
            "\n  node {} at {}: {}",
            peer.member.id,
            peer.member.host,
            peer.status.as_ref().err()?
        ))
    }));
    if peers.iter().any(|peer| peer.status == Ok(200)) {
        None
    } else if missing.is_empty() {
        manifest
            .cluster
            .await_restore
            .then(|| "`clinch restore`".to_owned())
    } else {
        Some(format!(
            "these nodes. Set them up, with TCP port {GATEWAY_PORT} and UDP port {NODE_PORT} open:{}",
            missing.concat()
        ))
    }
}
