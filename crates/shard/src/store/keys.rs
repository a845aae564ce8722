//! Keys of a shard's records in the store, and the formats of the main records.
//!
//! Invariant: each key begins with the letter of its [`RecordKind`].
//! Not here: the table of all kinds (`kinds`), reading and writing the store (`provisional`).

use std::io;

use bincode::{Decode, Encode};
use clinch_actor::ScheduleId;
use clinch_types::{ActorId, Epoch, Key, RequestId, SessionId, ShardId, Slot, WallMs, hash_128};
use smallvec::SmallVec;

use super::kinds::RecordKind;

/// The hash of (namespace, actor name, key), under which the directory of a shard has the id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct KeyHash(pub(crate) u128);

impl KeyHash {
    pub(crate) fn of(namespace: &str, name: &str, key: &Key) -> Self {
        let mut parts: SmallVec<&[u8], 6> = SmallVec::from([namespace.as_bytes(), name.as_bytes()]);
        parts.extend(key.components().iter().map(|c| c.as_bytes()));
        Self(hash_128(&parts))
    }
}

pub(crate) fn with_id(kind: RecordKind, id: ActorId, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(17 + rest.len());
    key.push(kind.letter());
    key.extend_from_slice(id.as_bytes());
    key.extend_from_slice(rest);
    key
}

/// The key of a record of which an actor has at most one. `hash` is that of the actor's key.
pub(crate) fn single(kind: RecordKind, id: ActorId, hash: KeyHash) -> Vec<u8> {
    if kind == RecordKind::Directory {
        directory(hash)
    } else {
        with_id(kind, id, &[])
    }
}

pub(crate) fn record(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::Actor, id, &[])
}

pub(crate) fn directory(hash: KeyHash) -> Vec<u8> {
    let mut key = vec![RecordKind::Directory.letter()];
    key.extend_from_slice(&hash.0.to_be_bytes());
    key
}

pub(crate) fn grant(slot: Slot, hash: KeyHash) -> Vec<u8> {
    let mut key = vec![RecordKind::Home.letter()];
    key.extend_from_slice(&slot.0.to_be_bytes());
    key.extend_from_slice(&hash.0.to_be_bytes());
    key
}

pub(crate) fn move_in_by_key(slot: Slot, hash: KeyHash) -> Vec<u8> {
    let mut key = grant(slot, hash);
    key[0] = RecordKind::MoveInByKey.letter();
    key
}

pub(crate) fn move_in(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::MoveIn, id, &[])
}

pub(crate) fn move_out(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::MoveOut, id, &[])
}

pub(crate) fn epoch_offset(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::EpochOffset, id, &[])
}

pub(crate) fn moved_to(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::MovedTo, id, &[])
}

/// Reads the slot of a `Home` or `MoveInByKey` key back.
pub(crate) fn slot_in_key(key: &[u8]) -> Option<Slot> {
    let (slot, _) = key.get(1..)?.split_first_chunk::<2>()?;
    Some(Slot(u16::from_be_bytes(*slot)))
}

pub(crate) fn state(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::State, id, &[])
}

/// Number 0 is the base of a large state, and the others are its sealed patches.
pub(crate) fn state_part(id: ActorId, number: u16) -> Vec<u8> {
    with_id(RecordKind::StatePart, id, &number.to_be_bytes())
}

pub(crate) fn kv(id: ActorId, key: &[u8]) -> Vec<u8> {
    with_id(RecordKind::Kv, id, key)
}

/// Length of the part before the user's KV key.
pub(crate) const KV_PREFIX: usize = 17;

pub(crate) fn kv_bytes(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::KvSize, id, &[])
}

pub(crate) fn schedule_of_actor(id: ActorId, schedule: ScheduleId) -> Vec<u8> {
    with_id(RecordKind::ScheduleIndex, id, &schedule.0.to_be_bytes())
}

/// The prefix of all of an actor's schedules.
pub(crate) fn schedules_of_actor(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::ScheduleIndex, id, &[])
}

pub(crate) fn schedule(due: WallMs, id: ActorId, schedule: ScheduleId) -> Vec<u8> {
    let mut key = Vec::with_capacity(41);
    key.push(RecordKind::Schedule.letter());
    key.extend_from_slice(&due.0.to_be_bytes());
    key.extend_from_slice(id.as_bytes());
    key.extend_from_slice(&schedule.0.to_be_bytes());
    key
}

/// The `Schedule` key of a schedule, from its entry in the list of its actor.
pub(crate) fn schedule_in_list(key: &[u8], due: &[u8]) -> Option<Vec<u8>> {
    let (id, rest) = key
        .strip_prefix(RecordKind::ScheduleIndex.prefix())?
        .split_first_chunk::<16>()?;
    let id = ActorId::from_bytes(*id).ok()?;
    let schedule_id = ScheduleId(u128::from_be_bytes(rest.try_into().ok()?));
    Some(schedule(
        WallMs(u64::from_be_bytes(due.try_into().ok()?)),
        id,
        schedule_id,
    ))
}

/// Parses a `Schedule` key.
pub(crate) fn parse_schedule(key: &[u8]) -> Option<(WallMs, ActorId, ScheduleId)> {
    let rest = key.strip_prefix(RecordKind::Schedule.prefix())?;
    let (due, rest) = rest.split_first_chunk::<8>()?;
    let (id, rest) = rest.split_first_chunk::<16>()?;
    let schedule: [u8; 16] = rest.try_into().ok()?;
    Some((
        WallMs(u64::from_be_bytes(*due)),
        ActorId::from_bytes(*id).ok()?,
        ScheduleId(u128::from_be_bytes(schedule)),
    ))
}

