//! The sending side of Raft between nodes, over the transport.
//!
//! Appends are sent one after the other (openraft's sequential mode). A batch fills up meanwhile, so the cost per entry
//! is half that of a pipelined stream, as measured on a fast network.
//! Not here: the receiving side (`dispatch`).

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use clinch_storage::messages::{self, Appended, Candidacy, Message};
use clinch_storage::raft::{Snapshot, Vote};
use clinch_storage::{GroupId, SnapshotData, Storage, TypeConfig};
use clinch_transport::{Class, OutStream, Transport, TransportError};
use clinch_types::{NodeId, codec, fp, planted};
use futures_util::Stream;
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{BasicNode, RaftNetworkFactory, RaftNetworkV2};

use crate::bandwidth::Pace;
use crate::delayed_commits::commits_aboard;
use crate::kinds;
use crate::log_ends::LogEnds;
use crate::message::{SnapshotHeader, frame, last_of};
use crate::spare_follower::SpareFollower;
use crate::{Fence, GivenUp, Heard};
use clinch_seams::NodeRng;

/// How long one request for the outcome of a snapshot waits. After that the sender asks again, because the receiver writes all of the
/// data to its state store.
const OUTCOME_MAX: Duration = Duration::from_secs(120);

/// Timeout of an append. openraft would use one heartbeat interval, which is too short for a follower with a busy disk:
/// the answer would come too late, and the leader would send the same entries again.
const APPEND_MAX: Duration = Duration::from_secs(1);
/// The same for a node in another region. An append that is sent again waits behind its first copy, so on a thin link a short timeout would
/// never let one arrive in time.
const FAR_APPEND_MAX: Duration = Duration::from_secs(30);
/// Timeout for opening a snapshot stream.
const OPEN_MAX: Duration = Duration::from_secs(5);

/// Creates the clients of one group.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) group: GroupId,
    pub(crate) storage: Storage,
    pub(crate) transport: Transport,
    pub(crate) rng: Arc<NodeRng>,
    /// Low half of the cluster id. It separates the groups of two clusters whose nodes have the same ids.
    pub(crate) cluster: u64,
    pub(crate) fence: Arc<Fence>,
    pub(crate) given_up: GivenUp,
    pub(crate) ends: LogEnds,
    pub(crate) pace: Pace,
    /// When each replica has last answered.
    pub(crate) answered: Arc<Heard>,
    /// See [`crate::Group::suspend_appends`].
    pub(crate) is_suspended: Arc<AtomicBool>,
}

/// The client for one other replica of the group.
pub(crate) struct Peer {
    network: Network,
    target: NodeId,
    /// Heartbeats share the class of votes, so that appends never delay them.
    class: Class,
    spare: SpareFollower,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, _node: &BasicNode) -> Peer {
        Peer {
            network: self.clone(),
            target: NodeId(target),
            spare: SpareFollower::default(),
            class: Class::Append,
        }
    }

    async fn new_heartbeat_client(&mut self, target: u64, _node: &BasicNode) -> Peer {
        Peer {
            network: self.clone(),
            target: NodeId(target),
            spare: SpareFollower::default(),
            class: Class::Vote,
        }
    }
}

impl Peer {
    async fn ask<Answer: Message>(
        &self,
        class: Class,
        kind: u8,
        rpc: &impl Message,
        ttl: Duration,
    ) -> Result<Answer, RPCError<TypeConfig>> {
        let message = messages::encode(rpc).map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        let body = frame(self.network.group, self.network.cluster, &message);
        let answer = self
            .network
            .fence
            .call((&self.network.transport, self.target), class, kind, body, ttl)
            .await
            .map_err(failed)?;
        self.network.answered.note(self.target);
        messages::decode(&answer).map_err(|e| RPCError::Network(NetworkError::new(&e)))
    }

    async fn stream_snapshot(&self, vote: Vote, snapshot: Snapshot) -> Result<Vote, String> {
        // A stream has no stamp, and must not replace the data of a process that is fenced.
        if !self.network.answered.within(self.target, Duration::MAX) {
            return Err("the replica has not answered a heartbeat yet".into());
        }
        let token = self.network.rng.u128();
        let header = SnapshotHeader {
            group: self.network.group.0,
            token,
            vote,
            meta: snapshot.meta,
        };
        let transport = &self.network.transport;
        let stream = open_snapshot(transport, self.target, &header).await?;
        write_snapshot(stream, snapshot.snapshot, &self.network.pace).await?;
        let token = Bytes::from(codec::encode_serde(&token).map_err(|e| e.to_string())?);
        loop {
            let asked = transport.call(
                self.target,
                Class::Control,
                kinds::SNAPSHOT_DONE,
                token.clone(),
                OUTCOME_MAX,
            );
            match asked.await {
                // The receiver is there, and still installs.
                Err(TransportError::Deadline { sent: true, .. }) => {}
                Err(_) if planted!("snapshot-awaited") => tokio::time::sleep(OPEN_MAX).await,
                answer => {
                    let answer = answer.map_err(|e| e.to_string())?;
                    return messages::decode(&answer).map_err(|e| e.to_string());
                }
            }
        }
    }
}

