//! Connections, as gateways and owners describe them.
//!
//! The socket is at its gateway. The connection's data (parameters, state, subscriptions) is at the actor's owner. The
//! gateway draws the connection id, so that it can repeat a call about the connection. It fetches items for the client
//! with [`CallOp::Poll`](crate::CallOp::Poll): the items of committed turns, each with the actor's version. The owner
//! keeps them until the gateway has confirmed them.

use bincode::{Decode, Encode};

use crate::{ActorError, Epoch, limits};

/// Identifies one connection. Drawn at random by the gateway, never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode)]
pub struct ConnId(pub u128);

impl ConnId {
    /// The session in which a gateway numbers the batched messages of this raw WebSocket.
    #[doc(hidden)]
    pub fn session(self) -> crate::SessionId {
        crate::SessionId(self.0)
    }
}

/// The text is not a connection id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a connection id is 32 hexadecimal digits")]
pub struct ConnIdError;

crate::hex_id!(ConnId, ConnIdError);

/// The kind of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum ConnKind {
    /// Actions and subscribed events.
    Events,
    /// A raw WebSocket: client and actor define the messages.
    Raw,
    /// One call without a socket. It is a connection while it lasts.
    Once,
}

/// Why a node takes no further connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "a node takes no further connection or stream, because it uses {used_mib} MiB of its memory budget of {budget_mib} MiB: raise \
     `memory-mib`, or add nodes"
)]
pub struct MemoryShortage {
    /// The memory in use.
    pub used_mib: u64,
    /// The budget.
    pub budget_mib: u64,
}

/// What is known about the client of a call.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientContext {
    /// The open connection the call came over.
    pub conn: Option<ConnId>,
    /// Headers of the request, with lower-case names and without the platform's token.
    pub headers: Vec<(String, String)>,
    /// Whether it has a secret token, or a certificate of the cluster.
    pub may_call_internal: bool,
}

impl ClientContext {
    /// Checks the limits of data from outside.
    ///
    /// # Errors
    /// `actor.invalid_request`, naming value and limit.
    pub fn check(&self) -> Result<(), ActorError> {
        let bytes: usize = self
            .headers
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        if bytes > limits::HEADERS_MAX {
            return Err(ActorError::too_long("headers", bytes, limits::HEADERS_MAX));
        }
        Ok(())
    }
}

/// A raw HTTP request for an actor. Its headers are in the [`ClientContext`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HttpRequest {
    /// The method.
    pub method: String,
    /// Path and query inside the actor; begins with `/`.
    pub uri: String,
    /// The body.
    pub body: HttpBody,
}

/// A body, or the announcement of a streamed one.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum HttpBody {
    /// The complete body.
    Whole(Vec<u8>),
    /// The body is streamed on the exchange ([`kind::HTTP`](crate::kind::HTTP)) and can be read once.
    Streamed {
        /// The length in bytes, if it is known in advance.
        length: Option<u64>,
    },
}

/// An actor's response to a raw HTTP request: the output of [`CallOp::Http`](crate::CallOp::Http), encoded with
/// [`codec`](crate::codec).
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct HttpReply {
    /// The status code.
    pub status: u16,
    /// Headers, in order. Values may contain all bytes that HTTP allows.
    pub headers: Vec<(String, Vec<u8>)>,
    /// The body.
    pub body: HttpBody,
}

/// An item for the client of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum ConnItem {
    /// An event that the connection has subscribed to, or that was sent to it only.
    Event {
        /// The event's name on the wire.
        name: String,
        /// CBOR array of the arguments.
        args: Vec<u8>,
    },
    /// A message of a raw WebSocket.
    Message {
        /// Whether the bytes are text.
        text: bool,
        /// The content.
        data: Vec<u8>,
    },
    /// The connection has ended. Always the last item.
    Close {
        /// The WebSocket close code.
        code: u16,
        /// The reason for the client, at most 123 bytes.
        reason: String,
    },
}

/// The answer to [`CallOp::Poll`](crate::CallOp::Poll).
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Polled {
    /// The ownership epoch of the node that answered.
    pub epoch: Epoch,
    /// The items in order, each with the actor's version after its turn. Contains all items of a version or none.
    pub items: Vec<(u64, ConnItem)>,
}

/// The output of an action called over a connection.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ConnReply {
    /// The client must receive the connection's items up to this version before the reply.
    pub after: u64,
    /// CBOR of the action's result.
    pub output: Vec<u8>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn connection_messages_keep_their_bytes() {
        let polled = Polled {
            epoch: Epoch(2),
            items: vec![
                (
                    7,
                    ConnItem::Event {
                        name: "e".into(),
                        args: vec![0x80],
                    },
                ),
                (
                    8,
                    ConnItem::Message {
                        text: true,
                        data: b"x".to_vec(),
                    },
                ),
                (
                    9,
                    ConnItem::Close {
                        code: 10,
                        reason: "r".into(),
                    },
                ),
            ],
        };
        let bytes = codec::encode(&polled).unwrap();
        assert_eq!(
            bytes,
            b"\x01\x02\x03\x07\x00\x01e\x01\x80\x08\x01\x01\x01x\x09\x02\x0a\x01r"
        );
        assert_eq!(codec::decode::<Polled>(&bytes), Ok(polled));
        let reply = HttpReply {
            status: 200,
            headers: Vec::new(),
            body: HttpBody::Streamed { length: Some(5) },
        };
        let bytes = codec::encode(&reply).unwrap();
        assert_eq!(bytes, [1, 200, 0, 1, 1, 5]);
        assert_eq!(codec::decode::<HttpReply>(&bytes), Ok(reply));
        let whole = codec::encode(&HttpBody::Whole(vec![7])).unwrap();
        assert_eq!(whole, [1, 0, 1, 7]);
        let reply = ConnReply {
            after: 3,
            output: vec![1],
        };
        let bytes = codec::encode(&reply).unwrap();
        assert_eq!(bytes, [1, 3, 1, 1]);
        assert_eq!(codec::decode::<ConnReply>(&bytes), Ok(reply));
    }

    #[test]
    fn connection_ids_are_32_digits() {
        let id = ConnId(0x1f);
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("1f".parse::<ConnId>(), Err(ConnIdError));
        assert_eq!(
            "+0000000000000000000000000000001".parse::<ConnId>(),
            Err(ConnIdError)
        );
    }

    #[test]
    fn headers_over_their_limit_are_refused_with_value_and_limit() {
        let client = ClientContext {
            headers: vec![("x".into(), "y".repeat(limits::HEADERS_MAX))],
            ..ClientContext::default()
        };
        let error = client.check().unwrap_err();
        assert!(
            error.message.contains("1048577") && error.message.contains("1048576"),
            "{error}"
        );
    }
}
