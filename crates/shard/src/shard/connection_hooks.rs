//! Turns of clients from outside the cluster: connections opened, used and ended, raw HTTP requests, and calls that must pass
//! the connection hooks.
//!
//! Invariant: nothing that a client asks for runs before `before_connect` of the actor has admitted the client. A call without
//! a socket is a connection that begins and ends in the turn of the call. Its hooks and the call commit together or not at all.
//! Not here: events for connections (`connections`), the order of the hooks (`clinch_actor`).

use std::sync::Arc;

use bytes::Bytes;
use clinch_actor::trouble::Kind;
use clinch_actor::{Access, ActionKind, ActorType, BoxFuture, ConnSeat, Error, Frame, StateArc, Turn, Visit};
use clinch_types::{
    ActorId, CallError, CallReply, ClientContext, ConnId, ConnKind, HttpBody, HttpRequest, RequestId, Wait,
};
use tokio::time::Instant;

use super::Shard;
use super::turns::TurnFor;
use crate::connections::unknown;
use crate::crashes::notes::short_name;
use crate::runtime::hooks::in_time;
use crate::runtime::results::failed;
use crate::runtime::run::Exclusive;
use crate::{Caller, Guarded, PendingCall, Running, Work};

/// CBOR null: the state of connections that keep none.
pub(super) const NULL: &[u8] = &[0xf6];

/// A batch of raw messages pauses while more bytes wait for their gateway. Its answers would otherwise end the connection as too slow.
const UNFETCHED_MAX: usize = 1 << 20;

/// The work that runs after the hooks have admitted the client.
type Inside = Box<dyn FnOnce(StateArc, Arc<Turn>) -> BoxFuture<'static, Exclusive> + Send>;

/// This work, its name, and the bytes that it works on.
struct Inner {
    what: &'static str,
    run: Inside,
    payload: Bytes,
}

/// The seat of a connection that lasts as long as its call.
fn seat_for_call(call: &PendingCall, caller: &Caller) -> ConnSeat {
    let RequestId { session, seq } = call.request;
    ConnSeat {
        id: ConnId(session.0.wrapping_add(u128::from(seq))),
        kind: ConnKind::Once,
        path: String::new(),
        params: caller.params.clone(),
        state: Bytes::from_static(NULL),
        subject: caller.client.subject(),
    }
}

/// Runs the hooks that admit a client, then its work, then `on_disconnect`.
async fn visit(
    actor_type: Arc<dyn ActorType>,
    turn: Arc<Turn>,
    state: StateArc,
    seat: ConnSeat,
    inner: Inner,
) -> Exclusive {
    let limits = (
        actor_type.options().connect_timeout,
        actor_type.options().disconnect_timeout,
    );
    let (state, made) = timed("connect", limits.0, actor_type.connect(state, turn.clone(), seat)).await;
    if let Err(error) = made {
        return (state, Err(error));
    }
    let (state, output) = match (inner.run)(state, turn.clone()).await {
        (state, Ok(output)) => (state, output),
        failed => return failed,
    };
    let (state, ended) = timed("on_disconnect", limits.1, actor_type.disconnect(state, turn)).await;
    (state, ended.map(|_| output))
}

/// Runs hooks within their limit. A hook that exceeds it has lost the state.
async fn timed(
    name: &'static str,
    limit: std::time::Duration,
    hook: BoxFuture<'static, Exclusive>,
) -> Exclusive {
    let ran = in_time(name, limit, Box::pin(async { Ok(hook.await) })).await;
    ran.unwrap_or_else(|error| (Arc::new(()) as StateArc, Err(error)))
}

