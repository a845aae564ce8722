//! What a backup keeps of a cluster state, and the stages of a cluster that restores it.

use std::collections::BTreeSet;

use clinch_membership::{
    AccessCommand, AccessKind, AccessToken, ClusterState, Command, Fact, NodeRecord, NodeState, Rejected,
    RestoreCommand, Settings,
};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, ShardId, WallMs, codec};

const US: RegionId = RegionId(4);

fn after(state: ClusterState, commands: impl IntoIterator<Item = Command>) -> ClusterState {
    commands.into_iter().fold(state, |state, command| {
        let next = state.apply(command).unwrap();
        next.check_invariants().unwrap();
        next
    })
}

/// A cluster without shards, with a node in each of these regions.
fn cluster(id: u128, regions: &[u16]) -> ClusterState {
    let settings = Settings {
        shards: 2,
        ..Settings::default()
    };
    let state = ClusterState::new(ClusterId(id), "t", RegionId(regions[0]), settings, WallMs(1)).unwrap();
    let joins = (1..).zip(regions).map(|(node, region)| Command::Join {
        record: NodeRecord {
            id: NodeId(node),
            storage_id: node.into(),
            incarnation: Incarnation(1),
            address: format!("a:{node}"),
            gateway: None,
            zone: String::new(),
            region: RegionId(*region),
            code_version: 0,
            capacity: 1,
            state: NodeState::Up,
            actor_types: Vec::new(),
            reads: clinch_membership::Reads {
                layout: 10,
                since: WallMs(1),
            },
        },
    });
    after(state, joins.chain([Command::Record(Fact::Layout(6, WallMs(2)))]))
}

/// Two regions, a namespace that is pinned to the second one, a token, a finished split and one under way.
fn old() -> ClusterState {
    let actual = |shard| Command::SetActual {
        shard: ShardId(shard),
        voters: vec![NodeId(1)],
    };
    let token = AccessToken {
        kind: AccessKind::Admin,
        namespace: None,
        hash: [7; 32],
        created: WallMs(3),
        expires: None,
        note: String::new(),
    };
    let commands = [
        Command::PlaceInitial,
        Command::AddRegion {
            region: US,
            name: "us".into(),
            first: "eu".into(),
            shards: 2,
        },
        Command::CreateNamespaceIn {
            name: "shop".into(),
            region: US,
            created: WallMs(3),
        },
        Command::Access(AccessCommand::CreateToken("a".into(), token, None)),
        Command::MakeInspectorSecret {
            secret: [9; 32],
            created: WallMs(3),
        },
        actual(0),
        actual(1),
        Command::BeginSplit { shard: ShardId(0) },
        Command::FinishSplit { shard: ShardId(2) },
        Command::BeginSplit { shard: ShardId(1) },
        Command::Record(Fact::Backup(WallMs(8))),
    ];
    after(cluster(1, &[0, US.0]), commands)
}

fn saved(without: &[RegionId]) -> Vec<u8> {
    old()
        .for_backup(&without.iter().copied().collect())
        .encode()
        .unwrap()
}

fn begin(cut: u128, without: &[RegionId]) -> Command {
    let (at, saved) = (WallMs(9), saved(without));
    Command::Restore(RestoreCommand::Begin { cut, at, saved })
}

fn waiting(regions: &[u16]) -> ClusterState {
    after(cluster(2, regions), [Command::Restore(RestoreCommand::Await)])
}

fn filled(state: ClusterState, saved: Option<Vec<u8>>) -> ClusterState {
    let shards = state
        .shards_to_back_up(&BTreeSet::new())
        .into_iter()
        .map(RestoreCommand::Filled);
    after(
        state,
        shards
            .chain([RestoreCommand::Finish { saved }])
            .map(Command::Restore),
    )
}

fn refusal(state: &ClusterState, command: Command) -> String {
    state.apply(command).unwrap_err().to_string()
}

#[test]
fn restore_undoes_no_revocation_of_a_later_cut_and_stays_closed() {
    let token = |namespace: Option<&str>| AccessToken {
        namespace: namespace.map(str::to_owned),
        ..old().access.tokens["a"].clone()
    };
    let create =
        |id: &str, namespace| AccessCommand::CreateToken(id.into(), token(namespace), Some(BTreeSet::new()));
    let before = [
        create("kept", None),
        create("of-shop", Some("shop")),
        AccessCommand::RevokeClient("early".into()),
    ];
    let since = [
        create("new", None),
        AccessCommand::RevokeToken("a".into()),
        AccessCommand::BeginRemoval("shop".into(), WallMs(10)),
        AccessCommand::AdmitClient("early".into()),
        AccessCommand::RevokeClient("late".into()),
    ];
    let cut = after(old(), before.map(Command::Access));
    let later = after(cut.clone(), since.map(Command::Access));
    let mut cut = cut.for_backup(&BTreeSet::new());
    let revoked = cut.access.revoke_as(&later.access);
    let ids = Vec::from_iter(revoked.tokens.iter().map(|(id, _)| id.as_str()));
    assert_eq!(ids, ["a", "of-shop"]);
    assert_eq!(revoked.clients, ["late"]);

    let saved = cut.encode().unwrap();
    let begin = Command::Restore(RestoreCommand::Begin {
        cut: 5,
        at: WallMs(9),
        saved: saved.clone(),
    });
    let access = filled(after(waiting(&[0, US.0]), [begin]), Some(saved)).access;
    assert_eq!(Vec::from_iter(access.tokens.keys()), ["kept"]);
    assert_eq!(Vec::from_iter(&access.revoked_clients), ["early", "late"]);

    let mut open = cluster(3, &[0]).access;
    open.revoke_as(&later.access);
    assert!(open.is_closed && open.tokens.is_empty());
}

