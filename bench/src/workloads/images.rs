//! W18: what a search costs callers, and the time and memory of the commands for images.
//!
//! A hundred counters are damaged after a backup. Two commands find and restore them under load, and no other counter may lose a write.

use std::cell::Cell;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Serialize;
use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use crate::actors::BenchStore;
use crate::bed::Bed;
use crate::bench::Bench;
use crate::caller::{Via, handles};
use crate::measure::Case;
use crate::report::{Record, Shape, Through, Verified, durable};
use crate::workloads::command::Run;
use crate::workloads::increments::load;
use crate::workloads::{PREPARE_MAX, call_all, joining, keys, total};

const CALLERS: [usize; 1] = [32];
/// Pairs of runs without and with searches.
const ROUNDS: usize = 7;
const DAMAGED: usize = 100;
const FIND: &str = "actors find counter --where count>1000000000";

/// The results beside the latencies.
#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Images {
    /// The p99 during one search after the other, divided by that of the run before: the median of the rounds.
    p99_ratio: f64,
    /// The longest call of the actor of 1 MiB during its restore.
    wait_ms: f64,
    commands: Vec<Took>,
}

/// A command from its start to its last line.
#[derive(Debug, Clone, Serialize)]
struct Took {
    what: &'static str,
    seconds: f64,
    /// The most that was seen, in bytes, without pages of files.
    memory: u64,
}

impl std::fmt::Display for Images {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            p99_ratio,
            wait_ms,
            commands,
        } = self;
        write!(
            f,
            "\n     p99 {p99_ratio:.2} times that without searches; a restore has delayed a call by {wait_ms:.0} ms"
        )?;
        commands.iter().try_for_each(
            |Took {
                 what,
                 seconds,
                 memory,
             }| write!(f, "\n     {what}: {seconds:.3} s, {} MiB", memory >> 20),
        )
    }
}

/// Runs commands in a folder.
#[derive(Clone, Copy)]
struct Operator<'a> {
    bed: &'a Bed,
    folder: &'a Path,
}

impl Operator<'_> {
    /// Returns all lines of the command.
    async fn run(self, what: &'static str, line: &str) -> Result<(Took, Vec<Value>)> {
        let (begun, mut command, mut lines) =
            (Instant::now(), Command::new(std::env::current_exe()?), Vec::new());
        let log = self.folder.join("command.log");
        command
            .args(line.split(' '))
            .current_dir(self.folder)
            .env("TMPDIR", self.folder)
            .stderr(std::fs::File::create(&log)?);
        let mut run = Run::spawn(&mut command, &self.bed.cluster)?;
        while let Ok(line) = run.line(&self.bed.cluster).await {
            lines.push(line);
        }
        ensure!(
            run.child.wait().await?.success(),
            "`{line}` has failed: {}",
            std::fs::read_to_string(log)?
        );
        Ok((
            Took {
                what,
                seconds: begun.elapsed().as_secs_f64(),
                memory: run.memory,
            },
            lines,
        ))
    }

    async fn time(self, what: &'static str, line: &str) -> Result<Took> {
        Ok(self.run(what, line).await?.0)
    }

    async fn repair(self) -> Result<[Took; 2]> {
        let (found, lines) = self.run("find, under load", FIND).await?;
        ensure!(
            lines.len() == DAMAGED,
            "the search has found {} actors",
            lines.len()
        );
        std::fs::write(
            self.folder.join("list"),
            String::from_iter(lines.iter().map(|line| format!("{line}\n"))),
        )?;
        Ok([
            found,
            self.time(
                "restore of 100 actors, under load",
                "actors restore --list list --from backup --yes",
            )
            .await?,
        ])
    }
}

/// Repeats `again` until `work` is done, and returns the results of both.
async fn beside<T, U>(
    work: impl Future<Output = Result<T>>,
    again: impl AsyncFn() -> Result<U>,
) -> Result<(T, Vec<U>)> {
    let is_done = Cell::new(false);
    let repeating = async {
        let mut all = Vec::new();
        while !is_done.get() {
            all.push(again().await?);
        }
        Ok(all)
    };
    tokio::try_join!(async { work.await.inspect(|_| is_done.set(true)) }, repeating)
}

