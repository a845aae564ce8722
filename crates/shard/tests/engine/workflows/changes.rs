//! Code that does not fit the records of a run parks it, and `check_workflows` says so beforehand.

use std::cell::Cell;
use std::ops::ControlFlow;

use clinch::{ActorType as _, Caller as _, FlowStatus, TypeOf};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::outgoing;
use clinch_types::{ActorId, ActorLook, CallOp, Target, codec};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CALLS, HOUR, SECOND, called, code_of, effects, history, outside, rows_of};

/// What a release has changed in the workflow.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Code {
    First,
    NewStep,
    NewMessage,
    NewDeadline,
    OtherType,
    OtherKind,
    Shorter,
    NameTwice,
    UndoTwice,
    ForeignWait,
    Select,
    Panic,
}

thread_local! {
    static CODE: Cell<Code> = const { Cell::new(Code::First) };
}

#[derive(Default, Serialize, Deserialize)]
struct Shop;

#[clinch::actor(name = "shop")]
impl Shop {
    #[workflow]
    async fn fulfil(w: Flow<Self>) -> Result<u32> {
        w.on_failure("release", |s| outside("release", s.key()));
        w.step("reserve", |s| outside("reserve", s.key())).await?;
        let charge = || w.step("charge", |s| outside("charge", s.key()));
        match CODE.get() {
            Code::First => charge().await?,
            Code::NewStep => w.step("fraud", |s| outside("fraud", s.key())).await?,
            Code::NewMessage => {
                w.receive::<u32>("score").await?;
                charge().await?;
            }
            Code::NewDeadline => w.deadline("in time", HOUR, charge()).await?,
            Code::OtherType => drop(w.step("charge", |_| async { Ok(String::new()) }).await?),
            Code::OtherKind => w.sleep("charge", HOUR).await?,
            Code::Shorter => return Ok(0),
            Code::NameTwice => w.sleep("reserve", HOUR).await?,
            Code::UndoTwice => {
                w.on_failure("release", |s| outside("release", s.key()));
                charge().await?;
            }
            Code::ForeignWait => std::future::pending().await,
            Code::Select => tokio::select! {
                biased;
                _ = w.sleep("pause", HOUR) => {}
                _ = charge().into_future() => {}
            },
            Code::Panic => panic!("a bug"),
        }
        w.receive::<bool>("approval").await?;
        Ok(w.version())
    }
}

/// A later release, which has replaced a step and changed its loop.
#[derive(Default, Serialize, Deserialize)]
struct Second;

#[clinch::actor(name = "shop")]
impl Second {
    #[workflow(version = 2)]
    async fn fulfil(w: Flow<Self>) -> Result<u32> {
        w.removed("reserve");
        if w.version() >= 2 {
            w.step("fraud", |s| outside("fraud", s.key())).await?;
        }
        w.step("charge", |s| outside("charge", s.key())).await?;
        w.receive::<bool>("approval").await?;
        let round = w.repeat(
            "added",
            (),
            |w, ()| async move { Ok(ControlFlow::Break(w.version())) },
        );
        Ok(10 * w.version() + round.await?)
    }
}

/// An earlier release.
#[derive(Default, Serialize, Deserialize)]
struct Without;

#[clinch::actor(name = "shop")]
impl Without {}

async fn waiting_run<A: Actor>() -> (Engine, ActorId) {
    CALLS.take();
    CODE.set(Code::First);
    let engine = Engine::start(Registry::new().actor::<A>());
    let shop = engine.get::<Shop>("a");
    shop.fulfil().launch().await.unwrap();
    sleep(SECOND).await;
    let id = shop.resolve().await.unwrap();
    (engine, id)
}

/// The warnings in the actor's status.
async fn warnings(engine: &Engine, id: ActorId) -> Vec<String> {
    let reply = engine.call(outgoing(Target::Id(id), CallOp::Look)).await.unwrap();
    let look: ActorLook = codec::decode(&reply.output).unwrap();
    look.warnings
        .into_iter()
        .map(|warning| format!("{}: {}", warning.code, warning.message))
        .collect()
}

fn check<A: Actor>(engine: &Engine, id: ActorId) -> Vec<String> {
    TypeOf::<A>::new().unwrap().check_workflows(&rows_of(engine, id))
}

