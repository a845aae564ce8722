//! Relays: all connections of one gateway to one actor get their items through one poll, which has each item once.
//!
//! A gateway begins and changes a relay with [`CallOp::Relay`](crate::CallOp::Relay), and polls it like a connection, with the epoch
//! of that answer. Each item of such a poll is a binary message that holds a [`Relayed`]. They are numbered from 1.
//! A relay is only in the memory of its owner. When it has ended, the gateway begins another one.

use std::ops::RangeInclusive;

use bincode::{Decode, Encode};

use crate::{ConnId, ConnItem, Epoch};

/// A change of the members of a relay. A gateway has one under way at a time, and may repeat it.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    /// The relay and the epoch of its owner. `None` begins one.
    pub relay: Option<(ConnId, Epoch)>,
    /// The new members. Their numbers ascend, also from change to change.
    pub joined: Vec<Member>,
    /// The numbers of the members that the gateway has forgotten.
    pub left: Vec<u64>,
}

/// A connection that joins a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Member {
    /// Its number in the relay.
    pub number: u64,
    /// The connection.
    pub conn: ConnId,
    /// The gateway has received all its items up to this version.
    pub seen: u64,
    /// The epoch of the owner that it has last heard from.
    pub epoch: Epoch,
}

/// The answer to a [`Change`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Changed {
    /// The id with which the relay is polled.
    pub relay: ConnId,
    /// The numbers of the new members whose connections have ended.
    pub ended: Vec<u64>,
}

/// An item for some members.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Relayed {
    /// The actor's version after the turn of the item.
    pub version: u64,
    /// The item.
    pub item: ConnItem,
    /// The members that get it.
    pub to: Recipients,
    /// Whether all turns so far are complete. A gateway passes on all items of a turn or none.
    pub completes: bool,
}

/// Ranges of numbers: for each its distance from the end of the one before, and that from its own end. A number that occurs twice gets
/// the item twice.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Recipients(Vec<(u64, u64)>);

impl Recipients {
    /// `is_unused` says whether no number in a range belongs to anybody, so that it may be included.
    pub fn new(mut numbers: Vec<u64>, is_unused: impl Fn(RangeInclusive<u64>) -> bool) -> Self {
        numbers.sort_unstable();
        let (mut ranges, mut last) = (Vec::<(u64, u64)>::new(), 0);
        for number in numbers {
            let step = number - last;
            match ranges.last_mut() {
                Some((_, len)) if step == 1 || step > 1 && is_unused(last + 1..=number - 1) => *len += step,
                _ => ranges.push((step, 0)),
            }
            last = number;
        }
        Self(ranges)
    }

    /// The ranges, in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        self.0.iter().scan(0_u64, |last, (step, len)| {
            let first = last.checked_add(*step)?;
            *last = first.checked_add(*len)?;
            Some(first..=*last)
        })
    }
}
