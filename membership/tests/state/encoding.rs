//! The encoded cluster state and its commands: their bytes never change, and the largest state fits in one frame.

use super::*;

/// Existing clusters contain these bytes: a change here needs a new format, not new expected bytes.
#[test]
fn the_encoded_form_never_changes() {
    let mut state = cluster(Settings {
        shards: 2,
        replicas: 1,
        expect_nodes: 1,
    });
    state = apply_all(state, [join(1), Command::PlaceInitial]);
    state.version += 1;
    state = apply_all(
        state,
        [Command::SetActual {
            shard: ShardId(1),
            voters: vec![NodeId(1)],
        }],
    );
    // The 1,024 slots of one byte each follow their number.
    let slots = format!("fb0004{}{}", "00".repeat(512), "01".repeat(512));
    let golden = GOLDEN.replace("fb0004", &slots);
    let byte = |at| u8::from_str_radix(&golden[at..at + 2], 16).unwrap();
    let bytes = Vec::from_iter((0..golden.len()).step_by(2).map(byte));
    assert_eq!(ClusterState::decode(&bytes).unwrap(), state);
    // The last table has a token that only this test has ever written.
    let without_token = format!("{}00", golden.split_once("0102706b").unwrap().0);
    assert_eq!(hex(&state.encode().unwrap()), without_token);
}
const GOLDEN: &str = concat!(
    "01070474657374000402010101010165010d31302e302e302e313a373030300114687474703a2f2f31302e302e302e313a36343230",
    "0161000101010107636f756e746572fb0004020001010001010101010101010764656661756c74fbe8030102706b0000",
    "090909090909090909090909090909090909090909090909090909090909090902"
);

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Commit 9d212a0e has written these bytes.
#[test]
fn fields_that_are_packed_into_tables_keep_their_bytes() {
    use clinch_membership::{AccessCommand, BackupSetting};

    let mut state = cluster(Settings {
        shards: 1,
        replicas: 1,
        expect_nodes: 1,
    });
    state.keeps_shard_count = true;
    let mut record = record(1, 1);
    record.reads.layout = 9;
    let setting = BackupSetting {
        target: "/b".into(),
        every_s: None,
        keep_s: 9,
    };
    let commands = [
        Command::Join { record },
        Command::Record(Fact::Layout(8, WallMs(2))),
        Command::Record(Fact::Layout(9, WallMs(3))),
        Command::Record(Fact::Runners(WallMs(4))),
        Command::Record(Fact::Backup(WallMs(5))),
        Command::Record(Fact::Barred(NodeId(6))),
        Command::MakeInspectorSecret {
            secret: [7; 32],
            created: WallMs(2),
        },
        Command::PlaceInitial,
        Command::SetActual {
            shard: ShardId(0),
            voters: vec![NodeId(1)],
        },
        Command::BeginSplit { shard: ShardId(0) },
        Command::Access(AccessCommand::LimitNamespace("default".into(), Some(258))),
        Command::Access(AccessCommand::MakeScopedSecret([8; 32])),
        Command::Access(AccessCommand::SetBackup(Some(setting))),
        Command::Access(AccessCommand::NoteBackupFailure("/b".into(), Some("full".into()))),
    ];
    let state = apply_all(state, commands);
    for (state, golden) in [
        (&state, PACKED),
        (&state.for_backup(&Default::default()), PACKED_SAVED),
    ] {
        let bytes = state.encode().unwrap();
        assert_eq!(hex(&bytes).replace(&"00".repeat(1024), ""), golden);
        assert_eq!(&ClusterState::decode(&bytes).unwrap(), state);
    }
}
const PACKED: &str = concat!(
    "07070474657374000e02010101010165010d31302e302e302e313a373030300114687474703a2f2f31302e302e302e313a3634323001610001010106",
    "07636f756e7465720140086c61796f75742f36086c61796f75742f37086c61796f75742f38086c61796f75742f39fb00040200010101010101010100",
    "01010764656661756c74fbe80307086261727265642d3600000000000000000000000000000000000000000000000000000000000000000000001069",
    "6e73706563746f722d73656372657400000707070707070707070707070707070707070707070707070707070707070707020b6c6173742d6261636b",
    "75700000000000000000000000000000000000000000000000000000000000000000000005086c61796f75742d380000000000000000000000000000",
    "000000000000000000000000000000000000000002086c61796f75742d39000000000000000000000000000000000000000000000000000000000000",
    "00000000030772756e6e65727300000000000000000000000000000000000000000000000000000000000000000000040b73686172642d73706c6974",
    "000000000000000000010000000000000000000000000000000000000000000000000000000000000000000000060e6261636b75702f6661696c7572",
    "650466756c6c0e6261636b75702f73657474696e67070101022f6200090d63686f73656e2d736861726473000d6c696d69742f64656661756c740800",
    "000000000001020d73636f7065642d7365637265742008080808080808080808080808080808080808080808080808080808080808080b73706c6974",
    "2d6f66662f3100",
);
const PACKED_SAVED: &str = concat!(
    "09070474657374000001010100fb00040100000000010764656661756c74fbe80303086c61796f75742d380000000000000000000000000000000000",
    "000000000000000000000000000000000002086c61796f75742d39000000000000000000000000000000000000000000000000000000000000000000",
    "00030772756e6e657273000000000000000000000000000000000000000000000000000000000000000000000400000000000000000000020d63686f",
    "73656e2d736861726473000d6c696d69742f64656661756c74080000000000000102",
);

