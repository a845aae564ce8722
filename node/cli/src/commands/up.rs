//! `clinch up`: runs a local cluster of several processes until a signal stops it.

use std::path::PathBuf;
use std::time::Duration;

use clinch_types::{NodeId, RegionId, WallMs};
use futures_util::future::select_all;
use serde_json::json;

use super::start::WITH_RUNNERS;
use crate::backup::restore::Source;
use crate::duration;
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::local::{
    LocalCluster, LocalOptions, NODES_MAX, Ports, Regions, require_token, round_trip, token_file,
};
use crate::runner::{Program, Supervisor};
use crate::terminal::{announce, say};
use crate::typed::Ask as _;
use clinch_server::internal::file as config_file;
use clinch_server::internal::model::{ActorNames, SeenStage};

/// Run a local cluster of several processes
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  clinch up --nodes 3\n  clinch up --nodes 3 -- node server.mjs\n  clinch up --regions eu:3,us:3 --delay 80ms\n  \
                        clinch up --restore /var/backups/shop --dir ./trial\n\n\
                        Prints a line that begins with `ready` when every node is ready. A cluster that is started \
                        again in the same folder continues with its data. Ctrl-C stops all nodes."
)]
pub(crate) struct Args {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=i64::from(NODES_MAX)))]
    nodes: u32,
    /// Regions with their numbers of nodes, as in eu:3,us:3, instead of --nodes; each has its own shards, except one named witness
    #[arg(long, value_name = "NAME:NODES,..", conflicts_with = "nodes")]
    regions: Option<Regions>,
    /// Simulated round-trip time between regions, as in `80ms`
    #[arg(long, value_name = "DURATION", requires = "regions", value_parser = round_trip)]
    delay: Option<Duration>,
    /// Port of the first gateway, the others follow; QUIC ports are 1,000 higher
    #[arg(long, value_name = "PORT", default_value_t = 6420, value_parser = clap::value_parser!(u16).range(1..))]
    base_port: u16,
    /// Folder for certificates, configurations, data and logs
    #[arg(long, value_name = "DIR", value_parser = config_file::path_argument(), default_value = "./clinch-cluster")]
    pub(crate) dir: PathBuf,
    /// Number of shards of a new cluster; 0: one for each node, at least 2
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1024))]
    shards: u32,
    /// How long to wait until all nodes are ready
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration::timeout)]
    ready_timeout: Duration,
    /// Setting for the configuration of all nodes, as in raft.heartbeat-ms=100; may be repeated
    #[arg(long = "set", value_name = "SETTING=VALUE", value_parser = config_file::setting)]
    settings: Vec<toml::Table>,
    /// Fill the new cluster from a backup, with a new token in DIR/admin-token instead of its tokens; it stays quiet until `clinch resume`
    #[arg(long, value_name = "TARGET", conflicts_with = "shards")]
    restore: Option<String>,
    /// Restore the last cut at or before this time; default: the newest cut
    #[arg(long, value_name = "TIME", requires = "restore", value_parser = clinch_backup::time::parse)]
    at: Option<WallMs>,
    /// Print events as lines of JSON
    #[arg(long)]
    json: bool,
    /// URL at which the command serves `registry.handler()` or `registry.serve()`, as in http://127.0.0.1:3000/api/rivet
    #[arg(long, value_name = "URL", requires = "command")]
    serverless: Option<String>,
    #[command(flatten)]
    program: Program,
}

