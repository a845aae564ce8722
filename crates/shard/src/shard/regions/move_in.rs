//! Receives actors from other regions: stores their records, and uses them once the old region has given its grant.
//!
//! Not here: the steps of the old region (`move_out`).

use std::io;
use std::time::Duration;

use clinch_actor::Error;
use clinch_types::{ActorError, ActorId, CallOp, CallReply, Grant, Target, Version, codec, group, planted};
use tokio::time::Instant;

use crate::regions::homes::{has_all_back, put_grant, read_grant};
use crate::regions::moves::{self, IncomingMove, MovedRecords, Reported};
use crate::shard::Shard;
use crate::store::keys::{self, KeyHash};
use crate::{PendingCall, Release};

/// Pause before the old region is asked again where an actor is.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// The same if no region knows the actor.
const ASK_SELDOM: Duration = Duration::from_secs(600);

impl Shard {
    /// Stores the records of an actor that is about to come.
    pub(in crate::shard) fn begin_move_in(&mut self, bytes: &[u8], call: PendingCall) -> io::Result<()> {
        let moved: MovedRecords = match codec::decode(bytes) {
            Ok(moved) => moved,
            Err(error) => {
                let text = format!("the records of an actor cannot be read: {error}");
                let error = ActorError::new(group::ACTOR, "invalid_request", text);
                self.answer(call, Err(error.into()));
                return Ok(());
            }
        };
        if let Some(error) = moved
            .namespace()
            .and_then(|name| self.serving().closure_of(&name))
        {
            self.answer(call, Err(error));
            return Ok(());
        }
        let id = moved.id;
        let known = self.grant_of(moved.slot, moved.key())?;
        let incoming = self.moves.incoming.get(&id).map(|incoming| incoming.generation);
        let newest = known
            .map(|known| known.generation)
            .max(incoming.map(|incoming| incoming.saturating_sub(1)));
        let is_late = newest.is_some_and(|newest| newest >= moved.generation);
        if is_late || self.commit.get(&keys::record(id))?.is_some() {
            // A late copy of a message: the actor has come, and may have left again.
            let text = format!("actor {id} has come already");
            self.answer(
                call,
                Err(ActorError::new(group::ACTOR, "invalid_request", text).into()),
            );
            return Ok(());
        }
        self.commit.put(keys::move_in(id), bytes.to_vec().into());
        let index = bytes::Bytes::copy_from_slice(id.as_bytes());
        self.commit
            .put(keys::move_in_by_key(moved.slot, moved.key()), index);
        let reply = CallReply {
            meta: self.call_meta(id, Version::default(), false),
            output: Vec::new(),
        };
        self.commit.end_with(id, Release::answer(call, Ok(reply)));
        self.track_move_in(id, moved.generation);
        if planted!("both-regions-serve") {
            self.finish_move_in(id, moved.generation)?;
        }
        Ok(())
    }

    pub(in crate::shard) fn track_move_in(&mut self, id: ActorId, generation: u64) {
        let incoming = IncomingMove {
            generation,
            ask_at: Some(Instant::now()),
            is_missing: false,
        };
        self.moves.incoming.insert(id, incoming);
    }

    /// Asks where the incoming actors are. While the old region still has one, the question waits there.
    pub(in crate::shard) fn locate_incoming(&mut self) {
        let now = Instant::now();
        let mut due = Vec::new();
        for (id, incoming) in &mut self.moves.incoming {
            if incoming.ask_at.take_if(|at| *at <= now).is_some() {
                due.push((*id, incoming.generation));
            }
        }
        for (id, generation) in due {
            self.call_region(Target::Id(id), CallOp::Look, move |result| Reported::Found {
                id,
                generation,
                result,
            });
        }
    }

