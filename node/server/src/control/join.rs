//! How a node joins a cluster: it sends a request to any member, which forwards it to the control leader.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_membership::{ClusterState, Command, NodeRecord, Rejected};
use clinch_transport::{Class, Inbound, PeerId, Refusal, RefusalCode, Transport, TransportError};
use clinch_types::codec::{self, CodecError};
use clinch_types::{ClusterId, Incarnation};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Barred, Control, ControlError};
use crate::telemetry::start_stage::note_stage;
use clinch_raft::{Fence, kinds};

/// The request of a node to join the cluster, or to return after a restart.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct JoinRequest {
    /// The cluster that the node's data belong to. `None` if it has no data.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) record: NodeRecord,
}

/// The response to a node that is admitted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct JoinReply {
    pub(crate) state: ClusterState,
}

/// The response as bytes: the format byte of the cluster state, 0, and the state; or, for a refusal, a `Result` with the error.
fn encode_reply(reply: &Result<JoinReply, ControlError>) -> Result<Vec<u8>, CodecError> {
    match reply {
        Ok(reply) => {
            let mut bytes = reply.state.encode()?;
            bytes.insert(1, 0);
            Ok(bytes)
        }
        Err(error) => codec::encode(&Err::<(), _>(error)),
    }
}

fn decode_reply(bytes: &[u8]) -> Result<Result<JoinReply, ControlError>, CodecError> {
    match bytes {
        [format, 0, state @ ..] => {
            let state = ClusterState::decode(&[&[*format][..], state].concat())?;
            Ok(Ok(JoinReply { state }))
        }
        _ => match codec::decode::<Result<(), ControlError>>(bytes)? {
            Err(error) => Ok(Err(error)),
            Ok(()) => Err(CodecError::Empty),
        },
    }
}

/// Timeout of one request: the member may have to wait for an election.
const ATTEMPT: Duration = Duration::from_secs(5);

/// After one seed has refused the node, the others have this time to admit it: enough for a restart and an election.
pub(crate) const OTHERS_MAX: Duration = Duration::from_secs(15);

impl Control {
    pub(super) async fn serve_join(&self, inbound: Inbound) {
        let request: JoinRequest = match codec::decode(&inbound.body) {
            Ok(request) => request,
            Err(error) => return inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
        };
        // Members may forward requests of other nodes. Every other node may only send its own request.
        let from_member = match (&inbound.from, self.state()) {
            (PeerId::Node(node), Some(state)) => state.nodes.contains_key(node) && !state.is_barred(*node),
            _ => false,
        };
        if inbound.from != PeerId::Node(request.record.id) && !from_member {
            let text = format!("{} may not speak for node {}", inbound.from, request.record.id);
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        }
        if let (Some(cluster), Some(state)) = (request.cluster, self.state())
            && cluster != state.cluster
        {
            // This refusal is not final for the node: its own cluster may still admit it.
            let (node, ours) = (request.record.id, state.cluster);
            let text = format!(
                "the data directory of node {node} belongs to cluster {cluster}, this is cluster {ours}"
            );
            return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
        }
        let known = self
            .state()
            .and_then(|state| Some(state.nodes.get(&request.record.id)?.incarnation));
        // A process with an empty data directory, or of an earlier start, may have the id of a node that runs elsewhere.
        let is_latest =
            known.is_none_or(|known| request.cluster.is_some() && request.record.incarnation >= known);
        if inbound.from == PeerId::Node(request.record.id) && is_latest {
            // Also without a leader: when all nodes return with new addresses, they must find each other before they
            // can elect a leader, which then records the addresses.
            let address = request.record.address.clone();
            self.inner.transport.set_route(inbound.from.clone(), address);
        }
        match encode_reply(&self.admit(request, &inbound.body).await) {
            Ok(bytes) => inbound.respond(bytes.into()),
            Err(error) => inbound.refuse(Refusal::new(RefusalCode::ReplyTooLarge, error.to_string())),
        }
    }

