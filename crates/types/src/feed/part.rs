//! How far a consumer is in the slots of one shard, and the messages about that.
//!
//! Invariant: each actor of a part is as the consumer has it, or is named by the log after the position, or is in the walk.
//! A shard never gives its first slot away, so that slot names its log.

use std::ops::Range;

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::place::{Span, Spot};
use crate::find::Query;
use crate::{ClusterId, RegionId, ShardId, Slot};

/// The part of a cursor for some slots that one shard has.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Part {
    /// The region of that shard.
    pub region: RegionId,
    pub(super) slots: Range<u16>,
    /// `None` if no log tells what the consumer lacks. The walk then has all slots.
    pub(super) position: Option<Position>,
    /// For each shard, the last entry that an answer may have shown. There are several only after a split.
    pub(super) seen: Vec<Mark>,
    /// What is left of the walk, in its order.
    pub(super) walk: Vec<Span>,
    /// Whether its last step has failed.
    pub(super) is_away: bool,
}

/// Up to where the ids of a log are delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
pub struct Position {
    /// The first slot of the shard with that log.
    pub(super) log: u16,
    /// The last entry that is done.
    pub(super) after: u64,
    /// The events of the next entry that are done. One entry may fill many pages.
    pub(super) skip: u32,
    /// The epoch in the first record of a new shard, until it is found. The entries before are only the copy of a split.
    pub(super) awaits: Option<u64>,
}

/// Identifies an entry, also if a recovery has given its index to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names are those of Raft")]
pub struct Mark {
    pub shard: ShardId,
    pub index: u64,
    pub term: u64,
    /// A hash of its writes. `None` if it is the last purged entry.
    pub digest: Option<u32>,
}

impl Part {
    pub(super) fn new(region: RegionId) -> Self {
        let slots = 0..Slot::COUNT;
        Self {
            region,
            position: None,
            seen: Vec::new(),
            walk: vec![Span::of_slots(&slots)],
            is_away: false,
            slots,
        }
    }

    /// The slot whose owner does a task.
    pub fn slot_for(&self, task: &Task) -> Slot {
        Slot(match task {
            Task::Probe | Task::List => self.position.map_or(self.slots.start, |position| position.log),
            Task::Step | Task::Read(_) => self.slots.start,
        })
    }

    /// What its next step begins with.
    pub fn task(&self) -> Task {
        match self.position {
            _ if self.is_away => Task::Probe,
            Some(position) if position.log != self.slots.start => Task::List,
            _ => Task::Step,
        }
    }

    /// Whether it has a walk under way.
    pub fn is_walking(&self) -> bool {
        !self.walk.is_empty()
    }

    /// Reads all its actors again. A walk under way goes on for a full circle, so that repeated gaps starve no actor.
    pub(super) fn walk_again(&mut self) {
        let all = Span::of_slots(&self.slots);
        let at = self.walk.first().map_or(all.first, |span| span.first);
        self.walk = vec![Span { first: at, ..all }];
        if at > all.first {
            let last = Spot(at.0 - 1);
            self.walk.push(Span { last, ..all });
        }
    }

    /// The same for those of its slots that are in a range.
    pub(super) fn within(&self, range: &Range<u16>) -> Option<Self> {
        let slots = self.slots.start.max(range.start)..self.slots.end.min(range.end);
        let all = (!slots.is_empty()).then(|| Span::of_slots(&slots))?;
        Some(Self {
            slots,
            walk: self.walk.iter().filter_map(|span| span.common(all)).collect(),
            ..self.clone()
        })
    }

    /// Whether its numbers are in their ranges.
    pub(super) fn is_sound(&self) -> bool {
        let all = Span::of_slots(&self.slots);
        !self.slots.is_empty()
            && self.position.is_none_or(|at| at.log <= self.slots.start)
            && self.walk.len() <= 2
            && self.walk.iter().all(|span| span.common(all) == Some(*span))
    }
}

/// What an owner does for a part.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Task {
    /// Only answers. So the other parts need not wait long for a shard that is away.
    Probe,
    /// Reads its log, the actors that it names, and the next ones of the walk.
    Step,
    /// Only reads its log, because a split has given the slots away.
    List,
    /// Reads the actors of [`Answer::listed`].
    Read(Vec<(Span, Position)>),
}

/// The size at which an answer is full.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Share {
    pub(super) changes: u32,
    pub(super) bytes: u32,
}

/// The request of [`CallOp::Changes`](crate::CallOp::Changes), which gets a [`Reply`].
#[derive(Debug, Clone, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types describe the other fields")]
pub struct Request {
    /// The cluster of the cursor.
    pub cluster: ClusterId,
    /// The shard that has all slots of the part, as far as the caller knows.
    pub shard: ShardId,
    pub query: Query,
    pub part: Part,
    pub task: Task,
    pub share: Share,
}

/// What an owner replies.
#[derive(Debug, Serialize, Deserialize)]
pub struct Reply<A> {
    /// `None` if its shard does not have all slots of the part.
    pub answer: Option<Answer<A>>,
    /// The regions of the namespace, as its node knows them.
    pub regions: Vec<RegionId>,
}

/// The result of a task.
#[derive(Debug, Serialize, Deserialize)]
pub struct Answer<A> {
    /// How far the consumer is afterwards.
    pub part: Part,
    /// After [`Task::List`]: what must be read, each with the position before it. Unless it is empty, [`Task::Read`] must follow.
    pub listed: Vec<(Span, Position)>,
    pub(super) edits: Vec<Edit<A>>,
    /// The size of the actors in the edits.
    pub(super) bytes: u32,
    /// Whether the part has everything that was committed before the task began.
    pub(super) is_current: bool,
}

/// A change within a region. An actor has its version.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Edit<A> {
    Put(Spot, u64, A),
    Clear(Span),
}