    pub(in crate::shard) fn located(
        &mut self,
        id: ActorId,
        generation: u64,
        result: &Result<CallReply, Error>,
    ) -> io::Result<()> {
        let Some(incoming) = self
            .moves
            .incoming
            .get_mut(&id)
            .filter(|at| at.generation == generation)
        else {
            return Ok(());
        };
        let is_elsewhere = result
            .as_ref()
            .is_ok_and(|reply| reply.meta.shard != self.context.id);
        if !is_elsewhere {
            // If no region knows the actor, it was destroyed, or the note of its move is lost. Its records are kept.
            let is_missing = result
                .as_ref()
                .is_err_and(|error| error.is(group::ACTOR, clinch_types::code::NOT_FOUND));
            incoming.is_missing |= is_missing;
            let pause = if is_missing { ASK_SELDOM } else { ASK_AGAIN };
            incoming.ask_at = Some(Instant::now() + pause);
            if is_missing
                && let Some(mut moved) = moves::moved_records(&self.commit, id)?
                && moved.is_missing.0.replace(()).is_none()
            {
                self.commit
                    .put_encoded(keys::move_in(id), codec::encode(&moved), "the records of a move");
                self.commit.end(id);
            }
            return Ok(());
        }
        // The move was given up.
        self.moves.incoming.remove(&id);
        if let Some(moved) = moves::moved_records(&self.commit, id)? {
            moves::delete_moved_records(&mut self.commit, &moved);
            self.commit.end(id);
        }
        Ok(())
    }

    /// An incoming actor has left its old region, if that has given the grant of this generation. Returns whether it is here now.
    pub(in crate::shard) fn finish_move_in(&mut self, id: ActorId, generation: u64) -> io::Result<bool> {
        if !self.moves.incoming.contains_key(&id) {
            return Ok(false);
        }
        let Some(moved) =
            moves::moved_records(&self.commit, id)?.filter(|moved| moved.generation == generation)
        else {
            return Ok(false);
        };
        self.moves.incoming.remove(&id);
        moves::delete_moved_records(&mut self.commit, &moved);
        let grant = Grant {
            region: self.context.region,
            generation,
        };
        put_grant(
            &mut self.commit,
            &self.context,
            keys::grant(moved.slot, moved.key()),
            grant,
        );
        self.commit.delete(keys::moved_to(id));
        let now = self.clock.steady();
        for (key, value) in moved.rows {
            if let Some(floor) = keys::parse_dedup(&key) {
                self.calls.take_floor(id, floor.session, &value, now)?;
                continue;
            }
            if let Some((due, actor, schedule)) = keys::parse_schedule(&key) {
                self.schedules.arrived(due, actor, schedule);
            }
            self.commit.put(key, value.into());
        }
        // The epochs of an actor grow with each owner, also over regions. A copy takes this record only after that of the actor.
        let epoch_offset = moved.epoch.0.saturating_add(1).saturating_sub(self.epoch.0);
        if epoch_offset > 0 {
            self.moves.epoch_offsets.set(&mut self.commit, id, epoch_offset);
        }
        for (request, record) in moved.answers {
            self.calls.take_answer(&mut self.commit, request, record, now);
        }
        self.load_conns(Some(id))?;
        self.pauses.arrived(&self.commit, id)?;
        self.wake_again(id);
        self.commit.end(id);
        tracing::info!(actor = %id, "an actor has come from another region");
        Ok(true)
    }

    /// The actor leaves, or is destroyed.
    pub(in crate::shard) fn forget_epoch_offset(&mut self, id: ActorId) {
        self.moves.epoch_offsets.forget(&mut self.commit, id);
    }

    /// The region to which an actor has moved.
    pub(in crate::shard) fn moved_to(&self, id: ActorId) -> io::Result<Option<Grant>> {
        let grant = read_grant(&self.commit, &self.context, &keys::moved_to(id))?;
        // A call would wait for the promotion of a copy of that region. After a failback, the actor is here or destroyed.
        let is_void = |grant: &Grant| {
            grant.generation == Grant::PINNED && {
                let homes = (self.context.regions)();
                homes.is_given_up(grant.region) || has_all_back(&homes, self.context.region)
            }
        };
        Ok(grant.filter(|grant| !is_void(grant)))
    }

    /// The incoming actor with this key.
    pub(in crate::shard) fn incoming_with_key(
        &self,
        slot: clinch_types::Slot,
        hash: KeyHash,
    ) -> io::Result<Option<ActorId>> {
        if self.moves.incoming.is_empty() {
            return Ok(None);
        }
        let id = self.commit.get(&keys::move_in_by_key(slot, hash))?;
        Ok(id.and_then(|id| ActorId::from_bytes(id[..].try_into().ok()?).ok()))
    }
}
