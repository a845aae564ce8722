//! A raw WebSocket to an actor, as a program sees it.
//!
//! Invariant: messages reach the actor one by one, in the order they were sent. Messages from the actor arrive in the
//! order of its history, without duplicates, and without gaps until the socket ends.
//! Not here: sockets of browsers (gateway), the actor's side (`context::conn`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_types::{CallOp, ConnId, ConnKind};
use tokio::sync::{mpsc, oneshot, watch};

use super::connection::Shared;
use crate::{ConnStatus, Error, Frame, RawHandle};

/// Maximum unread messages. At this limit the socket stops polling until they are read. It is low because each message
/// may have 1 MiB.
const UNREAD_MAX: usize = 8;

/// An open raw WebSocket to an actor. The actor's `on_websocket` and `on_message` treat it like a socket of a gateway.
/// Dropping it closes the socket. It survives a change of the actor's owner.
pub struct RawSocket {
    shared: Arc<Shared>,
    received: mpsc::Receiver<Frame>,
    /// Serializes messages: calls may overtake each other.
    sending: Arc<tokio::sync::Mutex<()>>,
    _open: oneshot::Sender<()>,
}

impl RawHandle {
    /// Opens a raw WebSocket. The actor sees the path `/websocket/` followed by `path`, including a query, as through a
    /// gateway. The handle's parameters are passed to the connection hooks.
    ///
    /// # Errors
    /// The error of a connection hook, or any error of a call; `actor.not_supported` over a transport without
    /// connections (HTTP).
    pub async fn websocket(&self, path: &str) -> Result<RawSocket, Error> {
        let path = format!("/websocket/{}", path.strip_prefix('/').unwrap_or(path));
        let (messages, received) = mpsc::channel(UNREAD_MAX);
        let (shared, open) = Shared::open(self, ConnKind::Raw, path, Some(messages)).await?;
        Ok(RawSocket {
            shared,
            received,
            sending: Arc::default(),
            _open: open,
        })
    }
}

impl RawSocket {
    /// The connection id, the same as the actor's `conn.id()`.
    pub fn id(&self) -> ConnId {
        self.shared.conn
    }

    /// Sends a message. Returns when the actor's turn for the message has committed. If the future is dropped earlier,
    /// the message may or may not be sent; the order of messages holds in either case.
    ///
    /// # Errors
    /// The error of `on_message`: then its turn has no effect, and the socket stays open. `actor.invalid_request` above
    /// 1 MiB. Any error of a call.
    pub async fn send(&self, message: impl Into<Frame>) -> Result<(), Error> {
        let (text, data) = match message.into() {
            Frame::Text(text) => (true, text.into_bytes()),
            Frame::Binary(data) => (false, data.into()),
        };
        let conn = self.shared.conn;
        let alone = self.sending.clone().lock_owned().await;
        let sent = self.shared.call(CallOp::Message { conn, text, data }, None);
        // Sent in a separate task, since this future may be dropped: the next message starts only when this call has
        // ended.
        let sent = tokio::spawn(async move {
            let _alone = alone;
            sent.await.map(drop)
        });
        sent.await.map_err(Error::internal)?
    }

    /// Returns the next message from the actor; `None` when the socket has ended. Keep reading: at eight unread
    /// messages (each up to 1 MiB) the socket stops polling, and a socket that lags further than the actor buffers for
    /// it is closed.
    pub async fn next(&mut self) -> Option<Frame> {
        self.received.recv().await
    }

    /// The current status and its changes.
    pub fn status(&self) -> watch::Receiver<ConnStatus> {
        self.shared.status.subscribe()
    }

    /// Waits for the end of the socket and returns its reason. If the actor closed it, the metadata `closeCode` holds
    /// the close code.
    pub async fn ended(&self) -> Error {
        self.shared.ended().await
    }
}

impl From<&str> for Frame {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for Frame {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Bytes> for Frame {
    fn from(bytes: Bytes) -> Self {
        Self::Binary(bytes)
    }
}

impl From<Vec<u8>> for Frame {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Binary(bytes.into())
    }
}
