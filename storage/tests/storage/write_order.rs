//! Many new keys in front of a large value do not make sled write that value again and again.

use std::path::Path;
use std::sync::Arc;

use clinch_storage::{Driver, FileDisk, FileStore, GroupId, GroupMachine, SnapshotSink, Storage};
use openraft::RaftSnapshotBuilder as _;
use openraft::storage::RaftStateMachine as _;

use crate::util::{apply, folder_for_sled, open, put, thread_bytes};

const GROUP: GroupId = GroupId(1);
const LARGE: usize = 256 << 10;
const KEYS: usize = 4000;

/// How often this thread may have written the large value. sled writes a large page on the thread that changes it.
fn copies() -> usize {
    thread_bytes("wchar") / LARGE
}

/// A storage with sled, and its empty group, after whose keys a large value is stored.
async fn with_large_value(folder: &Path) -> (Storage, GroupMachine) {
    let disk = Arc::new(FileDisk::open(folder).unwrap());
    let store = Arc::new(FileStore::open(&disk, 1 << 20).unwrap());
    let storage = open(Driver::Task, disk, store).unwrap();
    let [empty, mut next] = [GROUP, GroupId(2)].map(|group| storage.group(group).unwrap().1);
    apply(&mut next, vec![put(1, 0, &[("large", Some(&"x".repeat(LARGE)))])])
        .await
        .unwrap();
    storage.checkpoint_blocking().unwrap();
    (storage, empty)
}

#[tokio::test]
async fn checkpoints_and_snapshots_seldom_rewrite_a_large_value_after_their_keys() {
    let (from, to) = (folder_for_sled(), folder_for_sled());
    let (storage, mut source) = with_large_value(from.path()).await;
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
    let (storage, mut target) = with_large_value(to.path()).await;
    let mut sink = SnapshotSink::begin(&storage, GROUP, snapshot.meta.clone()).unwrap();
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
