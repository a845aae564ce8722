//! The region of a new actor, as a program writes it.

use clinch_types::RegionId;

use super::turn::Effect;
use crate::{Ctx, Result};

/// A region: its name, as in `.in_region("eu")`, or its number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Region {
    /// The name that `clinch regions add` has given it.
    Name(String),
    /// The number in the settings of its nodes.
    Number(RegionId),
}

impl From<RegionId> for Region {
    fn from(number: RegionId) -> Self {
        Self::Number(number)
    }
}

impl From<&str> for Region {
    fn from(name: &str) -> Self {
        Self::Name(name.to_owned())
    }
}

impl From<String> for Region {
    fn from(name: String) -> Self {
        Self::Name(name)
    }
}

impl<A> Ctx<A> {
    /// Moves the actor to another region after this turn, as `"us"`. It takes along all that it has. Calls wait meanwhile, and
    /// connections stay open. If it cannot move, it stays, and the log of the node says why. In a cluster with one region nothing
    /// happens.
    ///
    /// # Errors
    /// When the cluster has no region with this name.
    pub fn move_to(&self, region: impl Into<Region>) -> Result<()> {
        let number = match region.into() {
            Region::Name(name) => self.turn().host.caller().region(&name)?,
            Region::Number(number) => Some(number),
        };
        number.map_or(Ok(()), |region| self.turn().record(Effect::Move(region)))
    }
}
