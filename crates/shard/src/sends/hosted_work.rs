//! The failed schedules and messages of TypeScript actors. Each is a failed send of its actor to itself, whose action puts the work back.
//!
//! Invariant: the same work gets the same id, however often it is handed over. No other work gets that id, because the target would
//! take its retry for a repetition.
//! Not here: when work has failed for good (the preload), what operators do with it (`admin`).

use std::io;

use clinch_types::sends::{FailedWork, SendId};
use clinch_types::{ActorError, ActorId, CallOp, Target, Trailing, WallMs, code, group, hash_128, hosted};

use super::admin::{SendsAdmin, actor_record};
use super::failed::bounded;
use super::stored::{FailedRecord, Mark, StoredSend, id_in, with_own_key};
use crate::regions::copies::Serving;
use crate::store::keys;
use crate::store::kinds::RecordKind;
use crate::store::records::{Prefix, SendRecord};
use crate::stored::to_cbor;

/// Bytes of the arguments of a retry. The preload keeps larger work itself.
const ARGUMENTS_MAX: usize = 64 << 10;
/// Bytes of the name of the action, which becomes the label of a metric.
const ACTION_MAX: usize = 512;
/// Set in the numbers of work that repeats. Their upper half names the series.
const OF_SERIES: u64 = 1 << 62;
/// Earlier records of a series that a new one replaces. There are several only if retries have failed.
const REPLACED_MAX: usize = 8;
/// Begins the key that the preload hands over in the place of large work.
const LARGE: &str = "clinch.large.";
/// Before such a key, it asks the preload to delete the work. It is also the action that people see.
const FORGET: &str = "clinch.forget";

fn hash(text: &str) -> u64 {
    hash_128(&[text.as_bytes()]) as u64 >> 2
}

fn number_of(work: &FailedWork) -> u64 {
    match &work.series {
        Some(series) => OF_SERIES | (hash(series) >> 32 << 32) | (hash(&work.id) >> 30),
        None => hash(&work.id),
    }
}

/// The action, the secret and the work in the retry of such work. `None` for any other send.
fn arguments_of(op: &CallOp) -> Option<(String, String, String)> {
    let (name, args) = clinch_actor::action_of_send(op);
    let args = (name == hosted::RETRY).then_some(args)?;
    ciborium::from_reader(&args[..]).ok()
}

/// The action or the queue of such work, as people see it. `None` for any other send.
pub(super) fn action_of(op: &CallOp) -> Option<String> {
    arguments_of(op).map(|(action, _, _)| action)
}

/// The send of an actor to the action of its preload.
fn send_to_preload(id: SendId, namespace: &str, arguments: &[u8], at: WallMs) -> StoredSend {
    let op = CallOp::Action {
        name: hosted::CALL.to_owned(),
        args: hosted::arguments(Some(hosted::RETRY), arguments),
    };
    let target = Target::Id(id.source);
    let mut send = StoredSend {
        record: SendRecord { at, target, op },
        retries: 0,
        cause: Trailing(None),
        namespace: Trailing(None),
        mark: Trailing(None),
    };
    send.set_mark(id, namespace, Mark::Schedule);
    send
}

impl SendsAdmin<'_> {
    /// Follows the drop of a send. If it stood for work that its actor has kept, another send tells the actor to delete that.
    pub(super) fn forget_work(&mut self, source: ActorId, dropped: &StoredSend) -> io::Result<()> {
        let Some((_, secret, key)) = arguments_of(&dropped.record.op) else {
            return Ok(());
        };
        let is_kept = key.starts_with(LARGE) && dropped.mark.0 == Some(Mark::Schedule);
        let Some(record) = actor_record(self.commit, source)?.filter(|_| is_kept) else {
            return Ok(());
        };
        let text = format!("{FORGET} {key}");
        let id = SendId {
            source,
            number: hash(&text),
        };
        let arguments = to_cbor(&(FORGET, &secret, &text));
        let mut send = send_to_preload(id, &record.namespace, &arguments, self.context.clock.wall());
        // Like a retry, it is alone in its queue, where its number need not be the highest.
        send.retries = 1;
        send.record.op = with_own_key(send.record.op, id, send.retries);
        self.outbox.send_alone(self.commit, id, &send);
        Ok(())
    }

    /// Stores failed work. The answer must wait for the commit.
    pub(super) fn keep(&mut self, work: &FailedWork) -> io::Result<Result<(), ActorError>> {
        let refusal = |group: &str, code: &str, text: &str| Ok(Err(ActorError::new(group, code, text)));
        let arguments = to_cbor(&(&work.action, &work.secret, &work.work));
        if arguments.len() > ARGUMENTS_MAX || work.action.len() > ACTION_MAX {
            return refusal(group::ACTOR, code::INVALID_REQUEST, "the work is too large");
        }
        if !(self.context.has_newest_layout)() {
            let text = "failed work is listed when the cluster has the newest data layout";
            return refusal(group::ACTOR, code::INVALID_REQUEST, text);
        }
        let (source, at) = (work.actor, self.context.clock.wall());
        let id = SendId {
            source,
            number: number_of(work),
        };
        let send = send_to_preload(id, &work.namespace, &arguments, at);
        let record = actor_record(self.commit, source)?;
        if record.is_none_or(|it| it.namespace != work.namespace || !hosted::is_hosted(&it.name)) {
            let text = "the namespace has no such TypeScript actor";
            return refusal(group::ACTOR, code::NOT_FOUND, text);
        }
        let (state, commit, context) = (self.copies, &*self.commit, self.context);
        let serving = Serving {
            state,
            commit,
            context,
        };
        // A move has read the records of its actor, and would leave this one behind.
        if !serving.serves_send(source, &send)? || commit.get(&keys::move_out(source))?.is_some() {
            return refusal(group::GUARD, code::SERVICE_UNAVAILABLE, "the actor is moving");
        }
        if work.series.is_some() {
            let upper = ((id.number >> 32) as u32).to_be_bytes();
            let series = Prefix::of(keys::with_id(RecordKind::FailedSend, source, &upper));
            for (key, _) in self.commit.scan(series.start(), series.end(), REPLACED_MAX)? {
                self.outbox.failed.delete(self.commit, id_in(&key)?);
            }
        }
        let (error_group, error_code) = work.code.split_once('.').unwrap_or_default();
        let error = bounded(ActorError::new(error_group, error_code, work.message.as_str()));
        self.outbox
            .failed
            .add(self.commit, id, &FailedRecord { at, error, send });
        self.commit.end(source);
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_a_series_differ_only_in_their_lower_half() {
        let number = |id: &str, series: Option<&str>| {
            number_of(&FailedWork {
                id: id.into(),
                series: series.map(str::to_owned),
                ..FailedWork::default()
            })
        };
        let (first, second) = (number("a", Some("tick")), number("b", Some("tick")));
        assert!(first != second && first >> 32 == second >> 32);
        assert_ne!(first >> 32, number("a", Some("tock")) >> 32);
        assert!(number("a", None) < OF_SERIES && first >= OF_SERIES);
    }
}
