//! Leaderships follow the load of the shards, and large shards are split.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use clinch_membership::load::{Loads, ShardLoad};
use clinch_membership::size::ShardSize;
use clinch_membership::{ClusterState, Command, NodeRecord, NodeState, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, ShardId, WallMs};
use proptest::prelude::*;

const AVERAGE: Duration = Duration::from_secs(60);

#[expect(clippy::disallowed_methods, reason = "any instant serves as the beginning")]
fn beginning() -> Instant {
    Instant::now()
}

fn record(id: u64, capacity: u32, code_version: u32) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id),
        incarnation: Incarnation(1),
        address: format!("10.0.0.{id}:7420"),
        gateway: None,
        zone: String::new(),
        region: RegionId(0),
        code_version,
        capacity,
        state: NodeState::Up,
        actor_types: Vec::new(),
        reads: Default::default(),
    }
}

/// A cluster in which everything is in place. `nodes` are capacities and code versions.
fn cluster(shards: u32, replicas: u8, nodes: &[(u32, u32)]) -> ClusterState {
    let settings = Settings {
        shards,
        replicas,
        expect_nodes: 1,
    };
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), settings, WallMs(0)).unwrap();
    let records = (1..)
        .zip(nodes)
        .map(|(id, (capacity, code))| record(id, *capacity, *code));
    let joined = records.fold(state, |state, record| with(&state, Command::Join { record }));
    settled(with(&joined, Command::PlaceInitial))
}

fn with(state: &ClusterState, command: Command) -> ClusterState {
    state.apply(command).unwrap()
}

/// Lets replicas and leaders move until nothing is planned.
fn settled(mut state: ClusterState) -> ClusterState {
    loop {
        for (shard, at) in state.shards.clone() {
            let voters = at.desired;
            state = with(&state, Command::SetActual { shard, voters });
        }
        let base = state.version;
        let mut shards = state.repairs(&BTreeSet::new());
        if shards.is_empty() {
            shards = state.leaders_due();
        }
        if shards.is_empty() {
            return state;
        }
        state = with(&state, Command::SetDesired { base, shards });
    }
}

/// What the preferred leaders measure, with a busy share per shard.
fn measured(state: &ClusterState, busy: &[u32]) -> BTreeMap<ShardId, ShardLoad> {
    let shards = state.shards.iter().zip(busy);
    shards
        .map(|((&shard, at), &busy)| {
            (
                shard,
                ShardLoad {
                    owner: at.leader,
                    busy,
                },
            )
        })
        .collect()
}

/// The number of leaderships and the load of each node.
fn led(state: &ClusterState, busy: &[u32]) -> BTreeMap<NodeId, (usize, u32)> {
    let mut led: BTreeMap<NodeId, (usize, u32)> = BTreeMap::new();
    for (at, busy) in state.shards.values().zip(busy) {
        let node = led.entry(at.leader).or_default();
        *node = (node.0 + 1, node.1 + busy);
    }
    led
}

/// Four shards of three nodes. One node leads two of them, and only these are busy.
fn uneven() -> (ClusterState, Vec<u32>) {
    let state = cluster(4, 3, &[(1, 0), (1, 0), (1, 0)]);
    let counts = led(&state, &[0; 4]);
    let busiest = *counts.iter().find(|(_, (count, _))| *count == 2).unwrap().0;
    let busy = state
        .shards
        .values()
        .map(|at| if at.leader == busiest { 400 } else { 5 });
    let busy = busy.collect();
    (state, busy)
}

fn due(state: &ClusterState, busy: &[u32]) -> Option<ClusterState> {
    let now = beginning();
    let mut loads = Loads::new(AVERAGE);
    loads.measured(now, measured(state, busy));
    let shards = loads.swap_due(now, state)?;
    let base = state.version;
    Some(with(state, Command::SetDesired { base, shards }))
}

#[test]
fn two_busy_shards_of_one_node_get_different_leaders_and_an_even_load_stays() {
    let (state, busy) = uneven();
    let swapped = due(&state, &busy).expect("a swap");
    let loads: Vec<u32> = led(&swapped, &busy).values().map(|(_, load)| *load).collect();
    assert_eq!(loads.iter().max(), Some(&405), "{loads:?}");
    assert_eq!(due(&swapped, &busy), None);
}

