//! Which nodes get the replicas that shards lack.

use std::collections::{BTreeMap, BTreeSet};

use clinch_membership::{ClusterState, Command, NodeChange, NodeRecord, NodeState, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, ShardId, WallMs};
use proptest::prelude::*;

const SHARDS: u32 = 12;

fn record(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id),
        incarnation: Incarnation(1),
        address: format!("10.0.0.{id}:7420"),
        gateway: None,
        zone: String::new(),
        region: RegionId(0),
        code_version: 0,
        capacity: 1,
        state: NodeState::Up,
        actor_types: Vec::new(),
        reads: Default::default(),
    }
}

fn with(state: &ClusterState, command: Command) -> ClusterState {
    state.apply(command).unwrap()
}

fn joined(state: &ClusterState, id: u64) -> ClusterState {
    with(state, Command::Join { record: record(id) })
}

fn set(state: &ClusterState, id: u64, to: NodeState) -> ClusterState {
    let (node, incarnation) = (NodeId(id), None);
    with(
        state,
        Command::SetNodeState {
            node,
            incarnation,
            state: to,
        },
    )
}

/// The members of each group become what is desired.
fn settled(state: &ClusterState) -> ClusterState {
    let shards: Vec<(ShardId, Vec<NodeId>)> = state
        .shards
        .iter()
        .map(|(id, at)| (*id, at.desired.clone()))
        .collect();
    shards.into_iter().fold(state.clone(), |state, (shard, voters)| {
        with(&state, Command::SetActual { shard, voters })
    })
}

/// The state after the repairs are recorded, and the number of changed shards.
fn repaired(state: &ClusterState, given_up: &[u64]) -> (ClusterState, usize) {
    let given_up: BTreeSet<NodeId> = given_up.iter().copied().map(NodeId).collect();
    let shards = state.repairs(&given_up);
    let count = shards.len();
    (
        with(
            state,
            Command::SetDesired {
                base: state.version,
                shards,
            },
        ),
        count,
    )
}

fn cluster(nodes: u32, replicas: u8) -> ClusterState {
    let settings = Settings {
        shards: SHARDS,
        replicas,
        expect_nodes: nodes,
    };
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), settings, WallMs(0)).unwrap();
    let state = (1..=u64::from(nodes)).fold(state, |state, id| joined(&state, id));
    settled(&with(&state, Command::PlaceInitial))
}

fn loads(state: &ClusterState) -> BTreeMap<u64, usize> {
    let mut loads = BTreeMap::new();
    for node in state.shards.values().flat_map(|at| &at.desired) {
        *loads.entry(node.0).or_default() += 1;
    }
    loads
}

#[test]
fn shards_of_one_node_get_two_more_replicas_with_the_third_node_and_the_fourth_gets_its_share() {
    let one = cluster(1, 1);
    let two = joined(&one, 2);
    assert_eq!(two.settings.replicas, 3, "one node alone could not have had more");
    assert_eq!(repaired(&two, &[]).1, 0, "two voters would survive no loss");
    let (three, changed) = repaired(&joined(&two, 3), &[]);
    assert_eq!(
        (changed, loads(&three)),
        (12, BTreeMap::from([(1, 12), (2, 12), (3, 12)]))
    );
    let leads = |id| three.shards.values().filter(|at| at.leader == NodeId(id)).count();
    assert_eq!(
        (leads(1), leads(2), leads(3)),
        (4, 4, 4),
        "leaderships are shared"
    );
    assert_eq!(repaired(&three, &[]).1, 0, "it is decided once");
    let (even, changed) = repaired(&joined(&settled(&three), 4), &[]);
    assert_eq!(
        (changed, loads(&even)),
        (9, BTreeMap::from([(1, 9), (2, 9), (3, 9), (4, 9)])),
        "no more replicas move than needed"
    );
    assert_eq!(repaired(&settled(&even), &[]).1, 0, "it stays so");
    // Two nodes that join together share what is missing with the next ones.
    let four = repaired(&joined(&joined(&two, 3), 4), &[]).0;
    assert_eq!(loads(&four), BTreeMap::from([(1, 12), (2, 8), (3, 8), (4, 8)]));
}

