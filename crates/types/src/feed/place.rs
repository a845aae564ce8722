//! The order of the actors in a feed: by region, then by slot, then by id. It is that of a search.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::{ActorId, RegionId, Slot};

/// The random bits of an id, and those after the first 16.
const RANDOM: u128 = (1 << 96) - 1;
const HIDDEN: u128 = RANDOM >> 16;

/// The place of an actor within its region: its id, with the slot in front.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
pub struct Spot(pub(super) u128);

impl Spot {
    /// That of an actor.
    pub fn of(id: ActorId) -> Self {
        let random = u128::from_be_bytes(*id.as_bytes()) & RANDOM;
        Self((u128::from(id.slot().0) << 112) | (u128::from(id.region().0) << 96) | random)
    }

    /// The one after it.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The id of its actor.
    pub fn id(self) -> ActorId {
        ActorId::new(
            RegionId((self.0 >> 96) as u16),
            Slot((self.0 >> 112) as u16),
            self.0,
        )
    }
}

/// The spots from one to another, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the two ends")]
pub struct Span {
    pub first: Spot,
    pub last: Spot,
}

impl Span {
    pub(super) fn only(spot: Spot) -> Self {
        let (first, last) = (spot, spot);
        Self { first, last }
    }

    /// The tiny span that shares the first 16 random bits with a spot. It does not give the id away.
    pub(super) fn around(spot: Spot) -> Self {
        let (first, last) = (Spot(spot.0 & !HIDDEN), Spot(spot.0 | HIDDEN));
        Self { first, last }
    }

    /// The spots of at least one slot.
    pub fn of_slots(slots: &Range<u16>) -> Self {
        let start = |slot: u16| u128::from(slot) << 112;
        let (first, last) = (Spot(start(slots.start)), Spot(start(slots.end).saturating_sub(1)));
        Self { first, last }
    }

    /// The spots that both have.
    pub fn common(self, other: Self) -> Option<Self> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then_some(Self { first, last })
    }
}

/// The key of an actor in the table of a consumer: 36 hexadecimal digits.
pub type Place = String;

pub(super) fn place(region: RegionId, spot: Spot) -> Place {
    format!("{:04x}{:032x}", region.0, spot.0)
}
