//! Records of schedules, durable queues and the outbox: keys (see [`crate::store::keys`]) and formats.
//!
//! Invariant: numbers of messages and sends grow and are never used twice in the life of an actor, so the keys are in the order
//! of the pushes and sends.
//! Not here: when these records are written (`durable::schedules`, `durable::queues`, `sends::outbox`).

use std::ops::Bound;

use bincode::{Decode, Encode};
use clinch_actor::{MessageId, MissedTick, RunOutcome, RunRecord, ScheduleEntry, ScheduleId, Stored, Timing};
use clinch_types::codec::CodecError;
use clinch_types::{ActorId, CallOp, RequestId, Target, Trailing, WallMs, codec};

use crate::store::keys::{end_of, with_id};
use crate::store::kinds::RecordKind;

/// The range of all keys with a prefix.
pub(crate) struct Prefix {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl Prefix {
    /// All records of a kind.
    pub(crate) fn of_kind(kind: RecordKind) -> Self {
        Self::of(kind.prefix().to_vec())
    }

    /// The records of a kind that have the id of this actor after their letter.
    pub(crate) fn of_actor(kind: RecordKind, id: ActorId) -> Self {
        Self::of(with_id(kind, id, &[]))
    }

    pub(crate) fn of(start: Vec<u8>) -> Self {
        let end = end_of(&start);
        Self { start, end }
    }

    pub(crate) fn start(&self) -> Bound<&[u8]> {
        Bound::Included(&self.start)
    }

