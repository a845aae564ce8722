//! The state of a storage actor: where its hosted actor runs, and when it must start again. Pure.
//!
//! Invariant: only the generation in the record, on the socket of its place, passes [`Record::check`]. Before the first one, an import may.
//! The format is on disk: add only fields with a default.

use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::{Error, ScheduleId};
use clinch_types::{NodeId, WallMs, planted};
use serde::{Deserialize, Serialize};

use super::database::Database;
use super::import::turns::Import;
use super::{ERRORS, REPLACED};
use crate::calls::starts::Failures;
use crate::protocol::TunnelId;

/// The first and the longest pause before an actor that has failed is started without a caller.
pub(super) const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A generation that is lost earlier may be what has ended its runner.
const SHORT_LIFE_MS: u64 = 10_000;

/// One connection of a runner. Its node draws the number.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, Serialize, Deserialize,
)]
pub(crate) struct SocketId(pub(crate) u64);

/// Where a generation runs.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) node: NodeId,
    pub(crate) socket: SocketId,
    /// The key of the runner. `None` until a serverless runner has reported the generation.
    pub(crate) runner: Option<String>,
    pub(crate) is_durable: bool,
}

/// What a request of a generation must show. The generation alone is not enough: it goes back when a copy takes over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Fence {
    pub(crate) socket: SocketId,
    pub(crate) generation: u32,
}

/// A WebSocket that stays open while its actor sleeps, and the node of its gateway.
pub(crate) type Hibernating = (TunnelId, NodeId);

/// How a generation has ended.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Outcome {
    Slept(Vec<Hibernating>),
    /// It has stopped in order, to go on elsewhere.
    Moved(Vec<Hibernating>),
    Lost,
    /// With the message of the runner.
    Failed(String),
    Destroyed,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    pub(super) pool: String,
    pub(super) generation: u32,
    pub(super) place: Option<Place>,
    /// How often the place has changed.
    pub(super) changes: u64,
    pub(super) database: Database,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) input_bytes: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) alarm: Option<WallMs>,
    /// The schedule that wakes the storage actor at the alarm.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schedule: Option<ScheduleId>,
    /// Whether the actor has work without a caller. It stays set while the generation runs that was started for it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) restart: bool,
    /// The number of generations in a row that have failed, and the last message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) failures: Option<(u32, String)>,
    /// When the generation was claimed, while it has a place.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) claimed: Option<WallMs>,
    /// The creation has chosen the place, and no change has come from there. So the actor may not run yet (`assignment`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_assigned: bool,
    /// The number of generations in a row that were lost after a short life.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) losses: Option<u32>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) hibernating: Vec<Hibernating>,
    /// Those of the actor that an image has replaced. The next generation does not know them, and so closes them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) dropped: Vec<Hibernating>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) import: Option<Box<Import>>,
}

impl Record {
    pub(super) fn check(&self, fence: Fence) -> Result<(), Error> {
        let is_there = self
            .place
            .as_ref()
            .is_some_and(|place| place.socket == fence.socket || planted!("runner-fence-without-key"));
        let is_import = self.import.as_ref().is_some_and(|import| import.admits(fence));
        if (is_there && self.generation == fence.generation) || is_import || planted!("runner-no-fence") {
            return Ok(());
        }
        let message = format!("generation {} of the actor has ended", fence.generation);
        Err(Error::new(ERRORS, REPLACED, message))
    }

    /// Begins the generation after `last`, if that is the latest one and has ended. A node claims for a socket only what does not run there.
    pub(super) fn claim(&mut self, last: u32, place: Place, now: WallMs) -> bool {
        if last != self.generation || self.place.as_ref().is_some_and(|old| old.socket != place.socket) {
            return false;
        }
        if self.is_being_imported() {
            return false;
        }
        let has_rung = self.alarm.take_if(|alarm| *alarm <= now).is_some();
        // An actor whose first start fails waits for a caller: its input may be wrong.
        self.restart = has_rung || (self.restart && last > 0) || self.place.is_some();
        self.generation += 1;
        self.claimed = Some(now);
        self.set_place(Some(place));
        true
    }

    pub(super) fn is_being_imported(&self) -> bool {
        self.import.as_deref().is_some_and(Import::is_unfinished)
    }

    pub(super) fn set_place(&mut self, place: Option<Place>) {
        (self.place, self.is_assigned) = (place, false);
        self.changes += 1;
    }

