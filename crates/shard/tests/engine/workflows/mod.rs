//! Workflows: their operations, power cuts, changed code, and random programs.

mod changes;
mod frozen_keys;
mod full_disk;
mod inputs;
mod keys;
mod late_steps;
mod operations;
mod orders;
mod programs;
mod repeated_starts;
mod resume;
mod shop;

use std::cell::RefCell;
use std::ops::Bound;
use std::time::Duration;

use clinch::{FlowHistory, KvEntry, WORKFLOW_KEYS};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_types::ActorId;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

thread_local! {
    /// What the steps of this test have done outside: name and key. A test has one thread.
    static CALLS: RefCell<Vec<(String, String)>> = RefCell::default();
    /// Names of calls that fail, each once.
    static FAILING: RefCell<Vec<&'static str>> = RefCell::default();
}

/// The world outside. A call that fails has had its effect all the same.
async fn outside(name: impl Into<String>, key: String) -> Result<()> {
    let name = name.into();
    let place = || FAILING.with_borrow(|failing| failing.iter().position(|failing| *failing == name));
    let fails = place().is_some();
    CALLS.with_borrow_mut(|calls| calls.push((name.clone(), key)));
    tokio::time::sleep(Duration::from_millis(10)).await;
    // Other branches may have failed meanwhile.
    match place().filter(|_| fails) {
        Some(index) => Err(Error::internal(
            FAILING.with_borrow_mut(|failing| failing.remove(index)),
        )),
        None => Ok(()),
    }
}

fn called() -> Vec<String> {
    CALLS.with_borrow(|calls| calls.iter().map(|(name, _)| name.clone()).collect())
}

/// The calls as a service sees them that drops repeated keys.
fn effects() -> Vec<String> {
    let mut keys = std::collections::BTreeSet::new();
    let calls = CALLS.with_borrow(Clone::clone).into_iter();
    calls
        .filter(|(_, key)| keys.insert(key.clone()))
        .map(|(name, _)| name)
        .collect()
}

/// The committed KV entries of an actor's workflows.
fn rows_of(engine: &Engine, actor: ActorId) -> Vec<KvEntry> {
    let prefix = [actor.as_bytes(), &WORKFLOW_KEYS[..]].concat();
    let all = engine
        .reader()
        .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
    let of_actor = all
        .unwrap()
        .into_iter()
        .filter(|(key, _)| key[1..].starts_with(&prefix));
    of_actor
        .map(|(key, value)| KvEntry {
            key: key[17..].to_vec(),
            value,
        })
        .collect()
}

async fn history(engine: &Engine, actor: ActorId, workflow: &str) -> FlowHistory {
    let actor = clinch::RawHandle::new(
        std::sync::Arc::new(engine.clone()),
        clinch_types::Target::Id(actor),
    );
    actor.workflow::<()>(workflow).history().await.unwrap().unwrap()
}

fn code_of<T: std::fmt::Debug>(result: Result<T>) -> String {
    let error = result.unwrap_err();
    format!("{}.{}", error.group(), error.code())
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn planted_bugs_of_workflows_are_found() {
    let tests: [(&str, fn()); 7] = [
        (
            "step-forgets-answers",
            late_steps::failed_step_that_is_continued_after_a_week_repeats_no_answered_write,
        ),
        (
            "forgotten-call-repeats",
            late_steps::step_without_an_answer_parks_only_after_a_day_and_until_it_is_retried,
        ),
        (
            "key-ignores-updates",
            inputs::key_of_a_step_returns_after_a_restore_only_with_the_same_inputs,
        ),
        (
            "step-begins-without-record",
            inputs::key_of_a_step_is_not_changed_by_a_result_that_came_while_it_ran,
        ),
        (
            "message-taken-without-record",
            orders::order_ends_shipped_with_the_power_cut_at_each_commit,
        ),
        (
            "sleep-counts-as-timeout",
            orders::order_that_waits_sleeps_and_a_message_wakes_it,
        ),
        (
            "round-keeps-records",
            operations::repeat_leaves_a_constant_size_and_gives_each_round_its_keys,
        ),
    ];
    for (bug, test) in tests {
        let run = || {
            clinch_types::probe::plant(Some(bug));
            test();
        };
        // In a thread of its own, because the calls of steps are kept by thread.
        assert!(
            std::thread::scope(|scope| scope.spawn(run).join()).is_err(),
            "{bug}"
        );
    }
}