/// Nodes of other releases send these bytes.
#[test]
fn the_encoded_commands_never_change() {
    let shard = ShardId(3);
    let voters = vec![NodeId(1), NodeId(2)];
    let desired = Desired {
        replicas: voters.clone(),
        leader: NodeId(2),
    };
    let verdict = Command::SetNodeState {
        node: NodeId(4),
        incarnation: Some(Incarnation(6)),
        state: NodeState::Down,
    };
    let name = "shop".to_owned();
    let created = WallMs(7);
    let cases = [
        (join(1), GOLDEN_JOIN),
        (verdict, "010104010604"),
        (Command::PlaceInitial, "0102"),
        (
            Command::SetDesired {
                base: 9,
                shards: BTreeMap::from([(shard, desired)]),
            },
            "010309010302010202",
        ),
        (Command::SetActual { shard, voters }, "010403020102"),
        (
            Command::SetLeader {
                shard,
                leader: NodeId(2),
            },
            "01050302",
        ),
        (Command::CreateNamespace { name, created }, "01060473686f7007"),
        (Command::Record(Fact::Layout(9, WallMs(3))), GOLDEN_LAYOUT),
        (
            Command::Revoke(Secret::Inspector),
            "010810696e73706563746f722d736563726574",
        ),
        (
            Command::SetSetting {
                setting: Setting::Shards(64),
            },
            "01090040",
        ),
        (
            Command::SetSetting {
                setting: Setting::Replicas(5),
            },
            "01090105",
        ),
        (
            Command::SetSetting {
                setting: Setting::ExpectNodes(3),
            },
            "01090203",
        ),
        (
            Command::MakeInspectorSecret {
                secret: [7; 32],
                created: WallMs(2),
            },
            GOLDEN_SECRET,
        ),
        (Command::BeginSplit { shard }, "010b03"),
        (Command::FinishSplit { shard }, "010c03"),
        (Command::ReplaceDisk { node: NodeId(2) }, "010d02"),
    ];
    for (command, golden) in cases {
        let bytes = codec::encode(&command).unwrap();
        assert_eq!(hex(&bytes), golden, "{command:?}");
        assert_eq!(codec::decode::<Command>(&bytes).unwrap(), command);
    }
}
const GOLDEN_JOIN: &str = concat!(
    "0100016501",
    "0d31302e302e302e313a373030300114687474703a2f2f31302e302e302e313a36343230",
    "0161000101010107636f756e746572"
);
const GOLDEN_SECRET: &str = "010a070707070707070707070707070707070707070707070707070707070707070702";
const GOLDEN_LAYOUT: &str =
    "0107086c61796f75742d390000000000000000000000000000000000000000000000000000000000000000000003";

