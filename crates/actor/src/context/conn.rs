//! Connections as their actor sees them: list them, read and change their state, send to them.
//!
//! Invariant: messages to a connection are sent after the turn has committed, like all effects of a turn. A change of a
//! connection's state commits with the turn. A turn sees its own changes at once.
//! Not here: sockets and protocols (gateway), delivery and connections after a change of owner (`clinch-shard`).

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use clinch_types::{ClientContext, ConnId, ConnKind, group, limits};
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::partial_reads;
use super::turn::Effect;
use crate::{Actor, Audience, Body, ConnOp, EmittedBy, Error, EventOut, Turn, cbor};

/// Maximum length of a close reason, in bytes: what fits a WebSocket close frame.
pub const CLOSE_REASON_MAX: usize = 123;

/// The data of a connection. Replaced as a whole when the connection's state changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnSeat {
    /// The connection id.
    pub id: ConnId,
    /// The kind of the connection.
    pub kind: ConnKind,
    /// The requested path and query of a raw WebSocket.
    pub path: String,
    /// The connection parameters, as CBOR.
    pub params: Option<Bytes>,
    /// The connection state, as CBOR.
    pub state: Bytes,
    /// The subject of the scoped token that has opened it.
    pub subject: Option<String>,
}

/// The client behind a turn. The node sets it before the turn runs.
#[derive(Debug)]
pub struct Visit {
    client: ClientContext,
    subject: Option<String>,
    seat: Mutex<Option<Arc<ConnSeat>>>,
    /// The body of the response to a raw request, if it is streamed.
    answer: Mutex<Option<Body>>,
}

impl Visit {
    /// A call of `client`, over the connection `seat` if there is one.
    pub fn new(client: ClientContext, seat: Option<Arc<ConnSeat>>) -> Self {
        Self {
            subject: client.subject().or_else(|| seat.as_ref()?.subject.clone()),
            client,
            seat: Mutex::new(seat),
            answer: Mutex::new(None),
        }
    }

    /// Sets the streamed body of the response to a raw request.
    pub(crate) fn set_answer(&self, body: Body) {
        *self.answer.lock() = Some(body);
    }

    /// Takes the streamed body of the response. Only the first call returns it.
    pub fn take_answer(&self) -> Option<Body> {
        self.answer.lock().take()
    }

    /// Sets the connection, once its state is known.
    pub(crate) fn set_seat(&self, seat: Arc<ConnSeat>) {
        *self.seat.lock() = Some(seat);
    }

    /// The connection, once it is open.
    pub fn seat(&self) -> Option<Arc<ConnSeat>> {
        self.seat.lock().clone()
    }

    pub(crate) fn subject(&self) -> Option<&str> {
        self.subject.as_deref()
    }

    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        let found = self
            .client
            .headers
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, value)| value.as_str())
    }

    pub(crate) fn headers(&self) -> &[(String, String)] {
        &self.client.headers
    }
}

/// A message of a raw WebSocket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Text.
    Text(String),
    /// Bytes.
    Binary(Bytes),
}

/// Which connection hooks an actor type has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ConnHooks {
    /// `before_connect`, `conn_state`, `on_connect` or `on_disconnect`. They also run for a call without a socket.
    pub any: bool,
    /// `on_disconnect`.
    pub disconnect: bool,
    /// `on_websocket` or `on_message`.
    pub websocket: bool,
    /// `on_request`.
    pub request: bool,
    /// `can_subscribe`.
    pub can_subscribe: bool,
    /// `can_publish`.
    pub can_publish: bool,
}

