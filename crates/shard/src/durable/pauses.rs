//! Actors that an operator has paused. They do not wake: calls are refused, and sends and schedules wait.
//!
//! Invariant: each actor of the shard that has a mark in the store is in the set, so a wake needs no further read.

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use clinch_types::{ActorError, ActorId, code, codec, group, hosted};

use crate::sends::admin::actor_record;
use crate::store::commit::Commit;
use crate::store::keys;
use crate::store::kinds::RecordKind;

fn mark(id: ActorId) -> Vec<u8> {
    keys::with_id(RecordKind::PauseMark, id, &[])
}

/// The paused actors of a shard.
#[derive(Default)]
pub(crate) struct Pauses(BTreeSet<ActorId>);

impl Pauses {
    pub(crate) fn load(&mut self, commit: &Commit) -> io::Result<()> {
        let marks = commit.scan_all(RecordKind::PauseMark)?;
        self.0 = marks
            .iter()
            .map(|(key, _)| keys::parse_actor(key))
            .collect::<Result<_, _>>()?;
        Ok(())
    }

    /// An actor has come from another region or from an image, perhaps with a mark.
    pub(crate) fn arrived(&mut self, commit: &Commit, id: ActorId) -> io::Result<()> {
        self.0.remove(&id);
        self.0.extend(commit.get(&mark(id))?.map(|_| id));
        Ok(())
    }

    /// The error for work of an actor that is paused.
    pub(crate) fn refusal(&self, id: ActorId) -> Option<ActorError> {
        self.0.contains(&id).then(|| {
            let message = format!("actor {id} is paused: `clinch actors resume {id}` lets it go on");
            ActorError::new(group::ACTOR, code::PAUSED, message)
        })
    }

    /// Begins or ends a pause.
    pub(crate) fn set(
        &mut self,
        commit: &mut Commit,
        id: ActorId,
        on: bool,
    ) -> io::Result<Result<(), ActorError>> {
        let refuse = |why: &str| Ok(Err(ActorError::new("validation", "invalid_input", why)));
        let Some(record) = actor_record(commit, id)? else {
            return Ok(Err(ActorError::new(
                group::ACTOR,
                code::NOT_FOUND,
                format!("there is no actor {id}"),
            )));
        };
        if !on {
            self.end(commit, id);
        } else if hosted::is_hosted(&record.name) {
            return refuse("this request cannot pause a TypeScript actor");
        } else {
            self.begin(commit, id);
        }
        Ok(Ok(()))
    }

    /// Marks an actor that exists, and is not on a runner.
    pub(crate) fn begin(&mut self, commit: &mut Commit, id: ActorId) {
        self.0.insert(id);
        commit.put(mark(id), Bytes::from_static(&[codec::FORMAT]));
    }

    pub(crate) fn has(&self, id: ActorId) -> bool {
        self.0.contains(&id)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = ActorId> {
        self.0.iter().copied()
    }

    /// Deletes the mark of an actor, if it has one.
    pub(crate) fn end(&mut self, commit: &mut Commit, id: ActorId) {
        if self.0.remove(&id) {
            commit.delete(mark(id));
        }
    }
}
