//! W10: a node joins a cluster with much data, and gets its share of them under load.
//!
//! The same load runs before, during and after the move, so that the results show what a move costs other calls. The bulk of the data
//! belongs to actors that are not called meanwhile.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_types::NodeId;
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::actors::BenchStore;
use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::{Via, handles};
use crate::measure::Case;
use crate::report::{Moved, Record, Shape, Through, durable};
use crate::workloads::increments::load;
use crate::workloads::{PREPARE_MAX, keys, total};

const CALLERS: [usize; 1] = [32];
/// The nodes before the join.
const NODES: u32 = 3;
/// The node that joins.
pub(super) const NEW: NodeId = NodeId(4);
/// Number of actors with data: enough for every shard to get about the same share.
const STORES: u32 = 256;
/// Number of concurrent calls that write the data.
const WRITERS: u32 = 8;
/// Timeout for the new node to begin to receive data, and to have its share.
const BEGIN_MAX: Duration = Duration::from_secs(60);
const MOVED_MAX: Duration = Duration::from_secs(1800);
/// Interval between two looks at the cluster state.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// # Errors
/// When a run fails, or the move ends before the run that should measure its effect.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    for via in bench.options.via.clone() {
        for callers in bench.options.callers_or(&CALLERS) {
            let bed = bench.growing_bed(NODES, 1).await?;
            let keys = keys(Shape::Spread, bench.options.actors);
            total(&handles(bed.client(), &keys)).await?;
            let data_mib = bench.options.data_mib;
            fill(&bed, data_mib).await?;

            let mut records = vec![measured(bench, &bed, &keys, via, callers, "before a node joins").await?];
            let begun = Instant::now();
            bed.cluster.restart(NEW)?;
            wait(&bed, "the new node gets data", BEGIN_MAX, gets_data).await?;
            records.push(measured(bench, &bed, &keys, via, callers, "while a node gets its data").await?);
            let is_long_enough = !is_settled(&bed.cluster.status().await?);
            wait(&bed, "the new node has its share", MOVED_MAX, is_settled).await?;
            let seconds = begun.elapsed().as_secs_f64();
            records.push(measured(bench, &bed, &keys, via, callers, "after the move").await?);
            // A smoke test moves too little to measure.
            ensure!(
                is_long_enough || bench.options.smoke,
                "the data were moved in {seconds:.1} s, which is less than the run: give more data with --data-mib, or a lower --seconds"
            );

            let p99 = |record: &Record| record.latency.map_or(0.0, |latency| latency.p99_us);
            let beside = (p99(&records[0]) + p99(&records[2])) / 2.0;
            records[1].moved = Some(Moved {
                data_mib,
                seconds,
                p99_ratio: p99(&records[1]) / beside.max(1.0),
            });
            for record in records {
                bench.report(record)?;
            }
            bed.stop().await;
        }
    }
    Ok(())
}

async fn measured(
    bench: &Bench,
    bed: &Bed,
    keys: &[String],
    via: Via,
    callers: usize,
    what: &'static str,
) -> anyhow::Result<Record> {
    let case = Case {
        workload: "W10",
        what,
        shape: Shape::Spread,
        actors: Some(keys.len()),
        via,
        through: Through::Any,
        durable: durable(NODES),
    };
    let (record, _) = load(bench, bed, case, keys, callers).await?;
    Ok(record)
}

/// Writes so many MiB of random bytes, spread over many actors.
pub(super) async fn fill(bed: &Bed, mib: u32) -> anyhow::Result<()> {
    let mut writers = JoinSet::new();
    for writer in 0..WRITERS {
        let cluster = bed.client().clone();
        writers.spawn(async move {
            for part in (writer..mib).step_by(WRITERS as usize) {
                let store = cluster.get::<BenchStore>(format!("store-{}", part % STORES));
                store.fill(part).timeout(PREPARE_MAX).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(writer) = writers.join_next().await {
        writer?.context("writing the data")?;
    }
    Ok(())
}

/// Waits until the cluster state meets a condition.
async fn wait(bed: &Bed, what: &str, timeout: Duration, is_met: fn(&Value) -> bool) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        let status = bed.cluster.status().await?;
        if is_met(&status) {
            return Ok(());
        }
        ensure!(
            Instant::now() < deadline,
            "not within {timeout:?}: {what}: {status}"
        );
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub(crate) fn shards(status: &Value) -> &[Value] {
    status["shards"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether a shard is to have a replica on the new node.
pub(super) fn gets_data(status: &Value) -> bool {
    let is_new = |node: &Value| node.as_u64() == Some(NEW.0);
    let mut replicas = shards(status)
        .iter()
        .filter_map(|shard| shard["replicas"].as_array());
    replicas.any(|replicas| replicas.iter().any(is_new))
}

/// Whether all replicas are where they should be, one of them on the new node.
fn is_settled(status: &Value) -> bool {
    gets_data(status)
        && shards(status)
            .iter()
            .all(|shard| shard["voters"] == shard["replicas"])
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_move_lasts_until_the_new_node_votes() {
        let status = |replicas: &[u64], voters: &[u64]| {
            json!({ "shards": [
                { "replicas": [1, 2, 3], "voters": [1, 2, 3] },
                { "replicas": replicas, "voters": voters },
            ] })
        };
        let (old, new) = ([1, 2, 3], [1, 2, 4]);
        let of = |status: Value| (gets_data(&status), is_settled(&status));
        assert_eq!(of(status(&old, &old)), (false, false));
        assert_eq!(of(status(&new, &old)), (true, false));
        assert_eq!(of(status(&new, &new)), (true, true));
        assert_eq!(of(json!({})), (false, false));
    }
}
