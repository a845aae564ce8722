//! The rows about reading: a page of a view, a walk, and filling a table in PostgreSQL.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clinch_harness::load::{Caller, Done, Failure, Http, Latency, Load, Pace, Plan};
use clinch_types::NodeId;
use http::{StatusCode, Uri};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{Instant, sleep};

use super::feed::{find, gateway};
use super::figure::{self, Target};
use super::lots::{self, FIELDS, PRICES, cpu_us};
use super::postgres::Postgres;
use super::{Session, Views};
use crate::actors::LOT;
use crate::bed::Bed;

const ROWS: usize = 20;
/// A page begins below this price, so that it is full.
pub(super) const FIRST_MAX: u64 = PRICES / 2;
/// The two kinds of query, by their `max_age_ms`.
const AGES: [(&str, Option<u64>); 2] = [("a page", None), ("a page with `max_age`", Some(60_000))];
/// Callers while the CPU time is measured.
pub(super) const READERS: u64 = 8;
/// Most rows of the plain upserts, whose rate hardly depends on their number.
const UPSERTS_MAX: u32 = 100_000;

/// The statement for a page, which SQLite and PostgreSQL both take.
pub(super) fn statement(price: &str, place: &str) -> String {
    let table = lots::VIEW;
    format!(
        "SELECT key, title, price FROM {table} WHERE (price, place) > ({price}, {place}) ORDER BY price, place LIMIT {ROWS}"
    )
}

/// What one page costs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Speed {
    /// The mean time for one caller.
    pub(super) ms: f64,
    /// The CPU time of the servers, with [`READERS`] callers.
    pub(super) cpu_us: f64,
}

/// Asks the gateways in turn for random pages.
pub(super) struct Reader {
    gateways: Vec<Http>,
    asked: usize,
    max_age_ms: Option<u64>,
    rng: SmallRng,
}

impl Reader {
    pub(super) fn new(
        bed: &Bed,
        nodes: &[NodeId],
        max_age_ms: Option<u64>,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let gateways = nodes.iter().map(|node| gateway(bed, *node));
        Ok(Self {
            gateways: gateways.collect::<anyhow::Result<_>>()?,
            asked: seed as usize,
            max_age_ms,
            rng: SmallRng::seed_from_u64(seed),
        })
    }
}

impl Caller for Reader {
    async fn call(&mut self) -> Result<i64, Failure> {
        #[derive(Deserialize)]
        struct Answer {
            rows: Vec<IgnoredAny>,
        }
        let (sql, price) = (statement("?", "?"), self.rng.random_range(0..FIRST_MAX));
        let body = json!({ "sql": sql, "args": [price, ""], "max_age_ms": self.max_age_ms }).to_string();
        let uri = Uri::from_static("/views/query?namespace=default");
        self.asked = (self.asked + 1) % self.gateways.len();
        let http = &mut self.gateways[self.asked];
        let (status, answer) = http.send("POST", &uri, body.as_bytes()).await?;
        match serde_json::from_slice::<Answer>(answer) {
            Ok(Answer { rows }) if status == StatusCode::OK && !rows.is_empty() => Ok(rows.len() as i64),
            _ => Err(Failure::refused("bench.no_page", String::from_utf8_lossy(answer))),
        }
    }
}

/// The latencies of a run in which nothing may fail.
fn latency_of(done: &Done) -> anyhow::Result<Latency> {
    if let Some((kind, error)) = done.tally.errors().first_key_value() {
        bail!("{} calls have failed with {kind}: {}", error.count, error.first);
    }
    done.tally.latency().context("no call was answered")
}

/// The page in each of [`AGES`].
async fn pages(asked: &Views, bed: &Bed) -> anyhow::Result<[Speed; 2]> {
    let nodes = Vec::from_iter(bed.cluster.pids().into_keys());
    let run = async |max_age_ms: Option<u64>, callers: u64| -> anyhow::Result<Speed> {
        let readers = (0..callers).map(|seed| Reader::new(bed, &nodes, max_age_ms, seed));
        let readers = readers.collect::<anyhow::Result<Vec<Reader>>>()?;
        let plan = Plan {
            pace: Pace::Closed,
            warmup: Duration::ZERO,
            window: asked.seconds / 2,
        };
        let before = cpu_us(bed)?;
        let done = Load::start(readers, plan)?.finish().await?;
        Ok(Speed {
            ms: latency_of(&done)?.mean_us / 1000.0,
            cpu_us: (cpu_us(bed)? - before) / done.tally.ops() as f64,
        })
    };
    lots::build_view(bed).await?;
    let mut speeds = [Speed { ms: 0.0, cpu_us: 0.0 }; 2];
    for (speed, (_, max_age_ms)) in speeds.iter_mut().zip(AGES) {
        speed.cpu_us = run(max_age_ms, READERS).await?.cpu_us;
        speed.ms = run(max_age_ms, 1).await?.ms;
    }
    Ok(speeds)
}

