//! Durable queues: every message is processed at least once and in order, even after failures.

use std::time::Duration;

use clinch_engine_tests::actors::worker::*;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually, gate, request_for, runs};
use clinch_shard::WindDown;
use clinch_types::{ActorId, CallError, CallOp, CallRequest, RequestId, SessionId, Target, Wait, limits};
use serde::{Deserialize, Serialize};

/// Pushes to workers.
#[derive(Default, Serialize, Deserialize)]
struct Boss;

#[clinch::actor(name = "boss")]
impl Boss {
    #[action]
    async fn order(&mut self, c: &Ctx<Self>, to: String, job: Job) -> Result<String> {
        c.get::<Worker>(to).queue("jobs").push_and_wait(job).await
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Worker>().actor::<Boss>().actor::<Shelf>()
}

#[tokio::test(start_paused = true)]
async fn queue_messages_are_processed_in_order_and_wake_their_actor() {
    let engine = Engine::start(registry());
    let worker = engine.get::<Worker>("order");
    let jobs = worker.queue::<Job>("jobs");
    let mut ids = Vec::new();
    for name in ["a", "b", "c"] {
        ids.push(jobs.push(job(name, "")).await.unwrap());
    }
    assert!(ids.is_sorted() && ids[0] < ids[2]);
    worker.push_own(job("never", ""), true).await.unwrap_err();
    worker.push_own(job("d", ""), false).await.unwrap();
    eventually("all are done", || async {
        worker.done().await.unwrap().len() == 4
    })
    .await;
    assert_eq!(worker.done().await.unwrap(), ["a", "b", "c", "d"]);
    let id = worker.resolve().await.unwrap();
    eventually("it sleeps when idle", || async { !engine.awake(id).await }).await;
    jobs.push(job("e", "")).await.unwrap();
    eventually("the message wakes it", || async {
        worker.done().await.unwrap().len() == 5
    })
    .await;
    assert_eq!(runs("never"), 0);
}

#[tokio::test(start_paused = true)]
async fn queue_message_is_redelivered_after_lease_expiry_retry_and_failed_run() {
    let engine = Engine::start(registry());
    let worker = engine.get::<Worker>("again");
    let jobs = worker.queue::<Job>("jobs");
    jobs.push(job("quiet", "silent")).await.unwrap();
    jobs.push(job("twice", "retry")).await.unwrap();
    eventually("both are done", || async {
        worker.done().await.unwrap().len() == 2
    })
    .await;
    let mut done = worker.done().await.unwrap();
    done.sort();
    assert_eq!(done, ["quiet", "twice"]);
    assert_eq!((runs("quiet"), runs("twice")), (2, 3));
    jobs.push(job("breaks", "fail")).await.unwrap();
    eventually("the loop restarts and receives the message again", || async {
        runs("breaks") >= 2
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn push_and_wait_returns_the_value_or_the_error() {
    let engine = Engine::start(registry());
    let handle = &engine;
    let jobs = handle.get::<Worker>("wait").queue::<Job>("jobs");
    let value: String = jobs.push_and_wait(job("w", "")).await.unwrap();
    assert_eq!(value, "w done");
    let error = jobs
        .push_and_wait::<String>(job("r", "reject"))
        .await
        .unwrap_err();
    assert!(error.is("user", "rejected"), "{error}");
    let value = handle
        .get::<Boss>("b")
        .order("wait".into(), job("x", ""))
        .await
        .unwrap();
    assert_eq!(value, "x done");
    let error = handle.get::<Worker>("self").wait_for_self().await.unwrap_err();
    assert!(error.is("actor", "deadlock"), "{error}");
    // The actor is destroyed while a sender waits for the result.
    let waiting = tokio::spawn({
        let jobs = handle.get::<Worker>("gone").queue::<Job>("jobs");
        async move { jobs.push_and_wait::<String>(job("held-gone", "held")).await }
    });
    eventually("it is worked on", || async { runs("held-gone") == 1 }).await;
    handle.get::<Worker>("gone").end().await.unwrap();
    let error = waiting.await.unwrap().unwrap_err();
    assert!(error.is("actor", "not_found"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn g11_stop_that_waits_for_a_turn_wakes_the_consumer_that_the_turn_awaits() {
    let engine = Engine::start(registry());
    let jobs = engine.get::<Worker>("rested").queue::<Job>("jobs");
    jobs.push(job("before the stop", "held")).await.unwrap();
    eventually("it is worked on", || async { runs("before the stop") == 1 }).await;
    let boss = engine.get::<Boss>("b");
    let order = tokio::spawn(boss.order("rested".into(), job("in the stop", "")).into_future());
    tokio::time::sleep(Duration::from_millis(100)).await;
    let (done, rested) = tokio::sync::oneshot::channel();
    engine.with_shard(|shard| shard.rest(done)).await;
    gate("before the stop").add_permits(1);
    rested.await.unwrap();
    assert!(!order.is_finished());
    engine.with_shard(|shard| WindDown(shard).close()).await;
    engine.with_shard(|shard| WindDown(shard).open()).await;
    let answer = tokio::time::timeout(Duration::from_secs(2), order).await;
    assert_eq!(answer.unwrap().unwrap().unwrap(), "in the stop done");
}

#[tokio::test(start_paused = true)]
async fn queue_limit_errors_name_value_and_limit() {
    let engine = Engine::start(registry());
    let shelf = engine.get::<Shelf>("full");
    let numbers = shelf.queue::<u32>("numbers");
    for chunk in 0..10 {
        let pushes = (0..100).map(|n| numbers.push(chunk * 100 + n).into_future());
        for pushed in futures_util::future::join_all(pushes).await {
            pushed.unwrap();
        }
    }
    let error = numbers.push(0).await.unwrap_err();
    assert!(
        error.is("queue", "full") && error.message().contains("1000"),
        "{error}"
    );
    assert_eq!(shelf.left().await.unwrap(), limits::QUEUE_MESSAGES_MAX);
    assert!(shelf.take().await.unwrap().is_some());
    numbers.push(0).await.unwrap();

    let push = |queue: &str, body: Vec<u8>, seq| CallRequest {
        op: CallOp::Push {
            queue: queue.into(),
            body,
            wait: Wait::Stored,
        },
        target: worker_target("raw"),
        ..request_for(
            "raw",
            "",
            (),
            RequestId {
                session: SessionId(1),
                seq,
            },
        )
    };
    let max = limits::QUEUE_MESSAGE_MAX;
    for (request, part) in [
        (push("jobs", vec![0; max + 1], 1), "65537"),
        (push("", vec![0xf6], 2), "length 0"),
        (push(&"x".repeat(129), vec![0xf6], 3), "129"),
    ] {
        match engine.request(&request).await {
            Err(CallError::Failed(error)) => assert!(error.message.contains(part), "{error}"),
            other => panic!("{other:?}"),
        }
    }
    engine.request(&push("jobs", vec![0xf6; max], 4)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn g5_rejected_message_is_not_added_again_by_a_retry() {
    let engine = Engine::start(registry());
    let request = CallRequest {
        op: CallOp::Push {
            queue: "jobs".into(),
            body: clinch::encode(&job("rejected-once", "reject")).unwrap(),
            wait: Wait::Done,
        },
        target: Target::Key {
            namespace: "default".into(),
            name: "worker".into(),
            key: clinch_types::Key::new(["rejects"]).unwrap(),
            create: Some(Default::default()),
        },
        ..request_for(
            "",
            "",
            (),
            RequestId {
                session: SessionId(78),
                seq: 1,
            },
        )
    };
    for is_new_owner in [false, true] {
        if is_new_owner {
            engine.restart(registry()).await;
        }
        for _ in 0..2 {
            let error = engine.request(&request).await.unwrap_err();
            let clinch_types::CallError::Failed(error) = error else {
                panic!("{error}");
            };
            assert_eq!((&*error.group, &*error.code), ("user", "rejected"));
            assert_eq!(runs("rejected-once"), 1, "the message was worked on again");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g5_push_that_is_repeated_is_one_message() {
    let engine = Engine::start(registry());
    let body = clinch::encode(&5u32).unwrap();
    let request = CallRequest {
        op: CallOp::Push {
            queue: "numbers".into(),
            body,
            wait: Wait::Stored,
        },
        target: Target::Key {
            namespace: "default".into(),
            name: "shelf".into(),
            key: clinch_types::Key::new(["repeated"]).unwrap(),
            create: Some(Default::default()),
        },
        ..request_for(
            "",
            "",
            (),
            RequestId {
                session: SessionId(77),
                seq: 1,
            },
        )
    };
    let first = engine.request(&request).await.unwrap();
    let second = engine.request(&request).await.unwrap();
    assert_eq!(first, second);
    let shelf = engine.get::<Shelf>("repeated");
    assert_eq!(shelf.left().await.unwrap(), 1);
    assert_eq!(
        (shelf.take().await.unwrap(), shelf.take().await.unwrap()),
        (Some(5), None)
    );
}

#[tokio::test(start_paused = true)]
async fn push_to_an_unknown_actor_id_is_refused() {
    let engine = Engine::start(registry());
    let worker = engine.get_by_id::<Worker>(ActorId::default());
    let error = worker.queue("jobs").push(job("x", "")).await.unwrap_err();
    assert!(error.is("actor", "not_found"), "{error}");
}
