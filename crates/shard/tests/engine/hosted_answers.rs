//! The answer of a hosted actor leaves before its record is written, and retries still get it.

use std::time::Duration;

use clinch::{RawHandle, Spec, reply};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::target;
use clinch_types::{CallOp, CallRequest, Dedup, RequestId, SessionId, hosted};
use serde::{Deserialize, Serialize};

/// With this padding, a call fails after its commit.
const THROWS: usize = 1;

/// As a storage actor, it commits once before it answers a call. The answer counts the runs.
#[derive(Default, Serialize, Deserialize)]
struct Marker(u32);

impl Actor for Marker {
    const NAME: &'static str = "marker";
    type Handle = RawHandle;
    type Vars = ();
    type ConnState = ();

    fn spec() -> Spec<Self> {
        Spec::<Self>::from_default()
            .interleaved(hosted::CALL, |c, mut args| {
                Box::pin(async move {
                    let padding: usize = args.take("padding")?;
                    let runs = c.update(|marker| {
                        marker.0 += 1;
                        marker.0
                    });
                    let runs = runs.await?;
                    match padding {
                        THROWS => Err(Error::user("thrown", format!("in run {runs}"))),
                        _ => reply(&(runs, "x".repeat(padding))),
                    }
                })
            })
            .repeatable()
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Marker>()
}

fn request(seq: u64, dedup: Dedup, padding: usize) -> CallRequest {
    let op = CallOp::Action {
        name: hosted::CALL.to_owned(),
        args: clinch::encode(&(padding,)).unwrap(),
    };
    let session = SessionId(77);
    CallRequest {
        id: RequestId { session, seq },
        dedup,
        ..CallRequest::new(target("marker", "a"), op)
    }
}

/// A request that acknowledges no answer.
fn plain(seq: u64) -> CallRequest {
    request(seq, Dedup::Session { acked_below: 1 }, 0)
}

/// The runs in the answer, and the batches that were committed before it.
async fn ask(engine: &Engine, request: &CallRequest) -> (u32, usize) {
    let before = engine.committed().0;
    let output = engine.request(request).await.unwrap().output;
    let (runs, _): (u32, String) = clinch::decode("the answer", &output).unwrap();
    (runs, engine.committed().0 - before)
}

async fn start() -> Engine {
    let engine = Engine::start(registry());
    assert_eq!(ask(&engine, &plain(1)).await.0, 1);
    engine
}

#[tokio::test(start_paused = true)]
async fn hosted_call_needs_one_commit_and_its_retry_none() {
    let engine = start().await;
    for seq in 2..5 {
        assert_eq!(ask(&engine, &plain(seq)).await, (seq as u32, 1));
        assert_eq!(ask(&engine, &plain(seq)).await, (seq as u32, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn hosted_answer_is_stored_by_the_next_batch_by_a_tick_and_by_a_stop() {
    let engine = start().await;
    assert_eq!(ask(&engine, &plain(2)).await.0, 2);
    engine.take_over_again();
    assert_eq!(ask(&engine, &plain(1)).await.0, 1);

    assert_eq!(ask(&engine, &plain(3)).await.0, 3);
    tokio::time::sleep(Duration::from_secs(1)).await;
    engine.take_over_again();
    assert_eq!(ask(&engine, &plain(3)).await.0, 3);

    assert_eq!(ask(&engine, &plain(4)).await.0, 4);
    engine.restart(registry()).await;
    assert_eq!(ask(&engine, &plain(4)).await.0, 4);
}

#[tokio::test(start_paused = true)]
async fn hosted_call_that_has_failed_does_not_run_again() {
    let engine = start().await;
    let request = request(2, Dedup::Session { acked_below: 1 }, THROWS);
    for is_new_owner in [false, false, true] {
        if is_new_owner {
            engine.take_over_again();
        }
        let error = engine.request(&request).await.unwrap_err();
        assert_eq!(error.into_actor_error().message, "in run 2");
    }
}

#[tokio::test(start_paused = true)]
async fn hosted_answer_that_was_acknowledged_leaves_a_floor() {
    let engine = start().await;
    let next = request(2, Dedup::Session { acked_below: 2 }, 0);
    assert_eq!(ask(&engine, &next).await, (2, 1));
    engine.take_over_again();
    let late = engine.request(&plain(1)).await.unwrap_err();
    assert_eq!(late.into_actor_error().code, "request_settled");
}

#[tokio::test(start_paused = true)]
async fn hosted_answer_waits_for_its_record_if_it_is_large_or_promised_to_a_repetition() {
    for request in [
        request(2, Dedup::Session { acked_below: 1 }, 300 << 10),
        request(2, Dedup::UncertainRetry, 0),
        request(2, Dedup::STANDALONE, 0),
        request(2, Dedup::Send, 0),
    ] {
        let engine = start().await;
        assert_eq!(ask(&engine, &request).await, (2, 2), "{:?}", request.dedup);
    }
}
