//! Two clusters with the same nodes: the first node has lost its data, and `cluster.bootstrap` has created a second cluster.
//!
//! Invariant: the older cluster has the data, so its nodes never end because of the newer one. The newer one would answer for every
//! actor as if it were new, so its nodes end as soon as the older one claims them. See decision 060.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::{ClusterState, DEFAULT_NAMESPACE};
use clinch_raft::{Belonging, Claim, Claimant, RaftDispatcher, kinds};
use clinch_storage::SUPERSEDED;
use clinch_types::{Clock, NodeId, WallMs, codec, planted};
use tokio::time::Instant;

use super::Control;
use crate::config::NodeConfig;

/// Pause between two rounds of claims.
const ROUND: Duration = Duration::from_millis(250);
/// For this time after its start, a node claims the others whatever its groups hear.
const STARTING: Duration = Duration::from_secs(10);
/// How long a first node listens for claims before it creates a cluster. Nodes dial a member that is away every second.
const LISTEN: Duration = Duration::from_secs(2);
/// Age up to which a cluster gives way to an older one. Later it has data of its own, and one forgotten machine must not stop it.
const YOUNG_MS: u64 = 60 * 60 * 1000;

/// Makes sure that no running cluster counts this node as a member, before the node creates a cluster that would serve at once.
///
/// # Errors
/// When one does.
pub(crate) async fn ensure_unclaimed(config: &NodeConfig, raft: &RaftDispatcher) -> anyhow::Result<()> {
    // A node for one replica is meant to stay alone, as that of `clinch dev`.
    if config.cluster.expect_nodes > 1 || config.cluster.replicas == 1 || planted!("empty-cluster-wins") {
        return Ok(());
    }
    let mut claimants = raft.claimants();
    let claimed = tokio::time::timeout(LISTEN, claimants.wait_for(Option::is_some)).await;
    let Some(by) = claimed.ok().and_then(|claimant| *claimant.ok()?) else {
        return Ok(());
    };
    anyhow::bail!(
        "the cluster of node {} counts node {} as its own, but the data directory of this node is empty, so it creates no cluster. {}",
        by.node,
        config.node,
        remedy(config.node)
    )
}

fn remedy(node: NodeId) -> String {
    format!(
        "If the disk of node {node} is not mounted, mount it. If it is lost, start the node with an empty data directory, and with \
         cluster.join instead of cluster.bootstrap: it then says how it gets its data. If most disks are lost, run `clinch shards \
         recover-quorum` while all nodes that have their data run"
    )
}

/// The explanation for operators while a member runs with another data directory.
fn without_data(node: NodeId) -> String {
    format!(
        "node {node} runs without its data: if its disk is not mounted, stop it and mount the disk. If the disk is lost, `clinch \
         nodes replace-disk {node}` lets the node in with an empty one. If it reports a damaged log, keep its files. If most disks are lost or \
         damaged, run `clinch shards recover-quorum`"
    )
}

/// When a cluster was created. A recovered cluster keeps that time.
fn created(state: &ClusterState) -> WallMs {
    let namespace = state.namespaces.get(DEFAULT_NAMESPACE);
    namespace.map_or(WallMs(0), |namespace| namespace.created)
}

/// Whether a cluster that was created at `own` gives way to one that was created at `other`.
fn gives_way(own: WallMs, other: WallMs, now: WallMs) -> bool {
    other < own && now.0.abs_diff(own.0) < YOUNG_MS
}

/// Sends the claims of this node's cluster, and follows those of another one. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Rivals {
    control: Control,
    raft: RaftDispatcher,
    /// Whether a member has answered for another cluster.
    is_seen: Arc<AtomicBool>,
}

impl Rivals {
    pub(crate) fn new(control: Control, raft: RaftDispatcher) -> Self {
        Self {
            control,
            raft,
            is_seen: Arc::default(),
        }
    }

    /// Whether a member of this cluster runs in another one, or did so since this node started.
    pub(crate) async fn exist(&self) -> bool {
        self.claim(|_| true).await;
        self.is_seen.load(Ordering::Relaxed)
    }

