//! This node as its gateway sees it: the backend that connects the HTTP API to the router and the cluster state.
//!
//! Not here: paths, parameters and encodings (`clinch-gateway`).

pub(crate) mod access;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod copies;
mod find;
pub(crate) mod follow;
mod images;
mod import;
mod inspector_tokens;
mod interrupt;
mod listing;
#[doc(hidden)]
pub mod model;
mod overview;
mod recovery;
mod regions;
mod routes;
pub(crate) mod scoped;
pub(crate) mod sends;
pub(crate) mod starting;
pub(crate) mod status;
mod stored;
mod verify;
mod views;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_actor::{Body, Registry};
use clinch_client::{Recent, RoutedCall, Router};
use clinch_gateway::scoped::ScopedTokens;
use clinch_gateway::{
    AccessRequest, Backend, BoxFuture, CopyChange, DiffPage, DiffQuery, GatewayCall, HostedCall, ListQuery,
    Listing, NewRegion, Promotion, StreamBody,
};
use clinch_membership::{Command, NodeChange, Setting};
use clinch_runner::Runners;
use clinch_transport::Transport;
use clinch_types::find::invalid;
use clinch_types::{
    ActorError, ActorId, ActorLook, CallError, CallOp, CallReply, CallResponse, Clock, NodeId, RegionId,
    ShardId, Target, WallMs, code, codec, group,
};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::watch;

pub(crate) use crate::control::CHANGE_MAX;
use crate::control::{Control, ControlError};
use crate::driver::Owners;
use crate::replicas::backup::Backups;
use crate::replicas::views::NodeViews;
use crate::rpc::Leaving;
use crate::rpc::access::{AccessReport, CertificateEnds};
use crate::telemetry::scrape::Metrics;
use access::reload::Reload;
use auth::Tokens;
use clinch_raft::RaftDispatcher;
use clinch_seams::NodeRng;
use clinch_storage::Engine;
pub(crate) use overview::Overview;
use status::{Advertised, Others, Releases, Traffic};

/// After the store of this node has failed, pending calls may still be answered by other nodes for this time. It is
/// longer than an election, and shorter than the time that a stopping gateway waits for pending requests.
const OTHERS_MAX: Duration = Duration::from_secs(3);

/// Number of actors whose namespace is remembered.
pub(crate) const NAMESPACES_MAX: usize = 10_000;

/// Serves the requests of the gateway from this node.
pub(crate) struct NodeBackend {
    pub(crate) node: NodeId,
    pub(crate) router: Router,
    pub(crate) registry: Registry,
    pub(crate) runners: Arc<Runners>,
    pub(crate) views: Arc<NodeViews>,
    pub(crate) control: Control,
    pub(crate) owners: Owners,
    pub(crate) tokens: Tokens,
    pub(crate) reload: Reload,
    pub(crate) access: Arc<AccessReport>,
    /// What the other nodes have said for the last status.
    pub(crate) certificate_ends: Mutex<BTreeMap<NodeId, CertificateEnds>>,
    /// The namespaces of actors that were called by id with a token for one namespace. They never change.
    pub(crate) namespaces: Recent<ActorId, Arc<str>>,
    /// A permit for each request of a feed.
    pub(crate) feeds: tokio::sync::Semaphore,
    /// Locked while this node has the copy of an actor whose run it changes.
    pub(crate) editing: tokio::sync::Mutex<()>,
    pub(crate) rng: Arc<NodeRng>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) leaving: Arc<Leaving>,
    /// The error of the store, after it has failed.
    pub(crate) store_failed: watch::Receiver<Option<Arc<str>>>,
    pub(crate) engine: Option<Engine>,
    /// Whether a call has found the shards placed. They stay so.
    pub(crate) is_formed: AtomicBool,
    pub(crate) raft: RaftDispatcher,
    pub(crate) transport: Transport,
    pub(crate) heartbeat: Duration,
    pub(crate) others: Mutex<Others>,
    pub(crate) overview: Overview,
    pub(crate) releases: Releases,
    pub(crate) health: Arc<crate::health::Health>,
    pub(crate) raise_layout_after_s: u64,
    pub(crate) traffic: Traffic,
    pub(crate) advertised: Advertised,
    pub(crate) backups: Arc<Backups>,
    pub(crate) automatic_backups: backup::automatic::AutomaticBackups,
}

