//! Random statements give the same rows in an actor and in plain SQLite, through failing turns, changes of owner and splits.

use std::collections::BTreeSet;

use clinch::Any;
use clinch_engine_tests::actors::base::{Rows, SCHEMA};
use clinch_seams::NodeRng;
use rusqlite::types::ValueRef;

use super::*;
use crate::unpatching::unpatch;

fn below(rng: &NodeRng, end: u64) -> u64 {
    (rng.u128() % u128::from(end)) as u64
}

fn statement(rng: &NodeRng) -> String {
    let (a, b, small) = (below(rng, 300), below(rng, 300), below(rng, 5) + 1);
    let text = format!(
        "printf('%.{}c', char({}))",
        [3, 40, 900, 9000][below(rng, 4) as usize],
        97 + a % 26
    );
    match below(rng, 20) {
        0..=3 => format!("INSERT INTO t (a, b) VALUES ({a}, {text}), ({b}, 'second') RETURNING id"),
        4 => format!("INSERT OR REPLACE INTO t (a, b) VALUES ({a}, {text})"),
        5 => format!("INSERT OR FAIL INTO t (a) VALUES ({a}), ({b})"),
        6 => fill(a as u32 + 1),
        7 => format!(
            "UPDATE t SET b = printf('%.{}c', 'u') WHERE id % {small} = 0",
            700 + b
        ),
        8 => format!("UPDATE t SET a = a + 1 WHERE a > {a}"),
        9 => format!("DELETE FROM t WHERE id % {} = 0", small + 1),
        10 => format!("DELETE FROM t WHERE id > {}", a * 3),
        11 => "CREATE INDEX by_b ON t (substr(b, 1, 100))".into(),
        12 => "DROP INDEX by_b".into(),
        13 => format!("CREATE TABLE u{small} AS SELECT * FROM t ORDER BY id LIMIT {a}"),
        14 => format!("DROP TABLE u{small}"),
        15 => "SAVEPOINT s".into(),
        16 => ["ROLLBACK TO s", "RELEASE s"][a as usize % 2].into(),
        17 => format!("SELECT count(*), max(a), sum(length(b)) FROM u{small}"),
        _ => format!("SELECT id, a, substr(b, 1, 20) FROM t WHERE a > {a} ORDER BY a LIMIT 10"),
    }
}

pub(super) fn plain_rows(plain: &rusqlite::Connection, sql: &str) -> rusqlite::Result<Vec<Vec<Any>>> {
    let mut statement = plain.prepare(sql)?;
    let columns = statement.column_count();
    let value = |value: ValueRef<'_>| match value {
        ValueRef::Null => Value::Null,
        ValueRef::Integer(value) => value.into(),
        other => other
            .as_str()
            .expect("the statements have only integers and texts")
            .into(),
    };
    let rows = statement.query_map([], |row| {
        Ok((0..columns)
            .map(|at| Any(value(row.get_ref_unwrap(at))))
            .collect())
    });
    rows?.collect()
}

async fn assert_same(base: &BaseHandle, plain: &rusqlite::Connection) {
    let tables = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name != '_clinch_migrations' AND name != 'turns' ORDER BY name";
    let names = plain_rows(plain, tables).unwrap();
    assert_eq!(base.read(tables.into()).await.unwrap(), names);
    for name in names {
        let name = name[0].0.as_text().unwrap();
        let all = format!("SELECT id, a, length(b), substr(b, 1, 8), substr(b, -8) FROM {name} ORDER BY id");
        assert!(
            base.read(all.clone()).await.unwrap() == plain_rows(plain, &all).unwrap(),
            "{name} differs"
        );
    }
    assert_sound(base).await;
}

/// Gives the slot of the actor to a new shard, as a split does, and returns that shard.
async fn split(old: &Engine, base: &BaseHandle) -> Engine {
    let slot = base.resolve().await.unwrap().slot();
    old.split_off(slot, registry()).await
}

pub(super) async fn compare(seed: u64) {
    compare_with(seed, false).await;
}

/// With `unpatches`, the shard is stored without patches beside some turns.
async fn compare_with(seed: u64, unpatches: bool) {
    let (rng, plain) = (
        NodeRng::new(Some(seed)),
        rusqlite::Connection::open_in_memory().unwrap(),
    );
    plain.execute_batch(&SCHEMA.join(";")).unwrap();
    let ((mut engine, mut base), mut kinds) = (start(), BTreeSet::new());
    let mut has_patched = false;
    let mut has_tried_all = false;
    for turn in 0..1000 {
        // A few seeds need more turns.
        if turn >= 120 && has_tried_all {
            break;
        }
        let statements: Vec<String> = (0..=below(&rng, 4)).map(|_| statement(&rng)).collect();
        let ends = [End::Error, End::Panic, End::Timeout, End::AfterCommit];
        let end = ends.get(below(&rng, 14) as usize).copied().unwrap_or(End::Well);
        plain.execute_batch("BEGIN").unwrap();
        let expected: Vec<_> = statements
            .iter()
            .map(|sql| plain_rows(&plain, sql).ok())
            .collect();
        plain
            .execute_batch(if end == End::Well { "COMMIT" } else { "ROLLBACK" })
            .unwrap();

        let beside = async {
            if unpatches && end == End::Well && turn % 3 == 0 {
                unpatch(&engine).await;
            }
        };
        let (found, ()) = tokio::join!(async { base.run(statements.clone(), end).await }, beside);
        let found = found
            .ok()
            .map(|all| all.into_iter().map(Rows::ok).collect::<Vec<_>>());
        assert_eq!(
            found,
            (end == End::Well).then_some(expected),
            "seed {seed}, turn {turn}: {statements:?}"
        );
        let kind = below(&rng, 16);
        match kind {
            0 => engine.take_over_again(),
            1 => engine.restart(registry()).await,
            2 => {
                engine = split(&engine, &base).await;
                base = engine.get::<Base>("a");
            }
            3 | 4 => assert_same(&base, &plain).await,
            _ => {}
        }
        has_patched |= patches::count(&engine) > 0;
        kinds.insert(kind);
        has_tried_all = has_patched && kinds.is_superset(&[0, 1, 2].into());
    }
    assert!(has_tried_all, "seed {seed}");
    assert_same(&base, &plain).await;
}

#[tokio::test(start_paused = true)]
async fn sql_random_statements_give_the_rows_of_plain_sqlite() {
    let seeds = std::env::var("SQL_SEEDS").map_or(3, |seeds| seeds.parse().unwrap());
    let first = std::env::var("CLINCH_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in (first..).take(seeds) {
        compare(seed).await;
    }
    compare_with(first, true).await;
}
