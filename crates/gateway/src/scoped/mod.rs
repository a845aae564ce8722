//! Scoped tokens: short-lived tokens that allow only their grants, usually calls to one actor.
//!
//! Invariant: [`Backend::authorize`](crate::Backend::authorize) refuses these tokens. Only calls to actors and the rows that name a
//! grant accept them, so a new route is closed to them.
//! Not here: signing them, and when they end (the backend).

pub(crate) mod caller;
mod grant;
pub(crate) mod narrowed;
mod request;

use clinch_types::{ActorError, ActorId, WallMs, code, group};
use serde::Serialize;
use serde_json::json;

pub use self::grant::{Grant, Operation, Resource};
pub use self::request::{IssuedToken, TokenRequest};
use crate::access;
use crate::backend::BoxFuture;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::state::Gateway;

/// The start of every scoped token: the JWT header `{"alg":"HS256","typ":"JWT","kid":"clinch"}`. It tells them from the JWTs of
/// applications, and a holder cannot choose another algorithm.
pub const PREFIX: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCIsImtpZCI6ImNsaW5jaCJ9.";

/// Whether a text claims to be a scoped token.
pub fn is_scoped(token: &str) -> bool {
    token.starts_with(PREFIX)
}

/// Issues and verifies scoped tokens.
pub trait ScopedTokens: Sync {
    /// Issues a token for the holder of `issuer`.
    ///
    /// # Errors
    /// When the issuer lacks the rights of a secret token in the namespace, or the request is past a limit.
    fn issue<'a>(
        &'a self,
        issuer: Option<&'a str>,
        request: TokenRequest,
    ) -> BoxFuture<'a, Result<IssuedToken, ActorError>>;

    /// Reads a token that is valid now.
    ///
    /// # Errors
    /// `auth.token_expired`, `auth.invalid_token`, or `guard.service_unavailable` if this node may not know enough yet.
    fn verify(&self, token: &str) -> Result<ScopedToken, ActorError>;
}

/// What a scoped token says. It is also the answer of `GET /auth/tokens/inspect`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ScopedToken {
    /// The namespace of its actors.
    pub namespace: String,
    /// The user who holds it.
    pub subject: Option<String>,
    /// What it allows.
    pub grants: Vec<Grant>,
    /// When it was issued.
    pub issued_ts: WallMs,
    /// From when on it is refused.
    pub expires_ts: WallMs,
}

impl ScopedToken {
    /// Whether a grant names actions or queues, or is read-only.
    pub fn is_narrowed(&self) -> bool {
        self.grants.iter().any(Grant::is_narrowed)
    }

    /// Verifies the token of a request. `None` if it is no scoped token.
    pub(crate) fn of(gateway: &Gateway, token: Option<&str>) -> Result<Option<Self>, HttpError> {
        match token.filter(|token| is_scoped(token)) {
            Some(token) => Ok(Some(tokens(gateway)?.verify(token)?)),
            None => Ok(None),
        }
    }

    /// Checks that it has a grant for this actor, or with `None` for all. An id does not tell its namespace: check that, too.
    pub(crate) fn check(
        &self,
        resource: Resource,
        operation: Operation,
        actor: Option<ActorId>,
    ) -> Result<(), HttpError> {
        if self
            .grants
            .iter()
            .any(|grant| grant.has(resource, operation) && grant.covers(actor))
        {
            return Ok(());
        }
        let target = actor.map_or_else(|| "the target \"any\"".to_owned(), |id| format!("actor {id}"));
        let (operation, resource) = (json!(operation), json!(resource));
        Err(insufficient(format!(
            "the token has no grant with {operation} on {resource} for {target}"
        ))
        .into())
    }

    pub(crate) fn check_namespace(&self, namespace: &str) -> Result<(), HttpError> {
        if self.namespace == namespace {
            return Ok(());
        }
        Err(insufficient(format!(
            "the token is valid for namespace {:?}, not for {}",
            self.namespace,
            shown(namespace)
        ))
        .into())
    }
}

/// The grant that opens a row of the table of routes to a scoped token. The handler checks the namespace.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Need {
    Nothing,
    /// A grant for the actor whose id is the first placeholder.
    OnActor(Resource, Operation),
    OnAny(Resource, Operation),
}

impl Need {
    pub(crate) fn check(self, token: &ScopedToken, actor: Option<ActorId>) -> Result<(), HttpError> {
        match self {
            Self::Nothing => Ok(()),
            Self::OnActor(resource, operation) => token.check(resource, operation, actor),
            Self::OnAny(resource, operation) => token.check(resource, operation, None),
        }
    }
}

/// The error for a valid token that allows too little. Clients do not renew their token after it.
pub fn insufficient(message: impl Into<String>) -> ActorError {
    ActorError::new(group::AUTH, code::INSUFFICIENT_PERMISSIONS, message)
}

/// The scoped tokens of a node that has actors.
pub(crate) fn tokens(gateway: &Gateway) -> Result<&dyn ScopedTokens, HttpError> {
    access::has_actors(gateway)?;
    gateway
        .backend
        .scoped_tokens()
        .ok_or_else(|| HttpError::not_implemented("a scoped token"))
}
