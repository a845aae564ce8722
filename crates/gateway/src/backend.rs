//! The interface to the node behind the gateway: one trait, so that the gateway can be tested without a cluster.
//!
//! Invariant: every call is answered or refused in bounded time, and the gateway never retries one. The backend finds
//! the owner, and retries under the same request id while the owner moves.

use std::sync::Arc;
use std::time::Duration;

use clinch_membership::NodeChange;
use clinch_runner::Runners;
use clinch_types::{
    ActorError, ActorId, ActorView, ActorWarning, CallError, CallOp, CallReply, CallRequest, CallResponse,
    Key, NodeId, RegionId, ShardId, Target, WallMs,
};

use crate::access_request::AccessRequest;

/// A streamed body.
pub use axum::body::Body as StreamBody;
/// A boxed future; the trait is used as `dyn`.
pub use futures_util::future::BoxFuture;

/// One call on one actor. Its values are CBOR.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayCall {
    /// The request, which has no id yet.
    pub request: CallRequest,
    /// How long the caller waits for the reply.
    pub timeout: Duration,
    /// The token of a call by id, if the caller gave one. Only the record of the actor has its namespace, so the
    /// gateway cannot check whether the token is valid there. A backend with tokens answers `actor.not_found` for an
    /// actor outside of the namespaces of the token. `None` for targets by key, whose token the gateway has checked.
    pub token: Option<String>,
}

impl GatewayCall {
    /// A call with default options.
    pub(crate) fn new(target: Target, op: CallOp, timeout: Duration) -> Self {
        Self {
            request: CallRequest::new(target, op),
            timeout,
            token: None,
        }
    }

    /// A call that finds the actor, or creates it when the target says how.
    pub(crate) fn resolve(target: Target, token: Option<String>, timeout: Duration) -> Self {
        Self {
            token,
            ..Self::new(target, CallOp::Resolve, timeout)
        }
    }
}

/// A call to a TypeScript actor that has ended. It has passed no shard, so the gateway reports it for the overview.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct HostedCall<'a> {
    /// The type of its actor.
    pub name: &'a str,
    /// Its actor, if that was found.
    pub actor: Option<ActorId>,
    /// The name of its action.
    pub what: &'a str,
    /// The time until its answer began.
    pub took: Duration,
    /// Its error.
    pub error: Option<&'a ActorError>,
}

/// A request for a page of actors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListQuery {
    /// Only this namespace.
    pub namespace: String,
    /// Only actors of this name.
    pub name: Option<String>,
    /// Only actors that live in this region. Ids are looked up wherever they are.
    pub region: Option<RegionId>,
    /// Only these ids (whose slots tell the shards); empty means all.
    pub ids: Vec<ActorId>,
    /// The [`Listing::cursor`] of the previous page. It comes from the client, and may be any text.
    pub cursor: Option<String>,
    /// At most this many, 1 to [`clinch_types::limits::LIST_MAX`].
    pub limit: u32,
}

/// A page of actors.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listing {
    /// The actors.
    pub actors: Vec<ActorView>,
    /// Where the next page begins; `None` when there is none. Printable ASCII.
    pub cursor: Option<String>,
    /// Warnings about the use of the actor type, if the query has its name.
    pub warnings: Vec<ActorWarning>,
}

impl Listing {
    /// Adds the warnings of another shard. Only the first of each kind is kept.
    pub fn warn(&mut self, warnings: Vec<ActorWarning>) {
        for warning in warnings {
            if self.warnings.iter().all(|known| known.code != warning.code) {
                self.warnings.push(warning);
            }
        }
    }
}

/// The rights that a request needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// Calling, finding and creating actors, as applications in browsers do.
    Publishable,
    /// Listing and destroying actors.
    Secret,
    /// The cluster itself.
    Admin,
}

/// A region that is to get shards.
#[derive(Debug, Clone, PartialEq, Eq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewRegion {
    /// Its name.
    pub name: String,
    /// The number in the settings of its nodes. May be left out if only one region has nodes without shards.
    pub number: Option<RegionId>,
    /// The name of the first region. It counts when the second region is added.
    pub first: Option<String>,
}

