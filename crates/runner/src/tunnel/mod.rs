//! A tunnel: one request or WebSocket between a gateway and the node of the actor's runner. Both may be the same node.
//!
//! Invariant: each tunnel ends with exactly one [last](Down::is_last) message to the gateway, or with [`Up::Close`] from it.
//! Nodes of different releases exchange these messages: add cases only at the end.

mod link;
mod repeats;
mod successors;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bincode::{Decode, Encode};
use clinch_types::keyed::CallKey;
use clinch_types::{ActorId, CallError, NodeId};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use tokio::time::Instant;

use self::link::Link;
pub(crate) use self::link::Links;
use crate::protocol::{Close, Frame, Headers, RequestHead, ResponseHead, TunnelId};
use crate::runners::Runners;
use crate::socket::Inbox;
use crate::storage::SocketId;

/// Bytes that a side may send before the other has acknowledged them.
pub const WINDOW: u64 = 1 << 20;
/// Bytes after which a side acknowledges.
pub(crate) const WINDOW_STEP: u64 = 128 << 10;

/// The beginning of a tunnel.
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Open {
    pub(crate) socket: SocketId,
    pub(crate) actor: ActorId,
    /// The last generation, if the actor may be started on this runner.
    pub(crate) last: Option<u32>,
    pub(crate) purpose: Purpose,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) enum Purpose {
    /// Without a body, it follows in chunks after [`Down::Passed`].
    Request(RequestHead, Option<Vec<u8>>),
    WebSocket {
        path: String,
        headers: Headers,
    },
    /// Goes on with the WebSocket of this tunnel, after [`Down::Asleep`].
    Resume,
    /// These three end with [`Down::Done`].
    Start,
    MoveAway,
    Destroy,
    /// An action or a message with an idempotency key, and its body.
    Keyed(Box<CallKey>, RequestHead, Vec<u8>),
    /// Ends with [`Down::Done`].
    Sleep,
}

impl Purpose {
    /// The span of a request.
    pub(crate) fn trace(&self) -> Option<clinch_types::TraceContext> {
        let (Self::Request(head, _) | Self::Keyed(_, head, _)) = self else {
            return None;
        };
        crate::calls::trace_in(&head.headers)
    }
}

/// From the gateway.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Up {
    Open(Box<Open>),
    Chunk {
        body: Vec<u8>,
        is_last: bool,
    },
    /// Bytes of the response's chunks that the client has taken.
    Window(u64),
    /// With its number, from 1.
    Message(u16, Frame),
    Close(Close),
}

/// To the gateway.
#[derive(Debug, Encode, Decode)]
pub(crate) enum Down {
    /// It has had no effect. The gateway looks for the actor again.
    Retry,
    /// Its outcome is unknown. No node sends this: it keeps the numbers of the later variants.
    Interrupted,
    Failed(CallError),
    Done,
    Passed,
    Response(ResponseHead),
    Chunk {
        body: Vec<u8>,
        is_last: bool,
    },
    /// Bytes of the body or of the messages that the runner has taken.
    Window(u64),
    CancelBody,
    Opened {
        hibernates: bool,
    },
    Message(Arc<Frame>),
    /// The runner has the messages up to this number.
    Ack(u16),
    Close(Close),
    /// This generation has ended, and the WebSocket stays open.
    Asleep(u32),
    /// The [`Down::Message`] that came so many before the last one is for these tunnels, too. Only on a link that has asked for it.
    Repeat {
        age: u8,
        to: Vec<successors::Run>,
    },
}

impl Down {
    pub(crate) fn is_last(&self) -> bool {
        match self {
            Self::Retry
            | Self::Interrupted
            | Self::Failed(_)
            | Self::Done
            | Self::Close(_)
            | Self::Asleep(_) => true,
            Self::Response(head) => !head.has_chunks,
            Self::Chunk { is_last, .. } => *is_last,
            Self::Passed
            | Self::Window(_)
            | Self::CancelBody
            | Self::Opened { .. }
            | Self::Message(_)
            | Self::Repeat { .. }
            | Self::Ack(_) => false,
        }
    }

    pub(crate) fn perhaps(reason: impl Into<String>) -> Self {
        Self::Failed(CallError::Perhaps {
            reason: reason.into(),
        })
    }
}

/// A share of the memory for what one runner has sent. Its socket is not read while that is used up.
pub(crate) type Share = Option<Arc<OwnedSemaphorePermit>>;

