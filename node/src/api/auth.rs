//! Authorisation at the gateway: tokens and their scopes.
//!
//! A gateway without tokens accepts every request, so `NodeConfig::validate` lets it listen on loopback only. With
//! tokens, every request needs one with a sufficient scope. The node keeps only SHA-256 hashes and compares them in
//! constant time.

use clinch_gateway::Scope;
use clinch_types::{ActorError, code, group};
use subtle::ConstantTimeEq;

use crate::config::tokens::{TokenConfig, TokenKind};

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
    use crate::config::tokens::Sha256;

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
    fn tokens_are_limited_to_their_kind_and_namespace() {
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
}
