//! The parts of a call to an actor: its target, its operation and its reply.
//!
//! Arguments and replies are CBOR. The sender encodes them once; only the receiver decodes them.
//! Not here: the whole request and response (`request`, `response`).

use bincode::{Decode, Encode};

use crate::keyed::{Keyed, KeyedOp, Step};
use crate::{
    ActorId, ConnId, ConnKind, Epoch, HttpBody, HttpRequest, Key, RegionId, SendBatch, ShardId, Slot,
    Version, WallMs, limits, slot_of,
};

/// The address of an actor.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Target {
    /// By its id.
    Id(ActorId),
    /// By namespace, actor name and key.
    Key {
        /// The namespace (tenant). Default: `default`.
        namespace: String,
        /// The actor type's name.
        name: String,
        /// The key.
        key: Key,
        /// What to do if the actor does not exist: `None` fails with `actor.not_found`, `Some` creates it in the same
        /// turn.
        create: Option<CreateSpec>,
    },
}

impl Target {
    /// The slot the actor lives in.
    pub fn slot(&self) -> Slot {
        match self {
            Self::Id(id) => id.slot(),
            Self::Key {
                namespace, name, key, ..
            } => slot_of(namespace, name, key),
        }
    }

    /// Checks the limits of a target from outside.
    pub(crate) fn check(&self) -> Result<(), crate::ActorError> {
        use crate::ActorError as E;
        if let Target::Key {
            namespace,
            name,
            key,
            create,
        } = self
        {
            if namespace.len() > limits::NAMESPACE_MAX {
                return Err(E::too_long("namespace", namespace.len(), limits::NAMESPACE_MAX));
            }
            if name.len() > limits::ACTOR_NAME_MAX && name.chars().count() > limits::ACTOR_NAME_MAX {
                return Err(E::too_long(
                    "actor name",
                    name.chars().count(),
                    limits::ACTOR_NAME_MAX,
                ));
            }
            if let Err(error) = key.check() {
                return Err(E::new(
                    crate::group::ACTOR,
                    crate::code::KEY_TOO_LARGE,
                    error.to_string(),
                ));
            }
            if let Some(len) = create.as_ref().and_then(|c| c.input.as_ref()).map(Vec::len)
                && len > limits::INPUT_MAX
            {
                return Err(E::new(
                    crate::group::ACTOR,
                    crate::code::INPUT_TOO_LARGE,
                    format!("input has {len} bytes, at most {} are allowed", limits::INPUT_MAX),
                ));
            }
        }
        Ok(())
    }
}

/// How to create an actor that does not exist yet.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct CreateSpec {
    /// The input, as CBOR. Only the call that creates the actor uses it.
    pub input: Option<Vec<u8>>,
    /// The home region. `None` uses the region of the node that is called.
    pub region: Option<RegionId>,
}

/// What the sender of a queue message waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Wait {
    /// Until the message is durable.
    Stored,
    /// Until the message is settled.
    Done,
    /// Until the message is settled, or until it is durable and this many milliseconds have passed. The result is then
    /// `queue.timed_out`.
    DoneWithin(u64),
}

