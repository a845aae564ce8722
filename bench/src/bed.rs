//! The measured cluster: real processes, usually of this same program, with the information that workloads need about them.
//!
//! Not here: starting and watching processes (`clinch::cli::local`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, ensure};
use clinch::cli::local::{LocalCluster, LocalOptions};
use clinch::{Client, Cluster};
use clinch_harness::load::Http;
use clinch_types::{Key, NodeId, slot_of};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::actors::COUNTER;
use crate::caller::{HttpCaller, OPERATION_MAX, Op, uris};
use crate::floors::Floors;
use crate::options::Setting;
use crate::report::Through;
use crate::usage::file_system;
use crate::volume::{self, Disk};

/// Timeout for a cluster to become ready.
const READY_MAX: Duration = Duration::from_secs(60);
/// Timeout for all shards to move to their preferred owners.
const SETTLED_MAX: Duration = Duration::from_secs(30);

/// The cluster that a workload needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted<'a> {
    pub(crate) nodes: u32,
    /// Further nodes, which are not started.
    pub(crate) spares: u32,
    pub(crate) shards: u32,
    pub(crate) settings: &'a [Setting],
    /// The folder in which the cluster's temporary folder is created.
    pub(crate) dir: &'a Path,
    /// How long each floor is measured.
    pub(crate) floor_time: Duration,
    /// Use longer Raft timings, for debug builds on a busy machine. The workloads are then only run, not measured.
    pub(crate) patient: bool,
    pub(crate) volumes: bool,
    /// The round trip between nodes.
    pub(crate) delay: Option<Duration>,
    pub(crate) budget_mib: Option<u32>,
    /// The program of the nodes, instead of this one.
    pub(crate) program: Option<&'a Path>,
}

/// A running cluster with a client. Dropping it kills the processes and removes their folder.
pub(crate) struct Bed {
    pub(crate) cluster: LocalCluster,
    pub(crate) program: PathBuf,
    client: Client,
    pub(crate) nodes: u32,
    pub(crate) floors: Floors,
    pub(crate) delay: Option<Duration>,
    /// The file system of the data.
    pub(crate) file_system: Option<String>,
    // Declared after the cluster, so that the processes end before their files are removed.
    _disks: Vec<Disk>,
    _folder: TempDir,
}

impl Bed {
    /// Measures the floors in a new folder, starts a cluster there, and waits until every shard has its preferred
    /// owner.
    ///
    /// # Errors
    /// When a node does not start, with the last lines of its log.
    pub(crate) async fn start(wanted: Wanted<'_>) -> anyhow::Result<Self> {
        let folder = tempfile::Builder::new()
            .prefix("clinch-bench-")
            .tempdir_in(wanted.dir)
            .with_context(|| format!("creating a folder in {}", wanted.dir.display()))?;
        let disks = Disk::for_nodes(
            &folder.path().join("cluster"),
            wanted.nodes + wanted.spares,
            wanted.volumes,
        )?;
        let floors = Floors::measure(&disks[0].path, wanted.floor_time).await?;
        let program = match wanted.program {
            Some(program) => program.to_owned(),
            None => std::env::current_exe().context("finding this program")?,
        };
        let mut options = LocalOptions::new(folder.path().join("cluster"), &program);
        (options.nodes, options.shards) = (wanted.nodes + wanted.spares, wanted.shards);
        options.settings.insert(
            "cluster".into(),
            toml::toml! { expect-nodes = (wanted.nodes) }.into(),
        );
        // The nodes log only warnings, because writing a log to the same disk would influence the results. The user may
        // override it.
        options.environment.insert(
            "CLINCH_LOG".into(),
            std::env::var("CLINCH_LOG").unwrap_or_else(|_| "warn".into()),
        );
        options.arguments.extend(
            wanted
                .delay
                .map(|delay| format!("--delay-ms={}", delay.as_secs_f64() * 1000.0)),
        );
        options
            .settings
            .extend(wanted.budget_mib.map(|mib| ("memory-mib".to_owned(), mib.into())));
        if wanted.patient {
            let timings = [
                ("heartbeat-ms", 250),
                ("election-min-ms", 1000),
                ("election-max-ms", 2000),
            ];
            let timings: toml::Table = timings
                .into_iter()
                .map(|(name, ms)| (name.into(), ms.into()))
                .collect();
            options.settings.insert("raft".into(), timings.into());
        }
        for setting in wanted.settings {
            let section = options.settings.entry(&setting.section);
            if let toml::Value::Table(section) = section.or_insert_with(|| toml::Table::new().into()) {
                section.insert(setting.name.clone(), setting.value.clone());
            }
        }
        let cluster = LocalCluster::start_first(options, wanted.nodes).await?;
        cluster.wait_ready(READY_MAX).await?;
        let client = cluster.client().await?;
        let file_system = if wanted.volumes {
            Some(volume::DESCRIPTION.to_owned())
        } else {
            file_system(folder.path())
        };
        let bed = Self {
            cluster,
            program,
            client,
            nodes: wanted.nodes,
            floors,
            file_system,
            _disks: disks,
            delay: wanted.delay,
            _folder: folder,
        };
        bed.settled().await?;
        Ok(bed)
    }

