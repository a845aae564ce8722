//! Power cuts of a whole node. Its file operations are recorded while clients call its counters. After each cut the
//! node starts with the remaining files, and every counter must have at least its acknowledged value.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use clinch::cli::actors::Counter;
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_client::{Client, Cluster};
use clinch_storage::Engine;
use clinch_types::NodeId;
use rand::rngs::SmallRng;

use super::recording::Recorder;
use super::{BUG_VARIABLE, PowerArgs, cut_power, ensure_whole};
use crate::bed::{READY_MAX, program};

const NODE: NodeId = NodeId(1);
/// Number of concurrent callers, each with its own counters.
const CALLERS: usize = 8;
const COUNTERS_OF_CALLER: usize = 40;
const CALLS_OF_CALLER: usize = 1_000;

/// An acknowledged value of a counter, with the length of the record at that time.
struct Answered {
    counter: String,
    value: i64,
    position: u64,
}

/// Records a node under load, and simulates power cuts. Returns the number of cuts that lost data.
pub(super) fn cut(
    folder: &Path,
    args: &PowerArgs,
    engine: Engine,
    rng: &mut SmallRng,
) -> anyhow::Result<usize> {
    let runtime = tokio::runtime::Runtime::new()?;
    let (cluster, record) = (folder.join("cluster"), folder.join("record"));
    let data = cluster.join(format!("node-{NODE}/data"));
    std::fs::create_dir_all(&data)?;
    let mut options = LocalOptions::new(&cluster, program()?);
    (options.nodes, options.shards) = (1, 4);
    options.arguments = vec!["--example-actors".into()];
    // Short enough for some checkpoints in a run of a few seconds.
    options.settings = toml::from_str(&format!(
        "storage = {{ checkpoint-ms = 300, engine = '{engine}' }}"
    ))?;
    let environment = Recorder::build(folder)?.environment(&data, &record, 0)?;
    let bug = args.bug.clone().map(|bug| (BUG_VARIABLE.to_owned(), bug));
    let recorded = LocalOptions {
        environment: environment.into_iter().chain(bug).collect(),
        ..options.clone()
    };
    let answered = runtime.block_on(work(recorded, &record))?;
    let record = std::fs::read(&record)?;
    ensure_whole(&record, &data)?;
    std::fs::remove_dir_all(&data)?;
    cut_power(&record, 0, args.cuts, &data, rng, |position| {
        let mut least = BTreeMap::new();
        for said in answered.iter().filter(|said| said.position <= position) {
            let least = least.entry(said.counter.as_str()).or_default();
            *least = said.value.max(*least);
        }
        runtime.block_on(check(options.clone(), &least))
    })
}

/// Calls counters, and kills the node under load.
async fn work(options: LocalOptions, record: &Path) -> anyhow::Result<Vec<Answered>> {
    let (cluster, client) = start(options).await?;
    let callers = (0..CALLERS).map(|caller| call(client.cluster().clone(), caller, record));
    let answered = futures_util::future::try_join_all(callers).await?;
    // While the record is locked, the node is not between a change of a file and its event.
    let locked = std::fs::File::open(record)?;
    locked.lock()?;
    cluster.kill_all().await?;
    Ok(answered.into_iter().flatten().collect())
}

async fn call(cluster: Cluster, caller: usize, record: &Path) -> anyhow::Result<Vec<Answered>> {
    let mut answered = Vec::new();
    for call in 0..CALLS_OF_CALLER {
        let counter = format!("{caller}-{}", call % COUNTERS_OF_CALLER);
        let value = cluster.get::<Counter>(counter.as_str()).increment(None).await?;
        answered.push(Answered {
            counter,
            value,
            position: std::fs::metadata(record)?.len(),
        });
    }
    Ok(answered)
}

async fn start(options: LocalOptions) -> anyhow::Result<(LocalCluster, Client)> {
    let cluster = LocalCluster::start(options).await?;
    cluster.wait_ready(READY_MAX).await?;
    let client = cluster.client().await?;
    Ok((cluster, client))
}

/// Starts the node with the remaining files, and checks the counters.
async fn check(options: LocalOptions, least: &BTreeMap<&str, i64>) -> anyhow::Result<()> {
    let (cluster, client) = start(options).await.context("the node does not start")?;
    for (counter, least) in least {
        let found = client.cluster().get::<Counter>(*counter).get_count().await?;
        ensure!(
            found >= *least,
            "counter {counter} had returned {least}, but now has {found}"
        );
    }
    cluster.kill_all().await?;
    Ok(())
}
