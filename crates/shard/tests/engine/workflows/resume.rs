//! Failed runs that continue at their failed step.

use std::ops::ControlFlow;

use clinch::{Flow, FlowStatus, StepCall};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::*;

thread_local! {
    /// Whether `changed` begins with a step that it did not have before.
    static IS_NEW_CODE: RefCell<bool> = RefCell::default();
}

#[derive(Default, Serialize, Deserialize)]
struct Payer {
    updates: u32,
}

fn pay(w: &Flow<Payer>, name: impl Into<String>) -> StepCall<'static, ()> {
    let name = name.into();
    w.step(name.clone(), move |s| outside(name.clone(), s.key()))
        .attempts(1)
}

#[clinch::actor(name = "payer")]
impl Payer {
    #[action]
    fn updates(&self) -> u32 {
        self.updates
    }

    #[workflow]
    async fn rounds(w: Flow<Self>) -> Result<i32> {
        let count = w.update("count", |payer, _| {
            payer.updates += 1;
            Ok(())
        });
        count.await?;
        let message = w.receive("message").await?;
        w.repeat("rounds", 1, |w, round| async move {
            pay(&w, format!("a{round}")).await?;
            pay(&w, format!("b{round}")).attempts(2).await?;
            Ok(if round < 3 {
                ControlFlow::Continue(round + 1)
            } else {
                ControlFlow::Break(())
            })
        })
        .await?;
        Ok(message)
    }

    /// Each branch has a fallback.
    #[workflow]
    async fn branches(w: Flow<Self>) -> Result<()> {
        let w = &w;
        let branch = |name: &'static str| async move {
            match pay(w, format!("card {name}")).await {
                Err(_) => pay(w, format!("bank {name}")).await,
                paid => paid,
            }
        };
        w.join_all(["a", "b", "c", "d"].map(branch)).await?;
        w.race("race", pay(w, "fast"), w.sleep("slow", HOUR))
            .await
            .map(drop)
    }

    /// In each branch, a failure is tolerated.
    #[workflow]
    async fn payroll(w: Flow<Self>, people: u32) -> Result<()> {
        let w = &w;
        let branch = |number: u32| async move {
            pay(w, format!("wage {number}")).await?;
            let mail = w.step(format!("mail {number}"), |s| outside("mail", s.key()));
            let _tolerated = mail.attempts(1).await;
            pay(w, format!("book {number}")).await
        };
        w.join_all((0..people).map(branch)).await.map(drop)
    }

    #[workflow]
    async fn timed(w: Flow<Self>, is_undone: bool) -> Result<()> {
        pay(&w, "first").await?;
        w.deadline("limit", 10 * SECOND, async {
            if is_undone {
                w.on_failure("undo", |s| outside("undo", s.key()));
            }
            pay(&w, "inner").await?;
            w.receive::<()>("go").await
        })
        .await
    }

    #[workflow]
    async fn late_beside(w: Flow<Self>) -> Result<()> {
        let late = w.deadline("limit", SECOND, async {
            w.on_failure("undo", |s| outside("undo", s.key()));
            w.sleep("long", HOUR).await
        });
        w.join(late, pay(&w, "last").into_future()).await.map(drop)
    }

    #[workflow]
    async fn refunded(w: Flow<Self>, is_by_hand: bool) -> Result<()> {
        if !is_by_hand {
            w.on_failure("refund", |s| outside("refund", s.key()));
        }
        pay(&w, "charge").await?;
        let shipped = pay(&w, "ship").await;
        if shipped.is_err() && is_by_hand {
            pay(&w, "refund").await?;
        }
        shipped
    }

    #[workflow]
    async fn checked(w: Flow<Self>) -> Result<()> {
        pay(&w, "first").await?;
        let check = w.update("check", |payer, _| {
            payer.updates += 1;
            match FAILING.take().is_empty() {
                true => Ok(()),
                false => Err(Error::user("not_yet", "")),
            }
        });
        check.await
    }

    #[workflow]
    async fn changed(w: Flow<Self>) -> Result<()> {
        if IS_NEW_CODE.with_borrow(|is_new| *is_new) {
            pay(&w, "new").await?;
        }
        pay(&w, "first").await?;
        pay(&w, "second").await
    }
}