/// A change of the copy of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyChange {
    /// Keep a copy in the region with this name.
    To(String),
    /// Keep no copy.
    None,
    /// The region with this name is lost: its copy becomes the home of the namespace.
    TakeOver(String),
}

/// A request to let the copy of a namespace take over.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Promotion {
    /// The namespace.
    pub namespace: String,
    /// The name of the region that is lost.
    pub lost: String,
    /// Whether a copy that is not complete may take over.
    pub accepts_incomplete: bool,
    /// Whether the request is only checked.
    pub is_dry_run: bool,
}

impl Promotion {
    /// The promotion of a complete copy.
    pub fn new(namespace: String, lost: String) -> Self {
        Self {
            namespace,
            lost,
            accepts_incomplete: false,
            is_dry_run: false,
        }
    }
}

/// A request for what only a lost region has of a namespace that a copy has taken over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffQuery {
    /// The namespace.
    pub namespace: String,
    /// The name of the region that was lost.
    pub from: String,
    /// The [`DiffPage::cursor`] of the previous page. It comes from the client, and may be any text.
    pub cursor: Option<String>,
    /// Whether the contents are wanted that the region has.
    pub with_contents: bool,
}

/// An actor of which a lost region has something that the copy did not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiffActor {
    /// Its id.
    pub id: ActorId,
    /// The name of its type.
    pub name: String,
    /// Its key.
    pub key: Key,
    /// Its last version in the lost region; `None` if it was destroyed there.
    pub version: Option<u64>,
    /// Its version in the copy that took over; `None` if it was created later.
    pub copied: Option<u64>,
    /// A CBOR map of all that the lost region has of it, if it was asked for.
    pub contents: Option<Vec<u8>>,
}

/// A page of such actors. It may be empty although others follow.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DiffPage {
    /// The actors.
    pub actors: Vec<DiffActor>,
    /// Where the next page begins; `None` when there is none. Printable ASCII.
    pub cursor: Option<String>,
}

/// The node behind the gateway.
pub trait Backend: std::any::Any + Send + Sync {
    /// The rows that this backend adds to the table of routes. A new administrative operation is such a row, and no method here.
    fn routes(&self) -> Vec<crate::Route> {
        Vec::new()
    }

    /// Routes one call, and retries it under one request id until it is answered or `timeout` has passed.
    ///
    /// The future is dropped when the caller disconnects. The call may still take effect.
    fn call(&self, call: GatewayCall) -> BoxFuture<'_, CallResponse>;

    /// Sends a raw HTTP request ([`CallOp::Http`]) with its streamed body, if it has one. Returns the reply with the
    /// streamed body of the response, if that has one.
    ///
    /// # Errors
    /// As [`Backend::call`].
    fn exchange(
        &self,
        call: GatewayCall,
        body: Option<StreamBody>,
    ) -> BoxFuture<'_, Result<(CallReply, Option<StreamBody>), CallError>>;

    /// Random bits, for unique names.
    fn draw(&self) -> u128;

    /// Lists actors of all shards. Ids without an actor are left out.
    fn list(&self, query: ListQuery) -> BoxFuture<'_, Result<Listing, CallError>>;

