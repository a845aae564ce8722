//! Reads the records of a shard from arbitrary bytes. What can be read is written and read again, and must be the same.
//! Only for the fuzzer of the workspace, not part of the interface.

use std::fmt::{Debug, Display};

use bytes::Bytes;
use clinch_actor::{Audience, MessageId, RunOutcome, RunRecord, ScheduleEntry, ScheduleId, Timing};
use clinch_types::{
    ActorError, ActorId, CallMeta, CallOp, CallReply, ConnId, ConnItem, ConnKind, Epoch, Key, NodeId,
    RequestId, SessionId, ShardId, Target, Version, WallMs, codec,
};

use crate::calls::rejections::RejectionRecord;
use crate::connections::records::{self as conn_records, ConnRecord, EventItem, EventsRecord};
use crate::crashes::notes::CrashRecord;
use crate::store::keys::{self, ActorRecord, DedupRecord};
use crate::store::kinds::RecordKind;
use crate::store::records::{self, MessageRecord, SendRecord};
use crate::store::states::{self, Head};

fn ended<T, E: Display>(result: Result<T, E>) -> String {
    match result {
        Ok(_) => "read".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// Reads a row of the state store as an owner does. `bytes` has the length of the key in one byte, the key, and the value. What
/// can be read is written and read again, and must be the same.
pub fn rows(bytes: &[u8]) -> String {
    let row = bytes
        .split_first()
        .and_then(|(&len, rest)| rest.split_at_checked(len.into()));
    let Some((key, value)) = row else {
        return "no row".to_owned();
    };
    let value = Bytes::copy_from_slice(value);
    match RecordKind::of(key) {
        Some(RecordKind::Actor) => again::<ActorRecord>(&value),
        Some(RecordKind::KvSize) => again::<u64>(&value),
        Some(RecordKind::Connection) => format!(
            "{}; {}",
            found(conn_records::parse_conn(key)),
            again::<ConnRecord>(&value)
        ),
        Some(RecordKind::Answer) => dedup(key, &value),
        Some(RecordKind::KeyedAnswer) => again::<crate::store::keyed::KeyedRecord>(&value),
        Some(RecordKind::Events) => format!(
            "{}; {}",
            found(conn_records::parse_events(key)),
            again::<EventsRecord>(&value)
        ),
        Some(RecordKind::Crash) => format!(
            "{}; {}",
            found(keys::parse_crash(key)),
            again::<CrashRecord>(&value)
        ),
        Some(RecordKind::ScheduleRun) => run(key, &value),
        Some(RecordKind::Send) => format!("{}; {}", ended(records::number(key)), again::<SendRecord>(&value)),
        Some(RecordKind::FailedSend) => again::<crate::sends::stored::FailedRecord>(&value),
        Some(RecordKind::QueueMessage) => format!(
            "{}; {}",
            found(records::parse_message(key)),
            again::<MessageRecord>(&value)
        ),
        Some(RecordKind::Rejection) => format!(
            "{}; {}",
            found(keys::parse_rejection(key)),
            again::<RejectionRecord>(&value)
        ),
        Some(RecordKind::State) => state(&value),
        Some(RecordKind::StatePart) => states::try_patches(&value).to_owned(),
        Some(RecordKind::Schedule) => schedule(key, &value),
        _ => "no record".to_owned(),
    }
}

fn found<T>(what: Option<T>) -> &'static str {
    match what {
        Some(_) => "found",
        None => "none",
    }
}

fn again<T: codec::Decode<()> + codec::Encode + PartialEq + Debug>(bytes: &[u8]) -> String {
    let value = codec::decode::<T>(bytes);
    if let Ok(value) = &value {
        let written = codec::encode(value).expect("what was read can be written");
        assert_eq!(&codec::decode::<T>(&written).expect("and read again"), value);
    }
    ended(value)
}

fn dedup(key: &[u8], value: &[u8]) -> String {
    match keys::parse_dedup(key) {
        Some(request) if request.seq == 0 => again::<(u64, WallMs)>(value),
        Some(_) => again::<DedupRecord>(value),
        None => "no key".to_owned(),
    }
}

fn run(key: &[u8], value: &[u8]) -> String {
    let run = records::read_run(key, value);
    if let Ok(run) = &run {
        let written = records::write_run(run).expect("what was read can be written");
        assert_eq!(records::read_run(key, &written).as_ref(), Ok(run));
    }
    ended(run)
}

fn schedule(key: &[u8], value: &[u8]) -> String {
    let Some((due, _, id)) = keys::parse_schedule(key) else {
        return "no key".to_owned();
    };
    let entry = records::read_schedule(due, id, value);
    if let Ok(entry) = &entry {
        let written = records::write_schedule(entry, None).expect("what was read can be written");
        assert_eq!(records::read_schedule(due, id, &written).as_ref(), Ok(entry));
    }
    ended(entry)
}

fn state(value: &Bytes) -> String {
    match Head::read(value) {
        Ok(head) => {
            assert_eq!(head.write(), value[..]);
            "read".to_owned()
        }
        Err(error) => error.to_string(),
    }
}

/// One row of each kind, as this crate writes it.
pub fn samples() -> Vec<Vec<u8>> {
    let row = |(key, value): (Vec<u8>, Vec<u8>)| {
        let len = u8::try_from(key.len()).expect("a short key");
        [&[len][..], &key, &value].concat()
    };
    sound_rows().into_iter().map(row).collect()
}

#[expect(clippy::too_many_lines, reason = "one of each kind of record")]
fn sound_rows() -> Vec<(Vec<u8>, Vec<u8>)> {
    fn encoded<T: codec::Encode>(value: T) -> Vec<u8> {
        codec::encode(&value).expect("it is small")
    }
    let id = ActorId::new(Default::default(), clinch_types::Slot(3), 9);
    let (due, schedule) = (WallMs(1_774_742_000_000), ScheduleId(5));
    let request = |seq| RequestId {
        session: SessionId(7),
        seq,
    };
    let action = CallOp::Action {
        name: "add".into(),
        args: vec![0x81, 5],
    };
    let entry = |timing| ScheduleEntry {
        name: Some("n".into()),
        timing,
        ..ScheduleEntry::once(schedule, due, "add".into(), Bytes::from_static(&[0x80]))
    };
    let daily = Timing::Cron {
        expression: "0 9 * * *".into(),
        zone: "UTC".into(),
    };
    let fires = |timing| records::write_schedule(&entry(timing), None).expect("it is small");
    let due_at = || keys::schedule(due, id, schedule);
    let ran = RunRecord {
        run: 2,
        due,
        ended: due,
        outcome: RunOutcome::Failed("user.no".into()),
    };
    let message = MessageRecord {
        cause: Default::default(),
        pushed: due,
        not_before: due,
        retries: 1,
        waiter: Some((request(9), true)),
        body: vec![0xf6],
    };
    let reply = CallReply {
        meta: CallMeta {
            actor: id,
            shard: ShardId(3),
            epoch: Epoch(2),
            version: Version(4),
            created: true,
        },
        output: vec![5],
    };
    let conn = ConnRecord {
        kind: ConnKind::Raw,
        path: "/p".into(),
        params: Some(vec![0xa0]),
        state: vec![0xf6],
        opened: 4,
        subscriptions: vec![("said".into(), 5)],
        closing: Some((1000, "bye".into())),
        subject: clinch_types::Trailing(None),
    };
    let event = ConnItem::Event {
        name: "said".into(),
        args: vec![0x80],
    };
    let events = EventsRecord {
        items: vec![EventItem::new(Audience::EveryoneBut(ConnId(2)), event)],
    };
    let actor = ActorRecord {
        namespace: "default".into(),
        name: "counter".into(),
        key: Key::new(["a", "b"]).expect("a short key"),
        created: due,
    };
    // {"count": 5}
    let state = Head::whole(Version(2), 1, &b"\xa1\x65count\x05"[..]).write();
    let send = SendRecord {
        at: due,
        target: Target::Id(id),
        op: action,
    };
    let answer = DedupRecord {
        at: due,
        long: false,
        reply,
    };
    let crash = CrashRecord {
        at: due,
        node: NodeId(1),
        is_certain: true,
        what: "`add` of actor counter/a".into(),
    };
    let rejection = RejectionRecord {
        long: true,
        error: ActorError::new("user", "no", "not this one"),
    };
    vec![
        (keys::crash(7, Epoch(2)), encoded(crash)),
        (keys::record(id), encoded(actor)),
        (keys::kv_bytes(id), encoded(300_u64)),
        (keys::state(id), state),
        (keys::state_part(id, 1), b"abcd\x01\x02\x01!".to_vec()),
        (due_at(), fires(Timing::Once)),
        (due_at(), fires(Timing::Every { ms: 1000 })),
        (due_at(), fires(daily)),
        (
            records::history(id, schedule, 2),
            records::write_run(&ran).expect("it is small"),
        ),
        (records::message(id, "jobs", MessageId(8)), encoded(message)),
        (records::send(id, 6), encoded(send)),
        (keys::dedup(request(0)), encoded((8_u64, due))),
        (keys::dedup(request(9)), encoded(answer)),
        (conn_records::conn(id, ConnId(2)), encoded(conn)),
        (conn_records::events(id, 4), encoded(events)),
        (keys::rejection(request(9)), encoded(rejection)),
    ]
}
