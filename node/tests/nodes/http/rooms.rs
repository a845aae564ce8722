//! Many WebSockets of one actor at the gateway of another node.

use clinch::prelude::*;
use clinch_engine_tests::actors::visited::Room;
use futures_util::future::join_all;
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use crate::common::{PATIENCE, TestCluster};

async fn next(socket: &mut WebSocketStream<TcpStream>) -> String {
    loop {
        let message = tokio::time::timeout(PATIENCE, socket.next())
            .await
            .unwrap()
            .unwrap()
            .unwrap();
        if !message.is_ping() {
            return message.to_string();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn event_takes_one_request_of_a_gateway_for_all_its_sockets() {
    const EVENTS: u64 = 10;
    let mut cluster = TestCluster::prepare(2, Registry::new().actor::<Room>());
    cluster.configs[1].capacity = 0;
    for index in 0..2 {
        cluster.configs[index].cluster.expect_nodes = 1;
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let room = cluster
        .node(0)
        .cluster()
        .get::<Room>("a")
        .with_params(serde_json::json!({ "user": "bob" }));
    let (id, gateway) = (room.resolve().await.unwrap(), cluster.node(1).gateways()[0]);
    let mut sockets = join_all((0..40).map(async |_| {
        let mut upgrade = format!("ws://{gateway}/gateway/{id}/connect")
            .into_client_request()
            .unwrap();
        let protocols = "rivet,rivet_conn_params.%7B%22user%22%3A%22amy%22%7D";
        upgrade
            .headers_mut()
            .insert("sec-websocket-protocol", protocols.parse().unwrap());
        let (mut socket, _) =
            tokio_tungstenite::client_async(upgrade, TcpStream::connect(gateway).await.unwrap())
                .await
                .unwrap();
        for frame in [
            r#"{"body":{"tag":"SubscriptionRequest","val":{"eventName":"said","subscribe":true}}}"#,
            r#"{"body":{"tag":"ActionRequest","val":{"id":1,"name":"log","args":[]}}}"#,
        ] {
            socket.send(frame.into()).await.unwrap();
        }
        for expected in ["Init", "welcome", "ActionResponse"] {
            assert!(next(&mut socket).await.contains(expected));
        }
        socket
    }))
    .await;
    let requests = || cluster.node(1).cluster().router().remote_calls();
    let before = requests();
    for text in (0..EVENTS).map(|number| format!("event {number}")) {
        room.say(text.clone()).await.unwrap();
        for socket in &mut sockets {
            assert!(next(socket).await.contains(&text));
        }
    }
    let requests = requests() - before;
    assert!((EVENTS - 1..2 * EVENTS).contains(&requests), "{requests}");
}
