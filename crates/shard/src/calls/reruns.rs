//! What keeps a turn that runs again from repeating its effects: admits named calls, and stores the answers of requests that have had effects.
//!
//! Invariant: an error that invites a retry never leaves after an effect. It becomes `partly_done`.
//! Not here: the tables (`named`, `unfinished`).

use clinch_actor::Turn;
use clinch_types::keyed::{Idempotency, Progress};
use clinch_types::{
    ActorError, ActorId, CallError, CallMeta, CallNames, CallOp, CallReply, CallRequest, RegionId, RequestId,
    WallMs, code, delays_work, group, planted, wire,
};

use super::named::Found;
use super::rejections::RejectionRecord;
use super::unfinished::Provisional;
use super::{Admission, Calls};
use crate::store::commit::Commit;
use crate::store::keys;
use crate::{PendingCall, Release, ReplyTo};

/// What is taken out of a request with names, until it is known that its actor is in this region.
pub(crate) struct NamedArrival {
    names: Box<CallNames>,
    /// The request id from the caller, and its `acked_below`.
    sent_as: (RequestId, u64),
    /// As [`PendingCall::unsure`].
    unsure: Option<Box<RequestId>>,
    /// An id in the slot of the target.
    target: ActorId,
}

impl NamedArrival {
    /// Leaves the request without an id. Its answer will say whether it is stored.
    pub(crate) fn take(
        request: &mut CallRequest,
        region: RegionId,
        reply: ReplyTo,
    ) -> (Option<Self>, ReplyTo) {
        let Some(names) = request.names.take() else {
            return (None, reply);
        };
        let arrival = Self {
            names,
            sent_as: (request.id, request.acked_below()),
            unsure: request.id_of_uncertain_retry().map(Box::new),
            target: ActorId::new(region, request.target.slot(), 0),
        };
        request.id = RequestId::default();
        match request.op {
            CallOp::Http(_) => (Some(arrival), reply),
            _ => (
                Some(arrival),
                ReplyTo::Keyed(Idempotency::Ignored, Box::new(reply)),
            ),
        }
    }
}

fn partly_done(message: String) -> ActorError {
    ActorError::new(group::ACTOR, code::PARTLY_DONE, message)
}

impl Calls {
    /// Returns a named call if it must run. Otherwise it is answered, or waits for the first one.
    pub(crate) fn admit_named(
        &mut self,
        commit: &mut Commit,
        arrival: NamedArrival,
        call: PendingCall,
        (shard, now): (clinch_types::ShardId, WallMs),
    ) -> Option<PendingCall> {
        let (names, (sent_as, acked_below)) = (&*arrival.names, arrival.sent_as);
        let refuse = |commit: &mut Commit, call, error: CallError| {
            commit.answer_after(commit.horizon(), call, Err(error));
            None
        };
        if !self.dedup.pass_fence(names.fence, names.ownership, now) && !planted!("calls-without-fence") {
            let message = "the calling actor has changed its owner";
            return refuse(
                commit,
                call,
                ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into(),
            );
        }
        self.acknowledge(sent_as.session, acked_below);
        let (found, is_known) = (self.named.look(names), self.knows(arrival.sent_as));
        let request = match found {
            Found::Answered(..) | Found::UnderWay if !is_known || self.named.is_stored(names.content) => {
                CallNames::request_of(names.content)
            }
            _ if is_known => return self.run_as(commit, arrival.sent_as, call),
            Found::Taken => {
                let message = "an interrupted attempt of the calling turn has made this call with other arguments, and that has taken \
                               effect. For arguments that change, such as a time, use `.send()`, an idempotency key or `#[action(repeatable)]`";
                return refuse(commit, call, partly_done(message.to_owned()).into());
            }
            Found::Contested => {
                let reason = "a call of an interrupted attempt of the calling turn still runs".to_owned();
                return refuse(commit, call, CallError::Unavailable { shard, reason });
            }
            _ => CallNames::request_of(names.content),
        };
        let admitted = match found {
            Found::Answered(batch, result) => {
                commit.after(batch, Release::call(request, call.reply, result, None));
                None
            }
            _ => self.run_as(commit, (request, 0), call),
        };
        if admitted.is_some() {
            self.named.begin(names, arrival.target);
        }
        if !is_known {
            self.named.follow(names.content, sent_as);
        }
        let unsure = arrival.unsure;
        admitted.map(|call| PendingCall { unsure, ..call })
    }

    /// Gives the call a request id. Returns it unless it repeats the request with that id.
    pub(super) fn run_as(
        &mut self,
        commit: &mut Commit,
        (request, acked_below): (RequestId, u64),
        call: PendingCall,
    ) -> Option<PendingCall> {
        match self.admit(request, acked_below, call.reply) {
            Admission::Run(reply) => {
                return Some(PendingCall {
                    request,
                    reply,
                    ..call
                });
            }
            Admission::Joined => {}
            Admission::Known { seq, answer } => commit.after(seq, answer),
            Admission::Settled(answer) => commit.after(commit.horizon(), answer),
        }
        None
    }

    /// A turn for this call has ended. Call it before the call is answered.
    pub(crate) fn turn_ended(&mut self, call: &PendingCall, turn: &Turn) {
        if let Some(content) = CallNames::content_in(call.request) {
            self.named.ran_in(content, turn.actor.id);
        }
        if call.request.seq > 0
            && let Some(session) = turn.end_calls()
        {
            let request = self.unfinished.add(call.request);
            (request.actor, request.is_long, request.has_effects) = (turn.actor.id, call.long_dedup, true);
            request.sessions.push(session);
        }
    }

