//! A gateway in another region, behind a long link. The shards are in the first region.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use clinch::http::{Request, Response};
use clinch::prelude::*;
use clinch::{Body, Cluster};
use clinch_types::{RegionId, limits};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::common::{Counter, HttpRequest, TestCluster, eventually, fetch, http};

/// Bytes of one upload.
const UPLOAD: usize = 16 << 20;
/// The window of a stream inside a region, in bytes.
const NEAR_WINDOW: usize = 256 << 10;
/// A delayed link has its round trip on average. A single packet can leave 1.4 ms early, in each direction.
const EARLY_MAX: Duration = Duration::from_micros(2 * 1400);

#[derive(Default, Serialize, Deserialize)]
struct Sink;

#[clinch::actor(name = "sink", request_body_max = "20MiB")]
impl Sink {
    #[hook]
    async fn on_request(&mut self, request: Request<Body>) -> Result<Response<Body>> {
        let all = request.into_body().whole(limits::HTTP_BODY_MAX).await?;
        Ok(Response::new(all.len().to_string().into()))
    }
}

/// Uploads of which an actor has read more than a near window, and whether the actors may read on.
static PAST_NEAR_WINDOW: AtomicUsize = AtomicUsize::new(0);
static READ_ON: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(0);

#[derive(Default, Serialize, Deserialize)]
struct SlowSink;

#[clinch::actor(name = "slowSink", request_body_max = "20MiB")]
impl SlowSink {
    #[hook]
    async fn on_request(&mut self, request: Request<Body>) -> Result<Response<Body>> {
        let (mut body, mut read) = (request.into_body(), 0);
        while read <= NEAR_WINDOW {
            read += body.next().await.expect("the body is longer")?.len();
        }
        PAST_NEAR_WINDOW.fetch_add(1, Ordering::Relaxed);
        let _closed = READ_ON.acquire().await;
        read += body.whole(limits::HTTP_BODY_MAX).await?.len();
        Ok(Response::new(read.to_string().into()))
    }
}

/// Each node is in a region of its own, at least at this round trip from the others. Node 1 has all shards.
async fn regions(nodes: u64, round_trip: Duration) -> TestCluster {
    let registry = Registry::new()
        .actor::<Counter>()
        .actor::<Sink>()
        .actor::<SlowSink>();
    let mut cluster = TestCluster::prepare(nodes, registry);
    cluster.round_trip = round_trip + EARLY_MAX;
    for config in &mut cluster.configs {
        config.cluster.expect_nodes = 1;
        config.region = RegionId(config.node.0 as u16 - 1);
    }
    for index in 0..cluster.configs.len() {
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    cluster
}

/// Waits until calls after pauses take less than two round trips each. On a busy machine, single calls take longer.
async fn calls_take_one_round_trip(far: &Cluster, round_trip: Duration) {
    let counter = far.get::<Counter>("far");
    eventually("each of six calls takes one round trip", || async {
        for _ in 0..6 {
            // The link must be idle.
            tokio::time::sleep(round_trip).await;
            let begun = Instant::now();
            counter.increment(1).await.expect("no call fails");
            let took = begun.elapsed();
            assert!(took >= round_trip, "{took:?} is less than the round trip");
            if took >= round_trip * 2 {
                return false;
            }
        }
        true
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_at_80_ms_calls_in_one_round_trip_and_uploads_through_large_windows() {
    let round_trip = Duration::from_millis(80);
    let cluster = regions(2, round_trip).await;
    calls_take_one_round_trip(cluster.node(1).cluster(), round_trip).await;
    let path = "/gateway/sink/request/x?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=r&rvt-key=s";
    let gateway = cluster.node(1).gateways()[0];
    // With a small window, each of them would take a round trip.
    let small = round_trip * (UPLOAD / NEAR_WINDOW) as u32;
    eventually("an upload is faster than small windows allow", || async {
        let request = HttpRequest::new("PUT", path).body(vec![b'x'; UPLOAD]);
        let begun = Instant::now();
        assert_eq!(fetch(gateway, request).await, (200, UPLOAD.to_string()));
        begun.elapsed() < small
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_at_300_ms_calls_in_one_round_trip_after_a_pause() {
    let round_trip = Duration::from_millis(300);
    let cluster = regions(2, round_trip).await;
    calls_take_one_round_trip(cluster.node(1).cluster(), round_trip).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn uploads_to_another_region_wait_while_256_mib_may_be_unread() {
    const BYTES: usize = 300 << 10;
    let cluster = regions(2, Duration::from_millis(2)).await;
    let gateway = cluster.node(1).gateways()[0];
    // A body without a length counts as 8 MiB.
    let uploads = (0..36).map(|key| async move {
        let head = format!(
            "PUT /gateway/slowSink/request/x?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=r&rvt-key={key} HTTP/1.1\r\n\
             host: localhost\r\ntransfer-encoding: chunked\r\nconnection: close\r\n\r\n{BYTES:x}\r\n"
        );
        let request = [head.as_bytes(), &vec![b'x'; BYTES], b"\r\n0\r\n\r\n"].concat();
        assert_eq!(http(gateway, &request).await, (200, BYTES.to_string()));
    });
    let watched = async {
        let passed = || PAST_NEAR_WINDOW.load(Ordering::Relaxed);
        eventually("32 uploads have room", || async { passed() >= 32 }).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        assert_eq!(passed(), 32);
        READ_ON.close();
    };
    tokio::join!(futures_util::future::join_all(uploads), watched);
}
