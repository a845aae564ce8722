//! What an actor takes along to another region, and how its move ends here: the actor has left, or it stays.
//!
//! Not here: the steps before (`moving`), the arrival of an actor (`arriving`).

use std::io;

use clinch_types::{ActorError, ActorId, Grant, group};

use super::Shard;
use crate::keys::{self, KeyHash};
use crate::moves::{Departure, Leaving, ROWS_MAX, Step};
use crate::records::{Prefix, awake_mark};

impl Shard {
    /// The new region has everything. From the commit of this batch on, the actor is there.
    pub(super) fn depart(&mut self, id: ActorId) -> io::Result<()> {
        let Some(Leaving {
            to, departure, open, ..
        }) = self.moves.leaving.remove(&id)
        else {
            return Ok(());
        };
        let reply = self.reply_about(id)?;
        let hash = KeyHash(departure.hash);
        self.schedules.remove_all(&mut self.commit, id);
        let rows = self.rows_to_move(id, hash)?;
        self.keep_as_copy(&rows)?;
        if let Some((_, record)) = rows.first() {
            self.moves.note_departed(id, to, record.clone());
        }
        for (key, _) in rows {
            self.commit.delete(key);
        }
        self.commit.delete(keys::departure(id));
        self.forget_ahead(id);
        let grant = Grant {
            region: to,
            generation: departure.generation,
        };
        self.put_grant(keys::grant(departure.slot, hash), grant);
        self.put_grant(keys::moved(id), grant);
        self.pass_conns_on(id, grant)?;
        self.context.events.end(|actor| actor == id);
        tracing::info!(actor = %id, region = %to, "an actor has moved to another region");
        for sender in self.senders.take_of(id) {
            // Its message is in the other region, and the retry waits there.
            self.answer_after(self.commit.horizon(), sender, Err(grant.refusal()));
        }
        match open {
            Some(open) => {
                let release = self.recorded(open, reply);
                self.commit.end_with(id, release);
            }
            None => self.commit.end(id),
        }
        Ok(())
    }

    /// The actor stays here.
    pub(super) fn give_up_move(&mut self, id: ActorId, reason: &str) {
        let Some(leaving) = self.moves.leaving.remove(&id) else {
            return;
        };
        tracing::warn!(actor = %id, region = %leaving.to, reason, "an actor could not move to another region");
        if matches!(leaving.step, Step::Noting(_) | Step::Sending) {
            self.stay(id, leaving.departure);
        }
        if leaving.step != Step::Settling {
            // Some calls of a connection were refused, and its later calls must not run before their retries.
            self.close_conns_of(id, "the actor could not move to another region");
            self.wake_again(id);
        }
        if let Some(open) = leaving.open {
            let text = format!("actor {id} cannot move to region {}: {reason}", leaving.to);
            let error = ActorError::new(group::ACTOR, "cannot_move", text);
            self.answer_after(self.commit.horizon(), open, Err(error.into()));
        }
    }

    /// Begins the move again, because the actor is too large together with its connections.
    pub(super) fn move_without_conns(&mut self, id: ActorId) {
        let Some(leaving) = self.moves.leaving.get_mut(&id) else {
            return;
        };
        let noted = leaving.departure;
        leaving.departure.generation = noted.generation.saturating_add(1);
        (leaving.step, leaving.closes_conns) = (Step::Settling, true);
        self.stay(id, noted);
        self.close_conns_of(id, "the actor moves to another region");
        self.wake_again(id);
    }

    /// Ends a departure that was noted. The other region may have the records, so their generation must never become a grant for it.
    pub(super) fn stay(&mut self, id: ActorId, departure: Departure) {
        let grant = Grant {
            region: self.context.region,
            generation: departure.generation,
        };
        self.put_grant(keys::grant(departure.slot, KeyHash(departure.hash)), grant);
        self.commit.delete(keys::departure(id));
        self.commit.end(id);
    }

    /// The records of a sleeping actor.
    pub(super) fn rows_to_move(&self, id: ActorId, hash: KeyHash) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        self.rows_at(id, hash, <[u8]>::to_vec)
    }

    /// As [`Shard::rows_to_move`]. `at` says where the records are: at their keys, or at those of copies.
    pub(super) fn rows_at(
        &self,
        id: ActorId,
        hash: KeyHash,
        at: fn(&[u8]) -> Vec<u8>,
    ) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut rows = Vec::new();
        for key in [
            keys::record(id),
            keys::directory(hash),
            keys::state(id),
            keys::kv_bytes(id),
            awake_mark(id),
        ] {
            let key = at(&key);
            if let Some(value) = self.commit.get(&key)? {
                rows.push((key, value.to_vec()));
            }
        }
        let before = at(&[]).len();
        for kind in *b"VIQH" {
            let range = Prefix::of(at(&keys::with_id(kind, id, &[])));
            let left = (ROWS_MAX + 1).saturating_sub(rows.len());
            for (key, value) in self.commit.scan(range.start(), range.end(), left)? {
                if let Some(schedule) = keys::schedule_in_list(&key[before..], &value)
                    && let schedule = at(&schedule)
                    && let Some(value) = self.commit.get(&schedule)?
                {
                    rows.push((schedule, value.to_vec()));
                }
                rows.push((key.to_vec(), value.to_vec()));
            }
        }
        Ok(rows)
    }
}
