//! W12: actors with much data. Large states, a long list, SQL and workflows, on three nodes with the Rust client.
//!
//! Afterwards the counts are read back, as in W2. Each case has a cluster of its own.

pub(crate) mod actors;

use std::sync::Arc;
use std::time::Duration;

use clinch::RawHandle;
use clinch_harness::load::{Caller, Failure, Pace, Plan};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::Instant;

use self::actors::{MESSAGE_BYTES, STEPS, Table};
use super::{IN_FLIGHT, PREPARE_MAX};
use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::Via;
use crate::measure::{self, Case};
use crate::report::{Data, Record, Shape, Through, Verified, durable};
use crate::usage;

const NODES: u32 = 3;
/// Most records that one call adds while a case is prepared.
const FILL_MAX: u32 = 5000;
/// Increments a second beside a long query. A closed loop would take all processors, and leave none to the query.
const RATE_BESIDE_QUERY: f64 = 2000.0;

/// What W12 measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    /// Increments of actors whose state is a list of small records, 4 KiB of them
    Records4k,
    /// The same with 64 KiB
    Records64k,
    /// Appends to a `Vec` of 1 MB in the state of one actor, by one caller
    Append,
    /// Increments of one small actor, and then pushes to a list of 1,000,000 items
    Push,
    /// Turns with one SQL insert, over a tenth of the actors
    Sql,
    /// Steps of workflows, with one run for each caller
    Steps,
    /// Increments at a fixed rate before, during and after a long SQL query
    Query,
}

/// One run.
#[derive(Clone, Copy)]
struct Run {
    what: &'static str,
    actor_type: &'static str,
    action: &'static str,
    shape: Shape,
    actors: u32,
    /// Records in each actor before the run.
    size: u32,
    callers: usize,
}

/// # Errors
/// When a run fails.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    for kind in bench.options.data.clone() {
        for callers in bench.options.callers_or(&[256]) {
            let bed = bench.bed(NODES).await?;
            for record in measure_kind(bench, &bed, kind, callers).await? {
                bench.report(record)?;
            }
            bed.stop().await;
        }
    }
    Ok(())
}

async fn measure_kind(bench: &Bench, bed: &Bed, kind: Kind, callers: usize) -> anyhow::Result<Vec<Record>> {
    let (actors, plan) = (bench.options.actors, bench.options.plan());
    let sized = |size: u32| (f64::from(size) * bench.options.data_times).ceil() as u32;
    let run = |what, actor_type, shape, actors, size| Run {
        what,
        actor_type,
        action: "work",
        shape,
        actors,
        size: sized(size),
        callers,
    };
    let records = |what, bytes: u32| run(what, "records", Shape::Spread, actors, bytes / MESSAGE_BYTES);
    let runs = match kind {
        Kind::Records4k => vec![records("increments beside 4 KiB of records", 4 << 10)],
        Kind::Records64k => vec![records("increments beside 64 KiB of records", 64 << 10)],
        Kind::Append => vec![Run {
            action: "append",
            callers: 1,
            ..run(
                "appends to a Vec of 1 MB",
                "records",
                Shape::Hot,
                1,
                1_000_000 / MESSAGE_BYTES,
            )
        }],
        Kind::Push => vec![
            run("increments", "records", Shape::Hot, 1, 0),
            run(
                "pushes to a list of 1,000,000 items",
                "journal",
                Shape::Hot,
                1,
                1_000_000,
            ),
        ],
        Kind::Sql => vec![run(
            "turns with one SQL insert",
            "table",
            Shape::Spread,
            actors.div_ceil(10),
            10,
        )],
        Kind::Steps => vec![run(
            "steps of workflows",
            "stepper",
            Shape::Own,
            callers as u32,
            0,
        )],
        Kind::Query => return beside_query(bench, bed, records("increments beside a long query", 0)).await,
    };
    let mut records = Vec::new();
    for run in runs {
        let mut record = verified(bench, bed, run, &prepare(bed, run).await?, plan).await?;
        if kind == Kind::Steps {
            record.rate *= f64::from(STEPS);
        }
        records.push(record);
    }
    Ok(records)
}

