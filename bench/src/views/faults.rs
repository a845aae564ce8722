//! The rows about a feed and queries during a split and a kill, beside a tenth of the writes.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clinch_harness::load::{Load, Pace, Plan, Watch};
use clinch_types::NodeId;
use http::Method;
use tokio::time::sleep;

use super::Session;
use super::feed::gateway;
use super::figure::{self, Target};
use super::lots::{self, Bidder};
use super::reads::Reader;
use crate::workloads::joining::shards;

/// Ends the loads, also when their row is given up.
struct Stop(Arc<Watch>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

/// The feed and the queries use the gateway of `node`. `event` begins when it is awaited.
async fn through(
    session: &mut Session<'_>,
    row: &str,
    node: NodeId,
    event: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let (asked, bed) = (session.asked, session.bed);
    session.feed.http = gateway(bed, node)?;
    session.feed.catch_up().await?;
    let (before, begun) = (lots::copies(bed).await?, lots::now_ms());
    let stop = Stop(Arc::default());
    let plan = |rate: f64| Plan {
        pace: Pace::Open(rate),
        warmup: Duration::ZERO,
        window: asked.within,
    };
    let (bidders, rate) = (Bidder::many(bed, asked.actors), f64::from(asked.rate) / 10.0);
    let writes = Load::watched(bidders, plan(rate), Some(stop.0.clone()))?;
    let readers = (0..8).map(|seed| Reader::new(bed, &[node], None, seed));
    let readers = readers.collect::<anyhow::Result<Vec<Reader>>>()?;
    let queries = Load::watched(readers, plan(20.0), Some(stop.0.clone()))?;
    let work = async move {
        sleep(asked.seconds / 3).await;
        event.await?;
        sleep(asked.seconds).await;
        drop(stop);
        anyhow::Ok((writes.finish().await?, queries.finish().await?))
    };
    let ((writes, queries), arrivals) = session.feed.during(work).await?;

    for (kind, error) in queries.tally.errors() {
        eprintln!("{row}: {} times {kind}: {}", error.count, error.first);
    }
    let (failed, answered) = (queries.tally.error_count(), queries.tally.ops());
    let what = format!("{row}: failed queries, of {}", failed + answered);
    figure::alone(&what, failed as f64, Target::AtMost(0.0));
    let longest = queries.tally.latency().context("no query was answered")?.max_us;
    figure::alone(
        &format!("{row}: longest query in ms"),
        longest / 1000.0,
        Target::None,
    );
    // A walk would read at least a sixth of the actors, which is half of a shard.
    let few = Target::AtMost(f64::from(asked.actors / 100));
    let again = arrivals.iter().filter(|one| one.written < begun).count();
    figure::alone(
        &format!("{row}: unchanged actors that the feed has read"),
        again as f64,
        few,
    );
    let after = lots::copies(bed).await?;
    let read = after.iter().map(|copy| {
        let earlier = before.iter().find(|earlier| earlier.node == copy.node);
        copy.read
            .saturating_sub(earlier.map_or(0, |earlier| earlier.read))
    });
    let read = read.max().context("no node has the view")? as f64;
    let what = format!("{row}: actors that a copy of the view has read");
    figure::ratio(&what, read, ("writes", writes.tally.ops() as f64), Target::None);
    Ok(())
}

pub(super) async fn split(session: &mut Session<'_>) -> anyhow::Result<()> {
    let bed = session.bed;
    lots::build_view(bed).await?;
    let event = async move {
        let before = shards(&bed.cluster.status().await?).len();
        let http = bed.cluster.http(NodeId(1))?;
        http.request(Method::POST, "/cluster/shards/0/split", None)
            .await?;
        loop {
            let status = bed.cluster.status().await?;
            if status["split"].is_null() && shards(&status).len() > before {
                return anyhow::Ok(());
            }
            sleep(Duration::from_millis(250)).await;
        }
    };
    through(session, "a split", NodeId(1), Box::pin(event)).await
}

pub(super) async fn kill(session: &mut Session<'_>) -> anyhow::Result<()> {
    let bed = session.bed;
    lots::build_view(bed).await?;
    let victim = lots::answering(bed).await?.node;
    let survivor = bed.cluster.pids().into_keys().find(|node| *node != victim);
    let event = async move { bed.cluster.kill(victim).await.map(drop) };
    let survivor = survivor.context("only one node runs")?;
    through(session, "a killed node", survivor, Box::pin(event)).await
}
