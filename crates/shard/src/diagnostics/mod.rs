//! What a shard notes for operators: its latest turns (`turn_log`), those that still run (`running`), the load of its actors (`warnings`), failures to wake them
//! (`wake_failures`), and what its code cannot read of them (`misreads`).
//!
//! Invariant: nothing here changes what runs.
//! Not here: answering questions about it (`shard::status`).

pub(crate) mod display;
pub(crate) mod hosted_starts;
pub(crate) mod misreads;
pub(crate) mod running;
pub(crate) mod turn_log;
mod wake_failures;
pub(crate) mod warnings;

use std::time::Duration;

use clinch_actor::{Error, Turn};
use clinch_types::ActorId;
use tokio::time::Instant;

use crate::diagnostics::misreads::Misreads;
use crate::diagnostics::running::RunningTurns;
use crate::diagnostics::turn_log::{Begun, Ending, TurnLog};
use crate::diagnostics::wake_failures::WakeFailures;
use crate::diagnostics::warnings::Usage;
use crate::runtime::run::{Exclusive, Outcome};
use crate::stored::TypeSearch;
use crate::{PendingCall, Running};

/// The diagnostics of a shard in one epoch.
#[derive(Debug)]
pub(crate) struct Diagnostics {
    pub(crate) turns: TurnLog,
    pub(crate) running: RunningTurns,
    pub(crate) usage: Usage,
    pub(crate) wake_failures: WakeFailures,
    pub(crate) misreads: Misreads,
    pub(crate) type_search: TypeSearch,
}

impl Diagnostics {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            turns: TurnLog::new(now),
            running: RunningTurns::default(),
            usage: Usage::new(now),
            wake_failures: WakeFailures::default(),
            misreads: Misreads::default(),
            type_search: TypeSearch::default(),
        }
    }

    /// Records the end of an exclusive turn. `is_timed`: it held a thread, so its time counts towards a hot actor.
    pub(crate) fn note_exclusive(
        &mut self,
        id: ActorId,
        turn: &Turn,
        running: &Running,
        outcome: &Outcome<Exclusive>,
        (at, is_timed): (Instant, bool),
    ) -> u64 {
        let error = match outcome {
            Outcome::Done((_, result)) => result.as_ref().err(),
            Outcome::Panicked(_) | Outcome::TimedOut | Outcome::Refused(_) => None,
        };
        let late = turn
            .fire
            .as_ref()
            .map_or(0, |fire| fire.fired.0.saturating_sub(fire.due.0));
        let ending = Ending {
            actor: id,
            begun: Begun::of(turn),
            call: running.call(),
            late: Duration::from_millis(late),
            exclusive: true,
            at,
        };
        self.count(&ending, is_timed);
        self.turns.ended(&ending, outcome, error)
    }

    /// As [`Diagnostics::note_exclusive`], for a turn that did not hold the state.
    pub(crate) fn note_shared(
        &mut self,
        id: ActorId,
        begun: Begun,
        call: &PendingCall,
        outcome: &Outcome<Result<Vec<u8>, Error>>,
        (at, is_timed): (Instant, bool),
    ) {
        let error = match outcome {
            Outcome::Done(result) => result.as_ref().err(),
            Outcome::Panicked(_) | Outcome::TimedOut | Outcome::Refused(_) => None,
        };
        let ending = Ending {
            actor: id,
            begun,
            call: Some(call),
            late: Duration::ZERO,
            exclusive: false,
            at,
        };
        self.count(&ending, is_timed);
        self.turns.ended(&ending, outcome, error);
    }

    /// As [`Diagnostics::note_exclusive`], for a state change by an interleaved action.
    pub(crate) fn note_update(
        &mut self,
        id: ActorId,
        turn: &Turn,
        panicked: bool,
        error: Option<&Error>,
    ) -> u64 {
        let outcome = if panicked {
            Outcome::Panicked(String::new())
        } else {
            Outcome::Done(())
        };
        let ending = Ending {
            actor: id,
            begun: Begun::of(turn),
            call: None,
            late: Duration::ZERO,
            exclusive: true,
            at: Instant::now(),
        };
        self.count(&ending, true);
        self.turns.ended(&ending, &outcome, error)
    }

    fn count(&mut self, ending: &Ending<'_>, is_timed: bool) {
        let time = if is_timed {
            ending.at.saturating_duration_since(ending.begun.at)
        } else {
            Duration::ZERO
        };
        self.usage.turn(ending.actor, ending.exclusive, time, ending.at);
    }
}
