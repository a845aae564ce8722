//! Moves an actor to another region.
//!
//! The old region waits until the actor is quiet, lets it fall asleep, and sends its records. The new region stores them without using
//! them. Then the old region commits that the actor has left, and from there on answers calls with the new region. A call that brings this
//! answer tells the new region that the actor is there.
//! Invariant: until that commit only the old region serves the actor, and afterwards only the new one. A move that ends before leaves the
//! actor where it was.
//! Not here: what is sent (`crate::regions::moves`), the arrival (`move_in`), following the answers (`clinch-client`).

use std::io;
use std::time::Duration;

use clinch_actor::{Error, OutgoingCall};
use clinch_types::{
    ActorError, ActorId, CallError, CallOp, CallReply, Grant, RegionId, Target, Trailing, codec, group, wire,
};
use tokio::time::Instant;

use crate::calls::epochs::EpochOffsets;
use crate::connections::moves::conn_rows;
use crate::regions::homes::put_grant;
use crate::regions::moves::{
    self, BYTES_MAX, MoveNote, MovedRecords, OutgoingMove, ROWS_MAX, Reported, Step,
};
use crate::shard::Shard;
use crate::store::keyed::KeyedRecord;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::RecordKind;
use crate::store::page_records;
use crate::store::states::Head;
use crate::{Ended, Finished, PendingCall};

/// How long an actor may take until it is quiet: its turns, its connections and its one-way sends.
const QUIET_MAX: Duration = Duration::from_secs(60);
/// How long its one-way sends may take before it falls asleep.
const SENDS_MAX: Duration = Duration::from_secs(2);
/// Timeout of a message to another region.
const SEND_MAX: Duration = Duration::from_secs(30);
/// How many actors of a shard may be under way at once. The records of each are in memory until the new region has them.
const UNDER_WAY_MAX: usize = 16;

impl Shard {
    /// Continues with the moves that earlier owners have begun.
    pub(in crate::shard) fn load_moves(&mut self) -> io::Result<()> {
        for (key, value) in self.commit.scan_all(RecordKind::MoveOut)? {
            let id = keys::parse_actor(&key)?;
            let note: MoveNote = codec::decode(&value).map_err(io::Error::other)?;
            self.revoke_move(id, note);
        }
        for (key, value) in self.commit.scan_all(RecordKind::MoveIn)? {
            let id = keys::parse_actor(&key)?;
            let moved: MovedRecords = codec::decode(&value).map_err(io::Error::other)?;
            self.track_move_in(id, moved.generation);
        }
        self.moves.epoch_offsets = EpochOffsets::load(&self.commit)?;
        Ok(())
    }

    /// Begins to move the actor of a call.
    pub(in crate::shard) fn move_target(
        &mut self,
        target: &Target,
        to: RegionId,
        call: PendingCall,
    ) -> io::Result<()> {
        let id = match target {
            Target::Id(id) => Some(*id),
            Target::Key {
                namespace, name, key, ..
            } => self.commit.id_of(KeyHash::of(namespace, name, key))?,
        };
        match id {
            Some(id) => self.begin_move(id, to, Some(call)),
            None => {
                let error = self.missing(false, "there is no such actor".to_owned());
                self.answer_after(self.commit.horizon(), call, Err(error.into()));
                Ok(())
            }
        }
    }

    /// Begins a move that the actor itself has asked for.
    pub(in crate::shard) fn begin_own_move(&mut self, id: ActorId, to: Option<RegionId>) {
        if let Some(to) = to
            && let Err(error) = self.begin_move(id, to, None)
        {
            self.commit.unreadable(&error);
        }
    }

