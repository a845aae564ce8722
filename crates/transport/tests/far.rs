//! Nodes in two regions with a long link between them.

mod common;

use std::collections::BTreeSet;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_transport::{Class, DelayedSockets, PeerId, TransportConfig, UdpSockets};
use clinch_types::NodeId;
use common::*;
use tokio::time::{sleep, timeout};

const TWO: NodeId = NodeId(2);

/// Two nodes, and the sockets of the first. Each knows the address of the other.
fn far_pair(round_trip: Duration, config: &TransportConfig) -> (Running, Running, DelayedSockets) {
    let ca = ca("test");
    let free = || UdpSocket::bind(loopback()).unwrap().local_addr().unwrap();
    let addresses: [SocketAddr; 2] = [free(), free()];
    let start = |index: usize| {
        let far = BTreeSet::from([addresses[1 - index]]);
        let sockets = DelayedSockets::new(Arc::new(UdpSockets::default()), far, round_trip, 1);
        let (handler, seen) = Echo::new();
        let (transport, stop, tracker) = start_over(
            Arc::new(sockets.clone()),
            config.clone(),
            node(&ca, index as u64 + 1),
            Some(addresses[index]),
            handler,
        )
        .unwrap();
        let running = Running {
            transport,
            seen,
            stop,
            tracker,
        };
        (running, sockets)
    };
    let ((one, sockets), (two, _)) = (start(0), start(1));
    one.transport.set_route(PeerId::Node(TWO), two.address());
    one.transport.set_far(&BTreeSet::from([TWO]));
    (one, two, sockets)
}

async fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let waited = timeout(LONG, async {
        while !is_so() {
            sleep(Duration::from_millis(5)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("never: {what}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_call_over_a_long_link_is_not_taken_for_lost() {
    let (one, mut two, _) = far_pair(Duration::from_millis(400), &TransportConfig::default());
    until("the connection", || one.transport.is_up(TWO)).await;
    let asked = async {
        let call = one
            .transport
            .call(TWO, Class::Action, SILENT, bytes("work"), LONG);
        call.await.unwrap()
    };
    let (answer, ()) = tokio::join!(asked, async {
        let inbound = two.next_request().await;
        // Much longer than a peer in the same building may be silent.
        sleep(Duration::from_secs(1)).await;
        inbound.respond(bytes("done"));
    });
    assert_eq!(answer, bytes("done"));
}

#[tokio::test(flavor = "multi_thread")]
async fn megabytes_are_under_way_to_another_region_before_any_of_them_is_read() {
    let (one, mut two, _) = far_pair(Duration::from_millis(20), &TransportConfig::default());
    let stream = one.transport.send_stream(TWO, 1, Bytes::new(), LONG);
    let mut stream = stream.await.unwrap();
    let sent = timeout(Duration::from_secs(10), async {
        for _ in 0..6 {
            stream.write(Bytes::from(vec![0; 1 << 20])).await.unwrap();
        }
    });
    assert!(sent.await.is_ok(), "a window of less than 6 MiB is full");
    // The receiver has the stream, and has read nothing.
    assert!(matches!(two.next().await, Seen::Stream(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_to_another_region_opens_without_a_call_and_comes_back_after_a_cut() {
    let config = TransportConfig {
        keep_alive: SECOND / 4,
        idle_timeout: SECOND,
        ..TransportConfig::default()
    };
    let (one, two, sockets) = far_pair(Duration::from_millis(20), &config);
    let is_up = || one.transport.is_up(TWO);
    until("the first connection", is_up).await;
    sockets.set_cut(BTreeSet::from([two.transport.local_addr().unwrap()]));
    until("the loss of the connection", || !is_up()).await;
    sockets.set_cut(BTreeSet::new());
    until("the next connection", is_up).await;
    one.transport.set_far(&BTreeSet::new());
    until(
        "the end of a connection with large windows to a near node",
        || !is_up(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_reply_overtakes_a_large_one_however_many_came_before() {
    let config = TransportConfig {
        silence_max: LONG,
        ..TransportConfig::default()
    };
    let (one, mut two, _) = far_pair(Duration::from_millis(20), &config);
    let call = || one.transport.call(TWO, Class::Action, SILENT, Bytes::new(), LONG);
    let large = Bytes::from(vec![7; 6 << 20]);
    // More than there are streams for them.
    for _ in 0..40 {
        let reply = large.slice(..40_000);
        let (answer, ()) = tokio::join!(call(), async { two.next_request().await.respond(reply.clone()) });
        assert_eq!(answer.unwrap(), reply);
    }
    let order = std::cell::RefCell::new(Vec::new());
    let noted = async || {
        let answer = call().await.unwrap();
        order.borrow_mut().push(answer.len());
    };
    tokio::join!(noted(), noted(), async {
        let (first, second) = (two.next_request().await, two.next_request().await);
        first.respond(large.clone());
        second.respond(bytes("small"));
    });
    assert_eq!(*order.borrow(), [5, large.len()]);
}
