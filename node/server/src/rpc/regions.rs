//! Where a call goes that has reached this node, in a cluster with shards in several regions.
//!
//! Invariant: a key has one region. A pinned namespace stays in its region, and the first region gives no key away before the cluster
//! state knows the namespace. So no node with an old cluster state creates a second actor elsewhere.
//! Not here: the rules for one region (`super`), the region of a key (`clinch-shard`), how a router finds it (`clinch-client`).

use std::sync::Arc;
use std::time::Duration;

use clinch_client::Router;
use clinch_membership::Command;
use clinch_raft::{kinds, respond};
use clinch_shard::ReplyTo;
use clinch_storage::{RegionsMark, Storage};
use clinch_transport::{Inbound, PeerId, Refusal, RefusalCode};
use clinch_types::{
    CallError, CallOp, CallRequest, Clock, Consistency, Grant, LAYOUT_NEWEST, NodeId, Outcome, RegionHint,
    RegionId, ShardId, Target, limits,
};
use tokio::time::Instant;

use super::Dispatcher;
use crate::config::NodeConfig;
use crate::control::{Control, ControlError};

/// Time between two looks whether the caller of a forwarded call still waits.
const CALLER_LOOK: Duration = Duration::from_millis(100);

/// How a call has come to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Arrival {
    /// From the router of this node, which knows the regions.
    Inside,
    /// From a caller that may not know regions.
    Plain,
    /// From a caller that knows regions, and asks this one.
    Aimed,
    /// From this node, after its namespace was checked.
    Checked,
}

/// The node that a call has reached, and its region.
#[derive(Clone)]
pub(crate) struct Here {
    pub(crate) node: NodeId,
    pub(crate) region: RegionId,
    pub(crate) heartbeat: Duration,
    regions_mark: RegionsMark,
    clock: Arc<dyn Clock>,
}

/// Whether the first region decides about a key.
enum Home {
    Here,
    Elsewhere(RegionId),
    Unknown(String),
}

impl Here {
    pub(crate) fn new(config: &NodeConfig, storage: &Storage, clock: &Arc<dyn Clock>) -> Self {
        Self {
            node: config.node,
            region: config.region,
            heartbeat: Duration::from_millis(config.raft.heartbeat_ms),
            regions_mark: storage.regions_mark(),
            clock: clock.clone(),
        }
    }

    /// Whether the first region is asked about a key whose namespace may be pinned to another one. Always `false` in a cluster that
    /// was never asked for a second region.
    pub(crate) fn must_ask(&self, request: &CallRequest, shard: ShardId, arrival: Arrival) -> bool {
        let is_asked = creates(request) || matches!(request.region_hint, Some(RegionHint::Spread { .. }));
        // After the first region is given up, a call brings the grant for a new key to the region that decides in its place.
        let has_grant = matches!(
            request.region_hint,
            Some(RegionHint::Spread { grant: Some(_), .. })
        );
        let may_decide = shard.is_in_first_region() || (has_grant && creates(request));
        is_asked && arrival != Arrival::Checked && may_decide && self.may_have_regions()
    }

    /// Whether the cluster may have several regions.
    pub(crate) fn may_have_regions(&self) -> bool {
        self.regions_mark.is_set()
    }
}

fn creates(request: &CallRequest) -> bool {
    matches!(&request.target, Target::Key { create: Some(_), .. })
}

/// Whether the cluster state says that the first region decides about the key of this call.
pub(crate) fn is_settled(control: &Control, request: &CallRequest) -> bool {
    match home(control, &request.target) {
        Home::Here => true,
        // A read may be answered from the copy. If it cannot, the shard names the region that can answer it.
        Home::Elsewhere(_) => {
            request.consistency != Consistency::Linearizable && has_copy(control, &request.target)
        }
        // Without a new actor, nothing depends on the namespace.
        Home::Unknown(_) => !creates(request),
    }
}

/// Confirms to another node that this one has marked its data directory, for regions or with a layout.
pub(crate) async fn confirm_support(storage: Storage, inbound: Inbound) {
    let PeerId::Node(_) = inbound.from else {
        let text = format!("{} is not a node", inbound.from);
        return inbound.refuse(Refusal::new(RefusalCode::Forbidden, text));
    };
    let marked = match (inbound.kind, &inbound.body[..]) {
        (kinds::CAN_LAYOUT, &[layout @ ..=LAYOUT_NEWEST, 1]) => storage.mark_layout(layout),
        (kinds::CAN_LAYOUT, [..=LAYOUT_NEWEST, 0]) => Ok(()),
        (kinds::CAN_LAYOUT, _) => {
            let text = format!("this release reads layouts up to {LAYOUT_NEWEST}");
            return inbound.refuse(Refusal::new(RefusalCode::Invalid, text));
        }
        _ => storage.mark_regions(),
    };
    match marked {
        Ok(()) => respond(inbound, &()),
        Err(error) => inbound.refuse(Refusal::new(RefusalCode::Stopping, error.to_string())),
    }
}

