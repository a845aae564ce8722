//! The request for a scoped token, its limits, and its answer.

use std::fmt;
use std::time::Duration;

use clinch_membership::DEFAULT_NAMESPACE;
use clinch_types::{ActorError, ActorId, WallMs};
use serde::{Deserialize, Serialize};

use super::{Grant, Operation, Resource, ScopedToken};
use crate::http::address::shown;

/// Seconds that a token is valid, unless its request says otherwise.
const DURATION_S: u64 = 3600;
const DURATION_MAX_S: u64 = 24 * 3600;
const GRANTS_MAX: usize = 16;

/// A request for a scoped token. It is also the body of `POST /auth/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[must_use]
pub struct TokenRequest {
    pub(crate) namespace: Option<String>,
    subject: Option<String>,
    /// Seconds.
    duration: Option<u64>,
    grants: Vec<Grant>,
}

impl TokenRequest {
    /// A token that may call this actor, and nothing else.
    pub fn for_actor(actor: ActorId) -> Self {
        Self::with_grants([Grant::for_actor(actor, Resource::ActorGateway, [Operation::Read])])
    }

    /// A token with 1 to 16 grants.
    pub fn with_grants(grants: impl Into<Vec<Grant>>) -> Self {
        Self {
            namespace: None,
            subject: None,
            duration: None,
            grants: grants.into(),
        }
    }

    /// The namespace of its actors. Default: `default`.
    pub fn namespace(self, namespace: impl Into<String>) -> Self {
        Self {
            namespace: Some(namespace.into()),
            ..self
        }
    }

    /// The user who gets it. Rust actors read that with `c.subject()`, TypeScript actors from the header `x-clinch-subject`.
    pub fn subject(self, subject: impl Into<String>) -> Self {
        Self {
            subject: Some(subject.into()),
            ..self
        }
    }

    /// Allows only these actions, by their names on the wire, and connections. Raw requests, raw WebSockets and queues are closed then.
    pub fn actions(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        self.narrow(|grant| grant.actions = Some(names.clone()))
    }

    /// Allows only messages to these queues, and what [`TokenRequest::actions`] adds. A Rust actor also needs `can_publish`.
    pub fn queues(self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        self.narrow(|grant| grant.queues = Some(names.clone()))
    }

    /// Allows only the actions of a Rust actor that take `&self`, and connections.
    pub fn read_only(self) -> Self {
        self.narrow(|grant| grant.read_only = true)
    }

    /// Changes each grant that allows calls.
    fn narrow(mut self, change: impl FnMut(&mut Grant)) -> Self {
        self.grants
            .iter_mut()
            .filter(|grant| grant.is_for_calls())
            .for_each(change);
        self
    }

    /// How long it is valid, in whole seconds up to 24 hours. Default: one hour.
    pub fn expires_in(self, lifetime: Duration) -> Self {
        Self {
            duration: Some(lifetime.as_secs()),
            ..self
        }
    }
}

impl ScopedToken {
    /// The token that a request asks for.
    ///
    /// # Errors
    /// `validation.invalid_input` for a request that is past a limit.
    pub fn requested(request: TokenRequest, now: WallMs) -> Result<Self, ActorError> {
        let invalid = |text: String| Err(ActorError::new("validation", "invalid_input", text));
        let TokenRequest {
            namespace,
            subject,
            duration,
            grants,
        } = request;
        let duration = duration.unwrap_or(DURATION_S);
        if !(1..=DURATION_MAX_S).contains(&duration) {
            return invalid(format!(
                "the duration is {duration} s, it must be 1 to {DURATION_MAX_S} s (24 hours): let clients renew their tokens"
            ));
        }
        if !(1..=GRANTS_MAX).contains(&grants.len()) {
            return invalid(format!(
                "there are {} grants, a token has 1 to {GRANTS_MAX}: for more actors, issue several tokens",
                grants.len()
            ));
        }
        if grants.iter().any(|grant| grant.operations.is_empty()) {
            return invalid("a grant has no operations: give it some, as in [\"read\"]".to_owned());
        }
        if grants
            .iter()
            .any(|grant| grant.is_narrowed() && !grant.is_for_calls())
        {
            return invalid(
                "only a grant on \"actor_gateway\" takes `actions`, `queues` and `read_only`".to_owned(),
            );
        }
        if grants
            .iter()
            .any(|grant| grant.read_only && grant.queues.is_some())
        {
            return invalid("a message is a write: put `queues` and `read_only` into two grants".to_owned());
        }
        // Readers of headers trim them, so " ada" would become another user.
        let is_unfit =
            |text: &&str| text.is_empty() || text.trim() != *text || text.contains(char::is_control);
        if let Some(subject) = subject.as_deref().filter(is_unfit) {
            return invalid(format!(
                "the subject {} is empty, has a control character, or has a space at an end: change it, or leave it out",
                shown(subject)
            ));
        }
        // A JWT has whole seconds.
        let issued_ts = WallMs(now.0 - now.0 % 1000);
        Ok(Self {
            namespace: namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned()),
            subject,
            grants,
            issued_ts,
            expires_ts: issued_ts.after(Duration::from_secs(duration)),
        })
    }
}

/// A new scoped token. It is also the answer of `POST /auth/tokens`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct IssuedToken {
    /// The text that its holder sends.
    pub token: String,
    /// When it was issued.
    pub issued_ts: WallMs,
    /// From when on it is refused.
    pub expires_ts: WallMs,
}

impl fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IssuedToken")
            .field("expires_ts", &self.expires_ts)
            .finish_non_exhaustive()
    }
}