pub(crate) fn dedup(request: RequestId) -> Vec<u8> {
    let mut key = Vec::with_capacity(25);
    key.push(RecordKind::Answer.letter());
    key.extend_from_slice(&request.session.0.to_be_bytes());
    key.extend_from_slice(&request.seq.to_be_bytes());
    key
}

/// The key of a rejection, by the request of the sender.
pub(crate) fn rejection(request: RequestId) -> Vec<u8> {
    let mut key = dedup(request);
    key[0] = RecordKind::Rejection.letter();
    key
}

/// Reads a `Rejection` key back.
pub(crate) fn parse_rejection(key: &[u8]) -> Option<RequestId> {
    parse_request(key.strip_prefix(RecordKind::Rejection.prefix())?)
}

pub(crate) fn given_slots() -> Vec<u8> {
    vec![RecordKind::GivenSlots.letter()]
}

/// The key of the copy of a record.
pub(crate) fn copied(key: &[u8]) -> Vec<u8> {
    let mut copied = Vec::with_capacity(1 + key.len());
    copied.push(RecordKind::Copy.letter());
    copied.extend_from_slice(key);
    copied
}

pub(crate) fn copy_mark(source: ShardId) -> Vec<u8> {
    let mut key = vec![RecordKind::CopyMark.letter()];
    key.extend_from_slice(&source.0.to_be_bytes());
    key
}

/// The source shard in a `CopyMark` key.
pub(crate) fn parse_copy_mark(key: &[u8]) -> Option<ShardId> {
    let source = key.strip_prefix(RecordKind::CopyMark.prefix())?.try_into().ok()?;
    Some(ShardId(u32::from_be_bytes(source)))
}

pub(crate) fn promoted(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::Promoted, id, &[])
}

pub(crate) fn discarded(namespace: &str) -> Vec<u8> {
    [RecordKind::DiscardMark.prefix(), namespace.as_bytes()].concat()
}

pub(crate) fn purge_mark(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::PurgeMark, id, &[])
}

/// `turn` is the hash that identifies the turn, `epoch` is that of the owner that crashed.
pub(crate) fn crash(turn: u128, epoch: Epoch) -> Vec<u8> {
    let mut key = vec![RecordKind::Crash.letter()];
    key.extend_from_slice(&turn.to_be_bytes());
    key.extend_from_slice(&epoch.0.to_be_bytes());
    key
}

/// Parses a `Crash` key.
pub(crate) fn parse_crash(key: &[u8]) -> Option<(u128, Epoch)> {
    let (turn, epoch) = key
        .strip_prefix(RecordKind::Crash.prefix())?
        .split_first_chunk::<16>()?;
    let epoch = u64::from_be_bytes(epoch.try_into().ok()?);
    Some((u128::from_be_bytes(*turn), Epoch(epoch)))
}

/// Parses an `Answer` key.
pub(crate) fn parse_dedup(key: &[u8]) -> Option<RequestId> {
    parse_request(key.strip_prefix(RecordKind::Answer.prefix())?)
}

fn parse_request(rest: &[u8]) -> Option<RequestId> {
    let (session, seq) = rest.split_first_chunk::<16>()?;
    Some(RequestId {
        session: SessionId(u128::from_be_bytes(*session)),
        seq: u64::from_be_bytes(seq.try_into().ok()?),
    })
}

/// The actor in a key that has nothing else after its letter.
pub(crate) fn parse_actor(key: &[u8]) -> io::Result<ActorId> {
    let id: [u8; 16] = key[1..].try_into().map_err(io::Error::other)?;
    ActorId::from_bytes(id).map_err(io::Error::other)
}

/// The smallest key above all keys with this prefix.
pub(crate) fn end_of(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return end;
        }
    }
    // Only a prefix of nothing but 0xff has no such key. The keys of a shard begin with a letter.
    vec![u8::MAX]
}

/// The facts about an actor that never change.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ActorRecord {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) key: Key,
    pub(crate) created: WallMs,
}

/// The first answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct DedupRecord {
    /// When it was written, by the wall clock of the owner.
    pub(crate) at: WallMs,
    /// Whether it is kept for the long window.
    pub(crate) long: bool,
    pub(crate) reply: clinch_types::CallReply,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::RegionId;

    #[test]
    fn keys_read_back() {
        let id = ActorId::new(RegionId(0), Slot(3), 9);
        let (due, schedule_id) = (WallMs(77), ScheduleId(5));
        assert_eq!(
            parse_schedule(&schedule(due, id, schedule_id)),
            Some((due, id, schedule_id))
        );
        let request = RequestId {
            session: SessionId(1 << 100),
            seq: 4,
        };
        assert_eq!(parse_dedup(&dedup(request)), Some(request));
    }

    #[test]
    fn schedules_sort_by_time_and_prefixes_end_after_their_keys() {
        let id = ActorId::new(RegionId(0), Slot(3), 9);
        assert!(schedule(WallMs(255), id, ScheduleId(9)) < schedule(WallMs(256), id, ScheduleId(1)));
        let prefix = schedules_of_actor(id);
        assert!(schedule_of_actor(id, ScheduleId(u128::MAX)) < end_of(&prefix));
        assert_eq!(end_of(&[1, 255, 255]), [2]);
    }
}
