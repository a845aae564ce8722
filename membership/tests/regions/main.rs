//! A cluster with shards in several regions.

mod copies;
mod switches;

use std::collections::{BTreeMap, BTreeSet};

use clinch_membership::{
    ClusterState, Command, Desired, NodeRecord, NodeState, Rejected, Settings, cannot_lose, limits, voters,
};
use clinch_types::{
    ActorId, ClusterId, Incarnation, NodeId, RegionId, ShardId, Slot, Target, WallMs, codec, slot_of,
};
use proptest::prelude::*;

const EU: RegionId = RegionId(0);
const US: RegionId = RegionId(1);

fn record(id: u64, region: RegionId) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id) + 100,
        incarnation: Incarnation(1),
        address: format!("10.0.0.{id}:7000"),
        gateway: None,
        zone: String::new(),
        region,
        code_version: 0,
        capacity: 1,
        state: NodeState::Up,
        actor_types: Vec::new(),
        reads: Default::default(),
    }
}

fn apply(state: &ClusterState, command: Command) -> ClusterState {
    let next = state
        .apply(command.clone())
        .unwrap_or_else(|e| panic!("{command:?}: {e}"));
    assert_eq!(next.check_invariants(), Ok(()), "{command:?}");
    next
}

/// Nodes 1 to 3 are in `eu` and have shards. Node 4 and the following are in `us`.
fn one_region(far: u64) -> ClusterState {
    let settings = Settings {
        shards: 2,
        replicas: 3,
        expect_nodes: 3,
    };
    let mut state = ClusterState::new(ClusterId(7), "test", EU, settings, WallMs(1)).unwrap();
    for id in 1..=3 + far {
        let region = if id <= 3 { EU } else { US };
        let record = record(id, region);
        state = apply(&state, Command::Join { record });
    }
    apply(&state, Command::PlaceInitial)
}

fn add(region: RegionId, name: &str) -> Command {
    Command::AddRegion {
        region,
        name: name.to_owned(),
        first: "eu".to_owned(),
        shards: 2,
    }
}

fn two_regions() -> ClusterState {
    apply(&one_region(3), add(US, "us"))
}

/// Records that the group of every shard has formed as desired.
fn formed(mut state: ClusterState) -> ClusterState {
    for (shard, at) in state.shards.clone() {
        let voters = at.desired;
        state = apply(&state, Command::SetActual { shard, voters });
    }
    state
}

fn down(state: &ClusterState, node: u64) -> ClusterState {
    let command = Command::SetNodeState {
        node: NodeId(node),
        incarnation: None,
        state: NodeState::Down,
    };
    apply(state, command)
}

#[test]
fn a_new_region_gets_shards_on_its_own_nodes_and_the_others_stay() {
    let (before, after) = (one_region(3), two_regions());
    assert!(!before.has_regions() && after.has_regions());
    for (shard, at) in &before.shards {
        assert_eq!(after.shards.get(shard), Some(at), "shard {shard} stays");
    }
    assert_eq!(after.slots, before.slots);
    let ids: Vec<u32> = after.shards.keys().map(|shard| shard.0).collect();
    assert_eq!(ids, [0, 1, 65_536, 65_537]);
    for (shard, at) in after.shards.iter().skip(2) {
        assert_eq!(at.desired, [4, 5, 6].map(NodeId), "shard {shard}");
        assert_eq!(after.region_of(*shard), US);
    }
    let again = after.apply(add(US, "us"));
    assert_eq!(again.as_ref(), Ok(&after), "a repeated command changes nothing");
}

#[test]
fn one_region_has_the_bytes_of_format_1_and_two_have_format_3() {
    let (one, two) = (one_region(1), two_regions());
    let (first, third) = (one.encode().unwrap(), two.encode().unwrap());
    assert_eq!((first[0], third[0]), (1, 3));
    assert_eq!(ClusterState::decode(&third), Ok(two));
    let old = codec::decode::<u64>(&third).unwrap_err().to_string();
    assert_eq!(old, "unknown format 3, this release reads 1");
}

#[test]
fn the_encoded_regions_never_change() {
    let mut state = two_regions();
    state.nodes.clear();
    state.shards.clear();
    state.slots = vec![ShardId(0)];
    let us = state.regions.others.get_mut(&US).unwrap();
    us.slots.truncate(1);
    state.regions.homes.insert("shop".to_owned(), US);
    let hex: String = state
        .encode()
        .unwrap()
        .iter()
        .map(|b| format!("{b:02x}"))
        .collect();
    let founded = "03070474657374000802030300010000010764656661756c740100";
    let regions = "02657501010275730102030101fc00000100010473686f7001";
    assert_eq!(hex, format!("{founded}{regions}"));
}

