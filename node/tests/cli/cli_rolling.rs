//! Restarts each node in turn, like an upgrade, while clients call through the other nodes.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::cli_support::{PATIENCE, program, text};
use clinch::cli::actors::Counter;
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch_client::{Client, Cluster, HttpClient};
use clinch_types::NodeId;
use futures_util::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::{WebSocketStream, client_async};

/// How long followers vote for no other node after the last message of their leader. An election cannot end a pause
/// sooner.
const LEASE: Duration = Duration::from_secs(4);
/// Number of callers at each gateway, and number of Rust clients.
const CALLERS: usize = 3;
/// Calls of each caller before, during and after a restart.
const CALLS: u64 = 15;

/// The client of a caller.
enum Door {
    Http(Box<HttpClient>),
    Client(Cluster),
}

impl Door {
    async fn increment(&self, key: &str) -> i64 {
        let answer = match self {
            Self::Http(http) => http
                .call("counter", &[key.into()], "increment", json!([1]))
                .await
                .map(|count| count.as_i64().expect("a count"))
                .map_err(|error| error.to_string()),
            Self::Client(cluster) => {
                let counter = cluster.get::<Counter>(key);
                counter
                    .increment(Some(1))
                    .await
                    .map_err(|error| error.to_string())
            }
        };
        answer.unwrap_or_else(|error| panic!("a call on {key} failed: {error}"))
    }
}

/// The counter that all callers increment during this restart.
fn shared_by(restart: usize) -> String {
    format!("shared-{restart}")
}

/// The load while one node is restarted.
struct Load {
    shared: String,
    stop: Arc<AtomicBool>,
    /// Number of successful calls of each caller.
    answered: Vec<Arc<AtomicU64>>,
    callers: JoinSet<Calls>,
}

/// The results of one caller.
struct Calls {
    longest: Duration,
    /// Returned values of the shared counter.
    shared: Vec<i64>,
}

impl Load {
    fn begin(cluster: &LocalCluster, client: &Client, restarted: NodeId, restart: usize) -> Self {
        let mut load = Self {
            shared: shared_by(restart),
            stop: Arc::default(),
            answered: Vec::new(),
            callers: JoinSet::new(),
        };
        let others = cluster.nodes().into_iter().filter(|node| *node != restarted);
        for node in others {
            for number in 0..CALLERS {
                let http = cluster.http(node).unwrap();
                load.call(
                    Door::Http(Box::new(http)),
                    format!("{restart}-http-{node}-{number}"),
                );
            }
        }
        for number in 0..CALLERS {
            load.call(
                Door::Client(client.cluster().clone()),
                format!("{restart}-rust-{number}"),
            );
        }
        load
    }

    /// Increments the caller's own counter and the shared one in turns. The values of the own counter must have no gap
    /// and no duplicate.
    fn call(&mut self, door: Door, own: String) {
        let (shared, stop, answered) = (
            self.shared.clone(),
            self.stop.clone(),
            Arc::new(AtomicU64::new(0)),
        );
        self.answered.push(answered.clone());
        self.callers.spawn(async move {
            let mut calls = Calls {
                longest: Duration::ZERO,
                shared: Vec::new(),
            };
            for number in 1.. {
                let begun = Instant::now();
                assert_eq!(door.increment(&own).await, number, "{own}");
                let between = Instant::now();
                calls.shared.push(door.increment(&shared).await);
                let ended = Instant::now();
                calls.longest = calls.longest.max(between - begun).max(ended - between);
                answered.store(2 * number.unsigned_abs(), Ordering::Relaxed);
                if stop.load(Ordering::Relaxed) {
                    break;
                }
            }
            calls
        });
    }

