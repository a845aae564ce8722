//! The receiving side of Raft between nodes: passes each message to its group, and sends the group's answer.
//!
//! Only nodes of the cluster may send messages.
//! Not here: the sending side (`network`).

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::messages::{self, Appended, Candidacy, Message};
use clinch_storage::raft::{EntryPayload, LogId, Snapshot, SnapshotMeta, Vote, log_id, term_of};
use clinch_storage::{GroupId, SnapshotData, SnapshotSink, Space, Storage, TypeConfig, Verification};
use clinch_transport::{Class, InStream, Inbound, InboundStream, PeerId, Refusal, RefusalCode, Transport};
use clinch_types::{ClusterId, NodeId, codec, fp, planted};
use openraft::async_runtime::{Instant as _, WatchReceiver as _};
use openraft::raft::AppendError;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

use crate::fast_election::{Heard, stand_in_for};
use crate::heartbeats::{SILENT_BEATS, Unheard};
use crate::message::{SnapshotHeader, frame, last_of, split};
use crate::rebuild::{self, Pulls};
use crate::rejoin::{self, Doubts, Gate};
use crate::replica::Replica;
use crate::{
    Belonging, Claim, Claimant, Fence, Pace, Raft, Span, any_leader, kinds, respond, retire, returning,
};
use clinch_seams::Tasks;

type Append = openraft::raft::AppendEntriesRequest<TypeConfig>;
type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;

/// The progress of an incoming snapshot.
#[derive(Debug, Clone)]
enum Arrival {
    /// The sender has asked for the outcome, but the stream has not arrived yet.
    Awaited,
    /// The stream is being read and installed.
    Begun,
    Ended(Result<Vote, String>),
}

/// The error of a replica in doubt when it must not do what a request asks for.
const IN_DOUBT: &str =
    "this replica may have forgotten what it has said: it has to hear the other voters first";

/// How long a request for the outcome waits for the stream of the snapshot. The two may arrive in either order.
const OVERTAKEN_MAX: Duration = Duration::from_secs(2);
/// How long an outcome is kept for a sender that has not asked for it.
const OUTCOME_KEPT: Duration = Duration::from_secs(60);

/// Receives Raft messages and passes them to the groups. Cheap to clone.
#[derive(Clone)]
pub struct RaftDispatcher {
    inner: Arc<Inner>,
}

struct Inner {
    groups: RwLock<BTreeMap<u32, Replica>>,
    snapshots: Mutex<HashMap<u128, watch::Sender<Arrival>>>,
    pulls: Pulls,
    storage: Storage,
    tasks: Tasks,
    cluster: OnceLock<u64>,
    /// The last node that counted this one as a member of another cluster.
    claimed: watch::Sender<Option<Claimant>>,
    heard: Heard,
    doubts: Doubts,
    fence: Arc<Fence>,
    pace: Pace,
}

impl RaftDispatcher {
    /// Creates a dispatcher without groups.
    pub fn new(storage: Storage, tasks: Tasks, doubts: Doubts, pace: Pace) -> Self {
        Self {
            inner: Arc::new(Inner {
                groups: RwLock::new(BTreeMap::new()),
                snapshots: Mutex::new(HashMap::new()),
                pulls: Pulls::default(),
                fence: Arc::new(Fence::read(&storage)),
                storage,
                tasks,
                cluster: OnceLock::new(),
                claimed: watch::channel(None).0,
                heard: Heard::default(),
                doubts,
                pace,
            }),
        }
    }

    /// Sets the cluster whose messages are accepted. Called before the first group is opened.
    pub fn set_cluster(&self, cluster: ClusterId) {
        // A second call always has the same value, because a node never changes its cluster.
        let _known = self.inner.cluster.set(cluster.0 as u64);
    }

    /// The rate at which this node sends and receives snapshots.
    pub fn pace(&self) -> &Pace {
        &self.inner.pace
    }

    pub(crate) fn cluster(&self) -> u64 {
        self.inner.cluster.get().copied().unwrap_or_default()
    }