    pub(crate) fn end(&self) -> Bound<&[u8]> {
        Bound::Excluded(&self.end)
    }
}

/// The format of [`ScheduleRecord`]. Format 1 has only action and arguments, of a schedule that fires once.
const SCHEDULE_FORMAT: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct ScheduleRecordV1 {
    action: String,
    args: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct ScheduleRecord {
    action: String,
    args: Vec<u8>,
    name: Option<String>,
    timing: TimingRecord,
    missed: u8,
    runs: u64,
    /// What has set a schedule that fires once.
    cause: Trailing<u128>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum TimingRecord {
    Once,
    Every { ms: u64 },
    Cron { expression: String, zone: String },
}

/// A schedule as stored. Its time, actor and id are in the key.
pub(crate) fn write_schedule(entry: &ScheduleEntry, cause: Option<u128>) -> Result<Vec<u8>, CodecError> {
    let record = ScheduleRecord {
        action: entry.action.clone(),
        args: entry.args.to_vec(),
        name: entry.name.clone(),
        timing: match &entry.timing {
            Timing::Once => TimingRecord::Once,
            Timing::Every { ms } => TimingRecord::Every { ms: *ms },
            Timing::Cron { expression, zone } => TimingRecord::Cron {
                expression: expression.clone(),
                zone: zone.clone(),
            },
        },
        missed: match entry.missed {
            MissedTick::FireOnce => 0,
            MissedTick::Skip => 1,
            MissedTick::FireAll => 2,
        },
        runs: entry.runs,
        cause: Trailing(cause),
    };
    let mut out = vec![SCHEDULE_FORMAT];
    codec::encode_into(&record, &mut out)?;
    Ok(out)
}

/// Reads the output of [`write_schedule`], of this or an earlier release.
pub(crate) fn read_schedule(due: WallMs, id: ScheduleId, bytes: &[u8]) -> Result<ScheduleEntry, CodecError> {
    let Some((&SCHEDULE_FORMAT, body)) = bytes.split_first() else {
        let ScheduleRecordV1 { action, args } = codec::decode(bytes)?;
        return Ok(ScheduleEntry::once(id, due, action, args.into()));
    };
    let record: ScheduleRecord = codec::decode_body(body)?;
    Ok(ScheduleEntry {
        name: record.name,
        timing: match record.timing {
            TimingRecord::Once => Timing::Once,
            TimingRecord::Every { ms } => Timing::Every { ms },
            TimingRecord::Cron { expression, zone } => Timing::Cron { expression, zone },
        },
        missed: match record.missed {
            0 => MissedTick::FireOnce,
            1 => MissedTick::Skip,
            2 => MissedTick::FireAll,
            other => {
                return Err(CodecError::Malformed {
                    reason: format!("missed-tick policy {other}"),
                });
            }
        },
        runs: record.runs,
        ..ScheduleEntry::once(id, due, record.action, record.args.into())
    })
}

/// The cause in the output of [`write_schedule`].
pub(crate) fn cause_of_schedule(bytes: &[u8]) -> Option<u128> {
    codec::decode_body::<ScheduleRecord>(bytes.strip_prefix(&[SCHEDULE_FORMAT])?)
        .ok()?
        .cause
        .0
}

/// Firings of one repeated schedule that are kept.
pub(crate) const HISTORY_MAX: u64 = 100;

pub(crate) fn history(id: ActorId, schedule: ScheduleId, run: u64) -> Vec<u8> {
    let mut key = history_of(id, schedule);
    key.extend_from_slice(&run.to_be_bytes());
    key
}

/// The prefix of all kept firings of one schedule.
pub(crate) fn history_of(id: ActorId, schedule: ScheduleId) -> Vec<u8> {
    with_id(RecordKind::ScheduleRun, id, &schedule.0.to_be_bytes())
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
struct HistoryRecord {
    due: WallMs,
    ended: WallMs,
    /// `None`: done. An empty text: skipped. Otherwise the group and code of the error.
    failure: Option<String>,
}

pub(crate) fn write_run(run: &RunRecord) -> Result<Vec<u8>, CodecError> {
    codec::encode(&HistoryRecord {
        due: run.due,
        ended: run.ended,
        failure: match &run.outcome {
            RunOutcome::Done => None,
            RunOutcome::Skipped => Some(String::new()),
            RunOutcome::Failed(code) => Some(code.clone()),
        },
    })
}

/// Reads a kept firing. Its number is at the end of the key.
pub(crate) fn read_run(key: &[u8], value: &[u8]) -> Result<RunRecord, CodecError> {
    let record: HistoryRecord = codec::decode(value)?;
    Ok(RunRecord {
        run: number(key)?,
        due: record.due,
        ended: record.ended,
        outcome: match record.failure {
            None => RunOutcome::Done,
            Some(code) if code.is_empty() => RunOutcome::Skipped,
            Some(code) => RunOutcome::Failed(code),
        },
    })
}

/// The number at the end of a key.
pub(crate) fn number(key: &[u8]) -> Result<u64, CodecError> {
    match key.last_chunk::<8>() {
        Some(number) => Ok(u64::from_be_bytes(*number)),
        None => Err(CodecError::Malformed {
            reason: format!("key of {} bytes without a number", key.len()),
        }),
    }
}

/// The prefix of all messages of a queue. It has the length of the name before the name, so no queue's prefix is the beginning
/// of another's.
pub(crate) fn queue_of(id: ActorId, queue: &str) -> Vec<u8> {
    let mut key = with_id(RecordKind::QueueMessage, id, &[]);
    // Names have at most 128 bytes. That is checked where a name enters the node.
    key.push(u8::try_from(queue.len()).unwrap_or(u8::MAX));
    key.extend_from_slice(queue.as_bytes());
    key
}

pub(crate) fn message(id: ActorId, queue: &str, number: MessageId) -> Vec<u8> {
    let mut key = queue_of(id, queue);
    key.extend_from_slice(&number.0.to_be_bytes());
    key
}

/// The name of the queue and the number of the message in a `QueueMessage` key.
pub(crate) fn parse_message(key: &[u8]) -> Option<(&str, MessageId)> {
    let (&len, rest) = key.get(17..)?.split_first()?;
    let (name, number) = rest.split_at_checked(usize::from(len))?;
    let number = u64::from_be_bytes(number.try_into().ok()?);
    Some((std::str::from_utf8(name).ok()?, MessageId(number)))
}

/// A message of a durable queue.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct MessageRecord {
    pub(crate) pushed: WallMs,
    /// The message is not received before this time.
    pub(crate) not_before: WallMs,
    pub(crate) retries: u32,
    /// The request of a sender that waits for the completion, and whether its answer is kept for the long window.
    pub(crate) waiter: Option<(RequestId, bool)>,
    pub(crate) body: Vec<u8>,
    /// What has pushed it.
    pub(crate) cause: Trailing<u128>,
}

impl MessageRecord {
    pub(crate) fn into_stored(self, queue: &str, id: MessageId) -> Stored {
        Stored {
            queue: queue.to_owned(),
            id,
            pushed: self.pushed,
            not_before: self.not_before,
            retries: self.retries,
            body: self.body.into(),
            cause: self.cause.0,
        }
    }
}

pub(crate) fn send(source: ActorId, number: u64) -> Vec<u8> {
    with_id(RecordKind::Send, source, &number.to_be_bytes())
}

/// A one-way send that has not arrived yet.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct SendRecord {
    /// When it had surely not arrived yet, by the wall clock of the owner: at first the time of its turn.
    pub(crate) at: WallMs,
    pub(crate) target: Target,
    pub(crate) op: CallOp,
}

pub(crate) fn awake_mark(id: ActorId) -> Vec<u8> {
    with_id(RecordKind::AwakeMark, id, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use clinch_types::{RegionId, SessionId, Slot};

    fn actor() -> ActorId {
        ActorId::new(RegionId(0), Slot(3), 9)
    }

    #[test]
    fn schedule_records_keep_their_bytes_and_the_first_format_is_read() {
        let (due, id) = (WallMs(7), ScheduleId(5));
        let entry = ScheduleEntry {
            name: Some("n".into()),
            timing: Timing::Cron {
                expression: "* * * * *".into(),
                zone: "UTC".into(),
            },
            missed: MissedTick::Skip,
            runs: 3,
            ..ScheduleEntry::once(id, due, "a".into(), Bytes::from_static(&[0x80]))
        };
        let bytes = write_schedule(&entry, None).unwrap();
        assert_eq!(
            write_schedule(&entry, Some(9)).unwrap(),
            [&bytes[..], &[1, 9]].concat()
        );
        assert_eq!(read_schedule(due, id, &bytes), Ok(entry));
        assert_eq!(
            bytes,
            b"\x02\x01a\x01\x80\x01\x01n\x02\x09* * * * *\x03UTC\x01\x03"
        );
        let first = b"\x01\x01a\x01\x80";
        let once = ScheduleEntry::once(id, due, "a".into(), Bytes::from_static(&[0x80]));
        assert_eq!(read_schedule(due, id, first), Ok(once));
        assert!(read_schedule(due, id, b"\x03").is_err());
        assert!(read_schedule(due, id, b"").is_err());
    }

    #[test]
    fn messages_runs_and_sends_read_back_and_keep_their_bytes() {
        let request = RequestId {
            session: SessionId(1),
            seq: 2,
        };
        let record = MessageRecord {
            pushed: WallMs(1),
            not_before: WallMs(2),
            retries: 3,
            waiter: Some((request, true)),
            body: vec![0xf6],
            cause: Trailing(None),
        };
        let bytes = codec::encode(&record).unwrap();
        assert_eq!(bytes, [1, 1, 2, 3, 1, 1, 2, 1, 1, 0xf6]);
        assert_eq!(codec::decode::<MessageRecord>(&bytes), Ok(record));

        for outcome in [
            RunOutcome::Done,
            RunOutcome::Skipped,
            RunOutcome::Failed("user.no".into()),
        ] {
            let run = RunRecord {
                run: 260,
                due: WallMs(1),
                ended: WallMs(2),
                outcome,
            };
            let bytes = write_run(&run).unwrap();
            assert_eq!(read_run(&history(actor(), ScheduleId(1), 260), &bytes), Ok(run));
        }
        let sent = SendRecord {
            at: WallMs(4),
            target: Target::Id(actor()),
            op: CallOp::Action {
                name: "a".into(),
                args: vec![0x80],
            },
        };
        let bytes = codec::encode(&sent).unwrap();
        assert_eq!(bytes[..3], [1, 4, 0]);
        assert_eq!(codec::decode::<SendRecord>(&bytes), Ok(sent));
    }

    #[test]
    fn queue_holds_its_own_messages_in_order_and_no_other_queues() {
        let key = |queue: &str, n| message(actor(), queue, MessageId(n));
        assert_eq!(parse_message(&key("jobs", 258)), Some(("jobs", MessageId(258))));
        assert!(key("jobs", 255) < key("jobs", 256));
        let prefix = queue_of(actor(), "jobs");
        assert!(!key("jobsx", 1).starts_with(&prefix) && !key("job", 1).starts_with(&prefix));
        assert_eq!(parse_message(b"Q"), None);
    }
}
