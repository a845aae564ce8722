//! What a search needs of a fold: the records of an actor by their keys, and going on to the next cut.
//!
//! Invariant: after each cut, the fold has the same actors as a new one would.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use bytes::Bytes;

use super::{Fold, Folded, Table};
use crate::SlotSet;
use crate::store::keys::KV_PREFIX;

/// How far a fold has read one shard.
pub struct ShardMark {
    source: u32,
    slots: SlotSet,
    discarded: BTreeSet<Vec<u8>>,
}

impl Fold {
    /// The first records of an actor in a range, of the kind at which it starts. Each key has the id after its letter.
    pub(crate) fn records(
        &self,
        actor: &Folded,
        range: &Range<Vec<u8>>,
        limit: usize,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let divided = range.start.split_at_checked(KV_PREFIX);
        let (start, rest) = divided.ok_or_else(|| io::Error::other("a key names no actor"))?;
        let (prefix, mut found) = (actor.key(&start[..1]), Vec::new());
        let mut next = match self.map.get(&[&prefix[..], rest].concat())? {
            Some(value) => Some((rest.to_vec(), value)),
            None => self.map.next(&prefix, rest)?,
        };
        while let Some((rest, value)) = next {
            let key = [start, &rest[..]].concat();
            if found.len() >= limit || key >= range.end {
                break;
            }
            found.push((Bytes::from(key), Bytes::from(value)));
            next = self.map.next(&prefix, &rest)?;
        }
        Ok(found)
    }

    /// Forgets which actors were found. All shards of a later cut follow.
    pub fn begin_cut(&mut self) -> io::Result<()> {
        let found = Table::Found.key(0, &[]);
        while let Some((place, _)) = self.map.next(&found, &[])? {
            self.map.set(&[&found[..], &place[..]].concat(), None)?;
        }
        self.arrivals.clear();
        Ok(())
    }

    /// Call it before the end of a shard.
    pub fn mark(&self) -> ShardMark {
        ShardMark {
            source: self.source,
            slots: self.slots.clone(),
            discarded: self.discarded.clone(),
        }
    }

    /// Lets the shard that has just begun go on after the writes up to a mark. Returns `false` if it has lost a wanted slot since: then all
    /// its writes must be applied again.
    pub fn resume(&mut self, mark: ShardMark) -> bool {
        let is_same = mark.slots == self.slots;
        if is_same {
            (self.source, self.discarded) = (mark.source, mark.discarded);
        }
        is_same
    }
}