#[test]
fn a_cluster_that_is_nearly_idle_or_has_one_busy_shard_never_swaps() {
    let (state, _) = uneven();
    let busiest = *led(&state, &[0; 4])
        .iter()
        .find(|(_, (count, _))| *count == 2)
        .unwrap()
        .0;
    let with_load = |load: u32| -> Vec<u32> {
        let shards = state.shards.values();
        shards
            .map(|at| if at.leader == busiest { load } else { 0 })
            .collect()
    };
    assert_eq!(due(&state, &with_load(49)), None);
    assert!(due(&state, &with_load(50)).is_some());
    let mut one = vec![0; 4];
    let alone = state.shards.values().position(|at| at.leader != busiest).unwrap();
    one[alone] = 1000;
    assert_eq!(
        due(&state, &one),
        None,
        "it would only move the load to another node"
    );
}

#[test]
fn nothing_is_swapped_while_something_else_changes_or_a_load_is_unknown() {
    let (state, busy) = uneven();
    let set = |id: u64, to: NodeState| Command::SetNodeState {
        node: NodeId(id),
        incarnation: None,
        state: to,
    };
    assert!(due(&state, &busy).is_some());
    assert_eq!(
        due(&with(&state, set(1, NodeState::Down)), &busy),
        None,
        "a node is down"
    );
    assert_eq!(due(&with(&state, set(3, NodeState::Draining)), &busy), None);
    let joined = with(
        &state,
        Command::Join {
            record: record(4, 1, 0),
        },
    );
    assert_eq!(due(&joined, &busy), None, "replicas will move to the new node");
    let newer = Command::Join {
        record: NodeRecord {
            incarnation: Incarnation(2),
            ..record(2, 1, 1)
        },
    };
    assert_eq!(
        due(&with(&state, newer), &busy),
        None,
        "leaderships will move to newer code"
    );
    let moving = Command::SetActual {
        shard: ShardId(0),
        voters: vec![NodeId(1), NodeId(2)],
    };
    assert_eq!(due(&with(&state, moving), &busy), None, "a shard lacks a replica");
    let shard = ShardId(0);
    let splitting = with(&state, Command::BeginSplit { shard });
    let to = splitting.split.unwrap().to;
    let voters = splitting.shards[&to].desired.clone();
    let splitting = with(&splitting, Command::SetActual { shard: to, voters });
    let more: Vec<u32> = busy.iter().copied().chain([0]).collect();
    assert_eq!(due(&splitting, &more), None, "a shard is being split");
    assert_eq!(due(&state, &busy[..3]), None, "one load is missing");

    let now = beginning();
    let mut loads = Loads::new(AVERAGE);
    let mut elsewhere = measured(&state, &busy);
    let load = elsewhere.values_mut().next().unwrap();
    load.owner = NodeId(load.owner.0 % 3 + 1);
    loads.measured(now, elsewhere);
    assert_eq!(
        loads.swap_due(now, &state),
        None,
        "a shard is not yet at its preferred leader"
    );
}

#[test]
fn a_shard_is_split_after_five_busy_minutes_without_a_break() {
    let state = cluster(2, 3, &[(1, 0), (1, 0), (1, 0)]);
    let begun = beginning();
    let mut loads = Loads::new(AVERAGE);
    let mut minute = |at: u64, busy: [u32; 2], state: &ClusterState| {
        let now = begun + AVERAGE * u32::try_from(at).unwrap();
        loads.measured(now, measured(state, &busy));
        loads.split_due(now, state)
    };
    for at in 0..4 {
        assert_eq!(minute(at, [600, 700], &state), None);
    }
    assert_eq!(minute(4, [599, 700], &state), None);
    assert_eq!(
        minute(5, [900, 700], &state),
        Some(ShardId(1)),
        "the other one had a break"
    );
    assert_eq!(
        minute(10, [900, 700], &state),
        Some(ShardId(0)),
        "the busiest one comes first"
    );
    let shard = ShardId(0);
    let splitting = with(&state, Command::BeginSplit { shard });
    assert_eq!(minute(11, [900, 700], &splitting), None);

    let full = cluster(1024, 3, &[(1, 0), (1, 0), (1, 0)]);
    let mut loads = Loads::new(AVERAGE);
    for now in [begun, begun + AVERAGE * 6] {
        loads.measured(now, measured(&full, &[1000; 1024]));
        assert_eq!(
            loads.split_due(now, &full),
            None,
            "a shard with one slot cannot be split"
        );
    }
}