    /// Claims each member once for each connection to it, while this node starts, leads the control group, or misses a leader. Runs until the
    /// node stops.
    pub(crate) async fn keep_claiming(self, heartbeat: Duration) {
        let (me, transport) = (self.control.inner.node, &self.control.inner.transport);
        let mut settled: BTreeMap<NodeId, Instant> = BTreeMap::new();
        let (mut strangers, begun) = (BTreeSet::new(), Instant::now());
        loop {
            tokio::time::sleep(ROUND).await;
            // Not only the control group counts: with several regions, its silence is noticed late.
            let is_silent = || !self.raft.silent(me, heartbeat).is_empty();
            if !self.control.group().raft.is_leader() && begun.elapsed() > STARTING && !is_silent() {
                continue;
            }
            let is_due = |node| match (settled.get(&node), transport.up_for(node)) {
                (Some(at), Some(up_for)) => up_for < at.elapsed(),
                _ => true,
            };
            for (node, belonging, at) in self.claim(is_due).await {
                if belonging == Belonging::Same {
                    settled.insert(node, at);
                    if strangers.remove(&node) {
                        self.raft.doubts().note_other(node, None);
                    }
                } else if !strangers.insert(node) {
                    // Not at the first answer: a new node is a member a moment before it knows that.
                    self.raft.doubts().note_other(node, Some(without_data(node)));
                } else if belonging == Belonging::Other {
                    crate::warn!(%node, "a member of this cluster runs in another cluster, probably because it started without its data");
                }
            }
        }
    }

    /// Claims these members. Returns their answers, each with its time.
    async fn claim(&self, is_due: impl Fn(NodeId) -> bool) -> Vec<(NodeId, Belonging, Instant)> {
        let state = self.control.state().filter(|state| state.is_placed());
        let Some(state) = state.filter(|_| !planted!("empty-cluster-wins")) else {
            return Vec::new();
        };
        let claim = Claim {
            cluster: state.cluster,
            created: created(&state),
        };
        let body = &Bytes::from(codec::encode(&claim).expect("a claim is small"));
        let members = state.nodes.values().filter(|node| !node.state.is_gone());
        let members = members.filter(|node| node.id != self.control.inner.node && is_due(node.id));
        let asked = members.map(|node| async move {
            let answer = self.control.forward(node.id, kinds::CLAIM, body.clone()).await;
            let belonging: Belonging = codec::decode(&answer.ok()?).ok()?;
            if belonging == Belonging::Other {
                self.is_seen.store(true, Ordering::Relaxed);
            }
            Some((node.id, belonging, Instant::now()))
        });
        let answers = futures_util::future::join_all(asked).await;
        answers.into_iter().flatten().collect()
    }

    /// Ends this node when an older cluster claims it, and keeps it from starting again. `is_founder`: this
    /// start of the node has created its cluster.
    pub(crate) async fn end_if_claimed(self, is_founder: bool, clock: Arc<dyn Clock>) {
        let (mut states, mut claimants) = (self.control.watch(), self.raft.claimants());
        let (node, mut has_warned) = (self.control.inner.node, false);
        if states.wait_for(Option::is_some).await.is_err() {
            return;
        }
        let (by, cluster) = loop {
            let claimant = *claimants.borrow_and_update();
            if let (Some(Claimant { node: by, claim }), Some(state)) = (claimant, self.control.state())
                // A node that waits for its admission is claimed by its own cluster.
                && claim.is_none_or(|claim| claim.cluster != state.cluster)
            {
                let ends = match claim {
                    Some(claim) => gives_way(created(&state), claim.created, clock.wall()),
                    None => is_founder && state.nodes.len() == 1,
                };
                if ends {
                    break (by, state.cluster);
                }
                if !std::mem::replace(&mut has_warned, true) {
                    crate::warn!(%by, "a node of another cluster counts this node as a member of that cluster: its requests are refused");
                }
            }
            if claimants.changed().await.is_err() {
                return;
            }
        };
        let reason = format!(
            "the cluster of node {by} counts node {node} as its own, but the data directory of this node belongs to the newer cluster \
             {cluster}, which does not have the data of that one. {}. To keep the newer cluster instead, stop the nodes of the older \
             one, and delete the file `{SUPERSEDED}` in this data directory",
            remedy(node)
        );
        self.control.bar(super::Barred::Refused);
        if let Err(error) = self.control.inner.storage.supersede(&reason) {
            crate::error!(%error, "the data directory cannot be marked as superseded");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_young_cluster_gives_way_and_only_to_an_older_one() {
        let (old, new) = (WallMs(1_000), WallMs(5_000));
        assert!(gives_way(new, old, WallMs(6_000)));
        assert!(!gives_way(old, new, WallMs(6_000)));
        assert!(
            !gives_way(old, old, WallMs(6_000)),
            "one is recovered from the other"
        );
        assert!(!gives_way(new, old, WallMs(5_000 + YOUNG_MS)));
    }
}
