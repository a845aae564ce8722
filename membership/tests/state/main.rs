//! Properties of the cluster state: every accepted command keeps the invariants, and every refusal states its reason.

mod encoding;

use std::collections::BTreeMap;

use clinch_membership::{
    ClusterState, Command, Desired, Fact, NodeRecord, NodeState, Reads, Rejected, Secret, Setting, Settings,
    limits,
};
use clinch_types::{ClusterId, Epoch, Incarnation, NodeId, RegionId, ShardId, Slot, WallMs, codec};
use proptest::prelude::*;

fn cluster(settings: Settings) -> ClusterState {
    ClusterState::new(ClusterId(7), "test", RegionId(0), settings, WallMs(1_000)).expect("sound settings")
}

fn record(id: u64, incarnation: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id) + 100,
        incarnation: Incarnation(incarnation),
        address: format!("10.0.0.{id}:7000"),
        gateway: Some(format!("http://10.0.0.{id}:6420")),
        zone: "a".to_owned(),
        region: RegionId(0),
        code_version: 1,
        capacity: 1,
        state: NodeState::Up,
        actor_types: vec!["counter".to_owned()],
        reads: Reads::default(),
    }
}

fn join(id: u64) -> Command {
    Command::Join {
        record: record(id, 1),
    }
}

fn set_state(id: u64, state: NodeState) -> Command {
    Command::SetNodeState {
        node: NodeId(id),
        incarnation: None,
        state,
    }
}

/// Applies all commands. Panics with the first refused one.
fn apply_all(mut state: ClusterState, commands: impl IntoIterator<Item = Command>) -> ClusterState {
    for command in commands {
        let what = format!("{command:?}");
        state = state
            .apply(command)
            .unwrap_or_else(|error| panic!("{what}: {error}"));
        state
            .check_invariants()
            .unwrap_or_else(|broken| panic!("{what}: {broken}"));
    }
    state
}

/// Four nodes, with all shards placed.
fn placed() -> ClusterState {
    apply_all(
        cluster(Settings::default()),
        [join(1), join(2), join(3), join(4), Command::PlaceInitial],
    )
}

#[test]
fn the_version_grows_by_one_with_each_change_and_not_without() {
    let one = cluster(Settings::default()).apply(join(1)).unwrap();
    assert_eq!(one.version, 1);
    let again = one.apply(join(1)).unwrap();
    assert_eq!(again, one, "a repeated join changes nothing");
    let same = one.apply(set_state(1, NodeState::Up)).unwrap();
    assert_eq!(same.version, 1);
    assert_eq!(one.apply(set_state(1, NodeState::Draining)).unwrap().version, 2);
}

#[test]
fn a_copied_data_directory_is_refused() {
    let mut copy = record(9, 1);
    copy.storage_id = record(2, 1).storage_id;
    let (node, owner) = (NodeId(9), NodeId(2));
    assert_eq!(
        placed().apply(Command::Join { record: copy }),
        Err(Rejected::StorageTaken { node, owner })
    );
}

#[test]
fn a_restart_updates_the_record_and_an_earlier_start_is_refused() {
    let down = placed().apply(set_state(2, NodeState::Down)).unwrap();
    let mut restarted = record(2, 5);
    restarted.address = "10.0.0.99:7000".to_owned();
    let up = down.apply(Command::Join { record: restarted }).unwrap();
    let node = &up.nodes[&NodeId(2)];
    assert_eq!((node.state, node.incarnation), (NodeState::Up, Incarnation(5)));
    assert_eq!(node.address, "10.0.0.99:7000");
    let late = Command::Join { record: record(2, 4) };
    assert!(matches!(up.apply(late), Err(Rejected::OldIncarnation { .. })));
    let verdict = Command::SetNodeState {
        node: NodeId(2),
        incarnation: Some(Incarnation(1)),
        state: NodeState::Down,
    };
    assert!(
        matches!(up.apply(verdict), Err(Rejected::OldIncarnation { .. })),
        "a verdict about the last start"
    );
}

#[test]
fn a_restart_does_not_end_a_drain() {
    let draining = placed().apply(set_state(2, NodeState::Draining)).unwrap();
    let restarted = draining.apply(Command::Join { record: record(2, 2) }).unwrap();
    assert_eq!(restarted.nodes[&NodeId(2)].state, NodeState::Draining);
}

