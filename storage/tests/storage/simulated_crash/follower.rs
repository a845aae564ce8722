//! One replica: calls the storage as openraft does in a follower, and checks what each opening finds.
//!
//! Invariant: a change enters the history before the storage gets it, because a call that fails may still have reached the disk.

use std::io;
use std::ops::Bound;
use std::sync::Arc;

use clinch_storage::raft::{Entry, LogId, Vote};
use clinch_storage::{
    Driver, GroupId, GroupLog, GroupMachine, GroupReader, MemStore, SimDisk, Storage, TypeConfig,
};
use futures_util::FutureExt as _;
use openraft::storage::{RaftLogStorage as _, RaftSnapshotBuilder as _, RaftStateMachine as _};
use openraft::{LogIdOptionExt as _, StorageHelper};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::cluster::Cluster;
use super::reach;
use crate::util::{Answer, apply, entries, open, queue};

/// The content of a log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Image {
    vote: u64,
    purged: Option<LogId>,
    entries: Vec<LogId>,
}

impl Image {
    fn purge(&mut self, upto: LogId) {
        self.purged = Some(upto);
        self.entries.retain(|id| id.index > upto.index);
    }

    /// Whether an opening may turn this log into `found`. Only the state may replace entries: if the log does not lead to it, or is damaged.
    fn explains(&self, found: &Self, applied: Option<LogId>, is_damaged: bool) -> bool {
        let mut rest = self.clone();
        if let Some(upto) = found
            .purged
            .filter(|_| self.purged < found.purged && found.purged <= applied)
        {
            if !self.entries.contains(&upto) {
                rest.entries.clear();
            } else if !is_damaged {
                return false;
            }
            rest.purge(upto);
        }
        rest == *found
    }
}

pub(super) struct Follower {
    id: GroupId,
    pub(super) cluster: Cluster,
    handles: Option<(GroupLog, GroupMachine, GroupReader)>,
    /// Each content of the log since the last opening.
    history: Vec<Image>,
    /// The newest of them that was acknowledged.
    certain: usize,
    pending: Vec<(usize, Answer)>,
    /// Each entry that was ever appended.
    written: Vec<Entry>,
    applied: Option<LogId>,
    checkpointed: Option<LogId>,
}

impl Follower {
    pub(super) fn new(id: GroupId, rng: &mut SmallRng) -> Self {
        let mut cluster = Cluster::default();
        cluster.elect(rng);
        Self {
            id,
            cluster,
            handles: None,
            history: vec![Image::default()],
            certain: 0,
            pending: Vec::new(),
            written: Vec::new(),
            applied: None,
            checkpointed: None,
        }
    }

    fn handles(&mut self) -> &mut (GroupLog, GroupMachine, GroupReader) {
        self.handles.as_mut().expect("the group is open")
    }

    fn now(&self) -> &Image {
        self.history.last().expect("there is always an image")
    }

    fn push(&mut self, change: impl FnOnce(&mut Image)) {
        let mut next = self.now().clone();
        change(&mut next);
        self.history.push(next);
    }

    /// The number of the leader's entries that this replica has.
    fn matched(&self) -> usize {
        let first = self.now().purged.next_index() as usize;
        let pairs = self.now().entries.iter().zip(&self.cluster.log[first..]);
        first + pairs.take_while(|(own, entry)| **own == entry.log_id).count()
    }

    /// Processes the answers that have arrived.
    fn settle(&mut self) {
        self.pending.retain_mut(|(image, answer)| {
            let answer = tokio::task::unconstrained(answer).now_or_never();
            if matches!(answer, Some(Ok(Ok(())))) {
                self.certain = self.certain.max(*image);
            }
            answer.is_none()
        });
    }

    /// Accepts the present leader.
    pub(super) async fn vote(&mut self) -> io::Result<()> {
        let term = self.cluster.term;
        if self.now().vote < term {
            self.push(|image| image.vote = term);
            self.handles().0.save_vote(&Vote::new_committed(term, 2)).await?;
            self.certain = self.history.len() - 1;
        }
        Ok(())
    }

    async fn truncate(&mut self, last: Option<LogId>) -> io::Result<()> {
        reach("entries replaced");
        self.push(|image| image.entries.retain(|id| id.index < last.next_index()));
        self.handles().0.truncate_after(last).await
    }

    /// Appends at most this many entries of the leader, and does not wait for the sync.
    pub(super) async fn append(&mut self, most: usize) -> io::Result<()> {
        self.vote().await?;
        let from = self.matched();
        let new: Vec<Entry> = self.cluster.log[from..].iter().take(most).cloned().collect();
        if self
            .now()
            .entries
            .last()
            .is_some_and(|id| id.index >= from as u64)
        {
            self.truncate(self.cluster.log[..from].last().map(|entry| entry.log_id))
                .await?;
        }
        // A crash may leave any prefix of them.
        for entry in &new {
            self.push(|image| image.entries.push(entry.log_id));
        }
        self.written.extend_from_slice(&new);
        let answer = queue(&mut self.handles().0, new).await?;
        self.pending.push((self.history.len() - 1, answer));
        Ok(())
    }

    /// Applies the committed entries of the log, synced or not.
    pub(super) async fn apply(&mut self) -> io::Result<()> {
        self.vote().await?;
        let end = self.matched().min(self.cluster.committed);
        let new = self.cluster.log[self.applied.next_index() as usize..end].to_vec();
        let Some(last) = new.last().map(|entry| entry.log_id) else {
            return Ok(());
        };
        self.handles().0.save_committed(Some(last)).await?;
        apply(&mut self.handles().1, new).await?;
        self.applied = Some(last);
        Ok(())
    }

    pub(super) fn note_checkpoint(&mut self) {
        self.checkpointed = self.applied;
    }

