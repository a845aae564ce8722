//! Receives all requests, exchanges and streams of other nodes and clients, and passes each to the part of the node
//! that handles it.
//!
//! Not here: the Raft messages of each group (`clinch-raft`), the tasks of the shards (`driver`), calls of this node's router
//! (`local`).

pub(crate) mod access;
mod feeds;
mod leaving;
pub(crate) mod local;
pub(crate) mod overview;
mod raw_http;
pub(crate) mod regions;
pub(crate) mod verify;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use clinch_client::Router;
use clinch_runner::Runners;
use clinch_shard::ReplyTo;
use clinch_storage::{GroupId, Storage};
use clinch_transport::{
    Handler, Inbound, InboundExchange, InboundStream, PeerId, Refusal, RefusalCode, Transport,
};
use clinch_types::wire::{self, RefusalReason};
use clinch_types::{
    ActorError, CallError, CallOp, CallRequest, Epoch, Incarnation, ListRequest, NodeId, ShardId, Target,
    code, codec, group, kind,
};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::control::{Control, JoinRequest, Removed, migrate};
use crate::driver::{ListTo, NodeCalls, RemoteCall, ShardHandle, ShardMsg};
use crate::health::Health;
use crate::platform::release::Release;
use access::AccessReport;
use clinch_raft::{Heard, RaftDispatcher, kinds, respond};
use clinch_seams::Tasks;
pub(crate) use leaving::Leaving;
use regions::Arrival;
pub(crate) use regions::Here;
use verify::Verifier;

/// Timeout of a call from the network whose caller sets no deadline.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(70);

/// Answers other nodes about the copies of namespaces, about views, or for backups.
pub(crate) trait Service: Send + Sync {
    /// Answers a small request.
    fn request(&self, inbound: Inbound);
    /// Answers a node that asks for records, or sends some.
    fn exchange(&self, inbound: InboundExchange);
}

/// The dispatcher of a node. Its parts are added as they start. Requests for a part that is missing are refused.
pub(crate) struct Dispatcher {
    me: Weak<Self>,
    tasks: Tasks,
    node: NodeId,
    incarnation: AtomicU64,
    leaving: Arc<Leaving>,
    access: Arc<AccessReport>,
    here: Here,
    removed: Removed,
    /// Each raw HTTP request of another node has a copy.
    raw_requests: Arc<()>,
    pub(crate) calls: NodeCalls,
    pub(crate) health: Arc<Health>,
    /// When other nodes have last sent a request that a new node does not send.
    pub(crate) members: Heard,
    /// Requests read them without a lock.
    parts: ArcSwap<Parts>,
}

/// The parts that handle requests.
#[derive(Clone, Default)]
struct Parts {
    handles: BTreeMap<ShardId, ShardHandle>,
    raft: Option<RaftDispatcher>,
    transport: Option<Transport>,
    control: Option<Control>,
    router: Option<Router>,
    runners: Option<Arc<Runners>>,
    storage: Option<Storage>,
    memory: Option<clinch_gateway::MemoryCheck>,
    verifier: Option<Arc<Verifier>>,
    copies: Option<Weak<dyn Service>>,
    backups: Option<Weak<dyn Service>>,
    views: Option<Weak<dyn Service>>,
    recovery: Option<mpsc::Sender<Inbound>>,
    /// Whether the node has stopped.
    is_closed: bool,
}

