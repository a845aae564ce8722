//! The feed: a search that does not end. The log of a shard only says which actors have changed, and their present states are read.
//!
//! Invariant: all of it is pure, and no node keeps anything of a consumer.
//!
//! - `place`: the order of the actors;
//! - `part`: how far a consumer is in the slots of one shard, and the messages about that;
//! - `step`: what the owner of a shard does for a part;
//! - `round`: the cursor, and the page that the steps of all parts give.
//!
//! Not here: reading the log and the actors (`clinch-shard`), asking the owners (`clinch-client`).

mod part;
mod place;
mod round;
mod step;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::part::{Answer, Mark, Part, Position, Reply, Request, Share, Task};
pub use self::place::{Place, Span, Spot};
pub use self::round::{Cursor, Outcome, Pace, Round, Subject, other_cluster};
pub use self::step::{Entry, Event, Look, Records, Source, step};
use crate::ShardId;

/// The next changes of a feed. `A` is an actor, as a search shows it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FeedPage<A> {
    /// Apply them in this order.
    pub changes: Vec<Change<A>>,
    /// Where the feed goes on. Store it together with the changes.
    pub cursor: String,
    /// Whether the pages so far have every durable write that was acknowledged before this one was asked for.
    pub current: bool,
    /// The shards whose changes must wait.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unavailable: Vec<UnavailableShard>,
}

/// A change of a table that has at most one actor in each place.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(tag = "op", rename_all = "snake_case")]
#[expect(missing_docs, reason = "each case describes its fields")]
pub enum Change<A> {
    /// Replaces what is in a place by one committed state of an actor, or by why it is unreadable.
    Put {
        place: Place,
        version: u64,
        #[serde(flatten)]
        actor: A,
    },
    /// Deletes what is in these places, and in all between them.
    Clear { first: Place, last: Place },
}

impl<A> Change<A> {
    fn put(place: Place, version: u64, actor: A) -> Self {
        Self::Put {
            place,
            version,
            actor,
        }
    }
}

/// A shard that has not answered for a page.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct UnavailableShard {
    /// The shard.
    pub shard: ShardId,
    /// Why, for people.
    pub reason: String,
}

impl<A> FeedPage<A> {
    /// The same page with another form of its actors.
    pub fn try_map<B, E>(self, convert: impl Fn(A) -> Result<B, E>) -> Result<FeedPage<B>, E> {
        let changes = self.changes.into_iter().map(|change| match change {
            Change::Put {
                place,
                version,
                actor,
            } => convert(actor).map(|actor| Change::put(place, version, actor)),
            Change::Clear { first, last } => Ok(Change::Clear { first, last }),
        });
        Ok(FeedPage {
            changes: changes.collect::<Result<_, E>>()?,
            cursor: self.cursor,
            current: self.current,
            unavailable: self.unavailable,
        })
    }
}
