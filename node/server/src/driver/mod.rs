//! One shard on one node: its Raft group, the task that runs its actors while this node owns it, and the handle through
//! which the other parts of the node reach it.
//!
//! Invariant (G2): actors run only on the replica that leads the group, has applied an entry of its own term, and
//! fences every proposal with that term.
//! Not here: what the owner does with its actors (`clinch-shard`), which shards exist (`control`).

mod batch_delay;
mod calls;
mod copy_times;
pub(crate) mod load;
mod owners;
pub(crate) mod sizes;
mod suspension;
mod task;
mod waking;

use std::sync::Arc;

use clinch_raft::{respond, respond_to};
use clinch_shard::overview::{CannotWake, HotActor, ShardReport};
use clinch_shard::{Changes, CopyPart, DiscardStep, RemoteCaller, ReplyTo, SwitchStep};
use clinch_storage::GroupId;
use clinch_transport::{Inbound, Responder};
use clinch_types::{
    CallError, CallRequest, CallResponse, Epoch, ListRequest, NodeId, ShardId, Target, ViewReply, wire,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

pub(crate) use calls::NodeCalls;
pub(crate) use copy_times::{CopyTimes, Pair};
pub(crate) use owners::Owners;
pub(crate) use suspension::Suspensions;
pub(crate) use task::{GiveAway, Occasion, Pause, ShardContext, ShardEnds, ShardTask};

/// The Raft group of a shard.
pub(crate) fn group_of(shard: ShardId) -> GroupId {
    GroupId::shard(shard)
}

/// A call that arrived over the network.
pub(crate) struct RemoteCall(pub(crate) Responder);

impl RemoteCaller for RemoteCall {
    fn answer(self: Box<Self>, response: CallResponse) {
        respond_to(self.0, &wire::pack_response(response));
    }

    fn is_gone(&self) -> bool {
        self.0.is_caller_gone()
    }
}

/// The messages of the other parts of the node to the task of a shard.
pub(crate) enum ShardMsg {
    /// A call to one of the shard's actors.
    Call {
        request: Box<CallRequest>,
        deadline: Instant,
        reply: ReplyTo,
    },
    /// List the shard's actors.
    List { request: ListRequest, reply: ListTo },
    /// Report for the overview. `reply` is dropped unless this node owns the shard.
    Report { reply: oneshot::Sender<ShardReport> },
    /// As `Report`, for the actors that cannot wake.
    CannotWake {
        paused: bool,
        reply: oneshot::Sender<CannotWake>,
    },
    /// The actors that have taken most time on this node.
    Busiest { reply: oneshot::Sender<Vec<HotActor>> },
    /// Transfer the leadership to the node `to`, without failing a call. The sender repeats it until that has happened.
    HandOff { to: NodeId, why: Occasion },
    /// The node is about to stop: hold slow calls back. `is_over` says whether the running ones have had their time.
    WindDown { is_over: oneshot::Sender<bool> },
    /// An operator lets a planned change cut off the turns that it waits for.
    Interrupt,
    /// Record from now on what the owner writes, for a copy of its store.
    Copy { begun: oneshot::Sender<Arc<Changes>> },
    /// Give slots to another shard.
    GiveAway(Box<GiveAway>),
    /// Propose nothing for a moment, for the cut of a backup.
    Pause(Pause),
    /// End the pause with this id. `held` gets the term of the owner if it has paused all the time.
    Continue { id: u128, held: oneshot::Sender<Epoch> },
    /// Store the next patched records whole, for a backup. `done` is dropped if that is not possible now.
    Unpatch {
        from: Vec<u8>,
        may_wait: bool,
        done: Stored,
    },
    /// The wait is over: the new shard of a split has its slots, a restore is complete, or older data are raised.
    MayServe,
    /// Store the next records of a copy of another region. `done` is dropped if that is not possible now.
    StoreCopy { part: Box<CopyPart>, done: Stored },
    /// Delete the next records of a namespace that another region has taken over. `done` is dropped if that is not possible now.
    Discard { step: Box<DiscardStep>, done: Stored },
    /// Take a step of a switch between regions. `done` is dropped if that is not possible now.
    Switch { step: Box<SwitchStep>, done: Stored },
    /// Whether a call or a batch of the owner is unfinished.
    #[cfg(feature = "simulate")]
    HasWork { reply: oneshot::Sender<bool> },
    /// The node is about to stop: put those actors to sleep that have work to do before.
    Rest { done: oneshot::Sender<()> },
}

impl ShardMsg {
    /// The actor of a call.
    fn target(&self) -> Option<&Target> {
        match self {
            Self::Call { request, .. } => Some(&request.target),
            _ => None,
        }
    }
}

/// Gets an answer when a change of the records of a copy, or of a lost region, is committed.
pub(crate) type Stored = oneshot::Sender<Result<Box<dyn std::any::Any + Send>, clinch_actor::Error>>;

/// The receiver of a listing.
pub(crate) enum ListTo {
    Remote(Inbound),
    Local(oneshot::Sender<Result<ViewReply, CallError>>),
}

impl ListTo {
    pub(crate) fn send(self, result: Result<ViewReply, CallError>) {
        match self {
            Self::Remote(inbound) => respond(inbound, &result),
            Self::Local(sender) => drop(sender.send(result)),
        }
    }
}

/// A handle of a shard on this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ShardHandle {
    pub(crate) id: ShardId,
    pub(crate) tx: mpsc::Sender<ShardMsg>,
}

