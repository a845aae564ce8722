//! The slots that splits have given to other shards, and the records that go with them.
//!
//! Invariant: from the commit of the record on, no owner of this shard serves these slots, nor sees what is left of their actors.
//! Not here: copying the records to the other shard (`clinch`), deleting them here (`splitting`).

use std::io;

use bincode::{Decode, Encode};
use clinch_storage::{GroupId, GroupReader, Storage};
use clinch_types::codec::CodecError;
use clinch_types::{Epoch, codec, planted};

use crate::store::keys::{self, DedupRecord};
use crate::store::kinds::{OnSplit, RecordKind};
use crate::store::slot_set::SlotSet;

/// The slots that have left the shard.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Given {
    pub(crate) slots: SlotSet,
    /// Whether all records of their actors are deleted here.
    pub(crate) is_cleared: bool,
    /// The epoch of this shard minus the term of its group. With it, the epochs of an actor grow with each split.
    pub(crate) epoch_offset: u64,
}

impl Given {
    pub(crate) fn load(reader: &GroupReader) -> io::Result<Self> {
        match reader.get(&keys::given_slots())? {
            Some(bytes) => codec::decode(&bytes).map_err(io::Error::other),
            None => Ok(Self::default()),
        }
    }

    /// The slots whose records are still here, and must not be seen.
    pub(crate) fn hidden(&self) -> SlotSet {
        if self.is_cleared {
            SlotSet::default()
        } else {
            self.slots.clone()
        }
    }
}

/// The record with which the new shard of a split begins. `epoch` is that of the owner that gives its actors away.
///
/// # Errors
/// Never for a valid epoch.
pub fn first_record(epoch: Epoch) -> Result<(Vec<u8>, Vec<u8>), CodecError> {
    let given = Given {
        epoch_offset: epoch.0,
        ..Given::default()
    };
    Ok((keys::given_slots(), codec::encode(&given)?))
}

/// The slots that have left a shard, as committed.
///
/// # Errors
/// When the store cannot be read.
pub fn given_slots(reader: &GroupReader) -> io::Result<SlotSet> {
    Given::load(reader).map(|given| given.slots)
}

/// The same at the end of the log here. `None` without a whole replica or without the record, which the new shard of a split gets after
/// its copy.
///
/// # Errors
/// When the store cannot be read.
pub fn last_given_slots(storage: &Storage, group: GroupId) -> io::Result<Option<SlotSet>> {
    if storage.last_whole_entry(group).is_none() {
        return Ok(None);
    }
    let record = storage.last_value(group, &keys::given_slots())?;
    // A restore keeps its progress under this key.
    Ok(record.map(|bytes| codec::decode::<Given>(&bytes).unwrap_or_default().slots))
}

/// Whether the new shard of a split needs a record, when it gets these slots.
pub fn goes_along(slots: &SlotSet, key: &[u8], value: &[u8]) -> bool {
    match RecordKind::of(key).map_or(OnSplit::FollowSlot, RecordKind::on_split) {
        OnSplit::FollowSlot => slots.has(key, value),
        OnSplit::ShareAnswers if planted!("split-no-dedup") => false,
        OnSplit::ShareAnswers if keys::parse_dedup(key).is_some_and(|request| request.seq > 0) => {
            let record = codec::decode::<DedupRecord>(value);
            record.map_or(true, |record| slots.contains(record.reply.meta.actor.slot()))
        }
        OnSplit::ShareAnswers | OnSplit::Share => true,
        OnSplit::Keep => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::records;
    use clinch_actor::ScheduleId;
    use clinch_types::{
        ActorId, CallMeta, CallReply, RegionId, RequestId, SessionId, ShardId, Slot, Version, WallMs,
    };

    fn actor(slot: u16) -> ActorId {
        ActorId::new(RegionId(0), Slot(slot), 9)
    }

    #[test]
    fn set_of_slots_keeps_its_bytes() {
        let set: SlotSet = [Slot(0), Slot(63), Slot(1023)].into_iter().collect();
        assert!(set.contains(Slot(63)) && !set.contains(Slot(64)) && !set.contains(Slot(9999)));
        assert!(set.includes(&[Slot(0)].into_iter().collect()));
        assert!(!set.includes(&[Slot(0), Slot(1)].into_iter().collect()));
        let given = Given {
            slots: [Slot(0), Slot(9)].into_iter().collect(),
            is_cleared: true,
            epoch_offset: 5,
        };
        let bytes = codec::encode(&given).unwrap();
        assert_eq!(bytes[..5], [1, 251, 1, 2, 0], "format, then the slots");
        assert_eq!(codec::decode::<Given>(&bytes), Ok(given));
    }

    #[test]
    fn split_gives_each_record_of_an_actor_to_the_shard_with_its_slot() {
        let slots: SlotSet = [Slot(7)].into_iter().collect();
        let goes = |key: Vec<u8>, value: &[u8]| goes_along(&slots, &key, value);
        for (slot, expected) in [(7, true), (8, false)] {
            let id = actor(slot);
            for key in [
                keys::record(id),
                keys::state(id),
                keys::kv(id, b"x"),
                keys::kv_bytes(id),
                keys::schedule_of_actor(id, ScheduleId(1)),
                keys::schedule(WallMs(5), id, ScheduleId(1)),
                keys::purge_mark(id),
                keys::move_in(id),
                keys::move_out(id),
                keys::moved_to(id),
                keys::epoch_offset(id),
                keys::promoted(id),
                records::history(id, ScheduleId(1), 1),
                records::queue_of(id, "q"),
                records::send(id, 1),
                records::awake_mark(id),
            ] {
                assert_eq!(goes(key.clone(), b""), expected, "{}", char::from(key[0]));
            }
            let directory = keys::directory(keys::KeyHash(3));
            assert_eq!(goes(directory, id.as_bytes()), expected);
            assert_eq!(goes(keys::grant(Slot(slot), keys::KeyHash(3)), b""), expected);
            assert_eq!(
                goes(keys::move_in_by_key(Slot(slot), keys::KeyHash(3)), b""),
                expected
            );
            let answer = DedupRecord {
                at: WallMs(1),
                long: false,
                reply: CallReply {
                    meta: CallMeta {
                        actor: id,
                        shard: ShardId(0),
                        epoch: Epoch(1),
                        version: Version(1),
                        created: false,
                    },
                    output: vec![],
                },
            };
            let request = |seq| RequestId {
                session: SessionId(4),
                seq,
            };
            let answer = codec::encode(&answer).unwrap();
            assert_eq!(goes(keys::dedup(request(1)), &answer), expected);
            assert!(goes(keys::dedup(request(0)), b""), "the floor of a session");
        }
        assert!(goes(keys::discarded("a-namespace-with-a-long-name"), b""));
        assert!(!goes(keys::given_slots(), b""));
    }
}