    /// A page of what is stored of the actors, in all namespaces unless one is named: an object with `actors` and `cursor`. With
    /// `without_code`, it only names the actors whose owner has no code for their type.
    fn stored(
        &self,
        _namespace: Option<String>,
        _without_code: bool,
        _cursor: Option<String>,
    ) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        unsupported("reading stored actors is not supported here")
    }

    /// The registered actor types.
    fn actor_names(&self) -> Vec<String>;

    /// The actions of an actor type, by their names on the wire.
    fn actions(&self, actor: &str) -> Vec<String>;

    /// All namespaces, in order.
    fn namespaces(&self) -> Vec<String>;

    /// Creates a namespace; `false` when it exists already. Returns when this node knows it.
    ///
    /// # Errors
    /// `validation.invalid_input` for a name that breaks a rule, `guard.service_unavailable` when the cluster cannot
    /// decide.
    fn create_namespace(&self, name: String) -> BoxFuture<'_, Result<bool, ActorError>>;

    /// As [`Backend::create_namespace`], for a namespace whose actors live in this region.
    ///
    /// # Errors
    /// As [`Backend::create_namespace`]; also when the region has no shards, or the namespace is in another one.
    fn create_namespace_in(&self, name: String, region: String) -> BoxFuture<'_, Result<bool, ActorError>> {
        let text =
            format!("namespace {name:?} cannot be created in region {region:?}: there is one region here");
        unsupported(text)
    }

    /// The name of the region to which a namespace is pinned. `None` if its actors may live in each region.
    fn home_of(&self, _namespace: &str) -> Option<String> {
        None
    }

    /// Changes the copy of a namespace in another region. Returns when the cluster has recorded it.
    ///
    /// # Errors
    /// `validation.invalid_input` with the reason and the remedy, `guard.service_unavailable` when the cluster cannot decide.
    fn change_copy(&self, namespace: String, _change: CopyChange) -> BoxFuture<'_, Result<(), ActorError>> {
        let text = format!("namespace {namespace:?} cannot have a copy: there is one region here");
        unsupported(text)
    }

    /// As [`CopyChange::TakeOver`]. The answer names the region of the copy, and the time until which it has everything.
    ///
    /// # Errors
    /// As [`Backend::change_copy`].
    fn promote(&self, promotion: Promotion) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        let Promotion {
            namespace,
            lost,
            is_dry_run,
            ..
        } = promotion;
        Box::pin(async move {
            if is_dry_run {
                return self.copy_of(namespace).await;
            }
            self.change_copy(namespace.clone(), CopyChange::TakeOver(lost))
                .await?;
            Ok(serde_json::json!({ "namespace": namespace }))
        })
    }

    /// As [`CopyChange::None`], also if the copy may be all that is left of its actors.
    ///
    /// # Errors
    /// As [`Backend::change_copy`].
    fn force_no_copy(&self, namespace: String) -> BoxFuture<'_, Result<(), ActorError>> {
        self.change_copy(namespace, CopyChange::None)
    }

    /// Gives up a region that is lost for good, unless `is_dry_run` is set. The answer says what is lost.
    ///
    /// # Errors
    /// As [`Backend::change_copy`].
    fn remove_region(
        &self,
        name: String,
        _is_dry_run: bool,
    ) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        let text = format!("removing region {name:?} is not supported here");
        unsupported(text)
    }

    /// How many bytes of a streamed response from this shard may wait in this process, if another node owns the shard.
    fn far_window(&self, _shard: ShardId) -> Option<usize> {
        None
    }

    /// The copy of a namespace: its region, and how old its parts are.
    ///
    /// # Errors
    /// `validation.invalid_input` if the namespace has no copy.
    fn copy_of(&self, namespace: String) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        let text = format!("namespace {namespace:?} has no copy");
        unsupported(text)
    }

    /// Lists what only a lost region has.
    ///
    /// # Errors
    /// `validation.invalid_input` if nothing was taken over from it, `guard.service_unavailable` while its nodes do not answer.
    fn diff(&self, query: DiffQuery) -> BoxFuture<'_, Result<DiffPage, ActorError>> {
        let text = format!("nothing of namespace {:?} was taken over", query.namespace);
        unsupported(text)
    }

    /// Deletes some of what a lost region has. The answer has a `cursor` for the next request, which is null when nothing is left.
    ///
    /// # Errors
    /// As [`Backend::diff`].
    fn discard(
        &self,
        namespace: String,
        _from: String,
        _cursor: Option<String>,
    ) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        let text = format!("nothing of namespace {namespace:?} was taken over");
        unsupported(text)
    }

    /// Gives a region shards on its nodes. Returns its number when the cluster has recorded it.
    ///
    /// # Errors
    /// `validation.invalid_input` with the reason and the remedy, `guard.service_unavailable` when the cluster cannot decide.
    fn add_region(&self, region: NewRegion) -> BoxFuture<'_, Result<RegionId, ActorError>> {
        let text = format!("adding region {:?} is not supported here", region.name);
        unsupported(text)
    }

    /// When this namespace was created.
    fn creation_of(&self, _namespace: &str) -> Option<WallMs> {
        None
    }

    /// Whether this namespace exists.
    fn namespace_exists(&self, namespace: &str) -> bool;

    /// Checks whether this token has these rights in this namespace. `namespace` is `None` for a call by id (see
    /// [`GatewayCall::token`]) and for requests about the whole cluster.
    ///
    /// # Errors
    /// `api.unauthorized` without a token, `auth.invalid_token` for an unknown one, `api.forbidden` for one with fewer
    /// rights.
    fn authorize(&self, token: Option<&str>, scope: Scope, namespace: Option<&str>)
    -> Result<(), ActorError>;

    /// Checks whether this token may read the metrics.
    ///
    /// # Errors
    /// As [`Backend::authorize`].
    fn authorize_metrics(&self, token: Option<&str>) -> Result<(), ActorError> {
        self.authorize(token, Scope::Admin, None)
    }

    /// Checks whether this token may run the TypeScript actors of this namespace.
    ///
    /// # Errors
    /// As [`Backend::authorize`].
    fn authorize_runner(&self, token: Option<&str>, _namespace: &str) -> Result<(), ActorError> {
        self.authorize(token, Scope::Admin, None)
    }

    /// Waits until this token no longer has the rights that it has now, or this namespace is removed. Gives the error for its holder.
    fn until_refused(
        &self,
        _token: Option<&str>,
        _namespace: Option<&str>,
    ) -> BoxFuture<'static, ActorError> {
        Box::pin(std::future::pending())
    }

    /// Waits until this inspector token no longer opens this actor.
    fn until_inspector_is_refused(
        &self,
        _actor: ActorId,
        _token: [u8; 32],
    ) -> BoxFuture<'static, ActorError> {
        Box::pin(std::future::pending())
    }

    /// Names the holder of a token for the audit log, without any secret.
    fn identify(&self, _token: Option<&str>) -> String {
        "unknown".to_owned()
    }

    /// Carries out a request about access. The answer is the body of the response.
    ///
    /// # Errors
    /// `validation.invalid_input` with the reason and the remedy, `guard.service_unavailable` when the cluster cannot decide.
    fn administer(&self, _request: AccessRequest) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        unsupported("this request is not supported here")
    }

    /// `http.allowed-origins` after [`origins_as_sent`](crate::origins_as_sent), if a reload has changed the setting.
    fn allowed_origins(&self) -> Option<Arc<Vec<String>>> {
        None
    }

    /// The scoped tokens, if this backend has such. All other checks of tokens refuse them.
    fn scoped_tokens(&self) -> Option<&dyn crate::scoped::ScopedTokens> {
        None
    }

    /// The runners of TypeScript actors, if this backend can have some.
    fn runners(&self) -> Option<&Arc<Runners>> {
        None
    }

    /// The token that opens the inspector of this actor and nothing else. It is valid where and while the
    /// token `by` is, which has fetched it. The actor need not exist.
    ///
    /// # Errors
    /// `guard.service_unavailable` when the cluster cannot make one now.
    fn inspector_token<'a>(
        &'a self,
        actor: ActorId,
        by: Option<&'a str>,
    ) -> BoxFuture<'a, Result<[u8; 32], ActorError>>;

    /// Whether this is that token. The comparison takes constant time.
    fn opens_inspector(&self, actor: ActorId, token: &[u8; 32]) -> bool;

    /// Whether this node can serve the calls of all shards now.
    ///
    /// # Errors
    /// The reason, for people.
    fn ready(&self) -> Result<(), String>;

    /// Whether a load balancer should send requests to this node.
    ///
    /// # Errors
    /// The reason, for people.
    fn takes_traffic(&self) -> Result<(), String> {
        self.ready()
    }

    /// What the node waits for, as long as it is not part of its cluster. Until then, requests are refused with this text.
    fn waits_for(&self) -> Option<String> {
        None
    }

    /// The progress of a restore, as long as the cluster has no actors because of it. Requests for actors are refused with this text.
    fn restoring(&self) -> Option<String> {
        None
    }

    /// The state of the cluster as this node sees it, for `/cluster`.
    fn status(&self) -> serde_json::Value;

    /// Asks other nodes for what this one does not know, before [`Backend::status`].
    fn prepare_status(&self) -> BoxFuture<'_, ()> {
        Box::pin(std::future::ready(()))
    }

    /// The counters of all nodes and the problems of the cluster, for `/cluster/overview`.
    fn overview(&self) -> BoxFuture<'_, Result<serde_json::Value, ActorError>> {
        unsupported("the overview is not supported here")
    }

    /// Counts a call for [`Backend::overview`].
    fn count_hosted(&self, _call: HostedCall<'_>) {}

    /// Changes what the cluster does with one of its nodes. Returns when the cluster has recorded it.
    ///
    /// # Errors
    /// `validation.invalid_input` when the change would lose data or does not fit the state of the node,
    /// `guard.service_unavailable` when the cluster cannot decide.
    fn change_node(&self, node: NodeId, change: NodeChange) -> BoxFuture<'_, Result<(), ActorError>> {
        let text = format!("{change:?} of node {node} is not supported here");
        unsupported(text)
    }

    /// Begins to split a shard. Returns when the cluster has recorded it.
    ///
    /// # Errors
    /// `validation.invalid_input` when the shard cannot be split now, `guard.service_unavailable` when the cluster cannot decide.
    fn split_shard(&self, shard: ShardId) -> BoxFuture<'_, Result<(), ActorError>> {
        let text = format!("splitting shard {shard} is not supported here");
        unsupported(text)
    }

    /// Sets the number of replicas of each shard. Returns when the cluster has recorded it.
    ///
    /// # Errors
    /// `guard.service_unavailable` when the cluster cannot decide.
    fn set_replicas(&self, replicas: u8) -> BoxFuture<'_, Result<(), ActorError>> {
        let text = format!("setting {replicas} replicas is not supported here");
        unsupported(text)
    }

    /// Gives the cluster this layout, unless it has a later one. Returns when the cluster has recorded it.
    ///
    /// # Errors
    /// When a node does not answer or runs an earlier release, or the cluster cannot decide.
    fn raise_layout(&self, _layout: u8) -> BoxFuture<'_, Result<(), ActorError>> {
        unsupported("setting the layout is not supported here")
    }

    /// Answers a message of the commands for backups, which has arrived at this path.
    ///
    /// # Errors
    /// When the message cannot be read, or belongs to another path.
    fn backup(
        &self,
        _path: String,
        _message: bytes::Bytes,
    ) -> BoxFuture<'_, Result<bytes::Bytes, ActorError>> {
        unsupported("backups are not supported here")
    }

    /// Lets a restored cluster run what is due. Returns whether it was quiet.
    ///
    /// # Errors
    /// When the cluster was not restored, its restore is incomplete, or it cannot decide.
    fn resume(&self) -> BoxFuture<'_, Result<bool, ActorError>> {
        unsupported("restores are not supported here")
    }

    /// All metrics of this node in the Prometheus text format.
    fn metrics(&self) -> String;

    /// The region with this name. The name is its number, unless the backend has names.
    fn region(&self, name: &str) -> Option<RegionId> {
        name.parse().ok().map(RegionId)
    }

    /// The names of the regions in which actors can live, for errors. Empty if the backend has no names.
    fn region_names(&self) -> Vec<String> {
        Vec::new()
    }

    /// The name of a region, which [`Backend::region`] reads.
    fn region_name(&self, region: RegionId) -> String {
        region.to_string()
    }
}

/// The answer of a backend that lacks a feature.
fn unsupported<'a, T>(text: impl Into<String>) -> BoxFuture<'a, Result<T, ActorError>> {
    let error = ActorError::new("validation", "invalid_input", text);
    Box::pin(async move { Err(error) })
}
