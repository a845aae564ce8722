//! Authorisation at the gateway: tokens and their scopes.
//!
//! A gateway without tokens accepts every request, so `NodeConfig::validate` lets it listen on loopback only. With
//! tokens, every request needs one with a sufficient scope. The node keeps only SHA-256 hashes and compares them in
//! constant time.

use clinch_gateway::Scope;
use clinch_types::{ActorError, code, group, text};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

/// One token that the gateway accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct TokenConfig {
    /// The scope of the token.
    pub kind: TokenKind,
    /// The only namespace that the token gives access to. Default: all.
    #[serde(default)]
    pub namespace: Option<String>,
    /// SHA-256 of the token, as 64 hexadecimal digits. The node does not know the token itself.
    pub sha256: Sha256,
}

/// The scope of a token. Up to `Admin`, each kind includes the permissions of the kinds before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TokenKind {
    /// Calls on actors; may be given to browsers.
    Publishable,
    /// Also listing and destroying actors.
    Secret,
    /// Also the administration of the cluster.
    Admin,
    /// Reading `/metrics`, and nothing else.
    Metrics,
    /// What `Secret` allows, and connecting as a runner of TypeScript actors. A runner sees all calls and states of its namespace.
    Runner,
}

impl TokenKind {
    fn allows(self, scope: Scope) -> bool {
        match self {
            Self::Publishable => scope <= Scope::Publishable,
            Self::Secret | Self::Runner => scope <= Scope::Secret,
            Self::Admin => true,
            Self::Metrics => false,
        }
    }
}

/// A SHA-256 hash, written as 64 hexadecimal digits. Its `Debug` form does not show it: short tokens can be found by their hash.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Sha256(pub [u8; 32]);

impl std::fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Sha256(..)")
    }
}

impl Serialize for Sha256 {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text: String = self.0.iter().map(|byte| format!("{byte:02x}")).collect();
        serializer.serialize_str(&text)
    }
}

impl<'de> Deserialize<'de> for Sha256 {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let text = text::setting(&text);
        let digits = text.bytes().filter(u8::is_ascii_hexdigit).count();
        // The error does not show the text: it may be the token itself.
        let bad = || {
            serde::de::Error::custom(format!(
                "a sha256 must be exactly 64 hexadecimal digits, got {} characters with {digits} such digits",
                text.chars().count()
            ))
        };
        if (text.len(), digits) != (64, 64) {
            return Err(bad());
        }
        let mut bytes = [0; 32];
        for (byte, digits) in bytes.iter_mut().zip(text.as_bytes().chunks(2)) {
            let digits = std::str::from_utf8(digits).map_err(|_| bad())?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| bad())?;
        }
        Ok(Self(bytes))
    }
}

/// The tokens of a node.
#[derive(Debug, Clone)]
pub(crate) struct Tokens(Vec<TokenConfig>);

impl Tokens {
    pub(crate) fn new(tokens: Vec<TokenConfig>) -> Self {
        Self(tokens)
    }

    /// # Errors
    /// `api.unauthorized` without a token, `auth.invalid_token` with an unknown token, `api.forbidden` with an
    /// insufficient scope.
    pub(crate) fn authorize(
        &self,
        token: Option<&str>,
        scope: Scope,
        namespace: Option<&str>,
    ) -> Result<(), ActorError> {
        if self.0.is_empty() {
            return Ok(());
        }
        let known = self.find(token)?;
        if !known.kind.allows(scope) {
            return Err(wrong_kind(&format!("`{scope:?}`"), known.kind));
        }
        match (&known.namespace, namespace) {
            (Some(mine), None) if scope == Scope::Admin => {
                let message =
                    format!("the token is valid for namespace {mine:?} only, not for the whole cluster");
                Err(ActorError::new("api", "forbidden", message))
            }
            (Some(mine), Some(asked)) if mine != asked => {
                let message = format!("the token is valid for namespace {mine:?}, not for {asked:?}");
                Err(ActorError::new("api", "forbidden", message))
            }
            _ => Ok(()),
        }
    }

    /// Checks a token for `/metrics`.
    ///
    /// # Errors
    /// As [`Tokens::authorize`].
    pub(crate) fn authorize_metrics(&self, token: Option<&str>) -> Result<(), ActorError> {
        match self.find(token).map(|known| known.kind) {
            Ok(TokenKind::Metrics) => Ok(()),
            Ok(kind @ (TokenKind::Publishable | TokenKind::Secret | TokenKind::Runner)) => {
                Err(wrong_kind("`metrics` or `admin`", kind))
            }
            Ok(TokenKind::Admin) | Err(_) => self.authorize(token, Scope::Admin, None),
        }
    }

