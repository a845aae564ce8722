//! The end of connections and actors: pending events arrive, or the client learns that some are missing.

use crate::common::{PATIENCE, TestCluster, eventually, gate};
use clinch::prelude::*;
use clinch_engine_tests::socket::{Socket, target};
use serde::{Deserialize, Serialize};

/// Receives messages that other actors send at their destruction.
#[derive(Default, Serialize, Deserialize)]
struct Notary {
    wills: Vec<String>,
}

#[clinch::actor(name = "notary")]
impl Notary {
    #[action]
    fn take(&mut self, will: String) {
        self.wills.push(will);
    }

    #[action]
    fn wills(&self) -> Vec<String> {
        self.wills.clone()
    }
}

#[derive(Event)]
struct Said(String);

#[derive(Default, Serialize, Deserialize)]
struct Hall {
    said: u32,
}

#[clinch::actor(name = "hall", events(Said), disconnect_timeout = "60s")]
impl Hall {
    #[hook]
    async fn on_disconnect(&mut self, c: &Ctx<Self>) {
        if c.key().to_string() == "held" {
            gate("on_disconnect")
                .acquire()
                .await
                .expect("gates stay open")
                .forget();
        }
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.broadcast(Said("farewell".into()));
        c.get::<Notary>("n").take(c.key().to_string()).send()
    }

    #[action]
    fn say(&mut self, c: &Ctx<Self>, text: String) {
        self.said += 1;
        c.broadcast(Said(text));
    }

    #[action]
    async fn hold(&mut self) {
        gate("hold").acquire().await.expect("gates stay open").forget();
    }

    #[action]
    fn close(&mut self, c: &Ctx<Self>, id: String) {
        for conn in c.conns() {
            if conn.id().to_string() == id {
                conn.disconnect("closing time");
            }
        }
    }

    #[action]
    fn whisper(&mut self, c: &Ctx<Self>, id: String) {
        let conn = c.conns().into_iter().find(|conn| conn.id().to_string() == id);
        conn.expect("it is open").send(Said("x".repeat(1000 << 10)));
    }

    #[action]
    fn end(&mut self, c: &Ctx<Self>) {
        c.destroy();
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Hall>().actor::<Notary>()
}

async fn told(socket: &mut Socket, count: usize) -> Vec<String> {
    let told = tokio::time::timeout(PATIENCE, socket.take(count)).await;
    told.expect("the events")
}

#[tokio::test(flavor = "multi_thread")]
async fn on_destroy_messages_and_events_arrive() {
    let cluster = TestCluster::start(1, registry()).await;
    let mut amy = Socket::open(cluster.node(0).cluster(), &target("hall", "a"), "amy")
        .await
        .unwrap();
    amy.subscribe("said").await.unwrap();
    let client = cluster.node(0).cluster();
    client.get::<Hall>("a").end().await.unwrap();
    assert_eq!(told(&mut amy, 2).await, ["said:farewell", "close:1000:"]);
    eventually("the will has arrived", || async {
        client.get::<Notary>("n").wills().await.expect("the wills") == ["a"]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handle_does_not_destroy_a_typescript_actor() {
    let cluster = TestCluster::start(1, registry()).await;
    let counter = cluster.node(0).cluster().hosted("counter", "a");
    let error = counter.destroy().await.unwrap_err();
    assert!(error.message().contains("`onDestroy`"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_events_of_a_destroyed_actor_arrive_when_the_owner_goes() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let hall = target("hall", "a");
    let (_, owner) = cluster.owner(0, &hall).expect("an owner");
    let gateway = (owner + 1) % 3;
    let mut amy = Socket::open(cluster.node(gateway).cluster(), &hall, "amy")
        .await
        .unwrap();
    amy.subscribe("said").await.unwrap();
    let halls = cluster.node(gateway).cluster().get::<Hall>("a");
    halls.say("one".into()).await.unwrap();
    halls.end().await.unwrap();
    cluster.stop_node(owner).await;
    let all = ["said:one", "said:farewell", "close:1000:"];
    assert_eq!(told(&mut amy, 3).await, all);
}

#[tokio::test(flavor = "multi_thread")]
async fn g8_a_closing_connection_hears_all_or_nothing_when_its_owner_goes_during_on_disconnect() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let hall = target("hall", "held");
    let (_, owner) = cluster.owner(0, &hall).expect("an owner");
    let gateway = (owner + 1) % 3;
    let mut amy = Socket::open(cluster.node(gateway).cluster(), &hall, "amy")
        .await
        .unwrap();
    amy.subscribe("said").await.unwrap();
    let bob = Socket::open(cluster.node(gateway).cluster(), &hall, "bob")
        .await
        .unwrap();
    bob.subscribe("said").await.unwrap();
    let halls = cluster.node(gateway).cluster().get::<Hall>("held");
    let text = "x".repeat(1000 << 10);
    for _ in 0..3 {
        halls.say(text.clone()).await.unwrap();
    }
    let leaver = amy.conn.to_string();
    let mut others = Vec::new();
    for _ in 0..12 {
        let other = Socket::open(cluster.node(gateway).cluster(), &hall, "bob")
            .await
            .unwrap();
        other.subscribe("said").await.unwrap();
        others.push(other);
    }
    // Between the close and its hook, more events are sent than the store keeps, and fewer than any connection may lag.
    let says = others
        .iter()
        .cycle()
        .take(36)
        .map(|other| halls.whisper(other.conn.to_string()).into_future());
    let mut calls = std::pin::pin!(async {
        tokio::join!(
            halls.hold().into_future(),
            halls.close(leaver).into_future(),
            futures_util::future::join_all(says)
        )
    });
    tokio::select! {
        biased;
        _ = &mut calls => unreachable!("the actor is blocked"),
        // The subscription follows the calls and does not wait for a turn: after its response, all calls are in the
        // queue.
        listens = bob.subscribe("more") => drop(listens.unwrap()),
    }
    gate("hold").add_permits(1);
    let (held, closed, said) = calls.await;
    held.and(closed).unwrap();
    said.into_iter().for_each(|said| said.unwrap());
    drop(bob);
    cluster.stop_node(owner).await;
    assert_eq!(told(&mut amy, 1).await, ["close:1012:events may have been lost"]);
    gate("on_disconnect").add_permits(10);
}
