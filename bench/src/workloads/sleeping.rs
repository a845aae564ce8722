//! W15: callers wake sleeping actors whose files are not in memory, while one caller increments awake ones.
//!
//! The files of the state stores are dropped from the page cache five times a second, as if they were far larger than the memory.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Context as _;
use clinch_harness::load::{Caller, Failure, Load, Pace, Plan};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::actors::{Sleeper, SleeperHandle};
use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::{OPERATION_MAX, Op, QuicCaller, Via, handles};
use crate::measure::{self, Case};
use crate::report::{Record, Shape, Through, Verified, durable};
use crate::workloads::{call_all, keys};

const CALLERS: [usize; 1] = [64];
const AWAKE: u32 = 12;
const DROP_EVERY: Duration = Duration::from_millis(200);
/// Time in which idle nodes write their checkpoints.
const REST: Duration = Duration::from_secs(20);

struct Waker {
    actors: Arc<[SleeperHandle]>,
    skew: f64,
    rng: SmallRng,
    wakes: Arc<AtomicU64>,
}

impl Caller for Waker {
    async fn call(&mut self) -> Result<i64, Failure> {
        // The inverse of the continuous Zipf distribution.
        let (count, power) = (self.actors.len(), 1.0 - self.skew);
        let rank =
            (1.0 + self.rng.random::<f64>() * ((count as f64 + 1.0).powf(power) - 1.0)).powf(power.recip());
        let actor = &self.actors[(rank as usize).clamp(1, count) - 1];
        let has_woken = actor.increment().timeout(OPERATION_MAX).await?;
        self.wakes.fetch_add(has_woken.into(), Ordering::Relaxed);
        Ok(0)
    }
}

pub(super) fn sleepers(bed: &Bed, count: u32) -> Arc<[SleeperHandle]> {
    keys(Shape::Spread, count)
        .iter()
        .map(|key| bed.client().get::<Sleeper>(key))
        .collect()
}

/// Increments sleepers at random. Returns the record without what is found afterwards, and the share of the calls that woke their actor.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn wake(
    bench: &Bench,
    bed: &Bed,
    workload: &'static str,
    actors: &Arc<[SleeperHandle]>,
    skew: f64,
) -> anyhow::Result<(Record, f64)> {
    let (wakes, epochs) = (Arc::new(AtomicU64::new(0)), bed.epochs().await?);
    let waker = |seed| Waker {
        actors: actors.clone(),
        skew,
        rng: SmallRng::seed_from_u64(seed as u64),
        wakes: wakes.clone(),
    };
    let callers = (0..bench.options.callers_or(&CALLERS)[0]).map(waker).collect();
    let case = Case {
        workload,
        what: "durable increment of an actor that may sleep",
        shape: Shape::Spread,
        actors: Some(actors.len()),
        via: Via::Quic,
        through: Through::Any,
        durable: durable(bed.nodes),
    };
    let (mut record, done) = measure::run(bed, &bench.retries, case, callers, bench.options.plan()).await?;
    record.figures.extend([
        ("elections", bed.epochs().await? - epochs),
        ("budget_mib", bench.options.small_budget_mib().into()),
    ]);
    record.verified = Some(Verified::new(done.tally.acknowledged, done.tally.unknown, 0));
    Ok((
        record,
        wakes.load(Ordering::Relaxed) as f64 / done.tally.acknowledged.max(1) as f64,
    ))
}

/// Puts all sleepers to sleep, and compares their counts with the answers of a run. Returns their sum.
///
/// # Errors
/// When the cluster does not answer.
pub(super) async fn verify(
    record: &mut Record,
    actors: &Arc<[SleeperHandle]>,
    before: u64,
) -> anyhow::Result<u64> {
    let total = call_all(actors, SleeperHandle::rest).await?;
    record.verified = record
        .verified
        .map(|run| Verified::new(run.acknowledged, run.unknown, total.saturating_sub(before)));
    Ok(total)
}

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let bed = bench.bed_with_budget().await?;
    let (actors, awake) = (
        sleepers(&bed, bench.options.sleepers),
        handles(bed.client(), &keys(Shape::Spread, AWAKE)),
    );
    let plan = Plan {
        pace: Pace::Closed,
        ..bench.options.plan()
    };
    let p50 = async |window| {
        let done = Load::start(
            QuicCaller::many(1, Op::Increment, &awake),
            Plan { window, ..plan },
        )?
        .finish()
        .await?;
        anyhow::Ok(
            done.tally
                .latency()
                .context("no awake actor has answered")?
                .p50_us,
        )
    };
    let alone = p50(plan.window / 4).await?;
    let mut total = call_all(&actors, SleeperHandle::rest).await?;
    for skew in bench.options.skew.clone() {
        tokio::time::sleep(if bench.options.smoke { DROP_EVERY } else { REST }).await;
        let (running, ended) = std::sync::mpsc::channel::<()>();
        let dirs = Vec::from_iter(
            bed.cluster
                .nodes()
                .into_iter()
                .map(|node| bed.cluster.data_dir(node)),
        );
        std::thread::Builder::new().spawn(move || {
            while ended.recv_timeout(DROP_EVERY) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                dirs.iter().for_each(|dir| drop_from_cache(dir));
            }
        })?;
        let ((mut record, share), beside) =
            tokio::try_join!(wake(bench, &bed, "W15", &actors, skew), p50(plan.window))?;
        drop(running);
        record.figures.extend([
            ("skew", skew),
            ("wakes_per_s", share * record.rate),
            ("awake_p50_ratio", beside / alone),
        ]);
        total = verify(&mut record, &actors, total).await?;
        bench.report(record)?;
    }
    bed.stop().await;
    Ok(())
}

/// Files come and go meanwhile, so errors are ignored.
fn drop_from_cache(path: &Path) {
    for entry in std::fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .filter(|entry| entry.file_name() != "log")
    {
        drop_from_cache(&entry.path());
    }
    #[cfg(target_os = "linux")]
    if let Ok(file) = std::fs::File::open(path) {
        let _ignored = rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed);
    }
}
