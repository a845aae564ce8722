//! `clinch dev`: one node in this process. Its certificates, data directory and configuration are created on the first
//! start.

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clinch_types::NodeId;
use toml::{Table, Value};

use crate::exit::{Outcome, ResultExt as _};
use crate::runner::{Program, Supervisor};
use crate::terminal::{announce, say};
use crate::{App, local};
use clinch_server::Settings;
use clinch_server::internal::certificates;
use clinch_server::internal::file as config_file;
use clinch_server::internal::file_owner::Folder;
use clinch_server::internal::signals::Signals;

/// Timeout for the node to become ready. It does not wait for other nodes, but reads its data first.
pub(super) const READY_MAX: Duration = Duration::from_secs(60);

/// The settings that no variable changes. The variables of a machine or an image may be those of a real node. The program itself reads
/// that of the log.
const OWN_SETTINGS: [&str; 17] = [
    "node",
    "data-dir",
    "cert-dir",
    "listen",
    "advertise",
    "gateway",
    "region",
    "log",
    "cluster.bootstrap",
    "cluster.name",
    "cluster.expect-nodes",
    "cluster.replicas",
    "cluster.join",
    "cluster.regions",
    "cluster.await-restore",
    "backup.target",
    "http.client-endpoint",
];

/// Run one node, for development
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  clinch dev --dir ./clinch-data\n  clinch dev -- node --watch server.ts\n\n\
                        The gateway needs no token. It serves only the programs of this machine, and pages on localhost. CLINCH_* variables \
                        change the settings, except the addresses, folders, cluster and backup target of the node."
)]
pub(crate) struct Args {
    /// Folder for certificates and data
    #[arg(long, value_name = "DIR", value_parser = config_file::path_argument(), default_value = "./clinch-data")]
    pub(crate) dir: PathBuf,
    /// Port of the gateway (HTTP)
    #[arg(long, default_value_t = 6420, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Port for Rust clients and other nodes (QUIC, UDP)
    #[arg(long, default_value_t = 7420, value_parser = clap::value_parser!(u16).range(1..))]
    listen_port: u16,
    /// Log what the node does to stderr
    #[arg(long, short)]
    pub(crate) verbose: bool,
    /// Print addresses and folders as one line of JSON
    #[arg(long)]
    json: bool,
    /// URL at which the command serves `registry.handler()` or `registry.serve()`, as in http://127.0.0.1:3000/api/rivet
    #[arg(long, value_name = "URL", requires = "command")]
    serverless: Option<String>,
    #[command(flatten)]
    program: Program,
}

pub(crate) async fn run(args: Args, mut app: App) -> Outcome {
    let mut signals = Signals::listen()?;
    let dir = std::path::absolute(&args.dir)?;
    local::claim(&dir, local::Kind::Dev).usage()?;
    let table = prepare(&dir, args.port, args.listen_port)?;
    let settings = config_file::with_variables(&table, &OWN_SETTINGS)
        .and_then(Settings::validate)
        .usage()?;
    if args.program.is_given() {
        app.registry = crate::actors::without_examples(app.registry);
    }
    let mut names: Vec<String> = app.registry.types().map(|t| t.name().to_owned()).collect();
    let start = async {
        let node = app.node(settings).await?;
        Outcome::Ok(node.start().await?)
    };
    let Some(node) = signals.unless_stopped(start).await?.transpose()? else {
        return Ok(());
    };
    let gateway = url(node.gateways(), false).map(|url| (node.id(), url));
    let runners = Supervisor::new(
        &args.program,
        args.serverless.clone(),
        args.json,
        gateway.into_iter().collect(),
    );
    let serving = async {
        node.ready(READY_MAX).await.unavailable()?;
        names.extend(runners.start().await?);
        let text = if args.json {
            about_json(&node, &dir, &names, &runners)
        } else {
            about(&node, &dir, &names)
        };
        announce(&text);
        let reason = tokio::select! {
            reason = node.failed() => reason,
            failed = runners.watch() => return failed,
        };
        Err(anyhow::anyhow!("this node ends because of a fatal error: {reason}").into())
    };
    let outcome = tokio::select! {
        failed = serving => failed,
        _ = signals.next() => Ok(()),
    };
    let _deadline = clinch_server::internal::exit_deadline::ExitDeadline::of(&node);
    if !args.json {
        say("stopping");
    }
    tokio::select! {
        () = runners.stop() => {}
        _ = signals.next() => {}
    }
    node.stop().await;
    outcome
}

