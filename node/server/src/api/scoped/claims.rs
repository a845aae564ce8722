//! The text of a scoped token: a JWT with HS256. Pure.
//!
//! Invariant: nothing is stored for a token. Its claims and the cluster state decide whether it is valid.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clinch_gateway::scoped::{Grant, PREFIX, ScopedToken};
use clinch_membership::ClusterState;
use clinch_types::{ActorError, WallMs, code, group, hash_128, planted};
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::api::auth::refused;
use crate::api::invalid;

/// Most bytes of a token. It must fit into a URL.
const TOKEN_MAX: usize = 4 << 10;

/// Whose rights a scoped token depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Issuer {
    /// The program of a node.
    Node,
    /// Anybody, at a gateway without tokens.
    Open,
    /// The token of the cluster with this id.
    Token(String),
    /// A token of a file: see [`Issuer::of_file`].
    File(String),
}

impl Issuer {
    /// Holders can read the claims, and could guess a weak token from its plain hash.
    pub(crate) fn of_file(secret: &[u8; 32], hash: &[u8; 32]) -> Self {
        Self::File(format!("{:032x}", hash_128(&[secret, hash])))
    }
}

/// The payload. `iat` and `exp` are seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    /// The id of the cluster.
    iss: String,
    /// The version of the cluster state in which it was issued.
    version: u64,
    pub(crate) by: Issuer,
    pub(crate) namespace: String,
    /// When the namespace was created. A later one with the same name is another tenant.
    created: Option<WallMs>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sub: Option<String>,
    grants: Vec<Grant>,
    iat: u64,
    exp: u64,
}

fn key(secret: &[u8; 32]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

fn creation_of(namespace: &str, state: &ClusterState) -> Option<WallMs> {
    state.namespaces.get(namespace).map(|namespace| namespace.created)
}

impl Claims {
    pub(super) fn new(token: ScopedToken, by: Issuer, state: &ClusterState) -> Self {
        Self {
            iss: state.cluster.to_string(),
            version: state.version,
            by,
            created: creation_of(&token.namespace, state),
            namespace: token.namespace,
            sub: token.subject,
            grants: token.grants,
            iat: token.issued_ts.0 / 1000,
            exp: token.expires_ts.0 / 1000,
        }
    }

    pub(super) fn into_token(self) -> ScopedToken {
        ScopedToken {
            namespace: self.namespace,
            subject: self.sub,
            grants: self.grants,
            issued_ts: WallMs(self.iat * 1000),
            expires_ts: WallMs(self.exp * 1000),
        }
    }

    pub(super) fn sign(&self, secret: &[u8; 32]) -> Result<String, ActorError> {
        let payload = serde_json::to_vec(self).expect("texts, numbers and ids are always JSON");
        let signed = format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(payload));
        let token = format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(hmac::sign(&key(secret), signed.as_bytes()))
        );
        match token.len() {
            ..=TOKEN_MAX => Ok(token),
            len => Err(invalid(format!(
                "the token would have {len} bytes, at most {TOKEN_MAX} are allowed: use a shorter subject or fewer grants"
            ))),
        }
    }

    /// Reads a token that is valid now. `has_issuer` says whether its issuer still has the rights for it.
    pub(crate) fn verify(
        token: &str,
        state: &ClusterState,
        now: WallMs,
        has_issuer: impl FnOnce(&Self) -> bool,
    ) -> Result<ScopedToken, ActorError> {
        let (claims, signed, signature) =
            parts_of(token).ok_or_else(|| refused("the scoped token is damaged"))?;
        let is_signed = |secret| hmac::verify(&key(secret), signed.as_bytes(), &signature).is_ok();
        let has_expired = claims.exp <= now.0 / 1000 && !planted!("scoped-never-expires");
        let has_namespace = state.serves_namespace(&claims.namespace)
            && creation_of(&claims.namespace, state) == claims.created;
        let problem = if !state.scoped_secret.as_ref().is_some_and(is_signed) && !planted!("scoped-unsigned")
        {
            "the scoped token was revoked, or is not of this cluster"
        } else if has_expired {
            return Err(ActorError::new(
                group::AUTH,
                code::TOKEN_EXPIRED,
                "the scoped token has expired",
            ));
        } else if !has_namespace && !planted!("scoped-outlives-namespace") {
            "the namespace of the scoped token was removed"
        } else if !has_issuer(&claims) && !planted!("scoped-outlives-issuer") {
            "the issuer of the scoped token has no valid token at this gateway"
        } else {
            return Ok(claims.into_token());
        };
        // The secret, the namespace or the issuer may be new. A client gives up when a renewed token is refused, too.
        if claims.version > state.version && claims.iss == state.cluster.to_string() && !has_expired {
            let message = "this node has not yet received the cluster state in which the token was issued";
            return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message));
        }
        Err(refused(problem))
    }
}

/// The claims of a token, the text that is signed, and the signature. Nothing is verified.
fn parts_of(token: &str) -> Option<(Claims, &str, Vec<u8>)> {
    let (signed, signature) = token.rsplit_once('.').filter(|_| token.len() <= TOKEN_MAX)?;
    let payload = URL_SAFE_NO_PAD.decode(signed.strip_prefix(PREFIX)?).ok()?;
    Some((
        serde_json::from_slice(&payload).ok()?,
        signed,
        URL_SAFE_NO_PAD.decode(signature).ok()?,
    ))
}