fn start(failing: &[&'static str]) -> (Engine, PayerHandle) {
    CALLS.take();
    FAILING.set(failing.to_vec());
    let engine = Engine::start(Registry::new().actor::<Payer>());
    let payer = engine.get::<Payer>("a");
    (engine, payer)
}

async fn plan(engine: &Engine, payer: &PayerHandle, workflow: &str) -> Value {
    let id = clinch_types::Target::Id(payer.resolve().await.unwrap());
    let actor = clinch::RawHandle::new(std::sync::Arc::new(engine.clone()), id);
    actor.action("$workflow", (workflow, "plan")).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn resume_keeps_results_keys_and_messages_with_a_failover_at_any_time() {
    for failover_ms in (0..500).step_by(9) {
        let (engine, payer) = start(&["b2"; 3]);
        let run = || payer.rounds_run();
        payer.queue("message").push(7).await.unwrap();
        payer.rounds().await.unwrap_err();
        let plan = plan(&engine, &payer, "rounds").await;
        let repeated = ["count", "rounds (finished rounds: 1)", "rounds/a2", "rounds/b2"];
        assert_eq!(
            [
                &plan["failed"],
                &plan["repeated"],
                &plan["messages"],
                &plan["whyNewRun"]
            ],
            [&json!(["rounds/b2"]), &json!(repeated), &json!(1), &Value::Null]
        );
        assert!(run().resume().await.unwrap());
        run().resume().await.unwrap();
        sleep(Duration::from_millis(failover_ms)).await;
        engine.take_over_again();
        assert_eq!(
            run().result().await.unwrap(),
            7,
            "the step has two attempts again"
        );
        assert_eq!(effects(), ["a1", "b1", "a2", "b2", "a3", "b3"]);
        assert_eq!(called().iter().filter(|name| *name == "a2").count(), 1);
        assert_eq!(payer.updates().await.unwrap(), 1);
        assert!(!run().resume().await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn resume_opens_the_last_failure_of_each_branch_and_no_handled_one() {
    let (_engine, payer) = start(&["card a", "card b", "bank b", "card d", "bank d", "fast"]);
    payer.branches().await.unwrap_err();
    let before = called().len();
    for _ in 0..2 {
        payer.branches_run().result().await.unwrap_err();
        assert!(payer.branches_run().resume().await.unwrap());
    }
    payer.branches_run().result().await.unwrap();
    let mut again = called().split_off(before);
    again.sort();
    assert_eq!(again, ["bank b", "bank d", "fast", "fast"]);
    assert_eq!(effects().len(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn resume_finds_one_failure_among_many_tolerated_ones() {
    let (_engine, payer) = start(&[["mail"; 59].as_slice(), &["wage 0"]].concat());
    payer.payroll(60).await.unwrap_err();
    let before = called().len();
    assert!(payer.payroll_run().resume().await.unwrap());
    payer.payroll_run().result().await.unwrap();
    assert_eq!(called().split_off(before), ["wage 0", "mail", "book 0"]);
}

#[tokio::test(start_paused = true)]
async fn resume_asks_for_no_new_run_if_its_search_has_ended_early() {
    let (engine, payer) = start(&[["mail"; 399].as_slice(), &["wage 0"]].concat());
    payer.payroll(400).await.unwrap_err();
    let error = payer.payroll_run().resume().await.unwrap_err();
    assert_eq!(error.code(), "too_many_failures");
    assert_eq!(plan(&engine, &payer, "payroll").await["isUndecided"], true);
}

#[tokio::test(start_paused = true)]
async fn resume_gives_a_deadline_its_time_again() {
    // A step fails within the deadline, the deadline passes, and the run is cancelled within it.
    let (_engine, payer) = start(&["inner"]);
    let run = || payer.timed_run();
    payer.timed(false).await.unwrap_err();
    sleep(HOUR).await;
    for _ in 0..2 {
        assert!(run().resume().await.unwrap());
        sleep(9 * SECOND).await;
        assert_eq!(
            run().history().await.unwrap().unwrap().status,
            FlowStatus::Running
        );
        assert_eq!(code_of(run().result().await), "workflow.deadline_exceeded");
    }
    assert!(run().resume().await.unwrap() && run().cancel().await.unwrap());
    sleep(HOUR).await;
    assert!(run().resume().await.unwrap());
    sleep(9 * SECOND).await;
    payer.queue("go").push(()).await.unwrap();
    run().result().await.unwrap();
    assert_eq!(effects(), ["first", "inner"]);
}

#[tokio::test(start_paused = true)]
async fn resume_refuses_a_run_that_was_undone_and_retry_starts_a_new_one() {
    for (is_by_hand, why) in [(false, "`on_failure` have run"), (true, "have followed")] {
        let (_engine, payer) = start(&["ship"]);
        let run = || payer.refunded_run();
        payer.refunded(is_by_hand).await.unwrap_err();
        let error = run().resume().await.unwrap_err();
        assert!(
            error.is("workflow", "cannot_resume") && error.message().contains(why),
            "{error}"
        );
        assert_eq!(called(), ["charge", "ship", "refund"]);
        assert!(run().retry().await.unwrap());
        run().result().await.unwrap();
        assert_eq!(effects()[3..], ["charge", "ship"]);
    }
    let (_engine, payer) = start(&[]);
    payer.timed(true).await.unwrap_err();
    assert_eq!(
        code_of(payer.timed_run().resume().await),
        "workflow.cannot_resume"
    );

    let (_engine, payer) = start(&["last"]);
    payer.late_beside().await.unwrap_err();
    assert_eq!(
        code_of(payer.late_beside_run().resume().await),
        "workflow.cannot_resume"
    );
    assert_eq!(called(), ["last", "undo"]);
}

#[tokio::test(start_paused = true)]
async fn failed_run_is_discarded_once_and_repeats_nothing() {
    let (_engine, payer) = start(&["ship"]);
    let run = || payer.refunded_run();
    let code = code_of(payer.refunded(false).await);
    assert!(run().discard().await.unwrap());
    assert!(!run().discard().await.unwrap());
    let error = run().result().await.unwrap_err();
    assert!(
        error.is("workflow", "discarded") && error.message().contains(&code),
        "{error}"
    );
    assert_eq!(code_of(run().resume().await), "workflow.cannot_resume");
    assert_eq!(called(), ["charge", "ship", "refund"]);
}

#[tokio::test(start_paused = true)]
async fn plan_at_layout_9_warns_once_the_calls_of_the_failed_step_are_forgotten() {
    let (engine, payer) = start(&["inner"]);
    engine.set_newest_layout(false);
    payer.timed(false).await.unwrap_err();
    for (hours, is_late) in [(23, false), (2, true)] {
        sleep(hours * HOUR).await;
        assert_eq!(plan(&engine, &payer, "timed").await["mayRepeatCalls"], is_late);
    }
    engine.set_newest_layout(true);
    assert_eq!(plan(&engine, &payer, "timed").await["mayRepeatCalls"], false);
}

#[tokio::test(start_paused = true)]
async fn resume_runs_a_failed_update_again() {
    let (_engine, payer) = start(&["check"]);
    assert_eq!(code_of(payer.checked().await), "user.not_yet");
    assert!(payer.checked_run().resume().await.unwrap());
    payer.checked_run().result().await.unwrap();
    assert_eq!((payer.updates().await.unwrap(), called().len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn resume_needs_code_that_fits_the_records_of_any_layout() {
    for has_causes in [false, true] {
        let (mut engine, payer) = start(&["second"]);
        payer.changed().await.unwrap_err();
        if !has_causes {
            let log = &crate::old_work::logs("failed-run")[0];
            CALLS.set(log.calls_until(usize::MAX));
            engine = log.open(Registry::new().actor::<Payer>()).await;
        }
        let payer = engine.get::<Payer>("a");
        IS_NEW_CODE.set(true);
        let error = payer.changed_run().resume().await.unwrap_err();
        assert!(error.message().contains("now asks for \"new\" first"), "{error}");
        IS_NEW_CODE.set(false);
        assert!(payer.changed_run().resume().await.unwrap());
        payer.changed_run().result().await.unwrap();
        assert_eq!((effects().len(), called().len()), (2, 3));
    }
}
