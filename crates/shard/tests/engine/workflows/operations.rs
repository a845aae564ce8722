//! The operations of workflows, one by one, and their limits.

use std::ops::ControlFlow;
use std::time::Duration;

use clinch::{FlowStatus, Winner};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{FAILING, HOUR, SECOND, called, code_of, effects, history, outside, rows_of};

#[derive(Event)]
struct Token(u32);

#[derive(Default, Serialize, Deserialize)]
struct Lab {
    changes: u32,
}

#[clinch::actor(name = "lab", events(Token))]
impl Lab {
    /// Reads another queue than the workflows.
    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        c.queue::<u32>("jobs").next().await.map(drop)
    }

    #[action]
    fn look(&self, c: &Ctx<Self>) -> Result<(u32, usize, usize)> {
        Ok((
            self.changes,
            c.queue::<u32>("numbers").len()?,
            c.schedules().list()?.len(),
        ))
    }

    #[workflow]
    async fn flaky(w: Flow<Self>, first_pause: Duration) -> Result<()> {
        w.step("call", |s| outside("call", s.request_id().to_string()))
            .attempts(4)
            .backoff(first_pause)
            .await
    }

    #[workflow]
    async fn failures(w: Flow<Self>) -> Result<Vec<String>> {
        let refused = w.step("refused", |s| async move {
            outside("refused", s.key()).await?;
            Err::<(), _>(Error::user("no", "").with("left", 3))
        });
        let slow = w.step("slow", |_| async {
            sleep(HOUR).await;
            Ok(())
        });
        let update = w.update("update", |lab, _| {
            lab.changes += 1;
            Err::<(), _>(Error::user("rolled_back", ""))
        });
        let errors = [
            refused.await.unwrap_err(),
            slow.timeout(SECOND).attempts(2).await.unwrap_err(),
            w.step::<(), _, _>("panics", |_| async { panic!("a bug") })
                .attempts(1)
                .await
                .unwrap_err(),
            w.step("large", |_| async { Ok("x".repeat(128 << 10)) })
                .await
                .unwrap_err(),
            update.await.unwrap_err(),
        ];
        w.sleep("replayed", 100 * SECOND).await?;
        assert_eq!(errors[0].metadata(), Some(serde_json::json!({ "left": 3 })));
        Ok(errors.iter().map(|error| error.code().to_owned()).collect())
    }

    #[workflow]
    async fn both(w: Flow<Self>) -> Result<((), ())> {
        let late = async {
            w.sleep("pause", 100 * SECOND).await?;
            w.step("late", |_| async { Err(Error::user("first", "")) }).await
        };
        w.join(
            late,
            w.step("early", |_| async { Err(Error::user("second", "")) }),
        )
        .await
    }

    #[workflow]
    async fn either(w: Flow<Self>, limit: Duration) -> Result<Option<u32>> {
        let message = async {
            w.on_failure("undo", |s| outside("undo", s.key()));
            let number = w.receive::<u32>("numbers").await?;
            w.sleep("work", 100 * SECOND).await?;
            Ok(number)
        };
        let winner = w.race("race", message, w.sleep("limit", limit)).await?;
        w.sleep("replayed", 100 * SECOND).await?;
        match winner {
            Winner::First(number) => Ok(Some(number)),
            Winner::Second(()) => Err(Error::user("late", "")),
        }
    }

    #[workflow]
    async fn rounds(w: Flow<Self>, rounds: u32) -> Result<u32> {
        w.repeat("loop", 0, |w, round| async move {
            w.on_failure("undo", |s| outside("undo", s.key()));
            w.step("call", |s| outside("call", s.key())).await?;
            Ok(if round + 1 < rounds {
                ControlFlow::Continue(round + 1)
            } else {
                ControlFlow::Break(round)
            })
        })
        .await
    }

    #[workflow]
    async fn steps(w: Flow<Self>, count: u32, bytes: usize) -> Result<()> {
        for number in 0..count {
            w.step(format!("{number}"), |_| async { Ok("x".repeat(bytes)) })
                .await?;
        }
        w.receive("go").await
    }

    #[workflow]
    async fn patient(w: Flow<Self>) -> Result<u32> {
        w.sleep("pause", 100 * SECOND).await?;
        w.receive("numbers").await
    }

    #[workflow]
    async fn undone(w: Flow<Self>) -> Result<()> {
        w.on_failure("refund", |s| outside("refund", s.key_of("charge")));
        w.step("charge", |s| outside("charge", s.key())).await?;
        Err(Error::user("no", ""))
    }

    #[workflow]
    async fn stream(w: Flow<Self>) -> Result<()> {
        w.step("ask", |s| async move {
            s.emit(Token(1)).await?;
            sleep(100 * SECOND).await;
            outside("asked", s.key()).await
        })
        .await
    }
}

