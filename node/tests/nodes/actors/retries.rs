//! The retry after a direct first attempt. A node of the test loses that attempt's answer, which a real one does only by chance.

use std::sync::Arc;
use std::time::Duration;

use clinch::prelude::*;
use clinch::{Call, CertBundle, PeerId};
use clinch_client::{Router, RouterConfig};
use clinch_transport::{Handler, Inbound, InboundStream, Transport, TransportConfig, UdpSockets};
use clinch_types::{ActorError, CallError, CallReply, CallRequest, NodeId, RouteMap, SessionId, codec, kind};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::common::{Counter, RawClient, TestCluster};
use crate::regions::basics::counters;

const NODE: NodeId = NodeId(1);

/// Records calls. It drops the first one, and fails all others with a final error.
#[derive(Default)]
struct LosesFirstAnswer(Mutex<Vec<CallRequest>>);

impl Handler for LosesFirstAnswer {
    fn request(&self, inbound: Inbound) {
        if inbound.kind != kind::CALL {
            return;
        }
        let mut calls = self.0.lock();
        calls.push(codec::decode(&inbound.body).unwrap());
        if calls.len() > 1 {
            let error: Result<CallReply, CallError> = Err(ActorError::new("test", "retried", "").into());
            inbound.respond(codec::encode(&error).unwrap().into());
        }
    }

    fn stream(&self, _: InboundStream) {}
}

/// The attempts that a call makes at a known owner.
async fn attempts_of(call: impl FnOnce(&Cluster) -> Call<i64>) -> Vec<CallRequest> {
    // It provides the certificates and the routes.
    let real = TestCluster::start(1, counters()).await;
    let (owner, stop) = (Arc::new(LosesFirstAnswer::default()), CancellationToken::new());
    let _stops = stop.clone().drop_guard();
    let node = Transport::start(
        TransportConfig::default(),
        CertBundle::load(&real.certs(), &PeerId::Node(NODE)).unwrap(),
        Arc::new(UdpSockets::default()),
        Some(([127, 0, 0, 1], 0).into()),
        owner.clone(),
        TaskTracker::new(),
        stop,
    )
    .unwrap();
    let mut routes = RouteMap::clone(&real.node(0).cluster().router().routes());
    routes.nodes.get_mut(&NODE).unwrap().address = node.local_addr().unwrap().to_string();
    routes
        .shards
        .values_mut()
        .for_each(|shard| shard.owner = Some(NODE));
    let client = RawClient::new(&real);
    let router = Router::new(
        RouterConfig::default(),
        client.transport(),
        SessionId(5),
        None,
        Vec::new(),
    );
    router.set_routes(routes);

    let error = call(&Cluster::new(router, "default")).await.unwrap_err();
    assert!(error.is("test", "retried"), "{error}");
    std::mem::take(&mut *owner.0.lock())
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_the_retry_of_a_first_attempt_is_the_same_request() {
    let increment = |cluster: &Cluster| cluster.get::<Counter>("a").increment(1);
    let plain = attempts_of(increment).await;
    let with_option = attempts_of(|cluster| increment(cluster).if_active()).await;
    for attempts in [plain, with_option] {
        assert_eq!(attempts.len(), 2);
        assert_eq!(attempts[0].as_uncertain_retry(), attempts[1]);
        assert_eq!(attempts[0].id_of_uncertain_retry(), None);
        assert_eq!(attempts[1].id_of_uncertain_retry(), Some(attempts[0].id));
        assert_ne!(attempts[0].id.seq, 0, "the owner deduplicates it");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_with_the_longest_timeout_is_retried() {
    let increment = |cluster: &Cluster| cluster.get::<Counter>("a").increment(1).timeout(Duration::MAX);
    assert_eq!(attempts_of(increment).await.len(), 2);
    assert_eq!(
        attempts_of(|cluster| increment(cluster).if_active()).await.len(),
        2
    );
}