    /// Whether this is one of the requests that a member sends at its start and each second, and it names this cluster.
    pub fn names_this_cluster(&self, inbound: &Inbound) -> bool {
        let named = match inbound.kind {
            kinds::STANDINGS => rejoin::cluster_of(&inbound.body),
            kinds::HEALTH => inbound.body.first_chunk().copied().map(u64::from_le_bytes),
            _ => None,
        };
        named.is_some() && named.as_ref() == self.inner.cluster.get()
    }

    /// The last node that counted this one as a member of another cluster, and all later ones.
    pub fn claimants(&self) -> watch::Receiver<Option<Claimant>> {
        self.inner.claimed.subscribe()
    }

    /// Answers a [`Claim`].
    fn claim(&self, node: NodeId, inbound: Inbound) {
        let claim: Claim = match codec::decode(&inbound.body) {
            Ok(claim) => claim,
            Err(error) => return inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        };
        let belonging = match self.inner.cluster.get() {
            None => Belonging::None,
            Some(own) if *own == claim.cluster.0 as u64 => Belonging::Same,
            Some(_) => Belonging::Other,
        };
        respond(inbound, &belonging);
        if belonging != Belonging::Same {
            let claim = Some(claim);
            self.inner.claimed.send_replace(Some(Claimant { node, claim }));
        }
    }

    pub(crate) fn open(&self, group: GroupId, raft: Raft, transport: Transport, span: Span) {
        let replica = Replica {
            raft,
            unheard: Unheard::default(),
            transport,
            span,
        };
        self.inner.groups.write().insert(group.0, replica);
        // A doubt may have ended while the replica was being opened.
        self.allow_elections(group.0);
    }

    /// Lets the open replica of a group stand for election, unless it is in doubt.
    pub(crate) fn allow_elections(&self, group: u32) {
        if self.doubts().gate(group) == Gate::Open
            && let Some(replica) = self.inner.groups.read().get(&group)
        {
            replica.raft.runtime_config().elect(!planted!("clock-stopped"));
        }
    }

    /// Which processes of each node count.
    pub fn fence(&self) -> &Arc<Fence> {
        &self.inner.fence
    }

    pub(crate) fn replica(&self, group: GroupId) -> Option<Replica> {
        self.inner.groups.read().get(&group.0).cloned()
    }

    pub(crate) fn pulls(&self) -> &Pulls {
        &self.inner.pulls
    }

    pub(crate) fn tasks(&self) -> &Tasks {
        &self.inner.tasks
    }

    /// Whether this node has an open replica of a group.
    pub fn is_open(&self, group: GroupId) -> bool {
        self.inner.groups.read().contains_key(&group.0)
    }

    /// Whether the replica of a group has heard a leader, or was elected, since it was opened. Until then it knows only a stored vote.
    pub fn has_had_leader(&self, group: GroupId) -> bool {
        let groups = self.inner.groups.read();
        groups
            .get(&group.0)
            .is_some_and(|replica| replica.unheard.had_leader() || replica.raft.is_leader())
    }

    /// The replicas of all open groups, ordered by group number.
    pub(crate) fn replicas(&self) -> Vec<(u32, Replica)> {
        let groups = self.inner.groups.read();
        groups
            .iter()
            .map(|(id, replica)| (*id, replica.clone()))
            .collect()
    }

    /// The groups that have no leader, as far as this node knows: the leader has been silent for `SILENT_BEATS`
    /// heartbeat intervals, or it is this node and has not reached a majority for as long.
    pub fn silent(&self, me: NodeId, heartbeat: Duration) -> Vec<u32> {
        let is_silent = |replica: &Replica| {
            let server = replica.raft.server_metrics().borrow_watched().clone();
            if server.current_leader != Some(me.0) {
                return replica.unheard.beats() >= SILENT_BEATS;
            }
            let voters = server.membership_config.membership().voter_ids().count();
            let acked = replica
                .raft
                .as_leader()
                .ok()
                .and_then(|leading| leading.last_quorum_acked());
            // A single voter is its own majority, and gets no acknowledgements.
            voters > 1
                && acked.map_or(replica.unheard.beats() >= SILENT_BEATS, |acked| {
                    acked.elapsed() > heartbeat * replica.span.beats_apart(heartbeat) * SILENT_BEATS
                })
        };
        let replicas = self.replicas().into_iter();
        // A replica that may not follow has no leader, whatever its data say.
        let is_closed = |group: u32| !self.doubts().gate(group).follows();
        replicas
            .filter(|(group, replica)| is_closed(*group) || is_silent(replica))
            .map(|(id, _)| id)
            .collect()
    }

