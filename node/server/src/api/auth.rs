//! Authorisation at the gateway: the tokens of the node's file and of the cluster, and their scopes.
//!
//! A gateway is open only if its file does not require tokens, and it knows that the cluster has never had one. Otherwise every request
//! needs a token with a sufficient scope. The node keeps only SHA-256 hashes and compares them in constant time.
//! Invariant: a gateway that has been closed does not open while its node runs.
//! Not here: creating and revoking tokens, and which cluster state is new enough (`access`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use clinch_gateway::scoped::{ScopedToken, insufficient, is_scoped};
use clinch_gateway::{NewToken, Scope};
use clinch_membership::{AccessKind, ClusterState};
use clinch_types::{ActorError, Clock, WallMs, code, group, planted};
use subtle::ConstantTimeEq;
use tokio::sync::watch;

use super::inspector_tokens::Fetcher;
use super::scoped::claims::{Claims, Issuer};
use crate::config::tokens::{TokenConfig, TokenKind};

/// The start of every token of a cluster.
pub(crate) const PREFIX: &str = "clinch_";
/// Longest time between two looks at the wall clock, for a token that expires. The clock may jump.
const LOOK_MAX: Duration = Duration::from_secs(10);

impl From<AccessKind> for TokenKind {
    fn from(kind: AccessKind) -> Self {
        match kind {
            AccessKind::Publishable => Self::Publishable,
            AccessKind::Secret => Self::Secret,
            AccessKind::Runner => Self::Runner,
            AccessKind::Admin => Self::Admin,
            AccessKind::Metrics => Self::Metrics,
        }
    }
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

/// The tokens that the gateways of a node accept. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tokens(Arc<Inner>);

struct Inner {
    file: ArcSwap<Vec<TokenConfig>>,
    /// Whether the file has ever required tokens.
    are_required: AtomicBool,
    /// Whether the cluster was closed when this node last ran. Not set before the data directory is read.
    was_closed: OnceLock<bool>,
    cluster: OnceLock<Cluster>,
    /// Fires when a token may have lost its rights, or a namespace is removed.
    changes: watch::Sender<()>,
    clock: Arc<dyn Clock>,
}

/// The cluster states of a node.
struct Cluster {
    states: watch::Receiver<Option<Arc<ClusterState>>>,
    /// Whether a state is new enough to decide. If one is, all later ones are.
    is_recent: Box<dyn Fn(&ClusterState) -> bool + Send + Sync>,
    has_recent: AtomicBool,
}

/// A valid token.
#[derive(Clone, Copy)]
struct Valid<'a> {
    kind: TokenKind,
    namespace: Option<&'a str>,
    expires: Option<WallMs>,
    name: Name<'a>,
}

#[derive(Clone, Copy)]
enum Name<'a> {
    /// Its position in the file, from 1.
    InFile(usize),
    Id(&'a str),
}

