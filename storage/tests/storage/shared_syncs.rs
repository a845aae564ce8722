//! How many syncs an append waits for when groups compete for a slow disk.

use std::sync::Arc;
use std::time::Duration;

use clinch_storage::{Driver, GroupId, MemStore, SimDisk, SimFaults};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::util::{append, entry, open};

const SYNC: Duration = Duration::from_millis(20);
const APPENDS: u32 = 200;

/// The mean time of an append, in syncs. Each group appends in a loop, with its pause in ms.
async fn syncs_waited(pauses: &[u64]) -> f64 {
    let disk = SimDisk::new(1);
    let storage = open(Driver::Task, disk.mount(), Arc::new(MemStore::new())).unwrap();
    disk.set_faults(SimFaults {
        sync_latency: (SYNC, SYNC),
        ..SimFaults::default()
    });
    let groups = (1..).map(GroupId).zip(pauses).map(async |(group, pause)| {
        let (mut log, ..) = storage.group(group).unwrap();
        let mut waited = Duration::ZERO;
        for index in 0..APPENDS {
            sleep(Duration::from_millis(*pause)).await;
            let began = Instant::now();
            append(&mut log, vec![entry(group, 1, index.into(), 10)])
                .await
                .unwrap();
            waited += began.elapsed();
        }
        waited
    });
    let waited: Duration = join_all(groups).await.into_iter().sum();
    waited.div_duration_f64(SYNC * APPENDS) / pauses.len() as f64
}

#[tokio::test(start_paused = true)]
async fn busy_groups_share_each_sync() {
    let syncs = syncs_waited(&[1, 2, 3]).await;
    assert!(syncs < 1.1, "{syncs}");
}

#[tokio::test(start_paused = true)]
async fn a_sync_does_not_wait_in_vain() {
    let alone = syncs_waited(&[1]).await;
    assert!(alone < 1.01, "{alone}");
    // They return too late, so they take turns: each waits for the last 5 or 4 ms of the other's sync.
    let late = syncs_waited(&[15, 16]).await;
    assert!(late < 1.3, "{late}");
}