    /// Begins to move an actor. The answer leaves when the actor has left, or stays.
    pub(in crate::shard) fn begin_move(
        &mut self,
        id: ActorId,
        to: RegionId,
        call: Option<PendingCall>,
    ) -> io::Result<()> {
        let refused = |text: String| Err(ActorError::new("validation", "invalid_input", text).into());
        let Some(record) = self.commit.get(&keys::record(id))? else {
            let error = self.missing(false, format!("there is no actor {id}"));
            return self.end_move_call(id, call, Err(error.into()));
        };
        if to == self.context.region {
            let reply = self.reply_about(id)?;
            return self.end_move_call(id, call, Ok(reply));
        }
        if self.moves.outgoing.contains_key(&id) {
            return self.end_move_call(id, call, refused(format!("actor {id} moves already")));
        }
        let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
        if let Some(error) = self.copies.removal_of(&record.namespace) {
            return self.end_move_call(id, call, Err(error));
        }
        let regions = (self.context.regions)();
        if !regions.has_shards_in(to) || regions.is_given_up(to) {
            return self.end_move_call(id, call, refused(format!("region {to} has no shards")));
        }
        let is_switching = regions
            .copies
            .switches
            .get(&record.namespace)
            .is_some_and(|switch| switch.is_under_way());
        if is_switching || self.copies.fences.closed.contains_key(&record.namespace) {
            let error = self.serving().switching(&record.namespace);
            return self.end_move_call(id, call, Err(error));
        }
        if let Some(home) = regions.pinned.get(&record.namespace) {
            let text = format!(
                "all actors of namespace {:?} live in region {}",
                record.namespace,
                regions.name_of(*home)
            );
            return self.end_move_call(id, call, refused(text));
        }
        let slot = clinch_types::slot_of(&record.namespace, &record.name, &record.key);
        let hash = KeyHash::of(&record.namespace, &record.name, &record.key);
        if self.imports.tasks.contains_key(&hash) {
            return self.end_move_call(id, call, Err(self.importing_error(id)));
        }
        let newest = self.grant_of(slot, hash)?.map_or(0, |grant| grant.generation);
        // Events of actors with a lower durability are not stored, so the new region could not deliver them.
        let closes_conns = self.connections().may_have_lost(id);
        let outgoing = OutgoingMove {
            to,
            step: Step::Settling,
            closes_conns,
            until: Instant::now() + QUIET_MAX,
            note: MoveNote {
                slot,
                hash: hash.0,
                generation: newest.saturating_add(1),
            },
            call,
        };
        self.moves.outgoing.insert(id, outgoing);
        Ok(())
    }

    /// Answers the call that asked for a move. If the actor itself asked, the log names the reason of a refusal.
    fn end_move_call(
        &mut self,
        id: ActorId,
        call: Option<PendingCall>,
        result: Result<CallReply, CallError>,
    ) -> io::Result<()> {
        match (call, result) {
            (Some(call), result) => self.answer_after(self.commit.horizon(), call, result),
            (None, Err(reason)) => {
                tracing::warn!(actor = %id, %reason, "an actor cannot move to another region");
            }
            (None, Ok(_)) => {}
        }
        Ok(())
    }

    pub(in crate::shard) fn reply_about(&self, id: ActorId) -> io::Result<CallReply> {
        let state = self.commit.get(&keys::state(id))?;
        let version = state.and_then(|state| Head::version_in(&state).ok());
        Ok(CallReply {
            meta: self.call_meta(id, version.unwrap_or_default(), false),
            output: Vec::new(),
        })
    }

    /// Why an actor takes no new work now. Until it falls asleep, it takes the calls that one of its own turns waits for.
    pub(in crate::shard) fn refusal_while_held(&self, id: ActorId, chain: &[ActorId]) -> Option<CallError> {
        if self.imports.holds(id) && !(chain.contains(&id) && self.actors.contains(&id)) {
            return Some(self.importing_error(id));
        }
        let outgoing = self.moves.outgoing.get(&id)?;
        let is_admitted = match outgoing.step {
            Step::Settling => true,
            Step::Sleeping => chain.contains(&id) && self.actors.contains(&id),
            Step::Noting(_) | Step::Sending => false,
        };
        (!is_admitted).then(|| self.moving_error(id, outgoing.to))
    }

    /// Why an actor takes no new connections now: they would be closed at once.
    pub(in crate::shard) fn refusal_of_new_conns(&self, id: ActorId) -> Option<CallError> {
        if self.imports.stops(id) {
            return Some(self.importing_error(id));
        }
        let outgoing = self.moves.outgoing.get(&id)?;
        outgoing.closes_conns.then(|| self.moving_error(id, outgoing.to))
    }

    fn moving_error(&self, id: ActorId, to: RegionId) -> CallError {
        CallError::Unavailable {
            shard: self.context.id,
            reason: format!("actor {id} is moving to region {to}"),
        }
    }

    /// Takes the next step of each move.
    pub(in crate::shard) fn tick_moves(&mut self) {
        for (id, to) in std::mem::take(&mut self.moves.after_creation) {
            match self.commit.get(&keys::record(id)) {
                Ok(Some(_)) if !self.moves.outgoing.contains_key(&id) => self.begin_own_move(id, Some(to)),
                // Its hooks still run.
                Ok(None) if self.actors.contains(&id) => drop(self.moves.after_creation.insert(id, to)),
                Ok(_) => {}
                Err(error) => self.commit.unreadable(&error),
            }
        }
        let ids: Vec<ActorId> = self.moves.outgoing.keys().copied().collect();
        let under_way = ids.iter().filter(|id| self.moves.is_under_way(**id)).count();
        let mut room = UNDER_WAY_MAX.saturating_sub(under_way);
        for id in ids {
            if let Err(error) = self.continue_move(id, &mut room) {
                self.commit.unreadable(&error);
            }
        }
        self.locate_incoming();
    }