/// The hash that is kept of a token.
pub(crate) fn hash_of(token: &str) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl Tokens {
    pub(crate) fn new(file: Vec<TokenConfig>, are_required: bool, clock: Arc<dyn Clock>) -> Self {
        Self(Arc::new(Inner {
            file: ArcSwap::from_pointee(file),
            are_required: are_required.into(),
            was_closed: OnceLock::new(),
            cluster: OnceLock::new(),
            changes: watch::Sender::default(),
            clock,
        }))
    }

    /// Notes what the data directory says.
    pub(crate) fn remember(&self, was_closed: bool) {
        let _first = self.0.was_closed.set(was_closed);
    }

    /// Accepts the tokens of the cluster from the first state on that `is_recent`.
    pub(crate) fn follow(
        &self,
        states: watch::Receiver<Option<Arc<ClusterState>>>,
        is_recent: impl Fn(&ClusterState) -> bool + Send + Sync + 'static,
    ) {
        let _first = self.0.cluster.set(Cluster {
            states,
            is_recent: Box::new(is_recent),
            has_recent: false.into(),
        });
    }

    /// The cluster state, if it is recent enough to decide about access.
    pub(crate) fn state(&self) -> Option<Arc<ClusterState>> {
        let cluster = self.0.cluster.get()?;
        let has_recent = cluster.has_recent.load(Ordering::Acquire);
        let state = cluster.states.borrow().clone()?;
        if !has_recent {
            (cluster.is_recent)(&state).then_some(())?;
            cluster.has_recent.store(true, Ordering::Release);
        }
        Some(state)
    }

    /// Replaces the tokens of the file. A gateway that has required tokens goes on requiring them.
    pub(crate) fn replace_file(&self, file: Vec<TokenConfig>, are_required: bool) {
        self.0.file.store(Arc::new(file));
        self.0.are_required.fetch_or(are_required, Ordering::Relaxed);
        self.check_again();
    }

    /// Whether the file requires tokens, or has done so since the start.
    pub(crate) fn are_required(&self) -> bool {
        self.0.are_required.load(Ordering::Relaxed)
    }

    /// Whether a token of the file has this hash.
    pub(crate) fn file_has(&self, hash: &[u8; 32]) -> bool {
        self.0
            .file
            .load()
            .iter()
            .any(|known| hash.ct_eq(&known.sha256.0).into())
    }

    /// Whether a token of the file may administer the cluster.
    pub(crate) fn file_has_admin(&self) -> bool {
        let file = self.0.file.load();
        file.iter()
            .any(|token| token.kind == TokenKind::Admin && token.namespace.is_none())
    }

    /// Makes all open sockets and streams check their tokens.
    pub(crate) fn check_again(&self) {
        self.0.changes.send_replace(());
    }

    /// # Errors
    /// `api.unauthorized` without a token, `auth.invalid_token` with an unknown token, `api.forbidden` with an
    /// insufficient scope. `guard.service_unavailable` while the node does not know enough of its cluster.
    pub(crate) fn authorize(
        &self,
        token: Option<&str>,
        scope: Scope,
        namespace: Option<&str>,
    ) -> Result<(), ActorError> {
        self.find(token, |valid| valid.check(scope, namespace))?
            .unwrap_or(Ok(()))
    }

    /// Checks a token for `/metrics`. A node that starts shows them without one, unless it knows of tokens.
    ///
    /// # Errors
    /// As [`Tokens::authorize`].
    pub(crate) fn authorize_metrics(&self, token: Option<&str>) -> Result<(), ActorError> {
        if !self.are_required() && self.0.was_closed.get() == Some(&false) && self.state().is_none() {
            return Ok(());
        }
        let checked = self.find(token, |valid| match valid.kind {
            TokenKind::Metrics => Ok(()),
            TokenKind::Admin => valid.check(Scope::Admin, None),
            kind @ (TokenKind::Publishable | TokenKind::Secret | TokenKind::Runner) => {
                Err(wrong_kind("`metrics` or `admin`", kind))
            }
        });
        checked?.unwrap_or(Ok(()))
    }

    /// Checks the token of a runner.
    ///
    /// # Errors
    /// As [`Tokens::authorize`].
    pub(crate) fn authorize_runner(&self, token: Option<&str>, namespace: &str) -> Result<(), ActorError> {
        let checked = self.find(token, |valid| match valid.kind {
            TokenKind::Runner | TokenKind::Admin => valid.check(Scope::Secret, Some(namespace)),
            kind @ (TokenKind::Publishable | TokenKind::Secret | TokenKind::Metrics) => {
                Err(wrong_kind("`runner`", kind))
            }
        });
        checked?.unwrap_or(Ok(()))
    }

    /// The only namespace that a token gives access to, if it is restricted to one.
    ///
    /// # Errors
    /// When the token is not valid any more.
    pub(crate) fn namespace_of(&self, token: &str) -> Result<Option<String>, ActorError> {
        if is_scoped(token) {
            return Ok(Some(self.verify_scoped(token)?.namespace));
        }
        Ok(self
            .find(Some(token), |valid| valid.namespace.map(str::to_owned))?
            .flatten())
    }

    /// The holder of a token as the issuer of scoped tokens, and when that token expires.
    pub(super) fn as_issuer(
        &self,
        token: Option<&str>,
        secret: &[u8; 32],
    ) -> Result<(Issuer, Option<WallMs>), ActorError> {
        let found = self.find(token, |valid| match valid.name {
            Name::InFile(_) => (Issuer::of_file(secret, &hash_of(token.unwrap_or_default())), None),
            Name::Id(id) => (Issuer::Token(id.to_owned()), valid.expires),
        });
        Ok(found?.unwrap_or((Issuer::Open, None)))
    }

    /// Reads a scoped token. It is valid only while its issuer could issue it at this node.
    pub(super) fn verify_scoped(&self, token: &str) -> Result<ScopedToken, ActorError> {
        let state = self.state().ok_or_else(unknown)?;
        let is_open = !self.are_required() && !self.is_closed(&state);
        Claims::verify(token, &state, self.0.clock.wall(), |claims| match &claims.by {
            Issuer::Node => true,
            Issuer::Open => is_open,
            // Its rights never change, and it does not expire before the scoped token.
            Issuer::Token(id) => state.access.tokens.contains_key(id),
            Issuer::File(_) => {
                is_open
                    || self.0.file.load().iter().any(|known| {
                        known.kind.allows(Scope::Secret)
                            && known
                                .namespace
                                .as_ref()
                                .is_none_or(|only| *only == claims.namespace)
                            && state
                                .scoped_secret
                                .as_ref()
                                .is_some_and(|secret| Issuer::of_file(secret, &known.sha256.0) == claims.by)
                    })
            }
        })
    }

    /// Names the holder of a token, for the audit log.
    pub(crate) fn identify(&self, token: Option<&str>) -> String {
        let named = self.find(token, |valid| match valid.name {
            Name::InFile(position) => format!("token {position} of the file"),
            Name::Id(id) => format!("token {id}"),
        });
        match named {
            Ok(Some(name)) => name,
            Ok(None) => "anybody: the gateway is open".to_owned(),
            Err(error) if error.is(group::AUTH, code::INSUFFICIENT_PERMISSIONS) => "scoped token".to_owned(),
            Err(_) => "no valid token".to_owned(),
        }
    }

    /// Waits until a token no longer has its rights, or a namespace is removed. Returns the error for its holder.
    pub(crate) async fn until_refused(self, token: Option<String>, namespace: Option<String>) -> ActorError {
        let (mut changes, mut first) = (self.changes(), None);
        let is_closed = || {
            self.state()
                .zip(namespace.as_ref())
                .is_some_and(|(state, name)| state.imports.get(name).copied().is_some())
        };
        let mut was_closed = true;
        loop {
            // A runner must stop the actors that an image replaces. It may connect again at once.
            if !std::mem::replace(&mut was_closed, is_closed()) && was_closed {
                return ActorError::new(
                    group::GUARD,
                    code::SERVICE_UNAVAILABLE,
                    "the namespace is being imported",
                );
            }
            let is_removed = |name: &&String| {
                self.state()
                    .is_some_and(|state| state.access.removed.contains_key(*name))
            };
            if let Some(name) = namespace.as_ref().filter(is_removed) {
                return ActorError::new(
                    group::NAMESPACE,
                    code::NOT_FOUND,
                    format!("namespace {name:?} was removed"),
                );
            }
            let rights = |valid: Valid<'_>| (valid.kind, valid.namespace.map(str::to_owned), valid.expires);
            let expires = match token.as_deref() {
                Some(token) if is_scoped(token) => match self.verify_scoped(token) {
                    Ok(scoped) => Some(scoped.expires_ts),
                    Err(error) => return error,
                },
                token => match self.find(token, rights) {
                    Ok(rights) if *first.get_or_insert_with(|| rights.clone()) == rights => {
                        rights.and_then(|(_, _, end)| end)
                    }
                    Ok(_) | Err(_) => return refused("the token is not valid any more"),
                },
            };
            self.until_change(&mut changes, expires).await;
        }
    }

    /// Fires when a token may have lost its rights, or a namespace is removed.
    pub(super) fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// Waits until a token with this end must be checked again.
    pub(super) async fn until_change(&self, changes: &mut watch::Receiver<()>, expires: Option<WallMs>) {
        let left = expires.map(|end| Duration::from_millis(end.0.saturating_sub(self.0.clock.wall().0)));
        // `self` has the sender, so there is no error.
        match left {
            Some(left) => drop(tokio::time::timeout(left.min(LOOK_MAX), changes.changed()).await),
            None => drop(changes.changed().await),
        }
    }

    /// The holder of a token as the fetcher of inspector tokens.
    pub(super) fn as_fetcher(&self, token: Option<&str>) -> Result<Fetcher, ActorError> {
        let found = self.find(token, |valid| Fetcher {
            id: match valid.name {
                Name::InFile(_) => 0,
                Name::Id(id) => u64::from_str_radix(id, 16).unwrap_or_default(),
            },
            hash: hash_of(token.unwrap_or_default()),
            namespace: valid.namespace.map(str::to_owned),
            expires: valid.expires,
        });
        Ok(found?.unwrap_or_default())
    }

    /// Who may fetch inspector tokens at this node now, among the tokens of the file and the cluster token with this id.
    pub(super) fn fetchers(&self, state: &ClusterState, id: u64) -> Vec<Fetcher> {
        if !self.are_required() && !self.is_closed(state) {
            return vec![Fetcher::default()];
        }
        let file = self.0.file.load();
        let of_file = file.iter().filter(|known| known.kind.allows(Scope::Secret));
        let mut all = Vec::from_iter(of_file.map(|known| Fetcher {
            id: 0,
            hash: known.sha256.0,
            namespace: known.namespace.clone(),
            expires: None,
        }));
        // The rights of a cluster token never change.
        if let Some(known) = state.access.tokens.get(&format!("{id:016x}"))
            && !known.has_expired(self.0.clock.wall())
        {
            all.push(Fetcher {
                id,
                hash: known.hash,
                namespace: known.namespace.clone(),
                expires: known.expires,
            });
        }
        all
    }

    /// Looks at a token. `None` if the gateway is open. A scoped token is refused, also by an open gateway.
    fn find<T>(
        &self,
        token: Option<&str>,
        look: impl FnOnce(Valid<'_>) -> T,
    ) -> Result<Option<T>, ActorError> {
        if let Some(scoped) = token.filter(|token| is_scoped(token)) {
            self.verify_scoped(scoped)?;
            return Err(insufficient(
                "no grant of a scoped token allows this request: use a token of the cluster",
            ));
        }
        let state = self.state();
        if !self.are_required() && !self.is_closed(state.as_deref().ok_or_else(unknown)?) {
            return Ok(None);
        }
        let token = token.filter(|token| !token.is_empty()).ok_or_else(|| {
            let message =
                "this gateway requires a token: send it in the header `Authorization: Bearer TOKEN`";
            ActorError::new("api", "unauthorized", message)
        })?;
        let (hash, file) = (hash_of(token), self.0.file.load());
        let mut found = None;
        for (position, known) in (1..).zip(file.iter()) {
            // Always compares all tokens completely, so that the duration reveals nothing.
            if hash.ct_eq(&known.sha256.0).into() {
                found = Some(Valid {
                    kind: known.kind,
                    namespace: known.namespace.as_deref(),
                    expires: None,
                    name: Name::InFile(position),
                });
            }
        }
        if let Some(id) = NewToken::id_in(token).filter(|_| found.is_none() && token.starts_with(PREFIX)) {
            let known = state.as_deref().ok_or_else(unknown)?.access.tokens.get(id);
            if let Some(known) = known.filter(|known| hash.ct_eq(&known.hash).into()) {
                if known.expires.is_some() && known.has_expired(self.0.clock.wall()) {
                    return Err(refused("the token has expired"));
                }
                found = Some(Valid {
                    kind: known.kind.into(),
                    namespace: known.namespace.as_deref(),
                    expires: known.expires,
                    name: Name::Id(id),
                });
            }
        }
        Ok(Some(look(
            found.ok_or_else(|| refused("the token is unknown or revoked"))?,
        )))
    }

    fn is_closed(&self, state: &ClusterState) -> bool {
        if planted!("last-token-opens") {
            return !state
                .access
                .tokens
                .values()
                .all(|token| token.has_expired(self.0.clock.wall()));
        }
        state.access.is_closed
    }
}

impl Valid<'_> {
    fn check(self, scope: Scope, namespace: Option<&str>) -> Result<(), ActorError> {
        if !self.kind.allows(scope) {
            return Err(wrong_kind(&format!("`{scope:?}`"), self.kind));
        }
        let message = match (self.namespace, namespace) {
            (Some(mine), None) if scope == Scope::Admin => {
                format!("the token is valid for namespace {mine:?} only, not for the whole cluster")
            }
            (Some(mine), Some(asked)) if mine != asked => {
                format!(
                    "the token is valid for namespace {mine:?}, not for {asked:?}: `clinch tokens create` takes `--namespace` or `--all-namespaces`"
                )
            }
            _ => return Ok(()),
        };
        Err(ActorError::new("api", "forbidden", message))
    }
}