impl ShardHandle {
    /// Passes a call to the shard. If the shard's queue is full, the caller gets `Overloaded` at once.
    pub(crate) fn call(&self, request: Box<CallRequest>, deadline: Instant, reply: ReplyTo) {
        if let Err(error) = self.tx.try_send(ShardMsg::Call {
            request,
            deadline,
            reply,
        }) {
            let (error, message) = match error {
                mpsc::error::TrySendError::Full(message) => (self.overloaded(), message),
                mpsc::error::TrySendError::Closed(message) => (self.stopping(), message),
            };
            if let ShardMsg::Call { reply, .. } = message {
                reply.send(Err(error));
            }
        }
    }

    /// Passes a request for a listing to the shard.
    pub(crate) fn list(&self, request: ListRequest, reply: ListTo) {
        if let Err(error) = self.tx.try_send(ShardMsg::List { request, reply }) {
            let (error, message) = match error {
                mpsc::error::TrySendError::Full(message) => (self.overloaded(), message),
                mpsc::error::TrySendError::Closed(message) => (self.stopping(), message),
            };
            if let ShardMsg::List { reply, .. } = message {
                reply.send(Err(error));
            }
        }
    }

    /// Sends a message that is no call. Waits for room in the queue.
    ///
    /// # Errors
    /// When the replica is closed.
    pub(crate) async fn send(&self, message: ShardMsg) -> anyhow::Result<()> {
        let sent = self.tx.send(message).await;
        sent.map_err(|_| anyhow::anyhow!("the replica is closed"))
    }

    /// Puts those actors to sleep that have work to do before the node stops. Returns when their state is durable, or
    /// at once if this node does not own the shard.
    pub(crate) async fn rest(&self) {
        let (done, rested) = oneshot::channel();
        if self.tx.send(ShardMsg::Rest { done }).await.is_ok() {
            // An error means that this node has no actors of the shard to put to sleep.
            let _rested = rested.await;
        }
    }

    /// Holds slow calls back, for a stop. Returns whether running ones still need time.
    pub(crate) async fn winds_down(&self) -> bool {
        let (is_over, answer) = oneshot::channel();
        self.tx.send(ShardMsg::WindDown { is_over }).await.is_ok() && answer.await == Ok(false)
    }

    fn overloaded(&self) -> CallError {
        CallError::Overloaded {
            what: format!("the queue of shard {}", self.id),
            limit: self.tx.max_capacity() as u64,
        }
    }

    fn stopping(&self) -> CallError {
        CallError::Unavailable {
            shard: self.id,
            reason: "this node is stopping".into(),
        }
    }
}
