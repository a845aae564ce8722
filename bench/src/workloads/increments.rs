//! W1 and W2: durable increments, `state += 1; return state`, on one node and on three.
//!
//! Afterwards the counts are read back: they must contain every acknowledged increment, and nothing else.

use clinch_harness::load::Done;

use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::{Op, QuicCaller, Via, handles};
use crate::measure::{self, Case};
use crate::report::{Record, Shape, Through, Verified, durable};
use crate::workloads::{keys, total};

const CALLERS: [usize; 4] = [1, 16, 64, 256];

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench, workload: &'static str, nodes: u32) -> anyhow::Result<()> {
    let bed = bench.bed(nodes).await?;
    for shape in bench.options.shape.clone() {
        let keys = keys(shape, bench.options.actors);
        for via in bench.options.via.clone() {
            for callers in bench.options.callers_or(&CALLERS) {
                let record = verified(bench, &bed, (workload, shape, via), &keys, callers).await?;
                bench.report(record)?;
            }
        }
    }
    bed.stop().await;
    Ok(())
}

/// Measures increments, and compares the counts with the answers.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn verified(
    bench: &Bench,
    bed: &Bed,
    (workload, shape, via): (&'static str, Shape, Via),
    keys: &[String],
    callers: usize,
) -> anyhow::Result<Record> {
    let actors = handles(bed.client(), keys);
    let before = total(&actors).await?;
    let case = Case {
        workload,
        what: "durable increment",
        shape,
        actors: Some(keys.len()),
        via,
        through: Through::Any,
        durable: durable(bed.nodes),
    };
    let (mut record, done) = load(bench, bed, case, keys, callers).await?;
    let found = total(&actors).await?.saturating_sub(before);
    record.verified = Some(Verified::new(done.tally.acknowledged, done.tally.unknown, found));
    Ok(record)
}

/// Measures callers that increment the counters with these keys.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn load(
    bench: &Bench,
    bed: &Bed,
    case: Case,
    keys: &[String],
    callers: usize,
) -> anyhow::Result<(Record, Done)> {
    let (plan, retries, op) = (bench.options.plan(), &bench.retries, Op::Increment);
    debug_assert!(matches!(case.shape, Shape::Hot | Shape::Spread));
    match case.via {
        Via::Quic => {
            let callers = QuicCaller::many(callers, op, &handles(bed.client(), keys));
            measure::run(bed, retries, case, callers, plan).await
        }
        Via::Http => {
            let callers = bed.http_callers(callers, op, keys, case.through).await?;
            measure::run(bed, retries, case, callers, plan).await
        }
    }
}