pub(crate) async fn run(args: Args) -> Outcome {
    let source = match &args.restore {
        Some(target) => Some(Source::find(target, args.at).await?),
        None => None,
    };
    let mut settings = args.settings.clone();
    if source.is_some() {
        settings.push(config_file::setting("cluster.await-restore=true").map_err(Failure::usage)?);
    }
    let options = LocalOptions {
        nodes: args.nodes,
        ports: Ports::Base(args.base_port),
        shards: args.shards,
        arguments: args
            .program
            .is_given()
            .then(|| WITH_RUNNERS.to_owned())
            .into_iter()
            .collect(),
        settings: config_file::settings(&settings),
        ..LocalOptions::new(&args.dir, std::env::current_exe()?)
    };
    let regions = regions_of(&args, source.as_ref())?;
    if source.is_some() {
        require_token(&args.dir)?;
    }
    let cluster = match &regions {
        Some(regions) => LocalCluster::start_regions(options, regions).await?,
        None => LocalCluster::start(options).await?,
    };
    let runners = Supervisor::new(
        &args.program,
        args.serverless.clone(),
        args.json,
        cluster.gateways().into_iter().collect(),
    )
    .with_token(cluster.token.clone());
    let outcome = tokio::select! {
        served = serve(&cluster, regions.as_ref(), source.as_ref(), &runners, &args) => served,
        asked = crate::asked_to_end() => Ok(asked?),
    };
    if !args.json {
        say(&format!("stopping {} nodes", cluster.pids().len()));
    }
    tokio::select! {
        () = runners.stop() => {}
        _ = crate::asked_to_end() => {}
    }
    cluster.stop_all().await;
    outcome
}

/// The regions with their delay, if there are any.
fn regions_of(args: &Args, source: Option<&Source>) -> Outcome<Option<Regions>> {
    let saved = source
        .iter()
        .flat_map(|source| &source.cut.regions)
        .filter(|region| !region.is_left_out);
    let saved: Vec<_> = saved
        .map(|region| (region.name.as_str(), RegionId(region.number)))
        .collect();
    let regions = match (&saved[..], &args.regions) {
        ([], _) | ([(_, RegionId(0))], None) => args.regions.clone(),
        (saved, given) => {
            Some(Regions::of_backup(saved, given.as_ref(), args.nodes).map_err(Failure::usage)?)
        }
    };
    let Some(regions) = regions else {
        return Ok(None);
    };
    if args.settings.iter().any(|table| table.contains_key("region")) {
        return Err(Failure::usage(
            "--regions and --set region=.. exclude each other: leave out --set region",
        ));
    }
    if args.delay.is_some() && regions.nodes().len() == 1 {
        return Err(Failure::usage(
            "--delay is the time between regions, and there is one: add a second one, as in --regions eu:3,us:1",
        ));
    }
    Ok(Some(regions.with_round_trip(args.delay.unwrap_or_default())))
}

/// Waits until all nodes are ready, then reports each node that ends. Returns only after the last one has ended.
async fn serve(
    cluster: &LocalCluster,
    regions: Option<&Regions>,
    source: Option<&Source>,
    runners: &Supervisor,
    args: &Args,
) -> Outcome {
    let patience = args.ready_timeout;
    if let Some(source) = source {
        restore(cluster, source, patience).await?;
    }
    cluster.wait_ready(patience).await.unavailable()?;
    if let Some(regions) = regions.filter(|_| source.is_none()) {
        cluster.add_regions(regions).await?;
        cluster.wait_ready(patience).await.unavailable()?;
    }
    let mut names = runners.start().await?;
    announce(&if args.json {
        ready_json(cluster, regions, runners)
    } else {
        let served = cluster.http(NodeId(1))?.get::<ActorNames>("/metadata").await;
        names.extend(served.unwrap_or_default().value.names.into_keys());
        ready_text(cluster, regions, &names)
    });
    tokio::select! {
        failed = runners.watch() => failed,
        failed = report_ends(cluster, args) => failed,
    }
}

/// Fills the cluster when all its nodes have joined, unless it has this cut already.
async fn restore(cluster: &LocalCluster, source: &Source, patience: Duration) -> Outcome {
    let status = cluster.wait_joined(patience).await.unavailable()?;
    match status
        .restore
        .map(|restore| (restore.stage, restore.at == Some(source.cut.at)))
    {
        Some((SeenStage::Waiting, _) | (SeenStage::Restoring, true)) => {
            let waiting = source.restore(cluster.http(NodeId(1))?, false, patience).await?;
            say(&source.summary(waiting));
        }
        Some((_, true)) => say("the cluster has restored this cut before, and continues with its data"),
        _ => {
            return Err(Failure::usage(format!(
                "the cluster in {} has other data: give a new folder with --dir, or leave out --restore",
                cluster.dir().display()
            )));
        }
    }
    Ok(())
}

