//! Keeps the awake actors within the memory budget of their node: idle ones sleep early, and then no further ones wake.
//!
//! Invariant: sleeping early loses nothing, and an actor that never sleeps stays awake.
//! Not here: measuring the memory, and the calls that wait for it (`clinch`).

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use clinch_types::keyed::KeyedOp;
use clinch_types::{ActorError, ActorId, CallOp, MemoryShortage, code, group};
use tokio::time::Instant;

use crate::runtime::actors::Actors;
use crate::{Activation, Context};

/// Actors that a shard may always have awake. Something else may have taken the memory for good.
pub(crate) const AWAKE_MIN: usize = 2;
/// Connections that a gateway or a shard may always have, for the same reason.
const CONNECTIONS_MIN: usize = 64;
/// Further places for the targets of sends and schedules, within the budget and above it.
const SPARE_PLACES: (usize, usize) = (24, 6);
/// The pause after a search for idle actors, for each awake one.
const SEARCH_PAUSE: Duration = Duration::from_micros(2);

/// Actors that may be in their first turns while memory is short, besides an eighth of the awake ones, and for how long each counts.
const STARTING_MIN: usize = 8;
const STARTING_MAX: Duration = Duration::from_millis(250);

/// The memory of a node.
pub trait Memory: Send + Sync {
    /// Called for each wake.
    fn pressure(&self) -> Pressure;

    /// The memory in use and the budget, in MiB.
    fn mib(&self) -> (u64, u64);

    /// Whether only the last sixteenth is left, which is for the messages of open connections.
    fn is_nearly_used_up(&self) -> bool {
        let (used_mib, budget_mib) = self.mib();
        used_mib >= budget_mib - budget_mib / 16
    }

    /// Why there is no room for a connection or stream besides those that are `open`.
    fn for_connection(&self, open: usize) -> Option<MemoryShortage> {
        let is_full = open >= CONNECTIONS_MIN && self.pressure() >= Pressure::Full;
        let (used_mib, budget_mib) = is_full.then(|| self.mib())?;
        self.is_nearly_used_up()
            .then_some(MemoryShortage { used_mib, budget_mib })
    }
}

/// How much of the budget is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Actors sleep at their usual time.
    Low,
    /// Idle actors sleep early.
    High,
    /// Also, sleeping actors wait until nearly all others that can sleep have done so.
    Full,
    /// All of it. Actors that cannot sleep keep others from waking, too.
    Exceeded,
}

/// Who may wake another actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Room {
    /// Any work.
    Free,
    /// A few sends and schedules in a second.
    Spare,
    /// Neither.
    None,
}

/// Whether this operation on a sleeping actor waits for memory. An operator can always inspect, move and destroy it.
pub fn needs_memory(op: &CallOp) -> bool {
    match op {
        CallOp::Keyed(call) => !matches!(call.op, KeyedOp::Step(_)),
        op => matches!(
            op,
            CallOp::Action { .. }
                | CallOp::SendBatch(_)
                | CallOp::Push { .. }
                | CallOp::Connect { .. }
                | CallOp::Http(_)
                | CallOp::Create
                | CallOp::Resolve
        ),
    }
}

/// The error of a call that has waited in vain.
pub(crate) fn refusal(context: &Context) -> ActorError {
    let (used, budget) = context.memory.mib();
    let message = format!(
        "the actor cannot wake, because node {} uses {used} MiB of its memory budget of {budget} MiB: raise `memory-mib`, add nodes, or let \
         more actors sleep",
        context.node
    );
    ActorError::new(group::GUARD, code::OVERLOADED, message)
}

/// The actors that have woken while memory is short. What they need shows only when their turns run, which may be on other threads.
#[derive(Default)]
pub(crate) struct Starting(VecDeque<(ActorId, Instant)>);

impl Starting {
    pub(crate) fn add(&mut self, id: ActorId, now: Instant) {
        while self
            .0
            .pop_front_if(|(_, since)| now >= *since + STARTING_MAX)
            .is_some()
        {}
        self.0.push_back((id, now));
    }

    /// Whether a further wake must wait for them.
    pub(crate) fn are_many(&mut self, actors: &Actors, now: Instant) -> bool {
        let most = STARTING_MIN + actors.len() / 8;
        if self.0.len() >= most {
            self.0.retain(|(id, since)| {
                now < *since + STARTING_MAX && actors.get(id).is_some_and(|actor| !actor.idle())
            });
        }
        self.0.len() >= most
    }
}

/// The actors of a shard that sleep next.
#[derive(Default)]
pub(crate) struct EarlySleep {
    /// Each with the second of its last use. The last one is next.
    next: Vec<(u32, ActorId)>,
    no_search_before: Option<Instant>,
    /// The actors that must stay awake, as far as the last search has shown.
    pub(crate) pinned: usize,
}

impl EarlySleep {
    /// The actors that may be awake at [`Pressure::Full`]. Caches may hold that much memory for good.
    pub(crate) fn awake_max(&self) -> usize {
        self.pinned + STARTING_MIN
    }

    /// The actors that may be awake when a send or a schedule wakes one. Those in the usual places may be waiting for its effect.
    pub(crate) fn awake_max_with_spare(&self, pressure: Pressure) -> usize {
        match pressure {
            Pressure::Exceeded if self.pinned >= AWAKE_MIN => AWAKE_MIN,
            Pressure::Exceeded => AWAKE_MIN + SPARE_PLACES.1,
            _ => self.awake_max() + SPARE_PLACES.0,
        }
    }

    /// The idle actor that was used longest ago, unless that was after second `until`.
    pub(crate) fn pop(&mut self, actors: &Actors, until: u32, now: Instant) -> Option<ActorId> {
        if self.next.is_empty() && self.no_search_before <= Some(now) {
            self.search(actors, now);
        }
        loop {
            let (used, id) = self.next.pop_if(|(used, _)| *used <= until)?;
            if actors
                .get(&id)
                .is_some_and(|actor| actor.used == used && may_sleep(actor))
            {
                return Some(id);
            }
        }
    }

    fn search(&mut self, actors: &Actors, now: Instant) {
        let size = |actor: &Activation| actor.patched.as_ref().map_or(0, |patched| patched.len());
        let idle = actors.iter().filter(|(_, actor)| may_sleep(actor));
        let mut idle: Vec<_> = idle
            .map(|(id, actor)| (Reverse(actor.used), size(actor), *id))
            .collect();
        idle.sort_unstable_by_key(|(used, size, _)| (*used, *size));
        self.next = idle.into_iter().map(|(used, _, id)| (used.0, id)).collect();
        self.pinned = actors.iter().filter(|(_, actor)| is_pinned(actor)).count();
        self.no_search_before = Some(now + SEARCH_PAUSE * actors.len() as u32);
    }
}

fn is_pinned(actor: &Activation) -> bool {
    let would_lose_state = actor.unsaved && !actor.must_save();
    actor.actor_type.options().sleep_after.is_none() || actor.life.is_held() || would_lose_state
}

fn may_sleep(actor: &Activation) -> bool {
    !is_pinned(actor) && actor.idle() && !actor.falls_asleep()
}