    async fn admit(&self, request: JoinRequest, body: &Bytes) -> Result<JoinReply, ControlError> {
        if self.state().is_none() {
            let reason = "this node is not part of a cluster yet";
            return Err(ControlError::Unavailable(reason.into()));
        }
        // A removal is final, so no leader is needed to tell of it.
        let node = request.record.id;
        let known = self.state().and_then(|state| Some(state.nodes.get(&node)?.state));
        if self.state().is_some_and(|state| state.is_barred(node)) {
            let state = known
                .filter(|state| state.is_gone())
                .unwrap_or(clinch_membership::NodeState::Replaced);
            return Err(ControlError::Rejected(Rejected::Gone { node, state }.to_string()));
        }
        match self.leader() {
            Some(leader) if leader == self.inner.node => {
                let question = self
                    .state()
                    .and_then(|state| state.disk_question(&request.record));
                if let Some(question) = question {
                    // The node goes on asking until an operator has decided.
                    return Err(ControlError::Unavailable(question));
                }
                if let Some(state) = self.state() {
                    self.check_newcomer(&state, &request.record).await?;
                }
                self.judge(Command::Join {
                    record: request.record,
                })
                .await?;
                // A node with an empty disk relies on this state to know every group that it was part of.
                self.refresh();
                let state = self
                    .state()
                    .ok_or_else(|| ControlError::Unavailable("no cluster state".into()))?;
                Ok(JoinReply {
                    state: (*state).clone(),
                })
            }
            Some(leader) => {
                let answer = self
                    .forward(leader, kinds::JOIN, body.clone())
                    .await
                    .map_err(|error| ControlError::Unavailable(error.to_string()))?;
                decode_reply(&answer).map_err(|e| ControlError::Unavailable(e.to_string()))?
            }
            None => Err(ControlError::Unavailable("no leader is known".into())),
        }
    }
}

/// Ends this node when the cluster has removed it, or has given up its disk.
pub(crate) async fn end_if_removed(
    control: Control,
    storage_id: u128,
    incarnation: Incarnation,
    refused: watch::Sender<Option<String>>,
) {
    let node = control.inner.node;
    let mut states = control.watch();
    let reason = |state: &ClusterState| {
        let record = state.nodes.get(&node)?;
        if state.is_barred(node) {
            return Some((
                Barred::Removed,
                "was removed from the cluster. Its data directory is not needed any more",
            ));
        }
        // A node with a new disk first receives older states, which name the old disk and an earlier start.
        let is_replaced = record.storage_id != storage_id && record.incarnation >= incarnation;
        is_replaced.then_some((Barred::Refused, "takes part with another disk from now on, or has lost `node.meta`. Keep this data directory until `clinch verify` passes"))
    };
    loop {
        let found = states.borrow_and_update().as_deref().and_then(reason);
        if let Some((barred, reason)) = found {
            control.bar(barred);
            refused.send_replace(Some(format!("node {node} {reason}")));
            return;
        }
        if states.changed().await.is_err() {
            return;
        }
    }
}

/// Ends this node if the node at this address is of its cluster, and has removed it. Nodes that were removed together may still be a
/// majority of what they take for the cluster, and would never learn of it otherwise.
pub(crate) async fn confirm_removal(
    (control, fence): (&Control, &Fence),
    address: &str,
    request: &JoinRequest,
    refused: &watch::Sender<Option<String>>,
) -> anyhow::Result<()> {
    let body = codec::encode(request)?.into();
    let (_, answer) = control
        .inner
        .transport
        .call_addr(address, Class::Control, kinds::JOIN, body, ATTEMPT)
        .await?;
    if let Err(ControlError::Rejected(reason)) = decode_reply(&answer)?
        && Barred::by_rejection(request.record.id, &reason) == Barred::Removed
    {
        fence.close();
        control.bar(Barred::Removed);
        let text = format!(
            "node {} was removed from the cluster, so {address} does not admit this node: {reason}",
            request.record.id
        );
        refused.send_modify(|known| *known = known.take().or(Some(text)));
    }
    Ok(())
}

/// Which refusals end a search for a seed that admits the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndsBy {
    /// All: a node that starts may have the addresses of a wrong cluster.
    AnyRefusal,
    /// Only those of its own cluster. Another cluster may have got the addresses of the others, but cannot end a node that runs.
    OwnCluster,
}

/// The refusals of one round of requests.
#[derive(Debug, Default)]
struct Refusals {
    own: Vec<String>,
    /// Those of nodes that belong to another cluster.
    foreign: Vec<String>,
}

impl Refusals {
    /// Those that count for the node.
    fn counted(mut self, by: EndsBy) -> Vec<String> {
        if by == EndsBy::AnyRefusal {
            self.own.append(&mut self.foreign);
        }
        self.own
    }
}