#[test]
fn an_id_that_left_or_was_replaced_is_never_used_again() {
    let left = apply_all(
        cluster(Settings::default()),
        [
            join(1),
            set_state(1, NodeState::Draining),
            set_state(1, NodeState::Left),
        ],
    );
    for state in [
        left,
        apply_all(
            placed(),
            [set_state(1, NodeState::Down), set_state(1, NodeState::Replaced)],
        ),
    ] {
        let back = Command::Join { record: record(1, 9) };
        assert!(matches!(state.apply(back), Err(Rejected::Gone { .. })));
        assert!(matches!(
            state.apply(set_state(1, NodeState::Up)),
            Err(Rejected::BadTransition { .. })
        ));
        assert!(state.nodes[&NodeId(1)].actor_types.is_empty());
    }
}

#[test]
fn a_node_leaves_only_when_nothing_is_on_it() {
    let draining = placed().apply(set_state(1, NodeState::Draining)).unwrap();
    let leave = set_state(1, NodeState::Left);
    assert!(matches!(
        draining.apply(leave.clone()),
        Err(Rejected::StillInUse { .. })
    ));
    let shards = draining.rebalanced();
    assert!(!shards.is_empty());
    let base = draining.version;
    let mut state = apply_all(draining, [Command::SetDesired { base, shards }]);
    assert_eq!(state.shards_on(NodeId(1)).count(), 0);
    // A node also cannot leave while a group has it as a voter.
    let voters = vec![NodeId(1), NodeId(2)];
    state = apply_all(
        state,
        [Command::SetActual {
            shard: ShardId(3),
            voters,
        }],
    );
    let held = Rejected::StillInUse {
        node: NodeId(1),
        shard: ShardId(3),
    };
    assert_eq!(state.apply(leave.clone()), Err(held));
    let voters = vec![NodeId(3), NodeId(2)];
    apply_all(
        state,
        [
            Command::SetActual {
                shard: ShardId(3),
                voters,
            },
            leave,
        ],
    );
}

#[test]
fn the_first_placement_waits_for_the_nodes_expected_and_happens_once() {
    let settings = Settings {
        expect_nodes: 3,
        ..Settings::default()
    };
    let mut joining = record(3, 1);
    joining.state = NodeState::Joining;
    let two = apply_all(
        cluster(settings),
        [join(1), join(2), Command::Join { record: joining }],
    );
    let early = Rejected::TooFewNodes { up: 2, expected: 3 };
    assert_eq!(two.apply(Command::PlaceInitial), Err(early));
    let three = apply_all(two, [set_state(3, NodeState::Up), Command::PlaceInitial]);
    assert_eq!(
        (three.shards.len(), three.slots.len()),
        (16, usize::from(Slot::COUNT))
    );
    assert!(
        three
            .shards
            .values()
            .all(|at| at.desired.len() == 3 && at.actual.is_empty())
    );
    assert!(matches!(
        three.apply(Command::PlaceInitial),
        Err(Rejected::AlreadyPlaced { .. })
    ));
}

#[test]
fn nodes_of_another_region_or_without_capacity_hold_no_shards() {
    let (mut far, mut small) = (record(2, 1), record(3, 1));
    far.region = RegionId(1);
    small.capacity = 0;
    let commands = [
        join(1),
        Command::Join { record: far },
        Command::Join { record: small },
        Command::PlaceInitial,
    ];
    let state = apply_all(cluster(Settings::default()), commands);
    assert!(state.shards.values().all(|at| at.desired == [NodeId(1)]));
    let mut moved = record(2, 2);
    moved.region = RegionId(0);
    assert!(matches!(
        state.apply(Command::Join { record: moved }),
        Err(Rejected::WrongRegion { .. })
    ));
}