impl Dispatcher {
    /// Creates a dispatcher without parts that handle requests. The node has no `incarnation` until it is admitted. `tasks` run the
    /// exchanges.
    pub(crate) fn new(
        incarnation: Option<Incarnation>,
        tasks: Tasks,
        here: Here,
        storage: Storage,
        health: Arc<Health>,
    ) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            me: me.clone(),
            tasks,
            node: here.node,
            incarnation: AtomicU64::new(incarnation.unwrap_or_default().0),
            leaving: Arc::default(),
            access: Arc::default(),
            here,
            removed: Removed::read(&storage),
            raw_requests: Arc::default(),
            calls: NodeCalls::begin(),
            health,
            members: Heard::default(),
            parts: ArcSwap::from_pointee(Parts {
                verifier: Some(Arc::new(Verifier::new(storage.clone()))),
                storage: Some(storage),
                ..Parts::default()
            }),
        })
    }

    /// This node, and its region.
    pub(crate) fn here(&self) -> &Here {
        &self.here
    }

    /// The tasks of this node.
    pub(crate) fn tasks(&self) -> &Tasks {
        &self.tasks
    }

    /// The nodes that are about to stop.
    pub(crate) fn leaving(&self) -> &Arc<Leaving> {
        &self.leaving
    }

    /// What this node tells others about its tokens and certificates.
    pub(crate) fn access(&self) -> &Arc<AccessReport> {
        &self.access
    }

    /// Replaces the incarnation, after `Identity::outrun`.
    pub(crate) fn put_incarnation(&self, incarnation: Incarnation) {
        self.incarnation.store(incarnation.0, Ordering::Relaxed);
    }

    pub(crate) fn incarnation(&self) -> Incarnation {
        Incarnation(self.incarnation.load(Ordering::Relaxed))
    }

    /// Replaces the parts. `change` runs again if another change came first.
    fn change(&self, change: impl Fn(&mut Parts)) {
        self.parts.rcu(|old| {
            let mut new = Parts::clone(old);
            change(&mut new);
            new
        });
    }

    pub(crate) fn put_copies(&self, copies: Weak<dyn Service>) {
        self.change(|parts| parts.copies = Some(copies.clone()));
    }

    pub(crate) fn put_backups(&self, backups: Weak<dyn Service>) {
        self.change(|parts| parts.backups = Some(backups.clone()));
    }

    pub(crate) fn put_views(&self, views: Weak<dyn Service>) {
        self.change(|parts| parts.views = Some(views.clone()));
    }

    /// The requests of the kind `RECOVER` from now on.
    pub(crate) fn recovery_requests(&self) -> mpsc::Receiver<Inbound> {
        let (sender, requests) = mpsc::channel(8);
        self.change(|parts| parts.recovery = Some(sender.clone()));
        requests
    }

    pub(crate) fn put_memory(&self, memory: &clinch_gateway::MemoryCheck) {
        self.change(|parts| parts.memory = Some(memory.clone()));
    }

    pub(crate) fn put_raft(&self, raft: RaftDispatcher, transport: &Transport) {
        self.change(|parts| (parts.raft, parts.transport) = (Some(raft.clone()), Some(transport.clone())));
    }

    pub(crate) fn put_control(&self, control: Control) {
        self.change(|parts| parts.control = Some(control.clone()));
        self.tasks.spawn_until_stop(self.removed.clone().follow(control));
    }

    pub(crate) fn put_router(&self, router: Router) {
        self.change(|parts| parts.router = Some(router.clone()));
    }

    pub(crate) fn put_runners(&self, runners: &Arc<Runners>) {
        self.change(|parts| parts.runners = Some(runners.clone()));
    }

    /// Removes all parts. From then on calls are refused, and the store can be closed.
    pub(crate) fn close(&self) {
        self.parts.store(Arc::new(Parts {
            is_closed: true,
            ..Parts::default()
        }));
    }

    pub(crate) fn put_shard(&self, shard: ShardHandle) {
        self.change(|parts| drop(parts.handles.insert(shard.id, shard.clone())));
    }

    pub(crate) fn remove_shard(&self, shard: ShardId) {
        self.change(|parts| drop(parts.handles.remove(&shard)));
    }

    /// Puts those actors of this node to sleep that have work to do before it stops.
    pub(crate) async fn rest(&self) {
        let shards = self.shards();
        futures_util::future::join_all(shards.iter().map(ShardHandle::rest)).await;
    }

    /// Lets planned changes cut off the slow turns of this shard, or of all. Returns whether each shard has got the message.
    pub(crate) fn interrupt(&self, only: Option<ShardId>) -> bool {
        let shards = self.shards().into_iter();
        let asked = shards.filter(|shard| only.is_none_or(|only| only == shard.id));
        asked
            .filter(|shard| shard.tx.try_send(ShardMsg::Interrupt).is_err())
            .count()
            == 0
    }

    pub(crate) fn shards(&self) -> Vec<ShardHandle> {
        self.parts.load().handles.values().cloned().collect()
    }

    pub(crate) fn shard(&self, id: ShardId) -> Option<ShardHandle> {
        self.parts.load().handles.get(&id).cloned()
    }

    /// Passes a call to the task of its shard, if this node has a replica of the shard.
    pub(crate) fn route(
        &self,
        request: Box<CallRequest>,
        deadline: Instant,
        reply: ReplyTo,
        arrival: Arrival,
    ) {
        let parts = self.parts.load();
        if parts.is_closed {
            // This error is not retried: the handle of the caller belongs to the stopped node, and cannot reach another
            // one.
            let message = "the node of this handle has stopped";
            let error = ActorError::new(group::GUARD, code::SERVICE_UNAVAILABLE, message);
            return reply.send(Err(error.into()));
        }
        if let Some(router) = self.forwarding_router(&request, arrival) {
            return self
                .tasks
                .spawn_until_stop(regions::forward(router, request, deadline, reply));
        }
        let region = (arrival == Arrival::Aimed || request.region_hint.is_some()).then_some(self.here.region);
        let router = parts.router.as_ref();
        let shard = router.and_then(|router| router.shard_in(&request.target, region));
        let Some((router, shard)) = router.zip(shard) else {
            let reason = match self.control().and_then(|control| control.state()) {
                Some(state) if !state.layouts.is_served() => migrate::explanation(&[]),
                _ => "this node is not part of a formed cluster yet".into(),
            };
            return reply.send(Err(CallError::Unavailable {
                shard: ShardId(0),
                reason,
            }));
        };
        if self.here.must_ask(&request, shard, arrival)
            && let (Some(control), Some(me)) = (self.control(), self.me.upgrade())
            && !regions::is_settled(&control, &request)
        {
            let settled = regions::settle(me, control, self.here.clone(), request, deadline, reply);
            return self.tasks.spawn_until_stop(settled);
        }
        if let Some(handle) = parts.handles.get(&shard) {
            if self.health.has_withdrawn() {
                let reason = format!("the disk of node {} has stalled", self.node);
                return reply.send(Err(CallError::Unavailable { shard, reason }));
            }
            return handle.call(request, deadline, reply);
        }
        let map = router.routes();
        let known = map.shards.get(&shard);
        let owner = known.and_then(|s| s.owner).filter(|o| *o != self.node);
        let epoch = known.map_or(Epoch(0), |s| s.epoch);
        reply.send(Err(CallError::Moved {
            shard,
            owner,
            epoch,
            map_version: map.version,
        }));
    }

    fn note_member(&self, inbound: &Inbound) {
        let is_member = match inbound.kind {
            kinds::JOIN => codec::decode(&inbound.body).is_ok_and(|join: JoinRequest| join.cluster.is_some()),
            kind => kind == kinds::HEALTH || kind == kinds::STANDINGS,
        };
        if is_member && let PeerId::Node(node) = inbound.from {
            self.members.note(node);
            let parts = self.parts.load();
            if let (Some(raft), Some(transport)) = (&parts.raft, &parts.transport)
                && raft.names_this_cluster(inbound)
            {
                transport.confirm_member(node);
            }
        }
    }

    fn answer_health(&self, inbound: Inbound) {
        let (state, parts) = (
            self.control().and_then(|control| control.state()),
            self.parts.load(),
        );
        self.health.answer(
            inbound,
            state.as_deref(),
            parts.raft.as_ref(),
            self.here.heartbeat,
        );
    }

    fn service(&self, kind: u8) -> Option<Arc<dyn Service>> {
        let parts = self.parts.load();
        let service = match kind {
            kinds::BACKUP => &parts.backups,
            kinds::VIEW_FILES => &parts.views,
            _ => &parts.copies,
        };
        service.as_ref()?.upgrade()
    }

    /// `None` after the node has stopped.
    pub(crate) fn verifier(&self) -> Option<Arc<Verifier>> {
        self.parts.load().verifier.clone()
    }

    fn control(&self) -> Option<Control> {
        self.parts.load().control.clone()
    }

    /// The router that carries a request to the region of its actor, if its sender does not know regions.
    pub(crate) fn forwarding_router(&self, request: &CallRequest, arrival: Arrival) -> Option<Router> {
        if arrival != Arrival::Plain || !self.here.may_have_regions() {
            return None;
        }
        let router = self.parts.load().router.clone()?;
        let (_, homes) = router.maps();
        // An actor that was created here may have moved.
        let is_near = matches!(&request.target, Target::Key { namespace, .. }
            if homes.pinned.get(namespace) == Some(&self.here.region));
        (homes.are_several() && !is_near).then_some(router)
    }

    fn call_from_network(&self, inbound: Inbound, arrival: Arrival) {
        match read_call(&inbound.from, &inbound.body, arrival) {
            Ok(request) => {
                let deadline = inbound
                    .deadline
                    .unwrap_or_else(|| Instant::now() + DEADLINE_DEFAULT);
                let reply = ReplyTo::Remote(Box::new(RemoteCall(inbound.responder)));
                self.route(Box::new(request), deadline, reply, arrival);
            }
            Err(refusal) => inbound.refuse(refusal),
        }
    }

    fn list_from_network(&self, inbound: Inbound) {
        match codec::decode::<ListRequest>(&inbound.body) {
            Ok(request) => match self.shard(request.shard) {
                Some(handle) => handle.list(request, ListTo::Remote(inbound)),
                None => ListTo::Remote(inbound).send(Err(self.moved(request.shard))),
            },
            Err(error) => inbound.refuse(Refusal::new(
                RefusalCode::Invalid,
                format!("a listing that cannot be read: {error}"),
            )),
        }
    }

    /// Serves an exchange until it ends, or its sender is removed from the cluster.
    fn serve(&self, from: PeerId, exchange: impl Future<Output = ()> + Send + 'static) {
        let removed = self.removed.clone();
        self.tasks.spawn_until_stop(async move {
            tokio::select! {
                biased;
                () = exchange => {}
                () = removed.until(&from) => {}
            }
        });
    }

    pub(crate) fn moved(&self, shard: ShardId) -> CallError {
        CallError::Moved {
            shard,
            owner: None,
            epoch: Epoch(0),
            map_version: 0,
        }
    }
}