#[tokio::test(start_paused = true)]
async fn workflow_with_a_new_step_is_parked_until_the_old_code_returns() {
    let (engine, id) = waiting_run::<Shop>().await;
    let shop = engine.get::<Shop>("a");
    CODE.set(Code::NewStep);
    engine.restart(Registry::new().actor::<Shop>()).await;
    shop.queue("approval").push(true).await.unwrap();
    assert_eq!(code_of(shop.fulfil_run().result().await), "workflow.parked");
    sleep(40 * SECOND).await;
    let sentence = r#"workflow-parked: fulfil has recorded "charge", but now asks for "fraud" first"#;
    assert_eq!(warnings(&engine, id).await, [sentence]);
    assert!(!engine.awake(id).await);
    assert_eq!(
        called(),
        ["reserve", "charge"],
        "nothing runs, and nothing is undone"
    );

    CODE.set(Code::First);
    engine.restart(Registry::new().actor::<Shop>()).await;
    sleep(SECOND).await;
    assert_eq!(
        warnings(&engine, id).await,
        [""; 0],
        "the next owner tries it without a call"
    );
    assert_eq!(shop.fulfil_run().result().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn step_that_was_running_gets_no_new_key_from_new_code() {
    for (code, has_newest_layout) in [
        (Code::NewMessage, true),
        (Code::NewDeadline, true),
        (Code::NewMessage, false),
    ] {
        CALLS.take();
        CODE.set(Code::First);
        let engine = Engine::start(Registry::new().actor::<Shop>());
        engine.set_newest_layout(has_newest_layout);
        let shop = engine.get::<Shop>("a");
        shop.queue("score").push(7).await.unwrap();
        shop.queue("approval").push(true).await.unwrap();
        shop.fulfil().launch().await.unwrap();
        sleep(SECOND * 15 / 1000).await;
        CODE.set(code);
        engine.take_over_again();
        // A run that began at layout 9 continues.
        if has_newest_layout {
            let error = shop.fulfil_run().result().await.unwrap_err();
            assert!(error.message().contains(r#"has recorded "charge""#), "{error}");
            CODE.set(Code::First);
            assert!(shop.fulfil_run().resume().await.unwrap());
        }
        shop.fulfil_run().result().await.unwrap();
        assert_eq!(called(), ["reserve", "charge", "charge"], "{code:?}");
        assert_eq!(effects(), ["reserve", "charge"], "{code:?}");
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn step_that_a_parked_run_has_not_begun_may_be_replaced() {
    CODE.set(Code::UndoTwice);
    let engine = Engine::start(Registry::new().actor::<Shop>());
    let shop = engine.get::<Shop>("a");
    assert_eq!(code_of(shop.fulfil().await), "workflow.parked");
    CODE.set(Code::NewStep);
    assert_eq!(check::<Shop>(&engine, shop.resolve().await.unwrap()), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn workflow_is_parked_with_the_sentence_that_the_check_has_predicted() {
    for (code, words) in [
        (
            Code::OtherType,
            r#"a value for "charge" that is not a alloc::string::String"#,
        ),
        (
            Code::OtherKind,
            r#""charge" as `step`, but now asks for it as `sleep`"#,
        ),
        (Code::Shorter, r#"has recorded "charge", but now ends without it"#),
        (Code::NameTwice, r#"uses the name "reserve" twice"#),
        (
            Code::ForeignWait,
            r#"awaits something outside a step after "reserve""#,
        ),
        (
            Code::Select,
            r#"has dropped "pause" before its end: use `w.join` and `w.race`"#,
        ),
        (Code::Panic, "has panicked outside a step: a bug"),
    ] {
        let (engine, id) = waiting_run::<Shop>().await;
        assert_eq!(check::<Shop>(&engine, id), [""; 0]);
        CODE.set(code);
        let predicted = check::<Shop>(&engine, id).pop().unwrap();
        assert!(
            predicted.starts_with("fulfil ") && predicted.contains(words),
            "{predicted}"
        );
        engine.restart(Registry::new().actor::<Shop>()).await;
        sleep(SECOND).await;
        let run = history(&engine, id, "fulfil").await;
        assert_eq!((run.status, run.parked), (FlowStatus::Parked, Some(predicted)));
        assert_eq!(called(), ["reserve", "charge"], "{code:?}");
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn parked_run_is_undone_only_by_code_that_fits_or_is_discarded() {
    for is_discarded in [false, true] {
        let (engine, id) = waiting_run::<Shop>().await;
        let run = || engine.get::<Shop>("a").fulfil_run();
        CODE.set(Code::NewStep);
        assert!(run().cancel().await.unwrap());
        assert_eq!(code_of(run().result().await), "workflow.parked");
        if is_discarded {
            assert!(run().discard().await.unwrap());
            assert_eq!(code_of(run().result().await), "workflow.discarded");
        } else {
            CODE.set(Code::First);
            assert!(run().retry().await.unwrap());
            assert_eq!(code_of(run().result().await), "workflow.cancelled");
        }
        assert_eq!(called().len(), if is_discarded { 2 } else { 3 });
        assert_eq!(warnings(&engine, id).await, [""; 0]);
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn version_is_fixed_when_a_run_or_a_round_begins() {
    let (engine, id) = waiting_run::<Shop>().await;
    assert_eq!(check::<Second>(&engine, id), [""; 0]);
    engine.restart(Registry::new().actor::<Second>()).await;
    let shop = engine.get::<Second>("a");
    shop.queue("approval").push(true).await.unwrap();
    assert_eq!(shop.fulfil_run().result().await.unwrap(), 12);
    assert_eq!(called(), ["reserve", "charge"]);
    shop.fulfil().launch().await.unwrap();
    sleep(SECOND).await;
    assert_eq!(called()[2..], ["fraud", "charge"]);
    assert_eq!(
        check::<Shop>(&engine, id),
        ["fulfil began with version 2, but this code has version 1"]
    );
}

#[tokio::test(start_paused = true)]
async fn run_outlasts_a_release_without_its_workflow() {
    let (engine, id) = waiting_run::<Shop>().await;
    let sentence = "fulfil has an unfinished run, but this code has no workflow of that name";
    assert_eq!(check::<Without>(&engine, id), [sentence]);
    engine.restart(Registry::new().actor::<Without>()).await;
    engine
        .get::<Without>("a")
        .queue("approval")
        .push(true)
        .await
        .unwrap();
    sleep(100 * SECOND).await;
    assert_eq!(
        warnings(&engine, id).await,
        [format!("workflow-parked: {sentence}")]
    );
    engine.restart(Registry::new().actor::<Shop>()).await;
    sleep(SECOND).await;
    assert!(engine.awake(id).await);
    assert_eq!(history(&engine, id, "fulfil").await.status, FlowStatus::Done);
}
