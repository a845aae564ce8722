//! The size and the settings of a simulated cluster, and its start.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Registry;
use clinch_raft::RaftConfig;
use clinch_shard::ProposerConfig;
use clinch_sim::{Machine, World, entropy};
use clinch_storage::SimDisk;
use clinch_transport::ClusterCa;
use clinch_types::{Clock as _, NodeId, RegionId};

use super::node::SimNode;
use super::{PATIENCE, Simulation};
use crate::{ClusterConfig, NodeConfig, StorageConfig, Tuning};

/// The port of all nodes.
const PORT: u16 = 7420;

/// The default of the round trip between two regions.
const ROUND_TRIP: Duration = Duration::from_millis(80);

/// Turns a registry into a simulated cluster.
pub trait Simulate {
    /// A simulated cluster with these actor types. All its random numbers come from the seed.
    fn simulate(self, seed: u64) -> SimulationBuilder;
}

impl Simulate for Registry {
    fn simulate(self, seed: u64) -> SimulationBuilder {
        SimulationBuilder {
            registry: self,
            seed,
            nodes: 3,
            spares: 0,
            gateways: 0,
            region_size: u64::MAX,
            round_trip: ROUND_TRIP,
            shards: 4,
            raft: RaftConfig::default(),
            storage: StorageConfig::default(),
            proposer: ProposerConfig::default(),
            tuning: Tuning::default(),
            segment_bytes: 256 << 10,
            retain_bytes: None,
            checkpoint_keys: 2048,
        }
    }
}

/// A simulated cluster before its start.
#[derive(Clone)]
pub struct SimulationBuilder {
    registry: Registry,
    seed: u64,
    nodes: u64,
    spares: u64,
    gateways: u64,
    region_size: u64,
    round_trip: Duration,
    shards: u32,
    raft: RaftConfig,
    proposer: ProposerConfig,
    storage: StorageConfig,
    tuning: Tuning,
    segment_bytes: u64,
    retain_bytes: Option<u64>,
    checkpoint_keys: usize,
}

impl SimulationBuilder {
    /// Number of nodes. Default: 3.
    #[must_use]
    pub fn nodes(mut self, nodes: u64) -> Self {
        self.nodes = nodes;
        self
    }

    /// Number of additional nodes that are not started. [`Simulation::restart`] lets them join. Default: none.
    #[must_use]
    pub fn spares(mut self, spares: u64) -> Self {
        self.spares = spares;
        self
    }

    /// Number of nodes in a second region, which are gateways without shards. Their numbers follow those of all other nodes.
    /// Default: none.
    #[must_use]
    pub fn gateways(mut self, gateways: u64) -> Self {
        self.gateways = gateways;
        self
    }

    /// Divides the gateways into regions with so many nodes, between which packets are not delayed. Only for the tests of Clinch itself.
    #[doc(hidden)]
    #[must_use]
    pub fn region_size(mut self, nodes: u64) -> Self {
        self.region_size = nodes.max(1);
        self
    }

    /// The round trip between the two regions. Default: 80 ms.
    #[must_use]
    pub fn round_trip(mut self, round_trip: Duration) -> Self {
        self.round_trip = round_trip;
        self
    }

    /// Number of shards. Default: 4, so that a few actors share a shard.
    #[must_use]
    pub fn shards(mut self, shards: u32) -> Self {
        self.shards = shards;
        self
    }

    /// Raft timings. Default: those of [`NodeConfig`].
    #[must_use]
    pub fn raft(mut self, raft: RaftConfig) -> Self {
        self.raft = raft;
        self
    }

    /// Sets the limits of batches.
    #[must_use]
    pub fn proposer(mut self, proposer: ProposerConfig) -> Self {
        self.proposer = proposer;
        self
    }

    /// Storage settings of the nodes. Default: those of [`NodeConfig`].
    #[must_use]
    pub fn storage(mut self, storage: StorageConfig) -> Self {
        self.storage = storage;
        self
    }

    /// The settings of the nodes that are not part of [`NodeConfig`]. Default: [`Tuning::default`].
    #[must_use]
    pub fn tuning(mut self, tuning: Tuning) -> Self {
        self.tuning = tuning;
        self
    }

