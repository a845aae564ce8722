//! The causes of the work that a turn starts: sends, calls, queue messages, schedules and runs. Their keys for side effects come from these.
//!
//! Invariant: a cause depends only on the cause of the turn, the name of the actor, and what is started. It has no actor id, version or
//! present time, because a restore changes those.
//! Not here: the keys of steps (`workflow::keys`), storing causes (`clinch-shard`).

use std::collections::BTreeMap;

use bytes::Bytes;
use clinch_types::{CallOp, CallRequest, Consistency, RequestId, Target, codec, hash_128};

use crate::cbor::with_sorted_maps;
use crate::{ActorMeta, Error, MessageId, OutgoingCall, Stored, Turn, derived_request};

/// What a turn knows about causes.
#[derive(Default)]
pub(super) struct Causes {
    /// Its own key, if that is not the id of its request.
    pub(super) own: Option<RequestId>,
    /// What its work comes from, if that is not its own key.
    base: Option<u128>,
    /// Whether that is a message which it has popped.
    has_popped: bool,
    /// How often it has started the same work.
    started: BTreeMap<u128, u64>,
    updates: u64,
    /// The messages that it has received, and may still work on.
    received: Vec<Received>,
}

struct Received {
    queue: String,
    id: MessageId,
    key: u128,
    updates: u64,
}

impl ActorMeta {
    /// The key of this actor for a cause. A fork has another one, and an actor that a repeated send creates again has the same.
    pub fn key_for(&self, cause: u128) -> u128 {
        let cause = cause.to_be_bytes();
        let mut parts = vec![&cause[..], self.namespace.as_bytes(), self.name.as_bytes()];
        parts.extend(self.key.components().iter().map(|part| part.as_bytes()));
        hash_128(&parts)
    }
}

impl Stored {
    /// The key of the message for side effects.
    pub(crate) fn key(&self, actor: &ActorMeta) -> u128 {
        match self.cause {
            Some(cause) => actor.key_for(cause),
            // The id comes from the clock, so after a change of owner an empty queue may give one out again. Hence the content.
            None => hash_128(&[
                b"message",
                actor.id.as_bytes(),
                self.queue.as_bytes(),
                &self.id.0.to_be_bytes(),
                &self.body,
            ]),
        }
    }
}

/// A request as a cause. `None` for a call without a request id.
pub fn cause_in(request: RequestId) -> Option<u128> {
    (request.seq > 0).then(|| hash_128(&[&request.session.0.to_be_bytes(), &request.seq.to_be_bytes()]))
}

/// Begins the cause of a call, which travels in place of connection parameters. No CBOR begins so.
const CAUSE: u8 = 0xff;

/// The parameters of a call with this cause.
pub fn cause_as_params(cause: RequestId) -> Option<Bytes> {
    Some([vec![CAUSE], codec::encode(&cause).ok()?].concat().into())
}

/// Takes the cause out of a call.
pub fn take_cause(request: &mut CallRequest) -> Option<Box<RequestId>> {
    let cause = request
        .params
        .take_if(|params| request.door.is_none() && params.first() == Some(&CAUSE))?;
    codec::decode(&cause[1..]).ok()
}

impl Turn {
    /// Sets the key of this turn for side effects, before it runs.
    pub fn set_cause(&self, cause: RequestId) {
        self.causes(|causes| causes.own = Some(cause));
    }

    /// Makes this turn the next update of `parent`, before it runs.
    pub fn set_parent(&self, parent: &Self) {
        let (own, base) = parent.causes(|causes| {
            causes.received.retain(|message| parent.works_on(message));
            let (base, updates) = match &mut causes.received[..] {
                [only] => (Some(only.key), &mut only.updates),
                [] => (
                    cause_in(causes.own.unwrap_or(parent.request)),
                    &mut causes.updates,
                ),
                _ => (Some(parent.host.random_u128()), &mut causes.updates),
            };
            *updates += 1;
            (
                causes.own,
                base.map(|base| hash_128(&[&base.to_be_bytes(), &updates.to_be_bytes()])),
            )
        });
        self.causes(|causes| (causes.own, causes.base) = (own, base));
    }