impl Handler for Dispatcher {
    fn request(&self, inbound: Inbound) {
        if let Err(refusal) = self.removed.admit(&inbound.from, inbound.kind) {
            return inbound.refuse(refusal);
        }
        self.note_member(&inbound);
        match inbound.kind {
            kind::CALL | kind::LOOK => self.call_from_network(inbound, Arrival::Plain),
            kind::AIMED => self.call_from_network(inbound, Arrival::Aimed),
            kind::VIEWS => self.list_from_network(inbound),
            kind::ROUTES => match self.parts.load().router.as_ref().map(Router::routes) {
                Some(routes) => respond(inbound, &*routes),
                None => refuse_while_starting(inbound),
            },
            kind::REGIONS => match self.parts.load().router.as_ref().map(Router::maps) {
                Some((routes, homes)) => respond(inbound, &(&*routes, &*homes)),
                None => refuse_while_starting(inbound),
            },
            kind::COPIES => match self.parts.load().router.as_ref().map(Router::maps) {
                Some((_, homes)) => respond(inbound, &homes.copies.to),
                None => refuse_while_starting(inbound),
            },
            kind::HOME => regions::share_home(self.parts.load().router.as_ref(), inbound),
            kinds::COPY_AGES | kinds::DISCARD | kinds::SWITCH | kinds::BACKUP | kinds::VIEW_FILES => {
                match self.service(inbound.kind) {
                    Some(service) => service.request(inbound),
                    None => refuse_while_starting(inbound),
                }
            }
            kinds::CAN_REGIONS | kinds::CAN_COPIES | kinds::CAN_COPY_BOTH_WAYS | kinds::CAN_LAYOUT => {
                match self.parts.load().storage.clone() {
                    Some(storage) => self
                        .tasks
                        .spawn_until_stop(regions::confirm_support(storage, inbound)),
                    None => inbound.refuse(Refusal::new(RefusalCode::Stopping, "this node is stopping")),
                }
            }
            kinds::STATUS => respond(inbound, &Incarnation(self.incarnation.load(Ordering::Relaxed))),
            kinds::RELEASE => respond(inbound, &Release::own()),
            kinds::SILENT => match self.parts.load().raft.as_ref() {
                Some(raft) => respond(inbound, &raft.silent(self.here.node, self.here.heartbeat)),
                None => refuse_while_starting(inbound),
            },
            kinds::RETURNING => match self.parts.load().raft.as_ref() {
                Some(raft) => respond(inbound, &raft.doubts().is_returning()),
                None => refuse_while_starting(inbound),
            },
            kind::RUNNERS => match (self.parts.load().runners.as_ref(), inbound.from.clone()) {
                (Some(runners), PeerId::Node(from)) => runners.answer_peer(from, inbound),
                _ => refuse_while_starting(inbound),
            },
            kinds::HEALTH => self.answer_health(inbound),
            kinds::RECOVER => match &self.parts.load().recovery {
                // A request that is dropped is refused.
                Some(requests) => drop(requests.try_send(inbound)),
                None => refuse_while_starting(inbound),
            },
            kinds::VERIFY => match (self.verifier(), codec::decode(&inbound.body)) {
                (Some(verifier), Ok((group, question))) => self.tasks.spawn_until_stop(async move {
                    respond(inbound, &verifier.answer(GroupId(group), question).await);
                }),
                (_, Err(error)) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
                (None, _) => inbound.refuse(Refusal::new(RefusalCode::Stopping, "this node is stopping")),
            },
            kinds::INTERRUPT => match codec::decode(&inbound.body) {
                Ok(only) => respond(inbound, &self.interrupt(only)),
                Err(error) => inbound.refuse(Refusal::new(RefusalCode::Invalid, error.to_string())),
            },
            kinds::OVERVIEW => self.serve_overview(inbound),
            kinds::LEAVING => self.leaving.request(inbound, self.health.is_unverified()),
            kinds::ACCESS => self.tasks.spawn_until_stop(self.access.clone().answer(inbound)),
            kinds::CAN_GROW | kinds::CAN_SPLIT | kinds::CAN_LAYOUT_9 => respond(inbound, &()),
            kinds::JOIN | kinds::COMMAND | kinds::LOAD | kinds::SIZES | kinds::STORED => {
                match self.parts.load().control.as_ref() {
                    Some(control) => control.request(inbound),
                    None => refuse_while_starting(inbound),
                }
            }
            other if RaftDispatcher::handles(other) => match self.parts.load().raft.as_ref() {
                Some(raft) => raft.request(inbound),
                None => refuse_while_starting(inbound),
            },
            other => {
                let text = format!("no service for kind {other}");
                inbound.refuse(Refusal::new(RefusalCode::UnknownKind, text));
            }
        }
    }