async fn lab() -> (Engine, LabHandle, clinch_types::ActorId) {
    let engine = Engine::start(Registry::new().actor::<Lab>());
    let lab = engine.get::<Lab>("a");
    let id = lab.resolve().await.unwrap();
    (engine, lab, id)
}

#[tokio::test(start_paused = true)]
async fn wait_of_an_awake_actor_ends_when_the_wall_clock_jumps_past_it() {
    let (engine, lab, _) = lab().await;
    FAILING.set(vec!["call"]);
    lab.flaky(20 * SECOND).launch().await.unwrap();
    sleep(SECOND).await;
    // The cut ends a run that commits without a pause, so that the test cannot hang.
    engine.cut_power_at(20, true);
    engine.jump_clock(HOUR);
    sleep(2 * SECOND).await;
    assert!(engine.awaits_power_cut(), "the run has looped");
    assert_eq!(called().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn step_is_tried_again_after_growing_pauses_that_outlast_sleep_and_restarts() {
    let (engine, lab, id) = lab().await;
    FAILING.set(vec!["call"; 9]);
    lab.flaky(20 * SECOND).launch().await.unwrap();
    for (after, calls) in [(19, 1), (2, 2), (38, 2), (2, 3), (58, 3), (2, 4), (200, 4)] {
        sleep(after * SECOND).await;
        assert_eq!(called().len(), calls);
        engine.take_over_again();
    }
    assert_eq!(effects().len(), 1, "all attempts have one key");
    let error = lab.flaky_run().result().await.unwrap_err();
    assert!(
        error.code() == "internal_error" && !error.message().contains("call"),
        "{error}"
    );
    let entry = history(&engine, id, "flaky").await.entries.remove(0);
    assert_eq!((entry.attempts, entry.status), (Some(4), FlowStatus::Failed));
    assert!(
        entry.error.unwrap().ends_with(": call"),
        "operators see the cause"
    );
}

#[tokio::test(start_paused = true)]
async fn retry_ends_the_pause_of_a_step() {
    let (_engine, lab, _) = lab().await;
    FAILING.set(vec!["call"]);
    lab.flaky(HOUR).launch().await.unwrap();
    sleep(SECOND).await;
    let began = Instant::now();
    assert!(lab.flaky_run().retry().await.unwrap());
    lab.flaky_run().result().await.unwrap();
    assert!(began.elapsed() < SECOND && effects().len() == 1);
}

#[tokio::test(start_paused = true)]
async fn failed_operations_return_the_same_errors_in_a_replay() {
    let (engine, lab, id) = lab().await;
    lab.failures().launch().await.unwrap();
    sleep(50 * SECOND).await;
    assert!(!engine.awake(id).await);
    assert_eq!(lab.look().await.unwrap(), (0, 0, 0));
    let codes = [
        "no",
        "step_timed_out",
        "internal_error",
        "value_too_large",
        "rolled_back",
    ];
    assert_eq!(lab.failures_run().result().await.unwrap(), codes);
    assert_eq!(called(), ["refused"]);
}

#[tokio::test(start_paused = true)]
async fn join_waits_for_all_branches_and_returns_the_error_of_the_first() {
    let (engine, lab, _) = lab().await;
    lab.both().launch().await.unwrap();
    sleep(SECOND).await;
    engine.take_over_again();
    assert_eq!(code_of(lab.both_run().result().await), "user.first");
}

#[tokio::test(start_paused = true)]
async fn race_is_won_by_the_branch_that_takes_a_message() {
    let (engine, lab, id) = lab().await;
    lab.either(10 * SECOND).launch().await.unwrap();
    sleep(SECOND).await;
    lab.queue("numbers").push(7).await.unwrap();
    sleep(250 * SECOND).await;
    assert_eq!(lab.either_run().result().await.unwrap(), Some(7));
    let names: Vec<_> = history(&engine, id, "either")
        .await
        .entries
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(names, ["race", "race/1/numbers", "race/1/work", "replayed"]);
}

#[tokio::test(start_paused = true)]
async fn race_loser_takes_no_message_and_is_undone_once() {
    let (_engine, lab, _) = lab().await;
    lab.either(10 * SECOND).launch().await.unwrap();
    sleep(11 * SECOND).await;
    lab.queue("numbers").push(7).await.unwrap();
    assert_eq!(code_of(lab.either_run().result().await), "user.late");
    assert_eq!((lab.look().await.unwrap().1, called().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
pub(super) async fn repeat_leaves_a_constant_size_and_gives_each_round_its_keys() {
    let (engine, lab, id) = lab().await;
    lab.rounds(500).launch().await.unwrap();
    for _ in 0..20 {
        sleep(Duration::from_millis(95)).await;
        assert!(rows_of(&engine, id).len() <= 4);
        engine.take_over_again();
    }
    assert_eq!(lab.rounds_run().result().await.unwrap(), 499);
    assert_eq!((effects().len(), rows_of(&engine, id).len()), (500, 3));

    lab.rounds(500).launch().await.unwrap();
    sleep(Duration::from_millis(95)).await;
    lab.rounds_run().cancel().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(
        called().iter().filter(|name| *name == "undo").count(),
        1,
        "only that of the last round"
    );
}

#[tokio::test(start_paused = true)]
async fn step_is_one_commit_and_leaves_the_schedule_alone() {
    let engine = Engine::start_in(Registry::new().actor::<Lab>(), clinch_types::RegionId(0));
    engine.get::<Lab>("a").steps(100, 1).launch().await.unwrap();
    sleep(SECOND).await;
    let writes: Vec<usize> = engine
        .log()
        .iter()
        .map(|batch| batch.mutations().count())
        .collect();
    // The record, that of the next step, the size of the KV store, and the version of the actor.
    assert_eq!(writes[2..101], [4; 99]);
    assert_eq!(writes.len(), 103);
}

#[tokio::test(start_paused = true)]
async fn run_is_parked_at_its_limits_and_can_be_cancelled_then() {
    let (engine, lab, id) = lab().await;
    for (count, bytes, words) in [
        (10_001, 1, "has 10000 records of"),
        (30, 100_000, "has 21 records of 21"),
    ] {
        lab.steps(count, bytes).launch().await.unwrap();
        let error = lab.steps_run().result().await.unwrap_err();
        assert!(
            error.message().contains(words) && error.message().contains("w.repeat"),
            "{error}"
        );
        let run = history(&engine, id, "steps").await;
        assert_eq!(run.omitted > 0, count > 400);
        lab.steps_run().cancel().await.unwrap();
        assert_eq!(code_of(lab.steps_run().result().await), "workflow.cancelled");
    }
}

#[tokio::test(start_paused = true)]
async fn running_step_keeps_its_actor_awake_is_shown_and_streams_events() {
    let (engine, lab, id) = lab().await;
    let mut events = engine.subscribe(id);
    lab.stream().launch().await.unwrap();
    let batch = tokio::time::timeout(SECOND, events.recv())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(batch.events[0].name, "token");
    assert_eq!(
        history(&engine, id, "stream").await.entries[0].status,
        FlowStatus::Running
    );
    assert!(engine.with_shard(|shard| shard.has_running_step()).await);
    sleep(101 * SECOND).await;
    assert_eq!(called(), ["asked"]);
    assert!(!engine.with_shard(|shard| shard.has_running_step()).await);
}

#[tokio::test(start_paused = true)]
async fn records_of_a_run_keep_their_bytes() {
    let (engine, lab, id) = lab().await;
    lab.flaky(SECOND).await.unwrap();
    let head = rows_of(&engine, id).remove(1).value;
    assert!(head.ends_with(b"\x02\x01\xf6\x00\x01\x01"), "{head:?}");

    let (engine, lab, id) = self::lab().await;
    engine.set_newest_layout(false);
    FAILING.set(vec!["call"]);
    lab.flaky(SECOND).await.unwrap();
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let mut rows = rows_of(&engine, id);
    // The salt of the step is the number of the run, and is a cause.
    let salt = [&[1], &rows[1].value[1..10], &[1]].concat();
    rows[2].value = rows[2].value.strip_suffix(&salt[..]).unwrap().to_vec().into();
    // The number of the run depends on the request.
    rows[1].value = [&rows[1].value[..2], &rows[1].value[10..]].concat().into();
    let rows: Vec<String> = rows
        .iter()
        .map(|row| format!("{} {}", hex(&row.key), hex(&row.value)))
        .collect();
    let released = [
        "ff7761666c616b79 81a2647365637301656e616e6f7300",
        "ff7768666c616b79 01fd0001fd00a8da769b01000001fdfcabda769b0100000201f60001",
        "ff7772666c616b790063616c6c 01000001fd00a8da769b01000001fdfcabda769b0100000002000101f6010872697665746b69740e696e7465726e616c5f\
         6572726f7236496e7465726e616c206572726f722e20526561642074686520736572766572206c6f677320666f72206d6f72652064657461696c732e0001\
         0463616c6c",
    ];
    assert_eq!(rows, released);
}

#[tokio::test(start_paused = true)]
async fn early_message_waits_without_keeping_its_actor_awake() {
    let (engine, lab, id) = lab().await;
    lab.patient().launch().await.unwrap();
    lab.queue("numbers").push(7).await.unwrap();
    sleep(40 * SECOND).await;
    assert!(!engine.awake(id).await);
    assert_eq!(lab.patient_run().result().await.unwrap(), 7);
}

#[tokio::test(start_paused = true)]
async fn step_of_on_failure_knows_the_key_of_the_step_that_it_undoes() {
    let (_engine, lab, _) = lab().await;
    assert_eq!(code_of(lab.undone().await), "user.no");
    assert_eq!((called().len(), effects().len()), (2, 1));
}

#[derive(Default, Serialize, Deserialize)]
struct Books;

const BOOKS: &[&str] = &["CREATE TABLE entries (amount INTEGER)"];

#[clinch::actor(name = "books", sql = BOOKS)]
impl Books {
    #[workflow]
    async fn book(w: Flow<Self>) -> Result<Vec<(i64,)>> {
        let insert = |amount: i64| {
            w.update(format!("insert {amount}"), move |_, c| {
                c.sql().execute("INSERT INTO entries VALUES (?)", (amount,))?;
                if amount < 0 {
                    Err(Error::user("negative", ""))
                } else {
                    Ok(())
                }
            })
        };
        insert(1).await?;
        insert(-1).await.unwrap_err();
        insert(2).await?;
        w.update("read", |_, c| c.sql().query("SELECT amount FROM entries", ()))
            .await
    }
}

#[tokio::test(start_paused = true)]
async fn update_changes_sql_exactly_once_with_the_power_cut_at_each_commit() {
    for cut in 0..14 {
        let engine = Engine::start(Registry::new().actor::<Books>());
        engine.cut_power_at(cut / 2, cut % 2 == 1);
        assert_eq!(
            engine.get::<Books>("a").book().await.unwrap(),
            [(1,), (2,)],
            "cut {cut}"
        );
        engine.stop().await;
    }
}
