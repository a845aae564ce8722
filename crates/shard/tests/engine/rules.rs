//! The rules for the execution of actions (`docs/ARCHITECTURE.md`), each on one shard.

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::*;
use clinch_types::{Dedup, RequestId, SessionId};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use std::time::Duration;

fn registry() -> Registry {
    Registry::new().actor::<Probe>()
}

#[tokio::test(start_paused = true)]
async fn rule2_turns_start_before_the_previous_commits_and_answers_come_in_order() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("rule2");
    probe.add(0).await.unwrap();
    engine.let_commit(false);
    let calls: Vec<_> = (0..200)
        .map(|_| tokio::spawn(probe.add(1).meta().into_future()))
        .collect();
    eventually("all turns have run", || async { runs("rule2") == 201 }).await;
    assert!(
        calls.iter().all(|call| !call.is_finished()),
        "no answer left before its commit"
    );
    engine.let_commit(true);
    let mut answers = Vec::new();
    for call in calls {
        let (value, meta) = call.await.unwrap().unwrap();
        answers.push((value, meta.version.0));
    }
    let first = answers[0].1;
    let expected: Vec<_> = (1..=200).map(|n| (n, first + n as u64 - 1)).collect();
    assert_eq!(answers, expected, "each turn saw the one before");
}

#[tokio::test(start_paused = true)]
async fn rule3_turns_that_wait_share_entries() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("rule3");
    probe.add(0).await.unwrap();
    let before = engine.committed();
    // The calls wait behind one turn and then run together: there are far more turns than log entries, with any disk.
    let held = tokio::spawn(async move { probe.add_held(0, "rule3".into()).await });
    eventually("the held turn runs", || async { runs("rule3") == 2 }).await;
    let probe = engine.get::<Probe>("rule3");
    let waiting = (0..500).map(|_| {
        let probe = probe.clone();
        tokio::spawn(async move { probe.add(1).await })
    });
    let waiting: Vec<_> = waiting.collect();
    gate("rule3").add_permits(1);
    held.await.unwrap().unwrap();
    for call in waiting {
        call.await.unwrap().unwrap();
    }
    let after = engine.committed();
    let (entries, turns) = (after.0 - before.0, after.1 - before.1);
    assert_eq!(probe.get().await.unwrap(), 500);
    assert!(turns >= 500, "{turns} turns");
    assert!(entries * 4 < turns, "{turns} turns needed {entries} entries");
}

#[tokio::test(start_paused = true)]
async fn rule4_exclusive_turn_that_changes_nothing_makes_no_entry() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("rule4");
    let (_, first) = probe.add(3).meta().await.unwrap();
    let before = engine.committed();
    for _ in 0..20 {
        let (value, meta) = probe.look().meta().await.unwrap();
        assert_eq!((value, meta.version), (3, first.version));
    }
    assert_eq!(engine.committed(), before, "reads create no log entry");
    assert_eq!(runs("rule4"), 21);
    probe.add(1).await.unwrap();
    let after = engine.committed();
    assert!(
        after.0 > before.0,
        "the measure itself works: a change is an entry"
    );
}