#[test]
fn shards_of_one_node_get_more_replicas_also_if_a_gateway_has_joined_before_they_were_placed() {
    let settings = Settings {
        shards: SHARDS,
        replicas: 1,
        expect_nodes: 1,
    };
    let empty = ClusterState::new(ClusterId(1), "t", RegionId(0), settings, WallMs(0)).unwrap();
    let gateway = NodeRecord {
        region: RegionId(1),
        ..record(9)
    };
    let two = with(&joined(&empty, 1), Command::Join { record: gateway });
    let placed = settled(&with(&two, Command::PlaceInitial));
    let (three, _) = repaired(&joined(&joined(&placed, 2), 3), &[]);
    assert_eq!(loads(&three), BTreeMap::from([(1, 12), (2, 12), (3, 12)]));
}

#[test]
fn a_new_node_that_dies_on_the_way_is_replaced_at_once() {
    let three = repaired(&joined(&joined(&cluster(1, 1), 2), 3), &[]).0;
    let (alone, changed) = repaired(&set(&three, 3, NodeState::Down), &[]);
    assert_eq!(
        (changed, loads(&alone)),
        (12, BTreeMap::from([(1, 12)])),
        "it had no vote yet"
    );
    let (again, _) = repaired(&joined(&alone, 4), &[]);
    assert_eq!(loads(&again), BTreeMap::from([(1, 12), (2, 12), (4, 12)]));
}

#[test]
fn a_shard_without_a_majority_waits_for_its_nodes() {
    let lost = set(&cluster(3, 1), 2, NodeState::Down);
    assert_eq!(repaired(&lost, &[2]).1, 0, "the only replica is on node 2");
}

#[test]
fn a_lost_node_is_replaced_only_when_it_is_given_up_and_another_one_is_there() {
    let lost = set(&cluster(3, 3), 2, NodeState::Down);
    assert_eq!(repaired(&lost, &[]).1, 0, "it may come back");
    assert_eq!(repaired(&lost, &[2]).1, 0, "there is no other node");
    let spare = joined(&lost, 4);
    assert_eq!(repaired(&spare, &[]).1, 0, "it may still come back");
    let (next, changed) = repaired(&spare, &[2]);
    assert_eq!(
        (changed, loads(&next)),
        (12, BTreeMap::from([(1, 12), (3, 12), (4, 12)]))
    );
    assert!(next.shards.values().all(|at| at.leader != NodeId(2)));
    // The next control leader does not know for how long the node has been away.
    assert_eq!(repaired(&next, &[]).1, 0, "the decision stands");
    // The node returns before the new replicas vote: it keeps its share.
    let back = repaired(&set(&next, 2, NodeState::Up), &[]).0;
    assert_eq!(loads(&back), BTreeMap::from([(1, 9), (2, 9), (3, 9), (4, 9)]));
    assert_eq!(repaired(&settled(&next), &[2]).1, 0);
}

#[test]
fn the_replicas_of_a_drained_node_go_to_others_and_a_drain_without_room_is_refused() {
    let three = cluster(3, 3);
    let node = NodeId(3);
    let refused = three
        .change_node(node, NodeChange::Drain)
        .unwrap_err()
        .to_string();
    assert_eq!(
        refused,
        "node 3 cannot be drained: 2 nodes would stay, and shards have 3 replicas. Start another node first, or run `clinch set replicas 1`"
    );
    let four = joined(&three, 4);
    let command = four.change_node(node, NodeChange::Drain).unwrap().unwrap();
    let draining = with(&four, command);
    assert_eq!(
        draining.change_node(node, NodeChange::Drain),
        Ok(None),
        "it is drained once"
    );
    let second = draining.change_node(NodeId(4), NodeChange::Drain);
    assert!(
        second.is_err(),
        "node 4 has no replica yet, but gets those of node 3"
    );
    let (moved, changed) = repaired(&draining, &[]);
    assert_eq!(
        (changed, loads(&moved)),
        (12, BTreeMap::from([(1, 12), (2, 12), (4, 12)]))
    );
    assert!(moved.shards.values().all(|at| at.leader != node));
    let refused = moved
        .change_node(node, NodeChange::Remove)
        .unwrap_err()
        .to_string();
    assert!(refused.contains("it has 12 replicas"), "{refused}");
    let empty = settled(&moved);
    let left = with(
        &empty,
        empty.change_node(node, NodeChange::Remove).unwrap().unwrap(),
    );
    assert_eq!(left.nodes[&node].state, NodeState::Left);
    assert_eq!(repaired(&left, &[]).1, 0, "everything is in place");
    // After a drain that is ended early, the node keeps its share.
    let kept = with(
        &moved,
        moved.change_node(node, NodeChange::Keep).unwrap().unwrap(),
    );
    assert_eq!(
        loads(&repaired(&kept, &[]).0),
        BTreeMap::from([(1, 9), (2, 9), (3, 9), (4, 9)])
    );
}

