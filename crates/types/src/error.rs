//! Errors, classified by how the caller should react.

use std::fmt;

use bincode::{Decode, Encode};

use crate::{ActorId, Epoch, NodeId, ShardId};

/// Error groups used on the wire.
pub mod group {
    /// Addressing, life cycle and actions of actors.
    pub const ACTOR: &str = "actor";
    /// Errors of the application.
    pub const USER: &str = "user";
    /// Message sizes.
    pub const MESSAGE: &str = "message";
    /// The path to the actor: no route, no quorum, timeouts.
    pub const GUARD: &str = "guard";
    /// Errors whose details are hidden from clients.
    pub const INTERNAL: &str = "rivetkit";
    /// KV storage of an actor.
    pub const KV: &str = "kv";
    /// Schedules of an actor.
    pub const SCHEDULE: &str = "schedule";
    /// Durable queues of an actor.
    pub const QUEUE: &str = "queue";
    /// Permissions of clients.
    pub const AUTH: &str = "auth";
    /// Views.
    pub const VIEW: &str = "view";
    /// Namespaces.
    pub const NAMESPACE: &str = "namespace";
}

/// Error codes used on the wire by more than one crate.
pub mod code {
    /// The actor does not exist.
    pub const NOT_FOUND: &str = "not_found";
    /// No actor type with this name is registered in the cluster.
    pub const NOT_REGISTERED: &str = "not_registered";
    /// The actor has no action of that name.
    pub const ACTION_NOT_FOUND: &str = "action_not_found";
    /// The call is refused because it has crashed the processes of nodes that ran it.
    pub const CRASHED_PROCESS: &str = "crashed_process";
    /// The action ran longer than its time limit.
    pub const ACTION_TIMED_OUT: &str = "action_timed_out";
    /// A queue message was not settled within its sender's timeout.
    pub const TIMED_OUT: &str = "timed_out";
    /// The key is in use.
    pub const DUPLICATE_KEY: &str = "duplicate_key";
    /// The idempotency key belongs to another call of this actor.
    pub const KEY_REUSED: &str = "key_reused";
    /// The first call with this idempotency key was cut off, and may have taken effect.
    pub const OUTCOME_UNKNOWN: &str = "outcome_unknown";
    /// A call chain returned to an actor that waits for it.
    pub const DEADLOCK: &str = "deadlock";
    /// A bounded queue is full.
    pub const OVERLOADED: &str = "overloaded";
    /// The actor is asleep, and the call asked for awake actors only.
    pub const NOT_ACTIVE: &str = "not_active";
    /// Arguments, input or frame cannot be decoded.
    pub const INVALID_REQUEST: &str = "invalid_request";
    /// An error whose details are hidden from clients.
    pub const INTERNAL_ERROR: &str = "internal_error";
    /// The shard cannot serve at the moment.
    pub const SERVICE_UNAVAILABLE: &str = "service_unavailable";
    /// The node that has to answer runs an earlier release.
    pub const NOT_SUPPORTED: &str = "not_supported";
    /// The call timed out and may have been executed.
    pub const REQUEST_TIMEOUT: &str = "request_timeout";
    /// A key exceeds its limit.
    pub const KEY_TOO_LARGE: &str = "key_too_large";
    /// An input exceeds its limit.
    pub const INPUT_TOO_LARGE: &str = "input_too_large";
    /// A request exceeds its limit.
    pub const INCOMING_TOO_LONG: &str = "incoming_too_long";
    /// A reply exceeds its limit.
    pub const OUTGOING_TOO_LONG: &str = "outgoing_too_long";
    /// The body of a raw request exceeds its limit.
    pub const REQUEST_BODY_TOO_LARGE: &str = "request_body_too_large";
    /// The other side disconnected before the end of a body.
    pub const BROKEN_OFF: &str = "broken_off";
    /// The call was executed, but its streamed response is lost.
    pub const ANSWER_LOST: &str = "answer_lost";
    /// The encoded state exceeds its limit.
    pub const STATE_TOO_LARGE: &str = "state_too_large";
    /// The stored data have a newer version than the code, or a write would delete a field that the code does not know.
    pub const STATE_TOO_NEW: &str = "state_too_new";
    /// A queue message exceeds its limit.
    pub const MESSAGE_TOO_LARGE: &str = "message_too_large";
    /// The actor's durable queues have reached their maximum of messages, or its KV store its maximum size.
    pub const FULL: &str = "full";
    /// A hook ran longer than its time limit.
    pub const HOOK_TIMED_OUT: &str = "hook_timed_out";
    /// Too many sends of the actor have not arrived.
    pub const OUTBOX_FULL: &str = "outbox_full";
    /// The action of a send cannot begin now, for the reason in the message.
    pub const NOT_READY: &str = "not_ready";
    /// A turn got an error that would only delay it, but it cannot be repeated: it has had effects that no roll-back undoes.
    pub const PARTLY_DONE: &str = "partly_done";
    /// An operator has paused the actor.
    pub const PAUSED: &str = "paused";
    /// The client lacks permission.
    pub const FORBIDDEN: &str = "forbidden";
    /// The token is unknown. Clients then request a new one from their application.
    pub const INVALID_TOKEN: &str = "invalid_token";
    /// A scoped token has expired. Clients then request a new one, too.
    pub const TOKEN_EXPIRED: &str = "token_expired";
    /// A scoped token is valid, but has no grant for the request.
    pub const INSUFFICIENT_PERMISSIONS: &str = "insufficient_permissions";
    /// The default code of an application error.
    pub const USER_ERROR: &str = "user_error";
}