    fn exchange(&self, inbound: InboundExchange) {
        if let Err(refusal) = self.removed.admit(&inbound.from, inbound.kind) {
            return crate::debug!(reason = refusal.message, "an exchange is refused");
        }
        let from = inbound.from.clone();
        match (inbound.kind, self.me.upgrade()) {
            (kind::HTTP, Some(me)) => self.serve(from, raw_http::serve(me, inbound, Arrival::Plain)),
            (kind::AIMED_HTTP, Some(me)) => self.serve(from, raw_http::serve(me, inbound, Arrival::Aimed)),
            (kind::FEED, Some(me)) => self.serve(from, feeds::serve(me, inbound)),
            (kind::TUNNELS, _) => {
                // A node that is starting drops the exchange.
                if let (Some(runners), &PeerId::Node(gateway)) = (self.parts.load().runners.clone(), &from) {
                    self.serve(from, runners.serve_link(gateway, inbound));
                }
            }
            (kinds::COPY | kinds::LOST | kinds::BACKUP, _) => {
                // A node that is starting drops the exchange.
                if let Some(service) = self.service(inbound.kind) {
                    service.exchange(inbound);
                }
            }
            (kind, _) => {
                crate::warn!(kind, from = %inbound.from, "an exchange is refused: this node does not serve its kind")
            }
        }
    }