#[tokio::test(start_paused = true)]
async fn rule6_turn_that_fails_leaves_no_trace() {
    let engine = Engine::start(registry().actor::<Hasty>());
    let probe = engine.get::<Probe>("rule6");
    probe.add(1).await.unwrap();
    probe.seed().await.unwrap();
    let id = probe.resolve().await.unwrap();
    let mut events = engine.subscribe(id);
    let (_, before) = probe.get().meta().await.unwrap();
    let expected = (1, vec![], vec!["old".to_owned()], 0);
    for (end, code) in [("err", "no_deal"), ("panic", "internal_error")] {
        let error = probe.everything(end.into()).await.unwrap_err();
        assert_eq!(error.code(), code, "{error}");
        assert!(
            !error.message().contains("a bug in"),
            "internal text leaked: {error}"
        );
        let (contents, meta) = probe.contents().meta().await.unwrap();
        assert_eq!(contents, expected, "after {end}");
        assert_eq!(meta.version, before.version, "after {end}");
    }
    // The same with uncommitted state: a rollback returns to the previous successful turn, not to the stored state.
    let burst = (0..30).map(|n| {
        let probe = probe.clone();
        async move {
            match n % 3 {
                0 => drop(probe.everything("err".into()).await.unwrap_err()),
                _ => drop(probe.add(1).await.unwrap()),
            }
        }
    });
    join_all(burst).await;
    assert_eq!(
        probe.contents().await.unwrap(),
        (21, vec![], vec!["old".to_owned()], 0)
    );
    assert_eq!(probe.everything("ok".into()).await.unwrap(), 121);
    let contents = probe.contents().await.unwrap();
    assert_eq!(
        contents,
        (121, vec!["ok".to_owned()], vec!["note".to_owned()], 1),
        "the same effects, committed"
    );
    let mut told = Vec::new();
    while told.len() < 21 {
        let batch = tokio::time::timeout(PATIENCE, events.recv())
            .await
            .expect("an event")
            .expect("the stream");
        told.extend(
            batch
                .events
                .iter()
                .map(|e| clinch::decode::<(i64,)>("event", &e.args).unwrap().0),
        );
    }
    let expected: Vec<i64> = (2..=21).chain([121]).collect();
    assert_eq!(told, expected, "events of failed turns are never seen");

    let hasty = engine.get::<Hasty>("rule6-time");
    hasty.add(1).await.unwrap();
    let error = hasty.add_and_hang(5).await.unwrap_err();
    assert!(error.is("actor", "action_timed_out"), "{error}");
    assert!(error.message().contains("100 ms"), "the limit is named: {error}");
    assert_eq!(hasty.add(0).await.unwrap(), 1);
}

#[derive(Default, Serialize, Deserialize)]
struct Hasty {
    count: i64,
}

#[clinch::actor(name = "hasty", action_timeout = "100ms")]
impl Hasty {
    #[action]
    fn add(&mut self, by: i64) -> i64 {
        self.count += by;
        self.count
    }

    #[action]
    async fn add_and_hang(&mut self, by: i64) {
        self.count += by;
        std::future::pending::<()>().await;
    }
}

