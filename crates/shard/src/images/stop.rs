//! How far the stop of the present actor is. It ends its connections and leaves its runner. Then it is *held*: it falls asleep, and stays so.
//!
//! A command may ask for a [`Hold`] between that and the decision, to read the last data of the actor.
//! Invariant: while a hold has its number, the actor does not change. Nothing here is stored, so a hold ends with its ownership.

use std::time::Duration;

use clinch_types::{ActorId, CallError};
use tokio::time::Instant;

use super::imports::Mark;
use super::stage::key_taken;
use super::{Present, refused};

/// How long the present actor goes on serving while its connections end and its sends arrive, and while its runner stops it.
const SETTLE_MAX: Duration = Duration::from_secs(2);
const RUNNER_MAX: Duration = Duration::from_secs(10);
/// Time between two requests to the runner. One that arrives after the stop finds the actor held, and waits for its timeout.
const TELL_EVERY: Duration = Duration::from_secs(1);
/// An import fails if the actor has not stopped after so long.
const STOP_MAX: Duration = Duration::from_secs(60);
/// A hold ends if its command does not renew it for so long.
pub const HOLD_MAX: Duration = Duration::from_secs(5);

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hold {
    pub(super) number: u128,
    /// `None` when the command has asked for the decision.
    pub(super) until: Option<Instant>,
}

/// See the module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stop {
    pub(super) since: Instant,
    pub(super) hold: Option<Hold>,
    pub(crate) present: Option<ActorId>,
    pub(crate) is_held: bool,
    pub(crate) has_stopped: bool,
    /// Whether it must start again on a runner if it is not replaced.
    pub(crate) was_on_runner: bool,
    /// When the command was last asked to tell the runner.
    pub(super) told: Option<Instant>,
}

impl Stop {
    pub(super) fn new(hold: Option<Hold>) -> Self {
        Self {
            since: Instant::now(),
            hold,
            present: None,
            is_held: false,
            has_stopped: false,
            was_on_runner: false,
            told: None,
        }
    }

    /// Whether the command must now tell the runner of a hosted actor to stop it.
    pub(super) fn tells_runner(&mut self) -> bool {
        let is_due = self.told.is_none_or(|told| told.elapsed() >= TELL_EVERY);
        let tells = self.present.is_some() && !self.is_held && is_due;
        if tells {
            self.told = Some(Instant::now());
        }
        tells
    }

    /// Whether the decision waits for the command.
    pub(crate) fn waits(&self) -> bool {
        self.hold.is_some_and(|hold| hold.until.is_some())
    }

    /// Whether its hold has expired, or the key has got an actor meanwhile.
    pub(crate) fn has_lost_hold(&self, present: Option<ActorId>) -> bool {
        let has_expired = |hold: Hold| hold.until.is_some_and(|until| until <= Instant::now());
        self.hold
            .is_some_and(|hold| has_expired(hold) || (self.has_stopped && present != self.present))
    }

    /// Holds the actor, unless it has something to finish and time for that.
    pub(crate) fn hold_unless(&mut self, settles: bool, is_on_runner: bool) {
        let waited = self.since.elapsed();
        self.was_on_runner |= is_on_runner;
        self.is_held |= !(settles && waited < SETTLE_MAX || is_on_runner && waited < RUNNER_MAX);
    }

    /// Why the import cannot be decided.
    pub(crate) fn failure(&self, mark: &Mark, is_moving: bool, is_elsewhere: bool) -> Option<CallError> {
        let name = &mark.actor.name;
        Some(refused(match (self.present, mark.plan.present) {
            (Some(id), Present::Refuse) => return Some(key_taken(name, id)),
            (id, Present::Edit) if id != Some(mark.actor.id) => {
                format!("{name} was destroyed or has moved meanwhile")
            }
            _ if is_moving => format!("{name} is moving to another region: try again afterwards"),
            (None, _) if is_elsewhere => {
                format!("another region has got the key of {name} meanwhile: try again")
            }
            _ if self.since.elapsed() < STOP_MAX || (self.has_stopped && self.waits()) => return None,
            _ => format!(
                "{name} is unchanged: within {STOP_MAX:?}, its turn has not ended, or the records of its destruction were not deleted. Try again"
            ),
        }))
    }
}
