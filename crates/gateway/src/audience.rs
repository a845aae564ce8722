//! How much of an actor's error its caller may read.
//!
//! Invariant: a publishable or scoped token gets the code of an SQL error, and its message goes to the log.
//! Not here: internal errors, which the owner hides from all callers, and TypeScript actors, whose SQL errors are internal
//! (for the hooks of connections, the preload sees to that).

use clinch_types::{ActorError, CallError};
use http::HeaderMap;

use crate::call;
use crate::state::Gateway;

/// Who reads an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    /// A server or an operator.
    Trusted,
    Browser,
}

impl Audience {
    pub(crate) fn new(is_trusted: bool) -> Self {
        if is_trusted { Self::Trusted } else { Self::Browser }
    }

    /// The sender of a request. `token` is that of the address.
    pub(crate) fn of(gateway: &Gateway, headers: &HeaderMap, token: Option<&str>) -> Self {
        Self::new(call::is_trusted(gateway, headers, token))
    }

    /// Removes from an error what this audience may not read.
    pub(crate) fn limit(self, error: &mut ActorError) {
        if self == Self::Browser
            && let Some(cause) = error.hide_sql()
        {
            tracing::info!(code = %error.code, cause, "a browser gets an SQL error without its cause");
        }
    }

    /// The error of a call as this audience may read it.
    pub(crate) fn shown(self, mut error: CallError) -> CallError {
        if let CallError::Failed(failed) = &mut error {
            self.limit(failed);
        }
        error
    }
}
