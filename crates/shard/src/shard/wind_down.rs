//! Brings a shard to rest before a planned end of its ownership: a hand-over, a split, a stop or a switch between regions.
//!
//! First new turns of slow actions are held back until the running ones have ended, and all other calls are served. In the last stage the
//! driver parks new calls for a moment.
//! Invariant: no call is held back for which a running turn of this shard is known to wait.
//! Not here: which actions are slow, and when a stage ends (`crate::runtime::slow_calls`).

use std::collections::BTreeSet;

use clinch_actor::{ActionKind, ActorMeta, Turn};
use clinch_types::{ActorId, CallError, CallOp, CallRequest, Target, hosted, planted};

use super::Shard;
use crate::{Callee, PendingCall, Work};

/// A shard, as a planned change sees it.
#[derive(Debug)]
pub struct WindDown<'a>(pub &'a mut Shard);

impl WindDown<'_> {
    /// Whether the last stage of a change may begin. Ask again until it may: slow calls are held back meanwhile, as long as they can wait.
    pub fn is_ready(&mut self) -> bool {
        self.0.slow_calls.ask(&self.0.diagnostics.running, false)
    }

    /// The same for a change that happens in any case. It is true after [`WIND_DOWN_MAX`](crate::WIND_DOWN_MAX) at the latest.
    pub fn is_over(&mut self) -> bool {
        self.0.slow_calls.ask(&self.0.diagnostics.running, true)
    }

    /// Whether work is held back.
    pub fn is_under_way(&self) -> bool {
        self.0.slow_calls.is_on()
    }

    /// Lets the changes that ask in the next seconds cut running turns off.
    pub fn interrupt(&mut self) {
        self.0.slow_calls.interrupt();
    }

    /// The last stage begins. Writes and firings that have not begun are left to the next owner.
    pub fn close(&mut self) {
        self.0.slow_calls.close();
    }

    /// The last stage was given up. Call it before parked calls are admitted.
    pub fn open(&mut self) {
        self.0.slow_calls.open();
        super::background::wake_awaited(self.0);
        self.release();
    }

    /// Names a slow turn, if a change cannot go on because of such turns.
    pub fn obstacle(&self) -> Option<String> {
        self.0.slow_calls.obstacle(&self.0.diagnostics.running)
    }

    pub(super) fn tick(&mut self) {
        if self.0.copies.is_switch_near(self.0.context.region) {
            self.is_ready();
        }
        let is_due = self.0.slow_calls.tick(&self.0.diagnostics.running);
        let shard = &*self.0;
        let is_needed = |(id, work): &(ActorId, Work)| {
            let actor = shard.actors.get(id).zip(work.call());
            actor.is_some_and(|(actor, call)| is_awaited(shard, &actor.meta, call))
        };
        if is_due || shard.slow_calls.held().iter().any(is_needed) {
            self.release();
        }
    }

    /// Holds work back that is about to start. Returns any other. Firings go to [`Self::holds_firing`].
    pub(super) fn pass(&mut self, id: ActorId, work: Work) -> Option<Work> {
        if !self.0.slow_calls.is_behind(id, &work) && !self.must_wait(id, &work) {
            return Some(work);
        }
        self.0.slow_calls.hold(id, work);
        None
    }

    fn must_wait(&mut self, id: ActorId, work: &Work) -> bool {
        let shard = &mut *self.0;
        let Some(actor) = shard.actors.get(&id) else {
            return false;
        };
        let (call, what, kind) = match work {
            Work::Action { call, index, .. } => {
                let action = &actor.actor_type.actions()[*index];
                (call, action.name, action.kind)
            }
            Work::Request { call, .. } => (call, "on_request", ActionKind::Exclusive),
            Work::Message { call, .. } => (call, "on_message", ActionKind::Exclusive),
            _ => return false,
        };
        let length = shard.slow_calls.length(&actor.meta.name, what);
        let is_left = shard.slow_calls.is_closed() && kind == ActionKind::Exclusive;
        if length.is_none() && !is_left
            || is_of_runner(&actor.meta, what)
            || is_awaited(shard, &actor.meta, call)
            || planted!("slow-calls-not-held")
        {
            return false;
        }
        let max = shard.context.proposer.queue_max;
        length.is_none_or(|length| shard.slow_calls.may_wait(work, length, max))
    }

    /// Holds the firing of this action back, if it must wait.
    pub(super) fn holds_firing(&mut self, actor: &ActorMeta, what: &'static str, firing: Work) -> bool {
        let (slow_calls, max) = (&mut self.0.slow_calls, self.0.context.proposer.queue_max);
        let length = slow_calls.length(&actor.name, what);
        let waits =
            slow_calls.is_closed() || length.is_some_and(|length| slow_calls.may_wait(&firing, length, max));
        if waits {
            slow_calls.hold(actor.id, firing);
        }
        waits
    }

    /// Puts the held work back, before the work that has been queued since. What must still wait is held again.
    fn release(&mut self) {
        let (shard, mut actors) = (&mut *self.0, BTreeSet::new());
        for (id, work) in shard.slow_calls.take_held().into_iter().rev() {
            let refusal = work
                .call()
                .and_then(|call| shard.refusal_while_held(id, &call.chain));
            if refusal.is_none() && !shard.actors.contains(&id) && !matches!(work, Work::Fire { .. }) {
                if let Err(error) = shard.wake_by_id(id, false, None) {
                    shard.commit.unreadable(&error);
                }
                shard.actors.take_start_error(id);
            }
            match (shard.actors.get_mut(&id).filter(|_| refusal.is_none()), work) {
                (Some(actor), work) => {
                    actor.busy().queue.push_front(work);
                    actors.insert(id);
                }
                (None, Work::Fire { id: schedule, due }) => shard.schedules.put_back(due, id, schedule),
                (None, work) => {
                    // The retry finds out what has become of the actor.
                    let error = refusal.unwrap_or_else(|| CallError::Unavailable {
                        shard: shard.context.id,
                        reason: format!("actor {id} has left while the call waited for a planned change"),
                    });
                    if let Some(call) = work.into_call() {
                        shard.answer(call, Err(error));
                    }
                }
            }
        }
        for id in actors {
            shard.pump(id);
        }
    }
}

