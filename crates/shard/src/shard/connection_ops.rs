//! Sorts the operations that reach the shard from outside: those that only connections need are handled at once, the others
//! become work of the actor.
//!
//! Not here: the turns of that work (`connection_hooks`).

use bytes::Bytes;
use clinch_actor::{ConnSeat, Frame};
use clinch_types::{ActorError, ActorId, CallOp, code, group};

use super::Shard;
use super::connection_hooks::NULL;
use crate::{PendingCall, Work};

impl Shard {
    /// Whether the actor type has hooks that check messages from outside.
    pub(super) fn guards_queues(&self, id: ActorId) -> bool {
        let hooks = self
            .actors
            .get(&id)
            .map(|activation| activation.actor_type.conn_hooks());
        hooks.is_some_and(|hooks| hooks.any || hooks.can_publish)
    }

    /// Handles operations on connections that do not need the actor. Returns all others.
    pub(super) fn handle_conn_op(
        &mut self,
        op: CallOp,
        call: PendingCall,
    ) -> std::io::Result<Option<(CallOp, PendingCall)>> {
        if let CallOp::Subscribe { conn, .. } | CallOp::Disconnect { conn } = &op
            && let Some(actor) = self.connections.actor_of(*conn)
            && let Some(error) = self.refusal_while_held(actor, &[])
        {
            self.answer(call, Err(error));
            return Ok(None);
        }
        match op {
            CallOp::Poll { conn, seen, epoch } => self.connections().poll(conn, (seen, None), epoch, call),
            CallOp::Follow {
                conn,
                seen,
                sent,
                epoch,
            } => self.connections().poll(conn, (seen, Some(sent)), epoch, call),
            CallOp::Disconnect { conn } => self.begin_disconnect(conn, Some(call))?,
            CallOp::Subscribe { conn, event, on } => {
                let actor = self.connections.actor_of(conn).filter(|_| on);
                let asks = actor
                    .and_then(|id| self.connections().type_of(id))
                    .is_some_and(|kind| kind.conn_hooks().can_subscribe);
                if asks {
                    return Ok(Some((CallOp::Subscribe { conn, event, on }, call)));
                }
                self.connections().subscribe(conn, event, on, call);
            }
            other => return Ok(Some((other, call))),
        }
        Ok(None)
    }

    /// The work of an operation that may come from outside. `None` if it is handled already.
    pub(super) fn work_of_op(&mut self, id: ActorId, op: CallOp, call: PendingCall) -> Option<Work> {
        match op {
            CallOp::Push { queue, body, wait } => {
                let guarded = call.caller.is_some() && self.guards_queues(id);
                // A message does not wait for running turns, only until the actor has started.
                let there = self
                    .actors
                    .get(&id)
                    .is_some_and(|activation| activation.takes_messages());
                if there && !self.commit.full() && !guarded {
                    self.push(id, call, &queue, body, wait);
                    return None;
                }
                Some(Work::Push {
                    call,
                    queue,
                    body,
                    wait,
                })
            }
            CallOp::Connect { conn, kind, path } => {
                let params = call.caller.as_ref().and_then(|caller| caller.params.clone());
                let seat = Box::new(ConnSeat {
                    id: conn,
                    kind,
                    path,
                    params,
                    state: Bytes::from_static(NULL),
                    subject: call.caller.as_ref().and_then(|caller| caller.client.subject()),
                });
                Some(Work::Connect { call, seat })
            }
            CallOp::Message { conn, text, data } => match frame(text, data) {
                Ok(frame) => Some(Work::Message { call, conn, frame }),
                Err(error) => {
                    self.answer(call, Err(error.into()));
                    None
                }
            },
            CallOp::Subscribe { conn, event, .. } => Some(Work::Subscribe { call, conn, event }),
            CallOp::Http(request) => {
                let handled = self
                    .actors
                    .get(&id)
                    .is_some_and(|activation| activation.actor_type.conn_hooks().request);
                if handled {
                    return Some(Work::Request { call, request });
                }
                let message = "the actor has no handler for raw requests";
                self.answer(
                    call,
                    Err(ActorError::new("handler", "request_not_defined", message).into()),
                );
                None
            }
            CallOp::Inspect => Some(Work::Inspect { call }),
            CallOp::ReplaceState { state } => {
                let state = Bytes::from(state);
                Some(Work::ReplaceState { call, state })
            }
            CallOp::Sql { request } => self.work_of_sql(id, request, call),
            CallOp::ClearQueues => Some(Work::ClearQueues { call }),
            // Handled before this function is called.
            _ => None,
        }
    }
}

/// Converts the data of a message into text or bytes.
///
/// # Errors
/// If `text` is set and the data is not UTF-8.
pub(super) fn frame(text: bool, data: Vec<u8>) -> Result<Frame, ActorError> {
    if !text {
        return Ok(Frame::Binary(data.into()));
    }
    String::from_utf8(data).map(Frame::Text).map_err(|error| {
        let message = format!("the message is no UTF-8: {error}");
        ActorError::new(group::ACTOR, code::INVALID_REQUEST, message)
    })
}
