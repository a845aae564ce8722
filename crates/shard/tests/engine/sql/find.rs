//! A search runs SQL in the stored pages of each actor: its mistakes, its limits, and actors that commit while they are read.

use std::collections::VecDeque;
use std::sync::Arc;

use clinch::stored::{StoredPages, Surroundings};
use clinch_seams::NodeRng;
use clinch_types::find::{Argument, Page, Query, Request};
use clinch_types::{ActorId, CallOp, RegionId, ShardId, Slot, WallMs};
use parking_lot::Mutex;

use super::*;

fn query(sql: &str) -> Query {
    Query {
        sql: Some(sql.to_owned()),
        ..Query::default()
    }
}

async fn search(engine: &Engine, query: Query) -> Result<Page<Value>> {
    let from = ActorId::new(RegionId(0), Slot(0), 0);
    let (shard, last) = (ShardId(0), Slot(Slot::COUNT - 1));
    let mut request = Vec::new();
    ciborium::into_writer(
        &Request {
            query,
            from,
            shard,
            last,
        },
        &mut request,
    )
    .unwrap();
    let namespace = "default".to_owned();
    let answer = engine.ask(from, CallOp::Find { namespace, request }).await?;
    let (page, _): (Page<Value>, Option<ActorId>) = ciborium::from_reader(&answer[..]).unwrap();
    Ok(page)
}