#[test]
fn the_largest_state_fits_in_one_frame() {
    let mut state = cluster(Settings {
        shards: limits::SHARDS_MAX,
        replicas: limits::REPLICAS_MAX,
        expect_nodes: 1,
    });
    state.name = "n".repeat(limits::CLUSTER_NAME_MAX);
    let big = u64::MAX - limits::NODES_EVER_MAX as u64;
    for i in 0..limits::NODES_EVER_MAX as u64 {
        let present = i < limits::NODES_MAX as u64;
        let types = limits::ACTOR_TYPES_BYTES_MAX / 9;
        let node = NodeRecord {
            id: NodeId(big + i),
            storage_id: u128::MAX - u128::from(i),
            incarnation: Incarnation(u64::MAX),
            address: "a".repeat(limits::ADDRESS_MAX),
            gateway: present.then(|| "g".repeat(limits::GATEWAY_MAX)),
            zone: "z".repeat(limits::ZONE_MAX),
            region: RegionId(u16::MAX),
            code_version: u32::MAX,
            capacity: limits::CAPACITY_MAX,
            state: if present { NodeState::Up } else { NodeState::Left },
            actor_types: if present {
                vec!["t".to_owned(); types]
            } else {
                Vec::new()
            },
            reads: match present {
                true => Reads {
                    layout: 10,
                    since: WallMs(u64::MAX),
                },
                false => Reads::default(),
            },
        };
        node.check().expect("within the limits");
        state.nodes.insert(node.id, node);
    }
    let voters: Vec<NodeId> = (0..14).map(|i| NodeId(big + i)).collect();
    state.slots = clinch_membership::slots::initial(limits::SHARDS_MAX);
    for shard in 0..limits::SHARDS_MAX {
        let at = clinch_membership::ShardPlacement {
            desired: voters.clone(),
            actual: voters.clone(),
            leader: voters[0],
        };
        state.shards.insert(ShardId(shard), at);
    }
    let name = |i: usize| format!("{i:064}");
    let created = WallMs(u64::MAX);
    for i in 0..limits::NAMESPACES_MAX {
        state
            .namespaces
            .insert(name(i), clinch_membership::NamespaceRecord { created });
    }
    state.access = largest_access(name);
    for region in 1..limits::REGIONS_MAX as u16 {
        let slots = vec![ShardId(u32::MAX); usize::from(Slot::COUNT)];
        let record = clinch_membership::RegionRecord {
            name: "r".repeat(limits::REGION_NAME_MAX),
            block: u16::MAX,
            settings: state.settings,
            slots,
        };
        state.regions.others.insert(RegionId(u16::MAX - region), record);
    }
    let homes = state.namespaces.keys().cloned();
    state.regions.homes = homes.map(|name| (name, RegionId(u16::MAX))).collect();
    let bytes = state.encode().expect("fits");
    assert_eq!(ClusterState::decode(&bytes).expect("fits"), state);
    // In the region of the others: one without nodes is given up, and takes none.
    let record = NodeRecord {
        region: RegionId(u16::MAX),
        ..record(1, 1)
    };
    let refused = state.apply(Command::Join { record });
    assert!(matches!(
        refused,
        Err(Rejected::Full {
            max: limits::NODES_MAX,
            ..
        })
    ));
}

fn largest_access(name: fn(usize) -> String) -> clinch_membership::Access {
    let since = WallMs(u64::MAX);
    let token = clinch_membership::AccessToken {
        kind: clinch_membership::AccessKind::Secret,
        namespace: Some(name(0)),
        hash: [255; 32],
        created: since,
        expires: Some(since),
        note: "n".repeat(limits::TOKEN_NOTE_MAX),
    };
    let removal = clinch_membership::Removal {
        since,
        is_done: false,
    };
    clinch_membership::Access {
        is_closed: true,
        tokens: (0..limits::TOKENS_MAX)
            .map(|i| (name(i), token.clone()))
            .collect(),
        revoked_clients: (0..limits::REVOKED_CLIENTS_MAX).map(name).collect(),
        removed: (0..limits::REMOVED_NAMESPACES_MAX)
            .map(|i| (name(i), removal))
            .collect(),
    }
}
