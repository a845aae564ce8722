//! Actors on their way to another region: what is sent, and how far each move is.
//!
//! Invariant: an actor is in one region. Its old region commits that the actor has left, under a grant that no earlier or later move has.
//! The new region serves it only for a call that brings this grant, or for an answer of the old region.
//! Not here: the steps of a move (`shard::regions`).

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_actor::Error;
use clinch_types::{ActorId, CallReply, Epoch, RegionId, RequestId, ShardId, Slot, Trailing, codec};
use tokio::time::Instant;

use crate::PendingCall;
use crate::calls::epochs::{EpochOffsets, Epochs};
use crate::store::commit::Commit;
use crate::store::keyed;
use crate::store::keys::{self, ActorRecord, DedupRecord, KeyHash};
use crate::store::kinds::{OnMove, RecordKind};
use crate::store::records::Prefix;

/// Maximum size of everything that an actor has, in bytes: it is sent in one message.
pub(crate) const BYTES_MAX: usize = 8 << 20;
/// Maximum number of its records.
pub(crate) const ROWS_MAX: usize = 20_000;
/// Records of idempotency keys that are read at once. Each may have a MiB.
const KEYED_AT_ONCE: usize = 64;
/// How long the old region lists an actor that has left: longer than a list takes to ask all regions.
const LISTED_FOR: Duration = Duration::from_secs(3);

/// The note of a region that an actor is about to leave. After a crash, the next owner ends the move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MoveNote {
    pub(crate) slot: Slot,
    pub(crate) hash: u128,
    /// The generation of the grant under which the actor leaves.
    pub(crate) generation: u64,
}

/// Everything that an actor has. The new region stores it until the actor has left the old one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MovedRecords {
    pub(crate) id: ActorId,
    pub(crate) slot: Slot,
    pub(crate) hash: u128,
    pub(crate) generation: u64,
    /// The last epoch of the actor in the old region.
    pub(crate) epoch: Epoch,
    /// Records of the store, with their keys: those of the actor and of its connections, and floors of sessions.
    pub(crate) rows: Vec<(Vec<u8>, Vec<u8>)>,
    /// The answers to calls of the actor, for retries.
    pub(crate) answers: Vec<(RequestId, DedupRecord)>,
    /// Set once no region has known the actor, so that a promotion does not bring it back.
    pub(crate) is_missing: Trailing<()>,
}

impl MovedRecords {
    pub(crate) fn key(&self) -> KeyHash {
        KeyHash(self.hash)
    }

    /// The namespace of the actor.
    pub(crate) fn namespace(&self) -> Option<String> {
        let (_, record) = self.rows.iter().find(|(key, _)| *key == keys::record(self.id))?;
        Some(codec::decode::<ActorRecord>(record).ok()?.namespace)
    }
}

/// How far a move is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Connections end that cannot move, and one-way sends arrive.
    Settling,
    /// The actor falls asleep.
    Sleeping,
    /// The move is noted in this batch.
    Noting(u64),
    /// The new region gets the records.
    Sending,
}

/// An actor that leaves this region.
pub(crate) struct OutgoingMove {
    pub(crate) to: RegionId,
    pub(crate) step: Step,
    /// Whether its connections are closed instead of moved.
    pub(crate) closes_conns: bool,
    /// Until when the actor must be ready to leave.
    pub(crate) until: Instant,
    pub(crate) note: MoveNote,
    /// Who has asked for the move.
    pub(crate) call: Option<PendingCall>,
}

/// An actor whose records are here, and which may still be in its old region.
#[derive(Debug, Clone, Copy)]
pub(crate) struct IncomingMove {
    pub(crate) generation: u64,
    /// When to ask for it. `None` while a question is under way.
    pub(crate) ask_at: Option<Instant>,
    /// Whether no region knew the actor when this one asked. It was probably destroyed.
    pub(crate) is_missing: bool,
}

/// The moves of a shard in one epoch.
#[derive(Default)]
pub(crate) struct Moves {
    pub(crate) outgoing: BTreeMap<ActorId, OutgoingMove>,
    pub(crate) incoming: BTreeMap<ActorId, IncomingMove>,
    /// Actors that are created here only to take the answers for their idempotency keys to this other region.
    pub(crate) after_creation: BTreeMap<ActorId, RegionId>,
    pub(crate) epoch_offsets: EpochOffsets,
    /// The actors that have just left, oldest first. A list may have asked their new region before they came.
    moved_away: VecDeque<MovedAway>,
}

/// An actor that has just left.
pub(crate) struct MovedAway {
    pub(crate) id: ActorId,
    pub(crate) to: RegionId,
    pub(crate) record: Vec<u8>,
    at: Instant,
}