#[test]
fn restore_brings_slots_regions_and_namespaces_and_neither_a_split_nor_a_secret() {
    let (old, new) = (old(), after(waiting(&[0, 0, 0, 0, 0, US.0]), [begin(5, &[])]));
    assert_eq!(
        (&new.slots, new.homes().slots, new.pinned_to("shop")),
        (&old.slots, old.homes().slots, Some(US))
    );
    assert_eq!(
        new.shards.keys().map(|shard| shard.0).collect::<Vec<_>>(),
        [0, 1, 2, 65536, 65537]
    );
    assert_eq!(
        (new.split, new.inspector_secret, new.last_backup),
        (None, None, None)
    );
    assert!(!saved(&[]).windows(32).any(|bytes| bytes == [9; 32]));
    assert_eq!((new.cluster, new.origin()), (ClusterId(2), ClusterId(1)));
    let next = filled(new, None).for_backup(&BTreeSet::new());
    assert_eq!(
        next.cluster,
        ClusterId(1),
        "the grants keep their id through a chain of restores"
    );
}

#[test]
fn restore_has_its_stages_in_their_order_and_only_one_cut() {
    let resume = |at| Command::Restore(RestoreCommand::Resume(WallMs(at)));
    assert!(refusal(&cluster(2, &[0]), begin(5, &[])).contains("await-restore"));
    assert!(refusal(&old(), resume(1)).contains("was not restored"));
    let waiting = waiting(&[0, US.0]);
    assert!(refusal(&waiting, Command::PlaceInitial).contains("clinch restore"));
    let restoring = after(waiting, [begin(5, &[]), begin(5, &[])]);
    assert!(refusal(&restoring, begin(6, &[])).contains("another cut"));
    let early = [
        resume(1),
        Command::Restore(RestoreCommand::Finish { saved: None }),
        Command::BeginSplit { shard: ShardId(0) },
    ];
    for command in early {
        assert!(refusal(&restoring, command).contains("0 of 5 shards"));
    }
    assert!(!restoring.has_records(ShardId(0)) && !restoring.access.is_closed);
    assert!(!filled(restoring.clone(), None).access.is_closed);
    let quiet = filled(restoring, Some(saved(&[])));
    assert_eq!(
        (quiet.has_records(ShardId(0)), quiet.resumed(), &quiet.access),
        (true, None, &old().access)
    );
    assert!(refusal(&quiet, begin(5, &[])).contains("from this cut already"));
    assert_eq!(after(quiet, [resume(20), resume(30)]).resumed(), Some(WallMs(20)));
}

#[test]
fn restore_needs_a_node_in_each_region_of_the_backup_and_none_in_the_others() {
    let (region, name) = (US, "us".to_owned());
    assert_eq!(
        waiting(&[0]).apply(begin(5, &[])),
        Err(Rejected::NoNodeIn { region, name })
    );
    assert!(refusal(&waiting(&[0, US.0]), begin(5, &[US])).contains("node 2 has `region = 4`"));
    for (lost, left) in [(US, RegionId(0)), (RegionId(0), US)] {
        let new = filled(after(waiting(&[left.0]), [begin(5, &[lost])]), None);
        assert!(new.is_given_up(lost) && new.directory() == left && new.real_nodes().count() == 1);
    }
}

#[test]
fn restore_keeps_its_bytes_in_format_5() {
    let state = after(
        waiting(&[0]),
        [
            begin(5, &[US]),
            Command::Restore(RestoreCommand::Filled(ShardId(1))),
        ],
    );
    let resumed = after(
        filled(state.clone(), None),
        [Command::Restore(RestoreCommand::Resume(WallMs(20)))],
    );
    assert_eq!(
        codec::encode(&state.restore).unwrap(),
        [1, 1, 1, 2, 0, 2, 5, 9, 1]
    );
    assert_eq!(codec::encode(&resumed.restore).unwrap(), [1, 1, 3, 20, 5, 9, 1]);
    assert_eq!(ClusterState::decode(&state.encode().unwrap()), Ok(state));
}
