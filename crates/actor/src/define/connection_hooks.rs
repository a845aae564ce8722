//! Runs the hooks of connections in their order.
//!
//! Not here: when connections open and close, and their storage (`clinch-shard`).

use std::sync::Arc;

use clinch_types::{ConnKind, code, group};

use super::actor::ConnTable;
use crate::context::conn::encode_state;
use crate::{Access, Actor, Conn, ConnSeat, Ctx, Error, Frame, Input, Turn, cbor};

/// Opens a connection. Returns its state as CBOR.
pub(crate) async fn connect<A: Actor>(
    hooks: &ConnTable<A>,
    actor: &mut A,
    c: Ctx<A>,
    mut seat: ConnSeat,
) -> Result<Vec<u8>, Error> {
    let raw = seat.kind == ConnKind::Raw;
    if raw && hooks.websocket.is_none() && hooks.message.is_none() {
        let message = "the actor has no handler for raw WebSockets";
        return Err(Error::new("handler", "websocket_not_defined", message));
    }
    let params = Input(seat.params.clone());
    if let Some(before) = hooks.before {
        before(actor, c.clone(), params.clone()).await?;
    }
    let state = match hooks.state {
        Some(make) => encode_state(&make(actor, c.clone(), params).await?)?,
        None => cbor::to_vec(&())?,
    };
    seat.state = state.clone().into();
    let seat = Arc::new(seat);
    let turn = c.turn().clone();
    if let Some(visit) = turn.visit() {
        visit.set_seat(seat.clone());
    }
    let conn = Conn::new(seat, turn);
    if let Some(connected) = hooks.connected {
        connected(actor, c.clone(), conn.clone()).await?;
    }
    if let Some(opened) = hooks.websocket.filter(|_| raw) {
        opened(actor, c, conn).await?;
    }
    Ok(state)
}

/// Runs `on_disconnect` for the visit's connection.
pub(crate) async fn disconnect<A: Actor>(
    hooks: &ConnTable<A>,
    actor: &mut A,
    c: Ctx<A>,
) -> Result<Vec<u8>, Error> {
    if let Some(disconnected) = hooks.disconnected {
        let conn = c.conn()?;
        // Without `on_connect`, the hook undoes what `on_websocket` has done, and that does not run for an HTTP call.
        let is_only_for_sockets = hooks.websocket.is_some() && hooks.connected.is_none();
        if conn.kind() != ConnKind::Once || !is_only_for_sockets {
            disconnected(actor, c, conn).await?;
        }
    }
    Ok(Vec::new())
}

/// Passes a message of the visit's connection to `on_message`. Without that hook the message is discarded.
pub(crate) async fn message<A: Actor>(
    hooks: &ConnTable<A>,
    actor: &mut A,
    c: Ctx<A>,
    frame: Frame,
) -> Result<Vec<u8>, Error> {
    if let Some(take) = hooks.message {
        let conn = c.conn()?;
        take(actor, c, conn, frame).await?;
    }
    Ok(Vec::new())
}

/// Checks a permission of the visit's client.
pub(crate) fn allows<A: Actor>(
    hooks: &ConnTable<A>,
    actor: &A,
    turn: &Arc<Turn>,
    access: Access<'_>,
) -> Result<(), Error> {
    let (hook, name) = match access {
        Access::Subscribe(event) => (hooks.can_subscribe, event),
        Access::Publish(queue) => (hooks.can_publish, queue),
    };
    let Some(hook) = hook else { return Ok(()) };
    if hook(actor, &Ctx::new(turn.clone()), name).map_err(Error::into_definite)? {
        return Ok(());
    }
    let message = match access {
        Access::Subscribe(event) => format!("this connection may not subscribe to {event:?}"),
        Access::Publish(queue) => format!("this caller may not add to the queue {queue:?}"),
    };
    Err(Error::new(group::AUTH, code::FORBIDDEN, message))
}
