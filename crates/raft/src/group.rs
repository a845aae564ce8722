//! Opens one Raft group on this node, and configures openraft for it.
//!
//! Not here: the messages between replicas (`network`, `dispatch`), which groups a node opens (`clinch`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch_storage::raft::{Entry, EntryPayload, Membership, log_id};
use clinch_storage::{GroupId, GroupReader, Storage};
use clinch_transport::Transport;
use clinch_types::{NodeId, limit};
use openraft::storage::{RaftLogStorage as _, RaftLogStorageExt as _};
use openraft::{BasicNode, SnapshotPolicy};

use crate::GivenUp;
use crate::any_leader::Others;
use crate::dispatch::RaftDispatcher;
use crate::log_ends::LogEnds;
use crate::network::Network;
use crate::{Heard, RaftConfig, Span};
use clinch_seams::NodeRng;

/// Most entries in one append. An entry is already a batch.
pub(crate) const APPEND_ENTRIES: usize = 64;

/// Commits that may wait until the state store is verified. With the usual 1,024, a busy replica would soon stop voting.
const UNVERIFIED_COMMITS: u64 = 1 << 20;

/// One Raft group of this node.
pub type Raft = clinch_storage::raft::Raft;

/// The parts of a node that each of its groups needs.
#[derive(Clone)]
pub struct GroupParts {
    /// This node.
    pub node: NodeId,
    /// Raft timings.
    pub config: RaftConfig,
    /// The store of logs and states.
    pub storage: Storage,
    /// The connections to other nodes.
    pub transport: Transport,
    /// Random numbers.
    pub rng: Arc<NodeRng>,
    /// Receives the messages of other nodes, and passes them to the groups.
    pub dispatcher: RaftDispatcher,
    /// Replicas that get a snapshot instead of the log.
    pub given_up: GivenUp,
}

/// An open group.
#[derive(Clone)]
pub struct Group {
    /// The id of the group.
    pub id: GroupId,
    /// The Raft instance.
    pub raft: Raft,
    /// Reads the state, as applied on this node.
    pub reader: GroupReader,
    /// What its timings are for.
    pub span: Span,
    pub(crate) others: Others,
    answered: Arc<Heard>,
    is_suspended: Arc<AtomicBool>,
}

/// Opens a group, and registers it so that other nodes can reach it. Its timings depend on where its members are.
///
/// # Errors
/// When openraft or the storage fails.
pub async fn open_group(parts: &GroupParts, id: GroupId, span: Span) -> anyhow::Result<Group> {
    let is_in_doubt = parts.dispatcher.doubts().enter(id)?;
    let (log, machine, reader) = parts.storage.open_group(id).await?;
    let (election_min_ms, election_max_ms) = parts.config.elections(span);
    // The lease is some milliseconds by default, and at most the value of a setting, so it fits.
    let lease_ms = election_max_ms.max(parts.config.lease().as_millis() as u64);
    let config = openraft::Config {
        cluster_name: id.to_string(),
        // `heartbeats` sends the heartbeats. The interval is only their timeout.
        enable_tick: false,
        enable_heartbeat: false,
        heartbeat_interval: election_min_ms - 1,
        election_timeout_min: election_min_ms,
        // openraft uses this value also as the time for which a follower votes for no other node.
        election_timeout_max: lease_ms,
        max_payload_entries: limit!("raft.append_entries", APPEND_ENTRIES) as u64,
        // The node takes snapshots and purges the log after its checkpoints.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        enable_pre_vote: Some(true),
        // A restarted leader would stand for election without a pre-vote, even while it is in doubt.
        enable_leader_restore: Some(false),
        enable_elect: !is_in_doubt,
        // A replica that returns with older data gets the entries that it lacks. Otherwise the leader would repeat the
        // same append for ever (decision 029).
        allow_log_reversion: Some(true),
        state_machine_channel_size: (!reader.is_verified()).then_some(UNVERIFIED_COMMITS),
        ..openraft::Config::default()
    };
    let config = Arc::new(config.validate()?);
    let answered = Arc::<Heard>::default();
    let is_suspended = Arc::<AtomicBool>::default();
    let network = Network {
        is_suspended: is_suspended.clone(),
        answered: answered.clone(),
        group: id,
        storage: parts.storage.clone(),
        transport: parts.transport.clone(),
        rng: parts.rng.clone(),
        cluster: parts.dispatcher.cluster(),
        fence: parts.dispatcher.fence().clone(),
        given_up: parts.given_up.clone(),
        ends: LogEnds::default(),
        pace: parts.dispatcher.pace().clone(),
    };
    let raft = Raft::new(parts.node.0, config, network, log, machine).await?;
    parts
        .dispatcher
        .open(id, raft.clone(), parts.transport.clone(), span);
    let others = Others {
        node: parts.node,
        transport: parts.transport.clone(),
        cluster: parts.dispatcher.cluster(),
    };
    Ok(Group {
        id,
        raft,
        reader,
        span,
        others,
        answered,
        is_suspended,
    })
}

/// The result of an attempt to create a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Founding {
    /// This replica has the first entry, whichever replica has written it.
    Done,
    /// This replica has voted, and has no entry. openraft then refuses to write the first one, and without it the replica never stands
    /// for election. [`found_closed`] writes it.
    HasVoted,
}

impl Group {
    /// Creates the group with these voters. Does nothing if the group exists.
    ///
    /// # Errors
    /// When openraft fails.
    pub async fn initialize(&self, voters: &[NodeId]) -> anyhow::Result<Founding> {
        if !self.raft.is_initialized().await? {
            match self.raft.initialize(members(voters)).await {
                Ok(()) => return Ok(Founding::Done),
                // A message of another replica has arrived since the check above.
                Err(_) if self.raft.is_initialized().await? => {}
                Err(error) => return Err(error.into()),
            }
        }
        let has_members = self
            .raft
            .with_raft_state(|state| state.membership_state.effective().log_id().is_some());
        Ok(if has_members.await? {
            Founding::Done
        } else {
            Founding::HasVoted
        })
    }

    /// Stops or resumes all appends and heartbeats of this replica. The others then elect a leader, as in a network partition. Unlike a
    /// transfer of the leadership, that needs nothing of this node.
    pub fn suspend_appends(&self, suspend: bool) {
        self.is_suspended.store(suspend, Ordering::Relaxed);
    }

    /// Whether another replica has answered a message of this one within this time.
    pub fn has_answered(&self, node: NodeId, time: Duration) -> bool {
        self.answered.within(node, time)
    }
}

/// Writes the first entry of a group that is closed, as [`Group::initialize`] does. Does nothing if the log has begun.
///
/// # Errors
/// When the storage fails.
pub async fn found_closed(storage: &Storage, id: GroupId, voters: &[NodeId]) -> anyhow::Result<()> {
    let (mut log, ..) = storage.group(id)?;
    if log.get_log_state().await?.last_log_id.is_none() && !storage.has_state(id) {
        let entry = Entry {
            log_id: log_id(0, 0),
            payload: EntryPayload::Membership(Membership::from(members(voters))),
        };
        log.blocking_append([entry]).await?;
    }
    Ok(())
}

fn members(voters: &[NodeId]) -> BTreeMap<u64, BasicNode> {
    voters.iter().map(|node| (node.0, BasicNode::default())).collect()
}
