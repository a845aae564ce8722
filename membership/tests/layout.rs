//! A cluster has layout 6 only while all of its nodes can read it.

use clinch_membership::{ClusterState, Command, KNOWS_LAYOUT_6, NodeRecord, NodeState, Rejected, Settings};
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
            .then(|| KNOWS_LAYOUT_6.to_owned())
            .into_iter()
            .collect(),
    };
    Command::Join { record }
}

#[test]
fn layout_6_waits_for_the_last_node_and_then_keeps_earlier_releases_out() {
    let earlier = |id| Err(Rejected::EarlierRelease { node: NodeId(id) });
    let raise = || Command::set_layout_6(WallMs(2));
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
    assert!(state.apply(Command::RemoveToken { id }).unwrap().has_layout_6());
}
