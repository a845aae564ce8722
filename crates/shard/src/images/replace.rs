//! Decides an import, deletes the old records, and puts the staged rows in their places, in as many batches as it takes.
//!
//! Invariant: from the first of these writes to the last, the state of the actor is [incomplete](states::Head::incomplete). So no reader beside
//! the owner takes the mixture for an actor: no stale read, no export, and no copy in another region.

use std::io;

use bytes::Bytes;
use clinch_types::{ActorId, Version, WallMs, codec, limit};

use super::imports::{Imports, Mark, Phase, Task};
use super::records::{self, Last};
use super::{Present, hosted, rows, versions};
use crate::durable::schedules::Schedules;
use crate::store::commit::Commit;
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::{OnImage, RecordKind};
use crate::store::records::MessageRecord;
use crate::store::states;

/// About the bytes of records that one step reads, and what each record counts beyond its length.
const STEP_BYTES: usize = 512 << 10;
const RECORD_BYTES: usize = 256;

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
            if let Some(sockets) = present
                .as_ref()
                .map(hosted::State::sockets)
                .filter(|all| !all.is_empty())
            {
                hosted::restart(self.commit, |kind| mark.staged(kind.prefix()), sockets)?;
            }
            mark.generation =
                present
                    .map(|state| state.generation())
                    .or(mark.plan.keeps.is_none().then_some(0));
        }
        let known = self.version(id)?.max(versions::highest_deleted(self.commit)?);
        let version = versions::unused_version(known, self.now);
        records::begin(self.commit, &mark.actor, version);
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
        if RecordKind::QueueMessage.has(&key) && mark.plan.present != Present::Edit {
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
            self.schedules.arrived(due, id, schedule);
        }
        records::put(self.commit, key, value, self.now)
    }

    fn complete(&mut self, mut mark: Mark) -> io::Result<()> {
        let (id, staged) = (mark.actor.id, mark.staged(RecordKind::State.prefix()));
        let forked = keys::kv(id, &hosted::FORKED);
        if mark.actor.name.is_hosted() && mark.plan.keeps.is_none() && self.commit.get(&forked)?.is_none() {
            self.commit.put(forked, Bytes::from_static(&[1]));
            mark.kv_bytes += hosted::FORKED.len() as u64 + 1;
        }
        let last = Last {
            actor: &mark.actor,
            version: self.version(id)?,
            generation: mark.generation,
            kv_bytes: mark.kv_bytes,
        };
        let state = self.commit.get(&staged)?.unwrap_or_default();
        last.write(self.commit, &state)?;
        self.commit.delete(staged);
        mark.at = self.now;
        self.imports.store(self.commit, mark, Phase::Done);
        Ok(())
    }
}