/// Creates the certificates that a single node in `dir` lacks, and returns its settings.
pub(super) fn prepare(dir: &Path, port: u16, listen_port: u16) -> anyhow::Result<Table> {
    let certs = dir.join("certs");
    let ca = certificates::ensure_authority(&certs, "dev")?;
    certificates::ensure_node(&certs, &ca, NodeId(1))?;
    certificates::ensure_client(&certs, &ca, local::CLIENT)?;
    Folder::Local.give_back(dir);
    config(dir, port, listen_port)
}

fn config(dir: &Path, port: u16, listen_port: u16) -> anyhow::Result<Table> {
    let text = |path: PathBuf| path.into_os_string().into_string().map(Value::String);
    let text = |path| text(path).map_err(|path| anyhow::anyhow!("the path {} is not UTF-8", path.display()));
    let mut cluster = Table::new();
    cluster.insert("bootstrap".into(), true.into());
    cluster.insert("name".into(), "dev".into());
    cluster.insert("replicas".into(), 1.into());
    let mut table = Table::new();
    table.insert("node".into(), 1.into());
    table.insert("data-dir".into(), text(dir.join("data"))?);
    table.insert("cert-dir".into(), text(dir.join("certs"))?);
    table.insert("listen".into(), format!("127.0.0.1:{listen_port}").into());
    let gateways = gateways(port).into_iter().map(|g| Value::String(g.to_string()));
    table.insert("gateway".into(), gateways.collect::<Vec<_>>().into());
    table.insert("cluster".into(), cluster.into());
    Ok(table)
}

/// The IPv4 and the IPv6 address of `localhost`: clients use either of them.
fn gateways(port: u16) -> Vec<SocketAddr> {
    let v6 = SocketAddr::from((Ipv6Addr::LOCALHOST, port));
    let mut all = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))];
    match TcpListener::bind(v6).map_err(|error| error.kind()) {
        // If the port is taken, the node reports it when it binds the port.
        Ok(_) | Err(ErrorKind::AddrInUse) => all.push(v6),
        Err(_) => say("note: this machine has no IPv6: the gateway listens on 127.0.0.1 only"),
    }
    all
}

fn url(gateways: &[SocketAddr], v6: bool) -> Option<String> {
    let same = |g: &&SocketAddr| matches!(g.ip(), IpAddr::V6(_)) == v6;
    gateways.iter().find(same).map(|g| format!("http://{g}"))
}

/// An example request, to paste into a shell. `names` are those of the actors.
pub(super) fn example_call(gateway: &str, names: &[String]) -> String {
    if !names.iter().any(|name| name == "counter") {
        return format!("clinch actors call NAME KEY ACTION '[]' --gateway {gateway}");
    }
    format!(
        "curl -s '{gateway}/gateway/counter/action/increment?rvt-namespace=default&rvt-method=getOrCreate\
         &rvt-runner=default&rvt-key=my-counter' -H 'content-type: application/json' -d '{{\"args\":[3]}}'"
    )
}

fn about(node: &clinch_server::Node, dir: &Path, names: &[String]) -> String {
    let main = url(node.gateways(), false).unwrap_or_default();
    let also = url(node.gateways(), true)
        .map(|v6| format!(" and {v6}"))
        .unwrap_or_default();
    let (try_it, dir, names) = (example_call(&main, names), dir.display(), names.join(", "));
    format!(
        "ready\n  gateway   {main}{also}\n  rust      {} with {dir}/certs/client-{}.pem\n  data      {dir}\n  \
         actors    {names}\n  try       {try_it}\nCtrl-C stops it.",
        node.address(),
        local::CLIENT,
    )
}

fn about_json(node: &clinch_server::Node, dir: &Path, names: &[String], runners: &Supervisor) -> String {
    let gateways: Vec<String> = node.gateways().iter().map(|g| format!("http://{g}")).collect();
    serde_json::json!({
        "ready": true, "gateways": gateways, "address": node.address().to_string(), "dir": dir.display().to_string(),
        "actors": names, "pid": std::process::id(), "runners": runners.json(),
    })
    .to_string()
}