/// # Errors
/// When a run or a command fails, or a count is wrong.
pub(crate) async fn run(bench: &mut Bench) -> Result<()> {
    let (bed, folder) = (
        bench.bed(bench.options.nodes).await?,
        tempfile::tempdir_in(bench.dir())?,
    );
    let (operator, mut images) = (
        Operator {
            bed: &bed,
            folder: folder.path(),
        },
        Images::default(),
    );
    let keys = keys(Shape::Spread, bench.options.actors);
    let damaged = handles(
        bed.client(),
        &Vec::from_iter((0..DAMAGED).map(|number| format!("damaged-{number}"))),
    );
    call_all(&handles(bed.client(), &keys), |actor| actor.increment(1)).await?;
    call_all(&damaged, |actor| actor.increment(1)).await?;
    let [small, large] = ["small", "large"].map(|key| bed.client().get::<BenchStore>(key));
    small.fill(0).timeout(PREPARE_MAX).await?;
    joining::fill(&bed, bench.options.data_mib).await?;
    operator.run("backup", "backup --to backup").await?;
    call_all(&damaged, |actor| actor.increment(1_000_000_000)).await?;

    images.commands.push(operator.time("find", FIND).await?);
    let mut records = under_load(bench, operator, &keys, &mut images).await?;
    ensure!(
        total(&damaged).await? == DAMAGED as u64,
        "the damaged actors are not restored"
    );
    let restore = operator.time(
        "restore of 1 MiB",
        "actors restore store small --from backup --yes",
    );
    let call = async || {
        sleep(Duration::from_millis(5)).await;
        let begun = Instant::now();
        small.has(0).timeout(PREPARE_MAX).await?;
        Ok(begun.elapsed().as_secs_f64() * 1000.0)
    };
    let (restored, waits) = beside(restore, call).await?;
    images.wait_ms = waits.into_iter().fold(0.0, f64::max);
    images.commands.push(restored);
    for part in 0..bench.options.data_mib {
        large.fill(part).timeout(PREPARE_MAX).await?;
    }
    for (what, line) in [
        (
            "export of the large actor",
            "actors export store large --to large.image",
        ),
        ("its import", "actors import large.image --replace"),
        (
            "export of the namespace",
            "namespaces export default --from backup --to all.image",
        ),
        ("fork of a counter", "actors fork counter damaged-0 --as fork"),
    ] {
        images.commands.push(operator.time(what, line).await?);
    }
    bed.stop().await;

    let bed = bench.bed(bench.options.nodes).await?;
    let operator = Operator {
        bed: &bed,
        folder: folder.path(),
    };
    images.commands.push(
        operator
            .time("import of the namespace", "namespaces import all.image")
            .await?,
    );
    ensure!(
        total(&handles(bed.client(), &keys)).await? == keys.len() as u64,
        "the imported namespace has other counts"
    );
    bed.stop().await;
    let last = records.len() - 1;
    records[last].images = Some(images);
    records.into_iter().try_for_each(|record| bench.report(record))
}

/// Measures increments without and with searches, and then during the repair. The last record says whether the counters have them all.
async fn under_load(
    bench: &Bench,
    operator: Operator<'_>,
    keys: &[String],
    images: &mut Images,
) -> Result<Vec<Record>> {
    let (bed, answered) = (operator.bed, Cell::new((0, 0)));
    let measured = async |what| {
        let case = Case {
            workload: "W18",
            what,
            shape: Shape::Spread,
            actors: Some(keys.len()),
            via: Via::Quic,
            through: Through::Any,
            durable: durable(bed.nodes),
        };
        let (record, done) = load(bench, bed, case, keys, bench.options.callers_or(&CALLERS)[0]).await?;
        answered.update(|(sure, unknown)| (sure + done.tally.acknowledged, unknown + done.tally.unknown));
        anyhow::Ok(record)
    };
    let p99 = |record: &Record| record.latency.map_or(0.0, |latency| latency.p99_us).max(1.0);
    let (mut records, mut ratios) = (Vec::new(), Vec::new());
    for _ in 0..if bench.options.smoke { 1 } else { ROUNDS } {
        let without = measured("without a search").await?;
        let (with, _) = beside(measured("during searches"), async || {
            operator.run("find", FIND).await
        })
        .await?;
        ratios.push(p99(&with) / p99(&without));
        records.extend([without, with]);
    }
    ratios.sort_by(f64::total_cmp);
    images.p99_ratio = ratios[ratios.len() / 2];
    let (repair, during) = beside(operator.repair(), async || measured("during the repair").await).await?;
    images.commands.extend(repair);
    records.extend(during);
    let found = total(&handles(bed.client(), keys))
        .await?
        .saturating_sub(keys.len() as u64);
    let (last, (sure, unknown)) = (records.len() - 1, answered.get());
    records[last].verified = Some(Verified::new(sure, unknown, found));
    Ok(records)
}
