//! Errors between two processes, classified by how the caller should react.
//!
//! Invariant: [`TransportError::NotSent`] means that no byte of the request was passed to QUIC, so a retry at another
//! node is always safe. After that point a lost connection gives [`TransportError::Perhaps`].

use std::fmt;
use std::time::Duration;

use clinch_types::NodeId;
use clinch_types::wire::RefusalReason;

/// The destination of a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dest {
    /// A node, identified by its certificate.
    Node(NodeId),
    /// The node at an address (`host:port`): a seed whose id is not known yet.
    Address(String),
}

impl fmt::Display for Dest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(id) => write!(f, "node {id}"),
            Self::Address(address) => write!(f, "{address}"),
        }
    }
}

/// Why a request has no answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// Not sent: a retry, also at another node, is safe.
    #[error("nothing was sent to {peer}: {reason}")]
    NotSent {
        /// The destination.
        peer: Dest,
        /// The reason.
        reason: String,
    },
    /// Not sent: a bounded queue to this peer is full. Retry later.
    #[error("{what} towards {peer} is full: {limit}")]
    Overloaded {
        /// The destination.
        peer: Dest,
        /// The queue.
        what: &'static str,
        /// Its limit, in requests.
        limit: usize,
    },
    /// The connection was lost after the request may have been sent. It may have been executed.
    #[error("lost {peer} after the request was sent: {reason}")]
    Perhaps {
        /// The destination.
        peer: Dest,
        /// The reason.
        reason: String,
    },
    /// The peer refused the request.
    #[error("{peer} refused ({code}): {message}")]
    Refused {
        /// The destination.
        peer: Dest,
        /// The code, for programs.
        code: RefusalCode,
        /// The reason, for programs, where the code does not tell it.
        reason: Option<RefusalReason>,
        /// The message, for people.
        message: String,
    },
    /// Not sent: the body exceeds the limit.
    #[error("body has {len} bytes, at most {max} are allowed")]
    TooLarge {
        /// The body's length, in bytes.
        len: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The deadline passed. With `sent: false` the request was taken back and will never be sent. Otherwise it may have
    /// been executed.
    #[error("no answer from {peer} in {after:?} ({})", if *sent { "sent, perhaps done" } else { "not sent" })]
    Deadline {
        /// The destination.
        peer: Dest,
        /// The caller's timeout.
        after: Duration,
        /// Whether the request may have reached the peer.
        sent: bool,
    },
}

impl TransportError {
    /// Whether the request may have been executed. It may then be repeated only with the same request id.
    pub fn perhaps_done(&self) -> bool {
        match self {
            Self::Perhaps { .. } => true,
            Self::Deadline { sent, .. } => *sent,
            Self::Refused { code, .. } => code.perhaps_done(),
            Self::NotSent { .. } | Self::Overloaded { .. } | Self::TooLarge { .. } => false,
        }
    }
}

/// Why a stream, such as a snapshot, failed before its end.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("stream with {peer} broke off: {reason}")]
pub struct StreamError {
    /// The peer.
    pub peer: String,
    /// The reason.
    pub reason: String,
}

/// A refusal by a peer's transport or handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The code, for programs.
    pub code: RefusalCode,
    /// The message, for people. Cut to [`Refusal::MESSAGE_MAX`] bytes when sent.
    pub message: String,
}

impl Refusal {
    /// Maximum length of a sent message, in bytes.
    pub const MESSAGE_MAX: usize = 1024;

    /// Creates a refusal.
    pub fn new(code: RefusalCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

/// Kinds of refusal. All except `Dropped`, `ReplyTooLarge` and `Other` mean that the request was not executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RefusalCode {
    /// The peer does not know this kind of frame or service: it runs another release, or lacks the service.
    UnknownKind,
    /// A bounded queue of the peer is full.
    Overloaded,
    /// The handler dropped the request without an answer. It may have been executed.
    Dropped,
    /// The peer is shutting down.
    Stopping,
    /// This peer lacks the permission.
    Forbidden,
    /// The body cannot be decoded.
    Invalid,
    /// The request was executed, but its reply exceeds the frame limit.
    ReplyTooLarge,
    /// A code of a later release, unknown to this one.
    Other(u16),
}

impl RefusalCode {
    /// Whether the refused request may have been executed.
    pub fn perhaps_done(self) -> bool {
        match self {
            Self::Dropped | Self::ReplyTooLarge | Self::Other(_) => true,
            Self::UnknownKind | Self::Overloaded | Self::Stopping | Self::Forbidden | Self::Invalid => false,
        }
    }

    /// The number on the wire. Numbers are never reused.
    pub(crate) fn to_wire(self) -> u16 {
        match self {
            Self::UnknownKind => 1,
            Self::Overloaded => 2,
            Self::Dropped => 3,
            Self::Stopping => 4,
            Self::Forbidden => 5,
            Self::Invalid => 6,
            Self::ReplyTooLarge => 7,
            Self::Other(code) => code,
        }
    }

    pub(crate) fn from_wire(code: u16) -> Self {
        match code {
            1 => Self::UnknownKind,
            2 => Self::Overloaded,
            3 => Self::Dropped,
            4 => Self::Stopping,
            5 => Self::Forbidden,
            6 => Self::Invalid,
            7 => Self::ReplyTooLarge,
            other => Self::Other(other),
        }
    }
}

impl fmt::Display for RefusalCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownKind => f.write_str("unknown_kind"),
            Self::Overloaded => f.write_str("overloaded"),
            Self::Dropped => f.write_str("dropped"),
            Self::Stopping => f.write_str("stopping"),
            Self::Forbidden => f.write_str("forbidden"),
            Self::Invalid => f.write_str("invalid"),
            Self::ReplyTooLarge => f.write_str("reply_too_large"),
            Self::Other(code) => write!(f, "code {code}"),
        }
    }
}