    /// An action without `self` begins. `may_repeat`: after an interruption it runs again, with all its updates.
    pub(crate) fn interleaved_began(&mut self, call: &PendingCall, actor: ActorId, may_repeat: bool) {
        if call.request.seq > 0 && (!may_repeat || self.keyed.has(call.request)) {
            let request = self.unfinished.add(call.request);
            (request.actor, request.is_long) = (actor, call.long_dedup);
            if !may_repeat && !planted!("updates-repeat") {
                request.provisional = Provisional::Wanted;
            }
        }
    }

    /// The batch being filled has an update of the action with this request.
    pub(crate) fn updated(&mut self, commit: &mut Commit, turn: &Turn, meta: CallMeta, now: WallMs) {
        let id = turn.request;
        let Some(request) = self
            .unfinished
            .get_mut(id)
            .filter(|request| !request.is_answer_stored)
        else {
            return;
        };
        request.has_effects = true;
        if request.provisional != Provisional::Wanted {
            return;
        }
        request.provisional = Provisional::Stored;
        let (long, what) = (request.is_long, turn.what);
        let error = partly_done(format!(
            "`{what}` was interrupted after it had committed an update, so it is not run again. If its updates may be repeated, mark it \
             with `#[action(repeatable)]`"
        ));
        if !self.store_by_name_or_key(commit, id, (meta, &error), now) {
            // Only in the store: until the answer, this owner lets retries wait for it.
            let record = clinch_types::codec::encode(&RejectionRecord { long, error });
            commit.put_encoded(keys::rejection(id), record, "a rejection");
        }
    }

    /// Notes that the batch being filled gets the reply of a request. Returns whether an answer was stored before.
    pub(super) fn reply_stored(&mut self, commit: &mut Commit, id: RequestId) -> bool {
        let Some(request) = self.unfinished.get_mut(id) else {
            return false;
        };
        if request.provisional == Provisional::Stored
            && CallNames::content_in(id).is_none()
            && !self.keyed.has(id)
        {
            commit.delete(keys::rejection(id));
        }
        std::mem::replace(&mut request.is_answer_stored, true)
    }

    /// The actor of a call, if this result must be stored although its turn has written nothing here.
    pub(crate) fn must_store(
        &mut self,
        id: RequestId,
        result: &Result<CallReply, CallError>,
    ) -> Option<ActorId> {
        if self.unfinished.must_store(id) {
            return self.unfinished.get_mut(id).map(|request| request.actor);
        }
        let content = CallNames::content_in(id)?;
        let is_final = matches!(result, Err(whole @ CallError::Failed(error)) if !delays_work(error) && wire::redirect_in(whole).is_none());
        self.named.stores_refusal(content).filter(|_| is_final)
    }

    /// Stores such a result, and returns what its caller gets.
    pub(crate) fn store(
        &mut self,
        commit: &mut Commit,
        call: &PendingCall,
        (meta, result): (CallMeta, Result<CallReply, CallError>),
        now: WallMs,
    ) -> Result<CallReply, CallError> {
        let request = (call.request, call.long_dedup);
        let error = match result {
            Ok(reply) => {
                self.record(commit, request, &reply, now);
                return Ok(reply);
            }
            Err(CallError::Failed(error)) if !delays_work(&error) => error,
            Err(error @ CallError::Deadlock { .. }) => error.into_actor_error(),
            Err(error) => partly_done(format!(
                "the action is not run again, because it may have had effects before this error: {error}"
            )),
        };
        self.store_error(commit, request, (meta, &error), now);
        Err(error.into())
    }

    /// Stores the error of a call that has names or an idempotency key. Returns whether it has.
    fn store_by_name_or_key(
        &mut self,
        commit: &mut Commit,
        id: RequestId,
        (meta, error): (CallMeta, &ActorError),
        now: WallMs,
    ) -> bool {
        match CallNames::content_in(id) {
            Some(content) => self
                .named
                .store(commit, content, (meta, Some(Err(error.clone()))), now),
            None if self.keyed.has(id) => {
                self.keyed
                    .record(commit, id, meta, Progress::Ended(Err(error.clone())))
            }
            None => return false,
        }
        true
    }

    /// The message of a sender that waits is in its queue.
    pub(crate) fn message_queued(&mut self, commit: &mut Commit, id: RequestId, meta: CallMeta, now: WallMs) {
        match CallNames::content_in(id) {
            Some(content) => self.named.store(commit, content, (meta, None), now),
            None => self.keyed.record(commit, id, meta, Progress::Begun(0)),
        }
    }

    /// Stores the error of a request that must not run again, such as that of a rejected message.
    pub(crate) fn store_error(
        &mut self,
        commit: &mut Commit,
        (id, is_long): (RequestId, bool),
        failed: (CallMeta, &ActorError),
        now: WallMs,
    ) {
        if let Some(request) = self.unfinished.get_mut(id) {
            request.is_answer_stored = true;
        }
        if !self.store_by_name_or_key(commit, id, failed, now) {
            self.record_rejection(commit, (id, is_long), failed.1, now);
        }
    }
}
