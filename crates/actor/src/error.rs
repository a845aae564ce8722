//! The error type of the programming model: returned by actions and hooks, and received by callers.
//!
//! Invariant: an error that leaves an action is definite. When an inner call fails (moved, overloaded, perhaps
//! executed), the action's own turn is rolled back, so its caller gets a plain refusal; [`Error::into_definite`] does
//! that. The cause of an internal error is never sent to callers: it is kept for the log.
//! Not here: encoding errors for a protocol (gateway), retries (client).

use std::error::Error as StdError;
use std::fmt;
use std::sync::Arc;

use ciborium::Value;
use clinch_types::{ActorError, CallError, Reaction, code, group};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cbor;

/// A result with Clinch's [`Error`] as its default error type.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Any error, boxed.
pub type BoxError = Box<dyn StdError + Send + Sync + 'static>;

/// The return type of an action that uses `?` on errors of any type. An [`Error`] inside passes through unchanged.
/// Every other error reaches the caller as `internal_error` and is logged in full.
pub type ActionResult<T = ()> = std::result::Result<T, BoxError>;

const INTERNAL_MESSAGE: &str = "Internal error. Read the server logs for more details.";

/// The error of a call, action or hook. Cheap to clone.
///
/// ```
/// # extern crate clinch_actor as clinch;
/// # use clinch::{Error, Result};
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Account { balance: u64 }
/// #[clinch::actor]
/// impl Account {
///     #[action]
///     fn withdraw(&mut self, amount: u64) -> Result<()> {
///         if amount > self.balance {
///             return Err(Error::user("insufficient_funds", "the balance is too low").with("balance", self.balance));
///         }
///         self.balance -= amount;
///         Ok(())
///     }
/// }
/// # fn main() {}
/// ```
#[derive(Clone)]
pub struct Error(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    /// The error as applications see it.
    view: ActorError,
    class: Class,
}

#[derive(Clone)]
enum Class {
    /// The `view` is the whole error.
    Definite,
    /// The call did not reach the actor or lost its answer. The class says whether a retry makes sense.
    Transport(CallError),
    /// Hidden from clients. The cause is for the log.
    Internal(Arc<dyn StdError + Send + Sync + 'static>),
}

impl Error {
    /// An error of the application: group `user`. Callers get it in full.
    pub fn user(code: impl Into<String>, message: impl Into<String>) -> Self {
        Self::new(group::USER, code, message)
    }

    /// A definite error of any group; see [`clinch_types::group`] and [`clinch_types::code`].
    pub fn new(group: impl Into<String>, code: impl Into<String>, message: impl Into<String>) -> Self {
        Self::from(ActorError::new(group, code, message))
    }

    /// Wraps `cause` as an internal error. Callers do not see the cause; the node logs it.
    ///
    /// It lets `?` pass on any error in a function that returns [`Result`]: `text.parse::<u32>().map_err(Error::internal)?`.
    pub fn internal(cause: impl Into<BoxError>) -> Self {
        let view = ActorError::new(group::INTERNAL, code::INTERNAL_ERROR, INTERNAL_MESSAGE);
        Self(Arc::new(Inner {
            view,
            class: Class::Internal(Arc::from(cause.into())),
        }))
    }

    /// `actor.invalid_request`: arguments, input or frame cannot be decoded.
    pub(crate) fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(group::ACTOR, code::INVALID_REQUEST, message)
    }

    /// Adds an entry to the error's metadata.
    #[must_use]
    pub fn with(self, name: impl Into<String>, value: impl Serialize) -> Self {
        let mut inner = Arc::unwrap_or_clone(self.0);
        let mut entries = match inner.view.metadata.as_deref().map(cbor::value) {
            Some(Ok(Value::Map(entries))) => entries,
            _ => Vec::new(),
        };
        let name = Value::Text(name.into());
        let written = cbor::to_vec(&value).and_then(|bytes| Ok(cbor::value(&bytes)?));
        let value = written.unwrap_or_else(|error| {
            let cause = error.internal_cause().map(ToString::to_string);
            Value::Text(cause.unwrap_or_else(|| error.message().to_owned()))
        });
        entries.retain(|(key, _)| *key != name);
        entries.push((name, value));
        inner.view.metadata = cbor::to_vec(&Value::Map(entries)).ok();
        Self(Arc::new(inner))
    }

    /// The part of the system that reports the error.
    pub fn group(&self) -> &str {
        &self.0.view.group
    }

    /// The error code, for programs.
    pub fn code(&self) -> &str {
        &self.0.view.code
    }

    /// The error message, for people.
    pub fn message(&self) -> &str {
        &self.0.view.message
    }

    /// The metadata, if present and of type `T`.
    pub fn metadata<T: DeserializeOwned>(&self) -> Option<T> {
        cbor::from_slice(self.0.view.metadata.as_deref()?).ok()
    }