#[test]
fn a_growing_cluster_keeps_three_nodes_also_while_one_is_down() {
    let three = joined(&joined(&cluster(1, 1), 2), 3);
    for state in [set(&three, 1, NodeState::Down), three] {
        let refused = state.change_node(NodeId(2), NodeChange::Drain).unwrap_err();
        assert!(refused.to_string().contains("3 replicas"), "{refused}");
    }
}

#[test]
fn one_node_hands_everything_to_another() {
    let two = joined(&cluster(1, 1), 2);
    let draining = with(
        &two,
        two.change_node(NodeId(1), NodeChange::Drain).unwrap().unwrap(),
    );
    assert_eq!(loads(&repaired(&draining, &[]).0), BTreeMap::from([(2, 12)]));
}

#[test]
fn a_dead_node_is_removed_only_while_its_shards_have_a_majority() {
    let four = joined(&cluster(3, 3), 4);
    let change = |state: &ClusterState| state.change_node(NodeId(3), NodeChange::RemoveDead);
    assert!(change(&four).unwrap_err().to_string().contains("node 3 answers"));
    let one_down = set(&four, 3, NodeState::Down);
    let removed = with(&one_down, change(&one_down).unwrap().unwrap());
    assert_eq!(
        loads(&repaired(&removed, &[]).0),
        BTreeMap::from([(1, 12), (2, 12), (4, 12)])
    );
    let two_down = set(&one_down, 2, NodeState::Down);
    let refused = change(&two_down).unwrap_err().to_string();
    assert!(
        refused.contains("have no majority of their replicas: 0, 1, 2"),
        "{refused}"
    );
}

#[test]
fn groups_get_smaller_when_too_many_of_their_voters_are_gone_for_good() {
    let mut state = cluster(5, 5);
    for id in [4, 5] {
        state = set(&state, id, NodeState::Down);
        let removal = state.change_node(NodeId(id), NodeChange::RemoveDead).unwrap();
        state = with(&state, removal.unwrap());
    }
    let (three, _) = at_rest(state, &[]);
    assert_eq!(loads(&three), BTreeMap::from([(1, 12), (2, 12), (3, 12)]));
    let (four, _) = at_rest(joined(&three, 6), &[]);
    assert_eq!(loads(&four), BTreeMap::from([(1, 9), (2, 9), (3, 9), (6, 9)]));
    let (five, _) = at_rest(joined(&four, 7), &[]);
    assert!(
        loads(&five).values().all(|count| *count == 12),
        "{:?}",
        loads(&five)
    );
}

/// Lets replicas and leaderships move until nothing is planned. Returns the number of replicas that were made.
fn at_rest(mut state: ClusterState, given_up: &[u64]) -> (ClusterState, usize) {
    let mut made = 0;
    for _ in 0..100 {
        state = settled(&state);
        let gone: BTreeSet<NodeId> = given_up.iter().copied().map(NodeId).collect();
        let mut shards = state.repairs(&gone);
        if shards.is_empty() {
            shards = state.leaders_due();
        }
        if shards.is_empty() {
            return (state, made);
        }
        for (shard, desired) in &shards {
            let actual = &state.shards[shard].actual;
            made += desired
                .replicas
                .iter()
                .filter(|node| !actual.contains(node))
                .count();
        }
        let base = state.version;
        state = with(&state, Command::SetDesired { base, shards });
    }
    panic!("the replicas never come to rest");
}

/// A change of the nodes or of the shards.
#[derive(Debug, Clone)]
enum Change {
    Join,
    Drain(prop::sample::Index),
    Lose(prop::sample::Index),
    Split(prop::sample::Index),
}

fn changes() -> impl Strategy<Value = Vec<Change>> {
    let one = prop_oneof![
        Just(Change::Join),
        any::<prop::sample::Index>().prop_map(Change::Drain),
        any::<prop::sample::Index>().prop_map(Change::Lose),
        any::<prop::sample::Index>().prop_map(Change::Split),
    ];
    prop::collection::vec(one, 1..10)
}

