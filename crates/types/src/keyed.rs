//! Calls with an idempotency key, as they go to the owner.
//!
//! Invariant: without its [`Keyed`] wrapper, such a call has the request id under which old data have its answer.
//! Not here: the recorded answers (`clinch-shard`), the header (`clinch-gateway`).

use bincode::{Decode, Encode};

use crate::{ActorError, CallOp, Key, RequestId, SessionId, Target, Wait, code, group, hash_128, hosted};

/// The header of a request that has its key.
pub const KEY_HEADER: &str = "idempotency-key";
/// The header of a response that has the [`Idempotency::name`].
pub const RESULT_HEADER: &str = "x-clinch-idempotency";
/// Begins the keys that the steps of workflows give their calls.
pub const OF_STEP: &str = "$step-";
/// Bytes of a key in a header.
const HEADER_KEY_MAX: usize = 255;

/// What became of the idempotency key of an HTTP request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Idempotency {
    /// The call has run.
    First,
    /// This is the answer of an earlier attempt.
    Replayed,
    /// The cluster or the actor cannot record answers: a repetition would run again.
    Ignored,
}

impl Idempotency {
    pub(crate) const ALL: [Self; 3] = [Self::First, Self::Replayed, Self::Ignored];

    /// The value of the header `x-clinch-idempotency`.
    pub fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Replayed => "replayed",
            Self::Ignored => "ignored",
        }
    }

    /// The one with this name.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|known| known.name().as_bytes() == name)
    }
}

/// The idempotency key of a call.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CallKey {
    /// The key, as the caller has given it.
    pub text: String,
    /// The hash of all that a repetition must have in common with the first call.
    pub fingerprint: u128,
    /// Whether it is from a header. The answer to an action or a message then says what became of it.
    pub is_http: bool,
}

impl CallKey {
    /// The key of a Rust program for an action.
    pub fn of_action(text: String, action: &str) -> Self {
        Self {
            text,
            fingerprint: hash_128(&[b"action", action.as_bytes()]),
            is_http: false,
        }
    }

    /// Checks the length of a key from a header. Handles check their own.
    ///
    /// # Errors
    /// `actor.invalid_request`, naming value and limit.
    pub fn check(&self) -> Result<(), ActorError> {
        let len = self.text.len();
        if !self.is_http || (1..=HEADER_KEY_MAX).contains(&len) {
            return Ok(());
        }
        let message =
            format!("Idempotency-Key has {len} bytes, it must have 1 to {HEADER_KEY_MAX}: use a random UUID");
        Err(ActorError::new(group::ACTOR, code::INVALID_REQUEST, message))
    }

    /// The operation with this key. Only actions and queue messages get one.
    pub fn wrap(self, op: CallOp) -> CallOp {
        self.with(match op {
            CallOp::Action { name, args } => KeyedOp::Action { name, args },
            CallOp::Push { queue, body, wait } => KeyedOp::Push { queue, body, wait },
            other => return other,
        })
    }

    /// The operation for this key.
    pub fn with(self, op: KeyedOp) -> CallOp {
        CallOp::Keyed(Box::new(Keyed { key: self, op }))
    }
}

/// The fingerprint of a call of a Rust program. It leaves out the arguments: a turn that runs again may compute others.
pub fn fingerprint(op: &CallOp) -> u128 {
    match op {
        CallOp::Action { name, args } => {
            let passed_on = hosted::text_in(args).filter(|_| name == hosted::CALL);
            CallKey::of_action(String::new(), passed_on.unwrap_or(name)).fingerprint
        }
        CallOp::Push { queue, wait, .. } => {
            hash_128(&[b"queue", queue.as_bytes(), &[u8::from(*wait == Wait::Stored)]])
        }
        _ => 0,
    }
}

/// The operation of a Rust program, with its key if it has one.
pub fn wrap(op: CallOp, key: Option<&str>) -> CallOp {
    let Some(key) = key else { return op };
    let key = CallKey {
        text: key.to_owned(),
        fingerprint: fingerprint(&op),
        is_http: false,
    };
    key.wrap(op)
}

/// The opposite of [`wrap`].
pub fn unwrap(op: CallOp) -> CallOp {
    match op {
        CallOp::Keyed(keyed) => keyed.op.into_plain().unwrap_or(CallOp::Look),
        plain => plain,
    }
}

/// An operation with an idempotency key.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Keyed {
    /// The key.
    pub key: CallKey,
    /// The operation.
    pub op: KeyedOp,
}

/// What can have a key. It holds no [`CallOp`], so that no request can nest without end.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
#[expect(missing_docs, reason = "the fields are those of `CallOp`")]
pub enum KeyedOp {
    /// As [`CallOp::Action`].
    Action { name: String, args: Vec<u8> },
    /// As [`CallOp::Push`].
    Push {
        queue: String,
        body: Vec<u8>,
        wait: Wait,
    },
    /// Reads or changes the record of a call that a runner executes. The output is the `Option<Progress>` after it, encoded with
    /// [`codec`](crate::codec).
    Step(Step),
}

impl KeyedOp {
    /// The same operation without a key.
    ///
    /// # Errors
    /// A step, which has no such form.
    pub fn into_plain(self) -> Result<CallOp, Box<Step>> {
        match self {
            Self::Action { name, args } => Ok(CallOp::Action { name, args }),
            Self::Push { queue, body, wait } => Ok(CallOp::Push { queue, body, wait }),
            Self::Step(step) => Err(Box::new(step)),
        }
    }
}

/// The output or the error of a call.
pub type Answer = Result<Vec<u8>, ActorError>;

/// What the node of a runner does with the record of a key. The number is random, and names one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Step {
    /// Changes nothing. From layout 10, a workflow also asks this of a Rust actor.
    Look,
    /// Records that this attempt begins, unless there is a record.
    Begin(u64),
    /// Records the answer of this attempt. Without one it has had no effect, and its record is deleted.
    End(u64, Option<Answer>),
}

/// How far a call is. It is stored: add cases only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Progress {
    /// This attempt may have reached a runner. With 0, a message is in its queue.
    Begun(u64),
    /// It has this answer.
    Ended(Answer),
}

/// The request id for a key. The same target and key give the same id in every process and release.
pub fn request_id(target: &Target, text: &str) -> RequestId {
    match target {
        Target::Id(id) => derive(&id.to_string(), text),
        Target::Key {
            namespace, name, key, ..
        } => request_id_by_key(namespace, name, key, text),
    }
}

/// As [`request_id`], for a target by key. Owners also use it for calls by id.
pub fn request_id_by_key(namespace: &str, name: &str, key: &Key, text: &str) -> RequestId {
    derive(&format!("{namespace}\0{name}\0{}", key.escaped()), text)
}

fn derive(actor: &str, text: &str) -> RequestId {
    let session = SessionId(hash_128(&[b"idempotency-key", actor.as_bytes(), text.as_bytes()]));
    RequestId { session, seq: 1 }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored answers have these ids, so they must not follow how a key prints.
    #[test]
    fn the_id_of_an_idempotency_key_has_the_escaped_key_of_its_actor() {
        for (parts, escaped) in [(vec!["a/b"], r"a\/b"), (vec!["a", "b"], "a/b"), (vec![""], r"\0")] {
            let id = request_id_by_key("default", "cart", &Key::new(parts).unwrap(), "order");
            assert_eq!(id, derive(&format!("default\0cart\0{escaped}"), "order"));
        }
    }
}
