//! Writes the rows of an image as the records of their actor, with the records that an image leaves out.

use std::io;

use bytes::Bytes;
use clinch_types::{Version, WallMs, codec, planted};

use super::{Identity, hosted, rows};
use crate::store::commit::Commit;
use crate::store::keyed::KeyedRecord;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::states::Head;

/// Writes the record that names an actor, by which copies and removals find its others, and a state that cannot be read.
pub(super) fn begin(commit: &mut Commit, actor: &Identity, version: Version) {
    let Identity { id, name, created } = actor.clone();
    let directory = keys::directory(name.hash());
    let record = ActorRecord {
        namespace: name.namespace,
        name: name.actor_type,
        key: name.key,
        created,
    };
    commit.put_encoded(keys::record(id), codec::encode(&record), "an actor record");
    commit.put(directory, Bytes::copy_from_slice(id.as_bytes()));
    if !planted!("import-state-visible") {
        commit.put(keys::state(id), Head::incomplete(version).write().into());
    }
}

/// Writes any record but the state.
pub(super) fn put(commit: &mut Commit, key: Vec<u8>, value: Bytes, now: WallMs) -> io::Result<()> {
    if let Some((due, id, schedule)) = keys::parse_schedule(&key) {
        commit.put(
            keys::schedule_of_actor(id, schedule),
            Bytes::copy_from_slice(&due.0.to_be_bytes()),
        );
    }
    match RecordKind::KeyedAnswer.has(&key) {
        // The work in an image repeats its calls, however old it is.
        true => KeyedRecord {
            at: now,
            ..KeyedRecord::read(&value)?
        }
        .put(commit, key),
        false => commit.put(key, value),
    }
    Ok(())
}

/// What completes an actor.
pub(super) struct Last<'a> {
    pub(super) actor: &'a Identity,
    /// The new version is above this one, and above that of the image.
    pub(super) version: Version,
    /// The last generation under the id of a TypeScript actor, if it is known.
    pub(super) generation: Option<u32>,
    pub(super) kv_bytes: u64,
}

impl Last<'_> {
    /// Writes the row of the state.
    pub(super) fn write(self, commit: &mut Commit, row: &[u8]) -> io::Result<()> {
        let id = self.actor.id;
        let (head, mut state) = rows::state_in(row)
            .ok_or_else(|| io::Error::other(format!("the import of actor {id} has no state")))?;
        if self.actor.name.is_hosted()
            && let Some(hosted) = hosted::State::read(&state)
        {
            state = hosted.imported(self.generation, self.version).into();
        }
        if self.kv_bytes > 0 {
            commit.put_encoded(
                keys::kv_bytes(id),
                codec::encode(&self.kv_bytes),
                "the size of a KV store",
            );
        }
        let version = match planted!("import-version-back") {
            true => head.version,
            false => Version(self.version.max(head.version).0 + 1),
        };
        commit.put(
            keys::state(id),
            Head::whole(version, head.code, state).write().into(),
        );
        Ok(())
    }
}
