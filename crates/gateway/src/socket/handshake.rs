//! Opens a WebSocket after its upgrade, and closes it with a reason.

use std::time::Duration;

use clinch_types::{ActorError, code, group};
use futures_util::{SinkExt, StreamExt};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error as SocketError, Message};
use tokio_util::sync::CancellationToken;

use crate::http::error::is_refused_token;
use crate::http::write_timeout::WRITE_TIMEOUT;
use crate::limits::rate::OverLimit;

/// How long a client may take to continue after an accepted upgrade.
const UPGRADE_MAX: Duration = Duration::from_secs(10);
/// How long a client may take to answer a close frame.
pub(super) const CLOSE_MAX: Duration = Duration::from_secs(2);
/// Pause before a refusal: bindings of UI frameworks reconnect at once, without a pause of their own.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);
/// Longest reason of a close frame, in bytes.
const REASON_MAX: usize = 123;
/// Size of the read buffer, which the socket of a client has only until it is accepted.
const READ_BUFFER: usize = 1 << 10;
/// Limit for the unwritten frames of a socket, in bytes. It has room for more than one message: 1 MiB of CBOR may be 7
/// MiB as JSON.
const WRITE_BUFFER_MAX: usize = 16 << 20;

/// A WebSocket after its upgrade.
pub(super) type Socket = WebSocketStream<TokioIo<Upgraded>>;

/// How a WebSocket is closed: the code and the reason of the close frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ending {
    code: u16,
    reason: String,
}

impl From<Ending> for CloseFrame {
    fn from(Ending { code, reason }: Ending) -> Self {
        Self {
            code: CloseCode::from(code),
            reason: reason.into(),
        }
    }
}

impl Ending {
    pub(super) fn new(code: u16, reason: impl Into<String>) -> Self {
        let mut reason = reason.into();
        reason.truncate(reason.floor_char_boundary(REASON_MAX));
        Self { code, reason }
    }

    /// The gateway stops. Before its `Init`, a client would take a reason without a dot for final.
    pub(super) fn draining() -> Self {
        Self::new(1001, format!("{}#draining", Self::unavailable().reason))
    }

    /// The connection has ended, and its reason is not known any more. The client may connect again.
    pub(super) fn ended() -> Self {
        Self::new(1012, "connection ended")
    }

    /// Closes with an error: the reason is its group and code, from which clients make an error again. After the code
    /// for a refused token they connect again with a new token.
    pub(super) fn of(error: &ActorError) -> Self {
        let is_about_token = is_refused_token(error) || error.is(group::AUTH, code::INSUFFICIENT_PERMISSIONS);
        let code = if is_about_token { 1008 } else { 1011 };
        Self::new(code, format!("{}.{}", error.group, error.code))
    }

    /// The cluster cannot serve now. This is the one reason after which every client connects again.
    pub(super) fn unavailable() -> Self {
        Self::new(1011, format!("{}.{}", group::GUARD, code::SERVICE_UNAVAILABLE))
    }

    /// As [`Self::unavailable`], with the limit that is reached. It stands behind a `#`, where clients ignore it.
    pub(super) fn too_many(setting: &str, limit: usize) -> Self {
        let Self { code, reason } = Self::unavailable();
        Self::new(code, format!("{reason}#{setting}={limit}"))
    }

    /// As [`Self::too_many`], for an owner that has no memory for the connection or its actor.
    pub(super) fn no_memory() -> Self {
        let Self { code, reason } = Self::unavailable();
        Self::new(code, format!("{reason}#memory-mib"))
    }

    /// The client is over a limit. The reason is not `guard.rate_limit`, because some clients never connect again after
    /// that.
    pub(super) fn over_limit(over: &OverLimit) -> Self {
        Self::too_many(over.setting, usize::try_from(over.limit).unwrap_or(usize::MAX))
    }

    /// The close frame for a failed read; `None` when the client cannot receive one any more.
    pub(super) fn of_read(error: &SocketError) -> Option<Self> {
        match error {
            SocketError::Capacity(_) => Some(Self::new(1011, "message.incoming_too_long")),
            SocketError::Utf8(_) => Some(Self::new(1007, "message.invalid_utf8")),
            SocketError::Protocol(_) => Some(Self::new(1002, "protocol error")),
            _ => None,
        }
    }
}

/// The WebSocket, once the client continues after the upgrade.
pub(super) async fn open(upgrade: OnUpgrade, message_max: usize) -> Option<Socket> {
    open_with(upgrade, message_max, READ_BUFFER).await
}

/// As [`open`], for a socket that carries the messages of many actors.
pub(super) async fn open_wide(upgrade: OnUpgrade, message_max: usize) -> Option<Socket> {
    open_with(upgrade, message_max, 64 * READ_BUFFER).await
}

async fn open_with(upgrade: OnUpgrade, message_max: usize, read_buffer: usize) -> Option<Socket> {
    let upgraded = match tokio::time::timeout(UPGRADE_MAX, upgrade).await {
        Ok(Ok(upgraded)) => upgraded,
        Ok(Err(error)) => {
            tracing::debug!(%error, "the client has not completed its upgrade");
            return None;
        }
        Err(_) => return None,
    };
    let config = WebSocketConfig::default()
        .max_message_size(Some(message_max))
        .max_frame_size(Some(message_max))
        .read_buffer_size(read_buffer)
        .max_write_buffer_size(WRITE_BUFFER_MAX.max(3 * message_max));
    let stream = TokioIo::new(upgraded);
    Some(WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await)
}

/// Opens the WebSocket only to close it with a reason.
pub(super) async fn reject(upgrade: OnUpgrade, ending: Ending) {
    if let Some(socket) = open(upgrade, 0).await {
        close(socket, ending).await;
    }
}

/// Closes with an error, after a pause.
pub(super) async fn refuse(socket: Socket, error: &ActorError, stop: &CancellationToken) {
    pause(stop).await;
    close(socket, Ending::of(error)).await;
}

/// The pause before a refusal. It ends when the gateway stops.
pub(super) async fn pause(stop: &CancellationToken) {
    tokio::select! {
        () = tokio::time::sleep(REFUSAL_PAUSE) => {}
        () = stop.cancelled() => {}
    }
}

/// Sends one message, if the client takes it in time.
pub(super) async fn send(socket: &mut Socket, message: Message) {
    // On a failure the close that follows fails as well.
    let _sent = tokio::time::timeout(WRITE_TIMEOUT, socket.send(message)).await;
}

/// Closes a WebSocket, and waits for the client to do the same.
pub(super) async fn close(mut socket: Socket, ending: Ending) {
    let end = async {
        if socket.close(Some(ending.into())).await.is_err() {
            return;
        }
        // Messages of the client are discarded until its close frame comes.
        while let Some(Ok(message)) = socket.next().await {
            if message.is_close() {
                return;
            }
        }
        // Bytes that are no messages are discarded as well. Otherwise a client that still sends would see a reset, and
        // not the reason.
        let mut discarded = vec![0; READ_BUFFER];
        while let Ok(1..) = socket.get_mut().read(&mut discarded).await {}
    };
    // The connection of a client that does not answer is cut.
    let _ended = tokio::time::timeout(CLOSE_MAX, end).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn close_reason_is_truncated_to_the_frame_limit() {
        let long = Ending::new(1000, "ü".repeat(100));
        assert_eq!(long.reason.len(), 122);
    }
}
