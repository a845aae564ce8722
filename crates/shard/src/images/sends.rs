//! The sends in the image of a namespace: which have arrived, and their new numbers.
//!
//! Targets may remember the old numbers, so an image numbers the sends of each actor from 0, and an import puts them above all old ones.
//! Invariant: their order stays, and a failed send has the same number as the call of its `on_send_failed`.

use std::io;

use clinch_types::sends::SendId;
use clinch_types::{ActorId, RequestId, SessionId, Target, Version, WallMs, codec};

use crate::sends::outbox::TURN_BITS;
use crate::sends::stored::{FailedRecord, StoredSend, is_dismissal, session_of};
use crate::store::keys::{self, DedupRecord};
use crate::store::kinds::RecordKind;

/// The versions that an import uses up for the numbers of an actor's sends.
pub(super) const VERSIONS: u64 = 1 << 12;

pub(super) const KINDS: [RecordKind; 2] = [RecordKind::Send, RecordKind::FailedSend];

/// The first number of the import with this version.
pub(super) fn first_number(version: Version) -> u64 {
    version.0 << TURN_BITS
}

/// The session of a [`RecordKind::Answer`], and the number below which all its sends have arrived. `None` if it is of no send.
pub(super) fn arrived_below(key: &[u8], value: &[u8]) -> Option<(SessionId, u64)> {
    let RequestId { session, seq } = keys::parse_dedup(key)?;
    let below = match seq {
        0 => codec::decode::<(u64, WallMs)>(value).ok()?.0,
        _ => codec::decode::<DedupRecord>(value)
            .ok()?
            .long
            .then(|| seq.saturating_add(1))?,
    };
    Some((session, below))
}

/// Whether the value of a [`RecordKind::Answer`] is that with which `on_send_failed` dismisses a send.
pub(super) fn may_dismiss(value: &[u8]) -> bool {
    codec::decode::<DedupRecord>(value).is_ok_and(|answer| is_dismissal(&answer.reply.output))
}

/// The row of a send that waits, or has failed.
pub(super) struct SendRow {
    pub(super) number: u64,
    record: Record,
}

enum Record {
    Waiting(StoredSend),
    Failed(FailedRecord),
}

impl SendRow {
    /// `None` for any other row, and one that cannot be decoded.
    pub(super) fn read(row: &[u8], value: &[u8]) -> Option<Self> {
        let record = match RecordKind::of(row)? {
            RecordKind::Send => Record::Waiting(StoredSend::from_bytes(value).ok()?),
            RecordKind::FailedSend => Record::Failed(codec::decode(value).ok()?),
            _ => return None,
        };
        Some(Self {
            number: u64::from_be_bytes(row[1..].try_into().ok()?),
            record,
        })
    }

    pub(super) fn target(&self) -> &Target {
        &self.send().record.target
    }

    /// The session in which its target would have answered it. `None` if it has failed.
    pub(super) fn session(&self, source: ActorId) -> Option<SessionId> {
        match &self.record {
            Record::Waiting(send) => Some(session_of(source, send.queue(self.number))),
            Record::Failed(_) => None,
        }
    }

    /// The session in which its `on_send_failed` would have answered. `None` if it waits.
    pub(super) fn session_of_notice(&self, source: ActorId) -> Option<SessionId> {
        matches!(self.record, Record::Failed(_))
            .then(|| session_of(source, self.send().queue_of_notice(self.number)))
    }

    pub(super) fn send(&self) -> &StoredSend {
        let (Record::Waiting(send) | Record::Failed(FailedRecord { send, .. })) = &self.record;
        send
    }

    /// Its value in the image of a namespace. A send without a cause keeps the request id of its old number as that.
    pub(super) fn exported(mut self, source: ActorId) -> io::Result<Vec<u8>> {
        if let Record::Waiting(send) = &mut self.record {
            send.ensure_cause(SendId {
                source,
                number: self.number,
            });
        }
        self.value()
    }

    /// Its value after an import. The time after which it expires begins anew.
    pub(super) fn imported(mut self, sender: &super::Identity, now: WallMs) -> io::Result<Vec<u8>> {
        match &mut self.record {
            Record::Waiting(send) => send.record.at = now,
            Record::Failed(failed) => failed.at = now,
        }
        let (Record::Waiting(send) | Record::Failed(FailedRecord { send, .. })) = &mut self.record;
        let (source, number) = (sender.id, self.number);
        send.set_namespace(SendId { source, number }, &sender.name.namespace);
        self.value()
    }

    fn value(&self) -> io::Result<Vec<u8>> {
        let value = match &self.record {
            Record::Waiting(send) => send.to_bytes(),
            Record::Failed(failed) => codec::encode(failed),
        };
        value.map_err(io::Error::other)
    }
}
