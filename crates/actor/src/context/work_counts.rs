//! Counts the work that the committed updates for one message, or of one step or action without `self`, have started. All can run again and
//! commit equal work, which then needs another cause. The counts are KV entries, so a restore sets them back together with that work.
//!
//! Invariant: an entry is written with the work, and deleted only by the commit that removes the message, ends the step or answers the action.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use clinch_types::{RequestId, codec, hash_128};

use super::kv::RESERVED;
use crate::{Error, MessageId, QueueOp, Settle, Turn};

/// The most counts that one commit deletes, which bounds its size. Any others stay, and only take space.
const DELETED_MAX: usize = 100_000;

/// The key of an empty entry that exists while a message or action has counts. Their keys begin with it.
pub(super) type Prefix = [u8; 10];

fn prefix(owner: &[&[u8]]) -> Prefix {
    let mut prefix = [RESERVED, b'u', 0, 0, 0, 0, 0, 0, 0, 0];
    prefix[2..].copy_from_slice(&(hash_128(owner) as u64).to_be_bytes());
    prefix
}

pub(super) fn key_of_message(queue: &str, id: MessageId) -> Prefix {
    prefix(&[b"message", &id.0.to_be_bytes(), queue.as_bytes()])
}

pub(super) fn key_of_action(request: RequestId) -> Prefix {
    prefix(&[
        b"action",
        &request.session.0.to_be_bytes(),
        &request.seq.to_be_bytes(),
    ])
}

fn key_of_work(prefix: Prefix, work: u128) -> Vec<u8> {
    [&prefix[..], &(work as u64).to_be_bytes()].concat()
}

/// The entries that an update writes, by their prefix and the hash of their work.
pub(super) type WorkCounts = BTreeMap<(Prefix, u128), u128>;

/// What earlier updates have stored for this work, or 0. `None` if it cannot be read.
pub(super) fn read(turn: &Turn, prefix: Prefix, work: u128) -> Option<u128> {
    let stored = turn.host.kv_get(turn.actor.id, &key_of_work(prefix, work)).ok()?;
    stored.map_or(Some(0), |bytes| codec::decode(&bytes).ok())
}

/// Adds the counts to the effects of the turn. Deletes those of the messages that it removes, and of the action that it has `ended`.
pub(super) fn store(turn: &Turn, counts: WorkCounts, ended: Option<RequestId>) -> Result<(), Error> {
    let mut unused = turn.peek(|effects| {
        Vec::from_iter(effects.queue.iter().filter_map(|op| match op {
            QueueOp::Settle {
                how: Settle::Retry(_),
                ..
            }
            | QueueOp::Push { .. } => None,
            QueueOp::Settle { queue, id, .. } => Some(key_of_message(queue, *id)),
        }))
    });
    unused.extend(ended.map(key_of_action));
    let mut entries = Vec::new();
    for prefix in &unused {
        if entries.len() < DELETED_MAX && turn.host.kv_get(turn.actor.id, prefix)?.is_some() {
            let last = key_of_work(*prefix, u128::MAX);
            let (start, end) = (Bound::Included(&prefix[..]), Bound::Included(&last[..]));
            let stored = turn
                .host
                .kv_scan(turn.actor.id, start, end, DELETED_MAX - entries.len(), false)?;
            entries.extend(stored.into_iter().map(|(key, _)| (key, None)));
        }
    }
    for ((prefix, work), count) in counts {
        if !unused.contains(&prefix) {
            let value = codec::encode(&count).map_err(Error::internal)?;
            entries.push((prefix.to_vec(), Some(Bytes::new())));
            entries.push((key_of_work(prefix, work), Some(value.into())));
        }
    }
    turn.record_unmetered(entries);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_keep_their_bytes() {
        let entry = |owner: &[&[u8]]| {
            [
                &b"\xffu"[..],
                &hash_128(owner).to_be_bytes()[8..],
                b"\0\0\0\0\0\0\x01\x07",
            ]
            .concat()
        };
        assert_eq!(
            key_of_work(key_of_message("q", MessageId(2)), 0x107),
            entry(&[b"message", b"\0\0\0\0\0\0\0\x02", b"q"])
        );
        assert_eq!(
            key_of_work(key_of_action(RequestId::default()), 0x107),
            entry(&[b"action", &[0; 16], &[0; 8]])
        );
        assert_eq!(codec::encode(&7_u128).unwrap(), [1, 7]);
    }
}