    /// The time of the last message from each node.
    pub fn heard(&self) -> &Heard {
        &self.inner.heard
    }

    /// The replicas of this node whose data may be older than what they have acknowledged.
    pub fn doubts(&self) -> &Doubts {
        &self.inner.doubts
    }

    /// Removes a group and stops it.
    pub async fn close(&self, group: GroupId) {
        let replica = self.inner.groups.write().remove(&group.0);
        if let Some(Replica { raft, .. }) = replica
            && let Err(error) = raft.shutdown().await
        {
            tracing::warn!(%group, %error, "a group did not stop cleanly");
        }
    }

    /// Removes all groups and returns them, so that the caller can shut them down.
    pub fn close_all(&self) -> Vec<Raft> {
        std::mem::take(&mut *self.inner.groups.write())
            .into_values()
            .map(|replica| replica.raft)
            .collect()
    }

    /// Whether the dispatcher handles this kind of request.
    pub fn handles(kind: u8) -> bool {
        (kinds::APPEND..=kinds::WRITE).contains(&kind)
            || [
                kinds::ENTRIES,
                kinds::TERMS,
                kinds::COMPARE,
                kinds::PULL,
                kinds::MEMBER,
                kinds::CLAIM,
                kinds::ADDRESSES,
            ]
            .contains(&kind)
    }

    /// Passes a message to its group.
    pub fn request(&self, inbound: Inbound) {
        let PeerId::Node(node) = inbound.from else {
            let text = format!("{} is not a node", inbound.from);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        };
        if inbound.kind == kinds::SNAPSHOT_DONE {
            return self.snapshot_done(inbound);
        }
        if inbound.kind == kinds::ADDRESSES {
            let known = self
                .replica(GroupId::CONTROL)
                .map(|replica| replica.transport.connected());
            return respond(inbound, &known.unwrap_or_default());
        }
        if inbound.kind == kinds::CLAIM {
            return self.claim(node, inbound);
        }
        if inbound.kind == kinds::STANDINGS {
            return self
                .inner
                .tasks
                .spawn_until_stop(rejoin::answer(self.clone(), inbound));
        }
        let Some((group, cluster, body)) = split(&inbound.body) else {
            return inbound.refuse(Refusal::new(
                RefusalCode::Invalid,
                "a raft message of less than 12 bytes",
            ));
        };
        if cluster != self.cluster() {
            // Only the winner of an election sends appends. So the other cluster has a leader without the help of this
            // node.
            if inbound.kind == kinds::APPEND && self.inner.cluster.get().is_some() {
                // A claim says more, and must not be overwritten before it is read.
                self.inner.claimed.send_if_modified(|last| {
                    let is_first = last.is_none();
                    last.get_or_insert(Claimant { node, claim: None });
                    is_first
                });
            }
            let text = format!("{} belongs to another cluster", inbound.from);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        }
        if let Err(refusal) = self.fence().check(node, inbound.trace) {
            return inbound.refuse(refusal);
        }
        if inbound.kind == kinds::ENTRIES {
            let storage = self.inner.storage.clone();
            return self.inner.tasks.spawn_until_stop(async move {
                match rejoin::lacking::answer(&storage, group, &body) {
                    Ok(bytes) => inbound.respond(bytes.into()),
                    Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
                }
            });
        }
        if inbound.kind == kinds::TERMS {
            let ids = self.inner.storage.purged_terms(group).into_iter();
            let ids: Vec<_> = ids.map(|id| (term_of(&id), id.index)).collect();
            return respond(inbound, &ids);
        }
        self.inner.heard.note(node);
        let Some(replica) = self.replica(group) else {
            let text = format!("this node has no replica of {group}");
            return inbound.refuse(Refusal::new(RefusalCode::Stopping, text));
        };
        let gate = self.doubts().gate(group.0);
        let dispatcher = self.clone();
        self.inner.tasks.spawn_until_stop(async move {
            let (raft, stored) = (&replica.raft, (&dispatcher.inner.storage, group));
            let answer = match inbound.kind {
                kinds::APPEND if gate.follows() => {
                    answer(&body, |rpc| append(&replica, stored, cluster, rpc)).await
                }
                kinds::COMPARE => returning::answer(&replica, stored, &body).map_err(|e| e.to_string()),
                kinds::VOTE | kinds::PRE_VOTE => {
                    let is_real = inbound.kind == kinds::VOTE;
                    answer(&body, |rpc| vote(&replica, gate, rpc, is_real)).await
                }
                kinds::TRANSFER => answer(&body, |rpc| transfer(raft, gate, rpc)).await,
                kinds::WRITE => any_leader::answer(&replica, body).await,
                kinds::PULL => rebuild::answer(&dispatcher, &replica, group, node, &body).await,
                kinds::MEMBER => retire::answer(&replica, node).await,
                _ => Err(IN_DOUBT.to_owned()),
            };
            // A later process of the sender may have got a report meanwhile, which lacks this vote or these entries.
            if let Err(refusal) = dispatcher.fence().check(node, inbound.trace) {
                return inbound.refuse(refusal);
            }
            match answer {
                Ok(bytes) => inbound.respond(bytes.into()),
                Err(text) => inbound.refuse(Refusal::new(RefusalCode::Invalid, text)),
            }
        });
    }