    pub(super) async fn purge(&mut self, index: u64) -> io::Result<()> {
        assert!(
            index < self.checkpointed.next_index(),
            "purged beyond the checkpoint"
        );
        let upto = self.cluster.log[index as usize].log_id;
        self.push(|image| image.purge(upto));
        self.handles().0.purge(upto).await
    }

    /// Installs a snapshot, during which the leader may have applied more. Returns its index, up to which openraft purges next.
    pub(super) async fn install(&mut self, rng: &mut SmallRng) -> io::Result<Option<u64>> {
        self.vote().await?;
        let unapplied = self.applied.next_index() as usize..self.cluster.committed;
        if unapplied.is_empty() {
            return Ok(None);
        }
        let (before, during) = self.cluster.log[..unapplied.end].split_at(rng.random_range(unapplied) + 1);
        let leader = open(Driver::Task, SimDisk::new(0).mount(), Arc::new(MemStore::new())).unwrap();
        let (_, mut machine, _) = leader.group(self.id).unwrap();
        apply(&mut machine, before.to_vec()).await.unwrap();
        let snapshot = machine
            .get_snapshot_builder()
            .await
            .build_snapshot()
            .await
            .unwrap();
        apply(&mut machine, during.to_vec()).await.unwrap();
        let last = snapshot.meta.last_log_id.unwrap();
        if self
            .now()
            .entries
            .iter()
            .any(|id| id.index == last.index && *id != last)
        {
            self.truncate(self.applied).await?;
        }
        self.handles()
            .1
            .install_snapshot(&snapshot.meta, snapshot.snapshot)
            .await?;
        (self.applied, self.checkpointed) = (Some(last), Some(last));
        Ok(Some(last.index))
    }

    /// Opens the group as openraft does, which takes all that it finds for durable.
    pub(super) async fn open(&mut self, storage: &Storage, is_damaged: bool) -> io::Result<()> {
        self.settle();
        if !self.pending.is_empty() {
            reach("opened with unsynced entries");
        }
        self.handles = None;
        let (mut log, mut machine, reader) = storage.open_group(self.id).await?;
        if reader.applied() > storage.standing(self.id).1 {
            reach("state ahead of the log");
        }
        let mut helper = StorageHelper::<TypeConfig, _, _>::new(&mut log, &mut machine).with_id(1);
        let state = helper.get_initial_state().await.map_err(io::Error::other)?;
        let held = entries(&mut log).await?;
        assert!(
            held.iter().all(|entry| self.written.contains(entry)),
            "an entry was never written"
        );
        let found = Image {
            vote: state.vote_ref().leader_id.term,
            purged: log.get_log_state().await?.last_purged_log_id,
            entries: held.iter().map(|entry| entry.log_id).collect(),
        };
        self.applied = reader.applied();
        let possible = &self.history[self.certain..];
        assert!(
            possible
                .iter()
                .any(|image| image.explains(&found, self.applied, is_damaged)),
            "the log is not as acknowledged, or later: found {found:?}, acknowledged {:?}",
            possible[0]
        );
        assert!(
            self.applied >= self.checkpointed,
            "the state is older than its checkpoint"
        );
        assert!(
            self.applied == found.purged || self.applied.is_some_and(|id| found.entries.contains(&id)),
            "the log does not continue the state: {found:?}, applied {:?}",
            self.applied
        );
        self.checkpointed = machine
            .get_current_snapshot()
            .await?
            .and_then(|stored| stored.meta.last_log_id);
        (self.history, self.certain) = (vec![found], 0);
        self.pending.clear();
        self.handles = Some((log, machine, reader));
        if !self.check_state()? {
            reach("opened with a fuzzy state");
        }
        Ok(())
    }

    /// Checks the group in a storage that has repaired a copy of the log.
    pub(super) async fn check_repair(&mut self, storage: &Storage) {
        self.settle();
        let (mut log, mut machine, reader) = storage.open_group(self.id).await.unwrap();
        let mut helper = StorageHelper::<TypeConfig, _, _>::new(&mut log, &mut machine).with_id(1);
        let vote = helper
            .get_initial_state()
            .await
            .unwrap()
            .vote_ref()
            .leader_id
            .term;
        assert!(
            reader.applied() >= self.checkpointed,
            "the repair has changed the state"
        );
        let mut last = log.get_log_state().await.unwrap().last_purged_log_id;
        for entry in entries(&mut log).await.unwrap() {
            assert!(self.written.contains(&entry), "an entry was never written");
            assert_eq!(
                self.cluster.before[&entry.log_id],
                last.replace(entry.log_id),
                "no leader had this log"
            );
        }
        let claimed = last.max(storage.lacking_entries().get(&self.id).copied());
        let is_covered =
            |image: &Image| image.vote == vote && image.entries.last().copied().or(image.purged) <= claimed;
        assert!(
            storage.has_lost_log() || self.history[self.certain..].iter().any(is_covered),
            "the replica votes with term {vote} and entry {claimed:?}, and has acknowledged {:?}",
            self.history[self.certain]
        );
    }

    /// Checks that the state is a prefix of the committed entries. Returns whether it is whole.
    pub(super) fn check_state(&mut self) -> io::Result<bool> {
        let count = self.applied.next_index() as usize;
        let committed = self.cluster.log[..count.min(self.cluster.committed)].last();
        assert_eq!(
            self.applied,
            committed.map(|entry| entry.log_id),
            "applied, but not committed"
        );
        let reader = &self.handles().2;
        if !reader.ready() {
            return Ok(false);
        }
        let found = reader.scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false)?;
        assert!(
            found == self.cluster.state(count),
            "the state is not that of the committed entries"
        );
        Ok(true)
    }
}