    fn works_on(&self, message: &Received) -> bool {
        !self.life.leases().is_free(&message.queue, message.id)
    }

    pub(super) fn note_received(&self, queue: &str, id: MessageId, key: u128) {
        self.causes(|causes| {
            causes
                .received
                .retain(|message| message.key != key && self.works_on(message));

            causes.received.push(Received {
                queue: queue.to_owned(),
                id,
                key,
                updates: 0,
            });
        });
    }

    /// The message is the cause of the rest of this turn.
    pub(super) fn note_popped(&self, message: &Stored) {
        let key = message.key(&self.actor);
        self.causes(|causes| (causes.base, causes.has_popped) = (Some(key), message.cause.is_some()));
    }

    /// The key of the last message that this turn has popped, if that had a cause.
    pub(crate) fn popped(&self) -> Option<u128> {
        self.causes(|causes| causes.base.filter(|_| causes.has_popped))
    }

    /// Whether it is a firing of a single schedule that was set before layout 8.
    pub(crate) fn fires_without_cause(&self) -> bool {
        self.fire.as_ref().is_some_and(|fire| fire.name.is_none()) && self.own_cause().is_none()
    }

    /// The cause of the next work that this turn starts.
    pub(crate) fn cause_of(&self, work: &[&[u8]], arguments: &[u8]) -> u128 {
        let base = self
            .causes(|causes| causes.base)
            .or_else(|| cause_in(self.request_id()));
        let Some(base) = base else {
            return self.host.random_u128();
        };
        // The hooks of a connection may run in another turn of the same request.
        let work = hash_128(
            &[
                &[&base.to_be_bytes()[..], self.what.as_bytes(), &[self.kind as u8]],
                work,
                &[&*with_sorted_maps(arguments)],
            ]
            .concat(),
        );
        let count = self.causes(|causes| {
            *causes
                .started
                .entry(work)
                .and_modify(|count| *count += 1)
                .or_default()
        });
        self.actor.key_for(work.wrapping_add(count.into()))
    }

    /// As [`Turn::cause_of`]. `None` if the cluster cannot store it.
    pub(crate) fn stored_cause_of(&self, work: &[&[u8]], arguments: &[u8]) -> Option<u128> {
        self.host.stores_causes().then(|| self.cause_of(work, arguments))
    }

    /// The request id that the target of a send without an idempotency key shows. `None` if it cannot be stored.
    pub(crate) fn cause_of_send(&self, target: &Target, op: &CallOp) -> Result<Option<RequestId>, Error> {
        let other = Some(target).filter(|target| **target != Target::Id(self.actor.id));
        let other = codec::encode(&other).map_err(Error::internal)?;
        let cause = match op {
            CallOp::Action { name, args } => {
                self.stored_cause_of(&[b"action", &other, name.as_bytes()], args)
            }
            CallOp::Push { queue, body, .. } => {
                self.stored_cause_of(&[b"push", &other, queue.as_bytes()], body)
            }
            keyed => self.stored_cause_of(&[&other, &codec::encode(keyed).map_err(Error::internal)?], &[]),
        };
        Ok(cause.map(|cause| derived_request(&[&cause.to_be_bytes()])))
    }

    /// Gives an awaited call a cause as a send has, if a restore may repeat this turn.
    pub(crate) fn add_cause(&self, call: &mut OutgoingCall) -> Result<(), Error> {
        let is_plain = call.idempotency_key.is_none()
            && call.params.is_none()
            && call.door.is_none()
            && call.consistency == Consistency::Linearizable
            && matches!(call.op, CallOp::Action { .. } | CallOp::Push { .. });
        // A turn without a deadline may run for months, and would count each of its calls.
        if is_plain && self.deadline.is_some() && (self.fire.is_some() || self.own_cause().is_some()) {
            call.params = self
                .cause_of_send(&call.target, &call.op)?
                .and_then(cause_as_params);
        }
        Ok(())
    }
}