    /// Receives a snapshot and installs it.
    pub fn stream(&self, inbound: InboundStream) {
        let header = match SnapshotHeader::decode(&inbound.header) {
            Ok(header) => header,
            Err(error) => {
                return tracing::warn!(from = %inbound.from, %error, "a snapshot with an unreadable header");
            }
        };
        let dispatcher = self.clone();
        if let Some(arrived) = self.inner.pulls.take(header.token) {
            return self.inner.tasks.spawn_until_stop(async move {
                let (group, meta) = (GroupId(header.group), header.meta);
                let data = dispatcher.store(group, &meta, inbound.stream).await;
                // An error means that the task that has asked for the snapshot has ended.
                drop(arrived.send(data.map(|data| (meta, data))));
            });
        }
        self.inner.tasks.spawn_until_stop(async move {
            let token = header.token;
            let group = GroupId(header.group);
            let from = inbound.from.to_string();
            let arrival = dispatcher.arrival(token);
            arrival.send_replace(Arrival::Begun);
            let outcome = dispatcher.receive(header, inbound).await;
            match &outcome {
                Ok(_) => tracing::info!(%group, from, "snapshot installed"),
                Err(error) => tracing::warn!(%group, from, error, "snapshot not installed"),
            }
            arrival.send_replace(Arrival::Ended(outcome));
            tokio::time::sleep(OUTCOME_KEPT).await;
            dispatcher.inner.snapshots.lock().remove(&token);
        });
    }

    async fn receive(&self, header: SnapshotHeader, inbound: InboundStream) -> Result<Vote, String> {
        let group = GroupId(header.group);
        let replica = self.inner.groups.read().get(&header.group).cloned();
        let Replica { raft, transport, .. } =
            replica.ok_or_else(|| format!("this node has no replica of {group}"))?;
        if !self.doubts().gate(header.group).follows() {
            return Err(IN_DOUBT.to_owned());
        }
        let mut named = Vec::from_iter(header.meta.last_log_id);
        if self.inner.storage.has_state(group) {
            named.extend(self.terms_of_leader(&transport, group, header.vote).await?);
        }
        let checked = self.inner.storage.check_leader(group, header.vote, named);
        checked.map_err(|e| e.to_string())?;
        let snapshot = self.store(group, &header.meta, inbound.stream).await?;
        let snapshot = Snapshot {
            meta: header.meta,
            snapshot,
        };
        let response = raft
            .install_full_snapshot(header.vote, snapshot)
            .await
            .map_err(|e| e.to_string())?;
        Ok(response.vote)
    }