proptest! {
    /// After each change, all nodes have equal numbers of replicas and of leaderships, give or take one. Few more replicas are made than
    /// a joining node gets, or than a leaving one had.
    #[test]
    fn any_change_ends_even_and_moves_little_more_than_it_must(nodes in 3u32..9, changes in changes()) {
        let mut state = at_rest(cluster(nodes, 3), &[]).0;
        for (round, change) in (100u64..).zip(changes) {
            let present: Vec<u64> = state.placeable().map(|node| node.id.0).collect();
            let before = loads(&state);
            let gone = |pick: &prop::sample::Index| present[pick.index(present.len())];
            let (next, given_up, leaving) = match &change {
                Change::Join => (joined(&state, round), vec![], None),
                Change::Drain(_) | Change::Lose(_) if present.len() < 4 => continue,
                Change::Drain(pick) => {
                    let node = gone(pick);
                    (set(&state, node, NodeState::Draining), vec![], Some(node))
                }
                Change::Lose(pick) => {
                    let node = gone(pick);
                    (set(&state, node, NodeState::Down), vec![node], Some(node))
                }
                Change::Split(pick) => {
                    let shard = ShardId(pick.index(state.shards.len()) as u32);
                    let split = settled(&with(&state, Command::BeginSplit { shard }));
                    let to = split.split.unwrap().to;
                    (with(&split, Command::FinishSplit { shard: to }), vec![], None)
                }
            };
            let (next, made) = at_rest(next, &given_up);
            let after = loads(&next);
            let needed = match leaving {
                Some(node) => before[&node],
                None => after.get(&round).copied().unwrap_or(1),
            };
            prop_assert!(made <= needed + needed / 10 + 2, "{:?}: {} replicas made, {} needed", change, made, needed);
            let stay: Vec<u64> = next.placeable().map(|node| node.id.0).filter(|id| Some(*id) != leaving).collect();
            let counts = |all: &BTreeMap<u64, usize>| -> Vec<usize> {
                stay.iter().map(|node| all.get(node).copied().unwrap_or(0)).collect()
            };
            let mut led: BTreeMap<u64, usize> = BTreeMap::new();
            for at in next.shards.values() {
                prop_assert_eq!(at.desired.len(), 3);
                *led.entry(at.leader.0).or_default() += 1;
            }
            for counts in [counts(&after), counts(&led)] {
                let (least, most) = (counts.iter().min().unwrap(), counts.iter().max().unwrap());
                prop_assert!(most - least <= 1, "{:?}: {:?}", change, counts);
            }
            let removal = match change {
                Change::Drain(_) => NodeChange::Remove,
                _ => NodeChange::RemoveDead,
            };
            state = match leaving {
                Some(node) => with(&next, next.change_node(NodeId(node), removal).unwrap().unwrap()),
                None => next,
            };
        }
    }
}

#[test]
fn a_new_shard_that_has_not_formed_delays_no_repair_and_follows_its_old_shard_afterwards() {
    let (old, new) = (ShardId(0), ShardId(SHARDS));
    let begun = with(&cluster(3, 3), Command::BeginSplit { shard: old });
    let lost = set(&joined(&begun, 4), 3, NodeState::Down);
    let (mut state, changed) = repaired(&lost, &[3]);
    let nodes = |ids: [u64; 3]| ids.map(NodeId).to_vec();
    assert_eq!((changed, &state.shards[&new].desired), (12, &nodes([1, 2, 3])));
    state = settled(&state);
    let (state, changed) = repaired(&state, &[3]);
    assert_eq!((changed, &state.shards[&new].desired), (1, &nodes([1, 2, 4])));
}

#[test]
fn a_shard_that_loses_its_majority_during_a_repair_delays_no_other_one() {
    let first = set(&cluster(6, 3), 1, NodeState::Down);
    let (begun, _) = repaired(&first, &[1]);
    let stuck = begun
        .shards
        .values()
        .find(|at| at.actual.contains(&NodeId(1)))
        .unwrap();
    let second = *stuck.actual.iter().find(|node| node.0 != 1).unwrap();
    let (state, changed) = repaired(&set(&begun, second.0, NodeState::Down), &[1, second.0]);
    assert!(changed > 0);
    for at in state.shards.values().filter(|at| !at.actual.contains(&NodeId(1))) {
        assert!(!at.desired.contains(&second), "{at:?}");
    }
}
