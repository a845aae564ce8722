//! Bursts of messages on a raw WebSocket, at the gateway of another node.

use clinch::Frame;
use clinch::prelude::*;
use futures_util::{SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

use crate::common::{PATIENCE, TestCluster};

const LARGE: usize = 200 << 10;

#[derive(Default, Serialize, Deserialize)]
struct Tape(u32);

#[clinch::actor(name = "tape")]
impl Tape {
    #[hook]
    fn on_message(&mut self, conn: &Conn<Self>, frame: Frame) -> Result<()> {
        self.0 += 1;
        match frame {
            Frame::Text(text) if text == "fail" => return Err(Error::user("bad", "no")),
            Frame::Text(text) => conn.send_text(format!("{} {text}", self.0)),
            Frame::Binary(_) => conn.send_binary(vec![0_u8; LARGE]),
        }
        Ok(())
    }

    #[action]
    fn count(&self) -> u32 {
        self.0
    }
}

async fn next(socket: &mut WebSocketStream<TcpStream>) -> Message {
    loop {
        let message = tokio::time::timeout(PATIENCE, socket.next()).await;
        let message = message.unwrap().unwrap().unwrap();
        if !message.is_ping() {
            return message;
        }
    }
}

async fn burst(socket: &mut WebSocketStream<TcpStream>, messages: Vec<Message>) {
    for message in messages {
        socket.feed(message).await.unwrap();
    }
    socket.flush().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_shares_requests_keeps_its_order_and_ends_at_a_failure() {
    let mut cluster = TestCluster::prepare(2, Registry::new().actor::<Tape>());
    cluster.configs[1].capacity = 0;
    for index in 0..2 {
        cluster.configs[index].cluster.expect_nodes = 1;
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    let tape = cluster.node(0).cluster().get::<Tape>("a");
    let (id, gateway) = (tape.resolve().await.unwrap(), cluster.node(1).gateways()[0]);
    let (url, stream) = (
        format!("ws://{gateway}/gateway/{id}/websocket/x"),
        TcpStream::connect(gateway).await.unwrap(),
    );
    let (mut socket, _) = tokio_tungstenite::client_async(url, stream).await.unwrap();

    let requests = || cluster.node(1).cluster().router().remote_calls();
    let before = requests();
    burst(
        &mut socket,
        Vec::from_iter((1..=600).map(|number: u32| Message::text(number.to_string()))),
    )
    .await;
    for number in 1..=600 {
        assert_eq!(next(&mut socket).await.to_string(), format!("{number} {number}"));
    }
    // Most of them are polls, one for each commit.
    let requests = requests() - before;
    assert!(requests < 300, "{requests}");

    // More than may wait for a client.
    burst(&mut socket, vec![Message::binary(vec![1_u8]); 30]).await;
    for _ in 0..30 {
        assert_eq!(next(&mut socket).await.len(), LARGE);
    }

    // The answers before a failure need several polls, and all precede the close.
    let mut messages = vec![Message::binary(vec![1_u8]); 4];
    messages.extend(["before", "fail", "after"].map(Message::text));
    burst(&mut socket, messages).await;
    for _ in 0..4 {
        assert_eq!(next(&mut socket).await.len(), LARGE);
    }
    assert_eq!(next(&mut socket).await.to_string(), "635 before");
    let Message::Close(Some(frame)) = next(&mut socket).await else {
        panic!("the failure must end the connection");
    };
    assert!(frame.reason.starts_with("user.bad"), "{}", frame.reason);
    assert_eq!(tape.count().await.unwrap(), 635);
}