    /// `room` is how many more actors may fall asleep to move.
    fn continue_move(&mut self, id: ActorId, room: &mut usize) -> io::Result<()> {
        let closes_conns = self.refusal_of_new_conns(id).is_some();
        if closes_conns {
            self.connections()
                .close_conns_of(id, "the actor moves to another region");
        }
        let (has_conns, has_sends, is_awake) = (
            closes_conns && self.connections.has(id),
            self.outbox.has(id),
            self.actors.contains(&id),
        );
        let Some(outgoing) = self.moves.outgoing.get_mut(&id) else {
            return Ok(());
        };
        let now = Instant::now();
        let is_late = now >= outgoing.until;
        match outgoing.step {
            // An actor that is called all the time may always have sends. They arrive when it sleeps.
            Step::Settling
                if *room > 0
                    && !has_conns
                    && (!has_sends || now + QUIET_MAX >= outgoing.until + SENDS_MAX) =>
            {
                *room -= 1;
                outgoing.step = Step::Sleeping;
                if is_awake {
                    self.enqueue(id, crate::Work::Sleep);
                }
            }
            Step::Sleeping if !is_awake && !has_sends => return self.write_move_note(id),
            Step::Settling | Step::Sleeping if is_late => {
                let reason = "it was not quiet in time: a turn, a connection or a one-way send takes long, or many \
                              actors move at once";
                self.give_up_move(id, reason);
            }
            Step::Noting(seq) if seq <= self.commit.committed() => self.send_records(id)?,
            Step::Settling | Step::Sleeping | Step::Noting(_) | Step::Sending => {}
        }
        Ok(())
    }

    /// The actor sleeps, and everything of it is in the store.
    fn write_move_note(&mut self, id: ActorId) -> io::Result<()> {
        if self.commit.get(&keys::record(id))?.is_none() {
            self.give_up_move(id, "it was destroyed");
            return Ok(());
        }
        let seq = self.commit.filling();
        let Some(outgoing) = self.moves.outgoing.get_mut(&id) else {
            return Ok(());
        };
        outgoing.step = Step::Noting(seq);
        let note = codec::encode(&outgoing.note);
        self.commit.put_encoded(keys::move_out(id), note, "a departure");
        self.commit.end(id);
        Ok(())
    }

    /// Sends the records to the new region.
    fn send_records(&mut self, id: ActorId) -> io::Result<()> {
        let Some(outgoing) = self.moves.outgoing.get(&id) else {
            return Ok(());
        };
        let (to, note) = (outgoing.to, outgoing.note);
        let mut rows = moves::rows_at(&self.commit, id, KeyHash(note.hash), <[u8]>::to_vec)?;
        // Patches must not bring a database over the limits.
        page_records::join_all(&mut rows);
        // Events that wait for connections count only with their bytes: a busy actor always has many. So do idempotency keys.
        let count = rows
            .iter()
            .filter(|(key, _)| !RecordKind::KeyedAnswer.has(key))
            .count();
        rows.extend(conn_rows(&self.commit, id)?);
        // The floors do not count towards the limits: the application cannot delete them.
        let floors = self.calls.floors_of(id, self.context.clock.wall())?;
        let bytes_max = BYTES_MAX + codec::encode(&floors).map_err(io::Error::other)?.len();
        rows.extend(floors);
        let moved = MovedRecords {
            id,
            slot: note.slot,
            hash: note.hash,
            generation: note.generation,
            epoch: self.moves.epochs(self.context.id, self.epoch).of(id),
            rows,
            answers: self.calls.answers_of(id, self.context.clock.wall()),
            is_missing: Trailing(None),
        };
        let moved = match codec::encode(&moved) {
            Ok(moved) if moved.len() <= bytes_max && count <= ROWS_MAX => moved,
            _ if self.connections.has(id) && !outgoing.closes_conns => {
                self.move_without_conns(id);
                return Ok(());
            }
            _ => {
                let text = format!(
                    "it has more than {BYTES_MAX} bytes or {ROWS_MAX} records, with the recorded answers to its calls: delete what it \
                     does not need. Answers for idempotency keys are deleted after 25 hours"
                );
                self.give_up_move(id, &text);
                return Ok(());
            }
        };
        if let Some(outgoing) = self.moves.outgoing.get_mut(&id) {
            outgoing.step = Step::Sending;
        }
        // An id of the new region leads to the shard that is to have the actor.
        let target = Target::Id(ActorId::new(to, note.slot, self.context.rng.u128()));
        self.call_region(target, CallOp::Receive { records: moved }, move |result| {
            Reported::Received {
                id,
                result: result.map(drop),
            }
        });
        Ok(())
    }

