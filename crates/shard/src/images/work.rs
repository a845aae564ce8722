//! The pending work and the sends in the rows of an image, for people.

use clinch_actor::stored::{arguments_text, date_text, unfinished_run};
use clinch_types::sends::{SendStatus, UndeliveredSend};
use clinch_types::{ActorId, RequestId, Target, Version, codec, hosted};

use super::rows;
use super::sends::SendRow;
use crate::sends::outbox::TURN_BITS;
use crate::store::keys::{self, KeyHash};
use crate::store::kinds::RecordKind;
use crate::store::records::{self, MessageRecord};

/// The work in a row of a Rust actor, if it has any.
pub(super) fn work_in(row: &[u8], value: &[u8]) -> Option<String> {
    let key = || rows::record_key(row, ActorId::default(), KeyHash(0));
    match RecordKind::of(row)? {
        RecordKind::Kv => Some(format!("workflow {}", unfinished_run(&row[1..], value)?)),
        RecordKind::Schedule => {
            let (due, _, id) = keys::parse_schedule(&key())?;
            let entry = records::read_schedule(due, id, value)
                .ok()
                .filter(|entry| !clinch_actor::is_workflow_action(&entry.action))?;
            let (args, due) = (
                arguments_text(&entry.args),
                date_text(due.0 as f64 / 1000.0).unwrap_or_default(),
            );
            let repeats = if entry.name.is_some() { ", repeats" } else { "" };
            Some(format!("schedule {} {args}, due {due}{repeats}", entry.action))
        }
        RecordKind::QueueMessage => {
            let message: MessageRecord = codec::decode(value).ok()?;
            Some(format!(
                "message in queue {}: {}",
                records::parse_message(&key())?.0,
                arguments_text(&message.body)
            ))
        }
        _ => None,
    }
}

/// A send that waits, or has failed.
#[derive(Debug, Clone)]
pub struct ListedSend {
    /// Its number in its sender.
    pub number: u64,
    /// Whether it has failed.
    pub has_failed: bool,
    /// Its action, arguments and target.
    pub text: String,
    cause: Option<RequestId>,
}

impl ListedSend {
    pub(super) fn read(row: &[u8], value: &[u8]) -> Option<Self> {
        let send = SendRow::read(row, value)?;
        let (action, args) = clinch_actor::action_of_send(&send.send().record.op);
        let target = match send.target() {
            Target::Id(id) => id.to_string(),
            Target::Key { name, key, .. } => format!("{}/{}", hosted::shown_name(name), key.escaped()),
        };
        Some(Self {
            number: send.number,
            has_failed: RecordKind::FailedSend.has(row),
            text: format!("{action} {} to {target}", arguments_text(&args)),
            cause: send.send().cause.0,
        })
    }

    /// A send as `clinch sends ls` lists it.
    pub fn of_undelivered(send: &UndeliveredSend) -> Self {
        Self {
            number: send.id.number,
            has_failed: send.status == SendStatus::Failed,
            text: format!("{} to {}", send.action, send.target),
            cause: None,
        }
    }

    /// Whether both are the same send of an actor. The import of a namespace changes the number.
    pub fn is(&self, other: &Self) -> bool {
        self.number == other.number || self.cause.is_some() && self.cause == other.cause
    }

    /// Whether its turn came after this version of its sender.
    pub fn is_after(&self, version: Version) -> bool {
        self.number >> TURN_BITS > version.0
    }
}