    /// The entries with which the terms in a leader's snapshot began. Its last entry alone cannot show that it continues what is here.
    async fn terms_of_leader(
        &self,
        transport: &Transport,
        group: GroupId,
        leader: Vote,
    ) -> Result<Vec<LogId>, String> {
        let (node, body) = (
            NodeId(leader.leader_id.voted_for),
            frame(group, self.cluster(), &[]),
        );
        let asked = transport.call(node, Class::Control, kinds::TERMS, body, rebuild::ANSWER_MAX);
        let answer = asked.await.map_err(|e| e.to_string())?;
        let ids: Vec<(u64, u64)> = codec::decode(&answer).map_err(|e| e.to_string())?;
        Ok(ids.into_iter().map(|(term, index)| log_id(term, index)).collect())
    }

    /// Receives the content of a snapshot into a file.
    async fn store(
        &self,
        group: GroupId,
        meta: &SnapshotMeta,
        mut stream: InStream,
    ) -> Result<SnapshotData, String> {
        let mut sink =
            SnapshotSink::begin(&self.inner.storage, group, meta.clone()).map_err(|e| e.to_string())?;
        while let Some(bytes) = stream.read().await.map_err(|e| e.to_string())? {
            let received = bytes.len();
            let taken = if planted!("snapshot-by-packet") {
                sink.write_chunk(bytes)
            } else {
                sink.write(&bytes)
            };
            taken.map_err(|e| e.to_string())?;
            self.inner.pace.received(received).await;
        }
        sink.finish().map_err(|e| e.to_string())
    }

    fn arrival(&self, token: u128) -> watch::Sender<Arrival> {
        self.inner
            .snapshots
            .lock()
            .entry(token)
            .or_insert_with(|| watch::channel(Arrival::Awaited).0)
            .clone()
    }

    /// Answers a sender that asks for the outcome of its snapshot.
    fn snapshot_done(&self, inbound: Inbound) {
        let Ok(token) = codec::decode_serde::<u128>(&inbound.body) else {
            return inbound.refuse(Refusal::new(
                RefusalCode::Invalid,
                "a snapshot token that cannot be read",
            ));
        };
        let dispatcher = self.clone();
        self.inner.tasks.spawn_until_stop(async move {
            // A sender whose request has timed out meanwhile has asked again.
            let outcome = dispatcher.ended(token).await;
            dispatcher.inner.snapshots.lock().remove(&token);
            let encoded = outcome.and_then(|vote| messages::encode(&vote).map_err(|e| e.to_string()));
            match encoded {
                Ok(bytes) => inbound.respond(Bytes::from(bytes)),
                Err(text) => inbound.refuse(Refusal::new(RefusalCode::Invalid, text)),
            }
        });
    }

    /// Waits for the outcome of a snapshot. If the stream does not arrive in time, it is lost, for example because this
    /// node restarted after the sender had sent it. Waiting longer would only delay the sender's next attempt.
    async fn ended(&self, token: u128) -> Result<Vote, String> {
        let mut arrival = self.arrival(token).subscribe();
        if !planted!("snapshot-awaited") {
            let begun = arrival.wait_for(|a| !matches!(a, Arrival::Awaited));
            if tokio::time::timeout(OVERTAKEN_MAX, begun).await.is_err() {
                return Err("the snapshot has not arrived: send it again".into());
            }
        }
        let ended = arrival.wait_for(|a| matches!(a, Arrival::Ended(_))).await;
        match ended.as_deref() {
            Ok(Arrival::Ended(outcome)) => outcome.clone(),
            _ => Err("the node is stopping".into()),
        }
    }
}