    /// Whether this is the error `group.code`.
    pub fn is(&self, group: &str, code: &str) -> bool {
        self.0.view.is(group, code)
    }

    /// Whether the call was not executed and the same call may succeed soon.
    pub fn is_retryable(&self) -> bool {
        matches!(self.reaction(), Reaction::Elsewhere | Reaction::BackOff)
    }

    /// Whether the call may have been executed. Repeat it only with the same idempotency key.
    pub fn is_perhaps(&self) -> bool {
        self.reaction() == Reaction::SameRequest
    }

    /// Whether a send, a schedule or an operation of a workflow that gets this error waits, and is tried again.
    #[doc(hidden)]
    pub fn delays_work(&self) -> bool {
        clinch_types::delays_work(&self.0.view)
    }

    /// How a caller should react.
    pub fn reaction(&self) -> Reaction {
        match &self.0.class {
            Class::Transport(error) => error.reaction(),
            Class::Definite | Class::Internal(_) => Reaction::Final,
        }
    }

    /// The cause of an internal error, for the log.
    pub fn internal_cause(&self) -> Option<&(dyn StdError + Send + Sync + 'static)> {
        match &self.0.class {
            Class::Internal(cause) => Some(&**cause),
            Class::Definite | Class::Transport(_) => None,
        }
    }

    /// The error as callers see it, without its class.
    pub fn to_actor_error(&self) -> ActorError {
        self.0.view.clone()
    }

    /// The error as it leaves an action; see the module.
    #[must_use]
    pub fn into_definite(self) -> Self {
        match &self.0.class {
            Class::Definite | Class::Internal(_) => self,
            Class::Transport(_) => Self::from(self.0.view.clone()),
        }
    }

    /// The error as it is sent. For an internal error only `reference` is sent; the log has the cause under that
    /// reference.
    pub fn into_call_error(self, reference: &str) -> CallError {
        match &self.0.class {
            Class::Definite => CallError::Failed(self.0.view.clone()),
            Class::Transport(error) => error.clone(),
            Class::Internal(_) => CallError::Failed(ActorError::internal(reference)),
        }
    }
}

impl From<ActorError> for Error {
    fn from(view: ActorError) -> Self {
        Self(Arc::new(Inner {
            view,
            class: Class::Definite,
        }))
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Failed(view) => Self::from(view),
            other => Self(Arc::new(Inner {
                view: other.clone().into_actor_error(),
                class: Class::Transport(other),
            })),
        }
    }
}

impl From<clinch_types::KeyError> for Error {
    fn from(error: clinch_types::KeyError) -> Self {
        Self::new(group::ACTOR, code::KEY_TOO_LARGE, error.to_string())
    }
}

/// An internal error: callers do not see the cause.
impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        Self::internal(error)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.class {
            Class::Definite | Class::Transport(_) => write!(f, "{}", self.0.view),
            Class::Internal(cause) => write!(f, "{}.{}: {cause}", self.0.view.group, self.0.view.code),
        }
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Error({self})")
    }
}

impl StdError for Error {
    fn source(&self) -> Option<&(dyn StdError + 'static)> {
        match &self.0.class {
            // This error's text already includes that of the cause.
            Class::Internal(cause) => cause.source(),
            Class::Transport(_) | Class::Definite => None,
        }
    }
}

/// Error types allowed as `E` in the `Result<T, E>` of an action or hook: every `std::error::Error`, [`BoxError`],
/// `anyhow::Error`, `String`, `&'static str`, and every [`UserError`](trait@crate::UserError).
///
/// An [`Error`] keeps its group, code and metadata, also inside a box or an `anyhow::Error`, and a `UserError` keeps its
/// variant. Every other error becomes an internal error.
pub trait IntoActionError {
    /// Converts the error when it leaves the action.
    fn into_action_error(self) -> Error;
}

impl<E: Into<BoxError> + 'static> IntoActionError for E {
    fn into_action_error(self) -> Error {
        // An `anyhow::Error` hides the type of its content once it is boxed, so it is checked first.
        let mut this = Some(self);
        if let Some(any) = (&mut this as &mut dyn std::any::Any).downcast_mut::<Option<anyhow::Error>>()
            && let Some(error) = any.take()
        {
            return match error.downcast::<Error>() {
                Ok(error) => error.into_definite(),
                Err(error) => Error::internal(BoxError::from(error)),
            };
        }
        let boxed: BoxError = match this {
            Some(error) => error.into(),
            // The value is taken only above, where the function returns.
            None => return Error::internal("an error was lost"),
        };
        match boxed.downcast::<Error>() {
            Ok(error) => error.into_definite(),
            Err(other) => Error::internal(other),
        }
    }
}