#[test]
fn a_plan_from_an_older_state_or_onto_an_unfit_node_is_refused() {
    let state = placed();
    let desired = |nodes: &[u64], leader| Desired {
        replicas: nodes.iter().map(|&id| NodeId(id)).collect(),
        leader: NodeId(leader),
    };
    let set = |base, nodes: &[u64], leader| Command::SetDesired {
        base,
        shards: BTreeMap::from([(ShardId(0), desired(nodes, leader))]),
    };
    let now = state.version;
    assert_eq!(
        state.apply(set(now - 1, &[1, 2, 3], 1)),
        Err(Rejected::Stale {
            base: now - 1,
            current: now
        })
    );
    assert!(matches!(
        state.apply(set(now, &[1, 1, 3], 1)),
        Err(Rejected::BadReplicas { .. })
    ));
    assert!(matches!(
        state.apply(set(now, &[], 1)),
        Err(Rejected::BadReplicas { .. })
    ));
    assert!(matches!(
        state.apply(set(now, &[1, 2, 3], 4)),
        Err(Rejected::BadLeader { .. })
    ));
    assert_eq!(
        state.apply(set(now, &[1, 2, 8], 1)),
        Err(Rejected::UnknownNode { node: NodeId(8) })
    );
    let joined = apply_all(state, [join(5), set_state(5, NodeState::Down)]);
    let onto_down = joined.apply(set(joined.version, &[1, 2, 5], 1));
    assert!(matches!(onto_down, Err(Rejected::CannotGain { .. })));
    let sorted = apply_all(joined.clone(), [set(joined.version, &[4, 2, 1], 4)]);
    assert_eq!(
        sorted.shards[&ShardId(0)].desired,
        [NodeId(1), NodeId(2), NodeId(4)]
    );
}

#[test]
fn a_settled_cluster_needs_no_rebalance_and_a_grown_one_does() {
    let state = placed();
    assert!(state.rebalanced().is_empty());
    let down = apply_all(state.clone(), [set_state(2, NodeState::Down)]);
    assert!(down.rebalanced().is_empty(), "a reboot moves nothing");
    let replaced = apply_all(down, [set_state(2, NodeState::Replaced)]);
    let plan = replaced.rebalanced();
    assert!(
        plan.values()
            .all(|desired| !desired.replicas.contains(&NodeId(2)))
    );
    let base = replaced.version;
    let repaired = apply_all(replaced, [Command::SetDesired { base, shards: plan }]);
    assert!(repaired.rebalanced().is_empty());
    let grown = apply_all(state, [join(5)]);
    assert!(!grown.rebalanced().is_empty());
    assert!(cluster(Settings::default()).rebalanced().is_empty());
}

#[test]
fn namespaces_are_checked() {
    let create = |name: &str| Command::CreateNamespace {
        name: name.to_owned(),
        created: WallMs(5),
    };
    let state = cluster(Settings::default());
    assert!(state.namespaces.contains_key("default"));
    let state = apply_all(state, [create("shop")]);
    assert_eq!(state.apply(create("shop")).unwrap(), state);
    for bad in ["", "a b", "a/b", "ü"] {
        assert!(
            matches!(state.apply(create(bad)), Err(Rejected::Malformed { .. })),
            "{bad:?}"
        );
    }
    assert!(matches!(
        state.apply(create(&"x".repeat(65))),
        Err(Rejected::TooLong { len: 65, max: 64, .. })
    ));
}

#[test]
fn the_secret_of_inspectors_is_made_once_and_can_be_revoked() {
    let make = |byte| Command::MakeInspectorSecret {
        secret: [byte; 32],
        created: WallMs(5),
    };
    let state = cluster(Settings::default());
    let secret = |state: &ClusterState| state.inspector_secret.map(|made| made.secret[0]);
    assert_eq!(secret(&state), None);
    let state = apply_all(state, [make(1), make(2)]);
    assert_eq!(secret(&state), Some(1), "the first stays");
    let state = apply_all(state, [Command::Revoke(Secret::Inspector), make(3)]);
    assert_eq!(secret(&state), Some(3));
}

#[test]
fn settings_out_of_range_are_refused_and_shards_are_fixed_once_placed() {
    let state = placed();
    let set = |setting| Command::SetSetting { setting };
    assert!(matches!(
        state.apply(set(Setting::Shards(32))),
        Err(Rejected::AlreadyPlaced { .. })
    ));
    assert!(matches!(
        state.apply(set(Setting::Replicas(8))),
        Err(Rejected::OutOfRange { value: 8, .. })
    ));
    assert!(matches!(
        state.apply(set(Setting::ExpectNodes(0))),
        Err(Rejected::OutOfRange { .. })
    ));
    let fewer = apply_all(state, [set(Setting::Replicas(1))]);
    assert_eq!(fewer.rebalanced().len(), 16);
    apply_all(cluster(Settings::default()), [set(Setting::Shards(32))]);
}

