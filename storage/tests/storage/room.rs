//! The room for writes that wait for a checkpoint, and the room in the log for replicas that are away.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use clinch_storage::raft::log_id;
use clinch_storage::{Driver, GroupId, KeyWrite, MemStore, SimDisk, StateStore, Storage, StorageOptions};
use futures_util::FutureExt as _;
use openraft::storage::RaftLogStorage as _;
use parking_lot::Mutex;

use crate::util::{append, apply, put, small_options};

const BUSY: GroupId = GroupId(1);
const QUIET: GroupId = GroupId(2);

/// Runs a function after each part of a checkpoint.
#[derive(Default)]
struct Watched {
    store: MemStore,
    after_part: Mutex<Option<Box<dyn FnMut() + Send>>>,
}

impl std::fmt::Debug for Watched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.store.fmt(f)
    }
}

impl StateStore for Watched {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.store.get(key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.store.scan(start, end, limit, reverse)
    }

    fn apply(&self, writes: Vec<KeyWrite>) -> io::Result<()> {
        self.after_part.lock().iter_mut().for_each(|run| run());
        self.store.apply(writes)
    }

    fn flush(&self) -> io::Result<()> {
        self.store.flush()
    }

    fn bytes(&self) -> io::Result<u64> {
        self.store.bytes()
    }
}

#[tokio::test(start_paused = true)]
async fn writer_that_outruns_the_store_gets_room_with_each_part_of_a_checkpoint() {
    // Each key counts as 128 bytes, so 800 may wait.
    let options = StorageOptions {
        waiting_bytes_max: 800 * 128,
        checkpoint_keys: 100,
        ..small_options(Driver::Task)
    };
    let store = Arc::<Watched>::default();
    let storage = Storage::open(options, SimDisk::new(1).mount(), store.clone()).unwrap();
    let (_, mut machine, reader) = storage.group(BUSY).unwrap();
    let mut writer = Box::pin(tokio::task::unconstrained(async move {
        for index in 1.. {
            let entry = put(1, index, &[(&format!("k{index}"), Some("v"))]);
            apply(&mut machine, vec![entry]).await.unwrap();
        }
    }));
    let (applied, seen) = std::sync::mpsc::channel();
    let mut write = move || {
        assert!((&mut writer).now_or_never().is_none());
        applied.send(reader.stats().applied.unwrap()).unwrap();
    };
    write();
    *store.after_part.lock() = Some(Box::new(write));
    storage.checkpoint_blocking().unwrap();
    let mut write = store.after_part.lock().take().unwrap();
    write();
    assert_eq!(
        Vec::from_iter(seen.try_iter()),
        [600, 600, 625, 650, 675, 700, 725, 750, 1200]
    );
}

/// Writes entries of about 1 KiB to so many keys in turn, and purges what the storage allows. Returns the entries that are left.
async fn write(storage: &Storage, group: GroupId, entries: std::ops::Range<u64>, keys: u64) -> u64 {
    let (mut log, mut machine, _) = storage.group(group).unwrap();
    let (value, last) = ("x".repeat(1000), entries.end - 1);
    let all = Vec::from_iter(
        entries.map(|index| put(1, index, &[(&format!("{:04}", index % keys), Some(&value))])),
    );
    append(&mut log, all.clone()).await.unwrap();
    apply(&mut machine, all).await.unwrap();
    storage.checkpoint_blocking().unwrap();
    if let Some(target) = storage.purge_target(group) {
        log.purge(log_id(1, target)).await.unwrap();
        storage.sync_log().await.unwrap();
    }
    let purged = log.get_log_state().await.unwrap().last_purged_log_id;
    purged.map_or(last + 1, |purged| last - purged.index)
}

fn with_log_of_a_mib() -> Storage {
    let options = StorageOptions {
        retain_bytes: 10_000,
        retain_factor: StorageOptions::default().retain_factor,
        ..small_options(Driver::Task)
    };
    Storage::open(options, SimDisk::new(1).mount(), Arc::new(MemStore::new())).unwrap()
}

#[tokio::test(start_paused = true)]
async fn log_is_kept_up_to_twice_the_state_and_at_least_for_its_minimum() {
    let storage = with_log_of_a_mib();
    let kept = write(&storage, BUSY, 0..300, 50).await;
    assert!((90..=100).contains(&kept), "{kept}");
    assert_eq!(write(&storage, QUIET, 0..100, 1).await, 10);
}

#[tokio::test(start_paused = true)]
async fn log_of_a_large_shard_keeps_the_newest_half_of_the_limit_also_near_that_limit() {
    let storage = with_log_of_a_mib();
    // The second burst takes the log above three quarters of its limit.
    for entries in [0..600, 600..900] {
        let kept = write(&storage, BUSY, entries, 10_000).await;
        assert!((400..500).contains(&kept), "{kept}");
        assert!(storage.log_disk_bytes() <= 512 << 10);
    }
}