impl Shard {
    /// Creates an exclusive turn for a client from outside.
    fn turn_of(
        &self,
        id: ActorId,
        call: &PendingCall,
        (what, payload): (&'static str, Bytes),
        visit: Visit,
        deadline: Instant,
    ) -> Option<Arc<Turn>> {
        let init = TurnFor::call(what, call, payload, Instant::now(), deadline);
        let turn = self.turn(id, init)?;
        turn.set_visit(visit);
        turn.spans.set_source(call.source());
        Some(turn)
    }

    /// Finds the connection of a call to an action. If the actor type has connection hooks, this starts the action within them
    /// and returns `None`. It also returns `None` if the connection has ended.
    pub(super) fn admit_client(
        &mut self,
        id: ActorId,
        mut call: PendingCall,
        index: usize,
        args: Bytes,
    ) -> Option<Admitted> {
        let admitted = |call, args, visit| {
            Some(Admitted {
                call,
                index,
                args,
                visit,
            })
        };
        let Some(mut caller) = call.caller.take() else {
            return admitted(call, args, None);
        };
        if let Some(seat) = caller.seat.take() {
            return admitted(call, args, Some(Visit::new(caller.client, Some(seat))));
        }
        if let Some(conn) = caller.client.conn {
            let Some(seat) = self.host.seats().get(id, conn) else {
                self.conn_ended(call, conn);
                return None;
            };
            return admitted(call, args, Some(Visit::new(caller.client, Some(seat))));
        }
        let actor_type = self.actors.get(&id)?.actor_type.clone();
        let seat = seat_for_call(&call, &caller);
        if !actor_type.conn_hooks().any {
            let visit = Visit::new(caller.client, Some(Arc::new(seat)));
            return admitted(call, args, Some(visit));
        }
        let visit = Visit::new(caller.client, None);
        let (kind, what) = (actor_type.actions()[index].kind, actor_type.actions()[index].name);
        let payload = args.clone();
        let run: Inside = match kind {
            ActionKind::Exclusive => {
                let actor_type = actor_type.clone();
                Box::new(move |state, turn| actor_type.exclusive(index, state, turn, args))
            }
            ActionKind::Shared => {
                let actor_type = actor_type.clone();
                Box::new(move |state, turn| {
                    Box::pin(async move {
                        let result = actor_type.shared(index, state.clone(), turn, args).await;
                        (state, result)
                    })
                })
            }
            ActionKind::Interleaved => {
                let then = Guarded::Action { index, args };
                let run: Inside = Box::new(|state, _| Box::pin(async { (state, Ok(Vec::new())) }));
                let inner = Inner {
                    what: "connect",
                    run,
                    payload,
                };
                self.launch_visit(id, call, visit, seat, inner, |call| Running::Guard { call, then });
                return None;
            }
        };
        let inner = Inner { what, run, payload };
        self.launch_visit(id, call, visit, seat, inner, |call| Running::Action { call });
        None
    }

    fn launch_visit(
        &mut self,
        id: ActorId,
        call: PendingCall,
        client: Visit,
        seat: ConnSeat,
        inner: Inner,
        running: impl FnOnce(PendingCall) -> Running,
    ) {
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let options = actor_type.options();
        let limit = options.connect_timeout + options.action_timeout + options.disconnect_timeout;
        let deadline = Instant::now() + limit;
        let Some(turn) = self.turn_of(id, &call, (inner.what, inner.payload.clone()), client, deadline)
        else {
            return;
        };
        let Some(state) = self.actors.take_state(id) else {
            return;
        };
        let future = Box::pin(visit(actor_type, turn.clone(), state, seat, inner));
        let running = running(call);
        if matches!(running, Running::Guard { .. }) {
            turn.draw_causes();
        }
        self.launch(id, future, running, turn, deadline);
    }

    /// Opens a connection.
    pub(super) fn start_connect(&mut self, id: ActorId, mut call: PendingCall, seat: ConnSeat) {
        let memory = self.context.memory.clone();
        if let Err(error) = self.connections().check_capacity(id, &*memory) {
            return self.answer(call, Err(error));
        }
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let limit = actor_type.options().connect_timeout;
        // The hooks have their own limit. This one ends hooks that ignore it.
        let deadline = Instant::now() + limit * 2;
        let client = call.caller.take().map(|caller| caller.client).unwrap_or_default();
        let work = ("connect", seat.params.clone().unwrap_or_default());
        let Some(turn) = self.turn_of(id, &call, work, Visit::new(client, None), deadline) else {
            return;
        };
        let Some(state) = self.actors.take_state(id) else {
            return;
        };
        turn.draw_causes();
        let hooks = actor_type.connect(state, turn.clone(), seat.clone());
        let future = Box::pin(timed("connect", limit, hooks));
        self.launch(
            id,
            future,
            Running::Connect {
                call,
                seat: Box::new(seat),
            },
            turn,
            deadline,
        );
    }

    /// Runs `on_message` for a message of a raw WebSocket.
    pub(super) fn start_message(&mut self, id: ActorId, call: PendingCall, conn: ConnId, frame: Frame) {
        let Some(seat) = self.host.seats().get(id, conn) else {
            return self.conn_ended(call, conn);
        };
        if call.send.is_some() && self.connections.waiting_bytes(conn) > UNFETCHED_MAX {
            let (shard, reason) = (
                self.context.id,
                "the answers to earlier messages have not left yet".into(),
            );
            return self.answer(call, Err(CallError::Unavailable { shard, reason }));
        }
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let deadline = Instant::now() + actor_type.options().action_timeout;
        let visit = Visit::new(ClientContext::default(), Some(seat));
        let data = match &frame {
            Frame::Text(text) => short_name(&[text.as_bytes()]),
            Frame::Binary(data) => data.clone(),
        };
        let Some(turn) = self.turn_of(id, &call, ("on_message", data), visit, deadline) else {
            return;
        };
        let Some(state) = self.actors.take_state(id) else {
            return;
        };
        let future = actor_type.message(state, turn.clone(), frame);
        self.launch(id, future, Running::Action { call }, turn, deadline);
    }

    /// Runs `on_request`.
    pub(super) fn start_request(&mut self, id: ActorId, mut call: PendingCall, request: HttpRequest) {
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let caller = call.caller.take().unwrap_or_default();
        let seat = seat_for_call(&call, &caller);
        let body = call.reply.take_body();
        let body_text = match &request.body {
            HttpBody::Whole(bytes) => &bytes[..],
            HttpBody::Streamed { .. } => &[],
        };
        let payload = short_name(&[request.method.as_bytes(), request.uri.as_bytes(), body_text]);
        let run: Inside = Box::new(move |state, turn| actor_type.request(state, turn, request, body));
        let inner = Inner {
            what: "on_request",
            run,
            payload,
        };
        let visit = Visit::new(caller.client, None);
        self.launch_visit(id, call, visit, seat, inner, |call| Running::Request { call });
    }

    /// Runs `can_publish`, and adds the message to the queue if that allows it.
    pub(super) fn start_publish(
        &mut self,
        id: ActorId,
        mut call: PendingCall,
        queue: String,
        body: Vec<u8>,
        wait: Wait,
    ) {
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        let caller = call.caller.take().unwrap_or_default();
        let seat = seat_for_call(&call, &caller);
        let (name, payload) = (queue.clone(), Bytes::copy_from_slice(queue.as_bytes()));
        let run: Inside = Box::new(move |state, turn| {
            let allowed = actor_type.allows(&state, &turn, Access::Publish(&name));
            Box::pin(std::future::ready((state, allowed.map(|()| Vec::new()))))
        });
        let inner = Inner {
            what: "can_publish",
            run,
            payload,
        };
        let visit = Visit::new(caller.client, None);
        let then = Guarded::Push { queue, body, wait };
        self.launch_visit(id, call, visit, seat, inner, |call| Running::Guard { call, then });
    }

    /// The hooks have admitted the client. Starts what it asked for.
    pub(super) fn pass_guard(&mut self, id: ActorId, mut call: PendingCall, then: Guarded, turn: &Arc<Turn>) {
        match then {
            Guarded::Push { queue, body, wait } => self.push(id, call, &queue, body, wait),
            Guarded::Action { index, args } => {
                let seat = turn.visit().and_then(Visit::seat);
                call.caller = Some(Box::new(Caller {
                    // Its action was checked when it was queued.
                    client: ClientContext::default(),
                    params: None,
                    seat,
                }));
                self.start_action(id, call, index, args);
            }
        }
    }

    /// Runs `can_subscribe`, and subscribes the connection if that allows it.
    pub(super) fn start_subscribe(&mut self, id: ActorId, call: PendingCall, conn: ConnId, event: String) {
        let Some(seat) = self.host.seats().get(id, conn) else {
            return self.conn_ended(call, conn);
        };
        let deadline = Instant::now();
        let visit = Visit::new(ClientContext::default(), Some(seat));
        let work = ("can_subscribe", Bytes::copy_from_slice(event.as_bytes()));
        let Some(turn) = self.turn_of(id, &call, work, visit, deadline) else {
            return;
        };
        let Some(activation) = self.actors.get(&id) else {
            return;
        };
        let Some(state) = activation.state.clone() else {
            return;
        };
        let actor_type = activation.actor_type.clone();
        let ask =
            std::panic::AssertUnwindSafe(|| actor_type.allows(&state, &turn, Access::Subscribe(&event)));
        let allowed = std::panic::catch_unwind(ask)
            .unwrap_or_else(|_| Err(Error::internal("`can_subscribe` panicked")));
        match allowed {
            Ok(()) => self.connections().subscribe(conn, event, true, call),
            Err(error) => {
                let seq = self.actors.get(&id).map_or(0, |activation| activation.seen());
                let error = failed(&self.context, &turn, Kind::Call, &error);
                self.answer_after(seq, call, Err(error));
            }
        }
    }

    /// Ends a connection: runs `on_disconnect` if the actor has it, and deletes the record.
    pub(super) fn start_disconnect(&mut self, id: ActorId, call: Option<PendingCall>, conn: ConnId) {
        let Some(seat) = self.connections().unlist_conn(conn) else {
            if call.is_some() {
                self.connections().settle_conn(conn);
            }
            return self.disconnected(id, call);
        };
        let Some(actor_type) = self.actors.type_of_active(id) else {
            return;
        };
        if !actor_type.conn_hooks().disconnect {
            return self.end_conn(id, call, conn);
        }
        let limit = actor_type.options().disconnect_timeout;
        let began = Instant::now();
        let deadline = began + limit;
        let init = TurnFor {
            request: clinch_actor::derived_request(&[b"on_disconnect", id.as_bytes(), &conn.0.to_be_bytes()]),
            ..TurnFor::new("on_disconnect", began, deadline)
        };
        let Some(turn) = self.turn(id, init) else { return };
        turn.set_visit(Visit::new(ClientContext::default(), Some(seat)));
        let Some(state) = self.actors.take_state(id) else {
            return;
        };
        let hook = actor_type.disconnect(state, turn.clone());
        let future = Box::pin(timed("on_disconnect", limit, hook));
        self.launch(
            id,
            future,
            Running::Disconnect { call, conn },
            turn,
            deadline + limit,
        );
    }

    /// Ends a connection that has no hook, or whose hook failed.
    pub(super) fn end_conn(&mut self, id: ActorId, call: Option<PendingCall>, conn: ConnId) {
        self.connections().drop_conn(conn, call.is_some());
        self.calls.forget_sends(conn.session());
        self.actors.changes_beside(&self.commit, id);
        self.commit.end(id);
        self.disconnected(id, call);
    }

    fn disconnected(&mut self, id: ActorId, call: Option<PendingCall>) {
        let Some(call) = call else { return };
        let version = self
            .actors
            .get(&id)
            .map_or_else(Default::default, |activation| activation.version);
        let meta = self.call_meta(id, version, false);
        let output = Vec::new();
        self.answer_after(self.commit.horizon(), call, Ok(CallReply { meta, output }));
    }

    fn conn_ended(&mut self, call: PendingCall, conn: ConnId) {
        self.answer_after(self.commit.horizon(), call, Err(unknown(conn).into()));
    }

    /// Begins the end of a connection whose client has gone. Wakes the actor if it has `on_disconnect`.
    pub(super) fn begin_disconnect(
        &mut self,
        conn: ConnId,
        call: Option<PendingCall>,
    ) -> std::io::Result<()> {
        let Some(id) = self.connections.actor_of(conn) else {
            if let Some(call) = call {
                self.connections().settle_conn(conn);
                self.disconnected(ActorId::default(), Some(call));
            }
            return Ok(());
        };
        let hook = self
            .connections()
            .type_of(id)
            .is_some_and(|kind| kind.conn_hooks().disconnect);
        // Work of this connection may be queued at a busy actor, or held for a planned change. That runs before the end.
        let is_busy =
            self.actors.get(&id).is_some_and(|activation| !activation.idle()) || self.slow_calls.holds(conn);
        if !hook && !is_busy {
            self.connections().unlist_conn(conn);
            self.end_conn(id, call, conn);
            return Ok(());
        }
        if !self.actors.contains(&id) && !self.wake_by_id(id, false, None)? {
            self.end_conn(id, call, conn);
            return Ok(());
        }
        if self.actors.contains(&id) {
            self.enqueue(id, Work::Disconnect { call, conn });
        } else if let Some(call) = call {
            // Waking failed. It is tried again as long as the connection exists.
            let (shard, reason) = (self.context.id, format!("actor {id} cannot be woken"));
            self.answer(call, Err(CallError::Unavailable { shard, reason }));
        }
        Ok(())
    }

    /// Starts the turns that end connections which an actor has closed or whose gateway is silent.
    pub(super) fn end_closing_connections(&mut self) {
        for conn in self
            .connections
            .take_closing(|actor| self.moves.is_under_way(actor) || self.imports.holds(actor))
        {
            if !self.connections().has_room() {
                self.connections.end_later(conn);
            } else if let Err(error) = self.begin_disconnect(conn, None) {
                self.commit.unreadable(&error);
            }
        }
    }
}

/// An action that may start, and the client that called it.
pub(crate) struct Admitted {
    pub(crate) call: PendingCall,
    pub(crate) index: usize,
    pub(crate) args: Bytes,
    pub(crate) visit: Option<Visit>,
}