#[test]
fn records_over_their_limits_are_refused_with_the_limit() {
    let state = cluster(Settings::default());
    let with = |change: fn(&mut NodeRecord)| {
        let mut record = record(1, 1);
        change(&mut record);
        state.apply(Command::Join { record }).unwrap_err()
    };
    assert!(matches!(
        with(|node| node.address = "x".repeat(263)),
        Rejected::TooLong { max: 262, .. }
    ));
    assert!(matches!(
        with(|node| node.address.clear()),
        Rejected::Malformed { .. }
    ));
    assert!(matches!(
        with(|node| node.zone = "z".repeat(65)),
        Rejected::TooLong { max: 64, .. }
    ));
    assert!(matches!(
        with(|node| node.capacity = 1_001),
        Rejected::OutOfRange { .. }
    ));
    assert!(matches!(
        with(|node| node.actor_types = vec!["t".repeat(64); 114]),
        Rejected::TooLong { .. }
    ));
    assert!(matches!(
        with(|node| node.state = NodeState::Down),
        Rejected::BadTransition { .. }
    ));
}

#[test]
fn routes_show_present_nodes_replicas_and_owners_as_last_heard() {
    let state = apply_all(
        placed(),
        [set_state(4, NodeState::Down), set_state(4, NodeState::Replaced)],
    );
    let voters = vec![NodeId(2), NodeId(3)];
    let state = apply_all(
        state,
        [Command::SetActual {
            shard: ShardId(1),
            voters: voters.clone(),
        }],
    );
    let map = state.route_map(&BTreeMap::from([(ShardId(0), (NodeId(3), Epoch(9)))]));
    assert_eq!((map.cluster, map.version), (ClusterId(7), state.version));
    assert_eq!(
        (map.shards[&ShardId(0)].owner, map.shards[&ShardId(0)].epoch),
        (Some(NodeId(3)), Epoch(9))
    );
    let replicas = |shard| {
        let mut replicas = map.shards[&ShardId(shard)].replicas.clone();
        replicas.sort_unstable();
        replicas
    };
    assert_eq!(replicas(0), state.shards[&ShardId(0)].desired);
    assert_eq!((map.shards[&ShardId(1)].owner, replicas(1)), (None, voters));
    for (shard, route) in map.shards.iter().skip(2) {
        assert_eq!(route.replicas[0], state.shards[shard].leader, "it is asked first");
    }
    assert_eq!(map.shard_of(Slot(64)), Some(ShardId(1)));
    assert!(map.nodes.keys().copied().eq([1, 2, 3].map(NodeId)));
    assert_eq!(map.nodes[&NodeId(2)].address, "10.0.0.2:7000");
    assert!(
        cluster(Settings::default())
            .route_map(&BTreeMap::new())
            .slots
            .is_empty()
    );
}

