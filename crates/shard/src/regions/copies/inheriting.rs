//! Begins and ends the time in which a shard serves a promoted namespace from its copy.
//!
//! Invariant: a mark in the store decides, and an ownership reads it when it begins. So an owner with an older cluster state shows the
//! same records, and the sends, schedules and background work of the copy are loaded as always.
//! Not here: showing the records (`inheritance`), the walk that moves them (`promote`).

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use clinch_types::{ActorId, Homes, SwitchStage, codec};

use super::inheritance::{LostAt, inherited_mark};
use super::state::Copies;
use super::{CopyMark, CopyPart};
use crate::regions::switches::stage_of;
use crate::space::Growth;
use crate::store::keys::{self, copied};
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// The key of the mark that this shard may serve from its copies: they have the keys of all their actors, and no release without that
/// ability can own the shard.
fn ready_mark() -> Vec<u8> {
    keys::discarded(" ready")
}

impl Copies<'_> {
    /// Writes that mark, once the upkeep has restored all keys.
    pub(super) fn mark_ready(&mut self) -> io::Result<()> {
        if self.state.is_marked_ready
            || !self.state.upkeep.has_all_keys
            || !(self.context.has_newest_layout)()
        {
            return Ok(());
        }
        self.state.is_marked_ready = true;
        if self.commit.get(&ready_mark())?.is_none() {
            self.put_ready_mark();
            self.commit.end(ActorId::default());
        }
        Ok(())
    }

    pub(super) fn put_ready_mark(&mut self) {
        self.commit
            .put(ready_mark(), Bytes::from_static(&[codec::FORMAT]));
    }

    /// Marks those of these promoted namespaces that the next ownership can serve from their copies. Returns whether there are any.
    ///
    /// An incomplete copy may have an actor without its key, and the records of an import are not those of an actor yet.
    pub(super) fn begin_inheriting(&mut self, namespaces: &BTreeSet<String>) -> io::Result<bool> {
        if self.commit.get(&ready_mark())?.is_none() {
            return Ok(false);
        }
        for kind in [RecordKind::ImportMark, RecordKind::Imported] {
            let all = Prefix::of(copied(kind.prefix()));
            if !self.commit.scan(all.start(), all.end(), 1)?.is_empty() {
                return Ok(false);
            }
        }
        let mut has_begun = false;
        for name in namespaces {
            let is_incomplete = |mark: &CopyMark| mark.namespaces.contains(name) && !mark.is_whole();
            if self.state.marks.iter().any(is_incomplete) {
                continue;
            }
            let is_switched = stage_of(&self.state.homes, name) == Some(SwitchStage::Clearing);
            let lost_at: LostAt = (!is_switched).then(|| self.context.clock.wall());
            self.commit.put_encoded(
                inherited_mark(name),
                codec::encode(&lost_at),
                "the mark of a promotion",
            );
            self.commit.end(ActorId::default());
            self.begin_again(is_switched);
            has_begun = true;
        }
        Ok(has_begun)
    }

    /// These namespaces have no copied records any more. Returns whether this ownership can go on, because it has served just these.
    pub(super) fn end_inheriting(&mut self, namespaces: &BTreeSet<String>) -> bool {
        let Some(inheritance) = self.state.inheritance.clone() else {
            return false;
        };
        for name in namespaces.iter().filter(|name| inheritance.has(name)) {
            self.commit.delete(inherited_mark(name));
        }
        let goes_on = inheritance.namespaces().eq(namespaces);
        if goes_on {
            inheritance.end();
            self.state.inheritance = None;
        }
        goes_on
    }

    /// Whether a part of a copy could change records that are served. This node may not have heard of the promotion.
    pub(super) fn threatens_inherited(&self, part: &CopyPart, homes: &Homes) -> bool {
        let Some(inheritance) = &self.state.inheritance else {
            return false;
        };
        inheritance.namespaces().any(|name| {
            let left = homes.copies.left.get(name);
            let has_left = left.is_some_and(|left| left.contains(&self.context.region));
            part.mark.namespaces.contains(name) || !(has_left || self.state.removed.has(name))
        })
    }

    /// Deletes the marks of namespaces whose copies are being dropped: they were removed, or promoted elsewhere.
    pub(super) fn forget_dropped(&mut self) {
        let Some(inheritance) = self.state.inheritance.clone() else {
            return;
        };
        for name in inheritance.namespaces() {
            if !self.state.has_copies_of(name) {
                self.commit.delete(inherited_mark(name));
                self.begin_again(false);
            }
        }
    }

    /// Whether the walk over these namespaces waits for disk space. It can if they are served meanwhile.
    pub(super) fn waits_for_room(&self, namespaces: &BTreeSet<String>) -> bool {
        let growth = Growth {
            bytes: 0,
            adds: true,
            may_be_bookkeeping: false,
        };
        // A removal waits for the walk, and makes room.
        let is_served = |name: &String| self.state.inherits(name) && !self.state.removed.has(name);
        // No namespace has this name, so only the disks count.
        namespaces.iter().all(is_served) && self.context.room.admit("", growth).is_err()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn mark_that_copies_may_be_served_keeps_its_key() {
        assert_eq!(super::ready_mark(), b"x ready");
    }
}
