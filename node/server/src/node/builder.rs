//! [`NodeBuilder`]: actor types, settings and platform of a node before its start.

use std::path::Path;
use std::sync::Arc;

use clinch_actor::{BoxFuture, Registry};
use clinch_seams::Tasks;

use super::Node;
use super::exit_deadline::ExitDeadline;
use super::listeners::{Listeners, MakeRoutes};
use super::local::LocalNode;
use super::region_name::Named;
use super::runners::ExampleActors;
use crate::api::auth::Tokens;
use crate::api::starting::Starting;
use crate::config::NodeConfig;
use crate::config::file::{Settings, keep_to_faults};
use crate::config::tuning::Tuning;
use crate::control::Barred;
use crate::health::AgreedClock;
use crate::platform::Platform;
use crate::platform::signals::{AskedBy, Signals};
use crate::telemetry::log;
use crate::telemetry::scrape::Metrics;
use crate::telemetry::start_stage::{Stage, note_stage};

/// Turns a registry into a node.
pub trait RunNode {
    /// A node with this configuration and these actor types.
    fn node(self, config: NodeConfig) -> NodeBuilder;

    /// A node with all settings of a file, and these actor types. A reload reads the file again.
    fn node_from(self, settings: Settings) -> NodeBuilder
    where
        Self: Sized,
    {
        let builder = self.node(settings.node.clone());
        NodeBuilder { settings, ..builder }
    }

    /// Starts a single node without a configuration, for tests. It has a real disk and a real log. Its data are deleted
    /// when the node ends.
    ///
    /// # Errors
    /// As [`NodeBuilder::start`].
    fn start_local(self) -> impl Future<Output = anyhow::Result<LocalNode>> + Send;

    /// Like [`RunNode::start_local`], but keeps the data in `dir`: the next start continues with them.
    ///
    /// # Errors
    /// As [`NodeBuilder::start`].
    fn start_in(self, dir: impl AsRef<Path> + Send)
    -> impl Future<Output = anyhow::Result<LocalNode>> + Send;
}

impl RunNode for Registry {
    fn node(self, config: NodeConfig) -> NodeBuilder {
        NodeBuilder {
            registry: self,
            settings: Settings::of_config(config),
            tuning: Tuning::default(),
            platform: Platform::default(),
            routes: None,
        }
    }

    async fn start_local(self) -> anyhow::Result<LocalNode> {
        LocalNode::start(None, |config| self.node(config)).await
    }

    async fn start_in(self, dir: impl AsRef<Path> + Send) -> anyhow::Result<LocalNode> {
        LocalNode::start(Some(dir.as_ref()), |config| self.node(config)).await
    }
}

/// A node before its start.
pub struct NodeBuilder {
    registry: Registry,
    settings: Settings,
    /// What the program has given to [`NodeBuilder::tuning`].
    tuning: Tuning,
    platform: Platform,
    routes: Option<MakeRoutes>,
}

impl NodeBuilder {
    /// Sets the settings that are not part of [`NodeConfig`]. One that has its default here keeps the value of the node's file.
    #[must_use]
    pub fn tuning(mut self, tuning: Tuning) -> Self {
        self.tuning = tuning;
        self
    }

    /// Starts the node on this platform instead of the operating system, for simulations.
    #[must_use]
    pub fn platform(mut self, platform: Platform) -> Self {
        self.platform = platform;
        self
    }

    /// Serves the program's own `axum` router on the addresses of the gateway. `make` is called once, at the end of the start. The
    /// routers of several calls are merged.
    ///
    /// The router gets all paths whose first segment the gateway does not use. TLS and the limits for connections and client
    /// addresses apply to it. Tokens and `http.allowed-origins` do not.
    #[must_use]
    pub fn routes(
        mut self,
        make: impl FnOnce(&Node) -> clinch_gateway::Router + Send + Sync + 'static,
    ) -> Self {
        self.routes = Some(match self.routes {
            Some(earlier) => Box::new(|node| earlier(node).merge(make(node))),
            None => Box::new(make),
        });
        self
    }

