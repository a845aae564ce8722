//! Splitting a shard, as the cluster state sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clinch_membership::joins::Joins;
use clinch_membership::load::{Loads, ShardLoad};
use clinch_membership::{ClusterState, Command, NodeRecord, NodeState, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, ShardId, Slot, WallMs};

fn record(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id),
        incarnation: Incarnation(1),
        address: format!("10.0.0.{id}:7000"),
        gateway: None,
        zone: String::new(),
        region: RegionId(0),
        code_version: 1,
        capacity: 1,
        state: NodeState::Up,
        actor_types: Vec::new(),
        reads: Default::default(),
    }
}

/// A cluster of three nodes whose groups have formed.
fn formed(shards: u32) -> ClusterState {
    let settings = Settings {
        shards,
        replicas: 3,
        expect_nodes: 3,
    };
    let mut state = ClusterState::new(ClusterId(1), "test", RegionId(0), settings, WallMs(1)).unwrap();
    let joins = (1..=3).map(|id| Command::Join { record: record(id) });
    for command in joins.chain([Command::PlaceInitial]) {
        state = state.apply(command).unwrap();
    }
    form(state)
}

fn form(mut state: ClusterState) -> ClusterState {
    for (shard, at) in state.shards.clone() {
        let voters = at.desired;
        state = state.apply(Command::SetActual { shard, voters }).unwrap();
    }
    state
}

fn begin(state: &ClusterState, shard: u32) -> Result<ClusterState, String> {
    let begun = state.apply(Command::BeginSplit {
        shard: ShardId(shard),
    });
    begun.map_err(|refused| refused.to_string())
}

fn finish(state: &ClusterState, shard: u32) -> Result<ClusterState, String> {
    let finished = state.apply(Command::FinishSplit {
        shard: ShardId(shard),
    });
    finished.map_err(|refused| refused.to_string())
}

#[test]
fn the_new_shard_gets_half_of_the_slots_in_one_step_at_the_end() {
    let before = formed(2);
    let begun = begin(&before, 1).unwrap();
    let split = begun.split.unwrap();
    assert_eq!((split.from, split.to), (ShardId(1), ShardId(2)));
    assert_eq!(begun.slots, before.slots, "calls go where they went before");
    assert_eq!(
        begun.route_map(&BTreeMap::new()).shards.len(),
        2,
        "no call goes to a shard without slots"
    );
    let (old, new) = (&begun.shards[&ShardId(1)], &begun.shards[&ShardId(2)]);
    assert_eq!((&new.desired, new.leader), (&old.desired, old.leader));

    let done = finish(&begun, 2).unwrap();
    let count = |shard| done.slots.iter().filter(|at| **at == ShardId(shard)).count();
    assert_eq!([count(0), count(1), count(2)], [512, 256, 256]);
    assert_eq!(done.slots[usize::from(Slot::COUNT) - 1], ShardId(2));
    assert_eq!(done.split, None);
    assert_eq!(
        finish(&done, 2).as_ref(),
        Ok(&done),
        "a repeated command changes nothing"
    );
    assert_eq!(done.route_map(&BTreeMap::new()).shards.len(), 3);
}

#[test]
fn one_shard_is_split_at_a_time_and_a_refusal_says_why() {
    let begun = begin(&formed(2), 0).unwrap();
    assert_eq!(begin(&begun, 0).as_ref(), Ok(&begun));
    assert_eq!(
        begin(&begun, 1).unwrap_err(),
        "shard 1 cannot be split: shard 0 is being split, and one is split at a time"
    );
    assert_eq!(begin(&begun, 7).unwrap_err(), "no shard 7");
    assert_eq!(finish(&begun, 1), Ok(begun.clone()), "it has slots already");
    assert_eq!(finish(&begun, 3).unwrap_err(), "no shard 3");
    let done = finish(&begun, 2).unwrap();
    assert_eq!(
        begin(&done, 2).unwrap_err(),
        "shard 2 cannot be split: its replicas have not formed a group yet"
    );
    let full = formed(1024);
    assert_eq!(
        begin(&full, 5).unwrap_err(),
        "shard 5 cannot be split: it has only one slot"
    );
}

/// Moves would interrupt the copy of the data again and again.
#[test]
fn nothing_moves_for_balance_while_a_shard_is_split() {
    let mut state = begin(&form(begin_and_finish(&formed(1))), 0).unwrap();
    state = form(state.apply(Command::Join { record: record(4) }).unwrap());
    assert!(state.rebalanced().is_empty());
    let done = finish(&state, 2).unwrap();
    assert!(!done.rebalanced().is_empty(), "node 4 gets its share afterwards");
}

fn begin_and_finish(state: &ClusterState) -> ClusterState {
    let begun = begin(state, 0).unwrap();
    let to = begun.split.unwrap().to.0;
    finish(&begun, to).unwrap()
}

