//! Purges the logs after each checkpoint.
//!
//! openraft purges nothing while any entry to be purged is still being sent to a replica. A replica that is always some
//! seconds behind would therefore fill the disks of all others. So a leader purges only entries that every reachable
//! replica has. When the log comes near its limit, the leader purges anyway, and replicas that are behind get a
//! snapshot.
//! Not here: the checkpoint itself (`clinch_storage`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_storage::Storage;
use clinch_types::{NodeId, ShardId, planted};
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::control::Control;
use clinch_raft::{GivenUp, Group};

/// A replica that has not answered for this time does not delay the purge. If it comes back late, it gets a snapshot.
const REACH: Duration = Duration::from_secs(3);

/// The parts of a node that the purge of its logs needs.
pub(crate) struct Purges {
    pub(crate) storage: Storage,
    pub(crate) control: Control,
    pub(crate) groups: Arc<Mutex<BTreeMap<ShardId, Group>>>,
    pub(crate) given_up: GivenUp,
}

impl Purges {
    /// Purges the logs after each checkpoint.
    pub(crate) async fn follow(self, mut checkpoints: mpsc::Receiver<()>) {
        while checkpoints.recv().await.is_some() {
            let mut all: Vec<Group> = self.groups.lock().values().cloned().collect();
            all.push(self.control.group());
            for group in all {
                if let Err(error) = self.purge(&group).await {
                    crate::warn!(group = %group.id, %error, "the log could not be purged");
                }
            }
        }
    }

    async fn purge(&self, group: &Group) -> anyhow::Result<()> {
        if planted!("snapshot-unready") {
            // Otherwise it takes many runs until this meets an installation.
            group.raft.trigger().snapshot().await?;
        }
        let Some(target) = self.storage.purge_target(group.id) else {
            return Ok(());
        };
        let (purged, followers) = {
            let metrics = group.raft.metrics();
            let metrics = metrics.borrow_watched();
            let others = metrics.replication.iter().flatten();
            let others = others.filter(|(node, _)| **node != metrics.id);
            let followers: Vec<Follower> = others
                .map(|(node, matching)| Follower {
                    node: NodeId(*node),
                    has: matching.map(|id| id.index),
                })
                .filter(|follower| group.has_answered(follower.node, REACH))
                .collect();
            (metrics.purged, followers)
        };
        let Plan { upto, given_up } = plan(target, &followers, self.storage.log_presses());
        for node in given_up {
            // A new replica gets a snapshot in any case.
            let is_new = followers
                .iter()
                .any(|other| other.node == node && other.has.is_none());
            if self.given_up.add(group.id, node, target) && !is_new {
                crate::warn!(
                    group = %group.id,
                    %node,
                    "a replica is too far behind: the log is at its limit (storage.log-mib), so the replica gets a snapshot"
                );
            }
        }
        // The previous purge may be incomplete, because openraft purges only below the snapshot before the newest one.
        let Some(upto) = upto.filter(|upto| purged.is_none_or(|purged| purged.index < *upto)) else {
            return Ok(());
        };
        // openraft purges only below a snapshot. This one refers to the latest checkpoint.
        group.raft.trigger().snapshot().await?;
        group.raft.trigger().purge_log(upto).await?;
        Ok(())
    }
}

/// A replica that receives the log from this leader.
struct Follower {
    node: NodeId,
    /// The last log entry that the replica has confirmed.
    has: Option<u64>,
}

/// The plan for one log.
#[derive(Debug, PartialEq, Eq)]
struct Plan {
    /// The last entry to purge.
    upto: Option<u64>,
    /// Followers that need purged entries, and so a snapshot.
    given_up: Vec<NodeId>,
}

fn plan(target: u64, followers: &[Follower], log_presses: bool) -> Plan {
    if !log_presses {
        let all_have = followers.iter().map(|follower| follower.has).min();
        return Plan {
            upto: all_have.map_or(Some(target), |have| have.map(|have| have.min(target))),
            given_up: Vec::new(),
        };
    }
    let behind = followers.iter().filter(|follower| follower.has < Some(target));
    Plan {
        upto: Some(target),
        given_up: behind.map(|follower| follower.node).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(has: &[Option<u64>], log_presses: bool) -> (Option<u64>, Vec<u64>) {
        let followers: Vec<Follower> = (2..)
            .zip(has)
            .map(|(node, has)| Follower {
                node: NodeId(node),
                has: *has,
            })
            .collect();
        let Plan { upto, given_up } = plan(100, &followers, log_presses);
        (upto, given_up.into_iter().map(|node| node.0).collect())
    }

    #[test]
    fn the_log_stays_for_the_slowest_replica_until_it_comes_near_its_limit() {
        assert_eq!(planned(&[], false), (Some(100), vec![]));
        assert_eq!(planned(&[Some(120), Some(100)], false), (Some(100), vec![]));
        assert_eq!(planned(&[Some(120), Some(60)], false), (Some(60), vec![]));
        assert_eq!(planned(&[Some(120), None], false), (None, vec![]));
        assert_eq!(planned(&[Some(120), Some(60)], true), (Some(100), vec![3]));
        assert_eq!(planned(&[None, Some(100)], true), (Some(100), vec![2]));
    }
}