/// Passes a call on to the region of its actor, for a caller that does not know regions. The request keeps its id.
/// If the client of an action leaves, the call is dropped here, and so its owner learns that.
pub(crate) async fn forward(router: Router, request: Box<CallRequest>, deadline: Instant, reply: ReplyTo) {
    let may_be_dropped = matches!(request.op, CallOp::Action { .. } | CallOp::Keyed(_))
        && request.id_of_send().is_none()
        && !request.is_awaited_by_actor();
    let mut sent = Box::pin(router.send(*request, deadline, true));
    let mut pause = limits::ABANDONED_AFTER;
    loop {
        match tokio::time::timeout(pause, &mut sent).await {
            Ok(response) => return reply.respond(response),
            Err(_) if may_be_dropped && reply.is_caller_gone() => {
                let reason = "its caller has gone".to_owned();
                return reply.send(Err(CallError::Perhaps { reason }));
            }
            Err(_) => pause = CALLER_LOOK,
        }
    }
}

/// Makes sure that the cluster knows the namespace of a call that may create an actor in the first region, and then runs the
/// call. Programs may use a namespace without creating it. It is then recorded in the first region.
pub(crate) async fn settle(
    dispatcher: Arc<Dispatcher>,
    control: Control,
    here: Here,
    request: Box<CallRequest>,
    deadline: Instant,
    reply: ReplyTo,
) {
    let again = |reason: String| CallError::Unavailable {
        shard: ShardId(0),
        reason,
    };
    match home(&control, &request.target) {
        Home::Here => {}
        Home::Elsewhere(region) if request.region_hint.is_some() => {
            let generation = Grant::PINNED;
            return reply.respond(Outcome::Redirect(Grant { region, generation }).into());
        }
        // The router of this node is about to learn it, too.
        Home::Elsewhere(_) => return reply.send(Err(again("its namespace is in another region".into()))),
        Home::Unknown(name) => {
            let created = here.clock.wall();
            let left = deadline.saturating_duration_since(Instant::now());
            match control
                .propose(Command::CreateNamespace { name, created }, left)
                .await
            {
                // It may have been created elsewhere a moment ago: the next attempt sees it.
                Ok(()) => return reply.send(Err(again("its namespace is new".into()))),
                // No region can get a namespace with this name.
                Err(ControlError::Rejected(_)) => {}
                Err(error) => return reply.send(Err(again(error.to_string()))),
            }
        }
    }
    dispatcher.route(request, deadline, reply, Arrival::Checked);
}

/// Whether the first region has a copy of the namespace.
fn has_copy(control: &Control, target: &Target) -> bool {
    let (Target::Key { namespace, .. }, Some(state)) = (target, control.state()) else {
        return false;
    };
    state.copies.to.get(namespace) == Some(&state.directory())
}

fn home(control: &Control, target: &Target) -> Home {
    let (Target::Key { namespace, .. }, Some(state)) = (target, control.state()) else {
        return Home::Here;
    };
    if control.region() != Some(state.directory()) {
        return Home::Here;
    }
    if state.access.removed.contains_key(namespace) {
        // The shard refuses the call. Recording the name would create the namespace again.
        return Home::Here;
    }
    if !state.namespaces.contains_key(namespace) {
        return Home::Unknown(namespace.clone());
    }
    let pinned = state
        .pinned_to(namespace)
        .filter(|region| *region != state.directory());
    pinned.map_or(Home::Here, Home::Elsewhere)
}

/// Answers a router of this region that asks for the region of a key, or passes it on.
pub(crate) fn share_home(router: Option<&Router>, inbound: Inbound) {
    match router.map(|router| router.answer_home(&inbound.body)) {
        Some(Ok(answer)) => inbound.respond(answer),
        Some(Err(error)) => {
            let text = format!("the region of a key cannot be decoded: {error}");
            inbound.refuse(Refusal::new(RefusalCode::Invalid, text));
        }
        None => inbound.refuse(Refusal::new(RefusalCode::Stopping, "this node is starting")),
    }
}
