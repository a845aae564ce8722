//! Lets the consumers of queues finish their messages before a planned change, and gives them no further ones meanwhile.
//!
//! Invariant: a change waits at most [`WIND_DOWN_MAX`] for messages, and not for one that has been held for so long.
//! Not here: which consumers must go on (`shard::wind_down`), the receivers (`clinch_actor::Deliveries`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Deliveries;
use clinch_types::ActorId;
use tokio::time::Instant;

use super::slow_calls::{LAPSES_AFTER, RESERVE, WIND_DOWN_MAX};

/// See the module.
pub(crate) struct Consumers {
    deliveries: Arc<Deliveries>,
    paused: Option<Instant>,
    /// When a change that holds no calls back has last asked for the pause.
    pub(crate) asked: Option<Instant>,
}

impl Consumers {
    pub(crate) fn new(deliveries: Arc<Deliveries>) -> Self {
        Self {
            deliveries,
            paused: None,
            asked: None,
        }
    }

    /// When the pause has begun. It lasts while calls are held back, or a change keeps asking for it.
    pub(crate) fn follow(&mut self, holds_calls: bool) -> Option<Instant> {
        let is_wanted = holds_calls || self.asked.is_some_and(|at| at.elapsed() < LAPSES_AFTER);
        self.paused = is_wanted.then(|| self.paused.unwrap_or_else(Instant::now));
        self.paused
    }

    /// See [`Deliveries::limit_to`].
    pub(crate) fn limit_to(&self, only: Option<BTreeSet<ActorId>>) {
        self.deliveries.limit_to(only);
    }

    /// Whether a change that began now would have to wait for a message. It is false in a pause.
    pub(crate) fn would_delay(&self) -> bool {
        self.paused.is_none() && self.deliveries.any(|since| since.elapsed() < WIND_DOWN_MAX)
    }

    /// How long the pause has lasted.
    pub(crate) fn paused_for(&self) -> Duration {
        self.paused.map(|since| since.elapsed()).unwrap_or_default()
    }

    /// Whether the change waits for a message.
    pub(crate) fn are_busy(&self) -> bool {
        self.hold_one_from(Instant::now())
    }

    /// Whether a slow action of this length, if it begins now, ends before the wait for messages does.
    pub(crate) fn have_time_for(&self, length: Duration) -> bool {
        self.paused
            .is_some_and(|since| since.elapsed() + length + RESERVE < WIND_DOWN_MAX)
    }

    /// As [`Self::are_busy`], for the messages that were delivered until this time.
    pub(crate) fn hold_one_from(&self, time: Instant) -> bool {
        let is_recent = |since: Instant| since.elapsed() < WIND_DOWN_MAX;
        self.paused.is_some_and(is_recent) && self.deliveries.any(|since| since <= time && is_recent(since))
    }
}
