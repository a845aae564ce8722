//! Whether a shard may store more: a majority of its replicas must have disk space, and the namespace must be below its limit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use clinch_actor::Error;
use clinch_shard::space::{Growth, Room};
use clinch_storage::Space;
use clinch_types::{NodeId, ShardId, code, group};

use super::{Health, Problem, States};

/// The bookkeeping of TypeScript actors may use this part of the reserve, and exceed the limit of a namespace by this part of it.
const EXCESS_PART: u64 = 4;

/// The [`Room`] of one shard.
pub(crate) struct ShardRoom {
    shard: ShardId,
    health: Arc<Health>,
    states: States,
}

impl ShardRoom {
    pub(crate) fn new(shard: ShardId, health: &Arc<Health>, states: States) -> Arc<Self> {
        Arc::new(Self {
            shard,
            health: health.clone(),
            states,
        })
    }

    fn is_any_disk_full(&self) -> bool {
        self.health.is_full() || self.health.is_a_peer_full.load(Ordering::Relaxed)
    }

    /// A node with a full disk that the shard cannot do without.
    fn full_node(&self, may_be_bookkeeping: bool) -> Option<NodeId> {
        let (health, state) = (&self.health, self.states.borrow().clone()?);
        if health.disk.space() >= Space::Critical {
            return Some(health.me);
        }
        let (at, peers) = (state.shards.get(&self.shard)?, health.peers.lock());
        let replicas = if at.actual.is_empty() {
            &at.desired
        } else {
            &at.actual
        };
        let is_full = |node: NodeId| match node == health.me {
            true => Some(health.is_full()),
            false => Some(peers.report(node)?.is_full),
        };
        let with_room = replicas
            .iter()
            .filter(|node| is_full(**node) == Some(false))
            .count();
        let full = [health.me]
            .iter()
            .chain(replicas)
            .copied()
            .find(|node| is_full(*node) == Some(true));
        // The rest of the reserve is needed to delete data.
        let (free, reserve) = (health.disk.volume().free, health.disk.reserve());
        let is_excused = may_be_bookkeeping && free > reserve - reserve / EXCESS_PART;
        full.filter(|_| with_room * 2 <= replicas.len() && !is_excused)
    }

    /// Fails unless the shard has room for this node's own work, which will take about so many bytes here.
    pub(crate) fn check_disks(&self, bytes: u64) -> anyhow::Result<()> {
        if self.is_any_disk_full()
            && let Some(node) = self.full_node(false)
        {
            anyhow::bail!("the disk of node {node} is full");
        }
        let (me, disk) = (self.health.me, &self.health.disk);
        anyhow::ensure!(
            bytes == 0 || disk.volume().size == 0 || disk.volume().free >= bytes + disk.reserve(),
            "node {me} needs {} MiB of free disk space beyond its reserve",
            bytes.div_ceil(1 << 20)
        );
        Ok(())
    }

    fn disk_error(&self, node: NodeId) -> Error {
        let disk = &self.health.disk;
        let Problem {
            mut found, advice, ..
        } = Problem::disk_full(node, disk.volume().free, disk.reserve());
        if node != self.health.me {
            found = format!("the disk of node {node} is full");
        }
        Error::new(
            "storage",
            code::FULL,
            format!("{found}, so no data can be added: {advice}"),
        )
    }
}

impl Room for ShardRoom {
    fn is_limited(&self, namespace: &str) -> bool {
        self.is_any_disk_full() || self.health.usage.limit(namespace).is_some()
    }

    fn admit(&self, namespace: &str, growth: Growth) -> Result<(), Error> {
        if growth.adds
            && self.is_any_disk_full()
            && let Some(node) = self.full_node(growth.may_be_bookkeeping)
        {
            return Err(self.disk_error(node));
        }
        let usage = &self.health.usage;
        let Some(limit) = usage.limit(namespace) else {
            return Ok(());
        };
        let excess = if growth.may_be_bookkeeping {
            limit / EXCESS_PART
        } else {
            0
        };
        if growth.adds
            && let used = usage.of(namespace)
            && used >= limit.saturating_add(excess)
        {
            let message = format!(
                "namespace {namespace:?} has about {used} bytes, and its limit is {limit}: delete data, or raise it with `clinch namespaces limit`"
            );
            return Err(Error::new(group::NAMESPACE, code::FULL, message));
        }
        usage.add(self.shard, namespace, growth.bytes);
        Ok(())
    }
}
