//! The way around an unreachable region: a call by key asks the other regions whether one of them has the actor.
//!
//! Invariant: they are asked without a grant, so none creates a key that it has no right to. If none knows more, the call returns to the
//! unreachable region.
//! Not here: sending the call (`homes`), regions that are given up, and calls by id (`sweep`).

use clinch_types::{Grant, Homes, RegionId, planted};

/// A region to ask.
#[derive(Debug, Clone, Copy)]
pub(super) struct Stop {
    pub(super) region: RegionId,
    /// The grant or the hint that names it.
    pub(super) named_by: Option<Grant>,
    /// The generation of the grant that the call brings.
    pub(super) brought: Option<u64>,
}

/// What one call knows about the regions that it could ask.
pub(super) struct Detour {
    here: Option<RegionId>,
    asked: Vec<RegionId>,
    /// The unreachable region, while the others are asked.
    blocked: Option<Stop>,
}

impl Detour {
    /// For a caller in region `here`. `None` if there is no region besides that and an unreachable one.
    pub(super) fn new(homes: &Homes, here: Option<RegionId>) -> Option<Self> {
        let has_others = homes.slots.len() > usize::from(here.is_some());
        (has_others && !planted!("region-no-detour")).then(|| Self {
            here,
            asked: Vec::new(),
            blocked: None,
        })
    }

    pub(super) fn has_begun(&self) -> bool {
        self.blocked.is_some()
    }

    /// Whether the call asks other regions before it waits for this one.
    pub(super) fn avoids(&self, region: RegionId) -> bool {
        self.has_begun() || self.here != Some(region)
    }

    /// A region has answered with a grant. Returns whether the call follows it.
    pub(super) fn follows(&mut self, asked: RegionId, grant: Grant) -> bool {
        self.asked.push(asked);
        self.blocked
            .take_if(|blocked| grant.generation > blocked.named_by.map_or(0, |old| old.generation));
        !self.has_begun()
    }

    /// A region is unreachable, and has not executed the call.
    pub(super) fn missed(&mut self, stop: Stop) {
        self.asked.push(stop.region);
        self.blocked.get_or_insert(stop);
    }

    /// The first of these regions that was not asked. After the last one, the detour ends at the unreachable region.
    pub(super) fn next(&mut self, mut reachable: impl Iterator<Item = RegionId>) -> Option<Stop> {
        match reachable.find(|region| !self.asked.contains(region)) {
            Some(region) => Some(Stop {
                region,
                named_by: None,
                brought: None,
            }),
            None => self.blocked.take(),
        }
    }
}
