//! The rules of a turn (`docs/ARCHITECTURE.md`) that need several nodes.

use crate::common::*;
use clinch::prelude::*;
use clinch_types::{Reaction, RequestId, SessionId};

/// Tests that count log entries hold this lock exclusively, because all tests share the metrics of the process.
static METRICS: tokio::sync::RwLock<()> = tokio::sync::RwLock::const_new(());

fn registry() -> Registry {
    Registry::new().actor::<Probe>()
}

#[tokio::test(flavor = "multi_thread")]
async fn rule1_entries_carry_effects_and_replay_needs_no_user_code() {
    let _shared = METRICS.read().await;
    let mut cluster = TestCluster::start(3, registry()).await;
    let probe = cluster.node(0).cluster().get::<Probe>("rule1");
    assert_eq!(probe.add(5).await.unwrap(), 5);
    assert_eq!(probe.add(6).await.unwrap(), 11);
    drop(probe);
    assert_eq!(runs("rule1"), 2, "user code ran only at the owner");

    // Every replica replays its log without the actor type: no user code can run.
    cluster.stop_all().await;
    cluster.start_all(Registry::new().actor::<Counter>()).await;
    let target = probe_target("rule1");
    let slot = target.slot();
    let listed = cluster
        .call_owner(
            &RawClient::new(&cluster),
            &request_for("rule1", "get", (), RequestId::default()),
        )
        .await;
    let error = listed.unwrap_err().into_actor_error();
    assert!(error.is("actor", "not_registered"), "{error}");

    cluster.stop_all().await;
    cluster.start_all(registry()).await;
    let (value, meta) = cluster
        .node(2)
        .cluster()
        .get::<Probe>("rule1")
        .get()
        .meta()
        .await
        .unwrap();
    assert_eq!(value, 11);
    assert!(!meta.created);
    assert_eq!(meta.actor.slot(), slot);
    assert_eq!(
        runs("rule1"),
        2,
        "two restarts of three replicas ran no user code"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rule2_turn_lost_with_its_owner_is_reported_and_may_be_sent_again() {
    let _shared = METRICS.read().await;
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let client = RawClient::new(&cluster);
    let id = |seq| RequestId {
        session: SessionId(2),
        seq,
    };
    cluster
        .call_owner(&client, &request_for("lost", "add", (1,), id(1)))
        .await
        .unwrap();
    let (_, owner) = cluster.owner(0, &probe_target("lost")).expect("an owner");
    let held = request_for("lost", "addHeld", (10, "lost"), id(2));
    let behind = request_for("lost", "add", (100,), id(3));
    let to = cluster.node(owner).address();
    let gone = async {
        eventually("the held turn runs", || async { runs("lost") == 2 }).await;
        // A single node would wait for the turn.
        cluster.stop_all().await;
    };
    let answers = async {
        let answers = tokio::join!(client.call(to, &held), client.call(to, &behind));
        // The turn continues for a moment without its owner. Its result must have no effect.
        gate("lost").add_permits(10);
        answers
    };
    let ((held_answer, behind_answer), ()) = tokio::join!(answers, gone);
    for answer in [held_answer, behind_answer] {
        let error = answer.unwrap_err();
        assert!(
            matches!(error.reaction(), Reaction::Elsewhere | Reaction::SameRequest),
            "{error}"
        );
    }
    cluster.start_all(registry()).await;
    // Neither call has taken effect: the new owner starts from the committed state, and now each takes effect once.
    cluster.call_owner(&client, &held).await.unwrap();
    for _ in 0..2 {
        cluster.call_owner(&client, &behind).await.unwrap();
    }
    let asked = (owner + 1) % 3;
    assert_eq!(
        cluster
            .node(asked)
            .cluster()
            .get::<Probe>("lost")
            .get()
            .await
            .unwrap(),
        111
    );
}