fn commands() -> impl Strategy<Value = Vec<Command>> {
    let node = || 1u64..7;
    let states = prop::sample::select(vec![
        NodeState::Joining,
        NodeState::Up,
        NodeState::Draining,
        NodeState::Left,
        NodeState::Down,
        NodeState::Replaced,
    ]);
    let name = || prop::sample::select(vec!["default", "shop", "b\u{e4}d", ""]).prop_map(str::to_owned);
    let nodes = || prop::collection::vec(node().prop_map(NodeId), 0..5);
    // The directory of the node, the one of node 1, or a new one.
    let disk = prop::sample::select(vec![0u128, 0, 0, 0, 0, 0, 0, 101, 200]);
    let join = (node(), 1u64..4, 0u32..3, disk, any::<bool>()).prop_map(
        |(id, incarnation, capacity, disk, is_new)| {
            let mut record = record(id, incarnation);
            record.capacity = capacity;
            record.storage_id = if disk == 0 { record.storage_id } else { disk };
            record.reads = Reads {
                layout: 10 - (incarnation % 3) as u8,
                since: WallMs(incarnation),
            };
            if is_new && disk != 0 {
                record.state = NodeState::Joining;
            }
            Command::Join { record }
        },
    );
    let state =
        (node(), prop::option::weighted(0.2, 1u64..4), states).prop_map(|(id, incarnation, state)| {
            let incarnation = incarnation.map(Incarnation);
            Command::SetNodeState {
                node: NodeId(id),
                incarnation,
                state,
            }
        });
    let desired = (0u64..40, 0u32..6, nodes(), node()).prop_map(|(base, shard, replicas, leader)| {
        let leader = NodeId(leader);
        Command::SetDesired {
            base,
            shards: BTreeMap::from([(ShardId(shard), Desired { replicas, leader })]),
        }
    });
    let fact = prop_oneof![
        (8u8..11, 1u64..9).prop_map(|(layout, time)| Fact::Layout(layout, WallMs(time))),
        (1u64..9).prop_map(|time| Fact::Runners(WallMs(time))),
        (1u64..9).prop_map(|time| Fact::Backup(WallMs(time))),
        (6u64..9).prop_map(|node| Fact::Barred(NodeId(node))),
    ];
    let setting = prop_oneof![
        (0u32..6).prop_map(Setting::Shards),
        (0u8..9).prop_map(Setting::Replicas),
        (0u32..4).prop_map(Setting::ExpectNodes),
    ];
    let command = prop_oneof![
        6 => join,
        6 => state,
        3 => Just(Command::PlaceInitial),
        3 => desired,
        3 => (0u32..6, nodes()).prop_map(|(shard, voters)| Command::SetActual { shard: ShardId(shard), voters }),
        2 => (0u32..6, node()).prop_map(|(shard, leader)| Command::SetLeader { shard: ShardId(shard), leader: NodeId(leader) }),
        1 => name().prop_map(|name| Command::CreateNamespace { name, created: WallMs(3) }),
        2 => fact.prop_map(Command::Record),
        1 => Just(Command::Revoke(Secret::Inspector)),
        1 => any::<u8>().prop_map(|byte| Command::MakeInspectorSecret { secret: [byte; 32], created: WallMs(4) }),
        2 => setting.prop_map(|setting| Command::SetSetting { setting }),
        2 => (0u32..6).prop_map(|shard| Command::BeginSplit { shard: ShardId(shard) }),
        2 => (3u32..8).prop_map(|shard| Command::FinishSplit { shard: ShardId(shard) }),
        2 => node().prop_map(|node| Command::ReplaceDisk { node: NodeId(node) }),
    ];
    prop::collection::vec(command, 0..60)
}

proptest! {
    /// For any sequence of commands: an accepted command keeps every invariant, and either increases the version by one
    /// or changes nothing. A repeated command changes nothing more, unless it is based on a certain version. A
    /// rebalance of any reachable state is accepted.
    #[test]
    fn every_accepted_command_keeps_the_invariants(commands in commands()) {
        let mut state = cluster(Settings { shards: 5, replicas: 3, expect_nodes: 1 });
        for mut command in commands {
            // Half of the plans are based on the current version.
            if let Command::SetDesired { base, .. } = &mut command
                && *base % 2 == 0
            {
                *base = state.version;
            }
            let Ok(next) = state.apply(command.clone()) else {
                continue;
            };
            prop_assert_eq!(next.check_invariants(), Ok(()));
            prop_assert_eq!(next.version - state.version, u64::from(next != state));
            if !matches!(command, Command::PlaceInitial | Command::SetDesired { .. }) {
                prop_assert_eq!(next.apply(command), Ok(next.clone()));
            }
            let plan = Command::SetDesired { base: next.version, shards: next.rebalanced() };
            let balanced = next.apply(plan);
            prop_assert!(balanced.is_ok(), "{:?}", balanced);
            prop_assert!(balanced.is_ok_and(|balanced| balanced.rebalanced().is_empty()));
            let bytes = next.encode().expect("small");
            prop_assert_eq!(ClusterState::decode(&bytes), Ok(next.clone()));
            state = next;
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = ClusterState::decode(&bytes);
        let _ = codec::decode::<Command>(&bytes);
    }
}
