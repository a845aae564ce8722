//! Decides whether a call with an idempotency key runs, waits for the first one, gets its answer, or is refused.
//!
//! Invariant: a call with another fingerprint learns nothing of the answer.
//! Not here: finding the region of the actor. That comes first, because it may bring the records.

use std::io;

use clinch_actor::Durability;
use clinch_types::keyed::{self as call_key, Answer, CallKey, Idempotency, Keyed, Progress, Step};
use clinch_types::{
    ActorError, ActorId, CallError, CallMeta, CallOp, CallReply, CallRequest, Epoch, Key, RequestId,
    SessionId, Target, Version, code, codec, group, hash_128, hosted,
};

use super::Call;
use crate::calls::Calls;
use crate::regions::copies::{CopiesState, Serving};
use crate::regions::moves::Moves;
use crate::runtime::actors::Actors;
use crate::store::commit::Commit;
use crate::store::keyed::{self, Content, KeyedRecord};
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::{Context, PendingCall, ReplyTo};

/// What is taken out of a request with a key, until it is known that its actor is in this region.
pub(crate) struct Arrived {
    key: CallKey,
    step: Option<Box<Step>>,
    /// The request id from the router, and its `acked_below`.
    sent_as: (RequestId, u64),
    /// As [`PendingCall::send`].
    send: Option<Box<RequestId>>,
    /// As [`PendingCall::unsure`].
    unsure: Option<Box<RequestId>>,
}

impl Arrived {
    /// Leaves the plain operation in the request, without a request id. A step leaves a look: it creates and wakes nothing.
    pub(crate) fn take(request: &mut CallRequest) -> Option<Box<Self>> {
        let Keyed { key, op } = match std::mem::replace(&mut request.op, CallOp::Look) {
            CallOp::Keyed(keyed) => *keyed,
            other => {
                request.op = other;
                return None;
            }
        };
        let step = op.into_plain().map(|op| request.op = op).err();
        let send = request.id_of_send().map(Box::new);
        let unsure = request.id_of_uncertain_retry().map(Box::new);
        let sent_as = (request.id, request.acked_below());
        request.id = RequestId::default();
        Some(Box::new(Self {
            key,
            step,
            sent_as,
            send,
            unsure,
        }))
    }
}

/// What the actor of a call does with keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Replicated,
    /// It may lose the effect of a call, and must lose the answer with it.
    Lossy,
    /// The node of its runner writes the records.
    Hosted,
}

/// Where the record of a call is.
struct Place {
    namespace: String,
    actor: KeyHash,
    kind: Kind,
    request: RequestId,
    key: Vec<u8>,
}

/// The parts of a shard that admit calls with keys.
pub(crate) struct Keys<'a> {
    pub(crate) context: &'a Context,
    pub(crate) epoch: Epoch,
    pub(crate) commit: &'a mut Commit,
    pub(crate) calls: &'a mut Calls,
    pub(crate) actors: &'a Actors,
    pub(crate) moves: &'a Moves,
    pub(crate) copies: &'a CopiesState,
}

