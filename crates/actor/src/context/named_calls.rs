//! Gives names to the calls that a turn awaits, and notes whether one of them has written.
//!
//! Invariant: the names have nothing that a rerun changes, such as the id of the calling actor, and no two turns share one.
//! Not here: calls with an idempotency key, which steps derive (`workflow::call_keys`); recognising a name (`clinch-shard`).

use std::collections::BTreeMap;
use std::sync::Arc;

use clinch_types::{
    CallNames, CallOp, HttpBody, RequestId, Target, code, codec, group, hash_128, hosted, planted,
};

use super::call_sessions::CallSession;
use crate::cbor::with_sorted_maps;
use crate::{Error, OutgoingCall, Turn, derived_request};

/// What a turn knows about the calls that it awaits.
#[derive(Default)]
pub(super) struct NamedCalls {
    /// The request whose retry runs the turn again, if that is not its own.
    rerun_by: Option<RequestId>,
    session: Option<Arc<CallSession>>,
    /// How often it has made a call, by the hash of its action, and by that of its arguments too.
    counts: BTreeMap<u128, u64>,
    /// The last call of an action, by the hash of that, if it has left no record.
    void: BTreeMap<u128, Named>,
    /// Named calls without an answer.
    open: u32,
    has_written: bool,
    /// The hash of the arguments with which an idempotency key has succeeded, by that of target and key.
    keys: BTreeMap<u128, u128>,
}

/// The names of one call, and what they come from.
#[derive(Clone, Copy)]
struct Named {
    action: u128,
    arguments: u128,
    content: u128,
    position: u128,
    /// How many calls have had these names before.
    repeats: u64,
}

impl NamedCalls {
    pub(super) fn may_have_written(&self) -> bool {
        self.has_written || self.open > 0
    }

    fn count(&mut self, hash: u128) -> u128 {
        let count = self.counts.entry(hash).or_default();
        *count += 1;
        hash.wrapping_add((*count).into())
    }

    /// A call that repeats one without a record takes its names: a rerun may need fewer tries, and must find the one that has written.
    fn name(&mut self, action: u128, arguments: u128) -> Named {
        match self.void.remove(&action) {
            Some(last) if last.arguments == arguments => Named {
                repeats: last.repeats + 1,
                ..last
            },
            _ => Named {
                action,
                arguments,
                content: self.count(arguments),
                position: self.count(action),
                repeats: 0,
            },
        }
    }

    fn left_no_record(&mut self, named: Named) {
        let count = self.counts.get(&named.action).copied().unwrap_or_default();
        if named.position == named.action.wrapping_add(count.into()) {
            self.void.insert(named.action, named);
        }
    }
}

/// A named call under way. If it is dropped, it may have written.
pub(crate) struct OpenCall {
    turn: Arc<Turn>,
    _session: Arc<CallSession>,
    /// `None` for a raw request, whose error does not say whether it is stored.
    named: Option<Named>,
}

impl OpenCall {
    /// `is_stored`: the target has stored the answer.
    pub(crate) fn answered(self, error: Option<&Error>, is_stored: bool) {
        let may_have_written = |error: &Error| {
            error.is(group::GUARD, code::REQUEST_TIMEOUT) || error.is(group::ACTOR, code::PARTLY_DONE)
        };
        let has_written = is_stored || error.is_some_and(may_have_written);
        self.turn.named_calls(|calls| {
            calls.open -= 1;
            calls.has_written |= has_written;
            if let Some(named) = self.named.filter(|_| !has_written) {
                calls.left_no_record(named);
            }
        });
    }
}

/// A call with the user's idempotency key.
#[derive(Clone, Copy)]
pub(crate) struct KeyedCall {
    key: u128,
    arguments: u128,
}

/// What a call does, and its arguments. `None` for one that may be repeated.
fn parts_of(op: &CallOp) -> Option<([&[u8]; 3], &[u8])> {
    Some(match op {
        CallOp::Action { name, .. } if crate::workflow::call_keys::only_reads(name) => return None,
        CallOp::Action { name, args } => {
            let passed_on = hosted::text_in(args).filter(|_| name == hosted::CALL);
            ([b"action", passed_on.unwrap_or(name).as_bytes(), b""], args)
        }
        CallOp::Push { queue, body, .. } => ([b"push", queue.as_bytes(), b""], body),
        CallOp::Create => ([b"create", b"", b""], b""),
        CallOp::Destroy => ([b"destroy", b"", b""], b""),
        CallOp::Http(request) => {
            let body = match &request.body {
                HttpBody::Whole(body) => &body[..],
                HttpBody::Streamed { .. } => b"",
            };
            ([b"http", request.method.as_bytes(), request.uri.as_bytes()], body)
        }
        _ => return None,
    })
}

fn hash_of_arguments(before: u128, op: &CallOp, arguments: &[u8]) -> u128 {
    let before = before.to_be_bytes();
    match op {
        CallOp::Http(_) => hash_128(&[&before, arguments]),
        CallOp::Action { name, .. } if name == hosted::CALL => {
            hash_128(&[&before, &with_sorted_maps(hosted::bytes_in(arguments))])
        }
        _ => hash_128(&[&before, &with_sorted_maps(arguments)]),
    }
}

