//! The actor's own schedules, including this turn's changes.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::turn::Effect;
use crate::{Error, RunRecord, ScheduleEntry, ScheduleId, ScheduleOp, Turn};

/// Lists and cancels schedules. To add one, use `c.me().action(..)` with `.after(..)`, `.at(..)`, `.every(..)` or
/// `.cron(..)`.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Ctx, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Subscription { months: u32 }
/// #[clinch::actor]
/// impl Subscription {
///     #[action]
///     fn start(&mut self, c: &Ctx<Self>) -> Result<()> {
///         c.me().charge().cron_in("monthly", "0 6 1 * *", "Europe/Berlin")?;
///         Ok(())
///     }
///
///     #[action]
///     fn cancel(&mut self, c: &Ctx<Self>) -> Result<bool> {
///         c.schedules().cancel_named("monthly")
///     }
///
///     #[action(internal)]
///     fn charge(&mut self) { self.months += 1; }
/// }
/// # fn main() {}
/// ```
pub struct Schedules<'a> {
    turn: &'a Arc<Turn>,
}

impl<'a> Schedules<'a> {
    pub(crate) fn new(turn: &'a Arc<Turn>) -> Self {
        Self { turn }
    }

    /// All schedules, ordered by due time. Those of workflows are not among them.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn list(&self) -> Result<Vec<ScheduleEntry>, Error> {
        let stored = self.turn.host.schedules(self.turn.actor.id)?;
        let mut all: BTreeMap<ScheduleId, ScheduleEntry> =
            stored.into_iter().map(|entry| (entry.id, entry)).collect();
        self.turn.peek(|effects| {
            for op in &effects.schedules {
                match op {
                    ScheduleOp::Put(entry) => drop(all.insert(entry.id, entry.clone())),
                    ScheduleOp::Cancel(id) => drop(all.remove(id)),
                }
            }
        });
        let mut all: Vec<_> = all.into_values().collect();
        all.retain(|entry| !crate::is_workflow_action(&entry.action) && entry.id != ScheduleId::DESTROY);
        all.sort_by_key(|entry| (entry.due, entry.id));
        Ok(all)
    }

    /// The schedule with this id, if it has neither fired nor been cancelled.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn get(&self, id: ScheduleId) -> Result<Option<ScheduleEntry>, Error> {
        Ok(self.list()?.into_iter().find(|entry| entry.id == id))
    }

    /// The repeated schedule with this name.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn named(&self, name: &str) -> Result<Option<ScheduleEntry>, Error> {
        self.get(ScheduleId::of_name(name))
    }

    /// The latest firings of the repeated schedule with this name, newest first. At most 100 are kept.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub fn history(&self, name: &str) -> Result<Vec<RunRecord>, Error> {
        let id = ScheduleId::of_name(name);
        self.turn.host.schedule_history(self.turn.actor.id, id)
    }

    /// Cancels the repeated schedule with this name; see [`Schedules::cancel`].
    ///
    /// # Errors
    /// As [`Schedules::cancel`].
    pub fn cancel_named(&self, name: &str) -> Result<bool, Error> {
        self.cancel(ScheduleId::of_name(name))
    }

    /// Cancels the schedule when this turn commits. Returns whether it existed.
    ///
    /// # Errors
    /// When the store cannot be read, or the turn's effects exceed their limit.
    pub fn cancel(&self, id: ScheduleId) -> Result<bool, Error> {
        let there = self.get(id)?.is_some();
        if there {
            self.turn.record(Effect::Schedule(ScheduleOp::Cancel(id)))?;
        }
        Ok(there)
    }
}
