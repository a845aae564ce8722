//! The guarantees of `docs/GUARANTEES.md` on running clusters: nodes are stopped and started, and clients misbehave. Other tests
//! kill processes, drop packets and pause clocks.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use crate::common::*;
use clinch::prelude::*;
use clinch_client::RoutedCall;
use clinch_types::{CallError, CallOp, CallRequest, Dedup, RequestId, SessionId};
use tokio::time::Instant;

fn registry() -> Registry {
    Registry::new().actor::<Probe>()
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_acknowledged_writes_survive_a_stop_of_all_nodes_at_once() {
    const ACTORS: usize = 24;
    let mut cluster = TestCluster::start(3, registry()).await;
    // Writers continue until all nodes have stopped. The last acknowledged value of each must exist afterwards.
    let told: Arc<Vec<AtomicI64>> = Arc::new((0..ACTORS).map(|_| AtomicI64::new(0)).collect());
    let stopping = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..ACTORS)
        .map(|n| {
            let (told, stopping) = (told.clone(), stopping.clone());
            let probe = cluster.node(n % 3).cluster().get::<Probe>(format!("g1-{n}"));
            tokio::spawn(async move {
                let mut doubts = 0;
                loop {
                    match probe.add(1).timeout(Duration::from_secs(3)).await {
                        Ok(value) => told[n].store(value, Ordering::SeqCst),
                        Err(_) => doubts += 1,
                    }
                    if doubts > 0 && stopping.load(Ordering::SeqCst) {
                        return doubts;
                    }
                }
            })
        })
        .collect();
    let enough = || async { told.iter().all(|a| a.load(Ordering::SeqCst) >= 5) };
    eventually("every writer was acknowledged", enough).await;
    stopping.store(true, Ordering::SeqCst);
    cluster.stop_all().await;
    let mut doubts = Vec::new();
    for writer in writers {
        doubts.push(writer.await.unwrap());
    }
    cluster.start_all(registry()).await;
    for (n, told) in told.iter().enumerate() {
        let value = cluster
            .node((n + 1) % 3)
            .cluster()
            .get::<Probe>(format!("g1-{n}"))
            .get()
            .await
            .unwrap();
        let (told, doubts) = (told.load(Ordering::SeqCst), doubts[n]);
        // Besides the acknowledged calls, only those with an unknown outcome may have taken effect.
        assert!(
            (told..=told + doubts).contains(&value),
            "actor {n}: {told} acknowledged, {doubts} with an unknown outcome, {value} found"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn g1_g6_g10_lost_majority_stops_answers_and_events_and_errors_give_the_reason() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let target = probe_target("lonely");
    let probe = cluster.node(0).cluster().get::<Probe>("lonely");
    assert_eq!(probe.add(1).await.unwrap(), 1);
    let id = probe.resolve().await.unwrap();
    drop(probe);
    let (shard, owner) = cluster.owner(0, &target).expect("an owner");
    let mut events = cluster.node(owner).events().subscribe(id);
    for index in (0..3).filter(|index| *index != owner) {
        cluster.stop_node(index).await;
    }
    let alone = cluster.node(owner).cluster().clone();
    let probe = alone.get::<Probe>("lonely");
    // Turns run one after the other on uncommitted state (rule 2), but their results are not sent.
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let probe = probe.clone();
            tokio::spawn(async move { probe.add(1).await })
        })
        .collect();
    let read = {
        let probe = probe.clone();
        tokio::spawn(async move { probe.get().await })
    };
    let begun = Instant::now();
    let error = probe.add(100).timeout(Duration::from_secs(2)).await.unwrap_err();
    assert!(
        begun.elapsed() < Duration::from_secs(6),
        "the call ended after {:?}",
        begun.elapsed()
    );
    let unavailable = error.is("guard", "service_unavailable") || error.is("guard", "request_timeout");
    assert!(unavailable, "{error}");
    assert!(
        error.message().contains(&format!("shard {shard}")),
        "the shard is named: {error}"
    );
    assert_eq!(
        runs("lonely"),
        5,
        "the turns have run, each on the state of the previous one"
    );
    assert!(calls.iter().all(|c| !c.is_finished()), "no turn was answered");
    assert!(!read.is_finished(), "no read was answered");
    assert!(events.try_recv().is_err(), "no event was sent");

    drop((alone, probe));
    cluster.start_all(registry()).await;
    let mut values = BTreeSet::new();
    for call in calls {
        values.insert(call.await.unwrap().unwrap());
    }
    let total = cluster
        .node(0)
        .cluster()
        .get::<Probe>("lonely")
        .get()
        .await
        .unwrap();
    // The call with an unknown outcome may have taken effect; the other three have, once each.
    assert!(total == 4 || total == 104, "{total}");
    assert_eq!(values.len(), 3, "each turn has its own answer: {values:?}");
    let seen = read.await.unwrap().unwrap();
    assert!((1..=total).contains(&seen), "the read saw {seen} of {total}");
}

