//! The turns of a shard that have not ended in place: which of them are stuck, and what they wait for.
//!
//! Invariant: a turn that never waits is not listed here, and so pays nothing for it.
//! Not here: turns that block their thread (`crashes::watchdog`), the report of the node (`clinch_actor::trouble`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::trouble::{STUCK_AFTER, Stuck, StuckTurn, Troubles, Who};
use clinch_actor::{ActionKind, Turn};
use clinch_types::{ActorId, ActorWarning, hosted};
use tokio::time::Instant;

use crate::runtime::actors::Actors;
use crate::{PendingCall, Running, Work};

/// A turn is shown once it has run for this time, and an inspection waits no longer for it.
const LONG: Duration = Duration::from_secs(1);
/// Turns that the warnings of an actor name.
const WARNINGS_MAX: usize = 5;
/// The action with which the inspector reads the workflows of an actor.
pub(crate) const WORKFLOW_RUNS: &str = "$workflowRuns";

/// See the module.
#[derive(Default)]
pub(crate) struct RunningTurns {
    /// By their number, so the oldest is first.
    turns: BTreeMap<u64, (Arc<Turn>, Option<Stuck>)>,
    /// The actors in whose queue an inspection may wait.
    inspected: BTreeSet<ActorId>,
    checked: Option<Instant>,
}

/// An inspection that is answered with the actor as its last turn has left it.
pub(crate) enum Overdue {
    Inspect(PendingCall),
    /// A call of [`WORKFLOW_RUNS`], with the index of that action and its arguments.
    Runs(PendingCall, usize, bytes::Bytes),
}

impl std::fmt::Debug for RunningTurns {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} running turns", self.turns.len())
    }
}

/// The runners know more about the calls of TypeScript actors.
fn is_reported(turn: &Turn) -> bool {
    !turn.actor.name.starts_with(hosted::PREFIX)
}

impl RunningTurns {
    pub(crate) fn began(&mut self, number: u64, turn: &Arc<Turn>) {
        self.turns.insert(number, (turn.clone(), None));
    }

    pub(crate) fn ended(&mut self, number: u64) -> Option<Arc<Turn>> {
        self.turns.remove(&number).map(|(turn, _)| turn)
    }

    /// The oldest is first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Turn>> {
        self.turns.values().map(|(turn, _)| turn)
    }

    /// Reports the turns that are stuck, once a second.
    pub(crate) fn check(&mut self, troubles: &Troubles, now: Instant) {
        if self.checked.is_some_and(|checked| now - checked < LONG) {
            return;
        }
        self.checked = Some(now);
        let turns = self.turns.values_mut().filter(|(turn, _)| is_reported(turn));
        for (turn, stuck) in turns.take_while(|(turn, _)| now - turn.began >= STUCK_AFTER) {
            match stuck {
                Some(stuck) => stuck.waits_for(turn.waits_for()),
                None => {
                    let who = Who::from(&*turn.actor);
                    *stuck = Some(troubles.stuck(who, turn.what, turn.began, turn.waits_for()));
                }
            }
        }
    }

    /// Warnings about the long turns of an actor. `queued` is the length of its queue.
    pub(crate) fn warnings(&self, id: ActorId, queued: usize, now: Instant) -> Vec<ActorWarning> {
        let long = self.iter().take_while(|turn| now - turn.began >= LONG);
        let warnings = long
            .filter(|turn| turn.actor.id == id && is_reported(turn))
            .take(WARNINGS_MAX)
            .map(|turn| {
                let shown = StuckTurn {
                    action: turn.what.to_owned(),
                    ran_ms: (now - turn.began).as_millis() as u64,
                    waits_for: turn.waits_for(),
                    ..StuckTurn::default()
                };
                let behind = match queued {
                    _ if turn.kind == ActionKind::Interleaved => String::new(),
                    0 => String::new(),
                    1 => "; 1 call waits behind it".to_owned(),
                    calls => format!("; {calls} calls wait behind it"),
                };
                ActorWarning {
                    code: "turn-running".to_owned(),
                    message: shown.text() + &behind,
                }
            });
        warnings.collect()
    }

    /// Notes that an inspection is queued for this actor.
    pub(crate) fn inspects(&mut self, id: ActorId) {
        self.inspected.insert(id);
    }

    /// Takes the inspections out of their queues that have waited long, or wait for a long turn.
    pub(crate) fn take_overdue(&mut self, actors: &mut Actors, now: Instant) -> Vec<(ActorId, Overdue)> {
        let mut overdue = Vec::new();
        self.inspected.retain(|id| {
            let Some(activation) = actors.get_mut(id) else {
                return false;
            };
            let (actions, Some(busy)) = (activation.actor_type.actions(), &mut activation.busy) else {
                return false;
            };
            let running = busy.running.as_ref();
            let is_long = running.is_some_and(|(_, _, turn)| now - turn.began >= LONG);
            // Before its start has ended, an actor has no state with which an action could run.
            let has_started = !matches!(running, Some((_, Running::Start { .. }, _)));
            let is_due = |call: &PendingCall| is_long || now - call.arrived >= LONG;
            let mut waits = false;
            for work in std::mem::take(&mut busy.queue) {
                let is_runs =
                    matches!(&work, Work::Action { index, .. } if actions[*index].name == WORKFLOW_RUNS);
                match work {
                    Work::Inspect { call } if is_due(&call) => overdue.push((*id, Overdue::Inspect(call))),
                    Work::Action { call, index, args } if is_runs && has_started && is_due(&call) => {
                        overdue.push((*id, Overdue::Runs(call, index, args)));
                    }
                    work => {
                        waits |= is_runs || matches!(work, Work::Inspect { .. });
                        busy.queue.push_back(work);
                    }
                }
            }
            waits
        });
        overdue
    }
}
