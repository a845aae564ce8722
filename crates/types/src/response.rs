//! The response to a call, as the shard, the router and the gateway share it.
//!
//! Not here: the bytes, and the conversion from and to a `Result` (`wire`).

use crate::keyed::Idempotency;
use crate::{CallError, CallReply, Grant};

/// The response to a [`CallRequest`](crate::CallRequest). Raw HTTP requests and lists have a reply of their own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallResponse<T = CallReply> {
    /// How the call has ended.
    pub outcome: Outcome<T>,
    /// What became of the idempotency key of an HTTP request, or of the names of a call. Only with a reply or a [`CallError::Failed`].
    pub idempotency: Option<Idempotency>,
}

/// How a call has ended at one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<T = CallReply> {
    /// It has succeeded.
    Done(T),
    /// It had no effect, because its actor belongs to another region. The router follows the grant.
    Redirect(Grant),
    /// It has no reply.
    Failed(CallError),
}

impl<T> From<Outcome<T>> for CallResponse<T> {
    fn from(outcome: Outcome<T>) -> Self {
        Self {
            outcome,
            idempotency: None,
        }
    }
}

impl<T> CallResponse<T> {
    /// The response with this error.
    pub fn failed(error: impl Into<CallError>) -> Self {
        Outcome::Failed(error.into()).into()
    }

    /// The reply, if the call has succeeded.
    pub fn reply(&self) -> Option<&T> {
        match &self.outcome {
            Outcome::Done(reply) => Some(reply),
            Outcome::Redirect(_) | Outcome::Failed(_) => None,
        }
    }

    /// Whether the target has stored this answer under the names of the call.
    pub fn is_stored(&self) -> bool {
        self.idempotency == Some(Idempotency::First)
    }

    /// Says what became of the idempotency key, unless the outcome leaves that open.
    pub fn with_idempotency(mut self, idempotency: Option<Idempotency>) -> Self {
        let is_answer = matches!(
            self.outcome,
            Outcome::Done(_) | Outcome::Failed(CallError::Failed(_))
        );
        self.idempotency = idempotency.filter(|_| is_answer);
        self
    }

    /// Replaces its error, if it has one.
    pub fn map_err(self, change: impl FnOnce(CallError) -> CallError) -> Self {
        match self.outcome {
            Outcome::Failed(error) => Self::failed(change(error)).with_idempotency(self.idempotency),
            Outcome::Done(_) | Outcome::Redirect(_) => self,
        }
    }
}