    /// Size of a log segment, in bytes. Default: 256 KiB, so that a short run fills several.
    #[must_use]
    pub fn segment_bytes(mut self, bytes: u64) -> Self {
        self.segment_bytes = bytes;
        self
    }

    /// Log that is kept for replicas that lag behind, in bytes. Small values lead to snapshots. Default: `retain-mib`
    /// of the storage settings.
    #[must_use]
    pub fn retain_bytes(mut self, bytes: u64) -> Self {
        self.retain_bytes = Some(bytes);
        self
    }

    /// Number of keys that a checkpoint writes at once. With small values, crashes interrupt checkpoints more often.
    /// Default: 2,048.
    #[must_use]
    pub fn checkpoint_keys(mut self, keys: usize) -> Self {
        self.checkpoint_keys = keys;
        self
    }

    /// Starts the nodes and waits, in virtual time, until every shard has an owner.
    ///
    /// # Errors
    /// When a node does not start, or the cluster does not become ready.
    pub fn start(self) -> anyhow::Result<Simulation> {
        let mut sim = self.boot()?;
        sim.settle(PATIENCE)?;
        Ok(sim)
    }

    /// Prepares the nodes and returns immediately, before the first step.
    ///
    /// # Errors
    /// When the configuration is invalid.
    pub fn boot(self) -> anyhow::Result<Simulation> {
        self.registry.check()?;
        let in_first = self.nodes.saturating_add(self.spares);
        anyhow::ensure!(
            self.nodes > 0 && in_first.saturating_add(self.gateways) <= 64,
            "there are {} nodes, {} spares and {} gateways: their number must be from 1 to 64",
            self.nodes,
            self.spares,
            self.gateways
        );
        let repeatable = entropy::seed(self.seed);
        let mut world = World::new(self.seed);
        let machines: Vec<Machine> = (0..in_first + self.gateways).map(|_| world.add()).collect();
        let outside = world.add();
        let addresses: Vec<SocketAddr> = machines
            .iter()
            .map(|machine| SocketAddr::new(world.ip(*machine), PORT))
            .collect();
        let ca = ClusterCa::generate("simulated", world.clock(outside).wall())?;
        let mut nodes = Vec::new();
        for (index, machine) in machines.iter().enumerate() {
            let mut config = self.config(index, &addresses);
            if index as u64 >= in_first {
                config.region = RegionId(1 + u16::try_from((index as u64 - in_first) / self.region_size)?);
            }
            let identity = ca.issue_node(config.node, &[])?;
            nodes.push(SimNode {
                machine: *machine,
                config,
                tuning: self.tuning.clone(),
                identity,
                disk: SimDisk::new(self.seed ^ (0xd15c << 32) ^ index as u64),
                segment_bytes: self.segment_bytes,
                retain_bytes: self.retain_bytes,
                checkpoint_keys: self.checkpoint_keys,
                boots: 0,
                life: Arc::default(),
            });
        }
        let mut sim = Simulation {
            seed: self.seed,
            repeatable,
            world,
            registry: self.registry,
            client_identity: ca.issue_client("simulated")?,
            addresses,
            nodes,
            outside,
            far: machines[in_first as usize..].to_vec(),
            one_way: self.round_trip / 2,
            sessions: 0,
            cluster: None,
        };
        for machine in machines.into_iter().take(in_first as usize).chain([outside]) {
            sim.place_in_first_region(machine);
        }
        for index in (0..self.nodes as usize).chain(in_first as usize..sim.len()) {
            sim.restart(index)?;
        }
        sim.world.boot(outside)?;
        Ok(sim)
    }

    fn config(&self, index: usize, addresses: &[SocketAddr]) -> NodeConfig {
        let join = addresses
            .iter()
            .enumerate()
            .filter(|(other, _)| index > 0 && *other != index)
            .map(|(_, address)| address.to_string())
            .collect();
        NodeConfig {
            cluster: ClusterConfig {
                bootstrap: index == 0,
                name: "simulated".into(),
                expect_nodes: self.nodes as u32,
                shards: self.shards,
                replicas: self.nodes.min(3) as u8,
                join,
            },
            raft: self.raft.clone(),
            proposer: Arc::new(self.proposer.clone()),
            storage: self.storage.clone(),
            ..NodeConfig::new(
                NodeId(index as u64 + 1),
                "simulated",
                "simulated",
                addresses[index],
            )
        }
    }
}