    pub(in crate::shard) fn call_region(
        &self,
        target: Target,
        op: CallOp,
        make: impl FnOnce(Result<CallReply, Error>) -> Reported + Send + 'static,
    ) {
        let sent = self.context.caller.call(OutgoingCall {
            timeout: Some(SEND_MAX),
            ..OutgoingCall::new(target, op)
        });
        let (ended, ownership) = (self.context.ended.clone(), self.ownership);
        self.context.tasks.spawn_until_stop(async move {
            let reported = Ended::Reported(ownership, Box::new(make(sent.await)));
            // The task of the shard may have ended. The next owner continues.
            drop(ended.send(Finished(reported)).await);
        });
    }

    /// A message to another region has ended.
    pub(in crate::shard) fn reported(&mut self, reported: Reported) -> io::Result<()> {
        match reported {
            Reported::Received { id, result } => match result {
                Ok(()) => self.finish_move_out(id),
                Err(error) => {
                    self.give_up_move(id, &format!("the other region has not received it: {error}"));
                    Ok(())
                }
            },
            Reported::Found {
                id,
                generation,
                result,
            } => self.located(id, generation, &result),
        }
    }

    /// The new region has everything. From the commit of this batch on, the actor is there.
    pub(in crate::shard) fn finish_move_out(&mut self, id: ActorId) -> io::Result<()> {
        let Some(OutgoingMove { to, note, call, .. }) = self.moves.outgoing.remove(&id) else {
            return Ok(());
        };
        let reply = self.reply_about(id)?;
        let hash = KeyHash(note.hash);
        self.schedules.remove_all(&mut self.commit, id);
        let rows = moves::rows_at(&self.commit, id, hash, <[u8]>::to_vec)?;
        if let Some((_, record)) = rows.first() {
            self.moves.note_moved_away(id, to, record.clone());
        }
        for (key, value) in &rows {
            // A retry by the id of an earlier actor with this key still comes to this region.
            if !RecordKind::KeyedAnswer.has(key) || KeyedRecord::read(value)?.meta.actor == id {
                self.commit.delete(key.clone());
            }
        }
        self.copies().keep_as_copy(rows)?;
        self.commit.delete(keys::move_out(id));
        self.forget_epoch_offset(id);
        let grant = Grant {
            region: to,
            generation: note.generation,
        };
        put_grant(
            &mut self.commit,
            &self.context,
            keys::grant(note.slot, hash),
            grant,
        );
        put_grant(&mut self.commit, &self.context, keys::moved_to(id), grant);
        self.connections().move_conns_out(id, grant)?;
        self.context.events.end(|actor| actor == id);
        tracing::info!(actor = %id, region = %to, "an actor has moved to another region");
        for sender in self.queue_waiters.take_of(id) {
            // Its message is in the other region, and the retry waits there.
            self.answer_after(self.commit.horizon(), sender, Err(wire::redirect_error(grant)));
        }
        match call {
            Some(call) => {
                let release = self.recorded(call, reply);
                self.commit.end_with(id, release);
            }
            None => self.commit.end(id),
        }
        Ok(())
    }

    /// The actor stays here.
    pub(in crate::shard) fn give_up_move(&mut self, id: ActorId, reason: &str) {
        let Some(outgoing) = self.moves.outgoing.remove(&id) else {
            return;
        };
        tracing::warn!(actor = %id, region = %outgoing.to, reason, "an actor could not move to another region");
        if matches!(outgoing.step, Step::Noting(_) | Step::Sending) {
            self.revoke_move(id, outgoing.note);
        }
        if outgoing.step != Step::Settling {
            // Some calls of a connection were refused, and its later calls must not run before their retries.
            self.connections()
                .close_conns_of(id, "the actor could not move to another region");
            self.wake_again(id);
        }
        if let Some(call) = outgoing.call {
            let text = format!("actor {id} cannot move to region {}: {reason}", outgoing.to);
            let error = ActorError::new(group::ACTOR, "cannot_move", text);
            self.answer_after(self.commit.horizon(), call, Err(error.into()));
        }
    }

    /// Begins the move again, because the actor is too large together with its connections.
    pub(in crate::shard) fn move_without_conns(&mut self, id: ActorId) {
        let Some(outgoing) = self.moves.outgoing.get_mut(&id) else {
            return;
        };
        let noted = outgoing.note;
        outgoing.note.generation = noted.generation.saturating_add(1);
        (outgoing.step, outgoing.closes_conns) = (Step::Settling, true);
        self.revoke_move(id, noted);
        self.connections()
            .close_conns_of(id, "the actor moves to another region");
        self.wake_again(id);
    }

    /// Ends a move that was noted. The other region may have the records, so their generation must never become a grant for it.
    pub(in crate::shard) fn revoke_move(&mut self, id: ActorId, note: MoveNote) {
        let grant = Grant {
            region: self.context.region,
            generation: note.generation,
        };
        put_grant(
            &mut self.commit,
            &self.context,
            keys::grant(note.slot, KeyHash(note.hash)),
            grant,
        );
        self.commit.delete(keys::move_out(id));
        self.commit.end(id);
    }
}
