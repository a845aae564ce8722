//! Rebuilds the state of a replica that has lost it, before Raft starts for its group: another replica sends a snapshot.
//!
//! The replica keeps its votes and its log, so it is still the replica that has given them. The snapshot must reach the
//! start of the log. Then nothing is missing that the replica has acknowledged, also if most replicas have lost their
//! state.
//! Not here: how a lost state is detected, and the installation (`clinch-storage`).

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clinch_storage::messages::Message;
use clinch_storage::raft::{LogId, SnapshotMeta};
use clinch_storage::{GroupId, SnapshotData};
use clinch_transport::{Class, OutStream, PeerId};
use clinch_types::{NodeId, codec, fp};
use openraft::async_runtime::WatchReceiver as _;
use openraft::storage::RaftStateMachine as _;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, oneshot};

use crate::dispatch::RaftDispatcher;
use crate::message::{SnapshotHeader, frame};
use crate::network::{open_snapshot, write_snapshot};
use crate::replica::Replica;
use crate::{GroupParts, kinds};

/// Timeout of the request for a snapshot, and longest time until the snapshot begins to arrive.
pub(crate) const ANSWER_MAX: Duration = Duration::from_secs(5);
/// Maximum number of snapshots that this node asks for at the same time.
const AT_ONCE: usize = 2;
/// Shortest and longest pause before all replicas are asked again.
const PAUSE_MIN: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The request for a snapshot.
#[derive(Serialize, Deserialize)]
struct Pull {
    /// Identifies the snapshot when it arrives.
    token: u128,
    /// The entry that the snapshot must contain.
    upto: <LogId as Message>::Wire,
}

type Arrived = Result<(SnapshotMeta, SnapshotData), String>;

/// The snapshots that this node has asked for and that have not begun to arrive, by their tokens.
#[derive(Debug)]
pub(crate) struct Pulls {
    awaited: Mutex<HashMap<u128, oneshot::Sender<Arrived>>>,
    places: Semaphore,
}

impl Default for Pulls {
    fn default() -> Self {
        Self {
            awaited: Mutex::default(),
            places: Semaphore::new(AT_ONCE),
        }
    }
}

impl Pulls {
    /// The receiver of this snapshot, if this node has asked for it.
    pub(crate) fn take(&self, token: u128) -> Option<oneshot::Sender<Arrived>> {
        self.awaited.lock().remove(&token)
    }
}

/// Restores the state of a group that the storage has lost. Returns at once if it is not lost. Otherwise it asks the nodes
/// at the addresses that `addresses` returns, again and again, until one of them has sent a snapshot.
///
/// # Errors
/// When there is no node to ask, or when the storage fails.
pub async fn rebuild(
    parts: &GroupParts,
    group: GroupId,
    addresses: impl Fn() -> BTreeSet<String>,
) -> anyhow::Result<()> {
    let Some(upto) = parts.storage.lost_upto(group) else {
        return Ok(());
    };
    let (mut pause, mut said) = (PAUSE_MIN, None);
    // An operator may give the data up.
    while parts.storage.lost_upto(group).is_some() {
        let addresses = addresses();
        // For a shard, the cluster state says who has it. It may not be readable yet.
        if addresses.is_empty() && group == GroupId::CONTROL {
            bail!(
                "the state of group {group} is lost here, and no other node is known that could send it: if there are \
                 other nodes, name their addresses in `cluster.join`; if not, restore a backup of the data directory"
            );
        }
        let mut problems = BTreeMap::new();
        for address in addresses {
            match pull(parts, group, &address, upto).await {
                Ok((from, meta, data)) => {
                    let (_, mut machine, _) = parts.storage.group(group)?;
                    machine.install_snapshot(&meta, data).await?;
                    fp!("group.state_rebuilt");
                    tracing::info!(%group, %from, "this node has got the state of a group");
                    return Ok(());
                }
                Err(problem) => drop(problems.insert(address, format!("{problem:#}"))),
            }
        }
        if said.as_ref() != Some(&problems) {
            tracing::warn!(%group, ?problems, "the state of a group is lost here, and no node can send it yet; retrying");
            said = Some(problems);
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(PAUSE_MAX);
    }
    Ok(())
}

/// Gets a snapshot from the node at an address.
async fn pull(
    parts: &GroupParts,
    group: GroupId,
    address: &str,
    upto: LogId,
) -> anyhow::Result<(PeerId, SnapshotMeta, SnapshotData)> {
    let pulls = parts.dispatcher.pulls();
    let _place = pulls.places.acquire().await?;
    let token = parts.rng.u128();
    let (arrived_tx, mut arrived) = oneshot::channel();
    pulls.awaited.lock().insert(token, arrived_tx);
    let body = frame(
        group,
        parts.dispatcher.cluster(),
        &codec::encode_serde(&Pull {
            token,
            upto: upto.to_wire(),
        })?,
    );
    let asked = parts
        .transport
        .call_addr(address, Class::Control, kinds::PULL, body, ANSWER_MAX);
    let from = match asked.await {
        Ok((from, _)) => from,
        Err(error) => {
            pulls.take(token);
            return Err(error.into());
        }
    };
    let result = match tokio::time::timeout(ANSWER_MAX, &mut arrived).await {
        Ok(result) => result,
        // It has not begun to arrive.
        Err(_) if pulls.take(token).is_some() => bail!("the snapshot has not arrived"),
        Err(_) => arrived.await,
    };
    let (meta, data) = result
        .context("the snapshot was cut off")?
        .map_err(anyhow::Error::msg)?;
    Ok((from, meta, data))
}

/// Handles the request of a node that has lost the state of a group.
pub(crate) async fn answer(
    dispatcher: &RaftDispatcher,
    replica: &Replica,
    group: GroupId,
    to: NodeId,
    body: &[u8],
) -> Result<Vec<u8>, String> {
    let pull: Pull = codec::decode_serde(body).map_err(|e| e.to_string())?;
    let upto = LogId::from_wire(pull.upto).map_err(|e| e.to_string())?;
    let snapshot = replica.raft.get_snapshot().await.map_err(|e| e.to_string())?;
    let snapshot = snapshot.filter(|snapshot| snapshot.meta.last_log_id >= Some(upto));
    let snapshot = snapshot.ok_or_else(|| format!("its last checkpoint is older than entry {upto}"))?;
    let header = SnapshotHeader {
        group: group.0,
        token: pull.token,
        vote: replica.raft.server_metrics().borrow_watched().vote,
        meta: snapshot.meta,
    };
    let stream: OutStream = open_snapshot(&replica.transport, to, &header).await?;
    let pace = dispatcher.pace().clone();
    dispatcher.tasks().spawn_until_stop(async move {
        if let Err(error) = write_snapshot(stream, snapshot.snapshot, &pace).await {
            tracing::warn!(%group, %to, error, "a snapshot for a node that has lost its state was cut off");
        }
    });
    Ok(Vec::new())
}
