//! The log lines about failures and stuck turns.
//!
//! Invariant: of those that ask for [room](Lines::take), the number in each [`WINDOW`] is limited, and a line says so before the first one is left out.

use std::collections::BTreeMap;
use std::time::Duration;

use clinch_types::{hash_128, text};
use tokio::time::Instant;

use super::{CAUSE_MAX, Failure, Kind, LOG, NAME_MAX, StuckTurn, Who, cut};

const WINDOW: Duration = Duration::from_secs(10);
/// Lines in a window with the same type, action and error, and lines in all.
const ALIKE_MAX: u32 = 20;
const ALL_MAX: u32 = 200;

/// The lines of the present window.
#[derive(Debug, Default)]
pub(super) struct Lines {
    until: Option<Instant>,
    alike: BTreeMap<u128, u32>,
    all: u32,
}

/// Whether a line may be written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Free,
    /// The line is the last one of its type, action and error in this window.
    LastAlike,
    Last,
    None,
}

impl Lines {
    pub(super) fn take(&mut self, (name, action, error): (&str, &str, &str)) -> Room {
        let now = Instant::now();
        if self.until.is_none_or(|until| until <= now) {
            *self = Self::default();
            self.until = Some(now + WINDOW);
        }
        if self.all == ALL_MAX {
            return Room::None;
        }
        // The runs of one workflow are alike, whatever their ids.
        let action = action.split_once('#').map_or(action, |(workflow, _)| workflow);
        let alike = hash_128(&[name.as_bytes(), action.as_bytes(), error.as_bytes()]);
        let alike = self.alike.entry(alike).or_default();
        if *alike == ALIKE_MAX {
            return Room::None;
        }
        (*alike, self.all) = (*alike + 1, self.all + 1);
        match (*alike, self.all) {
            (_, ALL_MAX) => Room::Last,
            (ALIKE_MAX, _) => Room::LastAlike,
            _ => Room::Free,
        }
    }
}

/// Leaves an empty field out.
fn given(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

impl Room {
    pub(super) fn failed(self, who: &Who, failure: &Failure<'_>) {
        if self == Self::None {
            return;
        }
        let action = cut(failure.action, NAME_MAX);
        macro_rules! line {
            ($level:ident, $text:literal) => {
                tracing::$level!(
                    target: LOG,
                    kind = %failure.kind.name(), r#type = %who.name, key = %text::field(&who.key), %action, namespace = %who.namespace,
                    actor = %who.id, error = %cut(failure.error, NAME_MAX), reference = given(failure.reference),
                    called = given(failure.called), cause = cut(failure.cause, CAUSE_MAX), $text
                )
            };
        }
        match failure.kind {
            Kind::Step => line!(warn, "a step has failed"),
            _ => line!(error, "an actor has failed"),
        }
        self.announce_end(&who.name, action);
    }

    pub(super) fn stuck(self, turn: &StuckTurn) {
        if self == Self::None {
            return;
        }
        let who = &turn.actor;
        tracing::warn!(
            target: LOG,
            r#type = %who.name, key = %text::field(&who.key), action = %turn.action, namespace = %who.namespace, actor = %who.id,
            ran_ms = turn.ran_ms, waits_for = given(&turn.waits_for), "a turn is stuck"
        );
        self.announce_end(&who.name, &turn.action);
    }

    pub(super) fn announce_end(self, name: &str, action: &str) {
        match self {
            Self::LastAlike => {
                tracing::warn!(target: LOG, r#type = %name, %action, "further lines about this action are left out for up to 10 s");
            }
            Self::Last => {
                tracing::warn!(target: LOG, "all further lines about failures are left out for up to 10 s")
            }
            Self::Free | Self::None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_flood_leave_room_for_other_failures_and_return_in_the_next_window() {
        let mut lines = Lines::default();
        let mut written = |actions: Vec<String>| {
            let rooms = actions.iter().map(|action| lines.take(("meter", action, "a.b")));
            Vec::from_iter(rooms.filter(|room| *room != Room::None))
        };
        let flood = written(vec!["read".to_owned(); 1000]);
        assert_eq!((flood.len(), flood.last()), (20, Some(&Room::LastAlike)));
        let others = written((0..1000).map(|number| number.to_string()).collect());
        assert_eq!((others.len(), others.last()), (180, Some(&Room::Last)));
        lines.until = Some(Instant::now());
        assert_eq!(lines.take(("meter", "read", "a.b")), Room::Free);
    }
}