async fn report_ends(cluster: &LocalCluster, args: &Args) -> Outcome {
    let mut running = cluster.nodes();
    while !running.is_empty() {
        let ends = running
            .iter()
            .map(|&node| Box::pin(async move { (node, cluster.exited(node).await) }));
        let ((node, status), _, _) = select_all(ends).await;
        let status = status?;
        running.retain(|n| *n != node);
        if args.json {
            announce(&json!({"ended": node, "status": status.to_string()}).to_string())
        } else {
            say(&format!(
                "node {node} ended ({status}); its log is {}",
                cluster.log(node).display()
            ))
        }
    }
    Err(anyhow::anyhow!("all nodes have ended").into())
}

fn ready_text(cluster: &LocalCluster, regions: Option<&Regions>, names: &[String]) -> String {
    let pids = cluster.pids();
    let nodes: Vec<String> = cluster
        .gateways()
        .iter()
        .map(|(node, gateway)| format!("{gateway} (node {node}, pid {})", pid(&pids, *node)))
        .collect();
    let token = token_file(cluster.dir());
    // Unlike curl, the command takes the token from the variable.
    let names = if token.is_some() { &[][..] } else { names };
    let token = token
        .map(|file| {
            format!(
                "  token          export CLINCH_TOKEN=$(cat '{}')\n",
                file.display()
            )
        })
        .unwrap_or_default();
    let try_it = cluster
        .gateways()
        .values()
        .next()
        .map(|g| super::dev::example_call(g, names))
        .unwrap_or_default();
    let regions = regions.map(regions_text).unwrap_or_default();
    format!(
        "ready {}\n{regions}  data and logs  {}\n  certificates   {}\n{token}  try            {try_it}\nCtrl-C stops all nodes.",
        nodes.join(", "),
        cluster.dir().display(),
        cluster.cert_dir().display(),
    )
}

/// What the regions are, one per line.
fn regions_text(regions: &Regions) -> String {
    let mut lines = Vec::new();
    for (name, nodes) in regions.nodes() {
        if name == crate::deploy::WITNESS && !lines.is_empty() {
            lines.extend(
                nodes
                    .iter()
                    .map(|node| format!("  witness        node {node}: only votes")),
            );
            continue;
        }
        let ids: Vec<String> = nodes.iter().map(ToString::to_string).collect();
        let (what, ids) = (if ids.len() == 1 { "node" } else { "nodes" }, ids.join(", "));
        let small = if nodes.len() < 3 {
            "; tolerates no loss of a node"
        } else {
            ""
        };
        lines.push(format!(
            "  region {name:<8}{what} {ids}: actors whose first caller is here{small}"
        ));
    }
    if !regions.round_trip().is_zero() {
        let ms = regions.round_trip().as_millis();
        lines.push(format!("  round trip     {ms} ms between regions"));
    }
    lines.join("\n") + "\n"
}

fn ready_json(cluster: &LocalCluster, regions: Option<&Regions>, runners: &Supervisor) -> String {
    let (pids, addresses) = (cluster.pids(), cluster.addresses());
    let nodes: Vec<_> = cluster
        .gateways()
        .iter()
        .map(|(node, gateway)| {
            json!({
                "node": node, "gateway": gateway, "address": addresses.get(node), "pid": pids.get(node),
                "log": cluster.log(*node).display().to_string(),
            })
        })
        .collect();
    let (dir, certs) = (
        cluster.dir().display().to_string(),
        cluster.cert_dir().display().to_string(),
    );
    let mut ready =
        json!({"ready": true, "nodes": nodes, "dir": dir, "certs": certs, "runners": runners.json()});
    if let Some(file) = token_file(cluster.dir()) {
        ready["tokenFile"] = json!(file.display().to_string());
    }
    if let Some(regions) = regions {
        let all = regions.nodes().into_iter();
        let all = all.map(|(name, nodes)| json!({"name": name, "nodes": nodes, "shards": true}));
        ready["regions"] = all.collect();
        ready["roundTripMs"] = json!(regions.round_trip().as_millis() as u64);
    }
    ready.to_string()
}

fn pid(pids: &std::collections::BTreeMap<NodeId, u32>, node: NodeId) -> String {
    pids.get(&node).map_or_else(|| "ended".into(), u32::to_string)
}