    /// Checks the token of a runner.
    ///
    /// # Errors
    /// As [`Tokens::authorize`].
    pub(crate) fn authorize_runner(&self, token: Option<&str>, namespace: &str) -> Result<(), ActorError> {
        match self.find(token).map(|known| known.kind) {
            Ok(TokenKind::Runner | TokenKind::Admin) | Err(_) => {
                self.authorize(token, Scope::Secret, Some(namespace))
            }
            Ok(kind) => Err(wrong_kind("`runner`", kind)),
        }
    }

    /// The only namespace that a known token gives access to, if it is restricted to one.
    pub(crate) fn namespace_of(&self, token: Option<&str>) -> Option<&str> {
        self.find(Some(token?)).ok()?.namespace.as_deref()
    }

    fn find(&self, token: Option<&str>) -> Result<&TokenConfig, ActorError> {
        let token = token.filter(|token| !token.is_empty()).ok_or_else(|| {
            let message =
                "this gateway requires a token: send it in the header `Authorization: Bearer TOKEN`";
            ActorError::new("api", "unauthorized", message)
        })?;
        let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
        let mut found = None;
        for known in &self.0 {
            // Always compares all tokens completely, so that the duration reveals nothing.
            let same: bool = digest.as_ref().ct_eq(&known.sha256.0).into();
            if same {
                found = Some(known);
            }
        }
        // On this error code clients request a new token from their application.
        found.ok_or_else(|| ActorError::new(group::AUTH, code::INVALID_TOKEN, "the token is not known here"))
    }
}

fn wrong_kind(required: &str, given: TokenKind) -> ActorError {
    let message = format!(
        "this request requires a token of kind {required}, but the token is of kind `{given:?}`: use another token"
    );
    ActorError::new("api", "forbidden", message.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tokens() -> Tokens {
        let hash = |text: &str| {
            let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
            Sha256(digest.as_ref().try_into().unwrap())
        };
        let token = |text, kind, namespace: Option<&str>| TokenConfig {
            kind,
            namespace: namespace.map(Into::into),
            sha256: hash(text),
        };
        Tokens::new(vec![
            token("pub", TokenKind::Publishable, Some("shop")),
            token("adm", TokenKind::Admin, None),
            token("shop-adm", TokenKind::Admin, Some("shop")),
            // The hash of an empty text, as from a script that hashes an unset variable.
            token("", TokenKind::Admin, None),
        ])
    }

    #[test]
    fn tokens_allow_what_their_kind_and_namespace_say_and_no_more() {
        let tokens = tokens();
        assert!(tokens.authorize(Some("adm"), Scope::Admin, None).is_ok());
        assert!(
            tokens
                .authorize(Some("pub"), Scope::Publishable, Some("shop"))
                .is_ok()
        );
        let code = |r: Result<(), ActorError>| r.unwrap_err().code;
        assert_eq!(
            code(tokens.authorize(None, Scope::Publishable, None)),
            "unauthorized"
        );
        assert_eq!(
            code(tokens.authorize(Some("pux"), Scope::Publishable, None)),
            "invalid_token"
        );
        assert_eq!(
            code(tokens.authorize(Some("pub"), Scope::Secret, Some("shop"))),
            "forbidden"
        );
        assert_eq!(
            code(tokens.authorize(Some("pub"), Scope::Publishable, Some("bank"))),
            "forbidden"
        );
        assert_eq!(tokens.namespace_of(Some("pub")), Some("shop"));
        assert!(
            tokens
                .authorize(Some("shop-adm"), Scope::Secret, Some("shop"))
                .is_ok()
        );
        assert_eq!(
            code(tokens.authorize(Some("shop-adm"), Scope::Admin, None)),
            "forbidden"
        );
        assert_eq!(
            code(tokens.authorize(Some(""), Scope::Publishable, None)),
            "unauthorized"
        );
    }

    #[test]
    fn a_hash_of_a_token_is_made_of_digits() {
        let read = |text: &str| serde_json::from_value::<Sha256>(text.into());
        let sound = "0f".repeat(32);
        assert_eq!(serde_json::to_value(read(&sound).unwrap()).unwrap(), sound);
        for (text, got) in [
            ("+f".repeat(32), "64 characters with 32"),
            ("0f".repeat(31), "62 characters with 62"),
            ("é".repeat(32), "32 characters with 0"),
        ] {
            let error = read(&text).unwrap_err().to_string();
            assert!(error.contains(got) && !error.contains(&text), "{error}");
        }
    }
}
