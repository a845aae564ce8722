//! A node of the first release becomes three, five, and three again. Meanwhile its actors are called, a connection hears all events,
//! and schedules fire once.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::prelude::*;
use clinch::{CertBundle, Client, ClientConfig, PeerId};
use serde::{Deserialize, Serialize};

use crate::cli_support::machines::Machines;
use crate::cli_support::{PATIENCE, stdout_of, wait_until};

const ELSEWHERE: &str = "the actors run in the nodes";
const REMINDERS: u64 = 40;

/// The example actors of the program, as their callers see them.
#[derive(Default, Serialize, Deserialize)]
struct Counter;

#[clinch::actor(name = "counter")]
impl Counter {
    #[action]
    fn increment(&mut self, _by: i64) -> i64 {
        unreachable!("{ELSEWHERE}")
    }
}

#[derive(Default, Serialize, Deserialize)]
struct ChatRoom;

#[derive(Debug, Serialize, Deserialize)]
struct Said {
    from: String,
    text: u64,
}

#[derive(Debug, Event)]
#[event(name = "newMessage")]
struct NewMessage(Said);

#[clinch::actor(name = "chatRoom", events(NewMessage))]
impl ChatRoom {
    #[action]
    fn send_message(&mut self, _text: u64) -> Said {
        unreachable!("{ELSEWHERE}")
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Reminder;

#[derive(Debug, Serialize, Deserialize)]
struct Fired {
    message: u64,
}

#[clinch::actor(name = "reminder")]
impl Reminder {
    #[action]
    fn after(&mut self, _ms: u64, _message: u64) {
        unreachable!("{ELSEWHERE}")
    }

    #[action]
    fn fired(&self) -> Vec<Fired> {
        unreachable!("{ELSEWHERE}")
    }
}

/// Increments the counters of the data directory one after the other. Returns their values.
async fn count(client: Cluster, is_over: Arc<AtomicBool>) -> Vec<i64> {
    let mut counts: Vec<i64> = (1..=20).map(|number| 2 * number).collect();
    while !is_over.load(Ordering::Relaxed) {
        for (number, count) in counts.iter_mut().enumerate() {
            *count += 1;
            let counter = client.get::<Counter>(format!("c{number}"));
            assert_eq!(counter.increment(1).await.expect("no call fails"), *count);
        }
    }
    counts
}

/// Sends messages over one connection, and receives each of them as an event. Returns their number.
async fn talk(client: Cluster, is_over: Arc<AtomicBool>) -> u64 {
    let room = client.get::<ChatRoom>("growing").connect().await;
    let room = room.expect("a connection");
    let mut messages = room.on::<NewMessage>().await.expect("a subscription");
    let mut number = 0;
    while !is_over.load(Ordering::Relaxed) {
        room.send_message(number).await.expect("no call fails");
        let heard = tokio::time::timeout(PATIENCE, messages.next()).await;
        let NewMessage(heard) = heard
            .expect("an event")
            .expect("an open connection")
            .expect("a message");
        assert_eq!(heard.text, number);
        number += 1;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    number
}

#[test]
#[ignore = "a soak"]
fn a_node_of_the_first_release_becomes_three_and_five_and_three_again_under_load() {
    let dir = tempfile::tempdir().unwrap();
    let machines = Machines::prepare(dir.path());
    let packed = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/first.tar.gz");
    let tar = Command::new("tar")
        .arg("-xzf")
        .arg(packed)
        .arg("-C")
        .arg(dir.path())
        .status();
    assert!(tar.unwrap().success());
    std::fs::rename(dir.path().join("data"), dir.path().join("data-1")).unwrap();
    let _first = machines.start(1);
    machines.wait_for_copies(1, &[1]);

    let certs = dir.path().join("certs");
    stdout_of(&[
        "cert",
        "issue",
        "--dir",
        certs.to_str().unwrap(),
        "--client",
        "test",
    ]);
    let identity = CertBundle::load(&certs, &PeerId::Client("test".into())).unwrap();
    let seeds = vec![machines.nodes.address(1)];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = runtime
        .block_on(Client::connect(ClientConfig::new(identity, seeds)))
        .unwrap();
    let client = client.cluster().clone();
    let reminder = client.get::<Reminder>("growing");
    for number in 0..REMINDERS {
        runtime
            .block_on(reminder.after(number * 1000, number).into_future())
            .unwrap();
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let counting = runtime.spawn(count(client.clone(), is_over.clone()));
    let talking = runtime.spawn(talk(client.clone(), is_over.clone()));

    let _others = [2, 3].map(|node| machines.start(node));
    machines.wait_for_copies(1, &[1, 2, 3]);
    let mut spare = [4, 5].map(|node| machines.start(node));
    wait_until("each of five nodes has its share", || {
        let cluster = machines.cluster(1)?;
        let replicas = cluster["nodes"]
            .as_array()?
            .iter()
            .map(|node| node["replicas"].as_u64());
        let replicas = replicas.collect::<Option<Vec<u64>>>()?;
        let is_even = replicas.len() == 5 && replicas.iter().max()? - replicas.iter().min()? <= 1;
        let shards = cluster["shards"].as_array()?;
        let is_done = shards.iter().all(|shard| shard["voters"] == shard["replicas"]);
        (is_even && is_done).then_some(())
    });
    let gateway = machines.gateway(1);
    for (node, process) in ["4", "5"].into_iter().zip(&mut spare) {
        stdout_of(&["drain", node, "--gateway", &gateway]);
        stdout_of(&["remove", node, "--gateway", &gateway]);
        process.wait();
    }
    machines.wait_for_copies(1, &[1, 2, 3]);

    let fired = wait_until("all reminders have fired", || {
        let fired = runtime.block_on(reminder.fired().into_future()).unwrap();
        (fired.len() as u64 >= REMINDERS).then_some(fired)
    });
    let fired: Vec<u64> = fired.iter().map(|fired| fired.message).collect();
    assert_eq!(
        fired,
        (0..REMINDERS).collect::<Vec<_>>(),
        "each once and in order"
    );
    is_over.store(true, Ordering::Relaxed);
    let counts = runtime.block_on(counting).expect("no increment is missing");
    assert!(counts[0] > 10, "{counts:?}");
    assert!(runtime.block_on(talking).expect("no event is missing") > 10);
}
