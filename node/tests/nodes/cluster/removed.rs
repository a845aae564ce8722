//! Who may send the requests of nodes: neither clients nor removed nodes.

use bytes::Bytes;
use clinch::Registry;
use clinch_transport::{CertBundle, PeerId, RefusalCode, TransportError};
use clinch_types::{NodeId, kind};

use crate::common::{Counter, PATIENCE, RawClient, TestCluster, eventually};

const JOIN: u8 = 40;
const COMMAND: u8 = 41;
const STATUS: u8 = 42;

fn is_refused(answer: &Result<Bytes, TransportError>, why: &str) -> bool {
    matches!(answer, Err(TransportError::Refused { code: RefusalCode::Forbidden, message, .. }) if message.contains(why))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_gets_no_answer_to_a_request_of_nodes() {
    let cluster = TestCluster::start(1, Registry::new().actor::<Counter>()).await;
    let client = RawClient::new(&cluster);
    for kind in (32..=43).chain([45]).chain(47..=70) {
        let answer = client.ask(cluster.node(0).address(), kind, "").await;
        assert!(is_refused(&answer, "is not a node"), "kind {kind}: {answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_no_member_gives_no_command() {
    let mut cluster = TestCluster::prepare(2, Registry::new().actor::<Counter>());
    cluster.start_node(0).await;
    let stranger = RawClient::with(CertBundle::load(&cluster.certs(), &PeerId::Node(NodeId(2))).unwrap());
    let answer = stranger.ask(cluster.node(0).address(), COMMAND, "").await;
    assert!(is_refused(&answer, "not a member"), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_certificate_of_a_removed_node_only_learns_of_the_removal() {
    let mut cluster = TestCluster::prepare(2, Registry::new().actor::<Counter>());
    cluster.configs[0].cluster.expect_nodes = 1;
    cluster.configs[0].cluster.replicas = 1;
    cluster.configs[1].capacity = 0;
    cluster.start_all(Registry::new().actor::<Counter>()).await;
    let removed = RawClient::with(CertBundle::load(&cluster.certs(), &PeerId::Node(NodeId(2))).unwrap());
    let to = cluster.node(0).address();
    removed.ask(to, STATUS, "").await.unwrap();
    for change in ["drain", "remove"] {
        assert_eq!(cluster.change(0, 2, change).await, (200, String::new()));
    }
    let reason = tokio::time::timeout(PATIENCE, cluster.node(1).failed())
        .await
        .unwrap();
    assert!(reason.contains("was removed"), "{reason}");
    cluster.stop_node(1).await;
    eventually("node 1 knows of the removal", || async {
        is_refused(&removed.ask(to, STATUS, "").await, "was removed")
    })
    .await;
    for kind in (0..=u8::MAX).filter(|kind| *kind != JOIN) {
        let answer = removed.ask(to, kind, "").await;
        assert!(
            is_refused(&answer, "node 2 was removed"),
            "kind {kind}: {answer:?}"
        );
    }
    // A feed of a member stays open.
    let transport = removed.transport();
    transport.set_route(PeerId::Node(NodeId(1)), to.to_string());
    if let Ok(mut feed) = transport
        .exchange(NodeId(1), kind::FEED, Bytes::new(), PATIENCE)
        .await
    {
        let read = tokio::time::timeout(PATIENCE, feed.input.read()).await;
        assert!(matches!(read, Ok(Err(_))), "{read:?}");
    }
    cluster.start_node(1).await;
    let reason = tokio::time::timeout(PATIENCE, cluster.node(1).failed())
        .await
        .unwrap();
    assert!(
        reason.contains("removed") || reason.contains("never used again"),
        "{reason}"
    );
}