/// The error for a caller whose change of the cluster state was not made, or perhaps not.
pub(crate) fn refused(error: ControlError) -> ActorError {
    let (group, code) = match &error {
        ControlError::Rejected(_) => ("validation", "invalid_input"),
        ControlError::NotSent(_) | ControlError::Waits(_) => (group::GUARD, code::SERVICE_UNAVAILABLE),
        ControlError::Unavailable(_) | ControlError::PerhapsDone(_) => (group::GUARD, code::REQUEST_TIMEOUT),
    };
    ActorError::new(group, code, error.to_string())
}

/// The error for callers of a node that ends because its store has failed.
pub(crate) fn gives_up(reason: &str) -> String {
    format!("this node ends because of a fatal error: {reason}")
}

impl NodeBackend {
    /// Adds the problem of this node to the error of a call, if there is one that explains it. Counts a call that was not served.
    fn explained(&self, error: CallError) -> CallError {
        self.overview.dispatcher.calls.record_unserved(&error);
        let failed = self.store_failed.borrow().as_deref().map(gives_up);
        let Some(why) = failed.or_else(|| self.raft.doubts().explanation()) else {
            return error;
        };
        match error {
            CallError::Unavailable { shard, reason } => CallError::Unavailable {
                shard,
                reason: format!("{reason}; {why}"),
            },
            CallError::Perhaps { reason } => CallError::Perhaps {
                reason: format!("{reason}; {why}"),
            },
            definite => definite,
        }
    }

    /// Passes a call that is checked to the router.
    fn route(&self, mut call: RoutedCall) -> BoxFuture<'_, CallResponse> {
        if matches!(call.request.op, CallOp::Poll { .. } | CallOp::Relay(_)) {
            call.request.skip_dedup();
        }
        Box::pin(async move {
            tokio::select! {
                biased;
                response = self.router.respond(&mut call) => response.map_err(|error| self.explained(error)),
                reason = self.given_up() => CallResponse::failed(CallError::Perhaps { reason }),
            }
        })
    }

    /// Waits until the store has failed and [`OTHERS_MAX`] has passed. Returns the error for pending calls.
    async fn given_up(&self) -> String {
        let mut failed = self.store_failed.clone();
        let reason = failed
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|r| r.clone());
        let Some(reason) = reason else {
            // The node stops normally.
            return std::future::pending().await;
        };
        tokio::time::sleep(OTHERS_MAX).await;
        gives_up(&reason)
    }

    /// Aggregates the samples of histograms regularly. Otherwise they would accumulate until the next request of
    /// `/metrics`.
    pub(crate) async fn keep_metrics(&self) {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            self.metrics.run_upkeep();
        }
    }

    /// Checks a call by actor id with a token for one namespace: the actor must be in that namespace.
    async fn check_namespace(&self, call: &GatewayCall) -> Result<(), CallError> {
        let (Target::Id(id), Some(token)) = (&call.request.target, &call.token) else {
            return Ok(());
        };
        let Some(allowed) = self.tokens.namespace_of(token)? else {
            return Ok(());
        };
        // `Look` does not wake the actor: a call without permission must have no effect.
        let namespace = match self.namespaces.get(id) {
            Some(known) => known,
            None => {
                let look = RoutedCall::new(Target::Id(*id), CallOp::Look);
                let reply = Box::pin(self.router.call(look)).await?;
                let look = codec::decode::<ActorLook>(&reply.output).map_err(|_| missing(*id))?;
                let namespace: Arc<str> = look.view.info.namespace.into();
                self.namespaces.insert(*id, namespace.clone());
                namespace
            }
        };
        if *namespace == *allowed {
            Ok(())
        } else {
            Err(missing(*id))
        }
    }
}

fn missing(id: ActorId) -> CallError {
    ActorError::new(group::ACTOR, code::NOT_FOUND, format!("there is no actor {id}")).into()
}

fn routed(call: GatewayCall) -> RoutedCall {
    RoutedCall {
        request: call.request,
        timeout: Some(call.timeout),
        is_patient: false,
    }
}

impl Backend for NodeBackend {
    fn routes(&self) -> Vec<clinch_gateway::Route> {
        routes::rows()
    }