/// The operation of a call.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum CallOp {
    /// Runs an action. `args` is a CBOR array of the positional arguments.
    Action {
        /// The action's name on the wire.
        name: String,
        /// The arguments.
        args: Vec<u8>,
    },
    /// Finds the actor, or creates it if the target has a [`CreateSpec`]. The output is an
    /// [`ActorInfo`](crate::ActorInfo) encoded with [`codec`](crate::codec).
    Resolve,
    /// Creates the actor. Fails with `actor.duplicate_key` if the key is in use (metadata `existing_actor_id` and
    /// `key`). The output is that of [`CallOp::Resolve`].
    Create,
    /// Destroys the actor permanently. The output is empty.
    Destroy,
    /// Pushes a message to one of the actor's durable queues. The output is the message id as CBOR. For a sender that
    /// waits until the message is settled, it is the result instead.
    Push {
        /// The queue's name.
        queue: String,
        /// CBOR of the content.
        body: Vec<u8>,
        /// When to send the reply.
        wait: Wait,
    },
    /// Opens a connection with the call's parameters. The output is empty. The connection's items start after the
    /// version in the reply.
    Connect {
        /// The connection id, drawn by the gateway.
        conn: ConnId,
        /// The kind of the connection.
        kind: ConnKind,
        /// The requested path and query. Empty for [`ConnKind::Events`].
        path: String,
    },
    /// Waits for items of a connection. It neither wakes the actor nor counts as activity. The output is a
    /// [`Polled`](crate::Polled) encoded with [`codec`](crate::codec). It has no items if none arrived for a while.
    Poll {
        /// The connection.
        conn: ConnId,
        /// The gateway has received all items up to this version.
        seen: u64,
        /// The epoch of the last answer; 0 if there is none.
        epoch: Epoch,
    },
    /// Starts or ends the subscription of a connection to an event.
    Subscribe {
        /// The connection.
        conn: ConnId,
        /// The event's name.
        event: String,
        /// Whether the subscription starts.
        on: bool,
    },
    /// Delivers a message of a raw WebSocket to its actor.
    Message {
        /// The connection.
        conn: ConnId,
        /// Whether the bytes are text.
        text: bool,
        /// The content.
        data: Vec<u8>,
    },
    /// Reports that a connection has ended: the client disconnected, or the gateway closed the connection.
    Disconnect {
        /// The connection.
        conn: ConnId,
    },
    /// A raw HTTP request. The output is an [`HttpReply`](crate::HttpReply) encoded with [`codec`](crate::codec).
    Http(Box<HttpRequest>),
    /// Inspects the actor between turns. The output is a CBOR map of `state`, `connections` and `queue`.
    Inspect,
    /// Replaces the actor's state. The new state is durable before the reply is sent, whatever the actor's durability.
    /// The output is empty.
    ReplaceState {
        /// The state as CBOR, decoded with the coercion of arguments.
        state: Vec<u8>,
    },
    /// Removes all messages from the actor's queues, except those under a lease. The output is their number, as CBOR.
    ClearQueues,
    /// Reads the actor's status without waking, creating or keeping it awake. The output is an
    /// [`ActorLook`](crate::ActorLook) encoded with [`codec`](crate::codec).
    Look,
    /// Lists the actor's latest turns that its owner remembers, without waking or creating the actor. The output is a
    /// [`TurnsReply`](crate::TurnsReply) encoded with [`codec`](crate::codec).
    Turns {
        /// Only turns that started at this time or later.
        from: WallMs,
        /// Only turns that started at this time or earlier.
        to: WallMs,
        /// Maximum number of turns, 1 to [`limits::TURNS_MAX`]. The newest are returned.
        limit: u32,
    },
    /// Moves the actor to another region. The output is empty.
    Move {
        /// The region.
        region: RegionId,
    },
    /// Stores the records of an actor that is about to come from another region. Its owner there sends them. The output is empty.
    Receive {
        /// The records, in the format of the owners.
        records: Vec<u8>,
    },
    /// As [`CallOp::Poll`], for a [feed](crate::kind::FEED): the answer has no items that are on the way to the gateway. The node of
    /// the owner makes it from a poll of the gateway.
    Follow {
        /// The connection.
        conn: ConnId,
        /// The gateway has received all items up to this version.
        seen: u64,
        /// All items up to this version are on the way to the gateway.
        sent: u64,
        /// The epoch of the last answer; 0 if there is none.
        epoch: Epoch,
    },
    /// Reads what is stored of the actor, without waking or creating it. The output is CBOR.
    Stored {
        /// What to read, as CBOR.
        request: Vec<u8>,
    },
    /// Runs an operator's statements on the actor's SQL database, or reads its pages. The output is CBOR.
    Sql {
        /// What to do, as CBOR.
        request: Vec<u8>,
    },
    /// An operation with an idempotency key.
    Keyed(Box<Keyed>),
    /// Lists, retries or drops the sends of a shard that have not arrived. The target only leads to the shard.
    Sends {
        /// A [`SendsQuery`](crate::sends::SendsQuery) as CBOR. The output is a [`SendsPage`](crate::sends::SendsPage).
        request: Vec<u8>,
    },
    /// Pauses or resumes the actor with this id. The output is empty.
    Pause {
        /// Whether the pause begins.
        on: bool,
    },
    /// Lets the actor with this id fall asleep when it has no work left. The output is that of [`CallOp::Look`].
    Sleep,
    /// Puts the actor to sleep after the calls that wait, and wakes it again. The output is that of [`CallOp::Resolve`].
    Restart,
    /// Reads a KV entry without waking the actor. The output is an `Option<Vec<u8>>` encoded with [`codec`](crate::codec).
    ReadKv {
        /// Its key.
        key: Vec<u8>,
    },
    /// Reads a page of a search, without waking an actor. The target only leads to the shard.
    Find {
        /// The namespace of the actors.
        namespace: String,
        /// A [`Request`](crate::find::Request) as CBOR.
        request: Vec<u8>,
    },
    /// A step of the export or the import of the actor with this key.
    Image {
        /// The step, in the format of the owners. So is the output.
        request: Vec<u8>,
    },
    /// Begins or changes a [relay](crate::relay) of the actor with this id. The output is a [`Changed`](crate::relay::Changed) encoded
    /// with [`codec`](crate::codec).
    Relay(Box<crate::relay::Change>),
    /// Does a step of a feed, without waking an actor. The target only leads to the shard.
    Changes {
        /// The namespace of the actors.
        namespace: String,
        /// A [`Request`](crate::feed::Request) as CBOR.
        request: Vec<u8>,
    },
    // New operations go here: the next one has no number on the wire.
    /// Several sends of one queue, under the request id of the first. The output is the [number](crate::wire::arrived_in) of those that
    /// have arrived, and an error is that of the first send.
    SendBatch(SendBatch),
}

