//! Durable queues: every message is processed at least once and in order, even after failures.

use crate::common::{RawClient, TestCluster, eventually, gate, runs};
use crate::regions::homes::two_regions_with;
use clinch::prelude::*;
use clinch::{Client, ClientConfig};
use clinch_engine_tests::actors::worker::{Job, Shelf, Worker, job, worker_target};
use clinch_transport::{CertBundle, PeerId};
use clinch_types::{CallError, CallOp, CallRequest, RequestId, SessionId, Target, Wait};

fn registry() -> Registry {
    Registry::new().actor::<Worker>().actor::<Shelf>()
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_send_timeout_is_reported_only_after_the_message_is_durable() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let target = Target::Key {
        namespace: "default".into(),
        name: "shelf".into(),
        key: clinch_types::Key::new(["patience"]).unwrap(),
        create: Some(Default::default()),
    };
    let (_, owner) = cluster.owner(0, &target).unwrap();
    let client = RawClient::new(&cluster);
    let push = |seq, ms| CallRequest {
        op: CallOp::Push {
            queue: "numbers".into(),
            body: clinch_actor::encode(&seq).unwrap(),
            wait: Wait::DoneWithin(ms),
        },
        target: target.clone(),
        ..crate::common::request_for(
            "",
            "",
            (),
            RequestId {
                session: SessionId(78),
                seq,
            },
        )
    };
    let address = cluster.node(owner).address();
    for (seq, ms) in [(1, 50), (2, 0)] {
        match client.call(address, &push(seq, ms)).await {
            Err(CallError::Failed(error)) => assert!(error.is("queue", "timed_out"), "{error}"),
            other => panic!("{other:?}"),
        }
        let shelf = cluster.node(owner).cluster().get::<Shelf>("patience");
        assert_eq!(shelf.left().await.unwrap(), seq as usize);
    }
    for other in (0..3).filter(|node| *node != owner) {
        cluster.stop_node(other).await;
    }
    // The message is not durable, because there is no majority: the sender must not receive a success.
    let answer = client.call(address, &push(3, 0)).await;
    assert!(!matches!(answer, Err(CallError::Failed(_))), "{answer:?}");
    assert!(answer.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_messages_survive_a_change_of_owner_and_their_senders_wait_on() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let (_, owner) = cluster.owner(0, &worker_target("moves")).unwrap();
    let other = (owner + 1) % 3;
    // A client outside of the cluster.
    let identity = CertBundle::load(&cluster.certs(), &PeerId::Client("test".into())).unwrap();
    let seeds = vec![cluster.node(other).address().to_string()];
    let client = Client::connect(ClientConfig::new(identity, seeds)).await.unwrap();
    let jobs = client.cluster().get::<Worker>("moves").queue::<Job>("jobs");
    let waiting = tokio::spawn({
        let held = jobs.push_and_wait::<String>(job("held-moves", "held"));
        async move { held.await }
    });
    eventually("it is worked on", || async { runs("held-moves") == 1 }).await;
    for n in 0..5 {
        jobs.push(job(&format!("m{n}"), "")).await.unwrap();
    }
    cluster.stop_node(owner).await;
    // There is no call to the worker: the next owner wakes it because of its messages.
    eventually("it is worked on again", || async { runs("held-moves") >= 2 }).await;
    gate("held-moves").add_permits(10);
    assert_eq!(waiting.await.unwrap().unwrap(), "held-moves done");
    let worker = cluster.node(other).cluster().get::<Worker>("moves");
    eventually("all are done", || async {
        worker.done().await.unwrap().len() == 6
    })
    .await;
    assert_eq!(
        worker.done().await.unwrap(),
        ["held-moves", "m0", "m1", "m2", "m3", "m4"],
        "each once, in order"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_gets_its_answer_after_the_actor_has_moved_to_another_region() {
    let (world, eu, us) = two_regions_with(registry()).await;
    let shelf = eu.get::<Shelf>("nomad");
    assert_eq!(shelf.left().await.unwrap(), 0);
    let numbers = shelf.queue::<u32>("numbers");
    let sender = tokio::spawn(async move { numbers.push_and_wait::<()>(7).await });
    eventually("the message is in the queue", || async {
        shelf.left().await.is_ok_and(|left| left == 1)
    })
    .await;
    let id = shelf.resolve().await.unwrap();
    let path = format!("/actors/{id}/move?region=us");
    let (status, answer) = world.request("POST", &path, &serde_json::Value::Null).await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(us.get::<Shelf>("nomad").take().await.unwrap(), Some(7));
    // Less than the timeout of the call.
    let answered = tokio::time::timeout(std::time::Duration::from_secs(20), sender).await;
    answered.expect("an answer").unwrap().unwrap();
}
