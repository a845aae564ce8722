//! Shows, replaces and destroys an actor that cannot be woken: its state does not decode or is damaged, its type has no code, or its
//! `on_wake` or a migration of its database fails. Also runs an operator's SQL there, and an operator's commands in a paused actor.
//!
//! Invariant: a repair runs no hook. It is committed before it is answered, and before any answer of the repaired actor.
//! Not here: the same operations on an awake actor (`inspect`, `life`).

use std::io;
use std::panic::AssertUnwindSafe;

use bytes::Bytes;
use clinch_actor::database::SqlRequest;
use clinch_actor::{ActorType, Any, Durability, Error};
use clinch_types::{ActorId, CallError, CallOp, CallReply, Version, code, codec, group, hosted, limits};

use super::Shard;
use crate::calls::not_hosted;
use crate::diagnostics::misreads::Misread;
use crate::runtime::run::panic_text;
use crate::store::keys::{self, ActorRecord, KeyHash};
use crate::store::kinds::RecordKind;
use crate::store::states::{self, Head, StateError};
use crate::{PendingCall, Work};

/// What can be done to an actor without waking it.
pub(super) enum Repair {
    Inspect,
    Replace(Bytes),
    Destroy,
    /// A request for the database, as CBOR.
    Sql(Vec<u8>),
    /// Only for a paused actor, as is the next one.
    ClearQueues,
    /// A built-in action that runs no action, hook or step of the application.
    Action(String, Bytes),
}

impl Repair {
    pub(super) fn of_op(op: CallOp) -> Option<Self> {
        match op {
            CallOp::Inspect => Some(Self::Inspect),
            CallOp::ReplaceState { state } => Some(Self::Replace(state.into())),
            CallOp::Destroy => Some(Self::Destroy),
            CallOp::Sql { request } => Self::of_sql(request),
            CallOp::ClearQueues => Some(Self::ClearQueues),
            CallOp::Action { name, args } => Self::of_action(&name, args.into()),
            _ => None,
        }
    }

    pub(super) fn of_work(work: &Work, actor_type: &dyn ActorType) -> Option<Self> {
        match work {
            Work::Inspect { .. } => Some(Self::Inspect),
            Work::ReplaceState { state, .. } => Some(Self::Replace(state.clone())),
            Work::Destroy { .. } => Some(Self::Destroy),
            Work::Sql { payload, .. } => Self::of_sql(payload.to_vec()),
            Work::ClearQueues { .. } => Some(Self::ClearQueues),
            Work::Action { index, args, .. } => {
                Self::of_action(actor_type.actions()[*index].name, args.clone())
            }
            _ => None,
        }
    }

    fn of_action(name: &str, args: Bytes) -> Option<Self> {
        (name == hosted::INSPECT || clinch_actor::is_workflow_repair(name, &args))
            .then(|| Self::Action(name.to_owned(), args))
    }

    /// An export needs one activation for all of its steps, so it is no repair.
    fn of_sql(request: Vec<u8>) -> Option<Self> {
        let decoded = clinch_actor::decode("the request", &request);
        matches!(decoded, Ok(SqlRequest::Query(_) | SqlRequest::Execute(_))).then_some(Self::Sql(request))
    }
}

/// A state of an earlier code version as the present one has it, because a replacement is read so. `None` if its migration fails.
pub(super) fn migrated(kind: &dyn clinch_actor::ActorType, code: u32, state: &[u8]) -> Option<Vec<u8>> {
    let migrate = AssertUnwindSafe(|| {
        let mut out = Vec::new();
        kind.encode(&kind.decode(code, state).ok()?, &mut out)
            .ok()
            .map(|_| out)
    });
    (code < kind.version()).then(|| std::panic::catch_unwind(migrate).ok())??
}

impl Shard {
    /// Answers a call for an actor that did not wake, for the reason `error`. A repair is done if this shard serves the actor.
    pub(super) fn repair_or_refuse(
        &mut self,
        id: ActorId,
        repair: Option<Repair>,
        call: PendingCall,
        error: CallError,
    ) {
        if call.send.is_some() {
            let exists = !matches!(self.commit.get(&keys::record(id)), Ok(None));
            return self.answer_after(0, call, Err(crate::sends::refusals::of_start(error, exists)));
        }
        let takes_commands = self.pauses.has(id) && call.caller.is_none();
        let Some(repair) = repair
            .filter(|repair| takes_commands || !matches!(repair, Repair::ClearQueues | Repair::Action(..)))
        else {
            return self.answer(call, Err(error));
        };
        let (record, head) = match self.repairable(id) {
            Ok(Some(found)) => found,
            Ok(None) => return self.answer_after(self.commit.horizon(), call, Err(error)),
            Err(unreadable) => {
                self.commit.unreadable(&unreadable);
                return self.answer(call, Err(error));
            }
        };
        match repair {
            Repair::Inspect => self.inspect_stored(id, &record, call, error),
            Repair::Sql(request) => self.run_alone((id, record), CallOp::Sql { request }, call, error),
            Repair::ClearQueues => self.run_alone((id, record), CallOp::ClearQueues, call, error),
            Repair::Action(name, args) => self.run_alone(
                (id, record),
                CallOp::Action {
                    name,
                    args: args.into(),
                },
                call,
                error,
            ),
            _ if self.commit.full() => {
                let (shard, reason) = (self.context.id, "the batch being filled is full".into());
                self.answer(call, Err(CallError::Unavailable { shard, reason }));
            }
            Repair::Replace(state) => self.replace_stored(id, (&record, &head), call, &state),
            Repair::Destroy => {
                let is_paused = self.pauses.has(id);
                if let Some(error) = not_hosted::refusal(&record.name, &CallOp::Destroy, &call, is_paused) {
                    return self.answer(call, Err(error.into()));
                }
                tracing::warn!(actor = %id, name = record.name, "an actor that cannot be woken is destroyed; `on_destroy` does not run");
                let hash = KeyHash::of(&record.namespace, &record.name, &record.key);
                // Without code, it is not known whether its connections have missed events.
                let is_lossy = self
                    .actor_type(&record.name)
                    .is_none_or(|kind| kind.options().durability != Durability::Replicated);
                self.diagnostics.wake_failures.forget(id);
                self.delete_actor((id, hash), (head.version, is_lossy), Some(call), Vec::new());
            }
        }
    }

