//! Each bug that is planted in the SQL of actors makes a test fail.

use std::panic::AssertUnwindSafe;

use futures_util::FutureExt as _;

use super::{calls, find, large, random};

async fn assert_caught(bug: &str, test: impl Future<Output = ()>) {
    clinch_types::probe::plant(Some(bug));
    let outcome = AssertUnwindSafe(test).catch_unwind().await;
    assert!(outcome.is_err(), "the test passes with the bug {bug}");
}

#[tokio::test(start_paused = true)]
async fn sql_bug_connection_survives_failure_is_caught() {
    assert_caught("connection-survives-failure", random::compare(0)).await;
}

#[tokio::test(start_paused = true)]
async fn sql_bug_torn_pages_is_caught() {
    assert_caught("torn-pages", find::hot_actor_arrives(0)).await;
}

#[tokio::test(start_paused = true)]
async fn sql_bug_pages_held_back_is_caught() {
    assert_caught(
        "pages-held-back",
        calls::rows_are_durable_whatever_the_durability_of_the_state(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn sql_bug_staged_pages_visible_is_caught() {
    assert_caught(
        "staged-pages-visible",
        large::turn_is_whole_or_absent_after_a_kill_at_each_commit(),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn sql_bug_truncated_pages_return_is_caught() {
    assert_caught("truncated-pages-return", large::database_shrinks_with_its_rows()).await;
}

#[tokio::test(start_paused = true)]
async fn sql_bug_page_keeps_patch_is_caught() {
    assert_caught("page-keeps-patch", random::compare(0)).await;
}