/// A permission that a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access<'a> {
    /// Subscribe to the event of this name.
    Subscribe(&'a str),
    /// Push to the queue of this name.
    Publish(&'a str),
}

/// One connection of an actor of type `A`, as of the turn that returned it.
pub struct Conn<A> {
    seat: Arc<ConnSeat>,
    turn: Arc<Turn>,
    actor: PhantomData<fn() -> A>,
}

impl<A> Clone for Conn<A> {
    fn clone(&self) -> Self {
        Self {
            seat: self.seat.clone(),
            turn: self.turn.clone(),
            actor: PhantomData,
        }
    }
}

impl<A: Actor> Conn<A> {
    pub(crate) fn new(seat: Arc<ConnSeat>, turn: Arc<Turn>) -> Self {
        Self {
            seat,
            turn,
            actor: PhantomData,
        }
    }

    /// The connection id. Each reconnect gets a new one.
    pub fn id(&self) -> ConnId {
        self.seat.id
    }

    /// The kind of the connection.
    pub fn kind(&self) -> ConnKind {
        self.seat.kind
    }

    /// The requested path and query of a raw WebSocket: `/websocket/..`.
    pub fn path(&self) -> &str {
        &self.seat.path
    }

    /// The parameters the connection was opened with. If there are none, an `Option` is `None`.
    ///
    /// # Errors
    /// `actor.invalid_request` when they are missing or do not fit.
    pub fn params<P: DeserializeOwned>(&self) -> Result<P, Error> {
        crate::define::args::optional("the connection parameters", self.seat.params.as_deref())
    }

    /// The connection state: created by `conn_state`, changed by turns. It lives as long as the connection, also when
    /// the actor sleeps or moves to another node.
    ///
    /// # Errors
    /// An internal error when the stored state does not fit the current type.
    pub fn state(&self) -> Result<A::ConnState, Error> {
        let (bytes, fits) = (self.encoded_state(), cbor::fits_strictly::<A::ConnState>);
        partial_reads::read(&self.turn, self.seat.id, fits, || cbor::from_slice_strict(&bytes))
            .map_err(|error| Error::internal(format!("the state of connection {}: {error}", self.seat.id)))
    }

    fn encoded_state(&self) -> Bytes {
        let own = self.turn.peek(|effects| {
            let mut changes = effects.conns.iter().rev();
            changes.find_map(|op| match op {
                ConnOp::State { conn, state } if *conn == self.seat.id => Some(state.clone()),
                _ => None,
            })
        });
        own.unwrap_or_else(|| self.seat.state.clone())
    }

    /// Replaces the connection state.
    ///
    /// # Errors
    /// When the value cannot be serialized or exceeds 64 KiB, or the turn's effects exceed their limit.
    pub fn set_state(&self, state: &A::ConnState) -> Result<(), Error> {
        let (conn, state) = (self.seat.id, Bytes::from(encode_state(state)?));
        let old = || Ok(Some(self.encoded_state()));
        partial_reads::check_write(&self.turn, (conn, "the state of a connection"), old, &state)?;
        self.turn.record(Effect::Conn(ConnOp::State { conn, state }))
    }

    /// Changes the connection state and returns what `change` returns.
    ///
    /// # Errors
    /// As [`Conn::state`] and [`Conn::set_state`].
    pub fn update<R>(&self, change: impl FnOnce(&mut A::ConnState) -> R) -> Result<R, Error> {
        let mut state = self.state()?;
        let value = change(&mut state);
        self.set_state(&state)?;
        Ok(value)
    }

    /// Sends an event to this connection only, whether it has subscribed to it or not.
    ///
    /// An event that cannot be encoded, or exceeds its limit, fails the turn.
    pub fn send<E: EmittedBy<A>>(&self, event: E) {
        let event = event_out(&event, Audience::One(self.seat.id));
        self.turn.record_or_fail(event.map(Effect::Event));
    }

    /// Sends text over a raw WebSocket. Text above [`limits::RAW_MESSAGE_MAX`] fails the turn.
    pub fn send_text(&self, text: impl Into<String>) {
        self.message(true, text.into().into());
    }

    /// Sends bytes over a raw WebSocket. A message above [`limits::RAW_MESSAGE_MAX`] fails the turn.
    pub fn send_binary(&self, bytes: impl Into<Bytes>) {
        self.message(false, bytes.into());
    }

    /// Closes the connection when the turn has committed, with code 1000 and this reason for the client (cut to 123
    /// bytes). `on_disconnect` runs afterwards. Clients of the protocol reconnect at once; to keep a client out, refuse
    /// it in `before_connect`.
    pub fn disconnect(&self, reason: impl Into<String>) {
        self.close(1000, reason);
    }

    /// As [`Conn::disconnect`], with a WebSocket close code of 1000 or 3000 to 4999. Any other code is sent as 1000.
    pub fn close(&self, code: u16, reason: impl Into<String>) {
        let code = match code {
            3000..=4999 => code,
            _ => 1000,
        };
        let mut reason: String = reason.into();
        reason.truncate(reason.floor_char_boundary(CLOSE_REASON_MAX));
        let conn = self.seat.id;
        self.turn
            .record_or_fail(Ok(Effect::Conn(ConnOp::Close { conn, code, reason })));
    }

    fn message(&self, text: bool, data: Bytes) {
        let (conn, len, max) = (self.seat.id, data.len(), limits::RAW_MESSAGE_MAX);
        let checked = if len > max {
            let message = format!("a message of {len} bytes, at most {max} are allowed");
            Err(Error::new(
                group::MESSAGE,
                clinch_types::code::OUTGOING_TOO_LONG,
                message,
            ))
        } else {
            Ok(Effect::Conn(ConnOp::Message { conn, text, data }))
        };
        self.turn.record_or_fail(checked);
    }
}

/// Encodes the state of a connection and checks its limit.
pub(crate) fn encode_state<S: Serialize + DeserializeOwned>(state: &S) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    cbor::write_kept(state, &mut bytes)?;
    match bytes.len() {
        len if len <= limits::CONN_STATE_MAX => Ok(bytes),
        len => Err(Error::new(
            group::ACTOR,
            clinch_types::code::STATE_TOO_LARGE,
            format!(
                "the state of a connection has {len} bytes, at most {} are allowed",
                limits::CONN_STATE_MAX
            ),
        )),
    }
}

/// Encodes an event for its audience.
pub(crate) fn event_out<E: crate::Event>(event: &E, to: Audience) -> Result<EventOut, Error> {
    Ok(EventOut {
        name: E::NAME.to_owned(),
        args: event.encode_args()?.into(),
        to,
    })
}
