//! Finds actors that wait for each other in turns that began independently, as two opposite transfers do. No call chain shows that.
//!
//! An actor whose turn keeps the call of another actor waiting sends a probe to the actors that the turn awaits. Each passes it on in the
//! same way. A probe that returns has found a cycle, and its chain lists the actors.
//! Invariant: only a call that has not begun is refused, so an outdated probe can cause an error, but no wrong result.
//! Not here: a call that its own chain waits for (`admission`), the error (`deadlock`).

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::{ActionKind, OutgoingCall, Turn};
use clinch_types::{ActorId, CallOp};

use super::Shard;
use super::deadlock::mutual_wait;
use crate::{PendingCall, Work};

/// The action of a probe. A node of the last release refuses it as unknown.
const PROBE: &str = "$deadlockProbe";
/// A younger turn sends no probe.
const PROBE_AFTER: Duration = Duration::from_millis(100);
/// A probe that is lost is replaced by that of a later tick.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// An actor probes only its oldest calls. The call in a cycle gets no answer, so it becomes one of them.
const TARGETS_MAX: usize = 4;

/// Whether this call is a probe. Clients cannot set a chain.
pub(super) fn is_probe(op: &CallOp, call: &PendingCall) -> bool {
    !call.chain.is_empty() && matches!(op, CallOp::Action { name, .. } if name == PROBE)
}

/// Sends the first probes.
pub(super) fn send_due(shard: &Shard) {
    let now = shard.clock.now();
    let turns = shard.diagnostics.running.iter();
    let blocked: BTreeSet<ActorId> = turns
        .take_while(|turn| now - turn.began >= PROBE_AFTER)
        .filter(|turn| turn.kind != ActionKind::Interleaved)
        .map(|turn| turn.actor.id)
        .collect();
    for id in blocked {
        if has_queued(shard, id, |work| blocked_by(work).is_some()) {
            send(shard, &blocking_turns(shard, id), &[id]);
        }
    }
}

/// Handles a probe that has reached this actor.
pub(super) fn receive(shard: &mut Shard, id: ActorId, mut probe: PendingCall) {
    let mut path = std::mem::take(&mut probe.chain);
    let reply = shard.reply_of(id, &probe, Vec::new());
    shard.answer_after(0, probe, Ok(reply));
    let (Some(&first), Some(&sender)) = (path.first(), path.last()) else {
        return;
    };
    if id == first {
        return refuse(shard, id, &path);
    }
    if path.contains(&id) {
        return;
    }
    // Each actor with a queued call sends probes of its own. Only those of the highest id get round, so a cycle loses only one turn.
    let waits_for_all = id < first && has_queued(shard, id, |work| blocked_by(work) == Some(sender));
    let mut turns = blocking_turns(shard, id);
    turns.retain(|turn| waits_for_all || turn.chain.last() == Some(&sender));
    path.push(id);
    send(shard, &turns, &path);
}

/// The actor that is blocked until this work has begun. The call that creates an actor stays with it.
fn blocked_by(work: &Work) -> Option<ActorId> {
    let call = work
        .call()
        .filter(|call| !call.created && !work.is_asked_from_inside())?;
    call.chain.last().copied()
}

fn has_queued(shard: &Shard, id: ActorId, test: impl Fn(&Work) -> bool) -> bool {
    let busy = shard.actors.get(&id).and_then(|actor| actor.busy.as_ref());
    busy.is_some_and(|busy| busy.queue.iter().any(test))
}

/// The turns that the queue of an actor waits for.
fn blocking_turns(shard: &Shard, id: ActorId) -> Vec<Arc<Turn>> {
    let Some(busy) = shard.actors.get(&id).and_then(|actor| actor.busy.as_ref()) else {
        return Vec::new();
    };
    match &busy.running {
        Some((_, _, turn)) => vec![turn.clone()],
        None if busy.readers == 0 => Vec::new(),
        None => {
            let turns = shard.diagnostics.running.iter();
            let reads = turns.filter(|turn| turn.actor.id == id && turn.kind == ActionKind::Shared);
            reads.cloned().collect()
        }
    }
}

fn send(shard: &Shard, turns: &[Arc<Turn>], path: &[ActorId]) {
    let targets = turns.iter().flat_map(|turn| turn.awaited_targets(TARGETS_MAX));
    for target in targets.take(TARGETS_MAX) {
        let op = CallOp::Action {
            name: PROBE.to_owned(),
            args: Vec::new(),
        };
        let answer = shard.context.caller.call(OutgoingCall {
            timeout: Some(PROBE_TIMEOUT),
            if_active: true,
            chain: path.to_vec(),
            ..OutgoingCall::new(target, op)
        });
        shard.context.tasks.spawn_until_stop(async move {
            // The answer says nothing.
            drop(answer.await);
        });
    }
}

/// Refuses the queued calls that close the cycle: those of the last actor of `path`.
fn refuse(shard: &mut Shard, id: ActorId, path: &[ActorId]) {
    let Some(actor) = shard.actors.get_mut(&id) else {
        return;
    };
    let error = mutual_wait(&actor.meta, path);
    let Some(busy) = actor.busy.as_mut() else {
        return;
    };
    let queue = std::mem::take(&mut busy.queue).into_iter();
    let (refused, kept): (VecDeque<Work>, VecDeque<Work>) =
        queue.partition(|work| blocked_by(work) == path.last().copied());
    busy.queue = kept;
    for call in refused.into_iter().filter_map(Work::into_call) {
        shard.answer(call, Err(error.clone()));
    }
    shard.pump(id);
}