/// Measures other actors without and with one query that lasts for the whole run.
async fn beside_query(bench: &Bench, bed: &Bed, run: Run) -> anyhow::Result<Vec<Record>> {
    const TRIAL: i64 = 300_000;
    let rate = RATE_BESIDE_QUERY * bench.options.data_times.min(1.0);
    let plan = Plan {
        pace: Pace::Open(rate.max(50.0)),
        ..bench.options.plan()
    };
    let (actors, table) = (prepare(bed, run).await?, bed.client().get::<Table>("thinker"));
    table.think(1).await?;
    let begun = Instant::now();
    table.think(TRIAL).await?;
    let times = 1.5 * (plan.warmup + plan.window).div_duration_f64(begun.elapsed());

    let before = verified(bench, bed, run, &actors, plan).await?;
    let query = table
        .think((TRIAL as f64 * times) as i64)
        .timeout(Duration::from_secs(600));
    let (during, thought) = tokio::join!(verified(bench, bed, run, &actors, plan), query.into_future());
    let (mut during, _) = (during?, thought?);
    let after = verified(bench, bed, run, &actors, plan).await?;
    let p99_ms = |record: &Record| record.latency.map_or(0.0, |latency| latency.p99_us / 1000.0);
    let added = p99_ms(&during) - f64::midpoint(p99_ms(&before), p99_ms(&after));
    during.data.get_or_insert_default().p99_added_ms = Some(added);
    Ok(vec![during])
}

/// Creates the actors of a run, with their records.
async fn prepare(bed: &Bed, run: Run) -> anyhow::Result<Arc<[RawHandle]>> {
    let actor = |n| bed.client().raw(run.actor_type, format!("data-{n}"));
    let actors: Arc<[RawHandle]> = (0..run.actors).map(actor).collect();
    for done in (0..run.size.max(1)).step_by(FILL_MAX as usize) {
        call_all(&actors, "fill", &[FILL_MAX.min(run.size - done)]).await?;
    }
    Ok(actors)
}

/// Calls each actor once, and returns the sum of the answers.
async fn call_all(actors: &[RawHandle], action: &str, args: &[u32]) -> anyhow::Result<u64> {
    let call = |actor: &RawHandle| {
        actor
            .action::<u64>(action, args)
            .timeout(PREPARE_MAX)
            .into_future()
    };
    let answers = stream::iter(actors).map(call).buffer_unordered(IN_FLIGHT);
    Ok(answers.try_fold(0, async |sum, answer| Ok(sum + answer)).await?)
}

/// Measures a run, and compares the counts with the answers.
async fn verified(
    bench: &Bench,
    bed: &Bed,
    run: Run,
    actors: &Arc<[RawHandle]>,
    plan: Plan,
) -> anyhow::Result<Record> {
    let case = Case {
        workload: "W12",
        what: run.what,
        shape: run.shape,
        actors: Some(actors.len()),
        via: Via::Quic,
        through: Through::Any,
        durable: durable(NODES),
    };
    let caller = |number: usize| DataCaller {
        action: run.action,
        actors: match run.shape {
            Shape::Own => Arc::new([actors[number].clone()]),
            Shape::Hot | Shape::Spread | Shape::Fresh => actors.clone(),
        },
        rng: SmallRng::seed_from_u64(number as u64),
    };
    let before = call_all(actors, "count", &[]).await?;
    let written_before = written(bed)?;
    let callers = (0..run.callers).map(caller).collect();
    let (mut record, done) = measure::run(bed, &bench.retries, case, callers, plan).await?;
    record.data = Some(Data {
        written_per_op: written(bed)?.saturating_sub(written_before) / done.tally.acknowledged.max(1),
        p99_added_ms: None,
    });
    let found = call_all(actors, "count", &[]).await?.saturating_sub(before);
    record.verified = Some(Verified::new(done.tally.acknowledged, done.tally.unknown, found));
    Ok(record)
}

/// The bytes that all nodes have written to their disks.
fn written(bed: &Bed) -> anyhow::Result<u64> {
    bed.cluster.pids().into_values().map(usage::written).sum()
}

/// Calls one action of actors that it draws at random.
struct DataCaller {
    action: &'static str,
    actors: Arc<[RawHandle]>,
    rng: SmallRng,
}

impl Caller for DataCaller {
    async fn call(&mut self) -> Result<i64, Failure> {
        let actor = &self.actors[self.rng.random_range(0..self.actors.len())];
        Ok(actor.action(self.action, [(); 0]).timeout(PREPARE_MAX).await?)
    }
}
