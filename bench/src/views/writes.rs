//! The rows about what a consumer costs the writers, and about its lag.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_harness::load::{Done, Load, Plan};
use tokio::time::{Instant, sleep};

use super::figure::{self, Target};
use super::lots::{self, Bidder, WRITERS, cpu_us};
use super::{Session, Views};
use crate::bed::Bed;
use crate::caller::{Op, QuicCaller, handles};
use crate::scrape;

/// The counters in the clusters of [`unused`].
const COUNTERS: u32 = 1000;
/// The most lag, in milliseconds, and the aim for its p99.
const LAG_MAX: f64 = 1000.0;
const LAG_AIM: f64 = 500.0;

/// The counters of all nodes at the start of a run. Runs have no warm-up, so that all of the difference is theirs.
struct Meter {
    log_bytes: f64,
    cpu_us: f64,
}

/// What a run has cost all nodes, for each write.
struct Cost {
    log_bytes: f64,
    cpu_us: f64,
    p99_ms: f64,
    rate: f64,
}

async fn log_bytes(bed: &Bed) -> anyhow::Result<f64> {
    let (texts, nodes) = (bed.metrics().await, bed.nodes as usize);
    let bytes = Vec::from_iter(texts.values().filter_map(|text| scrape::log_bytes(text)));
    ensure!(bytes.len() == nodes, "a node does not tell the bytes of its log");
    Ok(bytes.iter().sum())
}

impl Meter {
    async fn start(bed: &Bed) -> anyhow::Result<Self> {
        Ok(Self {
            log_bytes: log_bytes(bed).await?,
            cpu_us: cpu_us(bed)?,
        })
    }

    async fn cost(self, bed: &Bed, done: &Done) -> anyhow::Result<Cost> {
        for (kind, error) in done.tally.errors() {
            let what = format!("writes that have failed with {kind} in a run");
            figure::alone(&what, error.count as f64, Target::AtMost(0.0));
        }
        let writes = done.tally.ops() as f64;
        Ok(Cost {
            cpu_us: (cpu_us(bed)? - self.cpu_us) / writes,
            p99_ms: done.tally.latency().context("no write was answered")?.p99_us / 1000.0,
            rate: writes / done.elapsed.as_secs_f64(),
            log_bytes: (log_bytes(bed).await? - self.log_bytes) / writes,
        })
    }
}

/// Prints the means of two sides. The targets are for log bytes, CPU and p99.
fn compare(row: &str, with: &[Cost], (name, without): (&str, &[Cost]), targets: [Target; 3]) {
    let line = |what: &str, of: fn(&Cost) -> f64, target: Target| {
        let [ours, theirs] = [with, without].map(|costs| Vec::from_iter(costs.iter().map(of)));
        eprintln!("{row}: {what} in each round: {ours:.1?}; {name}: {theirs:.1?}");
        let [ours, theirs] = [ours, theirs].map(|all| all.iter().sum::<f64>() / all.len() as f64);
        figure::ratio(&format!("{row}: {what}"), ours, (name, theirs), target);
    };
    line("writes a second", |cost| cost.rate, Target::None);
    line("log bytes for a write", |cost| cost.log_bytes, targets[0]);
    line("CPU µs for a write", |cost| cost.cpu_us, targets[1]);
    line("p99 ms of the writes", |cost| cost.p99_ms, targets[2]);
}

fn lag(row: &str, mut lags: Vec<u64>) -> anyhow::Result<()> {
    lags.sort_unstable();
    let last = lags.len().checked_sub(1).context("no change has arrived")?;
    for (name, percent, target) in [
        ("p50", 50, Target::None),
        ("p99", 99, Target::AtMost(LAG_AIM)),
        ("longest", 100, Target::AtMost(LAG_MAX)),
    ] {
        let what = format!("{row}: {name} lag in ms, of {} samples", lags.len());
        figure::alone(&what, lags[last * percent / 100] as f64, target);
    }
    Ok(())
}

