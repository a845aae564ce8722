//! SQL in simulated clusters, under power cuts, partitions, pauses and splits.
//!
//! The laws: every read, also a stale one, sees rows that agree with the state (G4). A row that was acknowledged is there once, and that
//! of a failed turn never (G1, G5). The database is sound at the end.

use std::collections::BTreeSet;
use std::time::Duration;

use clinch::Consistency;
use clinch::prelude::*;
use clinch::simulate::{Simulate as _, Simulation};
use clinch_test_support::HttpRequest;
use clinch_types::probe;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

const ACTORS: i64 = 3;
const NODES: usize = 3;
const FAULTS: usize = 10;
const SPLIT_MAX: Duration = Duration::from_secs(60);
/// Pages in a log entry. So few that most turns are staged.
const ENTRY_PAGES: usize = 3;

#[derive(Default, Serialize, Deserialize)]
struct Book {
    entries: i64,
    stamp: i64,
}

#[clinch::actor(
    name = "book",
    sql = ["CREATE TABLE entries (number); CREATE TABLE sheets (stamp, text)"],
    sleep_after = "1s",
    durability = "may lose 10s"
)]
impl Book {
    /// Adds an entry, changes the number of sheets, and stamps them all. Fails afterwards for each fifth number.
    #[action]
    fn write(&mut self, c: &Ctx<Self>, number: i64) -> Result<()> {
        (self.entries, self.stamp) = (self.entries + 1, number);
        c.sql().execute("INSERT INTO entries VALUES (?)", (number,))?;
        c.sql()
            .execute("INSERT INTO sheets VALUES (0, hex(randomblob(1500)))", ())?;
        c.sql()
            .execute("DELETE FROM sheets WHERE rowid > 1 AND ? % 11 = 0", (number,))?;
        c.sql().execute("UPDATE sheets SET stamp = ?", (number,))?;
        match number % 5 {
            0 => Err(Error::user("spoilt", "none of it counts")),
            _ => Ok(()),
        }
    }

    #[action]
    fn agrees(&self, c: &Ctx<Self>) -> Result<bool> {
        let sql = "SELECT (SELECT count(*) FROM entries), (SELECT count(*) FROM sheets WHERE stamp != ?)";
        Ok(c.sql().query_one::<(i64, i64)>(sql, (self.stamp,))? == (self.entries, 0))
    }

    #[action]
    fn all(&self, c: &Ctx<Self>) -> Result<(String, Vec<i64>)> {
        let numbers = c.sql().query("SELECT number FROM entries", ())?;
        Ok((c.sql().query_one("PRAGMA integrity_check", ())?, numbers))
    }
}

/// Writes until the stop, and checks the book then. Returns the number of acknowledged writes.
async fn writer(book: BookHandle, stop: CancellationToken) -> usize {
    let (mut done, mut perhaps) = (Vec::new(), BTreeSet::new());
    for number in (1..).take_while(|_| !stop.is_cancelled()) {
        match book.write(number).await {
            Ok(()) => done.push(number),
            Err(error) if error.is_perhaps() && number % 5 != 0 => drop(perhaps.insert(number)),
            Err(error) => assert!(is_expected(&error) || error.is("user", "spoilt"), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let (integrity, mut numbers) = book.all().await.unwrap();
    numbers.retain(|number| !perhaps.remove(number));
    assert_eq!((integrity.as_str(), &numbers), ("ok", &done));
    done.len()
}

async fn reader(book: BookHandle, stop: CancellationToken) {
    let kinds = [Consistency::Linearizable, Consistency::Stale { max_age_ms: 5000 }];
    for consistency in kinds.into_iter().cycle().take_while(|_| !stop.is_cancelled()) {
        match book.agrees().consistency(consistency).await {
            Ok(agrees) => assert!(agrees, "rows and state differ in a read that is {consistency:?}"),
            Err(error) => assert!(is_expected(&error), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(37)).await;
    }
}

fn is_expected(error: &Error) -> bool {
    error.is_perhaps() || error.is_retryable()
}

/// Asks for the split of a shard. It is refused if an earlier one has not ended.
fn split(sim: &mut Simulation, through: usize, shard: u32) {
    let (machine, node) = (sim.machine(through), sim.node(through));
    let request = HttpRequest::post(&format!("/cluster/shards/{shard}/split"), "");
    sim.world()
        .spawn(machine, async move { request.send(node?.dial()).await.ok() });
}

fn strike(sim: &mut Simulation, rng: &mut StdRng) -> anyhow::Result<()> {
    let node = rng.random_range(0..NODES);
    let others: Vec<usize> = (0..NODES).filter(|other| *other != node).collect();
    match rng.random_range(0..5) {
        0 => (0..NODES).for_each(|node| sim.power_loss(node)),
        1 => sim.power_loss(node),
        2 => sim.partition(&[node], &others),
        3 => sim.pause(node, Duration::from_millis(900)),
        _ => split(sim, node, rng.random_range(0..2)),
    }
    sim.advance(Duration::from_millis(rng.random_range(100..1200)));
    sim.heal();
    for node in 0..NODES {
        if !sim.is_on(node) {
            sim.restart(node)?;
        }
    }
    sim.advance(Duration::from_millis(rng.random_range(500..1500)));
    Ok(())
}

fn run(seed: u64) -> anyhow::Result<()> {
    let lower = |name: &str| match name {
        "sql.entry_pages" | "pages.step" => ENTRY_PAGES,
        _ => usize::MAX,
    };
    probe::lower_limits(Some(Box::new(lower)));
    let registry = Registry::new().actor::<Book>();
    let mut sim = registry.simulate(seed).nodes(NODES as u64).shards(1).start()?;
    let (stop, mut rng) = (CancellationToken::new(), StdRng::seed_from_u64(seed));
    let until = stop.clone();
    let callers = sim.run(|cluster| async move {
        let start = |key| {
            let book = cluster.get::<Book>(key);
            (
                tokio::spawn(writer(book.clone(), until.clone())),
                tokio::spawn(reader(book, until.clone())),
            )
        };
        (0..ACTORS).map(start).collect::<Vec<_>>()
    })?;
    sim.advance(Duration::from_millis(500));
    split(&mut sim, 0, 0);
    for _ in 0..FAULTS {
        strike(&mut sim, &mut rng)?;
    }
    // A fault may have lost each request for a split.
    let until = sim.now() + SPLIT_MAX;
    while sim.status(0).is_none_or(|status| status["shards"][1].is_null()) {
        anyhow::ensure!(sim.now() < until, "no shard was split");
        split(&mut sim, 0, 0);
        sim.advance(Duration::from_secs(1));
    }
    stop.cancel();
    for (writer, reader) in callers {
        let written = sim.run(|_| async { reader.await.and(writer.await) })??;
        anyhow::ensure!(written > 20, "only {written} writes were acknowledged");
    }
    Ok(())
}

#[test]
fn g4_rows_of_sql_commit_with_their_turn_under_faults() -> anyhow::Result<()> {
    jepsen_like_tests::sim::for_each_seed("SQL_SEEDS", run)
}

/// The other bugs of SQL need turns that this workload lacks. The tests of the engine catch them.
#[cfg(feature = "planted")]
#[test]
fn planted_bugs_of_sql_are_caught() {
    for bug in ["pages-held-back", "staged-pages-visible"] {
        probe::plant(Some(bug));
        let fails = |seed| !matches!(std::panic::catch_unwind(|| run(seed)), Ok(Ok(())));
        assert!((0..4).any(fails), "the bug {bug} is not caught");
    }
}
