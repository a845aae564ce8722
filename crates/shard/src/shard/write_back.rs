//! Actors whose durability allows the loss of recent changes: their state stays in memory, and is written later or never.
//!
//! Invariant: only the state and the events of a turn may be lost. A turn with any other effect commits as a whole, together
//! with the state. The state in memory is never older than the stored one. `Busy::base` has the state after the last executed
//! turn until it is stored.
//! Not here: turns of actors with replicated state (`effects`).

use bytes::Bytes;
use clinch_actor::{Durability, Effects};
use clinch_types::{ActorId, Version, planted};
use tokio::time::Instant;

use super::Shard;
use crate::{EventBatch, PendingCall};

impl Shard {
    /// Whether a turn with these effects may stay in memory for now.
    pub(super) fn may_hold(&self, id: ActorId, effects: &Effects) -> bool {
        let Some(activation) = self.actors.get(&id) else {
            return false;
        };
        let lossy = match activation.actor_type.options().durability {
            Durability::Replicated => false,
            Durability::MayLose(_) | Durability::MayLoseEverything => true,
        };
        // Every field is named, so that a new effect does not compile until it is decided here.
        let Effects {
            kv,
            schedules,
            sends,
            queue,
            conns,
            pages,
            save,
            destroy,
            events: _,
            sleep: _,
            move_to: _,
            schedule_causes: _,
        } = effects;
        // While an earlier turn of the actor is uncommitted, the events of this turn would leave before those of the earlier
        // one.
        lossy
            && !self.copies.is_draining()
            && activation.seen() <= self.commit.committed()
            && !save
            && !destroy
            && kv.is_empty()
            && schedules.is_empty()
            && sends.is_empty()
            && queue.is_empty()
            && conns.is_empty()
            && (pages.is_none() || planted!("pages-held-back"))
    }

    /// Keeps the state of a turn in memory, and answers.
    pub(super) fn hold(
        &mut self,
        id: ActorId,
        state: Option<Bytes>,
        effects: Effects,
        answer: Option<(PendingCall, Vec<u8>)>,
    ) {
        let Some(activation) = self.actors.get_mut(&id) else {
            return;
        };
        activation.version = Version(activation.version.0 + 1);
        let (version, seq) = (activation.version, activation.seen());
        if let (Some(patched), Some(state)) = (&mut activation.patched, &state) {
            patched.mistake_for_sealed(state);
        }
        activation.busy().base = state;
        if !std::mem::replace(&mut activation.unsaved, true)
            && let Durability::MayLose(time) = activation.actor_type.options().durability
        {
            self.background.save_at(Instant::now() + time, id);
        }
        if let Some(deliveries) =
            self.connections()
                .prepare_deliveries(id, version, &effects.events, Vec::new(), false, false)
        {
            self.connections().deliver(deliveries);
        }
        if !effects.events.is_empty() {
            self.context.events.publish(EventBatch {
                actor: id,
                epoch: self.epoch,
                version,
                events: effects.events,
            });
        }
        let Some((call, output)) = answer else { return };
        let reply = self.call_meta(id, version, call.created).with_output(output);
        let request = (call.request, call.long_dedup);
        self.calls
            .record_in_memory(request, &reply, seq, self.clock.steady());
        self.answer_after(seq, call, Ok(reply));
    }

    /// Writes the states that are due.
    pub(super) fn save_due(&mut self, now: Instant) {
        while !self.commit.full()
            && let Some(id) = self.background.take_unsaved(Some(now))
        {
            self.save_now(id);
        }
    }

    /// Writes the state of an actor if it is unsaved, unless the type allows to lose everything.
    pub(super) fn save_now(&mut self, id: ActorId) {
        let Some(activation) = self.actors.get(&id).filter(|activation| activation.must_save()) else {
            return;
        };
        let Some(state) = activation.busy.as_ref().and_then(|busy| busy.base.clone()) else {
            return;
        };
        self.write_state(id, Some(state));
        self.commit.end(id);
    }

    /// Writes all unsaved states before the shard moves. Stops when the batch is full, so it must be called again until nothing
    /// is left.
    pub fn save_all(&mut self) {
        self.incoming.cut_short();
        self.outbox.delete_arrived(&mut self.commit);
        self.calls.write_deferred(&mut self.commit);
        while !self.commit.full()
            && let Some(id) = self.background.take_unsaved(None)
        {
            self.save_now(id);
        }
    }
}