/// Opens the stream of a snapshot to a node.
pub(crate) async fn open_snapshot(
    transport: &Transport,
    to: NodeId,
    header: &SnapshotHeader,
) -> Result<OutStream, String> {
    let header = Bytes::from(header.encode().map_err(|e| e.to_string())?);
    let stream = transport.send_stream(to, kinds::SNAPSHOT, header, OPEN_MAX);
    stream.await.map_err(|e| e.to_string())
}

/// Sends the content of a snapshot.
pub(crate) async fn write_snapshot(
    mut stream: OutStream,
    data: SnapshotData,
    pace: &Pace,
) -> Result<(), String> {
    let mut source = data.into_source().map_err(|e| e.to_string())?;
    while let Some(chunk) = source.next_chunk().map_err(|e| e.to_string())? {
        let bytes = chunk.len();
        stream.write(chunk).await.map_err(|e| e.to_string())?;
        pace.sent(bytes).await;
    }
    stream.finish().await.map_err(|e| e.to_string())
}

/// The result of one append of a session.
type AppendOutcome = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Turns an error of the transport into one of openraft, which retries. It retries more slowly if the peer is
/// unreachable.
fn failed(error: TransportError) -> RPCError<TypeConfig> {
    match error {
        TransportError::NotSent { .. } => RPCError::Unreachable(Unreachable::new(&error)),
        _ => RPCError::Network(NetworkError::new(&error)),
    }
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> AppendOutcome {
        if self.network.is_suspended.load(Ordering::Relaxed) {
            let error = std::io::Error::other("this leader sends nothing, so that another one is elected");
            return Err(RPCError::Unreachable(Unreachable::new(&error)));
        }
        let previous = rpc.prev_log_id.map(|id| id.index);
        if previous.is_none() {
            fp!("group.first_append");
        }
        if matches!(self.class, Class::Append)
            && self
                .network
                .given_up
                .refuses(self.network.group, self.target, previous)
        {
            let text = "the log goes on without this replica, which gets a snapshot";
            return Err(RPCError::Network(NetworkError::new(&std::io::Error::other(text))));
        }
        let ttl = match self.class {
            Class::Append if self.network.transport.is_far(self.target) => FAR_APPEND_MAX,
            Class::Append => APPEND_MAX.max(option.soft_ttl()),
            Class::Vote | Class::Action | Class::Control => option.soft_ttl(),
        };
        let sent = tokio::time::Instant::now();
        let answer = self.ask(self.class, kinds::APPEND, &rpc, ttl).await?;
        if let (Appended::All, Some(entry)) = (&answer, rpc.entries.last())
            && self
                .network
                .storage
                .has_committed(self.network.group, entry.log_id)
        {
            self.spare.was_late(&rpc, sent);
        }
        let hint = match self.class {
            Class::Append => self.network.ends.take(rpc.vote.leader_id.term, self.target),
            Class::Vote | Class::Action | Class::Control => None,
        };
        let (previous, last) = (rpc.prev_log_id, last_of(&rpc));
        match (answer, previous) {
            (Appended::All, _) => Ok(Ok(last)),
            (Appended::UpTo(synced), _) if (previous..=last).contains(&synced) => Ok(Ok(synced)),
            (Appended::Conflict, Some(log_id)) => Ok(Err(AppendError::Conflict { log_id, hint })),
            (Appended::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(vote))),
            (Appended::UpTo(_) | Appended::Conflict, _) => {
                let text = format!("the answer {answer:?} does not fit the append");
                Err(RPCError::Network(NetworkError::new(&std::io::Error::other(text))))
            }
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendOutcome>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        // Commits of the control group are never delayed: every node acts on the cluster state as soon as it receives
        // it.
        match self.network.group {
            GroupId::CONTROL => stream_append_sequential(self, input, option),
            _ => {
                let appends = self.spare.clone().pace(commits_aboard(input));
                stream_append_sequential(self, appends, option)
            }
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let (term, ends) = (rpc.vote.leader_id.term, &self.network.ends);
        let answer: VoteResponse<TypeConfig> = self
            .ask(Class::Vote, kinds::VOTE, &Candidacy::from(rpc), option.soft_ttl())
            .await?;
        ends.learn(term, self.target, answer.last_log_id);
        Ok(answer)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask(
            Class::Vote,
            kinds::PRE_VOTE,
            &Candidacy::from(rpc),
            option.soft_ttl(),
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.stream_snapshot(vote, snapshot) => match sent {
                Ok(vote) => Ok(SnapshotResponse::new(vote)),
                Err(text) => Err(StreamingError::Network(NetworkError::new(&std::io::Error::other(text)))),
            },
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask(Class::Vote, kinds::TRANSFER, &rpc, option.soft_ttl())
            .await
    }
}
