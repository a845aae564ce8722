//! W16: the peak memory of nodes while actors with states of 1 MB are created, changed and read. Together they have ten times the budget.

use crate::bench::Bench;
use crate::usage;
use crate::workloads::call_all;
use crate::workloads::sleeping::{sleepers, verify, wake};

const LINES: u32 = 10_000;

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let bed = bench.bed_with_budget().await?;
    let budget = f64::from(bench.options.small_budget_mib()) * f64::from(1 << 20);
    let actors = sleepers(
        &bed,
        (10.0 * budget * bench.options.data_times / f64::from(LINES * 100)).ceil() as u32,
    );
    call_all(&actors, |actor| actor.fill(LINES)).await?;
    let (mut record, _) = wake(bench, &bed, "W16", &actors, 0.0).await?;
    verify(&mut record, &actors, 0).await?;
    let peak = bed
        .cluster
        .pids()
        .into_values()
        .try_fold(0, |most, pid| usage::peak(pid).map(|peak| peak.max(most)))?;
    record.figures.insert("peak_over_budget", peak as f64 / budget);
    bench.report(record)?;
    bed.stop().await;
    Ok(())
}
