//! How many sends of a shard have not arrived and how old they are, by the type of their target.
//!
//! Invariant: what an ownership has reported is withdrawn when it ends.

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::trouble::{MissingCode, Needs, PendingSends, TYPES_MAX, Who};
use clinch_types::{Target, WallMs, hosted};

use super::gauges::Counts;
use crate::Context;

/// The first send of a queue.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct First {
    pub(super) number: u64,
    pub(super) at: WallMs,
    /// From [`Pending::place_of`].
    pub(super) place: u8,
}

pub(super) struct Pending {
    context: Arc<Context>,
    /// The stored names of the targets. The first is empty, for sends by id and for all further types.
    names: Vec<String>,
    missing_code: MissingCode,
}

impl Pending {
    pub(super) fn new(context: Arc<Context>) -> Self {
        let names = vec![String::new()];
        let missing_code = context.troubles.missing_code();
        Self {
            context,
            names,
            missing_code,
        }
    }

    /// Reports the types for whose code these sends wait.
    pub(super) fn report_missing_code(&self, waiting: &Counts) {
        let missing = waiting
            .keys()
            .filter(|[_, _, cause]| cause == "actor.not_registered");
        let named = missing.map(|[name, action, _]| {
            let name = name.clone();
            (
                Who {
                    name,
                    ..Who::default()
                },
                action.clone(),
            )
        });
        self.missing_code.set(Needs::Send, named);
    }

    pub(super) fn place_of(&mut self, target: &Target) -> u8 {
        let Target::Key { name, .. } = target else {
            return 0;
        };
        let place = match self.names.iter().position(|known| known == name) {
            Some(place) => place,
            None if self.names.len() > TYPES_MAX => 0,
            None => {
                self.names.push(name.clone());
                self.names.len() - 1
            }
        };
        place as u8
    }

    /// Reports these queues, each with its length. No send counts as older than `resumed`.
    pub(super) fn report(&self, queues: impl Iterator<Item = (First, usize)>, resumed: WallMs, now: WallMs) {
        let mut all = vec![PendingSends::default(); self.names.len()];
        for (first, count) in queues {
            all[usize::from(first.place)].add(PendingSends {
                count: count as u64,
                oldest: Duration::from_millis(now.0.saturating_sub(first.at.max(resumed).0)),
            });
        }
        let named = self.names.iter().zip(all).filter(|(_, sends)| sends.count > 0);
        let named = named.map(|(name, sends)| (hosted::shown_name(name).to_owned(), sends));
        self.context.troubles.set_sends(self.context.id, named.collect());
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        self.context.troubles.set_sends(self.context.id, Vec::new());
    }
}
