//! A store that is verified later stays unread and unchanged until it has passed, while its groups take entries.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::raft::log_id;
use clinch_storage::{
    Driver, GroupId, MemStore, SimDisk, SimFaults, StateStore as _, Storage, StorageOptions, Verification,
};
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};

use crate::util::{append, apply, get, put, small_options};

const SHARD: GroupId = GroupId(1);

struct Subject {
    disk: SimDisk,
    store: Arc<MemStore>,
    storage: Storage,
}

fn open(disk: &SimDisk, store: &Arc<MemStore>) -> Storage {
    let options = StorageOptions {
        verify_later: true,
        ..small_options(Driver::Task)
    };
    Storage::open(options, disk.mount(), store.clone()).unwrap()
}

impl Subject {
    /// A node whose first record of each group is in the store alone. With `is_large`, the shard has 65 MiB more.
    async fn new(has_peers: bool, is_large: bool) -> Self {
        let (disk, store) = (SimDisk::new(1), Arc::new(MemStore::new()));
        let sync_latency = (Duration::from_millis(1), Duration::from_millis(1));
        disk.set_faults(SimFaults {
            sync_latency,
            ..SimFaults::default()
        });
        let storage = open(&disk, &store);
        storage.mark_place().unwrap();
        storage.note_replicated(has_peers).unwrap();
        let subject = Self { disk, store, storage };
        for group in [GroupId::CONTROL, SHARD] {
            subject.write(group, 0, "first").await;
            subject.storage.checkpoint_blocking().unwrap();
            let mut log = subject.storage.group(group).unwrap().0;
            log.purge(log_id(1, 0)).await.unwrap();
        }
        let mut machine = subject.storage.group(SHARD).unwrap().1;
        let value = "x".repeat(if is_large { 1 << 20 } else { 1 });
        let entries = (1..=65).map(|index| put(1, index, &[(&index.to_string(), Some(&value))]));
        apply(&mut machine, entries.collect()).await.unwrap();
        subject.storage.checkpoint_blocking().unwrap();
        let mut log = subject.storage.group(SHARD).unwrap().0;
        log.purge(log_id(1, 65)).await.unwrap();
        subject.storage.sync_log().await.unwrap();
        subject
    }

    async fn write(&self, group: GroupId, index: u64, key: &str) {
        let (mut log, mut machine, _) = self.storage.group(group).unwrap();
        let entries = || vec![put(1, index, &[(key, Some("value"))])];
        append(&mut log, entries()).await.unwrap();
        apply(&mut machine, entries()).await.unwrap();
    }

    /// Returns whether the new storage verifies later.
    fn restart(&mut self, is_orderly: bool) -> bool {
        if is_orderly {
            Verification::note_stop(&self.storage).unwrap();
        }
        self.disk.kill();
        self.storage = open(&self.disk, &self.store);
        !Verification::of(&self.storage).has_passed()
    }

    fn pairs(&self) -> Vec<(Bytes, Bytes)> {
        let all = self
            .store
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        all.unwrap()
    }

    fn lose_first_record(&self, group: GroupId) {
        let key = [&group.0.to_be_bytes()[..], b"\x01first"].concat();
        self.store.apply(vec![(key.into(), None)]).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_unverified_shard_takes_entries_and_gives_no_data() {
    let mut subject = Subject::new(true, true).await;
    subject.write(SHARD, 66, "stored").await;
    subject.storage.checkpoint_blocking().unwrap();
    assert!(subject.restart(true));
    let (storage, before) = (&subject.storage, subject.pairs());
    subject.write(SHARD, 67, "second").await;
    subject.write(GroupId::CONTROL, 1, "second").await;
    storage.checkpoint_blocking().unwrap();
    let (_, mut machine, reader) = storage.group(SHARD).unwrap();
    assert!(!reader.ready() && reader.get(b"first").is_err() && reader.walk().page().is_err());
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap().snapshot;
    assert!(snapshot.into_source().unwrap().next_chunk().is_err());
    assert!(storage.digest_at(SHARD, 67).is_err());
    let deletion = tokio::time::timeout(Duration::from_millis(100), storage.remove_group(SHARD));
    assert!(deletion.await.is_err());
    assert_eq!(storage.purge_target(SHARD), None);
    assert!(subject.pairs() == before);
    let control = storage.group(GroupId::CONTROL).unwrap().2;
    assert_eq!(get(&control, "first").unwrap(), "value");

    assert!(Verification::conclude(storage).await);
    assert_eq!(get(&reader, "second").unwrap(), "value");
    storage.checkpoint_blocking().unwrap();
    assert!(storage.purge_target(SHARD).is_some());
    // The digest has followed the checkpoint.
    assert!(!subject.restart(false));
    assert_eq!(subject.storage.needs_rebuild(), []);
}

#[tokio::test(start_paused = true)]
async fn damage_that_is_found_later_is_repaired_by_the_next_opening() {
    let mut subject = Subject::new(true, true).await;
    subject.lose_first_record(SHARD);
    assert!(subject.restart(true));
    subject.write(SHARD, 66, "second").await;
    assert!(!Verification::conclude(&subject.storage).await);
    assert!(!subject.restart(true));
    assert_eq!(subject.storage.needs_rebuild(), [SHARD]);
    assert_eq!(subject.storage.last_entry(SHARD), Some(log_id(1, 66)));
}

#[tokio::test(start_paused = true)]
async fn a_crash_a_single_node_a_small_store_and_a_damaged_control_group_verify_first() {
    assert!(!Subject::new(false, true).await.restart(true));
    assert!(!Subject::new(true, false).await.restart(true));
    let mut subject = Subject::new(true, true).await;
    assert!(!subject.restart(false));
    subject.lose_first_record(GroupId::CONTROL);
    assert!(!subject.restart(true));
    assert_eq!(subject.storage.needs_rebuild(), [GroupId::CONTROL]);
}

#[tokio::test(start_paused = true)]
async fn note_of_a_stop_does_not_count_after_a_run_that_has_left_it() {
    let mut subject = Subject::new(true, true).await;
    subject.storage.node_meta_put("incarnation", &[1]).unwrap();
    assert!(subject.restart(true));
    assert!(Verification::conclude(&subject.storage).await);
    Verification::note_stop(&subject.storage).unwrap();
    subject.storage.node_meta_put("incarnation", &[2]).unwrap();
    assert!(!subject.restart(false));
}