/// Sends the request to the seeds in turn until one admits the node. Logs the reason of each delay. Has no timeout of
/// its own.
///
/// # Errors
/// When all seeds refuse the node, or when some refuse it and the others do not admit it within `others_max`. That
/// time begins again while a seed has no leader and the refusing seeds belong to another cluster.
pub(crate) async fn join_by_seeds(
    transport: &Transport,
    seeds: &[String],
    request: &JoinRequest,
    others_max: Duration,
    by: EndsBy,
) -> anyhow::Result<JoinReply> {
    let body = Bytes::from(codec::encode(request)?);
    let mut pause = Duration::from_millis(50);
    let mut logged = BTreeMap::new();
    let mut first_refused = None;
    note_stage(format!("it asks {} to admit it", seeds.join(", ")));
    loop {
        let (mut refusals, mut undecided) = (Refusals::default(), false);
        let mut barred = Barred::Refused;
        let seeds = transport.each_address(seeds).await;
        for seed in &seeds {
            let problem = match transport
                .call_addr(seed, Class::Control, kinds::JOIN, body.clone(), ATTEMPT)
                .await
            {
                Ok((from, answer)) => {
                    // The address of this seed may be new: see `serve_join`.
                    transport.set_route(from, seed.clone());
                    match decode_reply(&answer)? {
                        Ok(reply) => return Ok(reply),
                        Err(ControlError::Rejected(reason)) => {
                            barred = barred.max(Barred::by_rejection(request.record.id, &reason));
                            refusals.own.push(format!(
                                "the cluster at {seed} does not admit this node: {reason}"
                            ));
                            continue;
                        }
                        Err(
                            ControlError::Unavailable(reason)
                            | ControlError::PerhapsDone(reason)
                            | ControlError::NotSent(reason)
                            | ControlError::Waits(reason),
                        ) => {
                            undecided = true;
                            reason
                        }
                    }
                }
                Err(TransportError::Refused {
                    code: RefusalCode::Forbidden,
                    message,
                    ..
                }) => {
                    let reason = format!("{seed} does not know this node: {message}");
                    refusals.foreign.push(reason);
                    message
                }
                Err(error) => error.to_string(),
            };
            if logged.get(seed) != Some(&problem) {
                crate::warn!(
                    seed,
                    problem,
                    "the cluster has not admitted this node yet; retrying"
                );
                logged.insert(seed.clone(), problem);
            }
            let problems = logged.iter().map(|(seed, problem)| format!("{seed}: {problem}"));
            let problems = problems.collect::<Vec<_>>().join("; ");
            note_stage(format!("it waits until the cluster admits it ({problems})"));
        }
        // The addresses of a name change.
        logged.retain(|seed, _| seeds.contains(seed));
        if undecided && refusals.own.is_empty() {
            first_refused = None;
        }
        let refused = refusals.counted(by);
        if !refused.is_empty() {
            let since = *first_refused.get_or_insert_with(Instant::now);
            if refused.len() == seeds.len() || since.elapsed() > others_max {
                return Err(barred.because(refused.join("; ")));
            }
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(1));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use clinch_membership::NodeState;
    use clinch_transport::{ClusterCa, Handler, InboundStream, RefuseAll, TransportConfig, UdpSockets};
    use clinch_types::{Clock as _, NodeId};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::SystemClock;

    /// A node of another cluster. Reports each request that it refuses.
    struct Stranger(mpsc::UnboundedSender<()>);

    impl Handler for Stranger {
        fn stream(&self, _inbound: InboundStream) {}

        fn request(&self, inbound: Inbound) {
            inbound.refuse(Refusal::new(RefusalCode::Forbidden, "this is another cluster"));
            // An error means that the test does not count any more.
            let _ended = self.0.send(());
        }
    }

    fn start(ca: &ClusterCa, node: u64, handler: Arc<dyn Handler>) -> Transport {
        Transport::start(
            TransportConfig::default(),
            ca.issue_node(NodeId(node), &[]).unwrap(),
            Arc::new(UdpSockets::default()),
            Some("127.0.0.1:0".parse().unwrap()),
            handler,
            TaskTracker::new(),
            CancellationToken::new(),
        )
        .unwrap()
    }

    #[tokio::test]
    async fn another_cluster_ends_a_node_that_starts_but_not_one_that_runs() {
        let now = SystemClock.wall();
        let ca = ClusterCa::generate("test", now).unwrap();
        let (refusals, mut refused) = mpsc::unbounded_channel();
        let stranger = start(&ca, 12, Arc::new(Stranger(refusals)));
        let here = start(&ca, 1, Arc::new(RefuseAll));
        let seeds = [stranger.local_addr().unwrap().to_string()];
        let request = JoinRequest {
            cluster: Some(ClusterId(1)),
            record: NodeRecord {
                id: NodeId(1),
                storage_id: 1,
                incarnation: Incarnation(1),
                address: here.local_addr().unwrap().to_string(),
                gateway: None,
                zone: String::new(),
                region: Default::default(),
                code_version: 1,
                capacity: 1,
                state: NodeState::Up,
                actor_types: Vec::new(),
                reads: Default::default(),
            },
        };
        let search = |by| join_by_seeds(&here, &seeds, &request, Duration::ZERO, by);

        let error = search(EndsBy::AnyRefusal).await.unwrap_err().to_string();
        assert!(error.contains("this is another cluster"), "{error}");
        refused.recv().await.unwrap();

        let three_refusals = async {
            for _ in 0..3 {
                refused.recv().await.unwrap();
            }
        };
        tokio::select! {
            biased;
            ended = search(EndsBy::OwnCluster) => panic!("{ended:?}"),
            () = three_refusals => {}
        }
    }
}
