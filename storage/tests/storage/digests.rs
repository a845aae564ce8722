//! Digests show records that are changed, missing or old, and never take an interrupted checkpoint for damage.

use std::io;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use clinch_storage::raft::log_id;
use clinch_storage::{Driver, GroupId, KeyWrite, MemStore, SimDisk, StateStore, Storage};
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};

use crate::util::{append, apply, get, open, put};

const A: GroupId = GroupId(1);
const B: GroupId = GroupId(2);
const KEYS: u64 = 120;

/// A store that fails after so many writes, and keeps those.
#[derive(Debug)]
struct Failing(MemStore, AtomicUsize);

impl StateStore for Failing {
    fn get(&self, key: &[u8]) -> io::Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan(
        &self,
        start: Bound<&[u8]>,
        end: Bound<&[u8]>,
        limit: usize,
        reverse: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        self.0.scan(start, end, limit, reverse)
    }

    fn apply(&self, writes: Vec<KeyWrite>) -> io::Result<()> {
        writes
            .into_iter()
            .try_for_each(|write| match self.1.fetch_sub(1, Ordering::Relaxed) {
                0 => Err(io::Error::other("power cut")),
                _ => self.0.apply(vec![write]),
            })
    }

    fn flush(&self) -> io::Result<()> {
        Ok(())
    }

    fn bytes(&self) -> io::Result<u64> {
        self.0.bytes()
    }
}

struct Subject {
    disk: SimDisk,
    store: Arc<Failing>,
    storage: Storage,
}

impl Subject {
    /// Two groups whose records are in the store alone.
    async fn new() -> Self {
        let (disk, store) = (
            SimDisk::new(1),
            Arc::new(Failing(MemStore::new(), usize::MAX.into())),
        );
        let storage = open(Driver::Task, disk.mount(), store.clone()).unwrap();
        let subject = Self { disk, store, storage };
        for group in [A, B] {
            subject.write(group, 0..KEYS).await;
            subject.storage.checkpoint_blocking().unwrap();
            subject
                .storage
                .group(group)
                .unwrap()
                .0
                .purge(log_id(1, KEYS - 1))
                .await
                .unwrap();
        }
        subject.storage.sync_log().await.unwrap();
        subject
    }

    /// Each entry sets or deletes one key.
    async fn write(&self, group: GroupId, indexes: Range<u64>) {
        let (mut log, mut machine, _) = self.storage.group(group).unwrap();
        let entry = |index: u64| {
            put(
                1,
                index,
                &[(
                    &(index % KEYS).to_string(),
                    (!index.is_multiple_of(7)).then_some(&*index.to_string()),
                )],
            )
        };
        append(&mut log, indexes.clone().map(entry).collect())
            .await
            .unwrap();
        apply(&mut machine, indexes.map(entry).collect()).await.unwrap();
    }

    /// Changes a record of group A behind the storage.
    fn damage(&self, key: &str, value: Option<&'static str>) {
        self.store
            .apply(vec![(
                format!("\0\0\0\x01\x01{key}").into(),
                value.map(Bytes::from),
            )])
            .unwrap();
    }

    fn restart(&mut self) -> Vec<GroupId> {
        self.disk.crash();
        self.storage = open(Driver::Task, self.disk.mount(), self.store.clone()).unwrap();
        self.storage.needs_rebuild()
    }
}

#[tokio::test(start_paused = true)]
async fn digest_shows_an_old_a_missing_and_a_returned_record_at_the_start() {
    for (key, value) in [("1", Some("old")), ("1", None), ("7", Some("7"))] {
        let mut subject = Subject::new().await;
        subject.damage(key, value);
        assert_eq!(subject.restart(), [A]);
        assert_eq!(get(&subject.storage.group(B).unwrap().2, "1").unwrap(), "1");
    }
}

#[tokio::test(start_paused = true)]
async fn digest_holds_after_a_crash_at_each_write_of_a_checkpoint() {
    for writes in 0..KEYS as usize + 3 {
        let mut subject = Subject::new().await;
        subject.write(A, KEYS..2 * KEYS).await;
        subject.store.1.store(writes, Ordering::Relaxed);
        subject.storage.checkpoint_blocking().unwrap_err();
        assert_eq!(subject.restart(), [], "after {writes} writes");
        subject.damage("50", Some("old"));
        assert_eq!(subject.restart(), [A], "after {writes} writes");
    }
}

#[tokio::test(start_paused = true)]
async fn digest_is_added_to_an_older_store_and_keeps_its_bytes() {
    let mut subject = Subject::new().await;
    const APPLIED: &[u8] = b"\0\0\0\x01\0";
    let stored = subject.store.get(APPLIED).unwrap().unwrap();
    let older = stored
        .strip_suffix(&[253, 2, 155, 90, 66, 251, 166, 36, 170, 0])
        .unwrap();
    subject
        .store
        .apply(vec![(APPLIED.into(), Some(older.to_vec().into()))])
        .unwrap();
    assert_eq!(subject.restart(), []);
    subject.storage.checkpoint_blocking().unwrap();
    assert_eq!(subject.store.get(APPLIED).unwrap().unwrap(), stored);
    subject.damage("1", None);
    assert_eq!(subject.restart(), [A]);
}

#[tokio::test(start_paused = true)]
async fn digest_follows_checkpoints_during_a_walk_and_stops_a_damaged_snapshot() {
    let subject = Subject::new().await;
    let (_, mut machine, reader) = subject.storage.group(A).unwrap();
    let (mut walk, mut next) = (reader.walk(), KEYS);
    while !walk.page().unwrap().is_empty() {
        subject.write(A, next..next + KEYS).await;
        subject.storage.checkpoint_blocking().unwrap();
        next += KEYS;
    }
    assert!(next > 2 * KEYS, "the walk has several pages");
    subject.damage("1", Some("old"));
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap().snapshot;
    let error = snapshot.into_source().unwrap().next_chunk().unwrap_err();
    assert!(error.to_string().contains("do not match their digest"), "{error}");
    assert!(subject.storage.poisoned().borrow().is_some());
}

#[tokio::test(start_paused = true)]
async fn digest_at_an_index_does_not_depend_on_the_checkpoints() {
    let subject = Subject::new().await;
    subject.write(A, KEYS..200).await;
    subject.storage.checkpoint_blocking().unwrap();
    subject.write(A, 200..300).await;
    subject.write(B, KEYS..400).await;
    let at = |group, index| subject.storage.digest_at(group, index).unwrap();
    for index in [199, 250, 299] {
        assert_eq!(at(A, index).unwrap(), at(B, index).unwrap());
    }
    assert_ne!(at(A, 250), at(B, 251));
    assert_eq!((at(A, 198), at(A, 300)), (None, None));
}
