//! Nodes that have lost their disk and come back under their id.

use clinch_membership::{ClusterState, Command, NodeChange, NodeRecord, NodeState, Rejected, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, WallMs};

fn record(id: u64) -> NodeRecord {
    NodeRecord {
        id: NodeId(id),
        storage_id: u128::from(id) + 100,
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

/// Node 2 as it asks for admission with an empty disk.
fn emptied() -> NodeRecord {
    NodeRecord {
        storage_id: 999,
        incarnation: Incarnation(1_000),
        state: NodeState::Joining,
        ..record(2)
    }
}

fn with(state: &ClusterState, command: Command) -> ClusterState {
    let next = state.apply(command).unwrap();
    next.check_invariants().unwrap();
    next
}

fn set(state: &ClusterState, id: u64, to: NodeState) -> ClusterState {
    let command = Command::SetNodeState {
        node: NodeId(id),
        incarnation: None,
        state: to,
    };
    with(state, command)
}

/// Three nodes, each with a replica of every shard.
fn three() -> ClusterState {
    let settings = Settings {
        expect_nodes: 3,
        ..Settings::default()
    };
    let mut state = ClusterState::new(ClusterId(7), "test", RegionId(0), settings, WallMs(1)).unwrap();
    for id in 1..=3 {
        state = with(&state, Command::Join { record: record(id) });
    }
    state = with(&state, Command::PlaceInitial);
    for (shard, at) in state.shards.clone() {
        let voters = at.desired;
        state = with(&state, Command::SetActual { shard, voters });
    }
    state
}

fn replace(state: &ClusterState, id: u64) -> Result<ClusterState, String> {
    let command = state.change_node(NodeId(id), NodeChange::ReplaceDisk);
    let command = command.map_err(|error| error.to_string())?;
    Ok(with(state, command.expect("a command")))
}

#[test]
fn an_empty_disk_is_admitted_after_the_old_one_is_given_up() {
    let down = set(&three(), 2, NodeState::Down);
    let join = |state: &ClusterState, record| state.apply(Command::Join { record });
    assert_eq!(
        down.disk_question(&emptied()).unwrap(),
        "node 2 is a member of this cluster with another data directory. If that disk is not mounted, stop this node and mount it. If it is lost, run \
         `clinch replace-disk 2`"
    );
    let wrong = Err(Rejected::WrongStorage { node: NodeId(2) });
    assert_eq!(join(&down, emptied()), wrong);

    let given_up = replace(&down, 2).unwrap();
    assert_eq!(given_up.disk_question(&emptied()), None);
    assert_eq!(
        join(&given_up, record(2)),
        wrong,
        "the old disk is given up for good"
    );
    let unaware = NodeRecord {
        state: NodeState::Up,
        ..emptied()
    };
    assert_eq!(
        join(&given_up, unaware.clone()),
        wrong,
        "a node that does not know what it has forgotten would vote"
    );

    let back = with(&given_up, Command::Join { record: emptied() });
    assert_eq!(back.nodes[&NodeId(2)], emptied());
    assert_eq!(
        back.shards,
        three().shards,
        "the node is still a member of its groups"
    );
    assert_eq!(join(&back, record(2)), wrong);
    assert_eq!(
        join(&back, emptied()),
        Ok(back.clone()),
        "the answer may have been lost"
    );
    let restarted = NodeRecord {
        incarnation: Incarnation(1_001),
        ..unaware
    };
    assert!(join(&back, restarted).is_ok());
}

#[test]
fn a_disk_is_given_up_only_when_the_node_is_down_and_the_others_have_its_data() {
    let refusal = |state: &ClusterState, id| replace(state, id).unwrap_err();
    let state = three();
    assert!(refusal(&state, 2).contains("node 2 answers"));
    assert_eq!(refusal(&state, 9), "there is no node 9");
    let two_down = set(&set(&state, 2, NodeState::Down), 3, NodeState::Down);
    let text = refusal(&two_down, 2);
    assert!(
        text.contains("no majority") && text.contains("Start the other nodes first"),
        "{text}"
    );
    // The leader of the control group decides by the latest state.
    let late = two_down.apply(Command::ReplaceDisk { node: NodeId(2) });
    assert!(matches!(late, Err(Rejected::CannotReplaceDisk(_))));

    let given_up = replace(&set(&state, 2, NodeState::Down), 2).unwrap();
    let back = with(&given_up, Command::Join { record: emptied() });
    let next = set(&back, 3, NodeState::Down);
    assert!(
        refusal(&next, 3).contains("no majority"),
        "node 2 does not have its data yet"
    );
    assert!(replace(&set(&next, 2, NodeState::Up), 3).is_ok());
    let removed = set(&set(&state, 2, NodeState::Down), 2, NodeState::Replaced);
    assert!(refusal(&removed, 2).contains("never used again"));
    assert_eq!(removed.disk_question(&emptied()), None);
}
