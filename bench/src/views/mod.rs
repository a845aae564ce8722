//! `clinch-bench views`: feeds, views and the table in PostgreSQL, each as a ratio to something of the same run.
//!
//! Invariant: a row that fails or is late does not end the run, and each figure is printed when it is known.
//! Not here: the rows themselves (`reads`, `writes`, `faults`).

mod faults;
mod feed;
mod figure;
mod lots;
mod postgres;
mod reads;
mod writes;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use clinch_harness::load::{Pace, Plan};
use tokio::time::{Instant, timeout_at};

use self::feed::Consumer;
use self::reads::Speed;
use crate::bed::{Bed, Wanted};
use crate::options::seconds;

const NODES: u32 = 3;

/// A row of the table. They run in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Row {
    /// Writes without a consumer, beside the program of --before
    Unused,
    /// The first walk of a feed, beside a search
    Walk,
    /// Writes beside one feed, and its lag
    Feed,
    /// Writes beside one view with two indexes, and its lag
    View,
    /// A page from that view, beside a search and PostgreSQL
    Page,
    /// That page, beside the same with a tenth of the actors
    Growth,
    /// Filling a table in PostgreSQL, beside plain upserts
    Sink,
    /// A feed and queries while a shard is split
    Split,
    /// The same while the node that answers the queries is killed
    Kill,
}

/// The options of `clinch-bench views`.
#[derive(Debug, clap::Args)]
pub(crate) struct Views {
    /// Number of actors
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(200..=10_000_000))]
    actors: u32,
    /// What is measured [default: everything; `unused` only with --before]
    #[arg(long, value_enum, value_delimiter = ',')]
    rows: Vec<Row>,
    /// Writes each second
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: u32,
    /// Duration of each run with writes; one with queries takes half of it
    #[arg(long, default_value = "3", value_parser = seconds, value_name = "SECONDS")]
    seconds: Duration,
    /// Runs with writes on each side of a ratio
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=100))]
    rounds: u32,
    /// Give up what is not measured after this time
    #[arg(long, default_value = "1800", value_parser = seconds, value_name = "SECONDS")]
    within: Duration,
    /// For `unused`: a program `clinch` without feeds
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// For `unused`: a program `clinch` with feeds, built in the same way [default: this program]
    #[arg(long, value_name = "FILE", requires = "before")]
    after: Option<PathBuf>,
    /// Folder for the data of the clusters, which must be on a disk [default: the system's temporary folder]
    #[arg(long)]
    dir: Option<PathBuf>,
}

impl Views {
    fn wants(&self, row: Row) -> bool {
        self.rows.contains(&row) || (self.rows.is_empty() && (row != Row::Unused || self.before.is_some()))
    }

    fn writes(&self) -> Plan {
        Plan {
            pace: Pace::Open(self.rate.into()),
            warmup: Duration::ZERO,
            window: self.seconds,
        }
    }

    async fn bed(&self, program: Option<&Path>) -> anyhow::Result<Bed> {
        let dir = self.dir.clone().unwrap_or_else(std::env::temp_dir);
        Box::pin(Bed::start(Wanted {
            nodes: NODES,
            spares: 0,
            shards: 0,
            settings: &[],
            dir: &dir,
            floor_time: Duration::from_millis(100),
            patient: cfg!(debug_assertions),
            volumes: false,
            delay: None,
            budget_mib: None,
            program,
        }))
        .await
    }
}

/// Runs steps until a deadline, and remembers whether one has failed.
struct Steps {
    deadline: Instant,
    has_failed: bool,
}

impl Steps {
    async fn run<T>(&mut self, name: &str, step: impl Future<Output = anyhow::Result<T>>) -> Option<T> {
        let begun = Instant::now();
        let mut ended = None;
        if begun < self.deadline {
            ended = timeout_at(self.deadline, step).await.ok();
        }
        eprintln!("{name}: {:.1} s", begun.elapsed().as_secs_f64());
        match ended
            .context("the time of --within is over")
            .and_then(|ended| ended)
        {
            Ok(value) => Some(value),
            Err(error) => {
                figure::failed(name, &error);
                self.has_failed = true;
                None
            }
        }
    }
}

/// The cluster, and what one row leaves for the next.
struct Session<'a> {
    asked: &'a Views,
    bed: &'a Bed,
    feed: Consumer,
    /// The page among a tenth of the actors.
    tenth: Option<[Speed; 2]>,
    /// The same among all.
    whole: Option<[Speed; 2]>,
}

impl Session<'_> {
    async fn measure(&mut self, row: Row) -> anyhow::Result<()> {
        match row {
            // It has clusters of its own.
            Row::Unused => Ok(()),
            Row::Walk => Box::pin(reads::walk(self)).await,
            Row::Feed => Box::pin(writes::beside_feed(self)).await,
            Row::View => Box::pin(writes::beside_view(self)).await,
            Row::Page => Box::pin(reads::page(self)).await,
            Row::Growth => Box::pin(reads::growth(self)).await,
            Row::Sink => Box::pin(reads::sink(self)).await,
            Row::Split => Box::pin(faults::split(self)).await,
            Row::Kill => Box::pin(faults::kill(self)).await,
        }
    }
}

/// Prints a table in Markdown. Returns whether each row was measured.
pub(crate) async fn run(asked: Views) -> anyhow::Result<bool> {
    ensure!(
        asked.before.is_some() || !asked.wants(Row::Unused),
        "the row `unused` needs a program without feeds: give it with --before"
    );
    let mut steps = Steps {
        deadline: Instant::now() + asked.within,
        has_failed: false,
    };
    figure::head(asked.actors, asked.rate);
    if asked.wants(Row::Unused) {
        steps.run("unused", Box::pin(writes::unused(&asked))).await;
    }
    let rows = Row::value_variants().iter().copied();
    let rows = Vec::from_iter(rows.filter(|row| *row != Row::Unused && asked.wants(*row)));
    if rows.is_empty() {
        return Ok(!steps.has_failed);
    }
    let bed = asked.bed(None).await?;
    let (mut tenth, mut created) = (None, 0);
    if asked.wants(Row::Growth) {
        let small = Box::pin(reads::among_few(&asked, &bed, asked.actors / 10));
        tenth = steps.run("a tenth of the actors", small).await;
        created = tenth.map_or(0, |_| asked.actors / 10);
    }
    let fill = Box::pin(lots::fill(&bed, created..asked.actors));
    if steps.run("creating the actors", fill).await.is_none() {
        return Ok(false);
    }
    let mut session = Session {
        asked: &asked,
        bed: &bed,
        feed: Consumer::new(&bed)?,
        tenth,
        whole: None,
    };
    for row in rows {
        let name = format!("{row:?}").to_lowercase();
        steps.run(&name, Box::pin(session.measure(row))).await;
    }
    Ok(!steps.has_failed)
}