/// The values of the first row of the only actor.
fn first_row(page: &Page<Value>) -> Vec<Value> {
    assert!(page.unreadable.is_empty() && page.actors.len() == 1, "{page:?}");
    let row = page.actors[0].rows[0].as_map().unwrap();
    row.iter().map(|(_, value)| value.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn find_sql_has_the_time_and_runs_only_in_actors_that_meet_the_conditions() {
    let (engine, base) = start();
    write(&base, &["CREATE TABLE more AS SELECT 7 AS n"]).await;
    write(&base, &[]).await;
    write(&engine.get::<Base>("b"), &[]).await;
    let sql = "SELECT n, strftime('%Y', 'now'), random() != random() FROM more";
    let page = search(&engine, query(sql)).await.unwrap();
    assert_eq!((page.count, page.unreadable.len()), (1, 1));
    let reason = page.unreadable[0].error.as_deref().unwrap();
    assert!(reason.starts_with("no such table: more"), "{reason}");

    let mut narrow = query(sql);
    narrow.conditions.push("turns=2".into());
    let page = search(&engine, narrow).await.unwrap();
    assert_eq!(
        first_row(&page),
        [Value::from(7), Value::from("2026"), Value::from(1)]
    );

    let page = search(&engine, query("SELECT \"misspelt\" FROM t"))
        .await
        .unwrap();
    assert_eq!((page.count, page.unreadable.len()), (0, 2));

    let page = search(&engine, query("SELECT * FROM t")).await.unwrap();
    assert_eq!((page.searched, page.count, page.listed()), (2, 0, 0));
}

#[tokio::test(start_paused = true)]
async fn find_sql_with_a_mistake_fails_without_any_actor() {
    let engine = Engine::start(registry());
    for (sql, said) in [
        ("SELECT * FROM t WHERE a < ORDER BY a", "syntax error"),
        ("SELECT * FROM t one two", "syntax error"),
        ("SELECT nothing_like_it(1)", "no such function"),
        ("DELETE FROM t", "only reads"),
        ("SELECT * FROM t; SELECT 2", "one statement"),
        ("SELECT * FROM t WHERE a = ?", "pass one for each"),
    ] {
        let error = search(&engine, query(sql)).await.unwrap_err();
        assert!(
            error.is("validation", "invalid_input") && error.message().contains(said),
            "{sql}: {error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn find_sql_names_an_actor_that_exceeds_a_limit() {
    let (engine, base) = start();
    write(&base, &[&fill(17_000)]).await;
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    for (sql, said) in [
        ("SELECT b FROM t", "256 KiB"),
        ("SELECT sum(length(b)) FROM t", "16 MiB"),
        (endless, "10 million"),
    ] {
        let page = search(&engine, query(sql)).await.unwrap();
        let reason = page.unreadable[0].error.as_deref().unwrap();
        assert!(page.actors.is_empty() && reason.contains(said), "{sql}: {reason}");
    }
    let mut counted = query("SELECT b FROM t");
    counted.count = true;
    assert_eq!(search(&engine, counted).await.unwrap().count, 1);
}

#[test]
fn repeatable_sql_fails_when_a_value_asks_for_the_time() {
    let select = |sql: &str, argument: &str| {
        let mut query = query(sql);
        (query.args, query.is_repeatable) = (vec![Argument::Text(argument.into())], true);
        let pages = StoredPages {
            count: 0,
            page: Box::new(|_| Ok(Vec::new())),
        };
        let around = Surroundings {
            now: WallMs(0),
            random: Box::new(|| 0),
            goes_on: Box::new(|| true),
        };
        clinch::database::select(&query, pages, around)
    };
    assert!(select("SELECT date(?)", "2026-03-01").is_ok());
    for sql in ["SELECT date(?)", "SELECT ?, random()"] {
        let error = select(sql, "now").unwrap_err();
        assert!(error.message().contains("present time or random"), "{error}");
    }
}

/// Reads all pages of both tables.
const SUMS: &str =
    "SELECT (SELECT max(number) FROM turns), count(*), sum(id * (unicode(b) + length(b))) FROM t";
/// Reads of a search after which the actor commits again.
const READS_PER_BATCH: usize = 8;

fn change(rng: &NodeRng) -> String {
    let below = |end: u128| rng.u128() % end;
    let (id, text) = (
        below(300),
        format!("printf('%.{}c', char({}))", 900 + below(100), 97 + below(26)),
    );
    match below(100) {
        // So many pages are staged.
        0 => format!("UPDATE t SET b = {text}"),
        1..=10 => format!("INSERT INTO t (b) VALUES ({text})"),
        11..=20 => format!("DELETE FROM t WHERE id = {id}"),
        _ => format!("UPDATE t SET b = {text} WHERE id = {id}"),
    }
}

/// The law: each row was a committed state, and a hot actor arrives. The log of one shard is applied to another between the reads of searches.
pub(super) async fn hot_actor_arrives(seed: u64) {
    let (writer, rng) = (
        Engine::start_in(registry(), RegionId(0)),
        NodeRng::new(Some(seed)),
    );
    let base = writer.get::<Base>("a");
    write(&base, &[&fill(300)]).await;
    let known = writer.log();
    let engine = Engine::start_on(&known, registry()).await;
    let mut committed = Vec::new();
    for _ in 0..400 {
        let sums = base.read(SUMS.into()).await.unwrap().remove(0);
        committed.push(Vec::from_iter(sums.into_iter().map(|value| value.0)));
        write(&base, &[&change(&rng)]).await;
    }
    let sums = base.read(SUMS.into()).await.unwrap().remove(0);
    committed.push(Vec::from_iter(sums.into_iter().map(|value| value.0)));

    let coming = Arc::new(Mutex::new(VecDeque::from(writer.log().split_off(known.len()))));
    let read = Arc::new(Mutex::new(Vec::<Vec<u8>>::new()));
    engine.before_get({
        let (engine, coming, read) = (engine.clone(), coming.clone(), read.clone());
        move |key: &[u8]| {
            let mut read = read.lock();
            read.push(key.to_vec());
            if read.len().is_multiple_of(READS_PER_BATCH) {
                engine.continue_from(&engine, coming.lock().pop_front().as_slice());
            }
        }
    });
    let mut all_rounds = Vec::new();
    while !coming.lock().is_empty() {
        let mut query = query(SUMS);
        query.fields.push("turns".into());
        let page = search(&engine, query).await.unwrap();
        let row = first_row(&page);
        assert!(
            committed.contains(&row),
            "seed {seed}: {row:?} was never committed"
        );
        assert_eq!(
            page.actors[0].fields["turns"], row[0],
            "seed {seed}: the state is that of the rows"
        );
        // Each round begins with the same record.
        let keys = std::mem::take(&mut *read.lock());
        all_rounds.push(keys.iter().filter(|key| **key == keys[0]).count());
    }
    let most = all_rounds.iter().copied().max().unwrap_or(0);
    assert!(
        all_rounds.len() > 1 && (2..=10).contains(&most),
        "seed {seed}: rounds {all_rounds:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn find_sql_shows_a_committed_state_of_a_hot_actor_after_a_few_rounds() {
    let seeds = std::env::var("SQL_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    let first: u64 = std::env::var("CLINCH_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in (first..).take(seeds) {
        hot_actor_arrives(seed).await;
    }
}
