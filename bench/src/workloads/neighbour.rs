//! W17: reads of actors on the node of another one, whose turns hold their thread for 200 ms.

use tokio::task::JoinSet;

use crate::bench::Bench;
use crate::caller::{Op, QuicCaller, Via, handles};
use crate::measure::{self, Case};
use crate::report::{READ, Shape, Through};
use crate::workloads::{keys, total};

const CALLERS: [usize; 1] = [1];
const SLOW_CALLERS: usize = 8;
const TURN_MS: u64 = 200;

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let (bed, keys) = (bench.bed(3).await?, keys(Shape::Spread, 100));
    let owners = bed.owners(&keys).await?;
    let near = keys
        .iter()
        .zip(&owners)
        .skip(1)
        .filter(|(_, owner)| **owner == owners[0]);
    let (slow, others) = (
        handles(bed.client(), &keys[..1]),
        handles(bed.client(), near.map(|(key, _)| key)),
    );
    total(&others).await?;
    let mut blocking = JoinSet::new();
    for slow in std::iter::repeat_n(slow, SLOW_CALLERS) {
        blocking.spawn(async move { while slow[0].block(TURN_MS).await.is_ok() {} });
    }
    for callers in bench.options.callers_or(&CALLERS) {
        let case = Case {
            workload: "W17",
            what: "read beside a slow actor",
            shape: Shape::Spread,
            actors: Some(others.len()),
            via: Via::Quic,
            through: Through::Owner,
            durable: READ,
        };
        let callers = QuicCaller::many(callers, Op::Get, &others);
        let (record, _) = measure::run(&bed, &bench.retries, case, callers, bench.options.plan()).await?;
        anyhow::ensure!(
            blocking.try_join_next().is_none(),
            "a call of the slow actor has failed"
        );
        bench.report(record)?;
    }
    drop(blocking);
    bed.stop().await;
    Ok(())
}
