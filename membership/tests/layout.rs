//! A cluster has a layout only while all of its nodes can read it.

use clinch_membership::{ClusterState, Command, KNOWS_LAYOUTS, NodeRecord, NodeState, Rejected, Settings};
use clinch_types::{ClusterId, Incarnation, NodeId, RegionId, WallMs};

fn join(id: u64, incarnation: u64, is_new_release: bool) -> Command {
    let record = NodeRecord {
        id: NodeId(id),
        storage_id: id.into(),
        incarnation: Incarnation(incarnation),
        address: format!("10.0.0.{id}:7000"),
        gateway: None,
        zone: String::new(),
        region: RegionId(0),
        code_version: 1,
        capacity: 1,
        state: NodeState::Up,
        actor_types: is_new_release
            .then(|| KNOWS_LAYOUTS[0].to_owned())
            .into_iter()
            .collect(),
    };
    Command::Join { record }
}

#[test]
fn layout_6_waits_for_the_last_node_and_then_keeps_earlier_releases_out() {
    let earlier = |id| {
        Err(Rejected::EarlierRelease {
            node: NodeId(id),
            layout: 6,
        })
    };
    let raise = || Command::set_layout(6, WallMs(2));
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(1)).unwrap();
    let state = state
        .apply(join(1, 1, true))
        .unwrap()
        .apply(join(2, 1, false))
        .unwrap();
    assert_eq!(state.apply(raise()), earlier(2));

    let state = state.apply(join(2, 2, true)).unwrap().apply(raise()).unwrap();
    assert_eq!(state.apply(join(3, 1, false)), earlier(3));
    assert_eq!(state.apply(join(2, 3, false)), earlier(2));
    let id = "layout-6".to_owned();
    assert!(state.apply(Command::RemoveToken { id }).unwrap().layout() >= 6);
}

#[test]
fn layout_includes_6_and_keeps_earlier_releases_from_the_cluster_and_its_backups() {
    keeps_earlier_releases_away(7, 6);
    keeps_earlier_releases_away(8, 8);
}

fn keeps_earlier_releases_away(layout: u8, format: u8) {
    let earlier = |id| {
        Err(Rejected::EarlierRelease {
            node: NodeId(id),
            layout,
        })
    };
    let raise = || Command::set_layout(layout, WallMs(2));
    let state = ClusterState::new(ClusterId(1), "t", RegionId(0), Settings::default(), WallMs(1)).unwrap();
    let state = state.apply(join(1, 1, true)).unwrap();
    assert_eq!(state.apply(raise()), earlier(1));

    let mut record = state.nodes[&NodeId(1)].clone();
    record.incarnation = Incarnation(2);
    record
        .actor_types
        .push(KNOWS_LAYOUTS[usize::from(layout - 6)].to_owned());
    let state = state
        .apply(Command::Join { record })
        .unwrap()
        .apply(raise())
        .unwrap();
    assert!(state.layout() >= 6);
    assert_eq!(state.apply(join(2, 1, true)), earlier(2));
    let id = format!("layout-{layout}");
    assert_eq!(state.apply(Command::RemoveToken { id }).unwrap().layout(), layout);

    let saved = state.for_backup(&Default::default()).encode().unwrap();
    assert_eq!(saved[0], format, "no earlier release reads this format");
    assert_eq!(ClusterState::decode(&saved).unwrap().layout(), layout);
}