    /// Waits until each caller has made this many more successful calls.
    async fn more(&mut self, calls: u64) {
        let counts = || self.answered.iter().map(|count| count.load(Ordering::Relaxed));
        let wanted: Vec<u64> = counts().map(|count| count + calls).collect();
        let deadline = Instant::now() + PATIENCE;
        while counts().zip(&wanted).any(|(count, wanted)| count < *wanted) {
            if let Some(ended) = self.callers.try_join_next() {
                ended.expect("no call fails");
            }
            assert!(Instant::now() < deadline, "calls do not complete any more");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Ends the load. Returns the duration of the longest call, and the number of increments of the shared counter.
    async fn end(self) -> (Duration, i64) {
        self.stop.store(true, Ordering::Relaxed);
        let calls = self.callers.join_all().await;
        let mut values: Vec<i64> = calls.iter().flat_map(|c| c.shared.iter().copied()).collect();
        values.sort_unstable();
        let count = i64::try_from(values.len()).unwrap();
        assert!(
            values.iter().copied().eq(1..=count),
            "a value is duplicated or missing"
        );
        let longest = calls.iter().map(|c| c.longest).max().unwrap();
        (longest, count)
    }
}

/// A WebSocket client that receives the events of a counter through a gateway.
struct Listener(WebSocketStream<TcpStream>);

impl Listener {
    async fn open(gateway: &str, key: &str) -> Self {
        let address = gateway.strip_prefix("http://").unwrap();
        let query = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=";
        let url = format!("ws://{address}/gateway/counter/connect?{query}{key}");
        let mut request = url.into_client_request().unwrap();
        let protocols = "rivet,rivet_encoding.json".parse().unwrap();
        request.headers_mut().insert("sec-websocket-protocol", protocols);
        let stream = TcpStream::connect(address).await.unwrap();
        let (socket, _) = client_async(request, stream).await.unwrap();
        let mut listener = Self(socket);
        assert_eq!(listener.frame().await["tag"], "Init");
        let subscribe = json!({ "eventName": "newCount", "subscribe": true });
        listener.send("SubscriptionRequest", &subscribe).await;
        // Frames are processed in order: after the response to this one, the subscription is active.
        let look = json!({ "id": 1, "name": "getCount", "args": [] });
        listener.send("ActionRequest", &look).await;
        assert_eq!(listener.frame().await["tag"], "ActionResponse");
        listener
    }

    async fn send(&mut self, tag: &str, value: &Value) {
        let frame = json!({ "body": { "tag": tag, "val": value } });
        self.0.send(Message::text(frame.to_string())).await.unwrap();
    }

    async fn frame(&mut self) -> Value {
        loop {
            let next = tokio::time::timeout(PATIENCE, self.0.next()).await;
            match next.expect("a frame in time").expect("it is open").unwrap() {
                Message::Text(text) => {
                    return serde_json::from_str::<Value>(&text).unwrap()["body"].take();
                }
                Message::Close(frame) => panic!("a connection was closed: {frame:?}"),
                _ => {}
            }
        }
    }

    /// Checks that the counts arrive from 1 on, each once and in order, up to the value of `last`.
    async fn hears(mut self, mut last: watch::Receiver<Option<i64>>) {
        let mut heard = 0;
        loop {
            let known = *last.borrow_and_update();
            if known.is_some_and(|last| heard >= last) {
                return;
            }
            let frame = tokio::select! {
                frame = self.frame() => frame,
                changed = last.changed(), if known.is_none() => {
                    changed.expect("the test goes on");
                    continue;
                }
            };
            heard += 1;
            assert_eq!(frame["tag"], "Event", "{frame}");
            assert_eq!(frame["val"]["args"][0], heard, "{frame}");
        }
    }
}

/// Waits until every shard has its preferred owner.
async fn settled(cluster: &LocalCluster) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = cluster.status().await.unwrap();
        let shards = status["shards"].as_array().unwrap();
        if !shards.is_empty() && shards.iter().all(|shard| shard["owner"] == shard["preferred"]) {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "some shards do not have their preferred owner: {status}"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_node_restarts_in_turn_and_no_call_fails_is_lost_or_waits_for_an_election() {
    restart_in_turn(&[program(), program()]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "a check before a release: RELEASED_PROGRAM names the program of the last one"]
async fn rolling_upgrade_and_the_way_back_fail_no_call() {
    let released = PathBuf::from(std::env::var_os("RELEASED_PROGRAM").expect("RELEASED_PROGRAM is set"));
    restart_in_turn(&[&released, program(), &released]).await;
}

/// Waits until a node of this build reports for each node what its program says with `--version`.
async fn shows_releases(cluster: &LocalCluster, at: NodeId, programs: &[&Path]) {
    let version = |program: &&Path| {
        std::process::Command::new(program)
            .arg("--version")
            .output()
            .unwrap()
            .stdout
    };
    let expected: Vec<String> = programs.iter().map(|program| text(&version(program))).collect();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let status = cluster
            .http(at)
            .unwrap()
            .request(http::Method::GET, "/cluster", None)
            .await
            .unwrap();
        let shown = status["nodes"].as_array().unwrap().iter().map(|node| {
            let release = node["release"].as_str().unwrap_or("-");
            let commit = node["commit"].as_str().unwrap_or("unknown");
            format!("clinch {release} (commit {commit})\n")
        });
        if shown.eq(expected.iter().cloned()) {
            return;
        }
        assert!(Instant::now() < deadline, "{expected:?} are not in {status}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Starts three nodes with the first program, and restarts them in turn with each further one.
async fn restart_in_turn(programs: &[&Path]) {
    let dir = tempfile::tempdir().unwrap();
    let installed = dir.path().join("clinch");
    let install = |program: &Path| {
        let _absent = std::fs::remove_file(&installed);
        std::os::unix::fs::symlink(program, &installed).unwrap();
    };
    install(programs[0]);
    let mut running = [programs[0]; 3];
    let lease = LEASE.as_millis();
    let raft = format!(
        "raft.heartbeat-ms = 200\nraft.election-min-ms = {}\nraft.election-max-ms = {lease}",
        lease / 2
    );
    let cluster = LocalCluster::start(LocalOptions {
        settings: toml::from_str(&raft).unwrap(),
        ..LocalOptions::new(dir.path().join("c"), installed.clone())
    })
    .await
    .unwrap();
    cluster.wait_ready(PATIENCE).await.unwrap();
    let client = cluster.client().await.unwrap();
    let mut counts = BTreeMap::new();
    for restart in 0..3 * (programs.len() - 1) {
        let (node, next) = (cluster.nodes()[restart % 3], programs[1 + restart / 3]);
        install(next);
        running[restart % 3] = next;
        settled(&cluster).await;
        let (last, heard) = watch::channel(None);
        let mut listeners = JoinSet::new();
        for (at, gateway) in cluster.gateways() {
            if at != node {
                let listener = Listener::open(&gateway, &shared_by(restart)).await;
                listeners.spawn(listener.hears(heard.clone()));
            }
        }
        let mut load = Load::begin(&cluster, &client, node, restart);
        load.more(CALLS).await;
        let asked = Instant::now();
        cluster.stop(node).await.unwrap();
        let stopped = asked.elapsed();
        let status = cluster.exited(node).await.unwrap();
        assert!(status.success(), "node {node} ended with {status}");
        load.more(CALLS).await;
        cluster.restart(node).unwrap();
        cluster.wait_node_ready(node, PATIENCE).await.unwrap();
        settled(&cluster).await;
        load.more(CALLS).await;
        let (longest, count) = load.end().await;
        eprintln!(
            "node {node}: stopped within {stopped:?}; of {count} calls and as many, the longest took {longest:?}"
        );
        assert!(longest < LEASE, "a call took {longest:?}");
        let log = std::fs::read_to_string(cluster.log(node)).unwrap();
        assert!(log.contains("all shards are handed over"), "{log}");
        if next == program() {
            shows_releases(&cluster, node, &running).await;
        }
        last.send_replace(Some(count));
        listeners.join_all().await;
        counts.insert(shared_by(restart), count);
    }
    for (key, count) in counts {
        for node in cluster.nodes() {
            let http = cluster.http(node).unwrap();
            let found = http
                .call("counter", std::slice::from_ref(&key), "getCount", json!([]))
                .await
                .unwrap();
            assert_eq!(found, count, "{key} at node {node}");
        }
    }
    cluster.stop_all().await;
}
