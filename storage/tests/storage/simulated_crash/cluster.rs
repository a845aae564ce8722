//! The rest of a Raft group, as one follower sees it: the logs of its leaders, and what a quorum has committed.
//!
//! Invariant: each leader has all committed entries, and an entry of its own term.

use std::collections::BTreeMap;

use bytes::Bytes;
use clinch_storage::BatchBuilder;
use clinch_storage::raft::{Entry, EntryPayload, LogId, log_id};
use rand::RngExt as _;
use rand::rngs::SmallRng;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) term: u64,
    /// The log of the leader.
    pub(super) log: Vec<Entry>,
    /// The number of committed entries.
    pub(super) committed: usize,
    /// The logs of earlier leaders. A later leader may continue any that has the committed entries.
    former: Vec<Vec<Entry>>,
    /// The entry before each one.
    pub(super) before: BTreeMap<LogId, Option<LogId>>,
    /// The write of each entry, by term and index.
    writes: BTreeMap<(u64, u64), (Bytes, Option<Bytes>)>,
}

impl Cluster {
    pub(super) fn elect(&mut self, rng: &mut SmallRng) {
        self.former.push(self.log.clone());
        self.former
            .retain(|log| log.starts_with(&self.log[..self.committed]));
        self.log = self.former[rng.random_range(0..self.former.len())].clone();
        self.log
            .truncate(rng.random_range(self.committed..=self.log.len()));
        self.term += 1;
        self.propose(rng);
    }

    /// Adds some entries to the log of the leader.
    pub(super) fn propose(&mut self, rng: &mut SmallRng) {
        for _ in 0..rng.random_range(1..5) {
            let (term, index) = (self.term, self.log.len() as u64);
            let key = Bytes::from(format!("key-{}", rng.random_range(0..20)));
            let value = format!("{term}:{index}:{}", "x".repeat(rng.random_range(0..900)));
            let value = rng.random_bool(0.9).then(|| Bytes::from(value));
            let mut batch = BatchBuilder::new();
            match &value {
                Some(value) => batch.put(&key, value),
                None => batch.delete(&key),
            }
            self.writes.insert((term, index), (key, value));
            self.before
                .insert(log_id(term, index), self.log.last().map(|entry| entry.log_id));
            self.log.push(Entry {
                log_id: log_id(term, index),
                payload: EntryPayload::Normal(batch.finish()),
            });
        }
    }

    /// Commits up to an entry of the leader's term. The quorum need not include the follower.
    pub(super) fn commit(&mut self, rng: &mut SmallRng) {
        let own = self
            .log
            .partition_point(|entry| entry.log_id.leader_id.term < self.term);
        self.committed = self.committed.max(rng.random_range(own..self.log.len()) + 1);
    }

    /// The state after this number of entries.
    pub(super) fn state(&self, entries: usize) -> Vec<(Bytes, Bytes)> {
        let write = |entry: &Entry| self.writes[&(entry.log_id.leader_id.term, entry.log_id.index)].clone();
        let mut last = BTreeMap::new();
        last.extend(self.log[..entries].iter().map(write));
        last.into_iter()
            .filter_map(|(key, value)| Some((key, value?)))
            .collect()
    }
}