/// Whether it is a request of a runner to the actor that stores the data of a TypeScript actor.
fn is_of_runner(actor: &ActorMeta, action: &str) -> bool {
    hosted::is_hosted(&actor.name) && action != hosted::CALL
}

/// Whether a turn that the change waits for may wait for this call of an actor.
fn is_awaited(shard: &Shard, actor: &ActorMeta, call: &PendingCall) -> bool {
    if !call.is_of_actor {
        return false;
    }
    // A switch needs all shards at rest at once, so the caller's shard would wait for this one, and this one for it.
    if shard.copies.is_switch_near(shard.context.region) {
        return true;
    }
    let by_key = Target::Key {
        namespace: actor.namespace.to_string(),
        name: actor.name.to_string(),
        key: actor.key.clone(),
        create: None,
    };
    is_blocking(shard, &call.chain, &[&by_key, &Target::Id(actor.id)])
}

fn is_blocking(shard: &Shard, chain: &[ActorId], targets: &[&Target]) -> bool {
    let names = || Vec::from_iter(targets.iter().map(|target| Turn::name_of(target)));
    chain.iter().any(|id| shard.is_busy(*id))
        || shard.slow_calls.may_await(&shard.diagnostics.running, &names())
}

/// Whether a call must be admitted in the last stage of a change, because a running turn of the shard may wait for it.
pub fn is_needed_to_finish(shard: &Shard, request: &CallRequest) -> bool {
    let actor = shard.awake(Callee::of(&request.target));
    // A call of a TypeScript actor ends only when its runner has stored the changes.
    if let (Some(actor), CallOp::Action { name, .. }) =
        (actor.and_then(|id| shard.actors.get(&id)), &request.op)
        && is_of_runner(&actor.meta, name)
        && actor.busy.as_ref().is_some_and(|busy| busy.interleaved > 0)
    {
        return true;
    }
    request.is_awaited_by_actor() && is_blocking(shard, &request.chain, &[&request.target])
}
