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
    let token = TokenRecord {
        kind: TokenKind::Publishable,
        namespace: None,
        hash: [9; 32],
        created: WallMs(2),
    };
    let id = "pk".to_owned();
    state = apply_all(state, [Command::PutToken { id, token }]);
    state = apply_all(
        state,
        [Command::SetActual {
            shard: ShardId(1),
            voters: vec![NodeId(1)],
        }],
    );
    let bytes = state.encode().unwrap();
    // The 1,024 slots of one byte each are replaced by their number.
    let slots: Vec<u8> = [[0u8; 512], [1u8; 512]].concat();
    let at = bytes
        .windows(1024)
        .position(|window| window == slots)
        .expect("the slot table");
    let short = [&bytes[..at], &bytes[at + 1024..]].concat();
    let hex: String = short.iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(hex, GOLDEN);
    assert_eq!(ClusterState::decode(&bytes).unwrap(), state);
}
const GOLDEN: &str = concat!(
    "01070474657374000402010101010165010d31302e302e302e313a373030300114687474703a2f2f31302e302e302e313a36343230",
    "0161000101010107636f756e746572fb0004020001010001010101010101010764656661756c74fbe8030102706b0000",
    "090909090909090909090909090909090909090909090909090909090909090902"
);

#[test]
fn the_note_of_a_chosen_shard_count_never_changes() {
    let mut state = cluster(Settings {
        shards: 1,
        replicas: 1,
        expect_nodes: 1,
    });
    state.keep_shard_count();
    assert_eq!(
        Vec::from_iter(state.notes),
        [("chosen-shards".to_owned(), vec![])]
    );
}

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
    let token = TokenRecord {
        kind: TokenKind::Admin,
        namespace: None,
        hash: [1; 32],
        created: WallMs(2),
    };
    let (name, id) = ("shop".to_owned(), "pk".to_owned());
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
        (
            Command::PutToken {
                id: id.clone(),
                token,
            },
            GOLDEN_TOKEN,
        ),
        (Command::RemoveToken { id }, "010802706b"),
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
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden, "{command:?}");
        assert_eq!(codec::decode::<Command>(&bytes).unwrap(), command);
    }
}
const GOLDEN_JOIN: &str = concat!(
    "0100016501",
    "0d31302e302e302e313a373030300114687474703a2f2f31302e302e302e313a36343230",
    "0161000101010107636f756e746572"
);
const GOLDEN_SECRET: &str = "010a070707070707070707070707070707070707070707070707070707070707070702";
const GOLDEN_TOKEN: &str = "010702706b0200010101010101010101010101010101010101010101010101010101010101010102";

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
    for i in 0..limits::TOKENS_MAX {
        let token = TokenRecord {
            kind: TokenKind::Secret,
            namespace: Some(name(i)),
            hash: [255; 32],
            created,
        };
        state.tokens.insert(name(i), token);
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