impl Moves {
    /// Notes that an actor has left with this record.
    pub(crate) fn note_moved_away(&mut self, id: ActorId, to: RegionId, record: Vec<u8>) {
        let at = Instant::now();
        self.moved_away
            .retain(|old| old.id != id && at < old.at + LISTED_FOR);
        self.moved_away.push_back(MovedAway { id, to, record, at });
    }

    /// The actors that have left so lately that lists still have them.
    pub(crate) fn moved_away(&self) -> impl Iterator<Item = &MovedAway> {
        self.moved_away
            .iter()
            .filter(|moved_away| moved_away.at.elapsed() < LISTED_FOR)
    }

    /// Whether an actor must not wake, because its records are under way.
    pub(crate) fn is_under_way(&self, id: ActorId) -> bool {
        let outgoing = self.outgoing.get(&id);
        outgoing.is_some_and(|outgoing| outgoing.step != Step::Settling)
    }

    /// The epochs of the actors, in the ownership with this epoch.
    pub(crate) fn epochs(&self, shard: ShardId, epoch: Epoch) -> Epochs<'_> {
        Epochs {
            shard,
            epoch,
            offsets: &self.epoch_offsets,
        }
    }
}

/// The end of a message to another region.
pub(crate) enum Reported {
    /// The new region has stored the records, or not.
    Received { id: ActorId, result: Result<(), Error> },
    /// Where an incoming actor is.
    Found {
        id: ActorId,
        generation: u64,
        result: Result<CallReply, Error>,
    },
}

/// The stored records of an actor that is about to come.
pub(crate) fn moved_records(commit: &Commit, id: ActorId) -> io::Result<Option<MovedRecords>> {
    let bytes = commit.get(&keys::move_in(id))?;
    bytes
        .map(|bytes| codec::decode(&bytes).map_err(io::Error::other))
        .transpose()
}

/// Deletes the stored records of an actor that was about to come.
pub(crate) fn delete_moved_records(commit: &mut Commit, moved: &MovedRecords) {
    commit.delete(keys::move_in(moved.id));
    let index = keys::move_in_by_key(moved.slot, moved.key());
    // Another actor may have got the key since, and may be incoming as well.
    match commit.get(&index) {
        Ok(Some(id)) if id[..] == moved.id.as_bytes()[..] => commit.delete(index),
        Ok(_) => {}
        Err(error) => commit.unreadable(&error),
    }
}

/// The records that a move sends of a sleeping actor, without those of its connections. The first one names the actor.
/// `at` says where the records are: at their keys, or at those of copies.
/// Some are missing only if the others exceed a limit of a move, even when each page is joined with its patch.
pub(crate) fn rows_at(
    commit: &Commit,
    id: ActorId,
    hash: KeyHash,
    at: fn(&[u8]) -> Vec<u8>,
) -> io::Result<Vec<(Vec<u8>, Vec<u8>)>> {
    let mut rows = Vec::new();
    for kind in RecordKind::all().filter(|kind| kind.on_move() == OnMove::SendOne) {
        let key = at(&keys::single(kind, id, hash));
        if let Some(value) = commit.get(&key)? {
            rows.push((key, value.to_vec()));
        }
    }
    let before = at(&[]).len();
    for kind in RecordKind::all().filter(|kind| kind.on_move() == OnMove::SendAll) {
        let range = Prefix::of(at(&keys::with_id(kind, id, &[])));
        let left = (2 * ROWS_MAX + 1).saturating_sub(rows.len());
        for (key, value) in commit.scan(range.start(), range.end(), left)? {
            if kind == RecordKind::StatePart
                && key.last() != Some(&0)
                && clinch_types::planted!("move-without-patches")
            {
                continue;
            }
            if let Some(schedule) = keys::schedule_in_list(&key[before..], &value)
                && let schedule = at(&schedule)
                && let Some(value) = commit.get(&schedule)?
            {
                rows.push((schedule, value.to_vec()));
            }
            rows.push((key.to_vec(), value.to_vec()));
        }
    }
    let range = Prefix::of(at(&keyed::prefix(id.slot(), hash)));
    let (mut after, mut bytes) = (None::<bytes::Bytes>, 0);
    while bytes <= BYTES_MAX {
        let start = after.as_deref().map_or(range.start(), std::ops::Bound::Excluded);
        let page = commit.scan(start, range.end(), KEYED_AT_ONCE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(last.clone());
        for (key, value) in page {
            bytes += key.len() + value.len();
            rows.push((key.to_vec(), value.to_vec()));
        }
    }
    Ok(rows)
}
