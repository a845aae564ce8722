//! Inspector tokens: each gives access to the inspector of one actor, and to nothing else.
//!
//! Invariant: a token is derived from the actor's id, the token that has fetched it, and a secret in the cluster state.
//! It is valid only where and while its fetcher is. No other token can be derived from it.
//! Not here: how the cluster state stores the secret (`membership`), the text form of a token (gateway).

use std::time::Duration;

use clinch_membership::Command;
use clinch_types::{ActorError, ActorId, WallMs, code, group};
use ring::hmac;
use subtle::ConstantTimeEq as _;

use super::NodeBackend;
use super::auth::{Tokens, refused};

/// Timeout for the creation of the secret.
const SECRET_MAX: Duration = Duration::from_secs(10);
/// Prefix of the signed data. It names the purpose, so that the secret can safely be used for other purposes, too.
const PURPOSE: &[u8] = b"clinch inspector token 2\0";

/// A token that may fetch inspector tokens. The default stands for anybody at an open gateway.
#[derive(Default)]
pub(super) struct Fetcher {
    /// The id of a cluster token, and 0 for others.
    pub(super) id: u64,
    pub(super) hash: [u8; 32],
    /// A reload can change that of a file token.
    pub(super) namespace: Option<String>,
    pub(super) expires: Option<WallMs>,
}

/// The id of the fetcher, by which a check finds it, and the first 24 bytes of the HMAC.
fn derive(secret: &[u8; 32], actor: ActorId, fetcher: &Fetcher) -> [u8; 32] {
    let mut signed = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret));
    signed.update(PURPOSE);
    signed.update(actor.as_bytes());
    signed.update(&fetcher.hash);
    signed.update(fetcher.namespace.as_deref().unwrap_or_default().as_bytes());
    let mut token = [0; 32];
    token[..8].copy_from_slice(&fetcher.id.to_be_bytes());
    token[8..].copy_from_slice(&signed.sign().as_ref()[..24]);
    token
}

/// The fetcher of `token`, if that opens this actor now. Compares in constant time.
pub(super) fn fetcher_of(tokens: &Tokens, actor: ActorId, token: &[u8; 32]) -> Option<Fetcher> {
    // Only a recent state: an older one may have a secret that was revoked.
    let state = tokens.state()?;
    let secret = state.inspector_secret?.secret;
    let id = u64::from_be_bytes(*token.first_chunk()?);
    let mut fetchers = tokens.fetchers(&state, id).into_iter();
    fetchers.find(|fetcher| derive(&secret, actor, fetcher).ct_eq(token).into())
}

/// Waits until `token` no longer opens this actor. Returns the error for its holder.
pub(super) async fn until_refused(tokens: Tokens, actor: ActorId, token: [u8; 32]) -> ActorError {
    let mut changes = tokens.changes();
    while let Some(fetcher) = fetcher_of(&tokens, actor, &token) {
        tokens.until_change(&mut changes, fetcher.expires).await;
    }
    refused("the inspector token was revoked")
}

impl NodeBackend {
    /// The token of an actor, for the holder of the token `by`. The actor does not have to exist.
    ///
    /// # Errors
    /// `guard.service_unavailable` when the cluster has no secret yet and cannot create one now. Also fails if `by` is not valid.
    pub(crate) async fn token_of(&self, actor: ActorId, by: Option<&str>) -> Result<[u8; 32], ActorError> {
        let fetcher = self.tokens.as_fetcher(by)?;
        let unavailable = |why: &dyn std::fmt::Display| {
            let message = format!("the cluster has no secret for inspector tokens yet: {why}");
            ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
        };
        if self.inspector_secret().is_none() {
            let command = Command::MakeInspectorSecret {
                secret: self.rng.seed(),
                created: self.clock.wall(),
            };
            let made = self.control.propose(command, SECRET_MAX).await;
            made.map_err(|error| unavailable(&error))?;
        }
        let mut state = self.control.watch();
        let known = state.wait_for(|state| state.as_ref().is_some_and(|s| s.inspector_secret.is_some()));
        // Another node may have created the secret first: only the one in the cluster state counts.
        match tokio::time::timeout(SECRET_MAX, known).await {
            Ok(Ok(_)) => {}
            Ok(Err(_)) | Err(_) => return Err(unavailable(&"this node has not received it in time")),
        }
        let secret = self.inspector_secret();
        let secret = secret.ok_or_else(|| unavailable(&"it was removed"))?;
        Ok(derive(&secret, actor, &fetcher))
    }

    fn inspector_secret(&self) -> Option<[u8; 32]> {
        Some(self.control.state()?.inspector_secret?.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::{RegionId, Slot};

    #[test]
    fn a_token_is_of_one_actor_one_fetcher_and_one_secret_and_never_changes() {
        let actor = |number| ActorId::new(RegionId(0), Slot(3), number);
        let by = |hash, namespace: Option<&str>| Fetcher {
            id: 7,
            hash: [hash; 32],
            namespace: namespace.map(str::to_owned),
            expires: None,
        };
        let made = derive(&[1; 32], actor(9), &by(5, None));
        let hex = data_encoding::HEXLOWER.encode(&made);
        assert_eq!(hex, GOLDEN, "users have stored tokens, so they must not change");
        for other in [
            derive(&[1; 32], actor(8), &by(5, None)),
            derive(&[2; 32], actor(9), &by(5, None)),
            derive(&[1; 32], actor(9), &by(6, None)),
            derive(&[1; 32], actor(9), &by(5, Some("shop"))),
        ] {
            assert_ne!(made, other);
        }
    }
    const GOLDEN: &str = "000000000000000773aaac3842fca26ad97430d897cd030aa1a52cc032bbbbe9";
}
