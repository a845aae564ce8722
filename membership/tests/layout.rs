//! A cluster has a layout only while all of its members can read it.

use clinch_membership::{ClusterState, Command, Fact, NodeRecord, NodeState, Reads, Rejected, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, WallMs};

/// The start of a node whose release reads this layout. Its time is also its incarnation.
fn join(id: u64, time: u64, layout: u8) -> Command {
    let record = NodeRecord {
        id: NodeId(id),
        storage_id: id.into(),
        incarnation: Incarnation(time),
        address: format!("10.0.0.{id}:7000"),
        gateway: None,
        zone: String::new(),
        region: RegionId(0),
        code_version: 1,
        capacity: 1,
        state: NodeState::Up,
        actor_types: Vec::new(),
        reads: Reads {
            layout,
            since: WallMs(time),
        },
    };
    Command::Join { record }
}

fn raise(layout: u8, time: u64) -> Command {
    Command::Record(Fact::Layout(layout, WallMs(time)))
}

fn after(commands: impl IntoIterator<Item = Command>) -> ClusterState {
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(1)).unwrap();
    let apply = |state: ClusterState, command| state.apply(command).unwrap();
    let state = commands.into_iter().fold(state, apply);
    ClusterState::decode(&state.encode().unwrap()).unwrap()
}

#[test]
fn layout_waits_for_the_last_member_and_then_keeps_earlier_releases_from_the_cluster_and_its_backups() {
    for layout in [9, 10] {
        let earlier = |id| {
            let node = NodeId(id);
            Err(Rejected::EarlierRelease { node, layout })
        };
        let state = after([join(1, 1, layout), join(2, 1, layout - 1)]);
        assert_eq!(state.apply(raise(layout, 2)), earlier(2));
        let barred = state.apply(Command::Record(Fact::Barred(NodeId(2)))).unwrap();
        assert!(barred.apply(raise(layout, 2)).is_ok());

        let state = after([join(1, 1, layout), join(2, 2, layout), raise(layout, 2)]);
        assert_eq!(state.apply(join(3, 1, layout - 1)), earlier(3));
        assert_eq!(state.apply(join(2, 3, layout - 1)), earlier(2));
        let saved = state.for_backup(&Default::default()).encode().unwrap();
        assert_eq!(saved[0], layout, "no earlier release reads this format");
        assert_eq!(ClusterState::decode(&saved).unwrap().layouts, state.layouts);
    }
}

#[test]
fn time_of_a_release_survives_restarts_and_begins_again_after_a_downgrade() {
    let since = |starts: &[(u64, u8)]| {
        let state = after(starts.iter().map(|(time, layout)| join(1, *time, *layout)));
        state.nodes[&NodeId(1)].reads.since.0
    };
    assert_eq!(since(&[(1, 9), (2, 10), (3, 10)]), 2);
    assert_eq!(since(&[(1, 9), (2, 10), (3, 9), (4, 10), (5, 10)]), 4);
}

#[test]
fn time_of_literal_keys_is_that_of_the_first_layout_with_them() {
    let since = |raises: &[(u8, u64)]| {
        let state = after(
            raises
                .iter()
                .map(|(layout, time)| raise(*layout, *time))
                .chain([join(1, 1, 10)]),
        );
        state.layouts.literal_keys_since().map(|since| since.0)
    };
    assert_eq!(since(&[(7, 1)]), None);
    assert_eq!(since(&[(7, 1), (9, 2), (9, 3), (10, 4)]), Some(2));
    assert_eq!(since(&[(8, 1), (9, 2)]), Some(1));
    assert_eq!(since(&[(10, 1)]), Some(1));
}