    pub(super) fn end(&mut self, outcome: Outcome, now: WallMs) {
        self.set_place(None);
        if planted!("runner-alarm-while-stopping") {
            self.alarm.take_if(|alarm| *alarm <= now);
        }
        let is_short = |claimed: WallMs| now.0.saturating_sub(claimed.0) < SHORT_LIFE_MS;
        self.losses = (self.claimed.take().is_some_and(is_short) && outcome == Outcome::Lost)
            .then(|| self.losses.unwrap_or(0).saturating_add(1));
        let failures = self.failures.take().map_or(0, |(count, _)| count);
        (self.restart, self.hibernating) = match outcome {
            Outcome::Slept(hibernating) => (false, hibernating),
            Outcome::Moved(hibernating) => (true, hibernating),
            Outcome::Lost => (!planted!("runner-no-restart"), Vec::new()),
            Outcome::Failed(message) => {
                self.failures = Some((failures.saturating_add(1), message));
                (self.restart, Vec::new())
            }
            Outcome::Destroyed => (false, Vec::new()),
        };
    }

    /// The generations in a row that have failed. They stay while the next one runs.
    pub(super) fn failures(&self) -> Option<Failures<'_>> {
        let (count, message) = self.failures.as_ref().filter(|_| !self.is_being_imported())?;
        Some(Failures {
            count: *count,
            message,
            is_new: *count + u32::from(self.place.is_some()) >= self.generation,
        })
    }

    /// The pause after which the actor must be started, if it must.
    pub(super) fn start_after(&self, now: WallMs) -> Option<Duration> {
        let is_due = self.restart || self.alarm.is_some_and(|alarm| alarm <= now);
        // One loss is most likely not the fault of the actor.
        let losses = self.losses.filter(|losses| *losses > 1);
        let pause = match self.failures.as_ref().map(|(count, _)| *count).or(losses) {
            Some(count) => PAUSE_MIN.saturating_mul(1 << (count - 1).min(16)).min(PAUSE_MAX),
            // The caller that creates an actor usually starts it.
            None if self.generation == 0 => PAUSE_MIN,
            None => Duration::ZERO,
        };
        (self.place.is_none() && is_due).then_some(pause)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) const NOW: WallMs = WallMs(1000);

    pub(crate) fn place(socket: u64) -> Place {
        Place {
            node: NodeId(1),
            socket: SocketId(socket),
            runner: Some("a".into()),
            is_durable: true,
        }
    }

    pub(crate) fn running() -> Record {
        let mut record = Record {
            restart: true,
            ..Record::default()
        };
        assert!(record.claim(0, place(1), NOW));
        record
    }

    pub(crate) fn passes(record: &Record, socket: u64, generation: u32) -> bool {
        let socket = SocketId(socket);
        record.check(Fence { socket, generation }).is_ok()
    }

    #[test]
    fn only_one_claim_wins_and_only_its_fence_passes() {
        let mut record = running();
        assert!(!record.claim(0, place(2), NOW) && !record.claim(1, place(2), NOW));
        assert!(passes(&record, 1, 1) && !passes(&record, 2, 1) && !passes(&record, 1, 0));
        record.end(Outcome::Lost, NOW);
        assert!(!passes(&record, 1, 1));
        assert!(record.claim(1, place(2), NOW) && passes(&record, 2, 2));
    }

    #[test]
    fn an_actor_starts_again_unless_it_slept_or_failed_for_a_caller() {
        for (outcome, starts) in [
            (Outcome::Lost, true),
            (Outcome::Moved(Vec::new()), true),
            (Outcome::Slept(Vec::new()), false),
            (Outcome::Failed("wrong input".into()), false),
        ] {
            let mut record = running();
            record.end(outcome.clone(), NOW);
            assert_eq!(record.start_after(NOW).is_some(), starts, "{outcome:?}");
        }
    }

    #[test]
    fn an_alarm_outlasts_failed_starts_with_growing_pauses() {
        let mut record = running();
        record.alarm = Some(NOW);
        record.end(Outcome::Slept(Vec::new()), NOW);
        assert_eq!(record.start_after(WallMs(999)), None);
        let mut pauses = Vec::new();
        for last in 1..=12 {
            pauses.push(record.start_after(NOW).unwrap().as_millis());
            assert!(record.claim(last, place(1), NOW));
            record.end(Outcome::Failed("broken".into()), NOW);
        }
        assert_eq!((&pauses[..4], pauses[11]), (&[0, 100, 200, 400][..], 60_000));
    }

    #[test]
    fn an_actor_that_keeps_losing_its_runner_gets_growing_pauses_until_it_has_run_for_a_while() {
        let mut record = Record::default();
        let mut pause_after = |life_ms| {
            assert!(record.claim(record.generation, place(1), NOW));
            record.end(Outcome::Lost, WallMs(NOW.0 + life_ms));
            record.start_after(NOW).unwrap().as_millis()
        };
        let pauses = [500; 12].map(&mut pause_after);
        assert_eq!((&pauses[..4], pauses[11]), (&[0, 200, 400, 800][..], 60_000));
        assert_eq!([SHORT_LIFE_MS, 500, 500].map(pause_after), [0, 0, 200]);
    }
}
