//! A node: connects all its parts, and starts and stops them in order.
//!
//! Not here: the parts themselves, the settings (`config`), the command line (`cli`).

pub(crate) mod builder;
#[doc(hidden)]
pub mod certificates;
pub mod exit_deadline;
mod founding;
mod identity;
mod join;
pub mod listeners;
pub(crate) mod local;
mod opening;
pub mod recover;
pub mod region_name;
#[doc(hidden)]
pub mod runners;
pub(crate) mod shutdown;
#[cfg(feature = "simulate")]
mod simulated;
mod starting;

use std::any::TypeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use anyhow::Context;
use clinch_actor::{Caller, Registry};
use clinch_client::{Cluster, Recent, Router, RouterConfig};
use clinch_gateway::GatewayConfig;
use clinch_gateway::scoped::{IssuedToken, TokenRequest};
use clinch_runner::Runners;
use clinch_storage::{Driver, Storage, Verification};
use clinch_transport::{Transport, TransportConfig};
use clinch_types::{ActorError, NodeId, SessionId, hash_128};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

pub(crate) use self::opening::open_files;
use self::opening::open_storage;
use crate::TokenIssuer;
use crate::api::access::certificates::Certificates;
use crate::api::access::follow::{self, Follower};
use crate::api::access::reload::Reload;
use crate::api::backup::automatic::AutomaticBackups;
use crate::api::status::{Advertised, Releases, Traffic};
use crate::api::{NAMESPACES_MAX, NodeBackend};
use crate::config::NodeConfig;
use crate::config::tuning::Tuning;
use crate::control::{Control, end_if_fenced, end_if_removed, end_if_twin_is_admitted, refuse_twin};
use crate::driver::CopyTimes;
use crate::driver::{Owners, Suspensions};
use crate::health::{AgreedClock, Health, Start};
use crate::memory::{ActorCaller, NodeMemory};
use crate::platform::Platform;
use crate::replicas::LocalReplicas;
use crate::replicas::backup::Backups;
use crate::replicas::checkpoint::Checkpoints;
use crate::replicas::purge::Purges;
use crate::replicas::unopened::Unopened;
use crate::replicas::views::{self, NodeViews};
use crate::rpc::local::LocalDispatcher;
use crate::rpc::{Dispatcher, Here};
use crate::telemetry::scrape::Metrics;
use crate::telemetry::start_stage::note_stage;
use clinch_raft::{
    Doubts, GivenUp, GroupParts, Pace, RaftDispatcher, ask_all, elect_fast, recover, send_heartbeats,
};
use clinch_seams::{NodeRng, Tasks};
use clinch_shard::{EventHub, Watchdog, listen_for_crashes};
use identity::Identity;
use join::join_cluster;
use listeners::Listeners;
use runners::{ExampleActors, RunnersInCluster};
use shutdown::Shutdown;

/// Timeout of each stage of a stop. After it, the next stage begins anyway.
const STOP_STAGE_MAX: Duration = Duration::from_secs(10);

/// How often [`Node::ready`] looks again.
const READY_LOOK: Duration = Duration::from_millis(50);

/// A running node.
///
/// ```no_run
/// # use clinch::prelude::*;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(i64);
/// # #[clinch::actor]
/// # impl Counter { #[action] fn increment(&mut self, by: i64) -> i64 { self.0 += by; self.0 } }
/// # async fn serve() -> anyhow::Result<()> {
/// let settings = clinch::Settings::load("clinch.toml")?;
/// let node = Registry::new().actor::<Counter>().node_from(settings).start().await?;
/// let count = node.cluster().get::<Counter>("visits").increment(1).await?;
/// node.stop().await;
/// # Ok(()) }
/// ```
pub struct Node {
    id: NodeId,
    parts: Parts,
    gateways: Vec<SocketAddr>,
    http: GatewayConfig,
    insecure: bool,
    stop_delay: Duration,
    address: SocketAddr,
    /// The tasks, in the order in which they are stopped: gateway, shards and control group, network.
    door: Tasks,
    work: Tasks,
    network: Tasks,
}

struct Parts {
    cluster: Cluster,
    control: Control,
    backend: Arc<NodeBackend>,
    /// The gateways inside the web servers of applications.
    embedded: Mutex<Vec<clinch_gateway::Embedded>>,
    memory: clinch_gateway::MemoryCheck,
    /// The gateway of simulated clients.
    #[cfg(feature = "simulate")]
    dialled: std::sync::OnceLock<clinch_gateway::Routes>,
    storage: Storage,
    events: Arc<EventHub>,
    raft: RaftDispatcher,
    dispatcher: Arc<Dispatcher>,
    checkpoints: Checkpoints,
    shutdown: Shutdown,
    /// The reason why the node must end, if there is one other than a failure of its store.
    refused: watch::Sender<Option<String>>,
}

