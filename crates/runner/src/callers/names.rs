//! Whether a name or an id is that of a hosted actor.
//!
//! The Rust types of a program win over hosted names, and hosted names win over the example actors.

use std::sync::Arc;
use std::time::Duration;

use clinch_client::Recent;
use clinch_types::{ActorError, ActorId, CallError, code, group, hosted};
use tokio::time::Instant;

use super::HostedActor;
use crate::runners::Runners;

/// How long a call with an unknown name waits for a runner that announces it. A program may call its actors while it connects.
const UNKNOWN_WAIT: Duration = Duration::from_secs(2);
/// The same while a runner is known to be starting.
const STARTING_WAIT: Duration = Duration::from_secs(10);
const LOOK_MAX: Duration = Duration::from_secs(15);

/// What a node has learned about ids, and about runners that are about to connect.
pub(crate) struct Names {
    /// `None` for Rust actors. That never changes.
    ids: Recent<ActorId, Option<HostedActor>>,
    /// By namespace: until when a runner is expected.
    expected: Recent<String, Instant>,
}

impl Default for Names {
    fn default() -> Self {
        Self {
            ids: Recent::new(20_000),
            expected: Recent::new(1024),
        }
    }
}

impl Runners {
    pub(crate) fn is_own_type(&self, name: &str) -> bool {
        !self.has_examples && self.rust_types.contains(name)
    }

    /// Whether an actor with this name may be hosted. Without a name: whether any may. It costs next to nothing.
    pub fn may_host(&self, name: Option<&str>) -> bool {
        match name {
            Some(name) if self.rust_types.contains(name) => self.has_examples && self.is_enabled(),
            Some(_) if self.has_examples || self.rust_types.is_empty() => true,
            _ => self.is_enabled(),
        }
    }

    /// Notes that a runner is about to connect. Calls with names that it may have wait for it.
    pub fn expect_runner(&self, namespace: &str) {
        if !self.directory.any(|runner| runner.namespace == namespace) {
            self.names
                .expected
                .insert(namespace.to_owned(), Instant::now() + STARTING_WAIT);
        }
    }

    /// Whether the actors with this name are hosted.
    ///
    /// # Errors
    /// When the pools cannot be read. `actor.not_registered` with advice, if the name is not that of a Rust type either.
    pub async fn hosts(self: &Arc<Self>, namespace: &str, name: &str) -> Result<bool, CallError> {
        if !self.may_host(Some(name)) {
            return Ok(false);
        }
        if self
            .pools
            .known(namespace)
            .is_some_and(|pools| pools.names.contains(name))
        {
            return Ok(true);
        }
        Box::pin(self.hosts_by_now(namespace, name)).await
    }

    async fn hosts_by_now(self: &Arc<Self>, namespace: &str, name: &str) -> Result<bool, CallError> {
        let (began, mut changes) = (Instant::now(), self.directory.changes());
        // An example, or a type that only other nodes have.
        let is_rust = self.rust_types.contains(name) || self.cluster.has_rust_type(name);
        let mut advice = format!(
            "For a TypeScript actor, start a runner, as in `clinch runner -- node server.mjs`. {}",
            crate::REFUSAL_HINT
        );
        loop {
            let pools = match self.is_enabled() {
                true => self.pools.recent(namespace).await.map_err(super::not_executed)?,
                false => Arc::default(),
            };
            let is_there = self
                .directory
                .any(|runner| runner.namespace == namespace && runner.runs(name));
            if is_there || pools.names.contains(name) {
                return Ok(true);
            }
            if !is_rust {
                match self.ask_serverless(namespace, &pools, name).await {
                    Ok(true) => return Ok(true),
                    Ok(false) => {}
                    Err(problem) => advice = problem,
                }
            }
            let expected = self.names.expected.get(&namespace.to_owned());
            let expected = expected.filter(|_| !self.directory.any(|runner| runner.namespace == namespace));
            let until = expected
                .unwrap_or(began)
                .max(if is_rust { began } else { began + UNKNOWN_WAIT });
            if until <= Instant::now() || tokio::time::timeout_at(until, changes.changed()).await.is_err() {
                break;
            }
        }
        if is_rust {
            return Ok(false);
        }
        self.pools.check_complete(namespace)?;
        let message = format!(
            "there is no actor type {name:?} in namespace {namespace:?}: the nodes have no Rust type of this name, and no runner has \
             announced it. {advice}"
        );
        Err(ActorError::new(group::ACTOR, code::NOT_REGISTERED, message).into())
    }

    /// Whether the hosted actors with this name run on RivetKit 2. It waits for a runner as a call does.
    ///
    /// # Errors
    /// When no runner comes, or the pools cannot be read.
    pub async fn runs_on_rivetkit_2(&self, namespace: &str, name: &str) -> Result<bool, CallError> {
        let (until, mut changes) = (Instant::now() + super::RUNNER_WAIT, self.directory.changes());
        loop {
            let all = self
                .directory
                .all(|runner| runner.namespace == namespace && runner.runs(name));
            if !all.is_empty() {
                return Ok(all.iter().all(|runner| {
                    runner
                        .rivetkit
                        .as_ref()
                        .is_some_and(|version| version.starts_with("2."))
                }));
            }
            // RivetKit 3 has no serverless mode.
            let pools = self.pools.recent(namespace).await.map_err(super::not_executed)?;
            if pools.pools.values().any(|pool| pool.serverless.is_some()) {
                return Ok(true);
            }
            if tokio::time::timeout_at(until, changes.changed()).await.is_err() {
                let message =
                    format!("namespace {namespace:?} has no runner for the actor {name:?}: start one");
                return Err(ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message).into());
            }
        }
    }

    /// The hosted actor with this id. `None` for a Rust actor, and if there is none.
    ///
    /// # Errors
    /// When its owner does not answer.
    pub async fn hosted_by_id(&self, id: ActorId) -> Result<Option<HostedActor>, CallError> {
        if let Some(known) = self.names.ids.get(&id) {
            return Ok(known);
        }
        let Some(view) = Box::pin(self.router.look(id, None, LOOK_MAX)).await? else {
            return Ok(None);
        };
        let name = hosted::shown_name(&view.info.name);
        let actor = hosted::is_hosted(&view.info.name)
            .then(|| HostedActor::by_id(id, &view.info.namespace, name).with_key(view.info.key.clone()));
        self.names.ids.insert(id, actor.clone());
        Ok(actor)
    }

    /// The hosted names of a namespace.
    ///
    /// # Errors
    /// When the pools cannot be read.
    pub async fn hosted_names(&self, namespace: &str) -> Result<Vec<String>, CallError> {
        let names = self.pools(namespace).await?.names.clone().into_iter();
        Ok(names.filter(|name| !self.is_own_type(name)).collect())
    }
}
