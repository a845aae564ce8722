//! Inspector tokens: each gives access to the inspector of one actor, and to nothing else.
//!
//! Invariant: a token is derived from the actor's id and a secret in the cluster state. So it is the same at every
//! gateway, at every owner and after every restart. Tokens of other actors cannot be derived from it.
//! Not here: how the cluster state stores the secret (`membership`), the text form of a token (gateway).

use std::time::Duration;

use clinch_membership::Command;
use clinch_types::{ActorError, ActorId, code, group};
use ring::hmac;

use super::NodeBackend;

/// Timeout for the creation of the secret.
const SECRET_MAX: Duration = Duration::from_secs(10);
/// Prefix of the signed data. It names the purpose, so that the secret can safely be used for other purposes, too.
const PURPOSE: &[u8] = b"clinch inspector token 1\0";

fn signed(actor: ActorId) -> Vec<u8> {
    [PURPOSE, actor.as_bytes()].concat()
}

fn key(secret: &[u8; 32]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

fn token(secret: &[u8; 32], actor: ActorId) -> [u8; 32] {
    let tag = hmac::sign(&key(secret), &signed(actor));
    tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Compares the token in constant time.
fn is_token(secret: &[u8; 32], actor: ActorId, token: &[u8; 32]) -> bool {
    hmac::verify(&key(secret), &signed(actor), token).is_ok()
}

impl NodeBackend {
    /// The token of an actor. The actor does not have to exist.
    ///
    /// # Errors
    /// `guard.service_unavailable` when the cluster has no secret yet and cannot create one now.
    pub(crate) async fn token_of(&self, actor: ActorId) -> Result<[u8; 32], ActorError> {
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
        Ok(token(&secret, actor))
    }

    /// Whether `token` is the token of this actor.
    pub(crate) fn opens(&self, actor: ActorId, token: &[u8; 32]) -> bool {
        // An older state may have a secret that was revoked.
        let secret = self
            .tokens
            .state()
            .and_then(|state| Some(state.inspector_secret?.secret));
        secret.is_some_and(|secret| is_token(&secret, actor, token))
    }

    pub(super) fn inspector_secret(&self) -> Option<[u8; 32]> {
        Some(self.control.state()?.inspector_secret?.secret)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::{RegionId, Slot};

    #[test]
    fn a_token_is_of_one_actor_and_one_secret_and_never_changes() {
        let actor = |number| ActorId::new(RegionId(0), Slot(3), number);
        let made = token(&[1; 32], actor(9));
        let hex = data_encoding::HEXLOWER.encode(&made);
        assert_eq!(hex, GOLDEN, "users have stored tokens, so they must not change");
        assert!(is_token(&[1; 32], actor(9), &made));
        assert!(!is_token(&[1; 32], actor(8), &made));
        assert!(!is_token(&[2; 32], actor(9), &made));
        for at in [0, 31] {
            let mut wrong = made;
            wrong[at] ^= 1;
            assert!(!is_token(&[1; 32], actor(9), &wrong));
        }
    }
    const GOLDEN: &str = "45e887f2909f9225ad9513ec4cafa93c82b75c1a4a7444836785b1c1fffb5767";
}