pub(super) async fn page(session: &mut Session<'_>) -> anyhow::Result<()> {
    let (asked, bed) = (session.asked, session.bed);
    let speeds = Box::pin(pages(asked, bed)).await?;
    session.whole = Some(speeds);
    // The best case for a search: it knows between which prices the page is.
    let end = FIRST_MAX + ROWS as u64 * PRICES / u64::from(asked.actors);
    let conditions = [format!("price>={FIRST_MAX}"), format!("price<{end}")];
    let mut find_ms = f64::INFINITY;
    for _ in 0..asked.rounds {
        let begun = Instant::now();
        find(bed, &conditions).await?;
        find_ms = find_ms.min(begun.elapsed().as_secs_f64() * 1000.0);
    }
    for (speed, (name, _)) in speeds.iter().zip(AGES) {
        let what = "ms of the fastest `find` for a page";
        figure::ratio(what, find_ms, (name, speed.ms), Target::AtLeast(100.0));
    }
    let postgres = Postgres::start().await?;
    let theirs = postgres.page(asked.actors, asked.seconds / 2).await?;
    for ((speed, (name, _)), most) in speeds.iter().zip(AGES).zip([10.0, 3.0]) {
        let (what, beside) = (format!("{name}: CPU µs"), ("PostgreSQL", theirs.cpu_us));
        figure::ratio(&what, speed.cpu_us, beside, Target::AtMost(most));
        let (what, beside) = (format!("{name}: ms"), ("PostgreSQL", theirs.ms));
        figure::ratio(&what, speed.ms, beside, Target::None);
    }
    Ok(())
}

/// Creates the first lots, and measures the page among them. It leaves no view.
pub(super) async fn among_few(asked: &Views, bed: &Bed, actors: u32) -> anyhow::Result<[Speed; 2]> {
    lots::fill(bed, 0..actors).await?;
    let speeds = Box::pin(pages(asked, bed)).await;
    bed.client().views().remove(lots::VIEW).await?;
    // The copies on the other nodes would go on reading.
    while !lots::copies(bed).await?.is_empty() {
        sleep(Duration::from_millis(250)).await;
    }
    speeds
}

pub(super) async fn growth(session: &Session<'_>) -> anyhow::Result<()> {
    let tenth = session.tenth.context("a tenth of the actors was not measured")?;
    let whole = match session.whole {
        Some(whole) => whole,
        None => Box::pin(pages(session.asked, session.bed)).await?,
    };
    let few = format!("{} actors", session.asked.actors / 10);
    for ((whole, tenth), (name, _)) in whole.iter().zip(tenth).zip(AGES) {
        let what = format!("{name}: CPU µs");
        figure::ratio(
            &what,
            whole.cpu_us,
            (few.as_str(), tenth.cpu_us),
            Target::AtMost(1.5),
        );
    }
    Ok(())
}

/// It is the first row that uses the feed.
pub(super) async fn walk(session: &mut Session<'_>) -> anyhow::Result<()> {
    let (bed, actors) = (session.bed, session.asked.actors as usize);
    let (begun, before) = (Instant::now(), cpu_us(bed)?);
    let found = find(bed, &[]).await?;
    let (searched, between) = (Instant::now(), cpu_us(bed)?);
    let walked = session.feed.catch_up().await?.len();
    ensure!(
        found == actors && walked >= actors,
        "of {actors} actors, the search has {found}, and the walk {walked}"
    );
    let (ours, theirs) = (searched.elapsed().as_secs_f64(), (searched - begun).as_secs_f64());
    figure::ratio("a walk: seconds", ours, ("`find`", theirs), Target::AtMost(1.5));
    let [ours, theirs] = [cpu_us(bed)? - between, between - before].map(|us| us / actors as f64);
    let what = "a walk: CPU µs for an actor";
    figure::ratio(what, ours, ("`find`", theirs), Target::AtMost(1.5));
    Ok(())
}

pub(super) async fn sink(session: &Session<'_>) -> anyhow::Result<()> {
    let (actors, postgres) = (session.asked.actors, Postgres::start().await?);
    let plain = postgres.upserts(actors.min(UPSERTS_MAX)).await?;
    let begun = Instant::now();
    let mut sink = Command::new(std::env::current_exe()?)
        .args(["actors", "find", LOT, "--follow", "--into", "sunk"])
        .args(["--fields", &FIELDS.join(",")])
        .args(["--gateway", &session.bed.cluster.gateways()[&NodeId(1)]])
        .env("CLINCH_POSTGRES_URL", &postgres.url)
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    // At first, this table is missing.
    let is_current = "SELECT current_at IS NOT NULL FROM clinch_cursors";
    while !postgres.sql(is_current).await.is_ok_and(|answer| answer == "t") {
        if let Some(status) = sink.try_wait()? {
            bail!("the sink has ended: {status}");
        }
        sleep(Duration::from_millis(200).max(begun.elapsed() / 20)).await;
    }
    let rate = f64::from(actors) / begun.elapsed().as_secs_f64();
    sink.kill().await?;
    let rows = postgres.sql("SELECT count(data) FROM sunk").await?;
    ensure!(
        rows == actors.to_string(),
        "the table has {rows} of {actors} rows"
    );
    let what = "the sink catching up: rows a second";
    figure::ratio(what, rate, ("plain upserts", plain), Target::AtLeast(0.5));
    Ok(())
}
