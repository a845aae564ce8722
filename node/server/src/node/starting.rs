//! The end of a start: a node that verifies its state store later already votes, but its start returns only when the store has passed.
//!
//! Invariant: programs and load balancers see no working node that has not passed, and damage is repaired within the same start.
//! Not here: the verification (`clinch-storage`), passing on the shards that the node is elected for meanwhile (`replicas::step_aside`).

use std::sync::Arc;
use std::time::Duration;

use clinch_actor::Registry;
use clinch_storage::{Storage, Verification};

use super::listeners::Listeners;
use super::{Node, STOP_STAGE_MAX};
use crate::config::NodeConfig;
use crate::config::tuning::Tuning;
use crate::health::AgreedClock;
use crate::platform::Platform;
use crate::telemetry::start_stage::note_stage;

/// How long a node with a damaged store goes on trying to enter its cluster. It cannot if it needs a snapshot of the cluster state.
const DAMAGED_WAIT: Duration = Duration::from_secs(10);
/// How often the address of the last round is tried.
const LOOK: Duration = Duration::from_millis(20);

impl Node {
    pub(crate) async fn start(
        config: Arc<NodeConfig>,
        tuning: &Tuning,
        registry: Registry,
        (mut platform, agreed): (Platform, Arc<AgreedClock>),
        gateways: Listeners,
    ) -> anyhow::Result<Self> {
        // The second round verifies first, because the store has not been stopped in order.
        loop {
            let next = platform.again();
            let place = (std::mem::replace(&mut platform, next), agreed.clone());
            let parts = Self::start_parts(config.clone(), tuning, registry.clone(), place, &gateways);
            let (mut node, ends_failed_start) = parts.await?;
            if !Verification::of(node.storage()).has_passed() {
                note_stage("it verifies its state store, and already votes");
                crate::info!("this node votes, and verifies its state store before it serves");
            }
            let is_damaged = tokio::select! {
                biased;
                has_passed = Verification::conclude(node.storage()) => !has_passed,
                // As for a node that fails a moment after its start, the caller gets the reason from it.
                _ = node.failed() => false,
            };
            if !is_damaged {
                let (node_id, address) = (node.id, node.address);
                let incarnation = node.parts.dispatcher.incarnation();
                crate::info!(node = %node_id, %address, gateways = ?gateways.addresses, %incarnation, "node started");
                node.door = gateways.tasks.clone();
                gateways.serve(&node);
                ends_failed_start.disarm();
                return Ok(node);
            }
            crate::warn!("this node starts again, to repair its state store");
            note_stage("it starts again, to repair its state store");
            Box::pin(node.stop()).await;
            // The socket closes when the last connections have ended. If it does not, the next round reports that.
            let is_free = async {
                while platform.sockets.bind(config.listen).is_err() {
                    tokio::time::sleep(LOOK).await;
                }
            };
            let _is_in_use = tokio::time::timeout(STOP_STAGE_MAX, is_free).await;
        }
    }
}

/// Waits for a step of the start that may need a write to the state store.
pub(super) async fn unless_damaged<T>(
    storage: &Storage,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let damage = async {
        let Err(error) = Verification::of(storage).passed().await else {
            return std::future::pending().await;
        };
        tokio::time::sleep(DAMAGED_WAIT).await;
        error
    };
    tokio::select! {
        biased;
        done = step => done,
        error = damage => anyhow::bail!("{error}. Start the node again: it then repairs its state store"),
    }
}
