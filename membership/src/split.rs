//! A split: half of the slots of a shard go to a new shard.
//!
//! The new shard exists from the beginning, so that its replicas can get the data, and has no slots. It gets them in one step at
//! the end.
//! Invariant: at most one split is under way, and the slot table does not change before it ends. A shard without slots serves no
//! calls.
//! Not here: copying the data (`node`), choosing the shard to split.

use clinch_types::{ShardId, Slot};

use crate::command::Rejected;
use crate::limits;
use crate::regions::first_of;
use crate::state::{ClusterState, ShardPlacement};

/// The split under way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Split {
    /// The shard that gives slots away.
    pub from: ShardId,
    /// The new shard.
    pub to: ShardId,
}

impl ClusterState {
    /// Whether a shard has slots, and so actors. The new shard of a split has none until the split ends.
    pub fn has_slots(&self, shard: ShardId) -> bool {
        self.table(shard).1.contains(&shard)
    }

    /// The slots of a shard, in their order.
    pub fn slots_in(&self, shard: ShardId) -> impl Iterator<Item = Slot> {
        let slots = (0..Slot::COUNT).map(Slot).zip(self.table(shard).1);
        slots.filter(move |(_, at)| **at == shard).map(|(slot, _)| slot)
    }

    /// The slots that leave a shard when it is split: the upper half of its slots.
    pub fn leaving_slots(&self, shard: ShardId) -> Vec<Slot> {
        let slots: Vec<Slot> = self.slots_in(shard).collect();
        slots[slots.len().div_ceil(2)..].to_vec()
    }

    /// Whether a new group on the desired nodes of this shard could have a majority.
    pub fn can_form_like(&self, at: &ShardPlacement) -> bool {
        let nodes = at.desired.iter().filter_map(|node| self.nodes.get(node));
        nodes.filter(|node| !node.state.is_gone()).count() * 2 > at.desired.len()
    }

    /// The shards that have given slots away which this state still assigns to them. `has_given` knows that from their replicas.
    pub fn split_ahead(&self, has_given: impl Fn(ShardId, Slot) -> bool) -> Vec<ShardId> {
        let is_ahead = |shard: &ShardId| {
            self.leaving_slots(*shard)
                .last()
                .is_some_and(|slot| has_given(*shard, *slot))
        };
        self.shards
            .keys()
            .copied()
            .filter(|shard| self.has_records(*shard))
            .filter(is_ahead)
            .collect()
    }

    /// Records the splits of [`Self::split_ahead`], for a recovery from an older cluster state. Returns their new shards.
    ///
    /// # Errors
    /// When their order is unknown, and so which new shard has which slots.
    pub fn catch_up_with_splits(
        &mut self,
        has_given: impl Fn(ShardId, Slot) -> bool,
    ) -> Result<Vec<ShardId>, Rejected> {
        let mut new = Vec::new();
        loop {
            let ahead = self.split_ahead(&has_given);
            match (self.split, &ahead[..]) {
                (_, []) => return Ok(new),
                // A later split proves its end, too.
                (Some(Split { from, to }), _) => {
                    self.shards.insert(to, self.shards[&from].clone());
                    self.finish_split(to)?;
                    new.push(to);
                }
                (None, [only]) => self.begin_split(*only)?,
                (None, [shard, other, ..]) => {
                    let reason = format!("it is unknown whether shard {other} was split before it");
                    return Err(Rejected::CannotSplit {
                        shard: *shard,
                        reason,
                    });
                }
            }
        }
    }

    /// Adds the new shard, on the nodes of the old one.
    pub(crate) fn begin_split(&mut self, from: ShardId) -> Result<(), Rejected> {
        let refused = |reason: String| Rejected::CannotSplit { shard: from, reason };
        let at = self
            .shards
            .get(&from)
            .ok_or(Rejected::UnknownShard { shard: from })?;
        match self.split {
            Some(split) if split.from == from => return Ok(()),
            Some(split) => {
                let reason = format!("shard {} is being split, and one is split at a time", split.from);
                return Err(refused(reason));
            }
            None => {}
        }
        if at.actual.is_empty() {
            return Err(refused("its replicas have not formed a group yet".to_owned()));
        }
        if !self.can_form_like(at) {
            return Err(refused(
                "most of its nodes were removed: try again when `clinch shards` no longer lists them"
                    .to_owned(),
            ));
        }
        if self.leaving_slots(from).is_empty() {
            return Err(refused("it has only one slot".to_owned()));
        }
        if self.shards.len() >= limits::SHARDS_MAX as usize {
            let reason = format!(
                "there are {} shards already, no more are allowed",
                limits::SHARDS_MAX
            );
            return Err(refused(reason));
        }
        let placement = ShardPlacement {
            desired: at.desired.clone(),
            actual: Vec::new(),
            leader: at.leader,
        };
        let to = ShardId(first_of(from).0 + self.table(from).0.shards);
        self.split = Some(Split { from, to });
        self.table_mut(from).0.shards += 1;
        self.shards.insert(to, placement);
        self.split_offs.insert(to);
        Ok(())
    }

    /// Gives the new shard its slots. The data must be there.
    pub(crate) fn finish_split(&mut self, to: ShardId) -> Result<(), Rejected> {
        if self.has_slots(to) {
            return Ok(());
        }
        let split = self.split.filter(|split| split.to == to);
        let split = split.ok_or(Rejected::UnknownShard { shard: to })?;
        for slot in self.leaving_slots(split.from) {
            self.table_mut(to).1[usize::from(slot.0)] = to;
        }
        self.split = None;
        Ok(())
    }
}
