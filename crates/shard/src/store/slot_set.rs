//! A set of slots, and the records that belong to it.
//!
//! Not here: the slots that a shard has given away (`split::slots`).

use bincode::{Decode, Encode};
use clinch_types::{Slot, Target};

use super::owners::slot_of;

/// A set of slots.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SlotSet([u64; Slot::COUNT as usize / 64]);

impl SlotSet {
    /// Whether the slot is in the set.
    pub fn contains(&self, slot: Slot) -> bool {
        let word = self.0.get(usize::from(slot.0 / 64));
        word.is_some_and(|word| word & (1 << (slot.0 % 64)) != 0)
    }

    /// Whether the slot of an actor is in the set. Most sets are empty, and then no key is hashed.
    pub fn has_target(&self, target: &Target) -> bool {
        self.0.iter().fold(0, |all, word| all | word) != 0 && self.contains(target.slot())
    }

    /// Whether a record belongs to an actor in one of these slots.
    pub fn has(&self, key: &[u8], value: &[u8]) -> bool {
        slot_of(key, value).is_some_and(|slot| self.contains(slot))
    }

    /// Whether the set has all slots of the other one.
    pub fn includes(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(mine, other)| mine & other == *other)
    }

    /// Adds all slots of the other set.
    pub fn unite(&mut self, other: &Self) {
        for (mine, other) in self.0.iter_mut().zip(&other.0) {
            *mine |= other;
        }
    }

    /// The slots that both sets have.
    pub fn common(&self, other: &Self) -> Self {
        let mut common = self.clone();
        for (mine, other) in common.0.iter_mut().zip(&other.0) {
            *mine &= other;
        }
        common
    }

    /// Whether the set has no slot.
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }
}

impl Extend<Slot> for SlotSet {
    fn extend<T: IntoIterator<Item = Slot>>(&mut self, slots: T) {
        for slot in slots {
            if let Some(word) = self.0.get_mut(usize::from(slot.0 / 64)) {
                *word |= 1 << (slot.0 % 64);
            }
        }
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<T: IntoIterator<Item = Slot>>(slots: T) -> Self {
        let mut set = Self::default();
        set.extend(slots);
        set
    }
}
