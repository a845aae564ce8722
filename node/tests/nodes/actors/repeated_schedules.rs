//! Repeated schedules (G7): each tick fires once, never early, and on the grid. Tests also cover missed ticks.

use crate::common::{TestCluster, eventually};
use clinch::prelude::*;
use clinch_engine_tests::actors::metronome::{Metronome, ticks};

fn registry() -> Registry {
    Registry::new().actor::<Metronome>()
}

#[tokio::test(flavor = "multi_thread")]
async fn g7_a_repeated_schedule_survives_a_change_of_owner_without_a_tick_lost_or_doubled() {
    let mut cluster = TestCluster::start(3, registry()).await;
    let target = clinch_types::Target::Key {
        namespace: "default".into(),
        name: "metronome".into(),
        key: clinch_types::Key::new(["moves"]).unwrap(),
        create: None,
    };
    cluster.settled().await;
    let (_, owner) = cluster.owner(0, &target).unwrap();
    let other = (owner + 1) % 3;
    let metronome = cluster.node(other).cluster().get::<Metronome>("moves");
    metronome.start(200, "all".into(), false).await.unwrap();
    eventually("it ticks", || async { metronome.count().await.unwrap() >= 2 }).await;
    cluster.stop_node(owner).await;
    let before = metronome.count().await.unwrap();
    eventually("it ticks on", || async {
        metronome.count().await.unwrap() >= before + 3
    })
    .await;
    metronome.stop().await.unwrap();
    let (count, ticks) = (metronome.count().await.unwrap(), ticks("moves"));
    let mut due: Vec<u64> = ticks.iter().map(|t| t.due.0).collect();
    due.sort_unstable();
    due.dedup();
    // User code may run twice for a tick if the owner failed during the first run, but the effect is stored once.
    assert_eq!(due.len() as u64, count);
    assert!(due.windows(2).all(|d| d[1] - d[0] == 200), "{due:?}");
}
