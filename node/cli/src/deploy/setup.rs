//! `clinch setup`: makes this machine the node of a bundle. It never restarts a node.

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch_client::Trust;
use clinch_types::Clock as _;
use tokio::time::Instant;

use super::bundle::{self, Files, Manifest};
use super::folder::CA;
use super::machine::{Machine, output};
use super::peers::{self, Peer};
use super::{GATEWAY_PORT, NODE_PORT};
use crate::ask::{Reach, get};
use crate::commands::config_check;
use crate::exit::{Outcome, ResultExt as _};
use crate::terminal::{print, say};
use crate::{doctor, program_name};
use clinch_server::internal::file::path_argument;
use clinch_server::internal::model::Probe;
use clinch_server::{Settings, SystemClock};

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
    /// Seconds to wait for the node
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3600))]
    timeout: u64,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let (manifest, files) = read_bundle(args).usage()?;
    let machine = check_machine(program_name()?, &manifest, args).context("nothing was changed")?;
    print(&Box::pin(install(machine, &manifest, &files, args)).await?)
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
        output("systemctl", &["daemon-reload"])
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
    manifest: &Manifest,
    files: &Files,
    args: &Args,
) -> anyhow::Result<String> {
    let reach = Reach {
        trust: Trust::from_pem(files[CA].as_bytes()).map_err(anyhow::Error::msg)?,
        timeout: ANSWER_MAX,
    };
    let mut peers = Vec::new();
    for other in manifest.others() {
        peers.push(peers::examine(manifest.member(), other, &reach).await);
    }
    // After the loss of its disk, the first node must not create a second cluster.
    let exists = machine.has_entered()
        || machine.installed.as_ref().is_some_and(|old| !old.bootstrap)
        || peers.iter().any(|peer| peer.status == Ok(200));
    let (bootstrap, joining) = (
        manifest.bootstrap && !exists,
        Manifest {
            bootstrap: false,
            ..manifest.clone()
        },
    );
    let changed = machine.install(if bootstrap { manifest } else { &joining }, files)?;

    let (name, node, config) = (
        machine.name.clone(),
        manifest.node,
        machine.config.display().to_string(),
    );
    let settings = Settings::load(&machine.config)?
        .validate()
        .context(config.clone())?;
    let mut problems = config_check::problems(&settings.node, &settings.tuning, SystemClock.wall());
    problems.extend(peers.iter().filter_map(|peer| {
        Some(format!(
            "UDP port {NODE_PORT} of {} is blocked: node {} answers this machine over TCP, but \
                 not over UDP. Allow that port between all nodes",
            peer.blocked?.host, peer.member.id
        ))
    }));
    ensure!(
        problems.is_empty(),
        "{}\nThe files are installed. Run this command again when that is repaired",
        problems.join("\n")
    );
    if args.no_start {
        return Ok(format!(
            "node {node} is installed. As the user {name}, run `{name} start --config {config}`"
        ));
    }

    machine.start(changed)?;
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
    let (deadline, expected) = (
        Instant::now() + Duration::from_secs(args.timeout),
        awaited(manifest, &peers),
    );
    let state = loop {
        let reason = match (get(&gateway, "/ready", None, &reach).await, &expected) {
            (Ok(answer), _) if answer.status == 200 => {
                break format!("is ready at {}", manifest.member().gateway());
            }
            (Ok(_), Some(what)) if !bootstrap || machine.has_entered() => {
                break format!("runs, and waits for {what}");
            }
            (Ok(answer), _) => answer.read::<Probe>().reason.unwrap_or_default(),
            (Err(reason), _) => reason,
        };
        ensure!(
            !reason.contains("replace-disk"),
            "node {node} runs, and waits: {reason}"
        );
        ensure!(
            Instant::now() < deadline,
            "node {node} is not ready after {} s: {reason}. See `journalctl -u {name}`, and check that UDP port {NODE_PORT} is open between all nodes",
            args.timeout
        );
        tokio::time::sleep(PAUSE).await;
    };
    machine.configure(&joining)?;
    Ok(format!(
        "node {node} of cluster {} {state}",
        manifest.cluster.name
    ))
}

/// What must happen before the node can be ready.
fn awaited(manifest: &Manifest, peers: &[Peer<'_>]) -> Option<String> {
    let first = peers
        .iter()
        .filter(|peer| peer.member.id.0 <= manifest.cluster.first_nodes);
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
