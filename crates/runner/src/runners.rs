//! All that one node has for runners, and what it offers to operators and to other nodes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::trouble::{FailedStarts, Troubles};
use clinch_actor::{BoxFuture, Ctx, Registry};
use clinch_client::{Recent, Router};
use clinch_seams::{NodeRng, Tasks};
use clinch_transport::{Class, Inbound, Refusal, RefusalCode, Transport};
use clinch_types::{
    ActorError, ActorId, CallError, Clock, NodeId, RegionId, Target, WallMs, codec, hosted, kind,
};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::callers::{Names, Places, Request, Sleepers};
use crate::calls::{Calls, Subject};
use crate::directory::{Directory, Gossip, List, RunnerInfo};
use crate::keyed::KeysInUse;
use crate::pools::{PoolCache, PoolChange, Pools, Serverless, check_pool_name};
use crate::protocol::{Close, TunnelId};
use crate::serverless::{Handlers, Requests, Web};
use crate::socket::{Leaving, Sockets, eviction};
use crate::storage::import::origins::OriginCache;
use crate::storage::messages::{Found, Query};
use crate::storage::{Record, SocketId, UNPATCHER, query};
use crate::tunnel::Links;
use crate::unserved::{PoolWork, Unserved};

/// Timeout of a request to another node.
const PEER_MAX: Duration = Duration::from_secs(1);
/// Actors that a node starts at the same time without a caller.
const STARTS_MAX: usize = 64;
/// Time between two looks at the actors that are left, while the node stops.
const STOP_LOOK: Duration = Duration::from_millis(10);

/// Timeout for [`Runners::stop`]. The packaged units kill a node after 120 s.
pub const NODE_STOP_MAX: Duration = Duration::from_secs(90);

/// What runners need of the cluster state.
pub trait ClusterView: Send + Sync + 'static {
    /// Whether the cluster has ever admitted a runner, as far as this node knows.
    fn has_runners(&self) -> bool;
    /// Records that, if all nodes know runners.
    fn admit_runners(&self) -> BoxFuture<'_, Result<(), ActorError>>;
    /// The time before which every key was read as escaped, if this node knows it.
    fn literal_keys_since(&self) -> Option<WallMs>;
    /// Whether the cluster has the newest layout, so that its upgrade is over.
    fn has_newest_layout(&self) -> bool;
    /// Whether any node has a Rust actor type of this name.
    fn has_rust_type(&self, name: &str) -> bool;
    /// Whether an operator has drained this node.
    fn is_drained(&self, node: NodeId) -> bool;
    /// Waits until this namespace, or any, is stopped for a restore. Returns those that are.
    fn until_stopped<'a>(&'a self, namespace: Option<&'a str>) -> BoxFuture<'a, Vec<String>>;
}

type Encoded = Result<Vec<u8>, ActorError>;

/// Converts between the CBOR of Rust's calls and the protocol of RivetKit's clients.
pub struct ActionCodec {
    /// The request for an action with these arguments.
    pub request: fn(&str, &[u8]) -> Result<Request, ActorError>,
    /// The body of that request for a runner that reads markers.
    pub with_markers: fn(&[u8]) -> Encoded,
    /// The result in a response with this status and body. The flag says whether that has markers.
    pub result: fn(u16, &[u8], bool) -> Encoded,
}

/// The parts of a node that [`Runners`] uses.
#[expect(missing_docs, reason = "each field is the node's part of that name")]
pub struct Parts {
    pub node: NodeId,
    pub region: RegionId,
    pub router: Router,
    pub transport: Transport,
    pub tasks: Tasks,
    pub rng: Arc<NodeRng>,
    pub clock: Arc<dyn Clock>,
    pub cluster: Box<dyn ClusterView>,
    pub codec: ActionCodec,
    pub troubles: Troubles,
    /// Whether the Rust types are examples, over which hosted names win.
    pub has_examples: bool,
    /// Whether runners without the preload are refused.
    pub requires_durable: bool,
}

