//! Refuses turns that add data while the disks are full, or their namespace is at its limit.
//!
//! Invariant: a turn that adds nothing is never refused, so data can always be read and deleted.
//! Not here: how much room there is (`clinch`, `health`).

mod usage;

use std::io;

use clinch_actor::{ActorMeta, Effects, Error, Origin, QueueOp, ScheduleOp, Turn};
use clinch_types::{ActorId, hosted};

pub use self::usage::UsageCount;
use crate::durable::pages::Head;
use crate::store::commit::Commit;
use crate::store::keys;

/// About the size of the records that every actor has.
const ACTOR_BYTES: i64 = 128;
const PAGE_BYTES: i64 = 4096;
/// RivetKit stores up to about this much when it wakes an actor or accepts a connection.
const BOOKKEEPING_MAX: i64 = 16 << 10;
/// The first byte of the keys under which RivetKit up to 2.2.1 stores the entries of `c.kv`. Later versions keep them in SQL.
const USER_KV: u8 = 4;
/// How the keys of a TypeScript actor's pages begin, and those of their patches.
const HOSTED_PAGE: &[u8] = b"\xffp";
const HOSTED_PATCH: &[u8] = b"\xffc";

/// Decides whether a shard may store more.
pub trait Room: Send + Sync {
    /// Whether [`Room::admit`] must be asked. Called for each turn.
    fn is_limited(&self, namespace: &str) -> bool;

    /// Counts the growth of a turn.
    ///
    /// # Errors
    /// `storage.full` or `namespace.full` if it adds data, and there is no room.
    fn admit(&self, namespace: &str, growth: Growth) -> Result<(), Error>;
}

/// What a turn adds to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Growth {
    /// The change of the state, the KV entries and the database, in bytes.
    pub bytes: i64,
    /// Whether it adds data: such bytes, or sends, schedules or messages without deleting anything.
    pub adds: bool,
    /// Whether it may be what a TypeScript actor writes in order to be read.
    pub may_be_bookkeeping: bool,
}

impl Growth {
    /// Adds data that are counted later.
    const UNCOUNTED: Self = Self {
        bytes: 0,
        adds: true,
        may_be_bookkeeping: false,
    };

    /// The growth of a turn whose state has grown by `bytes`, and whose KV store would have `kv_total`.
    pub(crate) fn of_turn(
        commit: &Commit,
        turn: &Turn,
        mut bytes: i64,
        effects: &Effects,
        kv_total: Option<u64>,
    ) -> io::Result<Self> {
        let id = turn.actor.id;
        if turn.origin == Origin::Create {
            bytes += ACTOR_BYTES;
        }
        if let Some(total) = kv_total {
            bytes += total as i64 - commit.kv_bytes(id)? as i64;
        }
        if let Some(pages) = &effects.pages {
            bytes += (i64::from(pages.count) - i64::from(page_count(commit, id)?)) * PAGE_BYTES;
        }
        let adds_work = !effects.sends.is_empty()
            || effects.queue.iter().any(|op| matches!(op, QueueOp::Push { .. }))
            || effects
                .schedules
                .iter()
                .any(|op| matches!(op, ScheduleOp::Put(_)));
        // An actor must wake to be read, and the hooks at its end cannot be repeated.
        let is_exempt = turn.origin == Origin::Hook || effects.destroy;
        let name = &*turn.actor.name;
        let may_be_bookkeeping = name.starts_with(hosted::PREFIX)
            && bytes <= BOOKKEEPING_MAX
            && (turn.origin != Origin::Create || hosted::is_built_in(name));
        let is_exempt = is_exempt || may_be_bookkeeping && only_rewrites(commit, id, effects)?;
        Ok(Self {
            bytes,
            adds: !is_exempt && (bytes > 0 || bytes == 0 && adds_work),
            may_be_bookkeeping,
        })
    }
}

/// Whether a turn puts only small values, and only under RivetKit's own keys that exist. The SQL pages of a TypeScript actor are
/// compressed KV entries, so they may grow when it wakes or deletes a row. A patch counts as a rewrite of its page.
fn only_rewrites(commit: &Commit, id: ActorId, effects: &Effects) -> io::Result<bool> {
    for (key, value) in &effects.kv {
        let page = key
            .strip_prefix(HOSTED_PATCH)
            .map(|number| [HOSTED_PAGE, number].concat());
        if let Some(value) = value
            && (value.len() as i64 > 2 * PAGE_BYTES
                || key.first() == Some(&USER_KV)
                || commit.get(&keys::kv(id, page.as_ref().unwrap_or(key)))?.is_none())
        {
            return Ok(false);
        }
    }
    Ok(true)
}

fn page_count(commit: &Commit, id: ActorId) -> io::Result<u32> {
    Ok(Head::read(commit.store(), id)?.shown().count)
}

/// Admits a message from outside the actor.
pub(crate) fn admit_message(room: &dyn Room, actor: &ActorMeta) -> Result<(), Error> {
    room.admit(&actor.namespace, Growth::UNCOUNTED)
}

/// Admits pages that a large turn stores before its end. `last` is the highest of their numbers.
pub(crate) fn admit_pages(
    room: &dyn Room,
    commit: &Commit,
    turn: &Turn,
    last: Option<u32>,
) -> Result<(), Error> {
    let actor = &turn.actor;
    if !room.is_limited(&actor.namespace)
        || last <= Some(page_count(commit, actor.id).map_err(Error::internal)?)
    {
        return Ok(());
    }
    room.admit(&actor.namespace, Growth::UNCOUNTED)
}
