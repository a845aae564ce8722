//! Issues scoped tokens, and revokes all of them by deleting their secret.
//!
//! Invariant: a token has a namespace in which its issuer has the rights of a secret token, and does not expire after the issuer's.
//! Not here: what the grants allow (`clinch-gateway`), which issuers are valid (`auth`).

pub(super) mod claims;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};

use clinch_gateway::scoped::{IssuedToken, ScopedToken, ScopedTokens, TokenRequest};
use clinch_gateway::{BoxFuture, RouteRequest, Scope};
use clinch_membership::{AccessCommand, ClusterState, Command};
use clinch_types::{ActorError, LAYOUT_NEWEST, code, group};

use self::claims::{Claims, Issuer};
use super::model::{Enforced, TokenRevoked};
use super::{NodeBackend, invalid};

/// Issues scoped tokens in the handlers of a program. [`Node::token_issuer`](crate::Node::token_issuer) makes it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TokenIssuer(pub(crate) Weak<NodeBackend>);

impl TokenIssuer {
    /// Issues a token that every gateway of the cluster accepts.
    ///
    /// # Errors
    /// When the request is past a limit, its namespace does not exist, or the node has stopped. A token that names actions or queues, or is
    /// read-only, also needs the newest data layout.
    pub async fn issue(&self, request: TokenRequest) -> Result<IssuedToken, ActorError> {
        let node = self
            .0
            .upgrade()
            .ok_or_else(|| unavailable("the node has stopped"))?;
        let token = ScopedToken::requested(request, node.clock.wall())?;
        let (state, secret) = secret_for(&node, &token).await?;
        issued(Claims::new(token, Issuer::Node, &state), &secret)
    }
}

impl ScopedTokens for NodeBackend {
    fn issue<'a>(
        &'a self,
        issuer: Option<&'a str>,
        request: TokenRequest,
    ) -> BoxFuture<'a, Result<IssuedToken, ActorError>> {
        Box::pin(async move {
            let mut token = ScopedToken::requested(request, self.clock.wall())?;
            self.tokens
                .authorize(issuer, Scope::Secret, Some(&token.namespace))?;
            let (state, secret) = secret_for(self, &token).await?;
            let (issuer, end) = self.tokens.as_issuer(issuer, &secret)?;
            token.expires_ts = end.map_or(token.expires_ts, |end| end.min(token.expires_ts));
            issued(Claims::new(token, issuer, &state), &secret)
        })
    }

    fn verify(&self, token: &str) -> Result<ScopedToken, ActorError> {
        self.tokens.verify_scoped(token)
    }
}

fn issued(claims: Claims, secret: &[u8; 32]) -> Result<IssuedToken, ActorError> {
    let mut issued = IssuedToken::default();
    issued.token = claims.sign(secret)?;
    let token = claims.into_token();
    (issued.issued_ts, issued.expires_ts) = (token.issued_ts, token.expires_ts);
    Ok(issued)
}

fn unavailable(why: &str) -> ActorError {
    ActorError::new(
        group::GUARD,
        code::SERVICE_UNAVAILABLE,
        format!("no token was issued: {why}"),
    )
}

/// A cluster state in which this token can be issued, and its secret. The first request makes the secret.
async fn secret_for(
    node: &NodeBackend,
    token: &ScopedToken,
) -> Result<(Arc<ClusterState>, [u8; 32]), ActorError> {
    let mut state = node.recent_state()?;
    // An owner of the last release would let a read-only token write.
    if token.is_narrowed() && !state.layouts.is_newest() {
        return Err(invalid(format!(
            "a token with `actions`, `queues` or `read_only` needs data layout {LAYOUT_NEWEST}: when all nodes run this release, \
             `clinch set layout {LAYOUT_NEWEST}` ends the wait for it"
        )));
    }
    if !state.serves_namespace(&token.namespace) {
        let shown: String = token.namespace.chars().take(64).collect();
        return Err(ActorError::new(
            group::NAMESPACE,
            code::NOT_FOUND,
            format!("The namespace {shown:?} does not exist."),
        ));
    }
    if state.scoped_secret.as_ref().is_none() {
        let command = Command::Access(AccessCommand::MakeScopedSecret(node.rng.seed()));
        let made = node
            .enforce(command, |state| state.scoped_secret.as_ref().is_some())
            .await;
        made.map_err(|error| unavailable(&error.message))?;
        state = node.recent_state()?;
    }
    let secret = *state
        .scoped_secret
        .as_ref()
        .ok_or_else(|| unavailable("this node has not received the new secret"))?;
    Ok((state, secret))
}

pub(super) async fn revoke_all(
    node: &NodeBackend,
    _: &RouteRequest,
) -> Result<Enforced<TokenRevoked>, ActorError> {
    let old = node.recent_state()?.scoped_secret.as_ref().copied();
    let is_new = |state: &ClusterState| old.is_none() || state.scoped_secret.as_ref() != old.as_ref();
    let unreached = node
        .enforce(Command::Access(AccessCommand::RevokeScoped), is_new)
        .await?;
    let change = TokenRevoked {
        revoked: "issued".to_owned(),
        last_admin: None,
    };
    Ok(Enforced { change, unreached })
}
