//! The request of a node to the others: what do you know about this node, and about the groups that we share?
//!
//! Invariant: an answer contains only what is on the disk of the node that sends it.
//! Not here: what follows from the answers (`proof`, `hearing`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use clinch_membership::ClusterState;
use clinch_storage::GroupId;
use clinch_transport::{Class, Inbound, PeerId, Refusal, RefusalCode, Transport, TransportError};
use clinch_types::codec::{self, Decode, Encode};
use clinch_types::{Incarnation, NodeId};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;

use super::hearing::{Ballot, Standing, Voters, at};
use super::{Doubts, Gate};
use crate::Replica;
use crate::remains::INDEX_GAP;
use crate::{RaftDispatcher, kinds, respond};
use crate::{STATE_KEY, kept_addresses, known_addresses, stored_state};

/// Timeout of one request.
pub(super) const ANSWER_MAX: Duration = Duration::from_secs(1);
/// Shortest and longest pause between requests to a node that did not answer at the start.
const LATE_MIN: Duration = Duration::from_secs(1);
const LATE_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Encode, Decode)]
struct Question {
    /// The low half of the cluster id.
    cluster: u64,
    /// Explains why replicas of the asking node take no part in their groups. `None` if all of them do.
    doubts: Option<String>,
}

/// The report of a node.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Testimony {
    /// The latest incarnation of the asking node that is known here.
    pub(super) incarnation: Incarnation,
    pub(super) groups: BTreeMap<u32, Standing>,
}

/// The result of asking all nodes at the start.
#[derive(Debug)]
pub struct Asked {
    /// Whether another node knows more about this node than its own data contain. If so, all replicas here are in
    /// doubt.
    pub is_outdated: bool,
    /// The latest incarnation of this node that another one knows.
    pub known: Incarnation,
    /// Addresses that have not answered.
    pub silent: BTreeSet<String>,
    /// Whether any other node has answered.
    pub is_answered: bool,
}

/// The voters of a group, as its replica on this node knows them. `None` if the replica knows none yet, or has stopped.
async fn voters(replica: &Replica) -> Option<Voters> {
    // Not from the metrics, which are empty until the replica has reported for the first time.
    let config = replica
        .raft
        .with_raft_state(|state| state.membership_state.effective().clone());
    let config = config.await.ok()?;
    let sets = config.membership().get_joint_config();
    (!sets.is_empty()).then(|| Voters {
        since: config.log_id().as_ref().copied().map(at),
        sets: sets.clone(),
    })
}

impl Doubts {
    /// The voters of a group, as far as this node knows them. If its replica knows none, they are taken from the
    /// cluster state. `None` while the cluster state cannot be read.
    pub(super) async fn voters_of(&self, group: u32, replica: &Replica) -> Option<Voters> {
        if let Some(voters) = voters(replica).await {
            return Some(voters);
        }
        let state = stored_state(&self.inner.storage).ok()?;
        let expected: BTreeSet<u64> = match state {
            None if kept_addresses(&self.inner.storage).is_empty() => BTreeSet::new(),
            // The cluster state is lost with the log. The first report names the voters.
            None => Some(replica.transport.routed())
                .filter(|nodes| !nodes.is_empty())?
                .iter()
                .map(|node| node.0)
                .collect(),
            Some(state) if group == GroupId::CONTROL.0 => state.nodes.keys().map(|node| node.0).collect(),
            Some(state) => {
                let placed = state
                    .shards
                    .iter()
                    .filter(|(id, _)| GroupId::shard(**id).0 == group);
                let nodes =
                    placed.flat_map(|(_, placement)| placement.desired.iter().chain(&placement.actual));
                nodes.map(|node| node.0).collect()
            }
        };
        Some(Voters {
            since: None,
            sets: vec![expected],
        })
    }

    /// The report on all replicas of this node, for the asking node.
    async fn testify(&self, dispatcher: &RaftDispatcher, asking: NodeId) -> anyhow::Result<Testimony> {
        let storage = &self.inner.storage;
        let open: BTreeMap<u32, Replica> = dispatcher.replicas().into_iter().collect();
        let stored = storage.groups().into_iter().map(|group| group.0);
        let all: BTreeSet<u32> = stored.chain(open.keys().copied()).collect();
        let mut groups = BTreeMap::new();
        for group in all {
            let replica = open.get(&group);
            let acknowledged = replica.and_then(|replica| {
                let metrics = replica.raft.metrics();
                let metrics = metrics.borrow_watched();
                metrics.replication.as_ref()?.get(&asking.0).copied().flatten()
            });
            // Read after `acknowledged`, so that the report never contains an acknowledgement of an entry that this
            // node lacks.
            let (vote, last) = storage.standing(GroupId(group));
            let (last, gate) = (last.map(at), self.gate_by_reports(group));
            let voters = match replica {
                Some(replica) => voters(replica).await,
                None => None,
            };
            let standing = Standing {
                vote: vote.map(Ballot::of),
                last: match gate {
                    Gate::Votes(heard) => last.max(heard),
                    Gate::Open | Gate::Closed | Gate::Follows => last,
                },
                voters,
                acknowledged: acknowledged.map(at),
                is_doubted: self.has(GroupId(group)),
            };
            groups.insert(group, standing);
        }
        storage.sync_log().await?;
        // After a crash, this node may not know that its last entries are committed.
        let state = storage.last_value(GroupId::CONTROL, STATE_KEY).ok().flatten();
        let state = state.and_then(|bytes| ClusterState::decode(&bytes).ok());
        let known = state.and_then(|state| Some(state.nodes.get(&asking)?.incarnation));
        Ok(Testimony {
            incarnation: known.unwrap_or_default().max(dispatcher.fence().lowest(asking)),
            groups,
        })
    }

