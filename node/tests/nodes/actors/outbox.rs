//! One-way messages between actors: they are sent if and only if their turn commits, and arrive exactly once and in
//! order, even after failures.

use crate::common::{TestCluster, eventually};
use clinch::prelude::*;
use clinch_engine_tests::actors::post::{Inbox, Sender};
use clinch_types::{Key, Target};

fn registry() -> Registry {
    Registry::new().actor::<Inbox>().actor::<Sender>()
}

fn target(name: &str, key: &str) -> Target {
    Target::Key {
        namespace: "default".into(),
        name: name.into(),
        key: Key::new([key]).expect("a short key"),
        create: None,
    }
}

/// Keys of a sender and an inbox whose shards have different owners.
fn apart(cluster: &TestCluster) -> (String, usize, String, usize) {
    let owner = |name, key: &str| {
        let (_, owner) = cluster
            .owner(0, &target(name, key))
            .expect("every shard has an owner");
        owner
    };
    let from = "mover".to_owned();
    let source = owner("sender", &from);
    let to = (0..)
        .map(|n| format!("inbox-{n}"))
        .find(|key| owner("inbox", key) != source);
    let to = to.expect("some key has another owner");
    let target = owner("inbox", &to);
    (from, source, to, target)
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_sends_arrive_exactly_once_while_the_owners_of_both_ends_change() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    eventually("the routes name every owner", || async {
        let routes = cluster.node(0).cluster().router().routes();
        routes.shards.values().all(|shard| shard.owner.is_some())
    })
    .await;
    let (from, source, to, destination) = apart(&cluster);
    let asked = 3 - source - destination;
    let handle = cluster.node(asked).cluster().clone();
    let (sender, inbox) = (
        handle.get::<Sender>(from.as_str()),
        handle.get::<Inbox>(to.as_str()),
    );
    for round in 0..20 {
        sender.send(to.clone(), 10).await.unwrap();
        match round {
            5 => cluster.stop_node(destination).await,
            12 => {
                cluster.start_node(destination).await;
                cluster.ready().await;
                cluster.stop_node(source).await;
            }
            _ => {}
        }
    }
    eventually("all have arrived", || async {
        inbox.got().await.unwrap().len() >= 200
    })
    .await;
    // Duplicates would have time to arrive now. When the last message arrives in order, there are no more of them.
    sender.send(to.clone(), 1).await.unwrap();
    eventually("the last one", || async {
        inbox.got().await.unwrap().contains(&201)
    })
    .await;
    assert_eq!(inbox.got().await.unwrap(), (1..=201).collect::<Vec<_>>());
}