    /// The Rust client of the cluster.
    pub(crate) fn client(&self) -> &Cluster {
        self.client.cluster()
    }

    /// Waits until every shard has its preferred owner.
    ///
    /// # Errors
    /// After the timeout, with the shards that have another owner.
    pub(crate) async fn settled(&self) -> anyhow::Result<()> {
        let deadline = Instant::now() + SETTLED_MAX;
        loop {
            let status = self.cluster.status().await?;
            let shards = status
                .get("shards")
                .and_then(|s| s.as_array())
                .map_or(&[][..], Vec::as_slice);
            let astray: Vec<String> = shards
                .iter()
                .filter(|shard| shard["owner"] != shard["preferred"])
                .map(|shard| shard["id"].to_string())
                .collect();
            if !shards.is_empty() && astray.is_empty() {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "after {SETTLED_MAX:?} shards {} are not owned by their preferred node: {status}",
                astray.join(", ")
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The current owner of each counter; `None` while it is unknown.
    ///
    /// # Errors
    /// When no node answers, or a key is over its limit.
    pub(crate) async fn owners(&self, keys: &[String]) -> anyhow::Result<Vec<Option<NodeId>>> {
        let owners = self.cluster.owners().await?;
        let routes = self.client().router().routes();
        let owner = |key: &String| {
            let slot = slot_of("default", COUNTER, &Key::new([key.as_str()])?);
            let shard = routes.shard_of(slot).context("the client has no routes")?;
            Ok(owners.get(&shard).copied().flatten())
        };
        keys.iter().map(owner).collect()
    }

    /// `count` callers, spread over the gateways of the first nodes. Each calls only the actors that its gateway reaches in the way of
    /// `through`.
    ///
    /// # Errors
    /// When no gateway reaches any actor in that way.
    pub(crate) async fn http_callers(
        &self,
        count: usize,
        op: Op,
        keys: &[String],
        through: Through,
    ) -> anyhow::Result<Vec<HttpCaller>> {
        let owners = self.owners(keys).await?;
        let mut doors = Vec::new();
        let gateways = self.cluster.gateways().into_iter();
        for (node, gateway) in gateways.filter(|(node, _)| node.0 <= u64::from(self.nodes)) {
            let reached = |owner: &Option<NodeId>| match through {
                Through::Any => true,
                Through::Owner => *owner == Some(node),
                Through::Another => owner.is_some_and(|owner| owner != node),
            };
            let own = keys
                .iter()
                .zip(&owners)
                .filter(|(_, owner)| reached(owner))
                .map(|(key, _)| key);
            let own = uris(op, own)?;
            if !own.is_empty() {
                doors.push((gateway, own));
            }
        }
        ensure!(
            !doors.is_empty(),
            "no gateway reaches an actor through {through:?}"
        );
        let caller = |(number, (gateway, uris)): (usize, &(String, _))| {
            HttpCaller::new(gateway, op, std::sync::Arc::clone(uris), number)
        };
        (0..count).zip(doors.iter().cycle()).map(caller).collect()
    }

    /// The sum of the epochs of all shards. Each election raises it.
    ///
    /// # Errors
    /// When no node answers.
    pub(crate) async fn epochs(&self) -> anyhow::Result<f64> {
        let status = self.cluster.status().await?;
        Ok(status["shards"]
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(|shard| shard["epoch"].as_f64())
            .sum())
    }

    /// The `/metrics` of each running node. Nodes that do not answer are left out.
    pub(crate) async fn metrics(&self) -> BTreeMap<NodeId, String> {
        let mut texts = BTreeMap::new();
        let gateways = self.cluster.gateways();
        for node in self.cluster.pids().into_keys() {
            let Some(Ok(mut http)) = gateways
                .get(&node)
                .map(|gateway| Http::new(gateway, OPERATION_MAX))
            else {
                continue;
            };
            if let Ok(body) = http.get("/metrics").await {
                texts.insert(node, String::from_utf8_lossy(body).into_owned());
            }
        }
        texts
    }

    /// Stops the nodes gracefully.
    pub(crate) async fn stop(self) {
        self.cluster.stop_all().await;
    }
}