/// The end of a tunnel at the node of the runner.
#[derive(Clone)]
pub(crate) struct Downlink(Arc<DownlinkInner>);

struct DownlinkInner {
    id: TunnelId,
    /// The node of the gateway.
    gateway: NodeId,
    to: DownTo,
    opened: Instant,
    has_ended: AtomicBool,
}

enum DownTo {
    Local(mpsc::UnboundedSender<Down>),
    Link(mpsc::UnboundedSender<(TunnelId, Down, Share)>),
}

impl Downlink {
    fn new(id: TunnelId, gateway: NodeId, to: DownTo) -> Self {
        let has_ended = AtomicBool::new(false);
        Self(Arc::new(DownlinkInner {
            id,
            gateway,
            to,
            opened: Instant::now(),
            has_ended,
        }))
    }

    /// One whose gateway is gone.
    #[cfg(test)]
    pub(crate) fn unread(id: u64) -> Self {
        Self::new(
            TunnelId(id),
            NodeId(1),
            DownTo::Local(mpsc::unbounded_channel().0),
        )
    }

    pub(crate) fn id(&self) -> TunnelId {
        self.0.id
    }

    pub(crate) fn gateway(&self) -> NodeId {
        self.0.gateway
    }

    /// When it has reached this node.
    pub(crate) fn opened(&self) -> Instant {
        self.0.opened
    }

    pub(crate) fn send(&self, down: Down) {
        self.0.send(down, None);
    }

    pub(crate) fn send_held(&self, down: Down, share: Share) {
        self.0.send(down, share);
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.has_ended.load(Ordering::Acquire)
    }

    /// The gateway has closed the tunnel.
    pub(crate) fn forget(&self) {
        self.0.has_ended.store(true, Ordering::Release);
    }
}

impl DownlinkInner {
    fn send(&self, down: Down, share: Share) {
        if self.has_ended.fetch_or(down.is_last(), Ordering::AcqRel) {
            return;
        }
        // An error means that the gateway is gone.
        match &self.to {
            DownTo::Local(gateway) => drop(gateway.send(down)),
            DownTo::Link(link) => drop(link.send((self.id, down, share))),
        }
    }
}

impl Drop for DownlinkInner {
    fn drop(&mut self) {
        if !*self.has_ended.get_mut() {
            self.send(Down::perhaps("the actor stopped before it answered"), None);
        }
    }
}

/// The end of a tunnel at the gateway. Dropping it closes the tunnel.
pub(crate) struct Tunnel {
    id: TunnelId,
    /// `None` after the end.
    up: Option<UpTo>,
    down: mpsc::UnboundedReceiver<Down>,
}

enum UpTo {
    Local(Inbox),
    Link(Arc<Link>),
}

impl Tunnel {
    /// One that has ended, for an answer that needed none.
    pub(crate) fn ended(id: TunnelId) -> Self {
        Self {
            id,
            up: None,
            down: mpsc::unbounded_channel().1,
        }
    }

    /// # Errors
    /// Why nothing was sent.
    pub(crate) async fn open(
        runners: &Arc<Runners>,
        node: NodeId,
        id: TunnelId,
        open: Open,
    ) -> Result<Self, String> {
        let (sender, down) = mpsc::unbounded_channel();
        let up = if node == runners.node {
            let downlink = Downlink::new(id, node, DownTo::Local(sender));
            runners.sockets.open(open, downlink).map(UpTo::Local)
        } else {
            let link = runners.links.to(runners, node).await?;
            link.open(id, open, sender)?;
            Some(UpTo::Link(link))
        };
        Ok(Self { id, up, down })
    }

    pub(crate) fn send(&mut self, up: Up) {
        let is_last = matches!(up, Up::Close(_));
        match &self.up {
            Some(UpTo::Local(inbox)) => inbox.up(self.id, up),
            Some(UpTo::Link(link)) => link.send(self.id, up),
            None => {}
        }
        if is_last {
            self.up = None;
        }
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Down {
        let down = self.down.recv().await;
        let down = down.unwrap_or_else(|| Down::perhaps("the node of the actor's runner was lost"));
        if down.is_last() {
            self.up = None;
        }
        down
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if self.up.is_some() {
            self.send(client_gone());
        }
    }
}

fn client_gone() -> Up {
    Up::Close(Close::new(1001, "the client is gone"))
}
