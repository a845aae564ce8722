//! SQL in actors: its calls and limits (`calls`), migrations, large turns, searches, and a comparison with plain SQLite (`random`).

mod calls;
mod erasing;
mod find;
mod foreign_keys;
mod large;
mod migrations;
mod patches;
#[cfg(all(feature = "planted", debug_assertions))]
mod planted;
mod random;

use std::ops::Bound;

use ciborium::Value;
use clinch_engine_tests::Engine;
use clinch_engine_tests::actors::base::{Base, BaseHandle, End};
use clinch_engine_tests::prelude::*;

fn start() -> (Engine, BaseHandle) {
    let engine = Engine::start(registry());
    let base = engine.get::<Base>("a");
    (engine, base)
}

fn registry() -> Registry {
    Registry::new().actor::<Base>()
}

/// Runs statements in a turn that must commit. None of them may fail.
async fn write(base: &BaseHandle, statements: &[&str]) {
    let statements = statements.iter().map(|sql| (*sql).to_owned()).collect();
    for result in base.run(statements, End::Well).await.unwrap() {
        result.unwrap();
    }
}

/// The first value that a query returns.
async fn value(base: &BaseHandle, sql: &str) -> Value {
    base.read(sql.into()).await.unwrap()[0][0].0.clone()
}

async fn assert_sound(base: &BaseHandle) {
    assert_eq!(value(base, "PRAGMA integrity_check").await, "ok".into());
    let [state, kv, rows] = base.counts().await.unwrap();
    assert_eq!(
        [kv, rows],
        [state; 2],
        "KV entries and rows commit with the state"
    );
}

/// A statement that adds rows of 1,000 bytes to `t`.
fn fill(rows: u32) -> String {
    format!(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < {rows}) \
         INSERT INTO t (b) SELECT printf('%.1000c', 'a') FROM n"
    )
}

/// The number of stored records whose key begins with this letter.
fn records(engine: &Engine, letter: u8) -> usize {
    let (start, end) = ([letter], [letter + 1]);
    let found = engine
        .reader()
        .scan(Bound::Included(&start), Bound::Excluded(&end), usize::MAX, false);
    found.unwrap().len()
}

fn code<T: std::fmt::Debug>(result: Result<T>) -> String {
    let error = result.unwrap_err();
    format!("{}.{}", error.group(), error.code())
}