/// Two clusters take turns: one of a program without feeds, and one in which nobody uses them.
pub(super) async fn unused(asked: &Views) -> anyhow::Result<()> {
    let keys = Vec::from_iter((0..COUNTERS).map(|number| format!("counter-{number}")));
    let increments = async |bed: &Bed, window: Duration| -> anyhow::Result<Cost> {
        let callers = QuicCaller::many(WRITERS as usize, Op::Increment, &handles(bed.client(), &keys));
        let plan = Plan {
            window,
            ..asked.writes()
        };
        let meter = Meter::start(bed).await?;
        let done = Load::start(callers, plan)?.finish().await?;
        meter.cost(bed, &done).await
    };
    let beds = [
        asked.bed(asked.before.as_deref()).await?,
        asked.bed(asked.after.as_deref()).await?,
    ];
    for bed in &beds {
        // It creates the counters.
        increments(bed, Duration::from_millis(1500)).await?;
    }
    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..asked.rounds as usize {
        for side in [round % 2, 1 - round % 2] {
            costs[side].push(increments(&beds[side], asked.seconds).await?);
        }
    }
    let targets = [Target::AtMost(1.02), Target::AtMost(1.02), Target::None];
    compare(
        "no consumer",
        &costs[1],
        ("without feeds", costs[0].as_slice()),
        targets,
    );
    Ok(())
}

async fn bids(asked: &Views, bed: &Bed) -> anyhow::Result<Done> {
    Load::start(Bidder::many(bed, asked.actors), asked.writes())?
        .finish()
        .await
}

async fn alone(asked: &Views, bed: &Bed) -> anyhow::Result<Cost> {
    let meter = Meter::start(bed).await?;
    let done = bids(asked, bed).await?;
    meter.cost(bed, &done).await
}

/// The lag of a state lasts from the start of its call until the consumer has it.
pub(super) async fn beside_feed(session: &mut Session<'_>) -> anyhow::Result<()> {
    let (asked, bed) = (session.asked, session.bed);
    let (mut with, mut without, mut lags) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..asked.rounds {
        without.push(alone(asked, bed).await?);
        session.feed.catch_up().await?;
        let (meter, begun) = (Meter::start(bed).await?, lots::now_ms());
        let (done, arrivals) = session.feed.during(bids(asked, bed)).await?;
        with.push(meter.cost(bed, &done).await?);
        let new = arrivals.iter().filter(|one| one.written >= begun);
        lags.extend(new.map(|one| one.arrived.saturating_sub(one.written)));
    }
    let targets = [Target::None, Target::AtMost(1.15), Target::AtMost(1.25)];
    compare("one feed", &with, ("no consumer", without.as_slice()), targets);
    lag("one feed", lags)
}

/// Reads no row, and so only waits until the view is current.
async fn until_current(bed: &Bed) -> anyhow::Result<()> {
    let sql = format!("SELECT price FROM {} LIMIT 0", lots::VIEW);
    bed.client().views().query::<i64>(sql, ()).await?;
    Ok(())
}

/// The lag of a view is the time since it was last current.
pub(super) async fn beside_view(session: &Session<'_>) -> anyhow::Result<()> {
    let (asked, bed) = (session.asked, session.bed);
    let (mut with, mut without, mut lags) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..asked.rounds {
        without.push(alone(asked, bed).await?);
    }
    let begun = Instant::now();
    lots::build_view(bed).await?;
    let what = format!(
        "seconds to build {} copies of a view",
        lots::copies(bed).await?.len()
    );
    figure::alone(&what, begun.elapsed().as_secs_f64(), Target::None);
    // A view without changes asks for them only every few seconds.
    bids(asked, bed).await?;
    for _ in 0..asked.rounds {
        until_current(bed).await?;
        let meter = Meter::start(bed).await?;
        let mut run = Box::pin(bids(asked, bed));
        let done = loop {
            tokio::select! {
                done = &mut run => break done?,
                () = sleep(Duration::from_millis(47)) => lags.push(lots::answering(bed).await?.lag_ms),
            }
        };
        until_current(bed).await?;
        with.push(meter.cost(bed, &done).await?);
    }
    let targets = [Target::None, Target::AtMost(1.5), Target::None];
    compare("one view", &with, ("no consumer", without.as_slice()), targets);
    lag("one view", lags)
}
