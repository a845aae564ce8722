//! What the hook `on_send_failed` gets.
//!
//! The hook is an action with a reserved name. The outbox sends it to the actor in place of the send that has failed, so it takes effect
//! exactly once. Not here: which sends fail, and their records (`clinch-shard`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clinch_types::{ActorError, ActorId, CallOp, Key, Target, code, codec, group, hosted, limits};
use serde::de::DeserializeOwned;

use crate::define::args;
use crate::{Any, Args, Error, cbor};

/// The action that runs the hook. Its result says whether the send is dismissed.
pub const SEND_FAILED: &str = "$sendFailed";

/// A send that has failed for good. It is kept for `clinch sends`, unless the hook calls [`FailedSend::dismiss`].
#[derive(Debug, Clone)]
pub struct FailedSend {
    target: Target,
    action: String,
    body: Option<Vec<u8>>,
    error: Error,
    is_dismissed: Arc<AtomicBool>,
}

/// The name of the action of a send as people see it, and its arguments.
pub fn action_of_send(op: &CallOp) -> (String, Vec<u8>) {
    match op {
        CallOp::Action { name, args } => match (name == hosted::CALL).then(|| cbor::from_slice(args)) {
            Some(Ok((name, Any(ciborium::Value::Bytes(args))))) => (name, args),
            _ if name == SEND_FAILED => ("on_send_failed".to_owned(), Vec::new()),
            _ => (name.clone(), args.clone()),
        },
        CallOp::Push { queue, body, .. } => (format!("push:{queue}"), body.clone()),
        CallOp::Keyed(_) => action_of_send(&clinch_types::keyed::unwrap(op.clone())),
        // Nothing else can be sent.
        _ => Default::default(),
    }
}

impl FailedSend {
    /// The type and the key of the target, if the send named it so.
    pub fn target_key(&self) -> Option<(&str, &Key)> {
        match &self.target {
            Target::Key { name, key, .. } => Some((hosted::shown_name(name), key)),
            Target::Id(_) => None,
        }
    }

    /// The id of the target, if the send named it so.
    pub fn target_id(&self) -> Option<ActorId> {
        match self.target {
            Target::Id(id) => Some(id),
            Target::Key { .. } => None,
        }
    }

    /// The name of the action on the wire. For a message, `push:` and the name of its queue.
    pub fn action(&self) -> &str {
        &self.action
    }

    /// The arguments of the action as a tuple, or the message.
    ///
    /// # Errors
    /// When they do not fit `T`, or are so close to their limit that the hook cannot get them.
    pub fn args<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let too_large =
            || Error::invalid_request("the arguments of the send are too large for `on_send_failed`");
        cbor::decode(
            "the arguments of the send",
            self.body.as_ref().ok_or_else(too_large)?,
        )
    }

    /// The error of the last attempt.
    pub fn error(&self) -> &Error {
        &self.error
    }

    /// Whether the engine has given the send up although it may have had effects. Otherwise its action has failed or has never begun.
    pub fn may_have_run(&self) -> bool {
        self.error.is(group::GUARD, code::REQUEST_TIMEOUT) || self.error.is(group::ACTOR, code::PARTLY_DONE)
    }

    /// Deletes the record of the send if the hook succeeds, so that no operator retries what the hook has compensated.
    pub fn dismiss(&self) {
        self.is_dismissed.store(true, Ordering::Relaxed);
    }

    /// The call of the hook for a send. Its bytes are stored.
    #[doc(hidden)]
    pub fn notice(mut target: Target, op: &CallOp, error: &ActorError) -> Result<CallOp, Error> {
        if let Target::Key { create, .. } = &mut target {
            *create = None;
        }
        let (action, body) = action_of_send(op);
        let encode =
            |body: Option<Vec<u8>>| codec::encode(&(&target, &action, body, error)).map_err(Error::internal);
        let mut bytes = encode(Some(body))?;
        if bytes.len() + 16 > limits::ARGS_MAX {
            bytes = encode(None)?;
        }
        let args = args::encode(&(Any(ciborium::Value::Bytes(bytes)),))?;
        let name = SEND_FAILED.to_owned();
        Ok(CallOp::Action { name, args })
    }

    /// Reads the arguments of that call.
    #[doc(hidden)]
    pub fn of_notice(mut args: Args) -> Result<Self, Error> {
        let Any(ciborium::Value::Bytes(bytes)) = args.take("send")? else {
            return Err(Error::invalid_request("a failed send is a byte string"));
        };
        let (target, action, body, error): (_, _, _, ActorError) =
            codec::decode(&bytes).map_err(Error::internal)?;
        Ok(Self {
            target,
            action,
            body,
            error: error.into(),
            is_dismissed: Arc::default(),
        })
    }

    /// The result of that call.
    #[doc(hidden)]
    pub fn reply(&self) -> Result<Vec<u8>, Error> {
        cbor::to_vec(&self.is_dismissed.load(Ordering::Relaxed))
    }
}

/// Whether only the engine calls this action. Clients of a gateway neither see it nor can call it.
pub fn is_internal_action(name: &str) -> bool {
    name == SEND_FAILED || crate::is_workflow_action(name)
}
