//! The imports of a shard: their marks in the store, and which actors they keep from running.
//!
//! Invariant: a key has at most one import. From [`Phase::Clearing`] on it is *decided*: its actor does not wake, and each owner continues.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_types::{ActorId, CallError, Target, WallMs, codec};

use super::stop::Stop;
use super::{Identity, Plan};
use crate::store::commit::Commit;
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::RecordKind;

/// How long a stage waits for its next step, and a finished import for the question whether it is finished.
const STAGE_KEPT: Duration = Duration::from_secs(3600);
const DONE_KEPT: Duration = Duration::from_secs(600);
/// Marks that expire in one tick.
const EXPIRE_MAX: usize = 256;

/// Whether a record is a mark or a staged row. These may have no actor.
pub(crate) fn is_of_import(key: &[u8]) -> bool {
    RecordKind::ImportMark.has(key) || RecordKind::Imported.has(key)
}

/// Whether the batch being filled has room for a step, which may have a whole state.
pub(crate) fn has_room(commit: &Commit) -> bool {
    commit.pending_bytes() < 1 << 20
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Phase {
    /// Rows arrive, and the present actor serves.
    Staging,
    /// The old records are deleted.
    Clearing,
    /// The staged rows become records.
    Placing,
    Done,
    /// The staged rows are deleted, and then the mark.
    Dropping,
}

/// The value of a [`RecordKind::ImportMark`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Mark {
    pub(super) ticket: u128,
    pub(crate) actor: Identity,
    pub(crate) plan: Plan,
    pub(crate) phase: Phase,
    /// The time of the last step.
    pub(super) at: WallMs,
    /// The number of rows that have come, and the key of the last one.
    pub(super) rows: u64,
    pub(super) last: Vec<u8>,
    pub(super) kv_bytes: u64,
    /// The last generation of the TypeScript actor that is replaced.
    pub(super) generation: Option<u32>,
}

impl Mark {
    pub(crate) fn key_of(id: ActorId) -> Vec<u8> {
        keys::with_id(RecordKind::ImportMark, id, &[])
    }

    pub(crate) fn read(value: Option<Bytes>) -> io::Result<Option<Self>> {
        value
            .as_deref()
            .map(codec::decode)
            .transpose()
            .map_err(io::Error::other)
    }

    pub(crate) fn namespace(&self) -> &str {
        &self.actor.name.namespace
    }

    /// Whether its records are being exchanged.
    pub(crate) fn is_decided(&self) -> bool {
        matches!(self.phase, Phase::Clearing | Phase::Placing)
    }

    /// The key of a staged row.
    pub(super) fn staged(&self, row: &[u8]) -> Vec<u8> {
        keys::with_id(RecordKind::Imported, self.actor.id, row)
    }
}

/// What an owner does for an import without a further request.
#[derive(Debug, Clone)]
pub(crate) enum Task {
    Stop(Stop),
    /// The records after this key are next. The id is that of a decided import.
    Write {
        after: Bytes,
        held: Option<ActorId>,
    },
}

/// See the module.
#[derive(Default)]
pub(crate) struct Imports {
    pub(crate) marks: BTreeMap<KeyHash, Mark>,
    pub(crate) tasks: BTreeMap<KeyHash, Task>,
    /// Why the present actor could not be stopped.
    pub(crate) failures: BTreeMap<KeyHash, CallError>,
}

impl Imports {
    pub(crate) fn load(&mut self, commit: &Commit) -> io::Result<()> {
        for (_, value) in commit.scan_all(RecordKind::ImportMark)? {
            let mark: Mark = codec::decode(&value).map_err(io::Error::other)?;
            // A promotion may have brought a decided import for a key that has an old mark here.
            if !self
                .marks
                .get(&mark.actor.name.hash())
                .is_some_and(Mark::is_decided)
            {
                self.track(mark);
            }
        }
        Ok(())
    }

    fn track(&mut self, mark: Mark) {
        let (hash, after) = (mark.actor.name.hash(), Bytes::new());
        let held = (mark.phase != Phase::Dropping).then_some(mark.actor.id);
        match mark.phase {
            // Rows may arrive during a hold.
            Phase::Staging => None,
            Phase::Done => self.tasks.remove(&hash),
            Phase::Clearing | Phase::Placing | Phase::Dropping => {
                self.tasks.insert(hash, Task::Write { after, held })
            }
        };
        self.failures.remove(&hash);
        self.marks.insert(hash, mark);
    }

    /// Writes a mark, and begins the task of its phase.
    pub(crate) fn store(&mut self, commit: &mut Commit, mut mark: Mark, phase: Phase) {
        mark.phase = phase;
        commit.put_encoded(
            Mark::key_of(mark.actor.id),
            codec::encode(&mark),
            "the mark of an import",
        );
        commit.end(ActorId::default());
        self.track(mark);
    }

    pub(super) fn remove(&mut self, commit: &mut Commit, hash: KeyHash) {
        self.tasks.remove(&hash);
        if let Some(mark) = self.marks.remove(&hash) {
            commit.delete(Mark::key_of(mark.actor.id));
            commit.end(ActorId::default());
        }
    }

    /// Drops what no command has asked for since long.
    pub(crate) fn expire(&mut self, commit: &mut Commit, now: WallMs) {
        let is_old = |(hash, mark): &(&KeyHash, &Mark)| {
            let kept = if mark.phase == Phase::Done {
                DONE_KEPT
            } else {
                STAGE_KEPT
            };
            mark.at.after(kept) <= now && !self.tasks.contains_key(hash)
        };
        let old = self.marks.iter().filter(is_old).take(EXPIRE_MAX);
        for mark in Vec::from_iter(old.map(|(_, mark)| mark.clone())) {
            self.store(commit, mark, Phase::Dropping);
        }
    }

    /// Whether an actor must not wake.
    pub(crate) fn holds(&self, id: ActorId) -> bool {
        self.tasks.values().any(|task| match task {
            Task::Stop(stop) => stop.is_held && stop.present == Some(id),
            Task::Write { held, .. } => *held == Some(id),
        })
    }

    /// Whether an actor is being stopped.
    pub(crate) fn stops(&self, id: ActorId) -> bool {
        self.tasks
            .values()
            .any(|task| matches!(task, Task::Stop(stop) if stop.present == Some(id)))
    }

    /// The actor of a call, if its records are being replaced.
    pub(crate) fn replaced(&self, target: &Target) -> Option<ActorId> {
        self.tasks.iter().find_map(|(hash, task)| {
            let Task::Write { held, .. } = task else {
                return None;
            };
            held.filter(|held| match target {
                Target::Id(id) => id == held,
                Target::Key {
                    namespace, name, key, ..
                } => KeyHash::of(namespace, name, key) == *hash,
            })
        })
    }
}
