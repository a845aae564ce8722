//! The state of a shard while this node owns it, and the release of answers.
//!
//! Invariant: one `Shard` lives for one epoch. Everything in it is either on disk or not promised to any caller, so when the
//! ownership is lost the `Shard` is dropped, and nothing is rolled back by hand.
//! The parts of a shard do not know each other, and write only through [`Commit`]. The modules here connect them: a call is admitted
//! (`admission`), runs as a turn (`turns`, `launching`), and leaves its effects (`effects`, `state`), in an actor that wakes and sleeps
//! (`life`). The driver's methods are in `driving` and `ticking`. Splits, copies and connections borrow their parts in `features`.
//! Not here: winning and losing the ownership (crate `clinch`).

mod admission;
mod background;
mod clock;
mod connection_hooks;
mod connection_ops;
mod counting;
pub(crate) mod deadlock;
mod destruction;
mod driving;
mod effects;
mod features;
mod firing;
mod importing;
mod inspect;
mod launching;
mod life;
mod listing;
mod planted;
mod probes;
mod queues;
pub(crate) mod regions;
mod repair;
mod sql;
mod state;
mod status;
mod ticking;
mod turns;
pub(crate) mod unpatching;
pub(crate) mod wind_down;
mod write_back;

use std::collections::VecDeque;
use std::sync::Arc;

use clinch_actor::{ActorType, Error};
use clinch_types::{ActorId, CallError, CallMeta, CallReply, Epoch, NodeId, Version, code, fp, group};
use rustc_hash::FxHashMap;
use tokio_util::sync::CancellationToken;

pub use self::driving::{Asked, Finished, Held, Prefetched, WaitingBatch};

use self::background::Background;
use self::clock::ShardClock;
use self::turns::Reading;
use crate::backup::Quiet;
use crate::calls::Calls;
use crate::connections::subscribers::ConnectionTable;
use crate::context::Ownership;
use crate::crashes::policy::CrashedTurns;
use crate::diagnostics::Diagnostics;
use crate::durable::pages::Pages;
use crate::durable::pauses::Pauses;
use crate::durable::queue_waiters::QueueWaiters;
use crate::durable::schedules::Schedules;
use crate::images::export::Exports;
use crate::images::imports::Imports;
use crate::memory::{EarlySleep, Starting};
use crate::overview::CallCounts;
use crate::regions::copies::{CopiesState, Inheritance};
use crate::regions::moves::Moves;
use crate::runtime::actors::Actors;
use crate::runtime::host::{Internal, ShardHost};
use crate::runtime::offload::LongActions;
use crate::runtime::slices::Slices;
use crate::runtime::slow_calls::SlowCalls;
use crate::runtime::wakes::Wakes;
use crate::sends::incoming::IncomingBatches;
use crate::sends::outbox::Outbox;
use crate::split::splitting::SplitState;
use crate::store::commit::Commit;
use crate::store::purges::Purges;
use crate::{Context, Ended, Fault, PendingCall, Provisional, Release, Work};

/// The shard of one epoch.
pub struct Shard {
    context: Arc<Context>,
    term: Epoch,
    epoch: Epoch,
    ownership: Ownership,
    clock: ShardClock,
    /// What turns see of the shard.
    host: Arc<ShardHost>,
    commit: Commit,
    calls: Calls,
    actors: Actors,
    /// Shared and interleaved turns in progress.
    reading: FxHashMap<u64, Reading>,
    /// Turns that have ended in place, and wait for a batch with room for their effects.
    without_room: VecDeque<Ended>,
    crashed_turns: CrashedTurns,
    long_actions: LongActions,
    slices: Slices,
    slow_calls: SlowCalls,
    wakes: Wakes,
    early_sleep: EarlySleep,
    starting: Starting,
    schedules: Schedules,
    queue_waiters: QueueWaiters,
    outbox: Outbox,
    incoming: IncomingBatches,
    /// Updates of background work that wait for room in the outbox of their actor.
    delayed: Vec<Internal>,
    pauses: Pauses,
    moves: Moves,
    imports: Imports,
    exports: Exports,
    copies: CopiesState,
    connections: ConnectionTable,
    background: Background,
    split: SplitState,
    quiet: Quiet,
    purges: Purges,
    pages: Pages,
    diagnostics: Diagnostics,
    counts: CallCounts,
    /// The last batch that replaces the state of a sleeping actor.
    repaired_seq: u64,
    /// Cancelled when the epoch ends. Running turns see it.
    cancelled: CancellationToken,
}

