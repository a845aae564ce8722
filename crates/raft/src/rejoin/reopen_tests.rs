//! A replica in doubt may be closed, or opened again, in the middle of a round that has begun with it.

use std::sync::Arc;
use std::time::Duration;

use clinch_seams::{NodeRng, Tasks};
use clinch_storage::{Driver, GroupId, MemStore, SimDisk, Storage, StorageOptions};
use clinch_transport::{ClusterCa, RefuseAll, Transport, TransportConfig, UdpSockets};
use clinch_types::{NodeId, WallMs};

use super::Doubts;
use super::hearing::{Ballot, Standing, Voters};
use crate::{GivenUp, Group, GroupParts, Pace, RaftConfig, RaftDispatcher, Span, found_closed, open_group};

const ME: NodeId = NodeId(1);
const GROUP: GroupId = GroupId(1);

/// A node on a copy of its data. It is the only voter of one group.
async fn node_in_doubt() -> GroupParts {
    let options = StorageOptions {
        driver: Driver::Task,
        ..StorageOptions::default()
    };
    let storage = Storage::open(options, SimDisk::new(1).mount(), Arc::new(MemStore::new())).unwrap();
    found_closed(&storage, GROUP, &[ME]).await.unwrap();
    let doubts = Doubts::open(&storage, ME, true).unwrap();
    // It never connects, so the dates of its certificate do not matter.
    let (tasks, ca) = (Tasks::default(), ClusterCa::generate("test", WallMs(0)).unwrap());
    let transport = Transport::start(
        TransportConfig::default(),
        ca.issue_node(ME, &[]).unwrap(),
        Arc::new(UdpSockets::default()),
        Some(([127, 0, 0, 1], 0).into()),
        Arc::new(RefuseAll),
        tasks.tracker().clone(),
        tasks.stop().clone(),
    );
    GroupParts {
        node: ME,
        config: RaftConfig::default(),
        storage: storage.clone(),
        transport: transport.unwrap(),
        rng: Arc::new(NodeRng::new(Some(1))),
        dispatcher: RaftDispatcher::new(storage, tasks, doubts, Pace::new(1 << 20)),
        given_up: GivenUp::default(),
    }
}

async fn open(parts: &GroupParts) -> Group {
    open_group(parts, GROUP, Span::Region).await.unwrap()
}

/// The end of a round that has begun with this replica.
async fn settle(parts: &GroupParts, replica: &Group) {
    let voters = Voters {
        since: None,
        sets: vec![[ME.0].into()],
    };
    let doubts = parts.dispatcher.doubts();
    let settled = doubts.settle(&parts.dispatcher, GROUP.0, &replica.raft, &voters);
    settled
        .await
        .expect("only a failure of the store ends the rounds");
}

#[tokio::test(start_paused = true)]
async fn a_closed_replica_stays_in_doubt_and_does_not_end_the_rounds() {
    let parts = node_in_doubt().await;
    let doubts = parts.dispatcher.doubts();
    let later = Standing {
        vote: Some(Ballot {
            term: 5,
            ..Ballot::default()
        }),
        ..Standing::default()
    };
    let noted = doubts.change(|kept| kept.groups.entry(GROUP.0).or_default().note(2, later));
    noted.unwrap();
    let closed = open(&parts).await;
    parts.dispatcher.close(GROUP).await;
    settle(&parts, &closed).await;
    assert!(doubts.has(GROUP), "its vote has not reached the reported term");
    settle(&parts, &open(&parts).await).await;
    assert!(!doubts.has(GROUP));
}

#[tokio::test(start_paused = true)]
async fn a_replica_that_was_opened_again_stands_for_election_when_the_doubt_ends() {
    let parts = node_in_doubt().await;
    let closed = open(&parts).await;
    parts.dispatcher.close(GROUP).await;
    let reopened = open(&parts).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(!reopened.raft.is_leader(), "it is in doubt");
    settle(&parts, &closed).await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(reopened.raft.is_leader());
}