/// See the module.
pub struct Runners {
    pub(crate) node: NodeId,
    pub(crate) region: RegionId,
    pub(crate) router: Router,
    pub(crate) transport: Transport,
    pub(crate) tasks: Tasks,
    pub(crate) rng: Arc<NodeRng>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cluster: Box<dyn ClusterView>,
    pub(crate) codec: ActionCodec,
    pub(crate) rust_types: BTreeSet<&'static str>,
    pub(crate) has_examples: bool,
    pub(crate) requires_durable: bool,
    pub(crate) directory: Directory,
    pub(crate) gossip: Gossip,
    pub(crate) pools: PoolCache,
    pub(crate) sockets: Sockets,
    pub(crate) links: Links,
    pub(crate) keys_in_use: KeysInUse,
    pub(crate) names: Names,
    pub(crate) places: Places,
    pub(crate) sleepers: Sleepers,
    pub(crate) calls: Calls,
    pub(crate) unserved: Unserved,
    pub(crate) failed_starts: FailedStarts,
    pub(crate) web: Web,
    #[cfg(feature = "sql")]
    pub(crate) sql_threads: crate::sql::Threads,
    pub(crate) handlers: Handlers,
    pub(crate) requests: Requests,
    pub(crate) starts: Arc<Semaphore>,
    pub(crate) stopping: CancellationToken,
    /// The actions that this node has passed on before it began to stop.
    pub(crate) actions: TaskTracker,
    pub(crate) origins: OriginCache,
    /// Whether the event loop of a plain runner was blocked, by its namespace and key.
    pub(crate) blocked: Recent<(String, String), bool>,
    is_enabled: AtomicBool,
    next_tunnel: AtomicU64,
}

/// What nodes ask each other. Add cases only at the end.
#[derive(Encode, Decode)]
pub(crate) enum PeerRequest {
    /// → the list of the receiver.
    List(List),
    /// A generation waits for these hibernating WebSockets.
    Wake { generation: u32, ids: Vec<TunnelId> },
    /// Drains the runner with this namespace and key.
    Drain(String, String),
    /// → whether the receiver still asks a serverless runner to take this place.
    HasRequest(SocketId),
    /// Ends the runner of this socket for good.
    Evict(SocketId),
    /// → what the receiver knows of the calls of this actor.
    Calls(Subject),
    /// → the hashes of what runners have lately reported to the receiver.
    Heard,
    /// The generation of this actor on this socket deletes its dictionary. → whether it has.
    DeleteDictionary(SocketId, ActorId),
}

impl Runners {
    /// The cluster state, as far as it concerns runners.
    pub fn cluster(&self) -> &dyn ClusterView {
        &*self.cluster
    }

    /// Starts the part of a node for runners. Also returns the registry with the built-in actors. `seed` is random.
    pub fn start_with(parts: Parts, registry: &Registry, seed: u128) -> (Arc<Self>, Registry) {
        let runners = Arc::new(Self {
            directory: Directory::new(parts.node, seed as u64),
            pools: PoolCache::new(parts.router.clone(), parts.tasks.clone(), parts.region),
            node: parts.node,
            region: parts.region,
            router: parts.router,
            transport: parts.transport,
            tasks: parts.tasks,
            rng: parts.rng,
            clock: parts.clock,
            cluster: parts.cluster,
            codec: parts.codec,
            rust_types: registry.types().map(|kind| kind.name()).collect(),
            has_examples: parts.has_examples,
            requires_durable: parts.requires_durable,
            gossip: Gossip::default(),
            sockets: Sockets::default(),
            links: Links::default(),
            keys_in_use: KeysInUse::default(),
            names: Names::default(),
            places: Places::default(),
            sleepers: Sleepers::default(),
            calls: Calls::new(parts.troubles),
            unserved: Unserved::default(),
            failed_starts: FailedStarts::default(),
            web: Web::default(),
            #[cfg(feature = "sql")]
            sql_threads: Default::default(),
            handlers: Handlers::default(),
            requests: Requests::default(),
            starts: Arc::new(Semaphore::new(STARTS_MAX)),
            stopping: CancellationToken::new(),
            actions: TaskTracker::new(),
            origins: OriginCache::default(),
            blocked: Recent::new(1024),
            is_enabled: AtomicBool::new(false),
            next_tunnel: AtomicU64::new((seed >> 64) as u64),
        });
        runners.tasks.spawn_until_stop(runners.clone().gossip());
        runners.tasks.spawn_until_stop(runners.clone().sweep_calls());
        let registry = registry
            .clone()
            .built_in::<Pools>(hosted::POOLS)
            .built_in::<Record>(hosted::PREFIX);
        let registry = registry
            .data(Arc::downgrade(&runners))
            .data(runners.failed_starts.clone())
            .data(UNPATCHER)
            .data(crate::inspect::READER);
        (runners, registry)
    }