/// Nodes of other releases send these bytes.
#[test]
fn the_encoded_commands_never_change() {
    let shop = Command::CreateNamespaceIn {
        name: "shop".to_owned(),
        region: US,
        created: WallMs(7),
    };
    for (command, golden) in [
        (add(US, "us"), "010e0102757302657502"),
        (shop, "010f0473686f700107"),
        (
            Command::SetCopy {
                namespace: "shop".to_owned(),
                region: Some(EU),
            },
            "01100473686f700100",
        ),
        (
            Command::TakeOver {
                namespace: "shop".to_owned(),
                from: US,
            },
            "01110473686f7001",
        ),
        (Command::ForgetLost("shop".to_owned(), US), "01120473686f7001"),
    ] {
        let bytes = codec::encode(&command).unwrap();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden, "{command:?}");
        assert_eq!(codec::decode::<Command>(&bytes).unwrap(), command);
    }
}

#[test]
fn a_refused_region_names_the_reason_and_the_remedy() {
    let state = two_regions();
    let refused = |state: &ClusterState, command: Command| state.apply(command).unwrap_err().to_string();
    let said = refused(&state, add(RegionId(2), "ap"));
    assert!(
        said.contains("Start nodes with the setting `region = 2`"),
        "{said}"
    );
    let said = refused(&state, add(RegionId(2), "us"));
    assert!(said.contains("there is a region with this name"), "{said}");
    let said = refused(&state, add(US, "ap"));
    assert!(
        said.contains("region 1 has shards already, its name is \"us\""),
        "{said}"
    );
    let said = refused(&one_region(1), add(US, "US of A"));
    assert!(said.contains("region name \"US of A\""), "{said}");
    let mut many = state;
    for number in 2..limits::REGIONS_MAX as u16 {
        let record = record(10 + u64::from(number), RegionId(number));
        many = apply(&many, Command::Join { record });
        many = apply(&many, add(RegionId(number), &format!("r{number}")));
    }
    let record = record(99, RegionId(99));
    let said = refused(&apply(&many, Command::Join { record }), add(RegionId(99), "r99"));
    assert!(
        said.contains("there are 16 regions, no more are allowed"),
        "{said}"
    );
}

#[test]
fn a_node_gets_only_shards_of_its_region() {
    let state = formed(two_regions());
    let desired = Desired {
        replicas: [1, 2, 4].map(NodeId).to_vec(),
        leader: NodeId(1),
    };
    let shards = BTreeMap::from([(ShardId(0), desired)]);
    let refused = state.apply(Command::SetDesired {
        base: state.version,
        shards,
    });
    assert!(
        matches!(refused, Err(Rejected::OtherRegion { .. })),
        "{refused:?}"
    );
    // A lost node is replaced in its region, and the other region does not change.
    let with_spare = apply(
        &state,
        Command::Join {
            record: record(7, US),
        },
    );
    let without = down(&with_spare, 5);
    let repairs = without.repairs(&BTreeSet::from([NodeId(5)]));
    let moved: Vec<u32> = repairs.keys().map(|shard| shard.0).collect();
    assert_eq!(moved, [65_536, 65_537]);
    for desired in repairs.values() {
        assert_eq!(desired.replicas, [4, 6, 7].map(NodeId));
    }
}

#[test]
fn a_shard_of_any_region_can_be_split() {
    let mut state = formed(two_regions());
    let from = ShardId(65_537);
    state = apply(&state, Command::BeginSplit { shard: from });
    let split = state.split.expect("one is under way");
    assert_eq!((split.from, split.to), (from, ShardId(65_538)));
    let voters = state.shards[&split.to].desired.clone();
    state = apply(
        &state,
        Command::SetActual {
            shard: split.to,
            voters,
        },
    );
    assert!(!state.has_slots(split.to));
    state = apply(&state, Command::FinishSplit { shard: split.to });
    assert!(state.has_slots(split.to));
    assert_eq!(state.slots, two_regions().slots);
}

