//! Whether a load balancer should send requests to this node: the answer of `GET /ready`.
//!
//! Invariant: after its start a node says yes only once it has been able to serve every shard and has caught up, so that the next node
//! may be restarted. From then on it says no only if another gateway may do better. A lost shard is lost for all gateways alike.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch_membership::NodeState;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::api::NodeBackend;

/// What a node has said to load balancers.
#[derive(Default)]
pub(crate) struct Traffic {
    /// The last time at which the node took traffic.
    taken: Mutex<Option<Instant>>,
    has_begun: AtomicBool,
    is_stopping: AtomicBool,
}

impl Traffic {
    /// The reason why the node should get no traffic, as the error.
    pub(crate) fn check(&self, node: &NodeBackend) -> Result<(), String> {
        let state = node.check_running()?;
        if state
            .nodes
            .get(&node.node)
            .is_some_and(|me| me.state == NodeState::Draining)
        {
            return Err("this node is drained: `clinch nodes drain --undo` ends that".into());
        }
        if let Err(stuck) = node.health.check_tasks()
            && !node.health.is_earlier_node_stuck()
        {
            return Err(stuck);
        }
        if !self.has_begun() || node.ownerless(&state).len() == state.shards.len() {
            node.check_ready()?;
        }
        if !self.has_begun() {
            node.check_caught_up()?;
        }
        *self.taken.lock() = Some(Instant::now());
        self.has_begun.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Whether the node has taken traffic since its start.
    pub(crate) fn has_begun(&self) -> bool {
        self.has_begun.load(Ordering::Relaxed)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Says no from now on. Returns when the node has said no for `delay`, or at once if it has never said yes.
    pub(crate) async fn end(&self, node: &NodeBackend, delay: Duration) {
        let _noted = self.check(node);
        self.is_stopping.store(true, Ordering::Relaxed);
        let taken = *self.taken.lock();
        let left = taken.map_or(Duration::ZERO, |taken| delay.saturating_sub(taken.elapsed()));
        if !left.is_zero() {
            crate::info!(
                "this node answers /ready with 503, and stops in {} ms (http.stop-delay-ms)",
                left.as_millis()
            );
            tokio::time::sleep(left).await;
        }
    }
}
