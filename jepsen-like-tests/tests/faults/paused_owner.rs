//! G2: an owner that is paused for longer than its lease is replaced, and does no harm when it continues.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_types::NodeId;
use http::Method;
use jepsen_like_tests::bed::{Bed, READY_MAX, keys};
use jepsen_like_tests::doors::Door;
use jepsen_like_tests::history::Operation;
use jepsen_like_tests::workload::{ClientPlan, Load};

use crate::ONE_AT_A_TIME;

/// Number of pauses.
const PAUSES: usize = 4;
/// Duration of the pauses: much longer than the lease (300 ms) and an election. One is below and one above the idle
/// timeout of QUIC (5 s), so that calls are pending at the paused node in live connections and in closed ones.
const PAUSE_MS: [u64; 2] = [2000, 6000];
/// Number of operations that must succeed while the owner is paused, and again after it continues.
const OPERATIONS: usize = 60;

#[tokio::test(flavor = "multi_thread")]
async fn g2_a_stopped_owner_neither_commits_nor_answers_stale_reads() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let mut bed = Bed::start("g2-paused-owner").await?;
    let keys = keys("p", 12);
    let mut plans = vec![ClientPlan::new(bed.roaming(), &keys); 3];
    for node in bed.cluster.nodes() {
        plans.push(ClientPlan::new(bed.gateway(node)?, &keys));
        for _ in 0..4 {
            plans.push(ClientPlan::new(Door::Direct(bed.direct(node)?), &keys));
        }
    }
    let load = Load::start(&bed.calls, plans);
    let mut held = 0;
    for pause in 0..PAUSES {
        bed.wait_acknowledged(OPERATIONS, READY_MAX).await?;
        held += stop_and_go_on(
            &bed,
            &keys,
            Duration::from_millis(PAUSE_MS[pause % PAUSE_MS.len()]),
        )
        .await?;
    }
    load.stop().await;
    bed.judge(&keys).await;
    println!("g2-paused-owner: {held} calls were pending at a paused owner when it continued");
    ensure!(
        held >= PAUSES,
        "only {held} calls were pending at a paused owner: the test proves nothing"
    );
    bed.pass().await;
    Ok(())
}

/// Pauses the owner of most counters until other nodes serve all of them, and then continues it. Returns how many calls
/// of its pinned clients were pending at that time.
async fn stop_and_go_on(bed: &Bed, keys: &[String], least: Duration) -> anyhow::Result<usize> {
    let recorder = &bed.calls.recorder;
    let (owner, owned) = bed.busiest(keys).await?;
    let owned = epochs_at(bed, owner, owned).await?;
    let before = recorder.begun();
    recorder.mark(format!(
        "node {owner}, owner of {} counters, is paused",
        owned.len()
    ));
    bed.cluster.pause(owner)?;
    all_stopped(bed.cluster.pids()[&owner]).await?;
    let min = tokio::time::sleep(least);
    for (key, old) in &owned {
        let op = bed.calls.increment();
        let answer = bed
            .calls
            .call(&bed.roaming(), "during the pause", key, op, READY_MAX)
            .await;
        ensure!(
            answer.is_ok(),
            "{key} is not served while node {owner} is paused: {:?}",
            answer.error
        );
        let epoch = answer.meta.map_or(0, |m| m.epoch);
        ensure!(
            epoch > *old,
            "{key} was served in epoch {epoch} while its owner of epoch {old} was paused"
        );
    }
    bed.wait_acknowledged(OPERATIONS, READY_MAX).await?;
    min.await;
    recorder.mark(format!("node {owner} continues"));
    let resumed_ns = recorder.now_ns();
    bed.cluster.resume(owner)?;
    bed.cluster.wait_ready(READY_MAX).await?;
    bed.wait_acknowledged(OPERATIONS, READY_MAX).await?;
    Ok(recorder
        .operations()
        .iter()
        .skip(before.saturating_sub(64))
        .filter(|o| held(o, owner, resumed_ns))
        .count())
}

/// Waits until no thread of a process runs any more. The signal returns earlier, and the old owner could still commit
/// calls that begin meanwhile.
async fn all_stopped(pid: u32) -> anyhow::Result<()> {
    let stopped = async {
        while !threads(pid)?.iter().all(|state| *state == 'T') {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    };
    tokio::time::timeout(READY_MAX, stopped)
        .await
        .with_context(|| format!("process {pid} does not stop"))?
}

/// The state of each thread of a process.
fn threads(pid: u32) -> anyhow::Result<Vec<char>> {
    let mut states = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        let told = match std::fs::read_to_string(thread?.path().join("stat")) {
            Ok(told) => told,
            // The thread has ended meanwhile.
            Err(_) => continue,
        };
        // The state follows the name, which is in parentheses and may contain any character.
        let state = told
            .rsplit(')')
            .next()
            .and_then(|rest| rest.trim().chars().next());
        states.push(state.context("a state")?);
    }
    Ok(states)
}

/// The counters that a node owns by its own account, each with its epoch. It may hand a shard over at any moment, so the epoch of a
/// later answer may be that of another node.
async fn epochs_at(bed: &Bed, node: NodeId, keys: Vec<String>) -> anyhow::Result<Vec<(String, u64)>> {
    let status = bed
        .cluster
        .http(node)?
        .request(Method::GET, "/cluster", None)
        .await?;
    let shards = status["shards"].as_array().context("the shards")?;
    let mut owned = Vec::new();
    for key in keys {
        let shard = bed.shard_of(&key)?;
        let own = shards
            .iter()
            .find(|at| at["id"] == shard.0 && at["owner"] == node.0);
        owned.extend(own.and_then(|at| Some((key, at["epoch"].as_u64()?))));
    }
    Ok(owned)
}

/// Whether the operation belongs to a client that is pinned to the node, and was pending when the node continued.
fn held(operation: &Operation, node: NodeId, resumed_ns: u64) -> bool {
    let pinned = operation.client.ends_with(&format!("direct-{node}"))
        || operation.client.ends_with(&format!("gateway-{node}"));
    pinned && operation.invoke_ns < resumed_ns && operation.return_ns.is_none_or(|at| at > resumed_ns)
}