impl Shard {
    /// Takes the shard over in this term of its group: loads the records that earlier owners left.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn take_over(context: Arc<Context>, term: Epoch) -> Result<Self, Fault> {
        let split = SplitState::load(&context.reader).map_err(|error| Fault::unreadable(&error))?;
        let given = split.given();
        let epoch = Epoch(term.0 + given.epoch_offset);
        let store = Arc::new(Provisional::hiding(context.reader.clone(), given.hidden()));
        let clock = ShardClock::start(context.clock.clone());
        let ownership = context.next_ownership();
        let quiet = Quiet::of(&context);
        let mut shard = Self {
            ownership,
            term,
            epoch,
            host: Arc::new(ShardHost::new(
                context.clone(),
                store.clone(),
                epoch,
                Some(ownership),
            )),
            commit: Commit::new(context.proposer.clone(), store),
            calls: Calls::default(),
            actors: Actors::default(),
            reading: FxHashMap::default(),
            without_room: VecDeque::new(),
            crashed_turns: CrashedTurns::default(),
            long_actions: LongActions::default(),
            slices: Slices::default(),
            slow_calls: SlowCalls::default(),
            wakes: Wakes::default(),
            early_sleep: EarlySleep::default(),
            starting: Starting::default(),
            schedules: Schedules::default(),
            queue_waiters: QueueWaiters::default(),
            outbox: Outbox::new(context.clone(), ownership, quiet.resumed()),
            incoming: IncomingBatches::default(),
            delayed: Vec::new(),
            pauses: Pauses::default(),
            moves: Moves::default(),
            imports: Imports::default(),
            exports: Exports::default(),
            copies: CopiesState::default(),
            connections: ConnectionTable::default(),
            background: Background::default(),
            split,
            quiet,
            purges: Purges::default(),
            pages: Pages::default(),
            diagnostics: Diagnostics::new(clock.born()),
            counts: CallCounts::new(clock.born()),
            repaired_seq: 0,
            cancelled: context.tasks.stop().child_token(),
            clock,
            context,
        };
        shard.load().map_err(|error| Fault::unreadable(&error))?;
        Ok(shard)
    }

    fn load(&mut self) -> std::io::Result<()> {
        Inheritance::attach(self.commit.store(), &self.context.reader)?;
        let records = self.calls.load(&self.commit, self.clock.steady())?;
        self.purges.load(&self.commit)?;
        self.crashed_turns.load(&mut self.commit, &self.context)?;
        self.copies().load()?;
        self.load_sends()?;
        self.pauses.load(&self.commit)?;
        self.imports.load(&self.commit)?;
        self.load_conns(None)?;
        self.load_moves()?;
        if self.quiet.is_on() {
            self.connections.put_off_ends();
        } else {
            self.background.load(&self.commit)?;
        }
        tracing::info!(shard = %self.context.id, epoch = %self.epoch, dedup_records = records, "shard taken over");
        Ok(())
    }

    /// Loads the one-way sends that earlier owners left. Those of actors that another region serves never leave from here.
    fn load_sends(&mut self) -> std::io::Result<()> {
        let mut outbox = std::mem::replace(
            &mut self.outbox,
            Outbox::new(self.context.clone(), self.ownership, self.quiet.resumed()),
        );
        outbox.load(&self.commit, |id, send| self.serving().may_send(id, send))?;
        self.outbox = outbox;
        Ok(())
    }

    pub(super) fn call_meta(&self, id: ActorId, version: Version, created: bool) -> CallMeta {
        self.moves
            .epochs(self.context.id, self.epoch)
            .call_meta(id, version, created)
    }

    /// Answers at once, unless the error must be recorded. Only for errors that do not depend on uncommitted turns.
    pub(super) fn answer(&mut self, call: PendingCall, result: Result<CallReply, CallError>) {
        match &result {
            _ if self.calls.must_store(call.request, &result).is_some() => self.answer_after(0, call, result),
            Err(error) if self.calls.fenced_by(&call, error).is_some() => self.answer_after(0, call, result),
            _ => self.let_go(Release::answer(call, result)),
        }
    }

    /// Answers once batch `seq` is committed and the lease is known to hold.
    pub(super) fn answer_after(
        &mut self,
        seq: u64,
        call: PendingCall,
        mut result: Result<CallReply, CallError>,
    ) {
        let stored_for = self.calls.must_store(call.request, &result);
        if let Some(id) = stored_for {
            let meta = self.call_meta(id, self.version_of(id), call.created);
            result = self
                .calls
                .store(&mut self.commit, &call, (meta, result), self.clock.steady());
        }
        let is_recorded = match (call.send.as_deref(), &result) {
            (Some(send), Ok(reply)) => {
                self.calls
                    .record_send(&mut self.commit, *send, reply, self.clock.steady());
                true
            }
            (Some(send), Err(CallError::Failed(error))) if !clinch_types::delays_work(error) => {
                // Its sender may compensate it, so no other attempt may take effect.
                let (error, now) = (crate::sends::failed::bounded(error.clone()), self.clock.steady());
                self.calls
                    .record_rejection(&mut self.commit, (*send, true), &error, now);
                true
            }
            (None, Err(error)) if let Some(request) = self.calls.fenced_by(&call, error) => {
                let error = crate::sends::failed::bounded(error.clone().into_actor_error());
                self.calls
                    .record_rejection(&mut self.commit, (request, false), &error, self.clock.steady());
                true
            }
            _ => stored_for.is_some(),
        };
        match is_recorded {
            true => self
                .commit
                .end_with(ActorId::default(), Release::answer(call, result)),
            false => self.commit.answer_after(seq, call, result),
        }
    }

    /// Sends an answer, or starts what else waited for its commit.
    pub(super) fn let_go(&mut self, release: Release) {
        match release {
            Release::Call {
                request,
                reply,
                result,
                mark,
            } => {
                if let Some((mark, arrived)) = mark {
                    self.count(mark, arrived, &result);
                }
                self.connections
                    .send_answer(&mut self.calls, request, reply, result);
            }
            // The interleaved action may have ended. Its write stands.
            Release::Update { done, value } => drop(done.send(Ok(value))),
            Release::Spawn { turn, spawns } => {
                for spawn in spawns {
                    self.spawn(&turn, spawn);
                }
            }
            Release::Deliver(deliveries) => self.connections().deliver(deliveries),
            Release::Sends { source, numbers } => self.outbox.committed(&mut self.commit, source, numbers),
            Release::NextSend(queue) => self.outbox.advance(queue, 1),
        }
    }

    /// The oldest batch in flight is committed and applied. Everything that waited for it is released.
    ///
    /// Returns how many answers, deliveries, sends and spawned tasks waited for it.
    pub fn committed(&mut self) -> usize {
        let Some(batch) = self.commit.applied() else {
            return 0;
        };
        self.diagnostics
            .turns
            .committed(batch.seq, self.clock.read_for_answers());
        for events in batch.events {
            self.context.events.publish(events);
        }
        for actor in &batch.actors {
            if let Some(activation) = self.actors.get_mut(actor) {
                activation.settle(batch.seq);
            }
        }
        self.calls.unfinished.committed(batch.seq);
        let released = batch.releases.len();
        fp!("owner.before_answers");
        for release in batch.releases {
            self.let_go(release);
            fp!("owner.answered");
        }
        self.outbox.pump(&mut self.commit);
        self.after_commit(&batch.actors);
        self.continue_imports();
        if self.copies.is_step_due() {
            // With a step after each commit, a promotion takes no longer than its writes.
            self.tick_copies();
        }
        released
    }

    /// The ownership is lost. Answers each pending call with `Perhaps` or `Moved`, and drops the rest.
    pub fn abandon(mut self, owner: Option<NodeId>, map_version: u64) {
        self.cancelled.cancel();
        self.incoming.abandon();
        // The next owner runs these requests again, and needs the answers to their calls.
        self.calls.unfinished = Default::default();
        let (shard, epoch) = (self.context.id, self.epoch);
        let moved = || CallError::Moved {
            shard,
            owner,
            epoch,
            map_version,
        };
        let (perhaps, not_done) = self.commit.abandon();
        for release in perhaps {
            let reason = format!("shard {shard} changed its owner while the call was being committed");
            self.turn_away(release, CallError::Perhaps { reason });
        }
        for release in not_done {
            self.turn_away(release, moved());
        }
        let held = self.slow_calls.take_held().into_iter();
        for call in held.filter_map(|(_, work)| work.into_call()) {
            self.answer(call, Err(moved()));
        }
        for busy in self.actors.take_all().filter_map(|actor| actor.busy) {
            let running = busy.running.and_then(|(_, running, _)| running.into_call());
            let waiting = busy.queue.into_iter().filter_map(Work::into_call);
            for call in running.into_iter().chain(waiting) {
                self.answer(call, Err(moved()));
            }
        }
        for (_, reading) in std::mem::take(&mut self.reading) {
            self.answer(reading.call, Err(moved()));
        }
        let movers = self
            .moves
            .outgoing
            .values_mut()
            .filter_map(|outgoing| outgoing.call.take());
        for call in self.queue_waiters.take_all().chain(movers.collect::<Vec<_>>()) {
            self.answer(call, Err(moved()));
        }
        self.connections
            .take_polls()
            .into_iter()
            .for_each(|call| self.answer(call, Err(moved())));
        for other in self.calls.take_all() {
            other.send(Err(moved()));
        }
    }

    pub(super) fn turn_away(&mut self, release: Release, error: CallError) {
        match release {
            Release::Call { request, reply, .. } => {
                self.let_go(Release::Call {
                    request,
                    reply,
                    result: Err(error),
                    mark: None,
                });
            }
            Release::Update { done, .. } => drop(done.send(Err(Error::from(error)))),
            // The turn did not commit, or the next owner finds its sends in the store.
            Release::Spawn { .. } | Release::Deliver(_) | Release::Sends { .. } | Release::NextSend(_) => {}
        }
    }

    /// Handles a request of an interleaved action or of background work.
    pub(super) fn internal(&mut self, message: Internal) {
        if let Internal::Update { turn, done, .. } = &message
            && turn.origin == clinch_actor::Origin::Background
            && self.outbox.backlogs.delay(&turn.actor, turn.what, None).is_some()
            && !turn.life.stop().is_cancelled()
        {
            return self.delayed.extend((!done.is_closed()).then_some(message));
        }
        let (actor, life, work) = match message {
            Internal::Read {
                actor,
                turn,
                work,
                done,
            } => (actor, turn.life.clone(), Work::Read { work, done }),
            Internal::Update {
                actor,
                turn,
                work,
                done,
            } => (actor, turn.life.clone(), Work::Update { turn, work, done }),
            Internal::Stage { turn, pages, done } => return self.stage_pages(&turn, pages, done),
            Internal::Settled { turn, done } => {
                // In another activation, `done` is dropped, which ends the wait with an error.
                let activation = self.actors.get(&turn.actor.id);
                if let Some(activation) =
                    activation.filter(|activation| Arc::ptr_eq(&activation.life, &turn.life))
                {
                    let value = Box::new(());
                    self.commit
                        .after(activation.seen(), Release::Update { done, value });
                }
                return;
            }
        };
        // An interleaved action keeps its actor awake, so a missing activation means that the actor was destroyed. Another
        // `Life` means that the action belongs to an activation that has ended.
        if let Some(activation) = self.actors.get(&actor) {
            if Arc::ptr_eq(&activation.life, &life) {
                return self.enqueue(actor, work);
            }
            let ended = Error::from(CallError::Unavailable {
                shard: self.context.id,
                reason: format!("the activation of actor {actor} that asked has ended"),
            });
            if let Work::Read { done, .. } | Work::Update { done, .. } = work {
                drop(done.send(Err(ended)));
            }
            return;
        }
        let gone = Error::new(
            group::ACTOR,
            code::NOT_FOUND,
            format!("there is no actor {actor} any more"),
        );
        if let Work::Read { done, .. } | Work::Update { done, .. } = work {
            drop(done.send(Err(gone)));
        }
    }

    pub(super) fn actor_type(&self, name: &str) -> Option<Arc<dyn ActorType>> {
        self.context.registry.get(name).cloned()
    }
}
