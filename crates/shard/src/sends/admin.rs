//! Lists, retries and drops the sends of a shard that wait or have failed, a page at a time.
//!
//! Invariant: a failed send is not retried while its sender's `on_send_failed` is still to run, because the hook may compensate it.
//! Not here: the order of the shards (crate `clinch`).

use std::io;
use std::ops::Bound;

use clinch_types::sends::{SendId, SendStatus, SendsChange, SendsPage, SendsQuery, UndeliveredSend};
use clinch_types::{ActorError, ActorId, ActorWarning, Key, Target, WallMs, codec, hosted};

use super::hosted_work::action_of;
use super::outbox::Outbox;
use super::stored::{FailedRecord, Mark, StoredSend, id_in, key_of, with_own_key};
use crate::Context;
use crate::regions::copies::{CopiesState, Serving};
use crate::store::commit::Commit;
use crate::store::keys::{self, ActorRecord};
use crate::store::kinds::RecordKind;
use crate::store::records::Prefix;

/// Bytes of records after which a page ends. This limits the pause of the shard, and the size of a batch.
const PAGE_BYTES: usize = 512 << 10;
/// What a record counts beside its bytes.
const ROW_COST: usize = 2 << 10;
/// Sends of each status that the warnings of an actor name.
const WARNINGS_MAX: usize = 5;

const KINDS: [(SendStatus, RecordKind); 2] = [
    (SendStatus::Waiting, RecordKind::Send),
    (SendStatus::Failed, RecordKind::FailedSend),
];

pub(crate) fn actor_record(commit: &Commit, id: ActorId) -> io::Result<Option<ActorRecord>> {
    let record = commit.get(&keys::record(id))?.map(|bytes| codec::decode(&bytes));
    record.transpose().map_err(io::Error::other)
}

fn shown(namespace: &str, name: &str, key: &Key) -> String {
    format!("{namespace}/{}/{}", hosted::shown_name(name), key.escaped())
}

/// The parts of a shard that an operator's request needs.
pub(crate) struct SendsAdmin<'a> {
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) commit: &'a mut Commit,
    pub(crate) copies: &'a CopiesState,
    pub(crate) context: &'a Context,
}