    fn stream(&self, inbound: InboundStream) {
        if let Err(refusal) = self.removed.admit(&inbound.from, inbound.kind) {
            return crate::debug!(reason = refusal.message, "a stream is refused");
        }
        match (inbound.kind, self.parts.load().raft.as_ref(), &inbound.from) {
            (kinds::SNAPSHOT, Some(raft), _) => raft.stream(inbound),
            // Dropping the stream stops its sender.
            (kind, _, from) => {
                crate::warn!(kind, %from, "a stream is refused: this node does not serve its kind")
            }
        }
    }
}

fn refuse_while_starting(inbound: Inbound) {
    inbound.refuse(Refusal::new(RefusalCode::Stopping, "this node is starting"));
}

/// Reads a call. Callers that know regions say where its key may belong.
pub(crate) fn read_call(from: &PeerId, bytes: &[u8], arrival: Arrival) -> Result<CallRequest, Refusal> {
    let decoded = match arrival == Arrival::Aimed {
        true => wire::decode_with_hint(bytes),
        false => codec::decode(bytes),
    };
    let request = decoded.map_err(|error| {
        Refusal::new(
            RefusalCode::Invalid,
            format!("{}: {error}", RefusalReason::UnreadableCall.words()),
        )
    })?;
    match (&request.op, from) {
        // The records go into the store as they are.
        (CallOp::Receive { .. }, PeerId::Client(_)) => {
            let text = format!("{from} is not a node: only nodes send the records of an actor");
            Err(Refusal::new(RefusalCode::Forbidden, text))
        }
        _ => Ok(request),
    }
}

#[cfg(test)]
mod tests {
    use clinch_types::{ActorId, RegionId, Slot};

    use super::*;

    #[test]
    fn only_a_node_can_send_the_records_of_an_actor() {
        let call = |op| {
            let request = CallRequest::new(Target::Id(ActorId::new(RegionId(0), Slot(7), 1)), op);
            codec::encode(&request).expect("a request")
        };
        let client = PeerId::Client("ops".to_owned());
        let records = call(CallOp::Receive { records: vec![1] });
        let refusal = read_call(&client, &records, Arrival::Plain).expect_err("records from a client");
        assert_eq!(refusal.code, RefusalCode::Forbidden);
        assert!(refusal.message.contains("only nodes send"), "{refusal:?}");
        read_call(&PeerId::Node(NodeId(1)), &records, Arrival::Plain).expect("records from a node");
        read_call(&client, &call(CallOp::Look), Arrival::Plain).expect("a call of a client");
    }
}
