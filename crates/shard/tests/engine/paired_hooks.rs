//! `on_disconnect` in an actor whose only hook for an arrival is `on_websocket`.

use clinch::{Caller, OutgoingCall};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{Socket, outgoing, target};
use clinch_engine_tests::{Engine, eventually};
use clinch_types::{CallOp, ConnKind, HttpBody, HttpRequest};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Foyer {
    online: i64,
}

#[clinch::actor(name = "foyer")]
impl Foyer {
    #[hook]
    fn on_websocket(&mut self, _conn: &Conn<Self>) {
        self.online += 1;
    }

    #[hook]
    fn on_disconnect(&mut self, _conn: &Conn<Self>) {
        self.online -= 1;
    }

    #[hook]
    fn on_request(
        &mut self,
        _request: clinch::http::Request<bytes::Bytes>,
    ) -> Result<clinch::http::Response<String>> {
        Ok(clinch::http::Response::new(self.online.to_string()))
    }

    #[action]
    fn present(&self) -> i64 {
        self.online
    }
}

#[tokio::test(start_paused = true)]
async fn http_call_is_no_departure_for_an_actor_that_counts_websockets() {
    let engine = Engine::start(Registry::new().actor::<Foyer>());
    let (address, foyer) = (target("foyer", "a"), engine.get::<Foyer>("a"));
    let socket = Socket::open_with(&engine, &address, None, ConnKind::Raw, Vec::new())
        .await
        .unwrap();
    let action = CallOp::Action {
        name: "present".into(),
        args: vec![0x80],
    };
    let page = CallOp::Http(Box::new(HttpRequest {
        method: "GET".into(),
        uri: "/".into(),
        body: HttpBody::Whole(Vec::new()),
    }));
    for op in [action, page] {
        let call = OutgoingCall {
            client: Some(Box::default()),
            ..outgoing(address.clone(), op)
        };
        engine.call(call).await.unwrap();
        assert_eq!(foyer.present().await.unwrap(), 1);
    }
    socket.leave().await;
    eventually("the socket has left", || async {
        foyer.present().await.unwrap() == 0
    })
    .await;
}
