//! W19: a cluster with gigabytes in millions of actors goes through routine events under steady load.
//!
//! The actors are created at full speed. Then a steady load runs through a rolling restart, a kill, a split, a join and a backup. At last,
//! every actor is read. Each phase is reported when it ends.
//!
//! Invariant: a phase that fails ends the load, but the writes are still checked.

mod events;
mod gauges;
mod writes;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use clinch_harness::load::{Caller, Done, Load, Pace, Plan, Watch};
use clinch_types::NodeId;
use serde::Serialize;
use tokio::time::Instant;

use self::events::Restart;
use self::gauges::{Installs, Peaks};
use self::writes::{Ledger, Reader, TIMEOUT, Writer};
use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::Via;
use crate::measure::{self, Case, Sample};
use crate::report::{Loop, READ, Record, Shape, Through, durable};

const NODES: u32 = 3;
const CALLERS: [usize; 1] = [256];
/// Writes per second of the steady load.
const RATE: f64 = 1000.0;
const BUDGET_MIB: u32 = 1024;
/// The window of a load that runs until it is stopped.
const ENDLESS: Duration = Duration::from_secs(86_400);
/// Lines of each node's log that are shown after a problem.
const LOG_LINES: usize = 20;

/// What a phase has cost.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Phase {
    /// Also if it failed, and without its wait for a free caller.
    longest_call_ms: f64,
    /// Those of the errors that were timeouts.
    timeouts: u64,
    /// Snapshots that the nodes have installed.
    snapshots: u64,
    #[serde(flatten)]
    peaks: Peaks,
    #[serde(skip_serializing_if = "Option::is_none")]
    restart: Option<Restart>,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "longest call {:.0} ms, {} timeouts, {} snapshots; {}",
            self.longest_call_ms, self.timeouts, self.snapshots, self.peaks
        )?;
        self.restart
            .map_or(Ok(()), |restart| write!(f, "\n     {restart}"))
    }
}

/// # Errors
/// When the cluster does not start, or cannot be measured. What goes wrong in a phase is a problem of the session.
pub(crate) async fn run(bench: &mut Bench) -> anyhow::Result<()> {
    let bed = bench.large_bed(NODES, BUDGET_MIB).await?;
    let (options, known) = (bench.options.clone(), bench.problems().len());
    let mut run = Run {
        ledger: Arc::new(Ledger::new(options.large_actors, options.value_bytes)?),
        callers: options.callers_or(&CALLERS)[0],
        installs: Installs::default(),
        bed: &bed,
        bench,
    };
    let rate = if options.smoke { RATE / 10.0 } else { RATE };
    let ended = run.all(options.open_rate.unwrap_or(rate)).await;
    if ended.is_err() || bench.problems().len() > known {
        for node in bed.cluster.nodes() {
            let log = std::fs::read_to_string(bed.cluster.log(node)).unwrap_or_default();
            for line in log.lines().skip(log.lines().count().saturating_sub(LOG_LINES)) {
                eprintln!("node {node}: {line}");
            }
        }
    }
    bed.cluster.kill_all().await?;
    ended
}

struct Run<'a> {
    bench: &'a mut Bench,
    bed: &'a Bed,
    ledger: Arc<Ledger>,
    callers: usize,
    installs: Installs,
}

