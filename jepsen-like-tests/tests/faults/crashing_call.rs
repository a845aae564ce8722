//! A call whose code crashes the process stops one node, not the whole cluster.

use std::time::Duration;

use anyhow::ensure;
use clinch::Error;
use clinch_types::NodeId;
use jepsen_like_tests::actors::Crasher;
use jepsen_like_tests::bed::{Bed, READY_MAX};

use crate::ONE_AT_A_TIME;

/// Timeout of a call: longer than a failover plus the time that a call waits for a lost replica.
const ANSWER_MAX: Duration = Duration::from_secs(20);
const REFUSED: &str = "crashed_process";

async fn start(name: &'static str) -> anyhow::Result<Bed> {
    Bed::start_with(name, |options| {
        options.program = env!("CARGO_BIN_EXE_jepsen-like-tests").into();
        options.environment.insert("SERVE_TEST_ACTORS".into(), "1".into());
    })
    .await
}

async fn refused(call: impl IntoFuture<Output = Result<u64, Error>>, what: &str) -> anyhow::Result<()> {
    let answer = tokio::time::timeout(ANSWER_MAX, call.into_future()).await?;
    let Err(error) = answer else {
        anyhow::bail!("{what} succeeded");
    };
    ensure!(error.code() == REFUSED, "{what}: {error}");
    ensure!(
        error.to_string().contains("`crash"),
        "{error} does not name the call"
    );
    Ok(())
}

/// Waits until a node has ended, and returns it.
async fn ended(bed: &Bed) -> anyhow::Result<NodeId> {
    let gone = async {
        loop {
            for node in bed.cluster.nodes() {
                let ended = tokio::time::timeout(Duration::from_millis(20), bed.cluster.exited(node)).await;
                if ended.is_ok() {
                    return node;
                }
            }
        }
    };
    Ok(tokio::time::timeout(ANSWER_MAX, gone).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_crashes_its_process_takes_down_one_node() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let bed = start("crashing-call").await?;
    let client = bed.cluster.client().await?;
    let crasher = client.cluster().get::<Crasher>("a");
    let mut count = 0;
    for how in ["later", "recursion"] {
        refused(crasher.crash(how.into()), how).await?;
        count += 1;
        ensure!(
            crasher.count().await? == count,
            "other calls of the actor succeed"
        );
        let node = ended(&bed).await?;
        ensure!(bed.cluster.pids().len() == 2, "only node {node} has ended");
        bed.cluster.restart(node)?;
        bed.cluster.wait_ready(READY_MAX).await?;
    }
    // All replicas are up: the call is tried a second time, but not a third time.
    refused(crasher.crash("later".into()), "the second try").await?;
    let node = ended(&bed).await?;
    refused(crasher.crash("later".into()), "the third try").await?;
    ensure!(bed.cluster.pids().len() == 2, "only node {node} has ended");
    bed.cluster.restart(node)?;
    bed.cluster.wait_ready(READY_MAX).await?;
    refused(crasher.crash("later".into()), "the fourth try").await?;
    ensure!(bed.cluster.pids().len() == 3, "no node has ended");
    ensure!(crasher.crash("not".into()).await? == count, "other arguments");
    refused(crasher.crash_reading(), "a reading call").await?;
    bed.pass().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_whose_process_the_system_kills_ends_two_nodes_at_most() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let bed = start("killed-call").await?;
    let client = bed.cluster.client().await?;
    let crasher = client.cluster().get::<Crasher>("a");
    let call = tokio::spawn(crasher.crash("killed".into()).into_future());
    for _ in 0..2 {
        let node = ended(&bed).await?;
        bed.cluster.restart(node)?;
    }
    refused(async { call.await.expect("the task ends") }, "the call").await?;
    bed.cluster.wait_ready(READY_MAX).await?;
    ensure!(bed.cluster.pids().len() == 3, "no third node has ended");
    ensure!(crasher.count().await? == 1, "other calls of the actor succeed");
    bed.pass().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_crashes_its_process_takes_down_one_node_and_parks_its_run() -> anyhow::Result<()> {
    let _alone = ONE_AT_A_TIME.lock().await;
    let bed = start("crashing-step").await?;
    let client = bed.cluster.client().await?;
    let crasher = client.cluster().get::<Crasher>("a");
    let answer = tokio::time::timeout(ANSWER_MAX, crasher.crash_in_step().into_future()).await?;
    let is_parked =
        |error: &Error| error.is("workflow", "parked") && error.message().contains("`crashInStep`");
    ensure!(answer.as_ref().is_err_and(is_parked), "{answer:?}");
    ensure!(
        crasher.crash_in_step_run().discard().await?,
        "the run can be ended"
    );
    let node = ended(&bed).await?;
    ensure!(bed.cluster.pids().len() == 2, "only node {node} has ended");
    bed.pass().await;
    Ok(())
}
