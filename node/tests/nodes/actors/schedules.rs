//! Schedules (G7): each fires once and never early, even if its actor sleeps or its nodes restart before.

use crate::common::{TestCluster, eventually};
use clinch::SystemClock;
use clinch::prelude::*;
use clinch_engine_tests::actors::alarm::{Alarm, fired};
use clinch_types::Clock;

fn registry() -> Registry {
    Registry::new().actor::<Alarm>()
}

#[tokio::test(flavor = "multi_thread")]
async fn g7_schedules_survive_a_restart_of_all_nodes_and_late_ones_fire_then() {
    let mut cluster = TestCluster::start(3, registry()).await;
    let (due, kept) = {
        let handle = cluster.node(0).cluster().clone();
        // One is due while no node runs, one later.
        let (due, _) = handle
            .get::<Alarm>("restart")
            .set("restart-late".into(), 300)
            .await
            .unwrap();
        let (kept, _) = handle
            .get::<Alarm>("restart")
            .set("restart-kept".into(), 3_600_000)
            .await
            .unwrap();
        (due, kept)
    };
    cluster.stop_all().await;
    let early = fired("restart-late");
    // If the stop was slow, the schedule has already fired: then it must not fire again.
    assert!(early.len() <= 1);
    eventually("its time has passed", || async { SystemClock.wall() > due }).await;
    cluster.start_all(registry()).await;
    let alarm = cluster.node(1).cluster().get::<Alarm>("restart");
    eventually("it took effect", || async {
        !alarm.rung().await.unwrap().is_empty()
    })
    .await;
    assert_eq!(alarm.rung().await.unwrap(), ["restart-late"]);
    assert!(fired("restart-late").iter().all(|at| *at >= due));
    assert_eq!(alarm.waiting().await.unwrap(), 1, "the other one waits on");
    assert!(kept > SystemClock.wall());
    drop(alarm);
    // A schedule that has fired does not fire again.
    cluster.stop_all().await;
    cluster.start_all(registry()).await;
    let alarm = cluster.node(2).cluster().get::<Alarm>("restart");
    alarm.set("restart-after".into(), 0).await.unwrap();
    eventually("a later one has fired", || async {
        alarm.rung().await.unwrap().len() > 1
    })
    .await;
    assert_eq!(alarm.rung().await.unwrap(), ["restart-late", "restart-after"]);
}