    fn call(&self, call: GatewayCall) -> BoxFuture<'_, CallResponse> {
        // Nearly all calls have nothing to wait for first. Their future is smaller, and holds the call once.
        if call.token.is_none() && self.is_formed.load(Ordering::Relaxed) {
            return self.route(routed(call));
        }
        Box::pin(async move {
            if let Err(error) = self.until_formed(call.timeout).await {
                return CallResponse::failed(error);
            }
            if let Err(error) = self.check_namespace(&call).await {
                return CallResponse::failed(error);
            }
            self.route(routed(call)).await
        })
    }

    fn exchange(
        &self,
        call: GatewayCall,
        body: Option<StreamBody>,
    ) -> BoxFuture<'_, Result<(CallReply, Option<StreamBody>), CallError>> {
        Box::pin(async move {
            self.until_formed(call.timeout).await?;
            self.check_namespace(&call).await?;
            let exchange = self.router.exchange(routed(call), body.map(Body::new));
            let (reply, answer) = tokio::select! {
                biased;
                answered = exchange => answered.map_err(|error| self.explained(error))?,
                reason = self.given_up() => return Err(CallError::Perhaps { reason }),
            };
            Ok((reply, answer.map(StreamBody::new)))
        })
    }

    fn draw(&self) -> u128 {
        self.rng.u128()
    }

    fn list(&self, query: ListQuery) -> BoxFuture<'_, Result<Listing, CallError>> {
        Box::pin(self.list_all(query))
    }

    fn stored(
        &self,
        namespace: Option<String>,
        without_code: bool,
        cursor: Option<String>,
    ) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(self.stored_page(namespace, without_code, cursor))
    }

    fn actor_names(&self) -> Vec<String> {
        self.registry.types().map(|t| t.name().to_owned()).collect()
    }

    fn actions(&self, actor: &str) -> Vec<String> {
        let kind = self.registry.get(actor);
        let actions = kind.map(|kind| {
            kind.actions()
                .iter()
                .filter(|action| !clinch_actor::is_built_in_action(action.name))
                .map(|action| action.name.to_owned())
                .collect()
        });
        actions.unwrap_or_default()
    }

    fn namespace_exists(&self, namespace: &str) -> bool {
        self.control
            .state()
            .is_some_and(|s| s.serves_namespace(namespace))
    }

    fn creation_of(&self, namespace: &str) -> Option<WallMs> {
        Some(self.control.state()?.namespaces.get(namespace)?.created)
    }

    fn namespaces(&self) -> Vec<String> {
        self.control.state().map_or_else(Vec::new, |s| {
            s.namespaces
                .keys()
                .filter(|name| s.serves_namespace(name))
                .cloned()
                .collect()
        })
    }

    fn create_namespace(&self, name: String) -> BoxFuture<'_, Result<bool, ActorError>> {
        Box::pin(self.make_namespace(name))
    }

    fn create_namespace_in(&self, name: String, region: String) -> BoxFuture<'_, Result<bool, ActorError>> {
        Box::pin(self.make_namespace_in(name, region))
    }

    fn home_of(&self, namespace: &str) -> Option<String> {
        let state = self.control.state()?;
        Some(state.name_of(state.pinned_to(namespace)?))
    }

    fn change_copy(&self, namespace: String, change: CopyChange) -> BoxFuture<'_, Result<(), ActorError>> {
        Box::pin(self.apply_copy_change(namespace, change))
    }

    fn promote(&self, promotion: Promotion) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(self.promote_copy(promotion))
    }

    fn force_no_copy(&self, namespace: String) -> BoxFuture<'_, Result<(), ActorError>> {
        Box::pin(self.set_copy(namespace, None))
    }

    fn remove_region(&self, name: String, is_dry_run: bool) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(self.give_up_region(name, is_dry_run))
    }

    fn far_window(&self, shard: ShardId) -> Option<usize> {
        let is_far = self.control.region()? != self.control.state()?.region_of(shard);
        let window = if is_far {
            clinch_transport::FAR_STREAM
        } else {
            clinch_transport::TransportConfig::default().stream_window
        };
        (self.router.owner(shard) != Some(self.node)).then_some(window as usize)
    }

    fn copy_of(&self, namespace: String) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(self.copy_seen(namespace))
    }

    fn diff(&self, query: DiffQuery) -> BoxFuture<'_, Result<DiffPage, ActorError>> {
        Box::pin(self.diff_page(query))
    }

    fn discard(
        &self,
        namespace: String,
        from: String,
        cursor: Option<String>,
    ) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(async move {
            let discarded = self.discard_some(&namespace, &from, cursor.as_deref()).await;
            discarded.map_err(|error| match error.is(group::GUARD, code::SERVICE_UNAVAILABLE) {
                true => {
                    let message = format!("{}. Some records may be deleted already", error.message);
                    ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message)
                }
                false => error,
            })
        })
    }

    fn add_region(&self, region: NewRegion) -> BoxFuture<'_, Result<RegionId, ActorError>> {
        Box::pin(self.new_region(region))
    }

    fn region(&self, name: &str) -> Option<RegionId> {
        match self.control.state() {
            Some(state) => state.region_named(name),
            None => name.parse().ok().map(RegionId),
        }
    }

    fn region_names(&self) -> Vec<String> {
        let state = self.control.state();
        state.map_or_else(Vec::new, |state| state.region_names())
    }

    fn region_name(&self, region: RegionId) -> String {
        let state = self.control.state();
        state.map_or_else(|| region.to_string(), |state| state.name_of(region))
    }

    auth::token_methods!();

    fn scoped_tokens(&self) -> Option<&dyn ScopedTokens> {
        Some(self)
    }

    fn runners(&self) -> Option<&Arc<Runners>> {
        Some(&self.runners)
    }

    fn until_refused(&self, token: Option<&str>, namespace: Option<&str>) -> BoxFuture<'static, ActorError> {
        let (token, namespace) = (token.map(str::to_owned), namespace.map(str::to_owned));
        Box::pin(self.tokens.clone().until_refused(token, namespace))
    }

    fn until_inspector_is_refused(&self, actor: ActorId, token: [u8; 32]) -> BoxFuture<'static, ActorError> {
        Box::pin(inspector_tokens::until_refused(self.tokens.clone(), actor, token))
    }

    fn administer(&self, request: AccessRequest) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(self.carry_out(request))
    }

    fn allowed_origins(&self) -> Option<Arc<Vec<String>>> {
        self.reload.origins.load_full()
    }

    fn inspector_token<'a>(
        &'a self,
        actor: ActorId,
        by: Option<&'a str>,
    ) -> BoxFuture<'a, Result<[u8; 32], ActorError>> {
        Box::pin(self.token_of(actor, by))
    }

    fn opens_inspector(&self, actor: ActorId, token: &[u8; 32]) -> bool {
        inspector_tokens::fetcher_of(&self.tokens, actor, token).is_some()
    }

    fn ready(&self) -> Result<(), String> {
        self.check_own_replicas()
            .and_then(|()| self.check_running_peers())
    }

    fn takes_traffic(&self) -> Result<(), String> {
        self.traffic
            .check(self)
            .map_err(|problem| self.with_causes(problem))
    }

    fn waits_for(&self) -> Option<String> {
        // Every request asks this, and the first look takes no lock.
        let waits = !self.traffic.has_begun() && self.control.state().is_none();
        waits.then(|| self.with_causes(self.lacks_state()))
    }

    fn restoring(&self) -> Option<String> {
        // As above. A node takes no traffic before its cluster is restored.
        let state = (!self.traffic.has_begun() && !self.is_formed.load(Ordering::Relaxed))
            .then(|| self.control.state());
        state??.restore_progress()
    }

    fn status(&self) -> Value {
        self.status_json(self.cluster_status().as_ref())
    }

    fn prepare_status(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let state = self.control.state();
            tokio::join!(
                self.releases.learn(state.as_deref(), &self.transport),
                self.health.ask_far(state.as_deref(), &self.transport),
                self.learn_owners(),
                status::switches::learn(self),
                status::cannot_wake::learn(self),
                status::views::learn(self),
                self.control.glance(),
                self.learn_certificate_ends()
            );
        })
    }

    fn overview(&self) -> BoxFuture<'_, Result<Value, ActorError>> {
        Box::pin(async move { Ok(self.recent_overview().await) })
    }

    fn count_hosted(&self, call: HostedCall<'_>) {
        self.overview.count_hosted(call);
    }

    fn change_node(&self, node: NodeId, change: NodeChange) -> BoxFuture<'_, Result<(), ActorError>> {
        Box::pin(async move {
            self.control
                .change_node(node, change, &self.health)
                .await
                .map_err(refused)
        })
    }

    fn split_shard(&self, shard: ShardId) -> BoxFuture<'_, Result<(), ActorError>> {
        Box::pin(async move { self.control.split(shard).await.map_err(refused) })
    }

    fn set_replicas(&self, replicas: u8) -> BoxFuture<'_, Result<(), ActorError>> {
        let setting = Setting::Replicas(replicas);
        let set = self.control.propose(Command::SetSetting { setting }, CHANGE_MAX);
        Box::pin(async move { set.await.map_err(refused) })
    }

    fn raise_layout(&self, layout: u8) -> BoxFuture<'_, Result<(), ActorError>> {
        Box::pin(async move {
            self.control
                .set_layout(layout, self.clock.wall())
                .await
                .map_err(refused)
        })
    }

    fn backup(&self, path: String, message: Bytes) -> BoxFuture<'_, Result<Bytes, ActorError>> {
        Box::pin(backup::answer(self, path, message))
    }

    fn resume(&self) -> BoxFuture<'_, Result<bool, ActorError>> {
        Box::pin(backup::resume(self))
    }

    fn metrics(&self) -> String {
        self.metrics.render(&self.gauges())
    }
}