impl Keys<'_> {
    /// Returns the call if it must run. Otherwise it is answered, or waits for the first one.
    pub(crate) fn admit(
        &mut self,
        arrived: Option<Box<Arrived>>,
        target: &Target,
        op: &mut CallOp,
        call: PendingCall,
    ) -> io::Result<Option<PendingCall>> {
        let Some(arrived) = arrived else {
            return self.admit_of_earlier_release(target, op, call);
        };
        let place = self.place(target, &arrived.key.text)?;
        if let (Target::Id(id), Some(place)) = (target, &place) {
            let serving = Serving {
                state: self.copies,
                commit: self.commit,
                context: self.context,
            };
            if let Some(error) = serving.not_served(&place.namespace)
                && !serving.is_own(*id, &place.namespace)?
            {
                return Ok(self.answer(call, Err(error)));
            }
        }
        let Arrived {
            key,
            step,
            sent_as,
            send,
            unsure,
        } = *arrived;
        let call = PendingCall { send, unsure, ..call };
        match (step, place) {
            (None, Some(place)) => self.admit_call((key, sent_as), place, op, call),
            // There is no such actor, but an earlier release may have recorded its last answer.
            (None, None) => Ok(self.run_as(sent_as, call)),
            (Some(step), place) => {
                let Some(call) = self.run_as(sent_as, call) else {
                    return Ok(None);
                };
                let result = self.step(&key, *step, target, place)?;
                Ok(self.answer(call, result))
            }
        }
    }

    fn admit_call(
        &mut self,
        (key, sent_as): (CallKey, (RequestId, u64)),
        place: Place,
        op: &mut CallOp,
        mut call: PendingCall,
    ) -> io::Result<Option<PendingCall>> {
        let (request, fingerprint) = (place.request, key.fingerprint);
        if self.commit.store().inheritance().is_some() {
            self.calls
                .recall(self.commit, request, self.context.clock.wall())?;
        }
        let told = |call: PendingCall, what| match key.is_http {
            true => PendingCall {
                reply: ReplyTo::Keyed(what, Box::new(call.reply)),
                ..call
            },
            false => call,
        };
        if place.kind == Kind::Hosted && key.is_http {
            // The gateway has taken it for a Rust actor. The call will be refused.
            return Ok(self.run_as(sent_as, call));
        }
        if let Some(first) = self.calls.keyed.0.get(&request) {
            return Ok(match first.fingerprint == fingerprint {
                true => self.run_as((request, 0), told(call, Idempotency::Replayed)),
                false => self.answer(call, Err(reused())),
            });
        }
        let what = match self.stored(&place.key, fingerprint)? {
            Err(error) => return Ok(self.answer(call, Err(error))),
            Ok(Some((meta, Progress::Ended(answer)))) => {
                return Ok(self.answer(told(call, Idempotency::Replayed), replayed(meta, answer)));
            }
            // The queue or the node of the runner recognises it.
            Ok(Some((_, Progress::Begun(_)))) => Idempotency::Replayed,
            Ok(None) if (place.kind == Kind::Lossy && key.is_http) || self.calls.knows(sent_as) => {
                return Ok(self.run_as(sent_as, told(call, Idempotency::Ignored)));
            }
            Ok(None) => Idempotency::First,
        };
        if let Err(error) = key.check() {
            return Ok(self.answer(call, Err(error.into())));
        }
        call.long_dedup = true;
        Ok(match (place.kind, op) {
            // A Rust program has used the key before layout 7.
            _ if self.calls.knows((request, 0)) => match key.is_http {
                true => self.answer(call, Err(reused())),
                false => self.run_as((request, 0), call),
            },
            (Kind::Hosted, CallOp::Action { name, args }) if name == hosted::CALL => {
                hosted::add_key(args, &key.text);
                Some(call)
            }
            (Kind::Lossy, _) if what == Idempotency::First => {
                self.run_as((in_memory(request, fingerprint), 0), call)
            }
            _ => {
                let (Place { namespace, actor, .. }, admitted) = (place, self.context.clock.wall());
                let running = Call {
                    namespace,
                    actor,
                    fingerprint,
                    admitted,
                    is_of_step: !key.is_http && key.text.starts_with(call_key::OF_STEP),
                };
                self.calls.keyed.0.insert(request, running);
                self.run_as((request, 0), told(call, what))
            }
        })
    }

    /// A client of an earlier release sends only the request id of its key. By key, that is the one under which the answer is recorded.
    fn admit_of_earlier_release(
        &mut self,
        target: &Target,
        op: &CallOp,
        call: PendingCall,
    ) -> io::Result<Option<PendingCall>> {
        let (
            Target::Key {
                namespace, name, key, ..
            },
            1,
        ) = (target, call.request.seq)
        else {
            return Ok(Some(call));
        };
        let key = keyed::of_call(target.slot(), KeyHash::of(namespace, name, key), call.request);
        Ok(match self.stored(&key, call_key::fingerprint(op))? {
            Ok(Some((meta, Progress::Ended(answer)))) => self.answer(call, replayed(meta, answer)),
            Ok(_) => Some(call),
            Err(error) => self.answer(call, Err(error)),
        })
    }

    /// Reads or changes a record for the node of a runner. A workflow may read that of any actor, to learn whether its call has written.
    fn step(
        &mut self,
        key: &CallKey,
        step: Step,
        target: &Target,
        place: Option<Place>,
    ) -> io::Result<Result<CallReply, CallError>> {
        let (shard, epoch, fingerprint) = (self.context.id, self.epoch, key.fingerprint);
        let actor = match target {
            Target::Id(id) => *id,
            Target::Key { .. } => ActorId::default(),
        };
        let Some(place) =
            place.filter(|place| place.kind == Kind::Hosted || step == Step::Look && !key.is_http)
        else {
            let message = format!("there is no TypeScript actor {actor}");
            return Ok(Err(ActorError::new(group::ACTOR, code::NOT_FOUND, message).into()));
        };
        if self.moves.is_under_way(actor) || self.commit.full() {
            let reason =
                "the idempotency key cannot be recorded now: its actor moves, or its owner is behind".into();
            return Ok(Err(CallError::Unavailable { shard, reason }));
        }
        let (meta, before) = match self.stored(&place.key, fingerprint)? {
            Ok(Some((meta, progress))) => (meta, Some(progress)),
            Ok(None) => (
                CallMeta {
                    actor,
                    shard,
                    epoch,
                    version: Version::default(),
                    created: false,
                },
                (place.kind == Kind::Lossy && self.calls.knows((in_memory(place.request, fingerprint), 0)))
                    .then_some(Progress::Begun(1)),
            ),
            Err(error) => return Ok(Err(error)),
        };
        let after = match (target, step, &before) {
            (Target::Id(_), Step::Begin(attempt), None) => Some(Progress::Begun(attempt)),
            (Target::Id(_), Step::End(attempt, answer), Some(Progress::Begun(first)))
                if attempt == *first =>
            {
                answer.map(Progress::Ended)
            }
            _ => before.clone(),
        };
        let output = codec::encode(&after).map_err(io::Error::other)?;
        if after != before {
            let (at, namespace) = (self.context.clock.wall(), place.namespace);
            match after.map(|progress| Content::Call {
                fingerprint,
                progress,
            }) {
                Some(content) => KeyedRecord {
                    at,
                    namespace,
                    meta,
                    content,
                }
                .put(self.commit, place.key),
                None => self.commit.delete(place.key),
            }
            self.commit.end(ActorId::default());
        }
        Ok(Ok(CallReply { meta, output }))
    }

    /// `None` for an id that this shard knows nothing of.
    fn place(&self, target: &Target, text: &str) -> io::Result<Option<Place>> {
        let place = |namespace: &str, name: &str, key: &Key| {
            let (actor, request) = (
                KeyHash::of(namespace, name, key),
                call_key::request_id_by_key(namespace, name, key, text),
            );
            let kind = match self
                .context
                .registry
                .get(name)
                .map(|found| found.options().durability)
            {
                _ if hosted::is_hosted(name) => Kind::Hosted,
                Some(Durability::Replicated) | None => Kind::Replicated,
                Some(Durability::MayLose(_) | Durability::MayLoseEverything) => Kind::Lossy,
            };
            let (namespace, key) = (
                namespace.to_owned(),
                keyed::of_call(target.slot(), actor, request),
            );
            Ok(Some(Place {
                namespace,
                actor,
                kind,
                request,
                key,
            }))
        };
        let id = match target {
            Target::Key {
                namespace, name, key, ..
            } => return place(namespace, name, key),
            Target::Id(id) => *id,
        };
        if let Some(awake) = self.actors.get(&id) {
            return place(&awake.meta.namespace, &awake.meta.name, &awake.meta.key);
        }
        if let Some(record) = self.commit.get(&keys::record(id))? {
            let record: ActorRecord = codec::decode(&record).map_err(io::Error::other)?;
            return place(&record.namespace, &record.name, &record.key);
        }
        match KeyedRecord::get(self.commit, &keyed::of_destroyed(id))? {
            Some(KeyedRecord {
                namespace,
                content: Content::Destroyed { name, key },
                ..
            }) => place(&namespace, &name, &key),
            _ => Ok(None),
        }
    }

    /// The record of a call. The inner error says that it is that of another call.
    fn stored(
        &self,
        key: &[u8],
        wanted: u128,
    ) -> io::Result<Result<Option<(CallMeta, Progress)>, CallError>> {
        let record = KeyedRecord::get(self.commit, key)?.map(|record| match record.content {
            Content::Call {
                fingerprint,
                progress,
            } if fingerprint == wanted => Ok((record.meta, progress)),
            Content::Call { .. } | Content::Destroyed { .. } => Err(reused()),
        });
        Ok(record.transpose())
    }

    fn run_as(&mut self, request: (RequestId, u64), call: PendingCall) -> Option<PendingCall> {
        self.calls.run_as(self.commit, request, call)
    }

    /// Answers when all that the call may have seen is committed. Nothing is left to run.
    fn answer(&mut self, call: PendingCall, result: Result<CallReply, CallError>) -> Option<PendingCall> {
        self.commit.answer_after(self.commit.horizon(), call, result);
        None
    }
}

/// Answers in memory have no fingerprint, so each action gets its own request id.
fn in_memory(request: RequestId, fingerprint: u128) -> RequestId {
    let session = SessionId(hash_128(&[
        &request.session.0.to_be_bytes(),
        &fingerprint.to_be_bytes(),
    ]));
    RequestId { session, ..request }
}

fn replayed(meta: CallMeta, answer: Answer) -> Result<CallReply, CallError> {
    Ok(CallReply {
        meta,
        output: answer?,
    })
}

fn reused() -> CallError {
    let message = "this actor has had another call with the same idempotency key, so this one was not run. If this is a retry, the first \
                   attempt may have taken effect: keep the key, and send the arguments, cookie and authorization of that attempt. Only \
                   a new call gets its own key";
    ActorError::new(group::ACTOR, code::KEY_REUSED, message).into()
}
