//! Decides which turns leave the task of their shard for another thread of the node. So a shard can use all processors.
//!
//! A turn leaves only if its action has computed for long several times in a row, and if it has probably waited for the last of these
//! turns. For all other turns, the way to another thread and back would take longer than it saves.
//! Not here: running a turn (`shard::launching`), the permits for other threads (`crashes::watchdog`).

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::{ActionKind, Turn};
use clinch_types::ActorId;
use tokio::time::Instant;

/// A turn that uses its thread for this time is long.
const LONG: Duration = Duration::from_micros(200);
/// Long turns in a row from which an action may be offloaded. A single one may only have lost its processor for a moment.
const IN_A_ROW: u32 = 4;

/// The actions of a shard whose last turn in place was long.
#[derive(Default)]
pub(crate) struct LongActions(Vec<LongAction>);

struct LongAction {
    actor_type: Arc<str>,
    name: &'static str,
    in_a_row: u32,
    /// The actor of the last turn.
    actor: ActorId,
    /// Turns that begin before this time follow the last one closely.
    until: Instant,
}

impl LongAction {
    fn is_of(&self, turn: &Turn) -> bool {
        self.name == turn.what && self.actor_type == turn.actor.name
    }
}

impl LongActions {
    /// Notes that a turn has used the task of the shard until now.
    pub(crate) fn ran(&mut self, turn: &Turn, now: Instant) {
        let at = self.0.iter().position(|action| action.is_of(turn));
        let before = at.map_or(0, |at| self.0.swap_remove(at).in_a_row);
        let took = now.saturating_duration_since(turn.began);
        // Actions without `self` must begin in the order of their calls, and only the task of the shard keeps that order.
        if took >= LONG && turn.kind != ActionKind::Interleaved {
            self.0.push(LongAction {
                actor_type: turn.actor.name.clone(),
                name: turn.what,
                in_a_row: before.saturating_add(1),
                actor: turn.actor.id,
                until: now + took,
            });
        }
    }

    /// Whether the turn should be offloaded.
    pub(crate) fn wants_offload(&self, turn: &Turn) -> bool {
        self.0.iter().any(|last| {
            last.is_of(turn)
                && last.in_a_row >= IN_A_ROW
                && last.actor != turn.actor.id
                && turn.began < last.until
        })
    }
}