impl Run<'_> {
    async fn all(&mut self, rate: f64) -> anyhow::Result<()> {
        self.create().await?;
        let watch = Arc::new(Watch::default());
        let load = self.load(Pace::Open(rate), &watch, || self.writer(None))?;
        let (bed, folder) = (self.bed, self.bench.options.backup_dir.clone());
        let folder = folder.unwrap_or_else(|| self.bench.dir().to_owned());
        let events = self.events(&watch, rate).await;
        let stopped = async {
            watch.stop();
            load.finish().await
        };
        let events = if events.is_ok() {
            // The calls that are under way at the end count for the last phase.
            let backup = async {
                let backed_up = events::backup(bed, &folder).await;
                stopped.await.and(backed_up)
            };
            self.event("backup", &watch, rate, backup).await.map(drop)
        } else {
            stopped.await.and(events)
        };
        if let Err(error) = events {
            self.bench.problem(format!("W19: {error:#}"));
        }
        self.check().await
    }

    async fn create(&mut self) -> anyhow::Result<()> {
        let watch = Arc::new(Watch::default());
        let load = self.load(Pace::Closed, &watch, || self.writer(Some(watch.clone())))?;
        let created = async { load.finish().await.map(|_| None) };
        let (mut record, phase, ended) = self.measure("creation", &watch, created).await?;
        record.shape = Shape::Fresh;
        if phase.timeouts > 0 {
            let problem = format!("W19: {} calls timed out in the creation", phase.timeouts);
            self.bench.problem(problem);
        }
        self.bench.report(record).and(ended)
    }

    /// The phases before the backup.
    async fn events(&mut self, watch: &Watch, rate: f64) -> anyhow::Result<()> {
        let (bed, options) = (self.bed, self.bench.options.clone());
        let steady = async {
            tokio::time::sleep(options.seconds).await;
            events::calm(bed).await.map(|()| None)
        };
        self.event("steady load", watch, rate, steady).await?;
        for node in (1..=NODES).cycle().take(options.kills as usize) {
            let restart = events::restart(bed, NodeId(node.into()), options.seconds);
            let snapshots = self.event("rolling restart", watch, rate, restart).await?;
            if snapshots > 0 {
                let problem = format!("W19: {snapshots} snapshots in the restart of node {node}");
                self.bench.problem(problem);
            }
        }
        let kill = events::kill(bed, NodeId(2), options.seconds);
        self.event("kill", watch, rate, kill).await?;
        self.event("split", watch, rate, events::split(bed)).await?;
        self.event("join", watch, rate, events::join(bed)).await?;
        Ok(())
    }

    /// Reports a phase of the steady load, and returns its snapshots.
    async fn event(
        &mut self,
        what: &'static str,
        watch: &Watch,
        rate: f64,
        event: impl Future<Output = anyhow::Result<Option<Restart>>>,
    ) -> anyhow::Result<u64> {
        let (mut record, phase, ended) = self.measure(what, watch, event).await?;
        (record.pace, record.offered) = (Loop::Open, Some(rate));
        self.bench.report(record)?;
        ended.map_err(|error| error.context(what))?;
        Ok(phase.snapshots)
    }

    async fn check(&mut self) -> anyhow::Result<()> {
        let watch = Arc::new(Watch::default());
        let reader = Reader::new(self.bed.client(), &self.ledger, &watch);
        let load = self.load(Pace::Closed, &watch, || reader.clone())?;
        let read = async { load.finish().await.map(|_| None) };
        let (mut record, _, ended) = self.measure("check", &watch, read).await?;
        let verified = reader.verified();
        (record.durable, record.verified) = (READ, Some(verified));
        record
            .figures
            .insert("checked_writes", verified.acknowledged as f64);
        if record.errors > 0 {
            let problem = "W19: the check is incomplete, because an actor could not be read";
            self.bench.problem(problem.into());
        }
        self.bench.report(record).and(ended)
    }

    fn writer(&self, until_created: Option<Arc<Watch>>) -> Writer {
        Writer {
            cluster: self.bed.client().clone(),
            ledger: self.ledger.clone(),
            until_created,
        }
    }

    fn load<C: Caller>(
        &self,
        pace: Pace,
        watch: &Arc<Watch>,
        caller: impl Fn() -> C,
    ) -> anyhow::Result<Load> {
        let plan = Plan {
            pace,
            warmup: Duration::ZERO,
            window: ENDLESS,
        };
        let callers = (0..self.callers).map(|_| caller()).collect();
        Ok(Load::watched(callers, plan, Some(watch.clone()))?)
    }

    /// Measures the calls that end during `work`, and also returns how it ended.
    async fn measure(
        &mut self,
        what: &'static str,
        watch: &Watch,
        work: impl Future<Output = anyhow::Result<Option<Restart>>>,
    ) -> anyhow::Result<(Record, Phase, anyhow::Result<()>)> {
        let (bed, begun, load_before) = (self.bed, Instant::now(), crate::usage::load_average());
        let before = Sample::take(bed, &self.bench.retries).await?;
        let (ended, peaks) = Peaks::during(&bed.cluster, Box::pin(work)).await;
        let done = Done {
            tally: watch.take(),
            elapsed: begun.elapsed(),
        };
        let longest = self.ledger.take_longest();
        let snapshots = self.installs.since_last(bed).await;
        let phase = Phase {
            longest_call_ms: longest.as_secs_f64() * 1000.0,
            timeouts: done.tally.errors().get(TIMEOUT).map_or(0, |errors| errors.count),
            snapshots: *snapshots.as_ref().unwrap_or(&0),
            peaks,
            restart: *ended.as_ref().unwrap_or(&None),
        };
        if let Err(error) = snapshots {
            self.bench.problem(format!("W19: {what}: {error:#}"));
        }
        let case = Case {
            workload: "W19",
            what,
            shape: Shape::Spread,
            actors: Some(self.bench.options.large_actors as usize),
            via: Via::Quic,
            through: Through::Any,
            durable: durable(NODES),
        };
        let mut record = measure::record(bed, case, self.callers, &done, load_before);
        measure::spent(
            &mut record,
            &before,
            &Sample::take(bed, &self.bench.retries).await?,
        );
        if let Some(restart) = phase.restart {
            // Its counters have begun again.
            let name = format!("node{}", restart.node);
            record.cpu_us_per_op.remove(&name);
            record.log_syncs.remove(&name);
        }
        if self.bench.options.program.is_some() {
            record.machine.build = "program";
        }
        record.phase = Some(phase);
        Ok((record, phase, ended.map(drop)))
    }
}