/// Reads and writes through all nodes while the owner stops, restarts and takes over its shards again.
#[tokio::test(flavor = "multi_thread")]
async fn g3_g5_g11_calls_stay_linearizable_and_exactly_once_while_owners_change() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let key = "moving";
    let target = probe_target(key);
    assert_eq!(
        cluster.node(0).cluster().get::<Probe>(key).add(0).await.unwrap(),
        0
    );
    let (_, owner) = cluster.owner(0, &target).expect("an owner");
    let done = Arc::new(AtomicBool::new(false));
    let (started, ended) = (Arc::new(AtomicI64::new(0)), Arc::new(AtomicI64::new(0)));
    let others: Vec<usize> = (0..3).filter(|n| *n != owner).collect();
    let mut writers = Vec::new();
    for n in 0..6 {
        let probe = cluster.node(others[n % 2]).cluster().get::<Probe>(key);
        let (done, started, ended) = (done.clone(), started.clone(), ended.clone());
        writers.push(tokio::spawn(async move {
            let (mut answers, mut longest) = (Vec::new(), Duration::ZERO);
            while !done.load(Ordering::SeqCst) {
                started.fetch_add(1, Ordering::SeqCst);
                let begun = Instant::now();
                answers.push(probe.add(1).await.unwrap());
                longest = longest.max(begun.elapsed());
                ended.fetch_add(1, Ordering::SeqCst);
            }
            (answers, longest)
        }));
    }
    let mut readers = Vec::new();
    for &node in &others {
        let probe = cluster.node(node).cluster().get::<Probe>(key);
        let (done, started, ended) = (done.clone(), started.clone(), ended.clone());
        readers.push(tokio::spawn(async move {
            while !done.load(Ordering::SeqCst) {
                let least = ended.load(Ordering::SeqCst);
                let value = probe.get().await.unwrap();
                let most = started.load(Ordering::SeqCst);
                assert!(
                    (least..=most).contains(&value),
                    "read {value}: {least} had ended, {most} had started"
                );
            }
        }));
    }
    let wait_for = |more: i64| {
        let ended = ended.clone();
        async move {
            let from = ended.load(Ordering::SeqCst);
            eventually("calls continue", || async {
                ended.load(Ordering::SeqCst) >= from + more
            })
            .await;
        }
    };
    wait_for(30).await;
    cluster.stop_node(owner).await;
    wait_for(30).await;
    cluster.owned(others[0], &target, |by| by != owner).await;
    cluster.start_node(owner).await;
    // The shard is handed back to its preferred owner, under load.
    cluster.owned(others[0], &target, |by| by == owner).await;
    wait_for(30).await;
    done.store(true, Ordering::SeqCst);
    let mut all = Vec::new();
    for writer in writers {
        let (answers, longest) = writer.await.expect("no call failed");
        assert!(longest < Duration::from_secs(15), "a call took {longest:?}");
        all.extend(answers);
    }
    for reader in readers {
        reader.await.expect("reads are linearizable");
    }
    all.sort_unstable();
    let total = cluster
        .node(owner)
        .cluster()
        .get::<Probe>(key)
        .get()
        .await
        .unwrap();
    assert_eq!(
        all,
        (1..=total).collect::<Vec<_>>(),
        "every call has taken effect once, and has its own response"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_a_new_owner_gives_the_first_answer_and_refuses_late_copies() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let client = RawClient::new(&cluster);
    let id = |seq| RequestId {
        session: SessionId(5),
        seq,
    };
    let first = request_for("g5", "add", (1,), id(1));
    let second = request_for("g5", "add", (1,), id(2));
    cluster.call_owner(&client, &first).await.unwrap();
    let answer = cluster.call_owner(&client, &second).await.unwrap();
    let mut third = request_for("g5", "add", (1,), id(3));
    third.dedup = Dedup::Session { acked_below: 2 };
    cluster.call_owner(&client, &third).await.unwrap();
    assert_eq!(runs("g5"), 3);

    let (_, owner) = cluster.owner(0, &probe_target("g5")).expect("an owner");
    cluster.stop_node(owner).await;
    assert_eq!(
        cluster.call_owner(&client, &second).await.unwrap(),
        answer,
        "epoch and version of the first answer"
    );
    let late = cluster
        .call_owner(&client, &first)
        .await
        .unwrap_err()
        .into_actor_error();
    assert!(late.is("guard", "request_settled"), "{late}");
    assert_eq!(runs("g5"), 3);
    // The new owner does execute new requests.
    let fresh = cluster
        .call_owner(&client, &request_for("g5", "add", (1,), id(4)))
        .await
        .unwrap();
    assert!(
        fresh.meta.epoch > answer.meta.epoch,
        "{:?} after {:?}",
        fresh.meta,
        answer.meta
    );
    assert_eq!(
        (
            runs("g5"),
            clinch_actor::decode::<i64>("reply", &fresh.output).unwrap()
        ),
        (4, 4)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn g5_retried_creation_is_reported_as_a_creation_by_a_new_owner() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let client = RawClient::new(&cluster);
    let asked = |op, seq| {
        let session = SessionId(6);
        CallRequest {
            op,
            ..request_for("g5-create", "add", (1,), RequestId { session, seq })
        }
    };
    let create = asked(CallOp::Create, 1);
    let made = cluster.call_owner(&client, &create).await.unwrap();
    assert!(made.meta.created);
    assert_eq!(
        cluster.call_owner(&client, &create).await.unwrap(),
        made,
        "at the same owner"
    );

    let (_, owner) = cluster.owner(0, &probe_target("g5-create")).expect("an owner");
    cluster.stop_node(owner).await;
    assert_eq!(cluster.call_owner(&client, &create).await.unwrap(), made);
    let other = cluster.call_owner(&client, &asked(CallOp::Create, 2)).await;
    let other = other.unwrap_err().into_actor_error();
    assert!(other.is("actor", "duplicate_key"), "{other}");
    let found = cluster
        .call_owner(&client, &asked(CallOp::Resolve, 3))
        .await
        .unwrap();
    assert!(!found.meta.created);
}

#[tokio::test(flavor = "multi_thread")]
async fn g10_a_circle_of_calls_is_refused_at_once_and_named() {
    let cluster = TestCluster::start(3, registry()).await;
    let handle = cluster.node(1).cluster();
    let begun = Instant::now();
    let circle = vec![
        "circle-b".to_owned(),
        "circle-c".to_owned(),
        "circle-a".to_owned(),
    ];
    let error = handle.get::<Probe>("circle-a").around(circle).await.unwrap_err();
    assert!(
        begun.elapsed() < Duration::from_secs(5),
        "failed after {:?}",
        begun.elapsed()
    );
    assert!(error.is("actor", "deadlock"), "{error}");
    let mut position = 0;
    for key in ["circle-a", "circle-b", "circle-c"] {
        let id = handle.get::<Probe>(key).resolve().await.unwrap().to_string();
        let at = error
            .message()
            .find(&id)
            .unwrap_or_else(|| panic!("{key} is not named in {error}"));
        assert!(at >= position, "the path is named in order: {error}");
        position = at;
    }
    // A chain without a cycle succeeds, and the actors of the refused chain continue to serve.
    handle
        .get::<Probe>("circle-a")
        .around(vec!["circle-b".into(), "circle-c".into()])
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn g10_a_call_through_a_node_without_owner_ends_in_time_and_names_the_shard() {
    let mut cluster = TestCluster::start(3, registry()).await;
    cluster.settled().await;
    let client = RawClient::new(&cluster);
    let target = probe_target("orphan");
    cluster
        .node(0)
        .cluster()
        .get::<Probe>("orphan")
        .add(1)
        .await
        .unwrap();
    let (shard, owner) = cluster.owner(0, &target).expect("an owner");
    // The owner and one more replica stop. They hand the shard over to the last one, which has no majority.
    let last = (owner + 1) % 3;
    for index in (0..3).filter(|n| *n != last) {
        cluster.stop_node(index).await;
    }
    eventually("its lease is over", || async {
        let orphan = cluster.node(last).cluster().get::<Probe>("orphan");
        orphan.get().timeout(Duration::from_millis(50)).await.is_err()
    })
    .await;
    let begun = Instant::now();
    let error = cluster
        .node(last)
        .cluster()
        .get::<Probe>("orphan")
        .get()
        .timeout(Duration::from_secs(2))
        .await
        .unwrap_err();
    assert!(
        begun.elapsed() < Duration::from_secs(6),
        "ended after {:?}",
        begun.elapsed()
    );
    assert!(
        error.is("guard", "service_unavailable") || error.is("guard", "request_timeout"),
        "{error}"
    );
    assert!(
        error.message().contains(&format!("shard {shard}")),
        "the shard is named: {error}"
    );
    // A gateway has a timeout of 75 s for a call, but fails earlier when waiting is useless.
    let begun = Instant::now();
    let asked = RoutedCall::new(target.clone(), CallOp::Resolve);
    let error = cluster
        .node(last)
        .cluster()
        .router()
        .call(asked)
        .await
        .unwrap_err();
    assert!(
        begun.elapsed() < Duration::from_secs(15),
        "ended after {:?}",
        begun.elapsed()
    );
    assert!(error.to_string().contains("no connection to node"), "{error}");
    let raw = client
        .call(
            cluster.node(last).address(),
            &request_for("orphan", "get", (), RequestId::default()),
        )
        .await;
    let refused = raw.unwrap_err();
    assert!(
        matches!(refused, CallError::Moved { .. } | CallError::Unavailable { .. }),
        "the call certainly had no effect: {refused}"
    );
}
