//! The exact limits of an actor's state, queue, requests and connections. The errors name the value and the limit.

use clinch::Body;
use clinch::http::{Request, Response};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually, gate, ran, request_for, runs};
use clinch_types::{
    CallError, CallOp, CallRequest, ConnId, ConnKind, Key, RequestId, SessionId, Target, limits,
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Default, Serialize, Deserialize)]
struct Small {
    text: String,
}

#[clinch::actor(name = "small", state_max = "1KiB", queue_max = 2)]
impl Small {
    #[hook]
    fn conn_state() -> String {
        String::new()
    }

    #[hook]
    fn on_request(&mut self, request: Request<bytes::Bytes>) -> Response<String> {
        Response::new(request.body().len().to_string())
    }

    #[action]
    fn set(&mut self, len: usize) {
        self.text = "x".repeat(len);
    }

    #[action]
    fn len(&self) -> usize {
        self.text.len()
    }

    #[action]
    async fn hold(&mut self, c: &Ctx<Self>) {
        ran(&c.key().to_string());
        gate("small")
            .acquire()
            .await
            .expect("gates are never closed")
            .forget();
    }

    #[action]
    fn mark(&mut self, c: &Ctx<Self>, len: usize) -> Result<()> {
        c.conn()?.set_state(&"x".repeat(len))
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Open {}

#[clinch::actor(name = "open")]
impl Open {}

fn start() -> Engine {
    Engine::start(Registry::new().actor::<Small>().actor::<Open>())
}

fn names(error: &Error, group: &str, code: &str, numbers: [usize; 2]) {
    assert!(error.is(group, code), "{error}");
    for number in numbers {
        assert!(
            error.message().contains(&number.to_string()),
            "{number} is not in: {error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn state_size_limit_is_exact_and_rolls_the_turn_back() {
    let engine = start();
    let small = engine.get::<Small>("state");
    let encoded = |len: usize| {
        let text = "x".repeat(len);
        clinch::encode(&Small { text }).expect("a state").len()
    };
    let fits = (900..1024)
        .rev()
        .find(|len| encoded(*len) == 1024)
        .expect("a length that fits");
    small.set(fits).await.unwrap();
    let error = small.set(fits + 1).await.unwrap_err();
    names(&error, "actor", "state_too_large", [1025, 1024]);
    assert_eq!(small.len().await.unwrap(), fits);
}

#[tokio::test(start_paused = true)]
async fn waiting_calls_limit_refuses_one_more() {
    let engine = start();
    let small = engine.get::<Small>("queue");
    let call = || {
        let small = small.clone();
        tokio::spawn(async move { small.hold().await })
    };
    let first = call();
    eventually("the first one runs", || async { runs("queue") == 1 }).await;
    let waiting = [call(), call()];
    let refused = async || {
        small
            .hold()
            .timeout(Duration::from_millis(300))
            .await
            .unwrap_err()
    };
    eventually("the queue is full", || async {
        let error = refused().await;
        error.is("actor", "overloaded") && error.message().contains('2')
    })
    .await;
    gate("small").add_permits(100);
    first.await.unwrap().unwrap();
    for call in waiting {
        call.await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn connection_state_is_bounded_and_a_turn_without_a_connection_gets_an_error() {
    let engine = start();
    let small = engine.get::<Small>("conn");
    let conn = small.connect().await.unwrap();
    let head = clinch::encode(&"x".repeat(60_000)).unwrap().len() - 60_000;
    let max = limits::CONN_STATE_MAX;
    conn.mark(max - head).await.unwrap();
    let error = conn.mark(max - head + 1).await.unwrap_err();
    names(&error, "actor", "state_too_large", [max + 1, max]);
    let error = small.mark(1).await.unwrap_err();
    assert!(error.is("actor", "no_connection"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn body_read_whole_has_its_own_limit() {
    let engine = start();
    let ask = async |len: usize| {
        let pieces = (0..len)
            .step_by(1 << 16)
            .map(move |at| Ok::<_, Error>(vec![7; (len - at).min(1 << 16)]));
        let body = Body::from_stream(futures_util::stream::iter(pieces));
        let request = Request::put("/").body(body).expect("a sound request");
        engine.get::<Small>("body").fetch(request).await
    };
    let max = limits::HTTP_WHOLE_MAX;
    ask(max).await.unwrap();
    let error = ask(max + 1).await.unwrap_err();
    names(&error, "guard", "request_body_too_large", [max + 1, max]);
}

#[tokio::test(start_paused = true)]
async fn connection_limit_refuses_one_more() {
    let engine = start();
    let open = async |number: u64| {
        let (session, seq) = (SessionId(2), number);
        let request = CallRequest {
            target: Target::Key {
                namespace: "default".into(),
                name: "open".into(),
                key: Key::new(["many"]).expect("a short key"),
                create: Some(Default::default()),
            },
            op: CallOp::Connect {
                conn: ConnId(number.into()),
                kind: ConnKind::Events,
                path: String::new(),
            },
            ..request_for("many", "", (), RequestId { session, seq })
        };
        engine.request(&request).await
    };
    let max = limits::CONNS_MAX;
    for number in 1..=max as u64 {
        open(number).await.unwrap();
    }
    // The owner first checks whether all their gateways are alive.
    assert!(matches!(
        open(max as u64 + 1).await,
        Err(CallError::Overloaded { .. })
    ));
    tokio::time::sleep(std::time::Duration::from_millis(600)).await;
    match open(max as u64 + 1).await.unwrap_err() {
        CallError::Failed(error) => names(&error.into(), "actor", "too_many_connections", [max, max]),
        other => panic!("{other:?}"),
    }
}
