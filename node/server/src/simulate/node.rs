//! One node of a simulated cluster: its machine, its disk, and the process on it.
//!
//! Invariant: a process that has ended has no further effect: its disk and its sockets are cut off before its memory is
//! freed.

use std::sync::Arc;

use clinch_actor::Registry;
use clinch_sim::{Machine, World};
use clinch_storage::{DiskStore, Driver, SimDisk, StorageOptions};
use clinch_transport::CertBundle;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Handle;

use crate::{Node, NodeConfig, Platform, PlatformStore, RunNode, Tuning};

/// The state of a node's process.
#[derive(Default)]
pub(super) enum Life {
    /// It was never started, or the simulation ended it.
    #[default]
    Off,
    Starting,
    /// With the runtime of its machine, whose clock shows the simulated time.
    Running(Arc<Node>, Handle),
    /// It ended by itself, with this error.
    Failed(String),
}

pub(super) struct SimNode {
    pub(super) machine: Machine,
    pub(super) config: NodeConfig,
    pub(super) tuning: Tuning,
    pub(super) identity: CertBundle,
    pub(super) disk: SimDisk,
    pub(super) segment_bytes: u64,
    pub(super) retain_bytes: Option<u64>,
    pub(super) checkpoint_keys: usize,
    pub(super) boots: u64,
    pub(super) life: Arc<Mutex<Life>>,
}

/// Derives a 32-byte seed from two numbers.
pub(super) fn spread(seed: u64, number: u64) -> [u8; 32] {
    let mut out = [0; 32];
    for (at, part) in (0u64..).zip(out.chunks_mut(8)) {
        let mixed = seed.wrapping_add(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)) ^ (at << 56);
        part.copy_from_slice(&mixed.to_le_bytes());
    }
    out
}

impl SimNode {
    /// Starts the process. The machine must be off.
    pub(super) fn boot(&mut self, world: &mut World, registry: Registry, seed: u64) -> anyhow::Result<()> {
        world.boot(self.machine)?;
        self.boots += 1;
        self.life = Arc::new(Mutex::new(Life::Starting));
        let (life, disk) = (self.life.clone(), self.disk.mount());
        let (clock, sockets) = (world.clock(self.machine), world.sockets(self.machine));
        let (identity, config) = (self.identity.clone(), self.config.clone());
        let tuning = self.tuning.clone();
        let number = self.config.node.0 << 32 | self.boots;
        let seed = u64::from_le_bytes(
            *spread(seed, number)
                .first_chunk()
                .expect("32 bytes begin with 8 bytes"),
        );
        let usual = StorageOptions::default();
        let options = StorageOptions {
            segment_bytes: self.segment_bytes,
            retain_bytes: self.retain_bytes.unwrap_or(config.storage.retain_mib << 20),
            retain_factor: self.retain_bytes.map_or(usual.retain_factor, |_| 0),
            checkpoint_keys: self.checkpoint_keys,
            driver: Driver::Task,
            ..usual
        };
        world.spawn(self.machine, async move {
            let started = async {
                let state = Arc::new(DiskStore::open(disk.clone())?);
                let platform = Platform {
                    clock: Arc::new(clock),
                    sockets: Arc::new(sockets),
                    seed: Some(seed),
                    identity: Some(identity),
                    store: Some(PlatformStore { disk, state, options }),
                };
                registry
                    .node(config)
                    .tuning(tuning)
                    .platform(platform)
                    .start()
                    .await
            };
            match started.await {
                Ok(node) => {
                    let node = Arc::new(node);
                    *life.lock() = Life::Running(node.clone(), Handle::current());
                    let reason = node.failed().await;
                    *life.lock() = Life::Failed(reason);
                }
                Err(error) => *life.lock() = Life::Failed(format!("the node does not start: {error:#}")),
            }
        });
        Ok(())
    }

    /// Ends the process; `how` applies the fault to its disk.
    pub(super) fn end(&mut self, world: &mut World, how: impl FnOnce(&SimDisk)) {
        how(&self.disk);
        let life = std::mem::take(&mut *self.life.lock());
        world.power_off(self.machine);
        drop(life);
    }

    /// Ends the process after a fatal error, as the real program does.
    pub(super) fn after_step(&mut self, world: &mut World) {
        if self.failure().is_some() && world.is_on(self.machine) {
            self.disk.kill();
            world.power_off(self.machine);
        }
    }

    pub(super) fn running(&self) -> Option<Arc<Node>> {
        match &*self.life.lock() {
            Life::Running(node, _) => Some(node.clone()),
            Life::Off | Life::Starting | Life::Failed(_) => None,
        }
    }

    /// The state of the cluster as this node sees it.
    pub(super) fn status(&self) -> Option<Value> {
        match &*self.life.lock() {
            Life::Running(node, runtime) => {
                let _entered = runtime.enter();
                Some(node.status())
            }
            Life::Off | Life::Starting | Life::Failed(_) => None,
        }
    }

    pub(super) fn note_orderly_stop(&self) {
        if let Life::Running(node, runtime) = &*self.life.lock() {
            let _entered = runtime.enter();
            node.note_orderly_stop();
        }
    }

    pub(super) fn failure(&self) -> Option<String> {
        match &*self.life.lock() {
            Life::Failed(reason) => Some(reason.clone()),
            Life::Off | Life::Starting | Life::Running(..) => None,
        }
    }

    /// The reason why the node cannot serve yet. `None` if it can, or if it is off.
    pub(super) fn problem(&self) -> Option<String> {
        match &*self.life.lock() {
            Life::Off => None,
            Life::Starting => Some("the node is starting".into()),
            Life::Running(node, runtime) => {
                // Outside of the runtime, tokio's clock shows the real time.
                let _entered = runtime.enter();
                node.lacks()
            }
            Life::Failed(reason) => Some(reason.clone()),
        }
    }
}
