//! The first generation of a new actor, which its creation assigns to a runner. The claim of that runner's node then needs no commit.
//!
//! Invariant: at most one claim gets an assigned generation. Only the activation that has created the actor knows that none has yet, so
//! every other claim of it ends the generation.

use clinch_actor::{Ctx, Error};
use clinch_types::{WallMs, hosted};
use parking_lot::Mutex;

use super::fork;
use super::record::{Outcome, Place, Record};
use crate::directory::Wanted;
use crate::pools::residency::Residency;
use crate::runners::Runners;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Claim {
    #[default]
    Unknown,
    Expected,
    Made,
}

/// What an activation knows of the claim of an assigned generation.
#[derive(Default)]
pub(super) struct Assignment(Mutex<Claim>);

impl Assignment {
    /// Assigns the first generation, if a runner can take it. Called in the turn that creates the actor.
    pub(super) fn make(&self, record: &mut Record, c: &Ctx<Record>) -> Result<(), Error> {
        let Some(runners) = Runners::of(c) else {
            return Ok(());
        };
        let wanted = Wanted {
            namespace: c.namespace(),
            pool: &record.pool,
            name: hosted::shown_name(c.name()),
            owner: c.node(),
            region: c.region(),
            only_in: Residency::of(&runners, c.namespace(), &record.pool).home(),
        };
        let chosen = runners
            .directory
            .choose_for_new(&wanted, |runner| (runner.place(), runner.knows_forks()));
        if let Some((place, knows_forks)) = chosen
            && record.claim(0, place, c.now())
        {
            self.expect(record);
            if knows_forks {
                fork::note_creation(c)?;
            }
        }
        Ok(())
    }

    fn expect(&self, record: &mut Record) {
        (record.is_assigned, *self.0.lock()) = (true, Claim::Expected);
    }

    pub(super) fn is_claimed(&self) -> bool {
        *self.0.lock() == Claim::Made
    }

    /// As [`Record::claim`], also for an assigned generation.
    pub(super) fn claim(&self, record: &mut Record, last: u32, place: Place, now: WallMs) -> bool {
        if !record.is_assigned || last != 0 || record.place.as_ref() != Some(&place) {
            return record.claim(last, place, now);
        }
        let is_first = std::mem::replace(&mut *self.0.lock(), Claim::Made) == Claim::Expected;
        if !is_first {
            // A node claims only what does not run there.
            record.end(Outcome::Lost, now);
        }
        is_first
    }
}

#[cfg(test)]
mod tests {
    use super::super::record::tests::{NOW, passes, place, running};
    use super::*;

    #[test]
    fn assigned_generation_is_claimed_once_and_without_a_change() {
        let (creator, mut assigned) = (Assignment::default(), running());
        creator.expect(&mut assigned);
        let mut record = assigned.clone();
        assert!(!creator.claim(&mut record, 0, place(2), NOW) && !creator.is_claimed());
        assert!(creator.claim(&mut record, 0, place(1), NOW) && passes(&record, 1, 1));
        assert_eq!(record, assigned);
        for activation in [creator, Assignment::default()] {
            let mut record = assigned.clone();
            assert!(!activation.claim(&mut record, 0, place(1), NOW) && !passes(&record, 1, 1));
            assert!(record.start_after(NOW).is_some());
            assert!(activation.claim(&mut record, 1, place(1), NOW) && passes(&record, 1, 2));
        }
    }
}
