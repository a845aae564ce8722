//! Many new keys in front of a large value do not make sled write that value again and again.

use std::sync::Arc;

use clinch_storage::{Driver, FileDisk, FileStore, GroupId, SnapshotSink, Storage, StorageOptions};
use openraft::RaftSnapshotBuilder as _;
use openraft::storage::RaftStateMachine as _;

use crate::util::{apply, folder_for_sled, put};

const LARGE: usize = 256 << 10;
const KEYS: usize = 4000;

/// How often this thread may have written the large value. sled writes a large page on the thread that changes it.
fn copies() -> usize {
    let counters = std::fs::read_to_string("/proc/thread-self/io").expect("Linux");
    let bytes = counters.lines().find_map(|line| line.strip_prefix("wchar: "));
    bytes.unwrap().parse::<usize>().unwrap() / LARGE
}

#[tokio::test]
async fn checkpoints_and_snapshots_seldom_rewrite_a_large_value_after_their_keys() {
    let folder = folder_for_sled();
    let disk = Arc::new(FileDisk::open(folder.path()).unwrap());
    let store = Arc::new(FileStore::open(&disk, 1 << 20).unwrap());
    let options = StorageOptions {
        driver: Driver::Task,
        ..StorageOptions::default()
    };
    let storage = Storage::open(options, disk, store).unwrap();
    let [mut source, mut first, mut target, mut second] =
        [1, 2, 3, 4].map(|id| storage.group(GroupId(id)).unwrap().1);
    for machine in [&mut first, &mut second] {
        apply(machine, vec![put(1, 0, &[("large", Some(&"x".repeat(LARGE)))])])
            .await
            .unwrap();
    }
    storage.checkpoint_blocking().unwrap();
    let keys = Vec::from_iter((0..KEYS).map(|number| format!("{number:05}")));
    let writes = Vec::from_iter(keys.iter().map(|key| (&key[..], Some("small"))));
    apply(&mut source, vec![put(1, 0, &writes)]).await.unwrap();
    let before = copies();
    storage.checkpoint_blocking().unwrap();
    let by_checkpoint = copies() - before;

    let snapshot = source
        .get_snapshot_builder()
        .await
        .build_snapshot()
        .await
        .unwrap();
    let mut chunks = snapshot.snapshot.into_source().unwrap();
    let mut sink = SnapshotSink::begin(&storage, GroupId(3), snapshot.meta.clone()).unwrap();
    while let Some(chunk) = chunks.next_chunk().unwrap() {
        sink.write_chunk(chunk).unwrap();
    }
    let before = copies();
    target
        .install_snapshot(&snapshot.meta, sink.finish().unwrap())
        .await
        .unwrap();
    let counts = [by_checkpoint, copies() - before];
    assert!(counts.iter().all(|count| (1..40).contains(count)), "{counts:?}");
}