impl Node {
    /// Starts all parts except the gateway. They end when the guard is dropped.
    #[expect(
        clippy::too_many_lines,
        reason = "the wiring of all parts, in the order they depend on each other"
    )]
    async fn start_parts(
        config: Arc<NodeConfig>,
        tuning: &Tuning,
        registry: Registry,
        (platform, agreed): (Platform, Arc<AgreedClock>),
        gateways: &Listeners,
    ) -> anyhow::Result<(Self, DropGuard)> {
        let stop = CancellationToken::new();
        let (work, network) = (Tasks::under(&stop), Tasks::under(&stop));
        let ends_failed_start = stop.drop_guard();
        let simulated = platform.seed.is_some();
        let (rng, clock) = (Arc::new(NodeRng::new(platform.seed)), platform.clock);
        let metrics = Metrics::of_process();
        #[cfg(feature = "otlp")]
        crate::telemetry::tracer::install();
        clinch_actor::trace::show_keys(tuning.trace_keys);
        note_stage("it reads its data directory");
        if platform.store.is_none()
            && let Some(written) = opening::last_written(&config)
        {
            agreed.compare_with_disk(written);
        }
        let folder_of_views = platform.store.is_none().then(|| config.data_dir.join("views"));
        let (storage, driver) = open_storage(&config, tuning, platform.store).await?;
        let mut identity = Identity::load(&storage, config.node, &rng)?;
        if config.cluster.bootstrap && identity.cluster.is_none() {
            Box::pin(founding::ensure_allowed(tuning, &*clock)).await?;
        }
        recover::remind(&storage);
        let restarted = !storage.groups().is_empty() && !storage.has_lost_log();
        let is_copy = storage.is_copy()?;
        if is_copy {
            identity.outrun(&storage, &*clock)?;
        }
        let has_lost_log = storage.has_lost_log();
        let health = Health::new(config.node, agreed, &storage);
        let doubts = Doubts::open(&storage, config.node, is_copy)?;
        let addresses = format!("{} {}", config.advertised(), config.listen);
        if doubts.note_address(&addresses, tuning.cluster.trust_new_address)? {
            // In this order, because a crash in between must not lose the proof of a rollback.
            let next = identity.above_forgotten(&*clock);
            doubts.note_skipped(identity.incarnation..next)?;
            identity.raise_to(&storage, next)?;
        }
        let (certificate, from_files) = match platform.identity {
            Some(identity) => (identity, None),
            None => {
                let loaded =
                    certificates::with_kept_reset_key(certificates::load(&config, &*clock)?, &storage)?;
                (loaded.clone(), Some(loaded))
            }
        };
        // Until the cluster has admitted a node with an empty data directory, the node does not count as up.
        let is_admitted = (identity.cluster.is_some() || config.cluster.bootstrap) && !has_lost_log;
        let shown = is_admitted.then_some(identity.incarnation);
        let dispatcher = Dispatcher::new(
            shown,
            work.clone(),
            Here::new(&config, &storage, &clock),
            storage.clone(),
            health.clone(),
        );
        // Each socket may have a poll waiting at another node. Polls must leave room for calls.
        let requests_max = TransportConfig::default()
            .pending_max
            .saturating_add(config.http.max_sockets)
            .min(1 << 20);
        let transport = Transport::start(
            TransportConfig {
                rng_seed: simulated.then(|| rng.seed()),
                certificate_clock: simulated.then(|| clock.clone()),
                pending_max: requests_max,
                inbound_max: requests_max,
                ..TransportConfig::default()
            },
            certificate,
            platform.sockets,
            Some(config.listen),
            dispatcher.clone(),
            network.tracker().clone(),
            network.stop().clone(),
        )
        .with_context(|| format!("listening on {} (UDP)", config.listen))?;
        let address = transport.local_addr()?;
        let tokens = gateways.tokens.clone();
        let follower = Follower::new(&storage, &transport, &tokens, dispatcher.access());
        let pace = Pace::new(tuning.moves.bandwidth_mib << 20);
        let raft = RaftDispatcher::new(storage.clone(), work.clone(), doubts, pace.clone());
        let given_up = GivenUp::default();
        let parts = GroupParts {
            node: config.node,
            config: config.raft.clone(),
            storage: storage.clone(),
            transport: transport.clone(),
            rng: rng.clone(),
            dispatcher: raft.clone(),
            given_up: given_up.clone(),
        };
        if let Some(cluster) = identity.cluster.filter(|_| !has_lost_log) {
            raft.set_cluster(cluster);
        }
        dispatcher.put_raft(raft.clone(), &transport);
        let (mut silent, mut is_answered) = (BTreeSet::new(), false);
        if restarted {
            // openraft renews the leases of the stored votes, but the data may be an older copy. So all leases must expire first.
            // Meanwhile the other nodes report what they know about this one.
            note_stage("it asks the other nodes what they know about it");
            let (seeds, lease) = (&config.cluster.join, config.raft.lease());
            let asked = ask_all(&raft, &transport, seeds, identity.incarnation, lease);
            let (asked, ()) =
                futures_util::future::try_join(asked, Box::pin(refuse_twin(&config, &parts))).await?;
            if asked.is_outdated {
                identity.incarnation = identity.incarnation.max(asked.known);
                identity.outrun(&storage, &*clock)?;
                dispatcher.put_incarnation(identity.incarnation);
            }
            (silent, is_answered) = (asked.silent, asked.is_answered);
        }
        let refused = watch::channel(None).0;
        let recovery = recover(
            raft.clone(),
            transport.clone(),
            silent,
            identity.incarnation,
            refused.clone(),
        );
        work.spawn_until_stop(recovery);
        work.spawn_until_stop(end_if_fenced(raft.clone(), config.node, refused.clone()));
        work.spawn_until_stop(elect_fast(raft.clone(), config.node, config.raft.lease()));
        let heartbeat = Duration::from_millis(config.raft.heartbeat_ms);
        work.spawn_until_stop(send_heartbeats(raft.clone(), heartbeat));
        note_stage("it enters its cluster");
        let joining = join_cluster(
            &config,
            tuning,
            &mut identity,
            &registry,
            &parts,
            &transport,
            &work,
            &storage,
            &clock,
            &refused,
            &health,
        );
        let control = starting::unless_damaged(&storage, Box::pin(joining)).await?;
        dispatcher.put_incarnation(identity.incarnation);
        dispatcher.put_control(control.clone());
        work.spawn_until_stop(health.clone().watch(control.watch(), parts.clone()));
        let (disk, start) = (identity.storage_id, identity.incarnation);
        work.spawn_until_stop(end_if_removed(control.clone(), disk, start, refused.clone()));
        let own = Start {
            storage_id: disk,
            incarnation: start,
            address: config.advertised(),
        };
        work.spawn_until_stop(end_if_twin_is_admitted(
            control.clone(),
            own,
            health.reported_start.subscribe(),
        ));
        work.spawn_until_stop(follower.follow(&control, config.node, disk));

        let local = Arc::new(LocalDispatcher::new(&dispatcher, raft.doubts()));
        let session = SessionId(rng.u128());
        let router = Router::new(
            RouterConfig::default(),
            transport.clone(),
            session,
            Some(local),
            Vec::new(),
        );
        dispatcher.put_router(router.clone());
        let for_views = views::Parts {
            node: config.node,
            router: router.clone(),
            transport: transport.clone(),
            control: control.clone(),
            tasks: work.clone(),
            disk: storage.condition().clone(),
            folder: folder_of_views,
            bytes_max: tuning.storage.views_mib << 20,
        };
        // Before the runners, whose built-in actor takes all other names with its prefix.
        let (views, registry) = NodeViews::start(for_views, registry);
        dispatcher.put_views(Arc::<NodeViews>::downgrade(&views));
        let for_runners = clinch_runner::Parts {
            node: config.node,
            region: config.region,
            router: router.clone(),
            transport: transport.clone(),
            tasks: work.clone(),
            rng: rng.clone(),
            clock: clock.clone(),
            cluster: Box::new(RunnersInCluster {
                control: control.clone(),
                clock: clock.clone(),
            }),
            codec: clinch_gateway::ACTION_CODEC,
            troubles: dispatcher.calls.troubles.clone(),
            has_examples: registry.data_of(TypeId::of::<ExampleActors>()).is_some(),
            requires_durable: tuning.runners.require_durable,
        };
        let seed = hash_128(&[b"runners", &session.0.to_be_bytes()]);
        let (runners, registry) = Runners::start_with(for_runners, &registry, seed);
        dispatcher.put_runners(&runners);
        let cluster = Cluster::new(router.clone(), "default");
        let caller: Arc<dyn Caller> = Arc::new(ActorCaller(cluster.clone()));
        let (events, owners) = (Arc::new(EventHub::default()), Owners::default());
        let (groups, threads) = (Arc::new(Mutex::new(BTreeMap::new())), Watchdog::default());
        let shards = LocalReplicas {
            unopened: Unopened::new(parts.clone(), control.clone(), work.clone()),
            config: config.clone(),
            parts,
            registry: registry.clone(),
            caller,
            clock: clock.clone(),
            suspensions: Suspensions::new(clock.clone()),
            trusts_leases: tuning.raft.leases,
            rng: rng.clone(),
            events: events.clone(),
            tasks: work.clone(),
            dispatcher: dispatcher.clone(),
            router: router.clone(),
            control: control.clone(),
            owners: owners.clone(),
            groups: groups.clone(),
            opening: tokio::sync::Mutex::default(),
            fatal: refused.clone(),
            map_version: Arc::new(AtomicU64::new(0)),
            threads: threads.clone(),
            memory: NodeMemory::start(tuning, driver, &work)?,
            copy_times: CopyTimes::default(),
            scrub_rate: tuning.storage.scrub_mib << 20,
        };
        let memory = shards.memory.for_connections();
        dispatcher.put_memory(&memory);
        let backups = Backups::start(&shards);
        shards.start();
        threads.watch(driver, &work)?;
        if driver == Driver::Thread {
            listen_for_crashes()?;
        }
        let every = Duration::from_millis(config.storage.checkpoint_ms);
        let shutdown = Shutdown {
            node: config.node,
            incarnation: identity.incarnation,
            control: control.clone(),
            transport: transport.clone(),
            dispatcher: dispatcher.clone(),
            groups: groups.clone(),
            store_failed: storage.poisoned(),
        };
        let purges = Purges {
            storage: storage.clone(),
            control: control.clone(),
            groups,
            given_up,
        };
        let checkpoints = crate::replicas::checkpoint::start(purges, driver, every, &work)?;
        let in_use = (from_files, gateways.tls.clone());
        let certificates = Certificates::new(&config, in_use, &transport, &clock, dispatcher.access());
        let reload = Reload::new(&config, tuning, certificates, tokens.clone(), pace);
        let backend = Arc::new(NodeBackend {
            node: config.node,
            router,
            registry,
            runners,
            views,
            control: control.clone(),
            owners,
            tokens,
            reload,
            access: dispatcher.access().clone(),
            certificate_ends: Mutex::default(),
            namespaces: Recent::new(NAMESPACES_MAX),
            feeds: tokio::sync::Semaphore::new(crate::api::follow::FEEDS_MAX),
            editing: tokio::sync::Mutex::default(),
            rng,
            clock,
            metrics,
            leaving: dispatcher.leaving().clone(),
            store_failed: storage.poisoned(),
            engine: storage.engine(),
            is_formed: false.into(),
            raft: raft.clone(),
            transport,
            heartbeat,
            raise_layout_after_s: tuning.cluster.raise_layout_after_s,
            others: Mutex::default(),
            overview: crate::api::Overview::new(dispatcher.clone()),
            releases: Releases::new(config.node),
            traffic: Traffic::default(),
            health,
            backups,
            automatic_backups: AutomaticBackups::new(&tuning.backup, &config.data_dir),
            advertised: Advertised::new(config.advertised()),
        });
        if is_answered {
            follow::until_heard(&control, config.node, start).await;
        }
        if config.advertise.is_some() {
            let node = backend.clone();
            work.spawn_until_stop(async move { node.advertised.watch(&node.transport).await });
        }
        let (renewing, removing) = (backend.clone(), backend.clone());
        work.spawn_until_stop(async move { renewing.reload.certificates.watch().await });
        work.spawn_until_stop(async move { removing.remove_namespaces().await });
        work.spawn_until_stop(crate::api::copies::switch::drive(backend.clone()));
        let node = backend.clone();
        work.spawn_until_stop(async move { node.automatic_backups.run(&node).await });
        let upkeep = backend.clone();
        work.spawn_until_stop(async move { upkeep.keep_metrics().await });
        let watch = backend.clone();
        work.spawn_until_stop(async move { watch.watch_nodes().await });
        let id = config.node;
        let parts = Parts {
            cluster,
            control,
            backend,
            embedded: Mutex::default(),
            memory,
            #[cfg(feature = "simulate")]
            dialled: std::sync::OnceLock::new(),
            storage,
            events,
            raft,
            dispatcher,
            checkpoints,
            shutdown,
            refused,
        };
        let node = Self {
            id,
            parts,
            gateways: gateways.addresses.clone(),
            http: config.http.clone(),
            insecure: config.insecure,
            stop_delay: Duration::from_millis(tuning.http.stop_delay_ms),
            address,
            door: Tasks::default(),
            work,
            network,
        };
        Ok((node, ends_failed_start))
    }

    /// The id of this node.
    pub fn id(&self) -> NodeId {
        self.id
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.parts.storage
    }

    /// A client of the cluster, to call actors.
    pub fn cluster(&self) -> &Cluster {
        &self.parts.cluster
    }

    /// The value of this type that [`Registry::data`] has added.
    pub fn data<T: Send + Sync + 'static>(&self) -> Option<Arc<T>> {
        self.parts
            .backend
            .registry
            .data_of(TypeId::of::<T>())?
            .downcast()
            .ok()
    }

    /// The committed events of actors that this node owns.
    pub fn events(&self) -> &EventHub {
        &self.parts.events
    }

    /// The addresses on which the gateway of this node listens.
    pub fn gateways(&self) -> &[SocketAddr] {
        &self.gateways
    }

    /// The address on which this node listens for other nodes and Rust clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The gateway of this node as a router for the web server of an application. Mount it under a path of its own, as
    /// with `Router::nest("/api/actors", node.router())`. Clients use that path as the address of the gateway.
    ///
    /// The router has the settings in `http` of the configuration, except those for addresses and connections (`cert`,
    /// `max-connections`, `max-requests-per-second-..`, `max-in-flight-per-actor`). Its sockets close when the node
    /// stops. From then on it answers 503.
    ///
    /// Tokens protect it in the same way as the gateway's own ports. It cannot know where the server listens, so while the node has
    /// no tokens it answers 403, unless [`NodeConfig::insecure`] is set.
    pub fn router(&self) -> clinch_gateway::Router {
        let (stop, tracker) = (self.door.stop().clone(), self.door.tracker().clone());
        let (router, gateway) = clinch_gateway::embedded(
            self.parts.memory.clone(),
            self.parts.backend.clone(),
            self.http.clone(),
            clinch_gateway::OpenTo::Nobody.unless(self.insecure),
            stop,
            tracker,
        );
        let mut embedded = self.parts.embedded.lock();
        embedded.retain(clinch_gateway::Embedded::is_used);
        embedded.push(gateway);
        router
    }

    /// Issues a scoped token, such as one that lets a browser call one actor.
    ///
    /// # Errors
    /// As [`TokenIssuer::issue`].
    pub async fn issue_token(&self, request: TokenRequest) -> Result<IssuedToken, ActorError> {
        self.token_issuer().issue(request).await
    }

    /// Does what [`Node::issue_token`] does, for handlers that cannot borrow the node.
    pub fn token_issuer(&self) -> TokenIssuer {
        TokenIssuer(Arc::downgrade(&self.parts.backend))
    }

    /// The state of the cluster as this node sees it, as JSON.
    pub fn status(&self) -> serde_json::Value {
        use clinch_gateway::Backend;
        self.parts.backend.status()
    }

    /// Waits until the node is ready: all shards are placed, and each shard with a replica on this node has an owner.
    ///
    /// # Errors
    /// When the timeout expires. The error says what is missing.
    pub async fn ready(&self, timeout: Duration) -> anyhow::Result<()> {
        let deadline = tokio::time::Instant::now() + timeout;
        let mut states = self.parts.control.watch();
        let mut owners = self.parts.backend.owners.changes();
        loop {
            let problem = match self.parts.backend.check_own_replicas() {
                Ok(()) => return Ok(()),
                Err(problem) => problem,
            };
            tokio::select! {
                changed = states.changed() => changed?,
                changed = owners.changed() => changed?,
                // A group may gain members or lose its majority, which changes neither the state nor an owner.
                () = tokio::time::sleep(READY_LOOK) => {}
                () = tokio::time::sleep_until(deadline) => anyhow::bail!("not ready after {timeout:?}: {problem}"),
            }
        }
    }

    /// Waits until the node must end, and returns the reason: for example, its store has failed, or the cluster refuses
    /// it.
    pub async fn failed(&self) -> String {
        let mut poisoned = self.parts.storage.poisoned();
        let mut refused = self.parts.refused.subscribe();
        tokio::select! {
            // A failure of the store also ends the Raft groups. So the store is checked first.
            biased;
            reason = poisoned.wait_for(Option::is_some) => match reason {
                Ok(reason) => reason.as_deref().unwrap_or_default().to_owned(),
                Err(_) => "the store is closed".into(),
            },
            reason = refused.wait_for(Option::is_some) => match reason {
                Ok(reason) => reason.clone().unwrap_or_default(),
                Err(_) => "the node is stopping".into(),
            },
        }
    }

    /// Tells load balancers that this node is about to stop: `/ready` answers 503 from now on, and calls are still served. Returns
    /// when it has done so for `http.stop-delay-ms`, or at once if the node has no gateway. Call [`Node::stop`] next.
    pub async fn announce_stop(&self) {
        let has_gateway = !self.gateways.is_empty() || !self.parts.embedded.lock().is_empty();
        let delay = if has_gateway {
            self.stop_delay
        } else {
            Duration::ZERO
        };
        let backend = &self.parts.backend;
        backend.traffic.end(backend, delay).await;
    }

    /// Stops the node from front to back. First it stops the actors of its runners and hands its shards to nodes that stay, while it still answers calls.
    /// Then it accepts no new requests, and stops the shards, the network and the disk. A node that is alone, or stops
    /// together with all others, has no node to hand its shards to, and does not wait. Each stage has a timeout of ten
    /// seconds, after which the next one begins. The work of TypeScript actors may take up to 90 seconds, slow actions get 30 more, and
    /// requests in flight get `http.drain-timeout-ms`.
    ///
    /// After the return, another process may use the data directory. It may use the address as well when every
    /// [`Cluster`] and handle of this node is dropped.
    pub async fn stop(self) {
        let stages = [
            (
                "runners",
                Box::pin(self.parts.backend.runners.stop())
                    as std::pin::Pin<Box<dyn Future<Output = ()> + Send + '_>>,
            ),
            ("hand-over", Box::pin(self.parts.shutdown.run())),
            ("gateway", Box::pin(self.door.end())),
            ("actors", Box::pin(self.parts.dispatcher.rest())),
            ("shards", Box::pin(self.work.end())),
        ];
        for (name, stage) in stages {
            let limit = match name {
                "runners" => clinch_runner::NODE_STOP_MAX,
                "hand-over" => clinch_shard::WIND_DOWN_MAX + STOP_STAGE_MAX,
                "gateway" => Duration::from_millis(self.http.drain_timeout_ms).max(STOP_STAGE_MAX),
                _ => STOP_STAGE_MAX,
            };
            if tokio::time::timeout(limit, stage).await.is_err() {
                crate::warn!(
                    stage = name,
                    "a stage of the shutdown did not end in time: the shutdown goes on without it"
                );
            }
        }
        for raft in self.parts.raft.close_all() {
            if let Err(error) = raft.shutdown().await {
                crate::warn!(%error, "a group did not stop cleanly");
            }
        }
        if tokio::time::timeout(STOP_STAGE_MAX, self.network.end())
            .await
            .is_err()
        {
            crate::warn!(
                stage = "network",
                "a stage of the shutdown did not end in time: the shutdown goes on without it"
            );
        }
        self.parts.dispatcher.close();
        let Parts {
            checkpoints,
            storage,
            cluster,
            control,
            backend,
            embedded,
            memory: _,
            #[cfg(feature = "simulate")]
            dialled,
            events,
            raft,
            dispatcher,
            shutdown,
            refused,
        } = self.parts;
        embedded.lock().iter().for_each(clinch_gateway::Embedded::close);
        #[cfg(feature = "simulate")]
        drop(dialled);
        checkpoints.ended().await;
        if let Err(error) = storage.checkpoint_if_alone() {
            crate::warn!(%error, "the last checkpoint failed");
        }
        if let Err(error) = Verification::note_stop(&storage) {
            crate::warn!(%error, "the orderly stop cannot be noted: the next start takes longer");
        }
        let closed = storage.closed();
        drop((
            storage, cluster, control, backend, events, raft, dispatcher, shutdown, refused,
        ));
        // The thread of the log releases the directory when it has reached the end of its queue.
        if tokio::time::timeout(STOP_STAGE_MAX, closed).await.is_err() {
            crate::warn!(
                stage = "disk",
                "a stage of the shutdown did not end in time: the shutdown goes on without it"
            );
        }
    }
}