    /// Starts the node. Returns when it is a member of its cluster; [`Node::ready`] waits until it can serve. Meanwhile its gateway
    /// answers `/health`, and says what the node waits for. Dropping the future ends the start.
    ///
    /// # Errors
    /// When the configuration, the data directory, the certificates or the addresses are wrong, or when the cluster
    /// does not admit the node.
    pub async fn start(mut self) -> anyhow::Result<Node> {
        keep_to_faults(&self.settings.node.data_dir)?;
        self.settings.tune(&self.tuning)?;
        if self.platform.store.is_none() {
            crate::memory::limit_statements(&self.settings.tuning);
        }
        self.registry.check()?;
        // Not validated: what that normalises would count as a change of the program.
        let source = self.settings.clone();
        self.settings = self.settings.validate()?;
        let Settings {
            node: config, tuning, ..
        } = &self.settings;
        if !tuning.example_actors {
            self.registry = ExampleActors::remove_from(self.registry);
        }
        if source.has_file() {
            log::obey(&tuning.log)?;
        }
        for name in &tuning.drop_unknown_fields {
            let effect = match self.registry.drop_unknown_fields(name) {
                true => "its writes may delete what newer code has stored",
                false => "this program has no such actor type",
            };
            crate::warn!("`drop-unknown-fields` has {name:?}: {effect}");
        }
        let agreed = AgreedClock::new(self.platform.clock);
        self.platform.clock = agreed.clone();
        let (stage, door) = (Stage::default(), Tasks::default());
        let closes_gateways = door.stop().clone().drop_guard();
        let starting = Starting {
            stage: stage.clone(),
            tokens: Tokens::new(
                config.tokens.clone(),
                config.requires_tokens(tuning),
                self.platform.clock.clone(),
            ),
            registry: self.registry.clone(),
            metrics: Metrics::of_process(),
        };
        let clock = self.platform.clock.clone();
        let gateways = Listeners::open(config, tuning, starting, self.routes.take(), clock, door.clone())?;
        let started = stage.follow(self.start_boxed(gateways, agreed)).await;
        if let Ok(node) = &started {
            node.parts.backend.reload.read_from(source);
        }
        match started {
            Ok(_) => drop(closes_gateways.disarm()),
            // The caller may use the ports again at once.
            Err(_) => door.end().await,
        }
        started
    }

    /// An `async fn` is compiled in the crate that awaits it, with all the tasks that it spawns. This keeps them in the server, with its
    /// level of optimisation.
    #[inline(never)]
    fn start_boxed(
        self,
        gateways: Listeners,
        clock: Arc<AgreedClock>,
    ) -> BoxFuture<'static, anyhow::Result<Node>> {
        Box::pin(self.start_behind(gateways, clock))
    }

    async fn start_behind(self, gateways: Listeners, clock: Arc<AgreedClock>) -> anyhow::Result<Node> {
        let (mut config, tuning) = (self.settings.node, self.settings.tuning);
        let Some(name) = &tuning.region else {
            return Node::start(
                Arc::new(config),
                &tuning,
                self.registry,
                (self.platform, clock),
                gateways,
            )
            .await;
        };
        note_stage(format!(
            "it asks {} for the number of region {name:?}",
            config.cluster.join.join(", ")
        ));
        let region = Named::find(name, &config, &self.platform).await?;
        config.region = region.number;
        let node = Node::start(
            Arc::new(config),
            &tuning,
            self.registry,
            (self.platform, clock),
            gateways,
        )
        .await?;
        region.keep(node.storage())?;
        Ok(node)
    }

    /// Starts the node and runs it until a signal stops the process (SIGINT, SIGTERM, or SIGHUP of a terminal that
    /// closes) or the store fails. After SIGTERM it first waits as [`Node::announce_stop`] does, unless a second signal comes.
    /// SIGUSR1, or SIGHUP without a terminal, makes it read its file and its certificates again. If the disk has failed or stalls, and the node
    /// cannot stop, the process exits with status 1.
    ///
    /// # Errors
    /// As [`NodeBuilder::start`], and the fatal error of a running node.
    pub async fn run(self) -> anyhow::Result<()> {
        self.run_until(Signals::of_server()?).await
    }

    #[doc(hidden)]
    pub async fn run_until(self, mut signals: Signals) -> anyhow::Result<()> {
        let Some(node) = signals.unless_stopped(self.start()).await?.transpose()? else {
            return Ok(());
        };
        let reload = |signal: &str| node.parts.backend.reload.on_signal(signal);
        let (waits, result) = tokio::select! {
            by = signals.next_reloading(&reload) => (by == AskedBy::Supervisor, Ok(())),
            reason = node.failed() => {
                let barred = node.parts.control.barred();
                let text = format!("this node ends because of a fatal error: {reason}");
                (barred == Barred::Removed, Err(barred.because(text)))
            }
        };
        if waits {
            tokio::select! {
                () = node.announce_stop() => {}
                _ = signals.next() => {}
            }
        }
        let _deadline = ExitDeadline::of(&node);
        node.stop().await;
        result
    }
}
