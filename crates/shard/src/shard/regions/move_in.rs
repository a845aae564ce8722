//! Receives actors from other regions: stores their records, and uses them once the old region has given its grant.
//!
//! Not here: the steps of the old region (`move_out`).

use std::io;
use std::time::Duration;

use clinch_actor::Error;
use clinch_types::{ActorError, ActorId, CallOp, CallReply, Grant, Target, Version, codec, group, planted};
use tokio::time::Instant;

use crate::regions::moves::{self, Expected, Luggage, Reported};
use crate::shard::Shard;
use crate::store::keys::{self, KeyHash};
use crate::{PendingCall, Release};

/// Pause before the old region is asked again where an actor is.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// The same if no region knows the actor.
const ASK_SELDOM: Duration = Duration::from_secs(600);

impl Shard {
    /// Stores the records of an actor that is about to come.
    pub(in crate::shard) fn receive(&mut self, bytes: &[u8], open: PendingCall) -> io::Result<()> {
        let luggage: Luggage = match codec::decode(bytes) {
            Ok(luggage) => luggage,
            Err(error) => {
                let text = format!("the records of an actor cannot be read: {error}");
                let error = ActorError::new(group::ACTOR, "invalid_request", text);
                self.answer(open, Err(error.into()));
                return Ok(());
            }
        };
        let id = luggage.id;
        let known = self.grant_of(luggage.slot, luggage.key())?;
        let expected = self.moves.expected.get(&id).map(|expected| expected.generation);
        let newest = known
            .map(|known| known.generation)
            .max(expected.map(|expected| expected.saturating_sub(1)));
        let is_late = newest.is_some_and(|newest| newest >= luggage.generation);
        if is_late || self.commit.get(&keys::record(id))?.is_some() {
            // A late copy of a message: the actor has come, and may have left again.
            let text = format!("actor {id} has come already");
            self.answer(
                open,
                Err(ActorError::new(group::ACTOR, "invalid_request", text).into()),
            );
            return Ok(());
        }
        self.commit.put(keys::luggage(id), bytes.to_vec().into());
        let index = bytes::Bytes::copy_from_slice(id.as_bytes());
        self.commit
            .put(keys::luggage_by_key(luggage.slot, luggage.key()), index);
        let reply = CallReply {
            meta: self.call_meta(id, Version::default(), false),
            output: Vec::new(),
        };
        self.commit.end_with(id, Release::answer(open, Ok(reply)));
        self.expect(id, luggage.generation);
        if planted!("both-regions-serve") {
            self.arrive(id, luggage.generation)?;
        }
        Ok(())
    }

    pub(in crate::shard) fn expect(&mut self, id: ActorId, generation: u64) {
        let expected = Expected {
            generation,
            ask_at: Some(Instant::now()),
            is_missing: false,
        };
        self.moves.expected.insert(id, expected);
    }

    /// Asks where the expected actors are. While the old region still has one, the question waits there.
    pub(in crate::shard) fn ask_for_expected(&mut self) {
        let now = Instant::now();
        let mut due = Vec::new();
        for (id, expected) in &mut self.moves.expected {
            if expected.ask_at.take_if(|at| *at <= now).is_some() {
                due.push((*id, expected.generation));
            }
        }
        for (id, generation) in due {
            self.report(Target::Id(id), CallOp::Look, move |result| Reported::Found {
                id,
                generation,
                result,
            });
        }
    }

    pub(in crate::shard) fn found(
        &mut self,
        id: ActorId,
        generation: u64,
        result: &Result<CallReply, Error>,
    ) -> io::Result<()> {
        let Some(expected) = self
            .moves
            .expected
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
            expected.is_missing = is_missing;
            let pause = if is_missing { ASK_SELDOM } else { ASK_AGAIN };
            expected.ask_at = Some(Instant::now() + pause);
            return Ok(());
        }
        // The move was given up.
        self.moves.expected.remove(&id);
        if let Some(luggage) = moves::luggage_of(&self.commit, id)? {
            moves::drop_luggage(&mut self.commit, &luggage);
            self.commit.end(id);
        }
        Ok(())
    }

    /// An expected actor has left its old region, if that has given the grant of this generation. Returns whether it is here now.
    pub(in crate::shard) fn arrive(&mut self, id: ActorId, generation: u64) -> io::Result<bool> {
        if !self.moves.expected.contains_key(&id) {
            return Ok(false);
        }
        let Some(luggage) =
            moves::luggage_of(&self.commit, id)?.filter(|luggage| luggage.generation == generation)
        else {
            return Ok(false);
        };
        self.moves.expected.remove(&id);
        moves::drop_luggage(&mut self.commit, &luggage);
        let grant = Grant {
            region: self.context.region,
            generation,
        };
        self.put_grant(keys::grant(luggage.slot, luggage.key()), grant);
        self.commit.delete(keys::moved(id));
        // The epochs of an actor grow with each owner, also over regions.
        let ahead = luggage.epoch.0.saturating_add(1).saturating_sub(self.epoch.0);
        if ahead > 0 {
            self.moves.ahead.insert(id, ahead);
            self.commit
                .put_encoded(keys::ahead(id), codec::encode(&ahead), "an epoch");
        }
        let now = self.clock.steady();
        for (key, value) in luggage.rows {
            if let Some(floor) = keys::parse_dedup(&key) {
                self.calls.take_floor(id, floor.session, &value, now)?;
                continue;
            }
            if let Some((due, actor, schedule)) = keys::parse_schedule(&key) {
                self.schedules.arrived(due, actor, schedule);
            }
            self.commit.put(key, value.into());
        }
        for (request, record) in luggage.answers {
            self.calls.take_over(&mut self.commit, request, record, now);
        }
        self.load_conns(Some(id))?;
        self.wake_again(id);
        self.commit.end(id);
        tracing::info!(actor = %id, "an actor has come from another region");
        Ok(true)
    }

    /// The actor leaves, or is destroyed.
    pub(in crate::shard) fn forget_ahead(&mut self, id: ActorId) {
        if self.moves.ahead.remove(&id).is_some() {
            self.commit.delete(keys::ahead(id));
        }
    }

    /// The region to which an actor has moved.
    pub(in crate::shard) fn moved_to(&self, id: ActorId) -> io::Result<Option<Grant>> {
        self.read_grant(&keys::moved(id))
    }

    /// The expected actor with this key.
    pub(in crate::shard) fn expected_with_key(
        &self,
        slot: clinch_types::Slot,
        hash: KeyHash,
    ) -> io::Result<Option<ActorId>> {
        if self.moves.expected.is_empty() {
            return Ok(None);
        }
        let id = self.commit.get(&keys::luggage_by_key(slot, hash))?;
        Ok(id.and_then(|id| ActorId::from_bytes(id[..].try_into().ok()?).ok()))
    }
}