#[test]
fn the_largest_shard_is_split_until_each_node_can_own_one() {
    let mut state = formed(1);
    for expected in [0, 0] {
        let shard = Joins(&state).splits()[0].shard;
        assert_eq!(shard, ShardId(expected));
        let begun = begin(&state, shard.0).unwrap();
        assert_eq!(Joins(&begun).splits(), [], "one at a time");
        let to = begun.split.unwrap().to.0;
        let done = finish(&begun, to).unwrap();
        assert_eq!(Joins(&done).splits(), [], "its group has not formed");
        state = form(done);
    }
    assert_eq!(state.shards.len(), 3);
    assert_eq!(Joins(&state).splits(), []);
}

fn joined(state: ClusterState, nodes: impl IntoIterator<Item = u64>) -> ClusterState {
    let joins = nodes.into_iter().map(|id| Command::Join { record: record(id) });
    joins.fold(state, |state, join| state.apply(join).unwrap())
}

/// Carries out the splits that cannot wait, and then the moves.
fn settled(mut state: ClusterState) -> ClusterState {
    while let Some(split) = Joins(&state).splits().into_iter().find(|split| !split.may_wait) {
        let begun = begin(&state, split.shard.0).unwrap();
        state = form(finish(&begun, begun.split.unwrap().to.0).unwrap());
    }
    let (base, shards) = (state.version, state.repairs(&BTreeSet::new()));
    form(state.apply(Command::SetDesired { base, shards }).unwrap())
}

#[test]
fn large_shards_leave_one_earlier_node_without_a_shard_of_its_own() {
    let mut stepwise = formed(3);
    for nodes in 4..=12 {
        stepwise = settled(joined(stepwise, [nodes]));
        let at_once = settled(joined(formed(3), 4..=nodes));
        for (state, first_new) in [(&stepwise, nodes), (&at_once, 4)] {
            let owners: BTreeSet<u64> = state.shards.values().map(|at| at.leader.0).collect();
            assert_eq!([state.shards.len(), owners.len()], [nodes as usize - 1; 2]);
            assert!(
                (first_new..=nodes).all(|node| owners.contains(&node)),
                "{owners:?}"
            );
            assert!((1..=nodes).all(|node| state.shards_on(NodeId(node)).next().is_some()));
            assert!(state.rebalanced().is_empty() && state.leaders_due().is_empty());
        }
    }
}

#[test]
fn split_does_not_wait_if_no_replica_could_move_without_it() {
    let may_wait = |state: &ClusterState| Joins(state).splits()[0].may_wait;
    assert!(!may_wait(&formed(2)), "each node has all data");
    let mut state = joined(formed(3), [4]);
    assert!(may_wait(&state));
    state.settings.replicas = 1;
    assert!(!may_wait(&state));
}

#[test]
#[expect(clippy::disallowed_methods, reason = "any instant serves")]
fn split_that_waits_is_due_when_replicas_have_moved_and_an_owner_is_busy() {
    let due = |state: &ClusterState, busy: u32| {
        let mut loads = Loads::new(Duration::from_secs(60));
        let (shard, now) = (ShardId(2), Instant::now());
        let owner = state.shards[&shard].leader;
        loads.measured(now, BTreeMap::from([(shard, ShardLoad { owner, busy })]));
        loads.split_for_node(state)
    };
    let state = joined(formed(3), [4]);
    assert_eq!(due(&state, 500), None);
    let state = settled(state);
    assert_eq!((due(&state, 99), due(&state, 100)), (None, Some(ShardId(0))));
    let state = settled(form(begin_and_finish(&state)));
    let owners: BTreeSet<NodeId> = state.shards.values().map(|at| at.leader).collect();
    assert_eq!((owners.len(), due(&state, 500)), (4, None));
}

#[test]
fn new_shard_is_noted_until_the_cluster_begins_again() {
    let state = formed(2);
    let state = finish(&begin(&state, 0).unwrap(), 2).unwrap();
    assert!(state.split_offs.contains(&ShardId(2)) && !state.split_offs.contains(&ShardId(0)));
    let state = state.refounded(NodeId(1), ClusterId(2), |_| true).unwrap();
    assert!(!state.split_offs.contains(&ShardId(2)));
}

#[test]
fn every_earlier_state_catches_up_with_the_splits_that_its_shards_know() {
    let mut states = vec![formed(2)];
    for (from, to) in [(0, 2), (2, 3)] {
        states.push(begin(states.last().unwrap(), from).unwrap());
        states.push(form(finish(states.last().unwrap(), to).unwrap()));
    }
    let last = states.last().unwrap().clone();
    for mut state in states {
        state
            .catch_up_with_splits(|shard, slot| last.slots[usize::from(slot.0)] != shard)
            .unwrap();
        assert_eq!(
            (&state.slots, &state.shards, state.split),
            (&last.slots, &last.shards, None)
        );
    }
    assert!(
        formed(2).catch_up_with_splits(|_, _| true).is_err(),
        "the order is unknown"
    );
}

#[test]
fn shard_is_not_split_onto_removed_nodes() {
    let mut state = formed(2);
    for (node, is_possible) in [(3, true), (2, false)] {
        state.nodes.get_mut(&NodeId(node)).unwrap().state = NodeState::Replaced;
        assert_eq!(begin(&state, 0).is_ok(), is_possible);
    }
}