#[test]
fn the_largest_shard_above_the_limit_is_split_if_that_helps() {
    const GIB: u64 = 1 << 30;
    let state = cluster(4, 3, &[(1, 0), (1, 0), (1, 0)]);
    let size = |bytes, leaving, slots| ShardSize {
        bytes,
        leaving,
        slots,
    };
    let due = |state: &ClusterState, sizes: &[ShardSize]| {
        let sizes = (0..).map(ShardId).zip(sizes.iter().copied()).collect();
        state.shard_too_large(&sizes, 4 * GIB)
    };
    assert_eq!(due(&state, &[]), None, "nothing is known yet");
    assert_eq!(due(&state, &[size(4 * GIB, 2 * GIB, 256)]), None);
    let sizes = [
        size(5 * GIB, 2 * GIB, 256),
        size(6 * GIB, 3 * GIB, 256),
        // One actor has most of the data. It stays, or it moves.
        size(9 * GIB, GIB, 256),
        size(9 * GIB, 8 * GIB, 256),
    ];
    assert_eq!(due(&state, &sizes), Some(ShardId(1)));

    let shard = ShardId(1);
    let splitting = with(&state, Command::BeginSplit { shard });
    assert_eq!(due(&splitting, &sizes), None, "one shard is split at a time");
    let new = splitting.split.unwrap().to;
    let unsettled = with(&splitting, Command::FinishSplit { shard: new });
    assert_eq!(
        due(&unsettled, &sizes),
        None,
        "the replicas of the new shard have formed no group"
    );
    let split = settled(unsettled);
    assert_eq!(
        due(&split, &sizes),
        Some(ShardId(0)),
        "the size of shard 1 is from before its split"
    );
    let voters = vec![NodeId(1), NodeId(2)];
    let moving = with(&state, Command::SetActual { shard, voters });
    assert_eq!(due(&moving, &sizes), None, "a replica moves");
    let full = cluster(1024, 3, &[(1, 0), (1, 0), (1, 0)]);
    assert_eq!(
        due(&full, &[size(9 * GIB, 4 * GIB, 1)]),
        None,
        "a slot cannot be divided"
    );
}

proptest! {
    /// For any cluster and any steady load: swaps keep the number of leaderships per node, the placement does not undo them, each one
    /// lowers the load of the busiest node, and they end.
    #[test]
    fn swaps_keep_the_counts_even_and_no_plan_undoes_them(
        nodes in prop::collection::vec((1u32..3, 0u32..2), 2..8),
        replicas in 1u8..5,
        busy in prop::collection::vec(prop_oneof![Just(0u32), 0u32..100, 0u32..1000], 1..24),
    ) {
        let mut state = cluster(busy.len() as u32, replicas, &nodes);
        let counts = |state: &ClusterState| -> Vec<usize> {
            led(state, &busy).values().map(|(count, _)| *count).collect()
        };
        let most = |state: &ClusterState| -> u32 {
            let loads = led(state, &busy);
            loads.iter().map(|(node, (_, load))| load * 1000 / state.nodes[node].capacity).max().unwrap_or(0)
        };
        let mut loads = Loads::new(AVERAGE);
        let mut now = beginning();
        let mut swapped: BTreeMap<ShardId, Instant> = BTreeMap::new();
        let mut last = None;
        let (mut quiet, mut swaps) = (0, 0);
        // The shards may be swapped again after ten times the average.
        while quiet < 45 {
            now += AVERAGE / 4;
            loads.measured(now, measured(&state, &busy));
            let Some(shards) = loads.swap_due(now, &state) else {
                quiet += 1;
                continue;
            };
            quiet = 0;
            swaps += 1;
            prop_assert!(swaps <= 100, "the swaps do not end");
            prop_assert!(last.is_none_or(|at| now - at >= AVERAGE / 2), "one swap in half of the time");
            last = Some(now);
            for (shard, desired) in &shards {
                let before = swapped.insert(*shard, now);
                prop_assert!(before.is_none_or(|at| now - at >= AVERAGE * 10), "shard {} moves again", shard);
                let (from, to) = (&state.nodes[&state.shards[shard].leader], &state.nodes[&desired.leader]);
                prop_assert_eq!(from.code_version, to.code_version);
                prop_assert_eq!(&desired.replicas, &state.shards[shard].desired);
            }
            loads.swapped(now, shards.keys().copied());
            let base = state.version;
            let next = with(&state, Command::SetDesired { base, shards });
            prop_assert!(next.leaders_due().is_empty(), "the planner moves {:?}", next.leaders_due());
            prop_assert!(next.repairs(&BTreeSet::new()).is_empty());
            prop_assert_eq!(counts(&next), counts(&state));
            prop_assert!(most(&next) <= most(&state));
            state = next;
        }
    }
}
