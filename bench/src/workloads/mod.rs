//! The workloads, one file each. The README describes them.

pub(crate) mod backups;
pub(crate) mod budget;
pub(crate) mod cold;
mod command;
pub(crate) mod data;
pub(crate) mod failover;
pub(crate) mod fanout;
pub(crate) mod images;
pub(crate) mod increments;
pub(crate) mod joining;
pub(crate) mod large;
pub(crate) mod memory;
pub(crate) mod neighbour;
pub(crate) mod reads;
pub(crate) mod restart;
pub(crate) mod scale;
pub(crate) mod sleeping;
pub(crate) mod timers;

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use crate::actors::BenchCounterHandle;
use crate::report::Shape;

/// Number of concurrent calls while a run is prepared or verified.
const IN_FLIGHT: usize = 256;

/// Timeout of such a call: a cluster may need some time after an overload.
const PREPARE_MAX: Duration = Duration::from_secs(60);

/// The keys of the actors in a run of this shape.
fn keys(shape: Shape, spread: u32) -> Vec<String> {
    match shape {
        Shape::Hot => vec!["hot".into()],
        Shape::Spread | Shape::Fresh | Shape::Own => (0..spread).map(|n| format!("spread-{n}")).collect(),
    }
}

/// Reads all counts and returns their sum. Creates missing actors.
///
/// # Errors
/// The error of the first read that failed.
async fn total(actors: &Arc<[BenchCounterHandle]>) -> anyhow::Result<u64> {
    call_all(actors, BenchCounterHandle::get_count).await
}

/// Calls each actor once, and returns the sum of the answers.
///
/// # Errors
/// The error of the first call that failed.
async fn call_all<H: Send + Sync + 'static>(
    actors: &Arc<[H]>,
    call: impl Fn(&H) -> clinch::Call<i64> + Copy + Send + 'static,
) -> anyhow::Result<u64> {
    let mut readers = JoinSet::new();
    for first in 0..IN_FLIGHT {
        let actors = actors.clone();
        readers.spawn(async move {
            let mut sum = 0;
            for actor in actors.iter().skip(first).step_by(IN_FLIGHT) {
                sum += call(actor).timeout(PREPARE_MAX).await?;
            }
            Ok::<i64, clinch::Error>(sum)
        });
    }
    let mut sum = 0;
    while let Some(part) = readers.join_next().await {
        sum += part??;
    }
    Ok(u64::try_from(sum)?)
}