fn unknown() -> ActorError {
    let message = "this node has not heard from its cluster which tokens are valid";
    ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
}

/// On this error clients request a new token from their application.
pub(super) fn refused(message: &str) -> ActorError {
    ActorError::new(group::AUTH, code::INVALID_TOKEN, message)
}

/// Replaces the text of a refusal by what the node waits for, if it is refused because of that.
pub(crate) fn waiting_for(mut error: ActorError, reason: impl FnOnce() -> Option<String>) -> ActorError {
    if error.is(group::GUARD, code::SERVICE_UNAVAILABLE)
        && let Some(reason) = reason()
    {
        error.message = reason;
    }
    error
}

/// The methods of a `Backend` that ask its field `tokens`.
macro_rules! token_methods {
    () => {
        fn authorize(
            &self,
            token: Option<&str>,
            scope: clinch_gateway::Scope,
            namespace: Option<&str>,
        ) -> Result<(), ActorError> {
            let checked = self.tokens.authorize(token, scope, namespace);
            checked.map_err(|error| $crate::api::auth::waiting_for(error, || self.waits_for()))
        }

        fn authorize_runner(&self, token: Option<&str>, namespace: &str) -> Result<(), ActorError> {
            let checked = self.tokens.authorize_runner(token, namespace);
            checked.map_err(|error| $crate::api::auth::waiting_for(error, || self.waits_for()))
        }

        fn identify(&self, token: Option<&str>) -> String {
            self.tokens.identify(token)
        }

        fn authorize_metrics(&self, token: Option<&str>) -> Result<(), ActorError> {
            let checked = self.tokens.authorize_metrics(token);
            checked.map_err(|error| $crate::api::auth::waiting_for(error, || self.waits_for()))
        }
    };
}
pub(super) use token_methods;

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
        let token = |text, kind, namespace: Option<&str>| TokenConfig {
            kind,
            namespace: namespace.map(Into::into),
            sha256: Sha256(hash_of(text)),
        };
        let file = vec![
            token("pub", TokenKind::Publishable, Some("shop")),
            token("adm", TokenKind::Admin, None),
            token("shop-adm", TokenKind::Admin, Some("shop")),
            // The hash of an empty text, as from a script that hashes an unset variable.
            token("", TokenKind::Admin, None),
        ];
        Tokens::new(file, true, Arc::new(crate::SystemClock))
    }

    #[test]
    fn gateway_refuses_until_its_cluster_state_is_recent() {
        let tokens = Tokens::new(Vec::new(), false, Arc::new(crate::SystemClock));
        let code = || {
            tokens
                .authorize(None, Scope::Admin, None)
                .err()
                .map(|error| error.code)
        };
        assert_eq!(code().as_deref(), Some(code::SERVICE_UNAVAILABLE));
        let (id, region) = (clinch_types::ClusterId(1), clinch_types::RegionId(0));
        let mut state = ClusterState::new(id, "shop", region, Default::default(), WallMs(0)).unwrap();
        let (states, seen) = watch::channel(Some(Arc::new(state.clone())));
        tokens.follow(seen, |state| state.version > 0);
        assert_eq!(code().as_deref(), Some(code::SERVICE_UNAVAILABLE));
        state.version = 1;
        states.send_replace(Some(Arc::new(state)));
        assert_eq!(code(), None);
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
        assert_eq!(tokens.namespace_of("pub").unwrap().as_deref(), Some("shop"));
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
