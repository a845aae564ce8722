//! Counts the work that the committed updates for one message, or of one action without `self`, have started. Both can run again and
//! commit equal work, which then needs another cause. The counts are a KV entry, so a restore sets them back together with that work.
//!
//! Invariant: the entry is written with the work, and deleted only by the commit that removes the message or answers the action.

use std::collections::BTreeMap;

use clinch_types::{RequestId, codec};

use super::kv::RESERVED;
use super::turn::Effect;
use crate::{Error, MessageId, QueueOp, Settle, Turn};

pub(super) fn key_of_message(queue: &str, id: MessageId) -> Vec<u8> {
    [&[RESERVED, b'u', b'm'][..], &id.0.to_be_bytes(), queue.as_bytes()].concat()
}

pub(super) fn key_of_action(request: RequestId) -> Vec<u8> {
    [
        &[RESERVED, b'u', b'a'][..],
        &request.session.0.to_be_bytes(),
        &request.seq.to_be_bytes(),
    ]
    .concat()
}

/// One entry, as an update sees it. Work is counted by one byte of its hash, which bounds the size.
#[derive(Clone, Default)]
pub(super) struct WorkCounts {
    key: Vec<u8>,
    before: BTreeMap<u8, u64>,
    after: BTreeMap<u8, u64>,
}

impl WorkCounts {
    pub(super) fn read(turn: &Turn, key: Vec<u8>) -> Option<Self> {
        let before = match turn.host.kv_get(turn.actor.id, &key).ok()? {
            Some(bytes) => codec::decode(&bytes).ok()?,
            None => BTreeMap::new(),
        };
        let after = before.clone();
        Some(Self { key, before, after })
    }

    /// A number that no earlier update has had for this work.
    pub(super) fn raise(&mut self, work: u128) -> u64 {
        let count = self.before.get(&(work as u8)).map_or(1, |count| count + 1);
        self.after.insert(work as u8, count);
        count
    }
}

/// Adds the counts to the effects of the turn. Deletes those of the messages that it removes, and of the action that it has `ended`.
pub(super) fn store(turn: &Turn, counts: Option<WorkCounts>, ended: Option<RequestId>) -> Result<(), Error> {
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
    if let Some(counts) = counts.filter(|counts| !unused.contains(&counts.key)) {
        let value = codec::encode(&counts.after).map_err(Error::internal)?;
        turn.record(Effect::Kv(counts.key, Some(value.into())))?;
    }
    for key in unused {
        if turn.host.kv_get(turn.actor.id, &key)?.is_some() {
            turn.record(Effect::Kv(key, None))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_keep_their_bytes() {
        let mut counts = WorkCounts::default();
        assert_eq!([counts.raise(0x107), counts.raise(7)], [1, 1]);
        assert_eq!(codec::encode(&counts.after).unwrap(), [1, 1, 7, 1]);
        assert_eq!(key_of_message("q", MessageId(2)), b"\xffum\0\0\0\0\0\0\0\x02q");
        assert_eq!(
            key_of_action(RequestId::default()),
            [&b"\xffua"[..], &[0; 24]].concat()
        );
    }
}