impl CallOp {
    /// Whether the operation only reads information about an actor. Such operations are sent as [`kind::LOOK`](crate::kind::LOOK).
    pub fn is_look(&self) -> bool {
        matches!(
            self,
            Self::Look
                | Self::Turns { .. }
                | Self::Stored { .. }
                | Self::ReadKv { .. }
                | Self::Find { .. }
                | Self::Changes { .. }
        )
    }

    /// Checks the limits of all operations but a plain action. The sends of a batch are checked when each is admitted.
    pub(crate) fn check_others(&self) -> Result<(), crate::ActorError> {
        use crate::ActorError as E;
        let over = |what: &str, len: usize, max: usize| {
            if len > max {
                Err(E::too_long(what, len, max))
            } else {
                Ok(())
            }
        };
        match self {
            Self::Push { queue, body, .. } => check_push(queue, body),
            Self::Connect { path, .. } => over("path", path.len(), limits::URI_MAX),
            Self::Subscribe { event, .. } => over("event name", event.len(), limits::EVENT_NAME_MAX),
            Self::Message { data, .. } => over("message", data.len(), limits::RAW_MESSAGE_MAX),
            Self::Http(request) => {
                over("method", request.method.len(), limits::ACTION_NAME_MAX)?;
                over("path", request.uri.len(), limits::URI_MAX)?;
                match &request.body {
                    HttpBody::Whole(body) => over("body", body.len(), limits::HTTP_WHOLE_MAX),
                    // The actor's options set the maximum.
                    HttpBody::Streamed { .. } => Ok(()),
                }
            }
            Self::Keyed(keyed) => match &keyed.op {
                KeyedOp::Action { name, args } => check_action(name, args),
                KeyedOp::Push { queue, body, .. } => check_push(queue, body),
                KeyedOp::Step(Step::End(_, Some(Ok(output)))) => {
                    over("answer", output.len(), limits::KEYED_ANSWER_MAX)
                }
                KeyedOp::Step(_) => Ok(()),
            },
            Self::ReadKv { key } => over("KV key", key.len(), limits::KV_KEY_MAX),
            Self::Find { namespace, request } | Self::Changes { namespace, request } => {
                over("namespace", namespace.len(), limits::NAMESPACE_MAX)?;
                over("request", request.len(), limits::ARGS_MAX)
            }
            Self::Image { request } => over(
                "part of an image",
                request.len(),
                limits::STATE_MAX + limits::ARGS_MAX,
            ),
            Self::ReplaceState { state } => over("state", state.len(), limits::STATE_MAX),
            Self::Stored { request } | Self::Sql { request } | Self::Sends { request } => {
                over("request", request.len(), limits::INPUT_MAX)
            }
            Self::Action { .. }
            | Self::Resolve
            | Self::Create
            | Self::Destroy
            | Self::SendBatch(_)
            | Self::Poll { .. }
            | Self::Follow { .. }
            | Self::Relay(_)
            | Self::Inspect
            | Self::ClearQueues
            | Self::Look
            | Self::Move { .. }
            | Self::Pause { .. }
            | Self::Sleep
            | Self::Restart
            | Self::Receive { .. }
            | Self::Disconnect { .. } => Ok(()),
            Self::Turns { limit, .. } => {
                if (1..=limits::TURNS_MAX).contains(limit) {
                    Ok(())
                } else {
                    Err(E::new(
                        crate::group::ACTOR,
                        crate::code::INVALID_REQUEST,
                        format!("limit is {limit}, it must be 1 to {}", limits::TURNS_MAX),
                    ))
                }
            }
        }
    }
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub enum Consistency {
    /// The read behaves as if it was executed alone, at one moment between call and reply.
    #[default]
    Linearizable,
    /// The read may return an older state, at most this many milliseconds old. It does not wait for running turns and
    /// does not wake the actor. An owner that has lost contact to the other replicas for a shorter time can answer it.
    /// It never returns uncommitted data. It applies to reads (`&self`) of actors without variables whose state is
    /// replicated. All other calls ignore it.
    Stale {
        /// The maximum age, in milliseconds. 0 means a linearizable read.
        max_age_ms: u32,
    },
}

impl Consistency {
    /// A read whose result may be this old, at most 49 days.
    pub fn stale(max_age: std::time::Duration) -> Self {
        let max_age_ms = u32::try_from(max_age.as_millis()).unwrap_or(u32::MAX);
        Self::Stale { max_age_ms }
    }
}

pub(crate) fn check_action(name: &str, args: &[u8]) -> Result<(), crate::ActorError> {
    use crate::ActorError as E;
    if name.len() > limits::ACTION_NAME_MAX {
        return Err(E::too_long("action name", name.len(), limits::ACTION_NAME_MAX));
    }
    if args.len() > limits::ARGS_MAX {
        return Err(E::new(
            crate::group::MESSAGE,
            crate::code::INCOMING_TOO_LONG,
            format!(
                "arguments have {} bytes, at most {} are allowed",
                args.len(),
                limits::ARGS_MAX
            ),
        ));
    }
    Ok(())
}

fn check_push(queue: &str, body: &[u8]) -> Result<(), crate::ActorError> {
    use crate::ActorError as E;
    if queue.is_empty() || queue.len() > limits::QUEUE_NAME_MAX {
        return Err(E::too_long("queue name", queue.len(), limits::QUEUE_NAME_MAX));
    }
    if body.len() > limits::QUEUE_MESSAGE_MAX {
        return Err(E::new(
            crate::group::QUEUE,
            crate::code::MESSAGE_TOO_LARGE,
            format!(
                "queue message has {} bytes, at most {} are allowed",
                body.len(),
                limits::QUEUE_MESSAGE_MAX
            ),
        ));
    }
    Ok(())
}

/// The position of a reply in the actor's history. A checker can verify a history with it in one pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct CallMeta {
    /// The actor id.
    pub actor: ActorId,
    /// The actor's shard.
    pub shard: ShardId,
    /// The ownership epoch of the node that answered.
    pub epoch: Epoch,
    /// The actor's version after this call.
    pub version: Version,
    /// Whether this call created the actor.
    pub created: bool,
}

impl CallMeta {
    /// The reply with this output.
    #[doc(hidden)]
    pub fn with_output(self, output: Vec<u8>) -> CallReply {
        CallReply { meta: self, output }
    }
}

/// The answer to a call that succeeded.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CallReply {
    /// The position in the actor's history.
    pub meta: CallMeta,
    /// CBOR of the action's result.
    pub output: Vec<u8>,
}
