//! Connects images with the life of actors: passes their steps on, stops the actor that an import replaces, and wakes the imported one.
//!
//! Invariant: an import is decided only while no actor with its key is in memory. No hook for creation or destruction runs.
//! Not here: the records of an import, and exports (`crate::images`).

use std::io;

use clinch_types::{ActorError, ActorId, CallError, RegionHint, Target, code, codec, group, wire};

use super::Shard;
use crate::diagnostics::misreads::Misread;
use crate::images::imports::{Mark, Phase, Task, has_room};
use crate::images::replace::Replacer;
use crate::images::stage::{Answer, Stage};
use crate::images::stop::Stop;
use crate::images::{Name, Present, Reply, Step, fill, hosted, refused};
use crate::regions::copies::Copies;
use crate::runtime::wakes::Cause;
use crate::store::keys::{self, KeyHash};
use crate::store::records;
use crate::{PendingCall, Release, Work};

impl Shard {
    /// Whether an actor must not wake, because it moves or is replaced.
    pub(super) fn is_held(&self, id: ActorId) -> bool {
        self.moves.is_under_way(id) || self.imports.holds(id)
    }

    pub(super) fn importing_error(&self, id: ActorId) -> CallError {
        CallError::Unavailable {
            shard: self.context.id,
            reason: format!("actor {id} is being replaced by an image"),
        }
    }

    pub(super) fn answer_image(
        &mut self,
        target: Target,
        region_hint: Option<RegionHint>,
        request: &[u8],
        call: PendingCall,
    ) -> io::Result<()> {
        let answer = match target {
            Target::Id(id) if let Ok(step) = codec::decode(request) => {
                let mut copies = Copies {
                    state: &mut self.copies,
                    commit: &mut self.commit,
                    context: &self.context,
                };
                let answer = fill::answer(&mut copies, &mut self.moves, id.slot(), step)?;
                self.continue_imports();
                answer
            }
            Target::Key { ref namespace, .. }
                if let Some(error) = self.serving().awaits_records(namespace) =>
            {
                Err(error)
            }
            Target::Key {
                namespace, name, key, ..
            } if let Ok((ticket, step)) = codec::decode::<(u128, Step)>(request) => {
                let name = Name {
                    namespace,
                    actor_type: name,
                    key,
                };
                let may_repeat = matches!(
                    step,
                    Step::Begin(_) | Step::Hold | Step::Finish(_) | Step::FinishHeld(..)
                );
                let (again, hash) = (may_repeat.then(|| step.clone()), name.hash());
                let answer =
                    match self.check_region(&name.namespace, region_hint, (name.slot(), hash), None)? {
                        Ok(()) => self.image_step(&name, ticket, step)?,
                        Err(error) => Err(error),
                    };
                if self.imports.tasks.contains_key(&hash)
                    && let Err(error) = self.continue_import(hash)
                {
                    self.commit.unreadable(&error);
                }
                // If that has ended the wait, the command need not ask again.
                match again {
                    Some(step) if matches!(answer, Ok(Reply::Wait)) => {
                        self.image_step(&name, ticket, step)?
                    }
                    _ => answer,
                }
            }
            _ => Err(refused(
                "the owner cannot read this step of an export or import: upgrade all nodes",
            )),
        };
        let output =
            answer.and_then(|reply| codec::encode(&reply).map_err(|error| refused(error.to_string())));
        let reply = output.map(|output| self.reply_of(ActorId::default(), &call, output));
        self.answer_after(self.commit.horizon(), call, reply);
        Ok(())
    }

    fn image_step(&mut self, name: &Name, ticket: u128, step: Step) -> io::Result<Answer> {
        let mut stage = Stage {
            imports: &mut self.imports,
            commit: &mut self.commit,
            context: &self.context,
            name,
            ticket,
        };
        match step {
            Step::Watch => Ok(match self.commit.id_of(name.hash())? {
                Some(id) if self.imports.replaced(&Target::Id(id)).is_some() => Err(self.importing_error(id)),
                Some(id) => self.exports.watch(ticket, id, name.hash()),
                None => Ok(Reply::Missing),
            }),
            Step::Read(page) => self.exports.read(&self.context, ticket, page).map(Ok),
            Step::Check(plan) => stage.check(plan),
            Step::Begin(plan) => stage.begin(plan),
            Step::Stage(before, rows) => Ok(stage.add(before, rows)),
            Step::Finish(rows) => stage.finish(rows, None),
            Step::Hold => Ok(stage.hold()),
            Step::FinishHeld(rows, hold) => stage.finish(rows, Some(hold)),
            Step::ArrivePaused => Ok(stage.arrive_paused()),
            Step::PauseHeld(hold) => Ok(Ok(stage.held(hold).map_or(Reply::Missing, |id| {
                self.pauses.begin(&mut self.commit, id);
                self.commit.end(ActorId::default());
                Reply::Ready
            }))),
            Step::Cancel => {
                stage.cancel().into_iter().for_each(|id| self.wake_again(id));
                self.exports.cancel(ticket);
                Ok(Ok(Reply::Ready))
            }
        }
    }

