//! Turns whose pages take many log entries.

use std::time::Duration;

use clinch_engine_tests::socket::{outgoing, target};
use clinch_types::CallOp;

use super::*;

/// Long enough for all steps after a large turn.
const TIDY: Duration = Duration::from_secs(5);
/// The number of rows, and of those that the large turn has changed.
const COUNTS: &str = "SELECT count(*) || ' ' || sum(b GLOB 'c*') FROM t";

/// Changes every page, and adds as many.
fn large() -> Vec<String> {
    vec!["UPDATE t SET b = printf('%.1000c', 'c')".into(), fill(600)]
}

/// No record is left of a stage, or beyond the end of the database.
async fn assert_tidy(engine: &Engine, base: &BaseHandle) {
    tokio::time::sleep(TIDY).await;
    assert_eq!(records(engine, b'q'), 0);
    assert_eq!(
        value(base, "PRAGMA page_count").await,
        (records(engine, b'p') as u64).into()
    );
    assert_sound(base).await;
}

pub(super) async fn turn_is_whole_or_absent_after_a_kill_at_each_commit() {
    let mut seen = Vec::new();
    for commits in 0.. {
        let (engine, base) = start();
        write(&base, &[&fill(600)]).await;
        tokio::time::sleep(TIDY).await;
        engine.cut_power_at(engine.committed().0 + commits, true);
        // Once, because a retry would hide what the kill has left.
        let args = clinch::encode(&(large(), End::Well)).unwrap();
        let call = outgoing(
            target("base", "a"),
            CallOp::Action {
                name: "run".into(),
                args,
            },
        );
        drop(engine.call_once(call).await);
        tokio::time::sleep(TIDY).await;
        if engine.awaits_power_cut() {
            break;
        }
        seen.push(value(&base, COUNTS).await);
        assert_tidy(&engine, &base).await;
        assert_eq!(seen.last(), Some(&value(&base, COUNTS).await));
    }
    assert!(seen.len() >= 8, "{seen:?}");
    seen.dedup();
    assert_eq!(seen, ["600 0".into(), "1200 600".into()]);
}

#[tokio::test(start_paused = true)]
async fn sql_large_turn_is_whole_or_absent_after_a_kill_at_each_commit() {
    turn_is_whole_or_absent_after_a_kill_at_each_commit().await;
}

#[tokio::test(start_paused = true)]
async fn sql_turn_larger_than_a_frame_commits_in_small_entries() {
    let engine = Engine::start_in(registry(), Default::default());
    let base = engine.get::<Base>("a");
    write(&base, &[&fill(9000), "CREATE INDEX by_b ON t (b)"]).await;
    assert_tidy(&engine, &base).await;
    assert!(records(&engine, b'p') * 4096 > clinch_types::limits::FRAME_MAX);
    for batch in engine.log() {
        assert!(batch.mutations().count() < 200);
    }
    base.destroy().await.unwrap();
    tokio::time::sleep(TIDY).await;
    assert_eq!(records(&engine, b'p') + records(&engine, b'd'), 0);
}

pub(super) async fn database_shrinks_with_its_rows() {
    let (engine, base) = start();
    write(&base, &[&fill(1000)]).await;
    write(&base, &["DELETE FROM t"]).await;
    assert_tidy(&engine, &base).await;
    assert!(records(&engine, b'p') < 10);
    write(&base, &[&fill(100)]).await;
    assert_tidy(&engine, &base).await;
}

#[tokio::test(start_paused = true)]
async fn sql_database_shrinks_with_its_rows() {
    database_shrinks_with_its_rows().await;
}