/// A definite refusal of a call, by the application or by a check before it. The call had no effect.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActorError {
    /// The part of the system that reports the error; see [`group`].
    pub group: String,
    /// The error code, for programs; see [`code`].
    pub code: String,
    /// The error message, for people.
    pub message: String,
    /// Further data, as CBOR.
    pub metadata: Option<Vec<u8>>,
}

impl ActorError {
    /// An error without metadata.
    pub fn new(group: impl Into<String>, code: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            group: group.into(),
            code: code.into(),
            message: message.into(),
            metadata: None,
        }
    }

    /// Replaces the message of an SQL error by one that names no table and no column. Returns the old message, for the log.
    #[doc(hidden)]
    pub fn hide_sql(&mut self) -> Option<String> {
        let message = match (self.group.as_str(), self.code.as_str()) {
            ("sql", "constraint") => {
                "A constraint of the database is violated. The log of the node has the details."
            }
            ("sql", _) => "An SQL statement has failed. The log of the node has the details.",
            _ => return None,
        };
        Some(std::mem::replace(&mut self.message, message.to_owned()))
    }

    /// The fixed error that hides an internal one. The node's log has the full text under `reference`.
    pub fn internal(reference: &str) -> Self {
        Self::new(
            group::INTERNAL,
            code::INTERNAL_ERROR,
            format!("Internal error. Read the server logs for more details. (reference {reference})"),
        )
    }

    /// The error for a name that exceeds its limit.
    pub fn too_long(what: &str, len: usize, max: usize) -> Self {
        Self::new(
            group::ACTOR,
            code::INVALID_REQUEST,
            format!("{what} has length {len}, at most {max} is allowed"),
        )
    }

    /// Whether this is the error `group.code`.
    pub fn is(&self, group: &str, code: &str) -> bool {
        self.group == group && self.code == code
    }
}

impl fmt::Display for ActorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}: {}", self.group, self.code, self.message)
    }
}

impl fmt::Debug for ActorError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ActorError({self})")
    }
}

impl std::error::Error for ActorError {}

/// Why a call has no reply. Sent between nodes. A gateway translates it into its protocol.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum CallError {
    /// Not executed: this node does not own the shard. Call `owner` if it is known.
    #[error("shard {shard} is not owned here (epoch {epoch}, owner {})", owner.map_or("unknown".to_owned(), |o| o.to_string()))]
    Moved {
        /// The shard.
        shard: ShardId,
        /// The owner, as far as this node knows.
        owner: Option<NodeId>,
        /// The latest epoch known to this node.
        epoch: Epoch,
        /// The version of this node's route map.
        map_version: u64,
    },
    /// Not executed: the shard cannot serve at the moment (election, recovery, no quorum).
    #[error("shard {shard} cannot serve: {reason}")]
    Unavailable {
        /// The shard.
        shard: ShardId,
        /// The reason.
        reason: String,
    },
    /// Not executed: a bounded queue is full. Retry later.
    #[error("{what} is full: {limit} calls wait")]
    Overloaded {
        /// The queue.
        what: String,
        /// Its limit.
        limit: u64,
    },
    /// Possibly executed. Retry only with the same request id.
    #[error("perhaps done: {reason}")]
    Perhaps {
        /// The reason why the outcome is unknown.
        reason: String,
    },
    /// Definite: the call had no effect, and a retry will not help.
    #[error("{0}")]
    Failed(ActorError),
    /// Definite: the call waits for itself.
    #[error("deadlock: {}", chain.iter().map(ToString::to_string).collect::<Vec<_>>().join(" -> "))]
    Deadlock {
        /// The actors of the cycle, ending with the called one.
        chain: Vec<ActorId>,
    },
}

/// How a caller should react to an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reaction {
    /// Not executed. Retry at another node, or shortly at the same one.
    Elsewhere,
    /// Not executed. Wait, then retry.
    BackOff,
    /// Retry only with the same request id.
    SameRequest,
    /// Do not retry.
    Final,
}

impl CallError {
    /// The reaction to this error.
    pub fn reaction(&self) -> Reaction {
        match self {
            Self::Moved { .. } | Self::Unavailable { .. } => Reaction::Elsewhere,
            Self::Overloaded { .. } => Reaction::BackOff,
            Self::Perhaps { .. } => Reaction::SameRequest,
            Self::Failed(_) | Self::Deadlock { .. } => Reaction::Final,
        }
    }

    /// The error as applications see it.
    pub fn into_actor_error(self) -> ActorError {
        let message = self.to_string();
        match self {
            Self::Failed(error) => error,
            Self::Moved { .. } | Self::Unavailable { .. } => {
                ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message)
            }
            Self::Overloaded { .. } => ActorError::new(group::ACTOR, code::OVERLOADED, message),
            Self::Perhaps { .. } => ActorError::new(group::GUARD, code::REQUEST_TIMEOUT, message),
            Self::Deadlock { .. } => ActorError::new(group::ACTOR, code::DEADLOCK, message),
        }
    }
}

impl From<ActorError> for CallError {
    fn from(error: ActorError) -> Self {
        Self::Failed(error)
    }
}