impl SendsAdmin<'_> {
    /// Answers a query. Both are CBOR. The answer must wait for the commit.
    pub(crate) fn answer(&mut self, query: &[u8]) -> io::Result<Result<Vec<u8>, ActorError>> {
        let invalid = |text: String| Ok(Err(ActorError::new("validation", "invalid_input", text)));
        let query: SendsQuery = match ciborium::from_reader(query) {
            Ok(query) => query,
            Err(error) => return invalid(format!("the query cannot be read: {error}")),
        };
        if let Some(work) = &query.keep {
            let kept = self.keep(work)?;
            return Ok(kept.map(|()| crate::stored::to_cbor(&SendsPage::default())));
        }
        let after = query.cursor.as_deref().map(|cursor| {
            let (status, id) = cursor.split_once('.')?;
            Some((status.parse().ok()?, id.parse().ok()?))
        });
        if after == Some(None) {
            return invalid("the cursor is not one of this route".into());
        }
        Ok(Ok(crate::stored::to_cbor(&self.page(&query, after.flatten())?)))
    }

    fn page(&mut self, query: &SendsQuery, after: Option<(SendStatus, SendId)>) -> io::Result<SendsPage> {
        let (mut page, mut bytes) = (SendsPage::default(), 0);
        for (status, kind) in KINDS {
            if query.status.is_some_and(|only| only != status) || after.is_some_and(|(at, _)| at > status) {
                continue;
            }
            let prefix = match (query.id, query.source) {
                (Some(id), _) => key_of(kind, id),
                (None, Some(source)) => keys::with_id(kind, source, &[]),
                (None, None) => kind.prefix().to_vec(),
            };
            let last = after
                .filter(|(at, _)| *at == status)
                .map(|(_, id)| key_of(kind, id));
            let (mut last, range) = (last.filter(|last| last.starts_with(&prefix)), Prefix::of(prefix));
            while let Some((key, value)) = self
                .commit
                .scan(
                    last.as_deref().map_or(range.start(), Bound::Excluded),
                    range.end(),
                    1,
                )?
                .pop()
            {
                let id = id_in(&key)?;
                page.sends.extend(self.visit((status, id), &value, query)?);
                (last, bytes) = (Some(key.to_vec()), bytes + ROW_COST + value.len());
                if bytes >= PAGE_BYTES || query.change.is_some() && self.commit.full() {
                    page.cursor = Some(format!("{}.{id}", status.name()));
                    return Ok(page);
                }
            }
        }
        Ok(page)
    }

    /// Shows a record, and changes it. `None` if the send is simply on its way, or if the change does not apply to it.
    fn visit(
        &mut self,
        (status, id): (SendStatus, SendId),
        value: &[u8],
        query: &SendsQuery,
    ) -> io::Result<Option<UndeliveredSend>> {
        // Nothing is wrong with a send in a backlog, so it is dropped only by its id.
        let (change, with_late) = (query.change, query.change.is_none() || query.id.is_some());
        let FailedRecord { at, error, mut send } = match status {
            SendStatus::Failed => codec::decode(value).map_err(io::Error::other)?,
            SendStatus::Waiting => {
                let send = StoredSend::from_bytes(value).map_err(io::Error::other)?;
                let Some((at, error)) = self.outbox.delay_of(id, &send, with_late) else {
                    return Ok(None);
                };
                FailedRecord { at, error, send }
            }
        };
        let (state, commit, context) = (self.copies, &*self.commit, self.context);
        let serving = Serving {
            state,
            commit,
            context,
        };
        if !serving.serves_send(id.source, &send)? {
            return Ok(None);
        }
        let view = self.view((status, id), &send, at, error)?;
        let pending = key_of(RecordKind::Send, id);
        match (change, status) {
            (None, _) => return Ok(Some(view)),
            // The move has read the records of the actor, and would bring the send back.
            _ if self.commit.get(&keys::move_out(id.source))?.is_some() => return Ok(None),
            (Some(SendsChange::Drop), _) => {
                match status {
                    SendStatus::Waiting => self.commit.delete(pending),
                    SendStatus::Failed => self.outbox.failed.delete(self.commit, id),
                }
                self.forget_work(id.source, &send)?;
            }
            (Some(SendsChange::Retry), _)
                if self.commit.get(&pending)?.is_some() || self.outbox.has_notice(id, send.retries) =>
            {
                return Ok(None);
            }
            (Some(SendsChange::Retry), _) => {
                (send.record.at, send.retries) = (self.context.clock.wall(), send.retries.saturating_add(1));
                send.mark.0.take_if(|mark| *mark == Mark::Told);
                send.record.op = with_own_key(send.record.op, id, send.retries);
                // In this order for a copy, which knows the send of a destroyed actor only by its old record.
                self.outbox.send_alone(self.commit, id, &send);
                self.outbox.failed.delete(self.commit, id);
            }
        }
        self.commit.end(id.source);
        Ok(Some(view))
    }

    fn view(
        &self,
        (status, id): (SendStatus, SendId),
        send: &StoredSend,
        since: WallMs,
        error: ActorError,
    ) -> io::Result<UndeliveredSend> {
        let source = actor_record(self.commit, id.source)?;
        // The preload says itself what the work of a TypeScript actor was.
        let hosted_action = action_of(&send.record.op);
        let message = match send.mark.0 == Some(Mark::Schedule) && hosted_action.is_none() {
            true => format!("it was a schedule: {}", error.message),
            false => error.message,
        };
        Ok(UndeliveredSend {
            id,
            status,
            source: source.map_or_else(
                || id.source.to_string(),
                |it| shown(&it.namespace, &it.name, &it.key),
            ),
            target: match &send.record.target {
                Target::Id(id) => id.to_string(),
                Target::Key {
                    namespace, name, key, ..
                } => shown(namespace, name, key),
            },
            action: hosted_action.unwrap_or_else(|| clinch_actor::action_of_send(&send.record.op).0),
            cause: format!("{}.{}", error.group, error.code),
            message: crate::diagnostics::misreads::shortened(&message),
            since,
        })
    }

    /// Warnings about the first sends of an actor that wait or have failed.
    pub(crate) fn warnings(&mut self, source: ActorId) -> io::Result<Vec<ActorWarning>> {
        let mut warnings = Vec::new();
        for (status, _) in KINDS {
            let query = SendsQuery {
                source: Some(source),
                status: Some(status),
                ..SendsQuery::default()
            };
            let (mut sends, status) = (self.page(&query, None)?.sends, status.name());
            sends.dedup_by_key(|send| (send.target.clone(), send.action.clone(), send.cause.clone()));
            for UndeliveredSend {
                target,
                action,
                cause,
                message,
                ..
            } in sends.into_iter().take(WARNINGS_MAX)
            {
                warnings.push(ActorWarning {
                    code: format!("send-{status}"),
                    message: format!("a {status} send of `{action}` to {target}: {cause}: {message} (see `clinch sends ls --from {source}`)"),
                });
            }
        }
        Ok(warnings)
    }
}