#[test]
fn actors_are_found_by_the_region_of_their_id_or_namespace() {
    let state = two_regions();
    let shop = |region| Command::CreateNamespaceIn {
        name: "shop".to_owned(),
        region,
        created: WallMs(3),
    };
    let state = apply(&state, shop(US));
    let said = state.apply(shop(EU)).unwrap_err().to_string();
    assert!(said.contains("\"shop\" is in region us"), "{said}");
    assert!(state.apply(shop(RegionId(9))).is_err());
    let (routes, homes) = (state.route_map(&BTreeMap::new()), state.homes());
    assert_eq!(routes.shards.len(), 4, "all regions are in the map");
    let key = clinch_types::Key::new(["a"]).unwrap();
    let shard = |namespace: &str| {
        let target = Target::Key {
            namespace: namespace.to_owned(),
            name: "counter".to_owned(),
            key: key.clone(),
            create: None,
        };
        homes.shard_of(&routes, &target).unwrap()
    };
    assert!(shard("default").is_in_first_region() && !shard("shop").is_in_first_region());
    assert!(shard("nobody-knows-it").is_in_first_region());
    assert_eq!(homes.regions_of("default"), [EU, US]);
    assert_eq!(homes.regions_of("shop"), [US]);
    assert_eq!(homes.region_of_shard(shard("shop")), US);
    let default = Command::CreateNamespaceIn {
        name: "default".to_owned(),
        region: EU,
        created: WallMs(3),
    };
    let said = state.apply(default).unwrap_err().to_string();
    assert!(said.contains("its actors may live in each region"), "{said}");
    let slot = slot_of("shop", "counter", &key);
    let id = |region| Target::Id(ActorId::new(region, slot, 1));
    assert_eq!(homes.shard_of(&routes, &id(US)), Some(shard("shop")));
    let far = homes.shard_of(&routes, &id(EU)).unwrap();
    assert_eq!(
        (far.0, far.is_in_first_region()),
        (shard("shop").0 & 0xffff, true)
    );
    assert_eq!(Slot::COUNT as usize, homes.slots[&US].len());
}

/// A cut between regions looks like the loss of all nodes behind it.
#[test]
fn a_region_that_is_silent_as_a_whole_is_cut_off() {
    let mut state = two_regions();
    for node in [4, 5] {
        state = down(&state, node);
        assert!(
            !state.is_cut_off(NodeId(node)),
            "another node of its region answers"
        );
    }
    state = down(&state, 6);
    assert!((4..=6).all(|node| state.is_cut_off(NodeId(node))));
    assert!(!state.is_cut_off(NodeId(1)));
}

#[test]
fn three_regions_share_the_votes_and_two_cannot() {
    let mut state = two_regions();
    let all = |state: &ClusterState| state.nodes.keys().copied().collect::<BTreeSet<_>>();
    let now = BTreeSet::from([1, 2, 3].map(NodeId));
    let two = voters(&state, &now, &all(&state));
    assert_eq!(two.len(), 5);
    assert_eq!(cannot_lose(&state, &two), BTreeSet::from([EU]), "{two:?}");
    // A node without shards in a third place is enough.
    let witness = NodeRecord {
        capacity: 0,
        ..record(9, RegionId(2))
    };
    state = apply(&state, Command::Join { record: witness });
    let three = voters(&state, &two, &all(&state));
    assert!(three.contains(&NodeId(9)) && three.len() == 5, "{three:?}");
    assert_eq!(cannot_lose(&state, &three), BTreeSet::new());
    assert_eq!(three.difference(&two).count(), 1, "the others keep their votes");
}

proptest! {
    /// With nodes in three regions or more, the group survives the loss of any of them. A second look changes nothing.
    #[test]
    fn no_region_has_a_majority_if_there_are_three(
        regions in prop::collection::vec(0u16..5, 1..12), now in prop::collection::btree_set(1u64..12, 0..6),
    ) {
        let mut state = ClusterState::new(ClusterId(7), "test", EU, Settings::default(), WallMs(1)).unwrap();
        for (id, region) in (1..).zip(&regions) {
            state = apply(&state, Command::Join { record: record(id, RegionId(*region)) });
        }
        let able: BTreeSet<NodeId> = state.nodes.keys().copied().collect();
        let now = now.into_iter().map(NodeId).filter(|node| able.contains(node)).collect();
        let chosen = voters(&state, &now, &able);
        prop_assert!(chosen.len() % 2 == 1 && chosen.len() <= 5);
        let places: BTreeSet<u16> = regions.into_iter().collect();
        if places.len() >= 3 {
            prop_assert_eq!(cannot_lose(&state, &chosen), BTreeSet::new());
        }
        prop_assert_eq!(voters(&state, &chosen, &able), chosen);
    }
}

#[test]
fn voters_of_one_region_are_spread_over_its_zones() {
    let mut state = two_regions().part(EU);
    let record = state.nodes.values().next().unwrap().clone();
    state.nodes.clear();
    for (id, zone) in (1..).map(NodeId).zip("aaabbbccc".chars()) {
        state.nodes.insert(
            id,
            NodeRecord {
                id,
                zone: zone.into(),
                ..record.clone()
            },
        );
    }
    let chosen = voters(
        &state,
        &(1..=5).map(NodeId).collect(),
        &(1..=9).map(NodeId).collect(),
    );
    assert_eq!(chosen, [1, 2, 4, 5, 7].map(NodeId).into());
}
