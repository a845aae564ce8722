//! What an owner keeps in memory about copies, and the parts of the shard with which it changes them.
//!
//! Not here: the changes (`promote`, `discard`), what follows for calls (`serving`).

use std::sync::Arc;
use std::time::Duration;

use clinch_types::{Homes, RegionId, Switch, SwitchStage};
use tokio::time::Instant;

use super::CopyMark;
use super::closed::Closed;
use super::inheritance::Inheritance;
use super::promote::Promotion;
use super::removed::Importing;
use super::serving::Serving;
use super::upkeep::Upkeep;
use crate::Context;
use crate::regions::switches::Fences;
use crate::store::commit::Commit;

/// How long an ownership that must begin again waits for a moment without a batch.
const RESTART_WAIT_MAX: Duration = Duration::from_secs(1);

/// The copies of a shard in one epoch.
#[derive(Default)]
pub(crate) struct CopiesState {
    /// The marks of the source shards.
    pub(super) marks: Vec<CopyMark>,
    /// What this node knew of the regions at the last look.
    pub(super) homes: Arc<Homes>,
    /// The copies that are being promoted.
    pub(super) promotion: Option<Promotion>,
    /// Those of them that are served meanwhile.
    pub(super) inheritance: Option<Arc<Inheritance>>,
    /// Whether the store is known to have the mark that allows that.
    pub(super) is_marked_ready: bool,
    /// Whether the driver lets background work write after the batch in flight. It does not while it waits for a quiet shard.
    pub(crate) may_write: bool,
    pub(super) upkeep: Upkeep,
    pub(crate) removed: Closed,
    pub(crate) importing: Importing,
    pub(crate) fences: Fences,
    /// Since when the ownership must begin again, because the actors of the shard have changed.
    pub(super) must_begin_again: Option<Instant>,
    /// Whether only a switch has caused that, so that it can wait for slow turns.
    pub(crate) is_planned: bool,
    /// Whether it waits for them now.
    is_put_off: bool,
}

impl CopiesState {
    /// Whether this shard has records of another region.
    pub(crate) fn keeps_copies(&self) -> bool {
        !self.marks.is_empty()
    }

    /// Whether this shard keeps copies of actors in this namespace.
    pub(crate) fn has_copies_of(&self, namespace: &str) -> bool {
        let mut marks = self.marks.iter();
        marks.any(|mark| mark.namespaces.contains(namespace))
    }

    /// Whether this ownership shows the copied records of a namespace as ordinary ones.
    pub(crate) fn inherits(&self, namespace: &str) -> bool {
        self.inheritance.as_ref().is_some_and(|all| all.has(namespace))
    }

    /// Whether calls would wait for the promotion of this namespace's copy.
    pub(super) fn has_unserved_copies_of(&self, namespace: &str) -> bool {
        self.has_copies_of(namespace) && !self.inherits(namespace)
    }

    /// Whether the ownership must end now, and begin again.
    pub(crate) fn must_begin_again(&self, is_busy: impl FnOnce() -> bool) -> bool {
        let since = self.must_begin_again.filter(|_| !self.is_put_off);
        since.is_some_and(|since| !is_busy() || since.elapsed() >= RESTART_WAIT_MAX)
    }

    /// Whether the ownership is about to end in a cluster that has had a switch. That is planned, so it interrupts and loses nothing.
    pub(crate) fn is_draining(&self) -> bool {
        self.must_begin_again.is_some() && !self.is_put_off && !self.homes.copies.switches.is_empty()
    }

    /// Says whether the end of the ownership waits for slow turns. Its last stage begins afterwards.
    pub(crate) fn put_off(&mut self, waits: bool) {
        if std::mem::replace(&mut self.is_put_off, waits) {
            self.must_begin_again = Some(Instant::now());
        }
    }

    /// Whether a switch is about to end this ownership of a shard in region `me`.
    pub(crate) fn is_switch_near(&self, me: RegionId) -> bool {
        let mut switches = self.homes.copies.switches.iter();
        switches.any(|(name, switch)| match switch.stage {
            SwitchStage::Preparing => switch.to.is_some_and(|to| to == me || switch.from == me),
            SwitchStage::Closing | SwitchStage::Clearing => {
                switch.to == Some(me) && self.has_unserved_copies_of(name)
            }
            SwitchStage::Granting | SwitchStage::Sealing | SwitchStage::Done | SwitchStage::Cancelled => {
                false
            }
        })
    }

    /// Whether this ownership acts on exactly this step of a switch.
    pub(crate) fn is_at(&self, namespace: &str, switch: &Switch) -> bool {
        self.must_begin_again.is_none()
            && !self.fences.is_behind()
            && self.homes.copies.switches.get(namespace) == Some(switch)
    }

    /// Whether a promotion takes its next step after this commit. One for which no call waits gives way to a change of the owner.
    pub(crate) fn is_step_due(&mut self) -> bool {
        let may_write = std::mem::take(&mut self.may_write);
        self.promotion.is_some() && (may_write || self.inheritance.is_none())
    }
}

/// The parts of a shard that storing, promoting and discarding need.
pub(crate) struct Copies<'a> {
    pub(crate) state: &'a mut CopiesState,
    pub(crate) commit: &'a mut Commit,
    pub(crate) context: &'a Context,
}

impl Copies<'_> {
    pub(super) fn serving(&self) -> Serving<'_> {
        Serving {
            state: self.state,
            commit: self.commit,
            context: self.context,
        }
    }
}
