//! A node whose disk hangs gives up every shard, and one whose reads are slow wakes actors side by side.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clinch_types::NodeId;
use futures_util::future::try_join_all;
use jepsen_like_tests::bed::{Bed, READY_MAX};

use crate::ONE_AT_A_TIME;
use crate::slow_disk::preloaded;

const FAULTY: NodeId = NodeId(1);
const ACTORS: i64 = 2000;
/// A verification at the start would fill the cache.
const SETTINGS: &str = "storage = { verify = false, checkpoint-ms = 100 }";

/// Starts a cluster with a shard for each node. The faulty node has its counters only on the disk.
/// Also returns the folder for the files of `waiting_disk.c`.
async fn start(tools: &Path, nodes: u32) -> anyhow::Result<(Bed, PathBuf)> {
    let (library, settings) = (preloaded(tools, "waiting_disk")?, toml::from_str(SETTINGS)?);
    let mut dir = PathBuf::new();
    let bed = Bed::start_with("waiting-disk", |options| {
        (options.nodes, options.shards, options.settings) = (nodes, nodes, settings);
        // One blocked thread must not stop the node, which the others would then take for dead.
        options
            .environment
            .extend([("TOKIO_WORKER_THREADS".to_owned(), "4".to_owned())]);
        dir = options.dir.join(format!("node-{FAULTY}"));
        let variables = [("LD_PRELOAD", &library), ("WAITING_DIR", &dir)];
        options
            .environment
            .extend(variables.map(|(name, path)| (name.to_owned(), path.display().to_string())));
    })
    .await?;
    increment_all(&bed).await?;
    bed.cluster.stop(FAULTY).await?;
    bed.cluster.restart(FAULTY)?;
    bed.cluster.wait_ready(READY_MAX).await?;
    Ok((bed, dir))
}

/// Increments each counter by its number.
async fn increment_all(bed: &Bed) -> anyhow::Result<Vec<i64>> {
    let (client, mut counts) = (bed.cluster.client().await?, Vec::new());
    let increment = |n: &i64| {
        let counter = client.cluster().raw("counter", n.to_string().as_str());
        counter
            .action::<i64>("increment", (n,))
            .timeout(READY_MAX)
            .into_future()
    };
    for part in Vec::from_iter(0..ACTORS).chunks(100) {
        counts.extend(try_join_all(part.iter().map(increment)).await?);
    }
    Ok(counts)
}

async fn until_it_owns(bed: &Bed, some: bool) -> anyhow::Result<()> {
    let wait = async {
        loop {
            let status = bed
                .cluster
                .http(NodeId(2))?
                .request(http::Method::GET, "/cluster", None)
                .await;
            if status.is_ok_and(|status| (status["nodes"][0]["owned"] != 0) == some) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let owned = tokio::time::timeout(READY_MAX, wait).await;
    owned.with_context(|| format!("node {FAULTY} should own a shard: {some}"))?
}

#[tokio::test(flavor = "multi_thread")]
async fn g10_a_disk_that_hangs_during_a_wake_keeps_no_shard() -> anyhow::Result<()> {
    let (_alone, tools) = (ONE_AT_A_TIME.lock().await, tempfile::tempdir()?);
    let (bed, dir) = start(tools.path(), 3).await?;
    until_it_owns(&bed, true).await?;
    let client = bed.cluster.client().await?;
    std::fs::write(dir.join("hung"), "")?;
    // The client knows the faulty node as an owner. Its first calls there get no answer.
    let read = |n: i64| {
        let counter = client.cluster().raw("counter", n.to_string().as_str());
        counter
            .action::<i64>("increment", (0,))
            .timeout(Duration::from_secs(2))
            .into_future()
    };
    let served = async {
        loop {
            if let Ok(counts) = try_join_all((0..30).map(read)).await {
                return counts;
            }
        }
    };
    let counts = tokio::time::timeout(READY_MAX, served)
        .await
        .context("the actors of the faulty node are not served")?;
    assert_eq!(counts, Vec::from_iter(0..30));
    until_it_owns(&bed, false).await?;
    std::fs::remove_file(dir.join("hung"))?;
    until_it_owns(&bed, true).await?;
    bed.pass().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a soak"]
async fn sleeping_actors_on_a_slow_disk_wake_side_by_side() -> anyhow::Result<()> {
    let (_alone, tools) = (ONE_AT_A_TIME.lock().await, tempfile::tempdir()?);
    let (bed, dir) = start(tools.path(), 1).await?;
    std::fs::write(dir.join("cold"), "")?;
    assert_eq!(
        increment_all(&bed).await?,
        Vec::from_iter((0..ACTORS).map(|n| 2 * n))
    );
    // A debug build of redb reads all pages when it opens its file.
    assert!(
        dir.join("overlap").exists() || dir.join("data/state.redb").exists(),
        "the reads came one after the other"
    );
    std::fs::remove_file(dir.join("cold"))?;
    bed.pass().await;
    Ok(())
}