impl Turn {
    /// For a hook that runs again when this request does, before it runs.
    pub fn set_rerun_by(&self, request: RequestId) {
        self.named_calls(|calls| calls.rerun_by = Some(request));
    }

    /// Whether its action has asked to repeat its calls and updates in a rerun.
    pub fn is_of_repeatable_action(&self) -> bool {
        let actor_type = self.life.actor_type();
        let action = actor_type.action(self.what);
        action.is_some_and(|index| actor_type.actions()[index].is_repeatable)
    }

    /// Ends the naming. Returns the session of its calls if one may have written: [end](CallSession::end) it when no rerun can come.
    pub fn end_calls(&self) -> Option<Arc<CallSession>> {
        let (session, may_have_written) =
            self.stop_naming(|calls| Some((calls.session.take()?, calls.may_have_written())))?;
        if may_have_written && !planted!("calls-acknowledged-early") {
            return Some(session);
        }
        session.end();
        None
    }

    /// The target without the input of a creation, and without the id of this actor.
    fn address_of(&self, target: &Target) -> Option<Vec<u8>> {
        match target {
            Target::Id(id) if *id == self.actor.id => Some(Vec::new()),
            Target::Id(id) => Some(id.as_bytes().to_vec()),
            Target::Key {
                namespace, name, key, ..
            } => codec::encode(&(namespace, name, key)).ok(),
        }
    }

    /// Gives a call its names and its request id, if this turn may run again.
    pub(crate) fn name_call(self: &Arc<Self>, call: &mut OutgoingCall) -> Option<OpenCall> {
        let turn = self.calling_turn()?;
        let has_conn = call.client.as_ref().is_some_and(|client| client.conn.is_some());
        if turn.deadline.is_none()
            || call.idempotency_key.is_some()
            || has_conn
            || planted!("calls-without-names")
        {
            return None;
        }
        let (sessions, (what, arguments)) = (turn.host.call_sessions()?, parts_of(&call.op)?);
        let request = match turn.named_calls(|calls| calls.rerun_by) {
            Some(request) => request,
            None if turn.fire.is_some() => turn.request_id(),
            None => turn.request,
        };
        if request.seq == 0 || turn.is_of_repeatable_action() {
            return None;
        }
        // A request may run a hook and then its action, both under the name of the action.
        let action = hash_128(&[
            &request.session.0.to_be_bytes(),
            &request.seq.to_be_bytes(),
            &turn.fire.as_ref().map_or(0, |fire| fire.run).to_be_bytes(),
            turn.what.as_bytes(),
            &[turn.kind as u8],
            &turn.address_of(&call.target)?,
            what[0],
            what[1],
            what[2],
        ]);
        let arguments = hash_of_arguments(action, &call.op, arguments);
        // A TypeScript action that fails keeps what it has written.
        let is_hosted = matches!(&call.op, CallOp::Action { name, .. } if name == hosted::CALL);
        let (namespace, has_updated) = (CallNames::namespace_of(&turn.actor.namespace), turn.has_lasting());
        let (session, named) = turn.named_calls(|calls| {
            let session = calls
                .session
                .get_or_insert_with(|| sessions.take(|| turn.host.random_u128()))
                .clone();
            let named = calls.name(action, arguments);
            calls.open += 1;
            call.request = Some(session.next_request());
            call.names = Some(Box::new(CallNames {
                content: named.content,
                position: named.position,
                namespace,
                fence: session.all.fence_of(turn.actor.id.slot()),
                ownership: session.all.ownership,
                stores_refusal: calls.has_written || has_updated || is_hosted,
            }));
            (session, named)
        });
        if named.repeats > 0 && call.cause.is_none() {
            // Otherwise its target would have the same key for side effects as in the last try.
            let (content, repeats) = (named.content.to_be_bytes(), named.repeats.to_be_bytes());
            call.cause = Some(Box::new(derived_request(&[b"repeat", &content, &repeats])));
        }
        Some(OpenCall {
            turn,
            _session: session,
            named: (!matches!(call.op, CallOp::Http(_))).then_some(named),
        })
    }

    /// Refuses a call whose idempotency key has succeeded in this turn with other arguments: its target would skip it.
    pub(crate) fn check_key(&self, call: &OutgoingCall) -> Result<Option<KeyedCall>, Error> {
        // Other background work may run for months, and would remember each key.
        let is_short = self.deadline.is_some() || self.attempt_of_step().is_some();
        let Some(text) = call.idempotency_key.as_deref().filter(|_| is_short) else {
            return Ok(None);
        };
        let Some(((_, arguments), address)) = parts_of(&call.op).zip(self.address_of(&call.target)) else {
            return Ok(None);
        };
        let key = hash_128(&[&address, text.as_bytes()]);
        let arguments = hash_of_arguments(key, &call.op, arguments);
        if self.named_calls(|calls| calls.keys.get(&key).is_some_and(|first| *first != arguments)) {
            let message = format!(
                "`{}` has already used the idempotency key {text:?} for this actor, with other arguments, so this call was not made: \
                 give each call its own key, or none",
                self.what
            );
            return Err(Error::new(group::ACTOR, code::KEY_REUSED, message));
        }
        Ok(Some(KeyedCall { key, arguments }))
    }

    pub(crate) fn key_succeeded(&self, KeyedCall { key, arguments }: KeyedCall) {
        self.named_calls(|calls| calls.keys.insert(key, arguments));
    }
}
