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

/// A send that has failed for good. It stays in `clinch sends` for 30 days if the hook succeeds, unless that calls
/// [`FailedSend::dismiss`].
#[derive(Debug, Clone)]
pub struct FailedSend {
    target: Target,
    action: String,
    body: Option<Vec<u8>>,
    error: Error,
    /// Whether its target is a TypeScript actor, whose action is not rolled back.
    is_hosted: bool,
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

    /// Whether the send may have had effects: the engine has given it up, or a TypeScript action has thrown. Otherwise its turn was
    /// rolled back or has never begun.
    pub fn may_have_run(&self) -> bool {
        self.is_hosted
            || self.error.is(group::GUARD, code::REQUEST_TIMEOUT)
            || self.error.is(group::ACTOR, code::PARTLY_DONE)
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
        let is_hosted = matches!(clinch_types::keyed::unwrap(op.clone()), CallOp::Action { name, .. } if name == hosted::CALL);
        let encode = |body: Option<Vec<u8>>| {
            codec::encode(&(&target, &action, body, error, is_hosted)).map_err(Error::internal)
        };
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
        let (target, action, body, error, is_hosted): (_, _, _, ActorError, _) =
            codec::decode(&bytes).map_err(Error::internal)?;
        Ok(Self {
            target,
            action,
            body,
            error: error.into(),
            is_hosted,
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
pub fn is_built_in_action(name: &str) -> bool {
    name == SEND_FAILED || crate::is_workflow_action(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typescript_action_that_has_thrown_may_have_run() {
        for (name, may_have_run) in [("deposit", false), (hosted::CALL, true)] {
            let op = CallOp::Action {
                name: name.into(),
                args: Vec::new(),
            };
            let op = clinch_types::keyed::wrap(op, Some("key"));
            let notice = FailedSend::notice(
                Target::Id(ActorId::default()),
                &op,
                &ActorError::new("user", "no", ""),
            );
            let Ok(CallOp::Action { args, .. }) = notice else {
                panic!("{notice:?}")
            };
            let send = FailedSend::of_notice(Args::parse(SEND_FAILED, &args).unwrap()).unwrap();
            assert_eq!(send.may_have_run(), may_have_run);
        }
    }
}