    /// That of the node on which a built-in actor runs.
    pub(crate) fn of<A>(c: &Ctx<A>) -> Option<Arc<Self>> {
        c.data::<Weak<Self>>().ok()?.upgrade()
    }

    /// See [`ClusterView::literal_keys_since`].
    pub fn literal_keys_since(&self) -> Option<WallMs> {
        self.cluster.literal_keys_since()
    }

    pub(crate) fn draw_tunnel(&self) -> TunnelId {
        TunnelId(self.next_tunnel.fetch_add(1, Ordering::Relaxed))
    }

    /// Whether the cluster has ever admitted a runner.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed) || (self.cluster.has_runners() && self.note_enabled())
    }

    fn note_enabled(&self) -> bool {
        self.is_enabled.store(true, Ordering::Relaxed);
        true
    }

    pub(crate) async fn enable(&self) -> Result<(), CallError> {
        if !self.is_enabled() {
            self.cluster.admit_runners().await?;
            self.note_enabled();
        }
        Ok(())
    }

    pub(crate) async fn ask_peer(&self, node: NodeId, request: &PeerRequest) -> Option<Bytes> {
        let body = codec::encode(request).ok()?.into();
        Box::pin(
            self.transport
                .call(node, Class::Control, kind::RUNNERS, body, PEER_MAX),
        )
        .await
        .ok()
    }

    /// Answers a request of the kind [`kind::RUNNERS`] from another node.
    pub fn answer_peer(&self, from: NodeId, inbound: Inbound) {
        let mut wait = None;
        let answer = codec::decode(&inbound.body).and_then(|request| match request {
            PeerRequest::List(list) => {
                // The cluster state that says so may come later.
                self.note_enabled();
                codec::encode(&self.answer_list(from, list))
            }
            PeerRequest::Wake { generation, ids } => codec::encode(&self.sleepers.wake(generation, &ids)),
            PeerRequest::Drain(namespace, key) => codec::encode(&self.drain_here(&namespace, &key)),
            PeerRequest::Evict(socket) => codec::encode(&self.evict_here(socket)),
            PeerRequest::HasRequest(socket) => codec::encode(&self.requests.has(socket)),
            PeerRequest::Calls(subject) => codec::encode(&self.calls.of(&subject)),
            PeerRequest::Heard => codec::encode(&self.calls.heard()),
            PeerRequest::DeleteDictionary(socket, actor) => {
                wait = Some(self.sockets.delete_dictionary(socket, actor));
                Ok(Vec::new())
            }
        });
        if let Some(done) = wait {
            self.tasks.spawn_until_stop(async move {
                let answer = codec::encode(&done.await.unwrap_or(false));
                inbound.respond(answer.unwrap_or_default().into());
            });
            return;
        }
        match answer {
            Ok(answer) => inbound.respond(answer.into()),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        }
    }

    /// Lets the node on whose runner an actor runs delete its dictionary. Returns whether it has, within this time.
    pub async fn delete_dictionary(&self, actor: ActorId, patience: Duration) -> bool {
        let deleted = async {
            let located = query::<Found>(&self.router, Target::Id(actor), Query::Locate);
            let place = Box::pin(located).await.ok()?.1.place?;
            if place.node == self.node {
                return self.sockets.delete_dictionary(place.socket, actor).await.ok();
            }
            let body = codec::encode(&PeerRequest::DeleteDictionary(place.socket, actor)).ok()?;
            let call = self
                .transport
                .call(place.node, Class::Control, kind::RUNNERS, body.into(), patience);
            codec::decode::<bool>(&Box::pin(call).await.ok()?).ok()
        };
        matches!(tokio::time::timeout(patience, deleted).await, Ok(Some(true)))
    }

    /// The runners of one namespace, or of all, as this node knows them.
    pub fn list(&self, namespace: Option<&str>) -> Vec<RunnerInfo> {
        self.sockets.publish(&self.directory);
        self.directory
            .all(|runner| namespace.is_none_or(|namespace| runner.namespace == namespace))
    }

    /// The names of a runner that get no calls, because the program has Rust types of these names.
    pub fn hidden_names<'a>(&'a self, runner: &'a RunnerInfo) -> impl Iterator<Item = &'a String> {
        runner.names.iter().filter(|name| self.is_own_type(name))
    }

    /// The runners of this node, and their actors.
    pub fn load(&self) -> (usize, usize) {
        (
            self.directory.all(|runner| runner.node == self.node).len(),
            self.sockets.actors(),
        )
    }

    /// The work that has lately found no runner on this node, and still has none.
    pub fn unserved(&self) -> Vec<PoolWork> {
        self.unserved.list(&self.list(None), Instant::now())
    }

    /// Begins to move the actors of a runner away. It gets no more while its socket lasts. Returns whether its node has confirmed that.
    pub async fn drain(&self, runner: &RunnerInfo) -> bool {
        if runner.node == self.node {
            return self.drain_here(&runner.namespace, &runner.key);
        }
        let request = PeerRequest::Drain(runner.namespace.clone(), runner.key.clone());
        let answer = self.ask_peer(runner.node, &request).await;
        answer.is_some_and(|answer| codec::decode(&answer) == Ok(true))
    }

    fn drain_here(&self, namespace: &str, key: &str) -> bool {
        self.sockets.drain(
            |runner| runner.namespace == namespace && runner.key == key,
            Leaving::Drained,
        )
    }

    pub(crate) async fn evict(&self, runner: &RunnerInfo) {
        match runner.node == self.node {
            true => self.evict_here(runner.socket),
            false => drop(
                self.ask_peer(runner.node, &PeerRequest::Evict(runner.socket))
                    .await,
            ),
        }
    }

    fn evict_here(&self, socket: SocketId) {
        self.sockets.close(|runner| runner.socket == socket, &eviction());
    }

    /// The pools of a namespace.
    ///
    /// # Errors
    /// When they cannot be read.
    pub async fn pools(&self, namespace: &str) -> Result<Arc<Pools>, CallError> {
        match self.is_enabled() {
            true => self.pools.read(namespace).await,
            false => Ok(Arc::default()),
        }
    }

    /// Creates a pool, and changes those of its settings that are given.
    ///
    /// # Errors
    /// `validation.invalid_input` for a wrong name or setting, or when the change cannot be committed.
    pub async fn set_pool(
        &self,
        (namespace, pool): (&str, &str),
        drains_on_upgrade: Option<bool>,
        serverless: Option<Option<Serverless>>,
    ) -> Result<Arc<Pools>, CallError> {
        check_pool_name(pool)?;
        serverless.iter().flatten().try_for_each(Serverless::check)?;
        self.enable().await?;
        let change = drains_on_upgrade.map_or(PoolChange::Announce(Vec::new()), PoolChange::SetDrain);
        let pools = self.pools.change(namespace, pool, change).await?;
        let Some(serverless) = serverless else {
            return Ok(pools);
        };
        let pools = self
            .pools
            .change(namespace, pool, PoolChange::SetServerless(serverless))
            .await?;
        // Its names win over those of example actors. If it does not answer yet, the first unknown name asks again.
        drop(self.ask_serverless(namespace, &pools, "").await);
        Ok(pools)
    }

    /// Forgets the settings of a pool. Its actors stay.
    ///
    /// # Errors
    /// When the change cannot be committed.
    pub async fn remove_pool(&self, namespace: &str, pool: &str) -> Result<(), CallError> {
        if self.is_enabled() {
            self.change_eviction(namespace, pool, None).await?;
            self.pools.change(namespace, pool, PoolChange::Remove).await?;
        }
        Ok(())
    }

    /// For an action of a client: [`Runners::stop`] waits until the result is dropped, unless it has begun already.
    pub fn delay_stop(&self) -> Option<TaskTrackerToken> {
        (!self.stopping.is_cancelled()).then(|| self.actions.token())
    }

    /// Stops the actors of this node's runners in order, closes their sockets, and waits for the actions of its clients.
    pub async fn stop(&self) {
        self.stopping.cancel();
        if self.sockets.drain(|_| true, Leaving::Stopping) {
            self.sockets.publish(&self.directory);
            while self.sockets.actors() > 0 || !self.keys_in_use.is_empty() {
                tokio::time::sleep(STOP_LOOK).await;
            }
            self.sockets.close(
                |_| true,
                &Close::new(1001, "guard.service_unavailable#the node is stopping"),
            );
        }
        self.actions.close();
        self.actions.wait().await;
    }
}
