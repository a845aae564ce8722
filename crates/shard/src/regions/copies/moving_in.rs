//! Decides about the actors that were on their way to this region when the other one was lost.
//!
//! Not here: moves between regions that answer (`shard::regions::move_in`), the promotion itself (`promote`).

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use clinch_types::{ActorId, codec};

use super::state::Copies;
use crate::regions::moves::{self, IncomingMove, MovedRecords, Moves};
use crate::store::keys::{self, ActorRecord, copied};
use crate::store::kinds::RecordKind;
use crate::store::states::Head;

impl Copies<'_> {
    /// Before copies are promoted: decides about the actors that were on their way here from the lost region. What has arrived of them
    /// becomes a copy like the others, if it is newer. Returns `false` if some are left for the next batch.
    pub(super) fn end_moves_in(
        &mut self,
        namespaces: &BTreeSet<String>,
        moves: &mut Moves,
    ) -> io::Result<bool> {
        let incoming: Vec<(ActorId, IncomingMove)> = moves
            .incoming
            .iter()
            .map(|(id, incoming)| (*id, *incoming))
            .collect();
        for (id, incoming) in incoming {
            let Some(moved) = moves::moved_records(self.commit, id)? else {
                continue;
            };
            let record = moved.rows.iter().find(|(key, _)| *key == keys::record(id));
            let record = record.map(|(_, record)| codec::decode::<ActorRecord>(record));
            let record = record.transpose().map_err(io::Error::other)?;
            if record.is_none_or(|record| !namespaces.contains(&record.namespace)) {
                continue;
            }
            if self.commit.full() {
                return Ok(false);
            }
            if !incoming.is_missing && moved.is_missing.0.is_none() && self.is_newer_than_copy(&moved)? {
                // The copy may be from a time when the actor was too large for one read.
                while let rows = moves::rows_at(self.commit, id, moved.key(), copied)?
                    && !rows.is_empty()
                {
                    rows.into_iter().for_each(|(key, _)| self.commit.delete(key));
                }
                // The answers among the rows are floors, which no copy has.
                let is_copied = |key: &[u8]| {
                    RecordKind::of(key).is_some_and(|kind| kind.is_copied() && kind != RecordKind::Answer)
                };
                for (key, value) in moved.rows.iter().filter(|(key, _)| is_copied(key)) {
                    self.commit.put(copied(key), Bytes::copy_from_slice(value));
                }
                for (request, answer) in &moved.answers {
                    let key = copied(&keys::dedup(*request));
                    self.commit.put_encoded(key, codec::encode(answer), "an answer");
                }
            }
            moves.incoming.remove(&id);
            moves::delete_moved_records(self.commit, &moved);
            self.commit.end(id);
        }
        Ok(true)
    }

    fn is_newer_than_copy(&self, moved: &MovedRecords) -> io::Result<bool> {
        let version = Head::version_in;
        if let Some(id) = self.commit.get(&copied(&keys::directory(moved.key())))?
            && id[..] != moved.id.as_bytes()[..]
        {
            // The actor was destroyed, and its key used again.
            return Ok(false);
        }
        let state = keys::state(moved.id);
        let arrived = moved.rows.iter().find(|(key, _)| *key == state);
        match (self.commit.get(&copied(&state))?, arrived) {
            (Some(copy), Some((_, arrived))) => {
                Ok(version(&Bytes::copy_from_slice(arrived))? > version(&copy)?)
            }
            (copy, _) => Ok(copy.is_none()),
        }
    }
}
