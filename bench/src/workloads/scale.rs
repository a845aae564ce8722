//! W11: the cost of scale. Durable increments with any number of nodes, actors and bytes of state, and the memory of these actors
//! while they are idle.

use crate::bench::Bench;
use crate::caller::handles;
use crate::report::{Scale, Shape};
use crate::workloads::{call_all, increments, keys, memory};

const CALLERS: [usize; 1] = [256];

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let bed = bench.bed(bench.options.nodes).await?;
    let keys = keys(Shape::Spread, bench.options.actors);
    let (bytes, work) = (bench.options.state_bytes, bench.options.work);
    let empty = memory::settled(&bed).await?;
    call_all(&handles(bed.client(), &keys), move |actor| {
        actor.weigh(bytes, work)
    })
    .await?;
    let grown = memory::settled(&bed).await?.total.saturating_sub(empty.total);
    for via in bench.options.via.clone() {
        for callers in bench.options.callers_or(&CALLERS) {
            let mut record =
                increments::verified(bench, &bed, ("W11", Shape::Spread, via), &keys, callers).await?;
            record.scale = Some(Scale {
                state_bytes: bytes,
                work,
                bytes_per_actor: grown / keys.len() as u64,
            });
            bench.report(record)?;
        }
    }
    bed.stop().await;
    Ok(())
}
