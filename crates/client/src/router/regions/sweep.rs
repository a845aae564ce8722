//! The way around a lost region: a call asks the other regions in turn for what the lost one would have known.
//!
//! A key whose newest grant names a region that is given up has no actor, and no region has the right to create it. The call then brings
//! a grant of the next generation to the oldest region that is left. All calls compute the same grant, and that region records what it
//! does with it. So a key still has one actor.
//! Invariant: a key is created, and an id is reported as unknown, only after each region that is left has been asked.
//! Not here: sending the call (`homes`), the decision of each region (`clinch-shard`).

use clinch_types::{ActorError, CallError, Grant, Homes, RegionId, ShardId, code, group};

/// What one call has found out about the regions that are left.
#[derive(Debug)]
pub(crate) struct Sweep {
    /// The regions that are still to be asked, the next one last.
    unasked: Vec<RegionId>,
    /// The newest grant that names a lost region.
    lost: Option<Grant>,
    /// The last grant that names a region which is only cut off, and may have the actor.
    cut_off: Option<Grant>,
}

/// The next step of a call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Ask this region, without a grant.
    Ask(RegionId),
    /// Bring this grant to its region.
    Follow(Grant),
    /// No region can answer the call.
    Fail(CallError),
}

impl Sweep {
    /// A sweep over these regions. It begins with `here`.
    pub(crate) fn new(
        regions: impl Iterator<Item = RegionId>,
        here: Option<RegionId>,
        cut_off: Option<Grant>,
    ) -> Self {
        let mut unasked: Vec<RegionId> = regions.collect();
        unasked.sort_by_key(|region| Some(*region) == here);
        Self {
            unasked,
            lost: None,
            cut_off,
        }
    }

    /// The next region to ask.
    pub(crate) fn take(&mut self) -> Option<RegionId> {
        self.unasked.pop()
    }

    /// The lost region that had the actor or its key last, as far as the answers say.
    pub(crate) fn lost(&self) -> Option<RegionId> {
        self.lost.map(|grant| grant.region)
    }

    /// Region `asked` has answered with a grant. `is_lost` says whether the region in the grant is lost.
    pub(crate) fn answered(
        &mut self,
        homes: &Homes,
        asked: RegionId,
        (grant, is_lost): (Grant, bool),
        is_by_id: bool,
    ) -> Next {
        self.unasked.retain(|region| *region != asked);
        if is_lost && grant.generation == Grant::PINNED {
            let reason = format!(
                "region {} was given up, and the copy of the namespace has not taken over",
                homes.name_of(grant.region)
            );
            let shard = ShardId(0);
            return Next::Fail(CallError::Unavailable { shard, reason });
        }
        let is_newer = self.lost.is_none_or(|lost| grant.generation > lost.generation);
        // An actor arrives only with the grant of its move, so a call by id follows each one.
        if !is_lost && (is_newer || is_by_id) {
            return Next::Follow(grant);
        }
        if is_newer {
            self.lost = Some(grant);
        }
        if is_lost && !homes.is_given_up(grant.region) {
            self.cut_off = Some(grant);
        }
        if let Some(region) = self.take() {
            return Next::Ask(region);
        }
        if let Some(grant) = self.cut_off.take() {
            return Next::Follow(grant);
        }
        let lost = self.lost.unwrap_or(grant);
        if is_by_id {
            let text = format!(
                "there is no such actor: it was destroyed, or lost with region {}",
                homes.name_of(lost.region)
            );
            return Next::Fail(ActorError::new(group::ACTOR, code::NOT_FOUND, text).into());
        }
        Next::Follow(Grant {
            region: homes.directory(),
            generation: lost.generation + 1,
        })
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::NodeId;

    use super::*;

    const EU: RegionId = RegionId(0);
    const US: RegionId = RegionId(7);
    const ASIA: RegionId = RegionId(2);

    /// `eu` is given up. `us` is older than `asia`.
    fn homes() -> Homes {
        Homes {
            slots: [(US, vec![ShardId(1 << 16)]), (ASIA, vec![ShardId(2 << 16)])].into(),
            nodes: [(NodeId(2), US), (NodeId(3), ASIA)].into(),
            ..Homes::default()
        }
    }

    fn answer(
        sweep: &mut Sweep,
        asked: RegionId,
        (region, generation): (RegionId, u64),
        is_by_id: bool,
    ) -> Next {
        sweep.answered(
            &homes(),
            asked,
            (Grant { region, generation }, region == EU),
            is_by_id,
        )
    }

    #[test]
    fn a_key_of_a_region_that_is_given_up_goes_to_the_oldest_region_after_all_were_asked() {
        let follow = |region, generation| Next::Follow(Grant { region, generation });
        let mut sweep = Sweep::new(homes().living(), Some(ASIA), None);
        assert_eq!(answer(&mut sweep, ASIA, (EU, 4), false), Next::Ask(US));
        // An older grant does not lead back to a region that has passed the key on.
        assert_eq!(answer(&mut sweep, US, (ASIA, 3), false), follow(US, 5));
        assert_eq!(answer(&mut sweep, US, (ASIA, 6), false), follow(ASIA, 6));
    }

    #[test]
    fn an_id_is_unknown_only_after_all_regions_were_asked() {
        let mut sweep = Sweep::new(homes().living(), Some(US), None);
        assert_eq!(sweep.take(), Some(US));
        assert_eq!(answer(&mut sweep, US, (EU, 0), true), Next::Ask(ASIA));
        let Next::Fail(CallError::Failed(error)) = answer(&mut sweep, ASIA, (EU, 0), true) else {
            panic!("there is nobody left to ask");
        };
        assert!(error.is(group::ACTOR, code::NOT_FOUND), "{error}");
    }
}
