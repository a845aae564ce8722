//! What nodes report about failing actors and stuck turns.
//!
//! Invariant: the size of a report does not grow with the number of actors. Nodes exchange these types, so their fields never change.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::NodeId;
use serde::{Deserialize, Serialize};

use super::{Failure, Kind, MESSAGE_MAX, NAME_MAX, Who, cut};

/// Entries in each list of a report.
const NAMED_MAX: usize = 20;

/// The report of some nodes. In both lists, actors that only suffer from another one come last.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Report {
    /// Recent failures.
    pub failing: Vec<Failing>,
    /// The turns that are stuck for the longest time.
    pub stuck: Vec<StuckTurn>,
    /// The number of all stuck turns.
    pub stuck_count: u64,
}

/// The recent failures of one action of an actor. The texts are those of the last one.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failing {
    /// The actor.
    pub actor: Who,
    /// The node whose log has the cause.
    pub node: NodeId,
    /// The name of its [`Kind`], or of what [`Needs`](super::Needs) a type that the program lacks.
    pub kind: String,
    /// As [`Failure::action`].
    pub action: String,
    /// As [`Failure::error`].
    pub error: String,
    /// As [`Failure::message`].
    pub message: String,
    /// As [`Failure::called`].
    pub called: String,
    /// How many there were.
    pub count: u64,
    /// The time since the last one.
    pub age_ms: u64,
}

/// A turn that has run for too long.
#[derive(Debug, Clone, Default, Encode, Decode, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StuckTurn {
    /// Its actor.
    pub actor: Who,
    /// The node that reports it.
    pub node: NodeId,
    /// The name of the action or hook.
    pub action: String,
    /// The time since it began.
    pub ran_ms: u64,
    /// The call of another actor that it waits for. Empty if there is none.
    pub waits_for: String,
}

/// The numbers of one actor type.
#[derive(Debug, Clone, Copy, Default)]
pub struct TypeTroubles {
    /// The failures since the start of the node, in the order of [`Kind::ALL`].
    pub failures: [u64; Kind::ALL.len()],
    /// The turns that are stuck now.
    pub stuck: u64,
    /// The sends to such actors.
    pub sends: PendingSends,
}

/// Sends that have not arrived.
#[derive(Debug, Clone, Copy, Default)]
pub struct PendingSends {
    /// Their number.
    pub count: u64,
    /// The age of the oldest.
    pub oldest: Duration,
}

impl PendingSends {
    /// Includes further sends.
    pub fn add(&mut self, more: Self) {
        self.count += more.count;
        self.oldest = self.oldest.max(more.oldest);
    }
}

impl Failing {
    pub(super) fn first(who: &Who, failure: &Failure<'_>) -> Self {
        Self {
            actor: who.clone(),
            kind: failure.kind.name().to_owned(),
            action: cut(failure.action, NAME_MAX).to_owned(),
            error: cut(failure.error, NAME_MAX).to_owned(),
            message: cut(failure.message, MESSAGE_MAX).to_owned(),
            called: cut(failure.called, MESSAGE_MAX).to_owned(),
            count: 1,
            ..Self::default()
        }
    }

    /// Whether both are about the same work of the same actor.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.actor.is(&other.actor) && self.action == other.action && self.kind == other.kind
    }

    /// What has happened, as a sentence without the actor.
    pub fn text(&self) -> String {
        let Self { action, error, .. } = self;
        let what = match Kind::ALL.into_iter().find(|kind| kind.name() == self.kind) {
            Some(Kind::Start) => format!("its start has failed in `{action}`"),
            Some(Kind::Schedule) => format!("the scheduled `{action}` has failed"),
            Some(Kind::Workflow) => format!("the workflow `{action}` has failed"),
            Some(Kind::Parked) => format!("the workflow `{action}` was parked"),
            Some(Kind::Timeout) => format!("`{action}` has timed out"),
            Some(Kind::Call | Kind::Step | Kind::Background) | None => format!("`{action}` has failed"),
        };
        let mut text = match self.count {
            1 => format!("{what} {} s ago with {error}", self.age_ms / 1000),
            count => format!(
                "{what} {count} times, last {} s ago with {error}",
                self.age_ms / 1000
            ),
        };
        if !self.message.is_empty() {
            text += &format!(" ({})", self.message);
        }
        if !self.called.is_empty() {
            text += &format!(", after it called {}", self.called);
        }
        text
    }
}

impl StuckTurn {
    /// What the turn does, as a sentence without the actor.
    pub fn text(&self) -> String {
        let awaited = Some(self.waits_for.as_str()).filter(|call| !call.is_empty());
        let (seconds, awaited) = (self.ran_ms / 1000, awaited.unwrap_or("no other actor"));
        format!(
            "`{}` has run for {seconds} s, and waits for {awaited}",
            self.action
        )
    }
}

/// Keeps the first items, with one of each type before the second of any. `order` tells whether an item is only a consequence, and its rank.
fn keep_first<T>(items: &mut Vec<T>, who: impl Fn(&T) -> &Who, order: impl Fn(&T) -> (bool, u64)) {
    items.sort_by_key(&order);
    let mut seen = BTreeMap::<String, usize>::new();
    let mut ranked = Vec::from_iter(items.drain(..).map(|item| {
        let place = seen.entry(who(&item).name.clone()).or_default();
        *place += 1;
        ((order(&item).0, *place), item)
    }));
    ranked.sort_by_key(|(rank, _)| *rank);
    items.extend(ranked.into_iter().take(NAMED_MAX).map(|(_, item)| item));
}

impl std::iter::Sum for Report {
    fn sum<I: Iterator<Item = Self>>(reports: I) -> Self {
        let mut all = Self::default();
        for report in reports {
            all.failing.extend(report.failing);
            all.stuck.extend(report.stuck);
            all.stuck_count = all.stuck_count.saturating_add(report.stuck_count);
        }
        keep_first(
            &mut all.failing,
            |failing| &failing.actor,
            |failing| (!failing.called.is_empty(), failing.age_ms),
        );
        keep_first(
            &mut all.stuck,
            |turn| &turn.actor,
            |turn| (!turn.waits_for.is_empty(), u64::MAX - turn.ran_ms),
        );
        all
    }
}