#[tokio::test(start_paused = true)]
async fn rule7_repeated_request_takes_effect_once() {
    let engine = Engine::start(registry());
    let session = SessionId(77);
    let id = |seq| RequestId { session, seq };

    let first = request_for("rule7", "add", (5,), id(1));
    let answer = engine.request(&first).await.unwrap();
    assert_eq!(
        engine.request(&first).await.unwrap(),
        answer,
        "the first answer, version and all"
    );
    // Other arguments: only the request id matters.
    let changed = request_for("rule7", "add", (50,), id(1));
    assert_eq!(engine.request(&changed).await.unwrap(), answer);
    assert_eq!(runs("rule7"), 1);

    // Duplicates that arrive while the first request runs receive its response.
    let held = request_for("rule7", "addHeld", (1, "rule7"), id(2));
    let copies = join_all((0..5).map(|_| engine.request(&held)));
    let open = async {
        eventually("the held turn runs", || async { runs("rule7") == 2 }).await;
        gate("rule7").add_permits(5);
    };
    let (copies, ()) = tokio::join!(copies, open);
    let copies: Vec<_> = copies.into_iter().map(|c| c.unwrap()).collect();
    assert!(copies.windows(2).all(|w| w[0] == w[1]), "{copies:?}");
    assert_eq!(runs("rule7"), 2);

    // The session has acknowledged those responses: a late duplicate must not run again.
    let mut next = request_for("rule7", "add", (1,), id(3));
    next.dedup = Dedup::Session { acked_below: 3 };
    engine.request(&next).await.unwrap();
    let late = engine.request(&first).await.unwrap_err().into_actor_error();
    assert!(late.is("guard", "request_settled"), "{late}");
    assert_eq!(runs("rule7"), 3);
    assert_eq!(engine.get::<Probe>("rule7").get().await.unwrap(), 7);

    // The response of a failed turn is not stored: it has no effect, so a retry may run.
    let failing = request_for("rule7", "everything", ("err",), id(4));
    for _ in 0..2 {
        let error = engine.request(&failing).await.unwrap_err().into_actor_error();
        assert!(error.is("user", "no_deal"), "{error}");
    }
    // An idempotency key identifies the same request in every client.
    let probe = engine.get::<Probe>("rule7");
    let before = probe.add(1).idempotency_key("order-1").await.unwrap();
    assert_eq!(probe.add(1).idempotency_key("order-1").await.unwrap(), before);
    assert_eq!(probe.add(1).idempotency_key("order-2").await.unwrap(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn g5_delayed_attempt_does_not_run_after_a_retry_has_joined_another_that_failed() {
    let engine = Engine::start(registry());
    let id = RequestId {
        session: SessionId(77),
        seq: 1,
    };
    let first = request_for("joined", "everything", ("hang",), id);
    let retry = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        engine.request(&first.as_uncertain_retry()).await
    };
    let (_, answer) = tokio::join!(engine.request(&first), retry);
    assert!(answer.is_err());
    assert_eq!(
        engine.request(&request_for("joined", "add", (1,), id)).await,
        answer
    );
}

#[tokio::test(start_paused = true)]
async fn g5_delayed_attempt_does_not_run_after_its_retry_was_answered_without_effect() {
    let ends = [("everything", vec!["err"]), ("look", vec![]), ("unknown", vec![])];
    for (case, (action, args)) in (0..8).flat_map(|case| ends.clone().map(|end| (case, end))) {
        let [has_key, is_acknowledged, has_new_owner] = [1, 2, 4].map(|bit| case & bit != 0);
        let engine = Engine::start(registry());
        let probe = engine.get::<Probe>("delayed");
        probe.add(1).await.unwrap();
        let id = |seq| RequestId {
            session: SessionId(77),
            seq,
        };
        // Another action stands for one that finds another state.
        let [retry, delayed] = [
            request_for("delayed", action, args, id(1)),
            request_for("delayed", "add", (1,), id(1)),
        ]
        .map(|request| clinch_types::CallRequest {
            op: clinch_types::keyed::wrap(request.op, has_key.then_some("key")),
            ..request
        });
        let answer = engine.request(&retry.as_uncertain_retry()).await;
        if is_acknowledged {
            let mut next = request_for("delayed", "get", [(); 0], id(2));
            next.dedup = Dedup::Session { acked_below: 2 };
            engine.request(&next).await.unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        if has_new_owner {
            engine.take_over_again();
        }
        let late = engine.request(&delayed).await;
        assert!(is_acknowledged || late == answer, "{action} {case}: {late:?}");
        assert_eq!(probe.get().await.unwrap(), 1, "{action} {case}");
    }
}

#[tokio::test(start_paused = true)]
async fn rule8_idle_actors_cost_no_task_and_little_memory() {
    const ACTORS: u64 = 4000;
    if clinch_test_support::has_run_alone() {
        return;
    }
    let engine = Engine::start(registry());
    let cluster_of = engine.clone();
    cluster_of.get::<Probe>("warm").get().await.unwrap();
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let (tasks_before, memory_before) = (tasks(), resident());
    for chunk in 0..ACTORS / 100 {
        let made = (0..100).map(|n| {
            let handle = cluster_of.get::<Probe>(format!("idle-{}", chunk * 100 + n));
            async move { handle.look().await.unwrap() }
        });
        join_all(made).await;
    }
    let grown = resident().saturating_sub(memory_before) / ACTORS;
    eventually("no task is left", || async { tasks() <= tasks_before + 8 }).await;
    // The limit includes the cache of the store, the deduplication table and the buffers of the log. It is too low for
    // a task with a channel for each actor.
    assert!(grown < 16 * 1024, "{grown} bytes per idle actor");
    let meta = cluster_of
        .get::<Probe>("idle-7")
        .get()
        .if_active()
        .meta()
        .await
        .unwrap()
        .1;
    assert!(!meta.created, "it is awake");
}

/// Resident memory of this process, in bytes.
fn resident() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("a Linux machine");
    let line = status.lines().find(|l| l.starts_with("VmRSS:")).expect("VmRSS");
    line.split_whitespace()
        .nth(1)
        .and_then(|kb| kb.parse::<u64>().ok())
        .expect("a number")
        * 1024
}

#[tokio::test(start_paused = true)]
async fn rule5_read_never_shows_uncommitted_state() {
    let engine = Engine::start(registry());
    let probe = engine.get::<Probe>("rule5");
    assert_eq!(probe.add(1).await.unwrap(), 1);
    engine.let_commit(false);
    let write = tokio::spawn(probe.add(1).into_future());
    eventually("the turn has run", || async { runs("rule5") == 2 }).await;
    let read = tokio::spawn(probe.get().into_future());
    // Time is paused: within this second, everything runs that can run.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!read.is_finished() && !write.is_finished());
    engine.let_commit(true);
    assert_eq!(
        (write.await.unwrap().unwrap(), read.await.unwrap().unwrap()),
        (2, 2)
    );
}
