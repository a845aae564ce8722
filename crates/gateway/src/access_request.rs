//! What an operator asks about access to the cluster: tokens, revoked clients, removed namespaces, and the reload of a node.
//!
//! Not here: the routes (`routes::admin`), carrying a request out (the backend).

use std::time::Duration;

use clinch_membership::{AccessKind, DEFAULT_NAMESPACE};

use crate::http::address::shown;

/// Seconds in a day.
const DAY: u64 = 24 * 3600;
/// The longest life of a token that expires, in years.
const YEARS_MAX: u64 = 100;

/// A request for [`Backend::administer`](crate::Backend::administer).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessRequest {
    /// List the tokens of the cluster.
    ListTokens,
    /// Create a token.
    CreateToken(NewToken),
    /// Revoke the token with this id.
    RevokeToken(String),
    /// Revoke the inspector tokens of all actors.
    RevokeInspectors,
    /// Refuse the client certificates with this name.
    RevokeClient(String),
    /// Accept them again.
    AdmitClient(String),
    /// Say what a namespace has, or how far its removal is.
    ShowNamespace(String),
    /// Remove a namespace with all its actors.
    RemoveNamespace(String),
    /// Read the configuration and the certificates of this node again.
    Reload,
}

/// A token that is to be created.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewToken {
    /// What it allows.
    pub kind: AccessKind,
    /// The only namespace that it is valid for.
    pub namespace: Option<String>,
    /// How long it is valid.
    pub lifetime: Option<Duration>,
    /// A text for the list of tokens.
    pub note: String,
}

impl NewToken {
    /// Reads the name of a kind.
    ///
    /// # Errors
    /// A text with all names.
    pub fn kind_named(name: &str) -> Result<AccessKind, String> {
        let found = AccessKind::ALL
            .into_iter()
            .find(|kind| kind.name().eq_ignore_ascii_case(name.trim()));
        found.ok_or_else(|| {
            let all = AccessKind::ALL.map(AccessKind::name).join(", ");
            format!("{} is no kind of token: choose one of {all}", shown(name))
        })
    }

    /// The namespace of a new token whose creator names none, and does not ask for all.
    pub fn default_namespace(kind: AccessKind) -> Option<String> {
        match kind {
            AccessKind::Publishable | AccessKind::Secret | AccessKind::Runner => {
                Some(DEFAULT_NAMESPACE.to_owned())
            }
            AccessKind::Admin | AccessKind::Metrics => None,
        }
    }

    /// Reads a lifetime such as `90d`.
    ///
    /// # Errors
    /// A text with the form and the limits.
    pub fn lifetime_in(text: &str) -> Result<Duration, String> {
        let units = [
            ('s', 1),
            ('m', 60),
            ('h', 3600),
            ('d', DAY),
            ('w', 7 * DAY),
            ('y', 365 * DAY),
        ];
        let seconds = units.into_iter().find_map(|(unit, seconds)| {
            let number: u64 = text.trim().strip_suffix(unit)?.parse().ok()?;
            number.checked_mul(seconds)
        });
        let seconds = seconds.filter(|seconds| (1..=YEARS_MAX * 365 * DAY).contains(seconds));
        seconds.map(Duration::from_secs).ok_or_else(|| {
            format!(
                "{} is no time from 1s to {YEARS_MAX}y: write a whole number with s, m, h, d, w or y, as in 90d",
                shown(text)
            )
        })
    }

    /// The id in a text that is an id or a whole token. `None` for any other text, which may be a secret.
    pub fn id_in(text: &str) -> Option<&str> {
        let id = match text.strip_prefix("clinch_") {
            Some(rest) => rest.split('_').next()?,
            None => text,
        };
        (id.len() == 16 && id.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(id)
    }
}