    pub(super) fn question(&self, cluster: u64) -> anyhow::Result<Bytes> {
        let question = Question {
            cluster,
            doubts: self.inner.said.borrow().clone(),
        };
        Ok(codec::encode(&question)?.into())
    }

    /// Whether a node knows later voters of a group in doubt than in its last report. The earlier ones may be gone for good.
    pub(super) fn has_later_voters(&self, node: NodeId, testimony: &Testimony) -> bool {
        let since = |standing: Option<&Standing>| standing?.voters.as_ref()?.since;
        let kept = self.inner.kept.lock();
        kept.groups
            .iter()
            .any(|(group, hearing)| since(testimony.groups.get(group)) > since(hearing.of(node.0)))
    }

    /// Stores the report of a node about the groups in doubt.
    pub(super) fn note(&self, node: NodeId, testimony: &Testimony) -> anyhow::Result<()> {
        self.change(|kept| {
            for (group, hearing) in &mut kept.groups {
                // A node without a replica of the group has nothing to report, and never had an entry of it.
                let mut standing = testimony.groups.get(group).cloned().unwrap_or_default();
                standing.acknowledged = None;
                hearing.note(node.0, standing);
            }
        })
    }

    /// Whether a node knows more about this node than this node's own data contain. `incarnation` is the first
    /// incarnation that no other node can know yet.
    pub(super) fn is_outdated(&self, node: NodeId, testimony: &Testimony, incarnation: Incarnation) -> bool {
        // That a lost disk has forgotten everything is known.
        let lost = self.inner.lost.borrow().clone();
        let mut groups = testimony.groups.iter().filter(|(group, _)| !lost.has(**group));
        testimony.incarnation >= incarnation
            || self.has_skipped(testimony.incarnation)
            || groups.any(|(group, theirs)| {
                let (vote, last) = self.inner.storage.standing(GroupId(*group));
                let (vote, last) = (vote.map(Ballot::of), last.map(at).max(self.lacking(*group)));
                // Two replicas that were given up would still be a majority of what they take for the group.
                let is_refounded = theirs
                    .last
                    .zip(last)
                    .is_some_and(|(theirs, own)| theirs.1 > own.1 + INDEX_GAP / 2);
                is_refounded && self.inner.storage.has_state(GroupId(*group))
                    || super::proof::is_proof(self.inner.node.0, vote, last, node.0, theirs)
            })
    }
}

/// The low half of the cluster id in a request.
pub(crate) fn cluster_of(body: &[u8]) -> Option<u64> {
    codec::decode(body)
        .ok()
        .map(|question: Question| question.cluster)
}

/// Answers the request of another node.
pub(crate) async fn answer(dispatcher: RaftDispatcher, inbound: Inbound) {
    let PeerId::Node(node) = inbound.from else {
        let text = format!("{} is not a node", inbound.from);
        return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
    };
    let question: Question = match codec::decode(&inbound.body) {
        Ok(question) => question,
        Err(error) => return inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
    };
    if dispatcher.cluster() != question.cluster {
        let text = format!("{} belongs to another cluster", inbound.from);
        return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
    }
    let doubts = dispatcher.doubts();
    doubts.note_other(node, question.doubts);
    if let Err(refusal) = dispatcher
        .fence()
        .raise(&doubts.inner.storage, node, inbound.trace)
    {
        return inbound.refuse(refusal);
    }
    match doubts.testify(&dispatcher, node).await {
        Ok(testimony) => respond(inbound, &testimony),
        Err(error) => inbound.refuse(Refusal::new(RefusalCode::Stopping, error.to_string())),
    }
}

/// Asks a node with a known address, for replicas in doubt. From then on, that node counts no earlier process of this one.
pub(super) async fn ask(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    node: NodeId,
) -> Option<Testimony> {
    let question = dispatcher.doubts().question(dispatcher.cluster()).ok()?;
    let answer = dispatcher.fence().call(
        (transport, node),
        Class::Control,
        kinds::STANDINGS,
        question,
        ANSWER_MAX,
    );
    match answer.await {
        Ok(bytes) => codec::decode(&bytes).ok(),
        Err(error) => {
            tracing::debug!(%node, %error, "a node does not say what it knows of this one");
            None
        }
    }
}