    /// The record and the head of a sleeping actor that this shard serves.
    fn repairable(&self, id: ActorId) -> io::Result<Option<(ActorRecord, Head)>> {
        if self.actors.contains(&id) || self.is_held(id) || self.serving().is_elsewhere(id)? {
            return Ok(None);
        }
        let Some(record) = self.commit.get(&keys::record(id))? else {
            return Ok(None);
        };
        let record = codec::decode(&record).map_err(io::Error::other)?;
        Ok(states::read_head(self.commit.store(), id)?.map(|head| (record, head)))
    }

    /// Loads the actor for one request, without its hooks and migrations. Other calls wait until it has left memory again.
    fn run_alone(
        &mut self,
        (id, record): (ActorId, ActorRecord),
        op: CallOp,
        call: PendingCall,
        why: CallError,
    ) {
        if let Err(error) = self.load_actor(id, record) {
            self.commit.unreadable(&error);
        }
        if !self.actors.contains(&id) {
            return self.answer(call, Err(why));
        }
        self.enqueue_call(id, op, call);
        self.enqueue(id, Work::Leave);
    }

    fn inspect_stored(&mut self, id: ActorId, record: &ActorRecord, call: PendingCall, why: CallError) {
        let state = match states::read(self.commit.store(), id) {
            Ok(stored) => stored.map(|stored| {
                let migrated = self
                    .actor_type(&record.name)
                    .and_then(|kind| migrated(&*kind, stored.code, &stored.state));
                migrated.map_or(stored.state, Into::into)
            }),
            Err(StateError::Damaged(_)) => None,
            Err(StateError::Store(error)) => {
                self.commit.unreadable(&error);
                return self.answer(call, Err(why));
            }
        };
        let has_state = self.actor_type(&record.name).is_none_or(|kind| kind.has_state());
        let known = self
            .diagnostics
            .misreads
            .of_actor(id, |_, what| what == Misread::State);
        let why = match known.into_iter().next() {
            Some(warning) => warning.message,
            None => why.into_actor_error().to_string(),
        };
        let shown = self.shown(id, (state.as_deref().unwrap_or_default(), has_state), Some(why));
        self.answer_inspection(id, call, shown);
    }

    fn replace_stored(
        &mut self,
        id: ActorId,
        (record, head): (&ActorRecord, &Head),
        call: PendingCall,
        state: &[u8],
    ) {
        let encoded = AssertUnwindSafe(|| self.encode_by_hand(id, (record, head), state));
        let encoded = std::panic::catch_unwind(encoded).unwrap_or_else(|panic| {
            Err(Error::internal(format!(
                "decoding panicked: {}",
                panic_text(&*panic)
            )))
        });
        let (code, state) = match encoded {
            Ok(encoded) => encoded,
            Err(error) => {
                let error = self.explain(id, call.request, &error);
                return self.answer(call, Err(error));
            }
        };
        let version = Version(head.version.0 + 1);
        self.commit
            .delete_all(keys::with_id(RecordKind::StatePart, id, &[]));
        // Unlike the heads of turns, this one is in the provisional view: the actor may wake before it is applied.
        self.commit
            .put(keys::state(id), Head::whole(version, code, state).write().into());
        self.repaired_seq = self.commit.filling();
        self.diagnostics.wake_failures.forget(id);
        self.diagnostics.misreads.forget(id, Misread::State);
        self.wake_again(id);
        let meta = self.call_meta(id, version, false);
        let output = Vec::new();
        self.commit_answer(id, call, CallReply { meta, output });
    }

    /// The code version and the bytes to store for a state that an operator wrote. Without code, any value is accepted.
    fn encode_by_hand(
        &self,
        id: ActorId,
        (record, head): (&ActorRecord, &Head),
        state: &[u8],
    ) -> Result<(u32, Vec<u8>), Error> {
        let mut out = Vec::new();
        let (code, max) = match self.actor_type(&record.name) {
            Some(kind) => {
                kind.encode(&kind.decode_by_hand(state)?, &mut out)?;
                // The state of an actor that is only paused, or whose hook fails, can still be read.
                if let Ok(Some(stored)) = states::read(self.commit.store(), id)
                    && let Ok(Ok((_, Some(unknown)))) = std::panic::catch_unwind(AssertUnwindSafe(|| {
                        kind.decode_checked(stored.code, &stored.state)
                    }))
                {
                    out = unknown.keep_in(out)?;
                }
                (kind.version(), kind.options().state_max)
            }
            None => {
                out = clinch_actor::encode(&clinch_actor::decode::<Any>("the state", state)?)?;
                (head.code, limits::STATE_MAX)
            }
        };
        if out.len() > max {
            let message = format!("the state has {} bytes, at most {max} are allowed", out.len());
            return Err(Error::new(group::ACTOR, code::STATE_TOO_LARGE, message));
        }
        Ok((code, out))
    }
}