/// Appends entries of the leader. While the log is full, accepts only heartbeats.
async fn append(
    replica: &Replica,
    (storage, group): (&Storage, GroupId),
    cluster: u64,
    rpc: Append,
) -> Result<Appended, String> {
    let Replica { raft, unheard, .. } = replica;
    let has_writes = || {
        rpc.entries
            .iter()
            .any(|entry| matches!(entry.payload, EntryPayload::Normal(_)))
    };
    if storage.condition().space() == Space::Exhausted && group != GroupId::CONTROL && has_writes() {
        fp!("append.disk_full");
        return Err("the disk of this replica is full".to_owned());
    }
    if !rpc.entries.is_empty() && storage.awaits_purge(group) {
        fp!("append.log_full");
        return Err("the log of this replica is full until its next checkpoint".to_owned());
    }
    if !Verification::has_room(storage, group) && has_writes() {
        return Err("this replica takes no more writes until it has verified its store".to_owned());
    }
    let compared = returning::compare(replica, (storage, group), cluster, rpc.vote).await;
    compared.map_err(|e| e.to_string())?;
    let named = rpc
        .prev_log_id
        .into_iter()
        .chain(rpc.entries.iter().map(|entry| entry.log_id));
    storage
        .check_leader(group, rpc.vote, named)
        .map_err(|e| e.to_string())?;
    // A new leader may not know yet how much is committed.
    let committed = rpc
        .leader_commit
        .filter(|id| id.leader_id.term == rpc.vote.leader_id.term);
    let last = last_of(&rpc);
    let result = raft.append_entries(rpc).await.map_err(|e| e.to_string())?;
    if let Ok(Some(id)) = result {
        debug_assert!(
            storage.is_durable(group, id),
            "group {group} confirms entry {id}, which is not on its disk"
        );
    }
    let appended = match result {
        Ok(synced) if synced == last => Appended::All,
        Ok(synced) => Appended::UpTo(synced),
        Err(AppendError::Conflict { .. }) => Appended::Conflict,
        Err(AppendError::HigherVote(vote)) => return Ok(Appended::HigherVote(vote)),
    };
    unheard.heard();
    if let (Some(committed), Appended::All) = (committed, &appended) {
        unheard.progress().note(committed.index, last.map(|id| id.index));
    }
    Ok(appended)
}

/// Answers a candidate that requests a vote, or asks whether it would get one (pre-vote).
async fn vote(replica: &Replica, gate: Gate, rpc: Candidacy, is_real: bool) -> Result<VoteResponse, String> {
    let raft = &replica.raft;
    // This vote may be out of date. openraft compares it with the present one.
    let rpc = rpc.for_voter(raft.server_metrics().borrow_watched().vote);
    if !gate.votes_for(rpc.last_log_id) {
        return Err(IN_DOUBT.to_owned());
    }
    if is_real {
        return raft.vote(rpc).await.map_err(|e| e.to_string());
    }
    let (candidate, last) = (NodeId(rpc.vote.leader_id.voted_for), rpc.last_log_id);
    let answer = raft.pre_vote(rpc).await.map_err(|e| e.to_string())?;
    if answer.last_log_id > last && gate == Gate::Open {
        stand_in_for(replica, candidate).await;
    }
    Ok(answer)
}

/// Handles the leader's request to transfer the leadership, to this replica or to another one.
async fn transfer(raft: &Raft, gate: Gate, rpc: TransferRequest) -> Result<TransferResponse, String> {
    // openraft waits for this entry before it stands for election.
    if !gate.votes_for(rpc.last_log_id().copied()) {
        return Err(IN_DOUBT.to_owned());
    }
    raft.handle_transfer_leader(rpc).await.map_err(|e| e.to_string())
}

async fn answer<Rpc, Answer, Error, F>(body: &[u8], call: impl FnOnce(Rpc) -> F) -> Result<Vec<u8>, String>
where
    Rpc: Message,
    Answer: Message,
    Error: std::fmt::Display,
    F: Future<Output = Result<Answer, Error>>,
{
    let rpc = messages::decode(body).map_err(|e| e.to_string())?;
    let answer = call(rpc).await.map_err(|e| e.to_string())?;
    messages::encode(&answer).map_err(|e| e.to_string())
}
