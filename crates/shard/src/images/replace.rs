//! Decides an import, deletes the old records, and puts the staged rows in their places, in as many batches as it takes.
//!
//! Invariant: from the first of these writes to the last, the state of the actor is [incomplete](Head::incomplete). So no reader beside
//! the owner takes the mixture for an actor: no stale read, no export, and no copy in another region.

use std::io;

use bytes::Bytes;
use clinch_types::{ActorId, Version, WallMs, codec, limit, planted};

use super::imports::{Imports, Mark, Phase, Task};
use super::{hosted, rows};
use crate::durable::schedules::Schedules;
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::records::MessageRecord;
use crate::store::states::{self, Head};

/// About the bytes of records that one step reads, and what each record counts beyond its length.
const STEP_BYTES: usize = 512 << 10;
const RECORD_BYTES: usize = 256;
/// The beginning of 2026.
const VERSIONS_BEGIN: WallMs = WallMs(1_767_225_600_000);

/// The parts of a shard that the replacement of an actor needs.
pub(crate) struct Replacer<'a> {
    pub(crate) imports: &'a mut Imports,
    pub(crate) commit: &'a mut Commit,
    pub(crate) schedules: &'a mut Schedules,
    pub(crate) now: WallMs,
}

impl Replacer<'_> {
    /// The actor is not in memory, and no other one has its key.
    pub(crate) fn decide(&mut self, mut mark: Mark) -> io::Result<()> {
        let (id, name) = (mark.actor.id, mark.actor.name.clone());
        if name.is_hosted() {
            let present = hosted::State::stored(self.commit.store(), id)?;
            mark.generation =
                present
                    .map(|state| state.generation())
                    .or(mark.plan.keeps.is_none().then_some(0));
        }
        // Sends are numbered by the version, so it must not go back. That of a destroyed actor is not known, but no actor has had a turn
        // in each microsecond.
        let by_time = self.now.0.saturating_sub(VERSIONS_BEGIN.0).saturating_mul(1000);
        let version = Version(self.version(id)?.0.max(by_time) + 1);
        let directory = keys::directory(name.hash());
        let record = ActorRecord {
            namespace: name.namespace,
            name: name.actor_type,
            key: name.key,
            created: mark.actor.created,
        };
        // First, because a copy takes only the records of actors that it knows.
        self.commit
            .put_encoded(keys::record(id), codec::encode(&record), "an actor record");
        self.commit.put(directory, Bytes::copy_from_slice(id.as_bytes()));
        if !planted!("import-state-visible") {
            self.commit
                .put(keys::state(id), Head::incomplete(version).write().into());
        }
        self.schedules.remove_all(self.commit, id);
        self.imports.store(self.commit, mark, Phase::Clearing);
        Ok(())
    }

    fn version(&self, id: ActorId) -> io::Result<Version> {
        Ok(states::read_head(self.commit.store(), id)?
            .map(|head| head.version)
            .unwrap_or_default())
    }

    /// Adds the next writes to the batch being filled. Returns whether they complete the actor.
    pub(crate) fn step(&mut self, hash: KeyHash) -> io::Result<bool> {
        let (mut bytes, most) = (0, limit!("images.step_bytes", STEP_BYTES));
        while bytes < most
            && let Some(Task::Write { mut after, held }) = self.imports.tasks.get(&hash).cloned()
        {
            let mark = self.imports.marks[&hash].clone();
            let prefixes = match mark.phase {
                Phase::Clearing => rows::prefixes(mark.actor.id, hash, |kind| {
                    matches!(kind.on_image(), OnImage::Replace | OnImage::Rebuild)
                        && !matches!(kind, RecordKind::Actor | RecordKind::State)
                }),
                _ => vec![mark.staged(&[])],
            };
            let found = rows::next(self.commit.store(), &prefixes, &after)?;
            if found.is_empty() {
                match mark.phase {
                    Phase::Clearing => self.imports.store(self.commit, mark, Phase::Placing),
                    Phase::Placing => return self.complete(mark).map(|()| true),
                    _ => self.imports.remove(self.commit, hash),
                }
                continue;
            }
            for (key, value) in found {
                after = key.clone();
                let row = (mark.phase == Phase::Placing).then(|| &key[prefixes[0].len()..]);
                if row == Some(RecordKind::State.prefix()) {
                    continue;
                }
                bytes += RECORD_BYTES + key.len() + value.len();
                if let Some(row) = row {
                    self.place(&mark, rows::record_key(row, mark.actor.id, hash), value)?;
                }
                self.commit.delete(key.to_vec());
                if bytes >= most {
                    self.commit.end(ActorId::default());
                    break;
                }
            }
            self.imports.tasks.insert(hash, Task::Write { after, held });
        }
        Ok(false)
    }

    fn place(&mut self, mark: &Mark, key: Vec<u8>, mut value: Bytes) -> io::Result<()> {
        if RecordKind::QueueMessage.has(&key) {
            let mut message: MessageRecord = codec::decode(&value).map_err(io::Error::other)?;
            // A sender with an idempotency key may ask again, and must find its message. The rows of such keys are placed later.
            if let Some((request, _)) = message.waiter
                && let row = [RecordKind::KeyedAnswer.prefix(), &request.session.0.to_be_bytes()].concat()
                && self.commit.get(&mark.staged(&row))?.is_none()
            {
                message.waiter = None;
                value = codec::encode(&message).map_err(io::Error::other)?.into();
            }
        }
        if let Some((due, id, schedule)) = keys::parse_schedule(&key) {
            self.commit.put(
                keys::schedule_of_actor(id, schedule),
                Bytes::copy_from_slice(&due.0.to_be_bytes()),
            );
            self.schedules.arrived(due, id, schedule);
        }
        self.commit.put(key, value);
        Ok(())
    }

    fn complete(&mut self, mut mark: Mark) -> io::Result<()> {
        let (id, staged) = (mark.actor.id, mark.staged(RecordKind::State.prefix()));
        let found = self.commit.get(&staged)?.and_then(|value| rows::state_in(&value));
        let (head, mut state) =
            found.ok_or_else(|| io::Error::other(format!("the import of actor {id} has no state")))?;
        if mark.actor.name.is_hosted()
            && let Some(hosted) = hosted::State::read(&state)
        {
            state = hosted.imported(mark.generation).into();
            let forked = keys::kv(id, &hosted::FORKED);
            if mark.plan.keeps.is_none() && self.commit.get(&forked)?.is_none() {
                self.commit.put(forked, Bytes::from_static(&[1]));
                mark.kv_bytes += hosted::FORKED.len() as u64 + 1;
            }
        }
        if mark.kv_bytes > 0 {
            self.commit.put_encoded(
                keys::kv_bytes(id),
                codec::encode(&mark.kv_bytes),
                "the size of a KV store",
            );
        }
        let version = match planted!("import-version-back") {
            true => head.version,
            false => Version(self.version(id)?.max(head.version).0 + 1),
        };
        self.commit.put(
            keys::state(id),
            Head::whole(version, head.code, state).write().into(),
        );
        self.commit.delete(staged);
        mark.at = self.now;
        self.imports.store(self.commit, mark, Phase::Done);
        Ok(())
    }
}