/// Asks the node at an address. Its id may be unknown.
pub(super) async fn ask_at(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    address: &str,
    patience: Duration,
) -> Option<(NodeId, Testimony)> {
    let question = dispatcher.doubts().question(dispatcher.cluster()).ok()?;
    let answer = transport.call_addr(address, Class::Control, kinds::STANDINGS, question, patience);
    let note = |error: &TransportError| {
        dispatcher
            .fence()
            .note_removal(error, || Some(address.to_owned()))
    };
    let (PeerId::Node(node), bytes) = answer.await.inspect_err(note).ok()? else {
        return None;
    };
    if node != dispatcher.doubts().inner.node {
        transport.set_route(PeerId::Node(node), address.to_owned());
    }
    Some((node, codec::decode(&bytes).ok()?))
}

/// Whether another process takes part in the cluster as this node, at this address. Call it before any replica is open: that tells this
/// process from the other one.
pub async fn has_twin(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    address: &str,
    patience: Duration,
) -> bool {
    ask_at(dispatcher, transport, address, patience)
        .await
        .is_some_and(|(node, testimony)| {
            node == dispatcher.doubts().inner.node
                && testimony.groups.values().any(|group| group.voters.is_some())
        })
}

/// Asks all nodes at the start, before any replica is open. Always takes the whole time of `patience`, which a
/// restarted node has to wait anyway.
///
/// # Errors
/// When the disk fails.
pub async fn ask_all(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    seeds: &[String],
    incarnation: Incarnation,
    patience: Duration,
) -> anyhow::Result<Asked> {
    let over = tokio::time::Instant::now() + patience;
    let doubts = dispatcher.doubts();
    let mut silent = known_addresses(&doubts.inner.storage, doubts.inner.node, seeds);
    let answers = Mutex::new(BTreeMap::new());
    let asks = silent.iter().map(|address| async {
        if let Some((node, testimony)) = ask_at(dispatcher, transport, address, patience).await {
            answers.lock().insert(node, (address.clone(), testimony));
        }
    });
    let _late = tokio::time::timeout_at(over, futures_util::future::join_all(asks)).await;
    tokio::time::sleep_until(over).await;
    let mut answers = answers.into_inner();
    silent.retain(|address| answers.values().all(|(answered, _)| answered != address));
    answers.remove(&doubts.inner.node);
    let mut is_outdated = false;
    for (node, (_, testimony)) in &answers {
        if !is_outdated && doubts.is_outdated(*node, testimony, incarnation) {
            // This also deletes earlier reports, because they may be as old as the rest of the data.
            doubts.doubt_all(&knows_more(*node))?;
            is_outdated = true;
        }
    }
    Box::pin(super::lacking::fetch(dispatcher, transport, seeds)).await?;
    Ok(Asked {
        is_outdated,
        known: answers
            .values()
            .map(|(_, testimony)| testimony.incarnation)
            .max()
            .unwrap_or_default(),
        silent,
        is_answered: !answers.is_empty(),
    })
}

/// Keeps asking the addresses that did not answer at the start, while the node runs. Returns only when an answer proves
/// that the node has forgotten something. All its replicas are then in doubt from the next start on, and the node must
/// end now.
///
/// # Errors
/// When the disk fails.
pub(crate) async fn ask_late(
    dispatcher: &RaftDispatcher,
    transport: &Transport,
    silent: BTreeSet<String>,
    incarnation: Incarnation,
) -> anyhow::Result<String> {
    let doubts = dispatcher.doubts();
    let first_word = |address: String| async move {
        let mut pause = LATE_MIN;
        loop {
            tokio::time::sleep(pause).await;
            if let Some(said) = ask_at(dispatcher, transport, &address, ANSWER_MAX).await {
                return said;
            }
            pause = (pause * 2).min(LATE_MAX);
        }
    };
    let mut words: FuturesUnordered<_> = silent.into_iter().map(first_word).collect();
    while let Some((node, testimony)) = words.next().await {
        // The cluster state may contain the current incarnation by now.
        let later = Incarnation(incarnation.0.saturating_add(1));
        let is_sure = doubts.inner.kept.lock().groups.is_empty();
        if is_sure && node != doubts.inner.node && doubts.is_outdated(node, &testimony, later) {
            let reason = knows_more(node);
            doubts.doubt_all(&reason)?;
            let me = doubts.inner.node;
            return Ok(format!(
                "{reason}: start node {me} again, it then asks the others before it goes on"
            ));
        }
    }
    std::future::pending().await
}

pub(super) fn knows_more(node: NodeId) -> String {
    format!("node {node} knows of later data of this node than are here")
}