    fn replacer(&mut self) -> Replacer<'_> {
        Replacer {
            imports: &mut self.imports,
            commit: &mut self.commit,
            schedules: &mut self.schedules,
            now: self.context.clock.wall(),
        }
    }

    /// Takes the next step of each import that needs no further request.
    pub(super) fn continue_imports(&mut self) {
        for hash in Vec::from_iter(self.imports.tasks.keys().copied()) {
            if let Err(error) = self.continue_import(hash) {
                self.commit.unreadable(&error);
            }
        }
    }

    fn continue_import(&mut self, hash: KeyHash) -> io::Result<()> {
        let mark = self.imports.marks[&hash].clone();
        let (id, namespace) = (mark.actor.id, &mark.actor.name.namespace);
        if self.given().contains(id.slot()) {
            return Ok(());
        }
        if mark.phase != Phase::Dropping
            && let Some(error) = self.serving().not_served(namespace)
        {
            if wire::redirect_in(&error).is_some() || self.copies.removed.has(namespace) {
                self.imports.store(&mut self.commit, mark, Phase::Dropping);
            }
            return Ok(());
        }
        if let Some(&Task::Stop(stop)) = self.imports.tasks.get(&hash) {
            self.stop_for_import(mark, stop)?;
        }
        if has_room(&self.commit) && self.replacer().step(hash)? {
            tracing::info!(actor = %id, "an actor was imported");
            self.pauses.arrived(&self.commit, id)?;
            self.repaired_seq = self.commit.filling();
            if !self.quiet.is_on() && self.commit.get(&records::awake_mark(id))?.is_some() {
                self.wake_for(id, Cause::Mark);
            }
        }
        Ok(())
    }

    /// Goes on stopping the actor with the key, and decides the import when it has stopped.
    fn stop_for_import(&mut self, mark: Mark, mut stop: Stop) -> io::Result<()> {
        let (name, hash) = (&mark.actor.name, mark.actor.name.hash());
        let present = self.actors.with_key(hash).or(self.commit.id_of(hash)?);
        let has_lost_hold = stop.has_lost_hold(present);
        stop.present = present;
        let is_moving = present.is_some_and(|id| self.moves.outgoing.contains_key(&id));
        let is_elsewhere = self
            .check_region(&name.namespace, None, (name.slot(), hash), None)?
            .is_err();
        let failure = stop.failure(&mark, is_moving, is_elsewhere);
        if has_lost_hold || failure.is_some() {
            self.imports.tasks.remove(&hash);
            self.imports.failures.extend(failure.map(|error| (hash, error)));
            present.into_iter().for_each(|id| self.wake_again(id));
            return Ok(());
        }
        if let Some(id) = present.filter(|_| !stop.has_stopped) {
            self.connections()
                .close_conns_of(id, "the actor is replaced by an image");
            let is_on_runner = name.is_hosted()
                && hosted::State::stored(self.commit.store(), id)?.is_some_and(|state| state.is_on_runner());
            stop.hold_unless(self.connections.has(id) || self.outbox.has(id), is_on_runner);
            self.imports.tasks.insert(hash, Task::Stop(stop));
            if stop.is_held && self.actors.get(&id).is_some_and(|actor| !actor.falls_asleep()) {
                self.enqueue(id, Work::Sleep);
            }
        }
        stop.has_stopped = present.is_none_or(|id| stop.is_held && !self.actors.contains(&id));
        if let Some(id) = present.filter(|_| stop.has_stopped)
            && std::mem::take(&mut stop.was_on_runner)
        {
            hosted::restart(&mut self.commit, |kind| keys::with_id(kind, id, &[]), Vec::new())?;
        }
        self.imports.tasks.insert(hash, Task::Stop(stop));
        if !stop.has_stopped || stop.waits() {
            return Ok(());
        }
        // A purge would also delete the imported records.
        if !has_room(&self.commit) || self.commit.get(&keys::purge_mark(mark.actor.id))?.is_some() {
            return Ok(());
        }
        if let Some(id) = self.commit.id_of(hash)? {
            self.end_replaced(id, &mark)?;
        }
        self.replacer().decide(mark)
    }

    /// Ends all that waits for a replaced actor. Destroys it if the image has another id.
    fn end_replaced(&mut self, id: ActorId, mark: &Mark) -> io::Result<()> {
        self.diagnostics.wake_failures.forget(id);
        self.diagnostics.misreads.forget(id, Misread::State);
        if mark.plan.present != Present::Edit {
            self.calls.named.forget_actor(id);
        }
        if id != mark.actor.id {
            let version = self.reply_about(id)?.meta.version;
            self.delete_actor((id, mark.actor.name.hash()), (version, true), None, Vec::new());
            return Ok(());
        }
        if let Some(deliveries) = self.connections().drop_conns_of(id, true) {
            self.commit.end_with(id, Release::Deliver(deliveries));
        }
        if mark.plan.present == Present::Edit {
            return Ok(());
        }
        for sender in self.queue_waiters.take_of(id) {
            let message = format!("actor {id} was replaced by an image before it dealt with the message");
            let error = ActorError::new(group::ACTOR, code::NOT_FOUND, message);
            self.answer_after(self.commit.filling(), sender, Err(error.into()));
        }
        Ok(())
    }
}
