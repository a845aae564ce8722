//! The limit of an actor's connections.
//!
//! The clients of a gateway that has died connect again long before their old connections count as lost. So a full actor first checks
//! which gateways still poll, and does not count the connections of the others. It ends none of them: their gateway may only be slow.
//! Invariant: an actor never has more than twice the limit.

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_types::limits::CONNS_MAX;
use clinch_types::{ActorError, ActorId, CallError, ConnId, code, group};
use tokio::time::Instant;

use super::Connections;
use super::subscribers::{ActorConnections, Phase};
use crate::memory::Memory;

/// How long a gateway may take to poll again. New connections wait meanwhile.
pub(super) const POLL_WITHIN: Duration = Duration::from_millis(500);
/// How long the result of a check refuses connections, and how long it admits them.
const REFUSES_FOR: Duration = Duration::from_millis(500);
const ADMITS_FOR: Duration = Duration::from_secs(5);

/// The last check of the gateways of a full actor.
pub(super) enum GatewayCheck {
    Begun(Instant),
    Ended {
        at: Instant,
        /// Connections that have ended, or whose gateway has not polled.
        uncounted: BTreeSet<ConnId>,
    },
}

impl ActorConnections {
    /// The result of the last check. It must follow connections that end, and gateways that poll late.
    pub(super) fn uncounted(&mut self) -> Option<&mut BTreeSet<ConnId>> {
        match self.check.as_mut()? {
            GatewayCheck::Ended { uncounted, .. } => Some(uncounted),
            GatewayCheck::Begun(_) => None,
        }
    }
}

impl Connections<'_> {
    /// Refuses a further connection if the actor has the maximum, or the node has no memory for it.
    pub(crate) fn check_capacity(&mut self, actor: ActorId, memory: &dyn Memory) -> Result<(), CallError> {
        if let Some(shortage) = memory.for_connection(self.table.subscribers.len()) {
            return Err(ActorError::new(group::GUARD, code::OVERLOADED, shortage.to_string()).into());
        }
        let (table, now) = (&mut *self.table, Instant::now());
        let Some(of_actor) = table
            .by_actor
            .get_mut(&actor)
            .filter(|it| it.conns.len() >= CONNS_MAX)
        else {
            return Ok(());
        };
        let subscribers = of_actor
            .conns
            .iter()
            .filter_map(|conn| table.subscribers.get(conn));
        if let Some(GatewayCheck::Begun(began)) = of_actor.check
            && (POLL_WITHIN..ADMITS_FOR).contains(&(now - began))
        {
            let gone = subscribers.clone().filter(|it| it.phase == Phase::Gone);
            let silent = subscribers.clone().filter(|it| {
                it.awaits_gateway
                    || it
                        .relay
                        .is_some_and(|(id, _)| table.relays.is_silent_since(id, began))
            });
            let uncounted = gone.chain(silent.take(CONNS_MAX)).map(|it| it.seat.id).collect();
            of_actor.check = Some(GatewayCheck::Ended { at: now, uncounted });
        }
        let open = |uncounted: &BTreeSet<_>| of_actor.conns.len().saturating_sub(uncounted.len());
        match &of_actor.check {
            Some(GatewayCheck::Ended { at, uncounted })
                if open(uncounted) < CONNS_MAX && now < *at + ADMITS_FOR =>
            {
                return Ok(());
            }
            Some(GatewayCheck::Ended { at, uncounted }) if now < *at + REFUSES_FOR => {
                let open = open(uncounted);
                let message =
                    format!("actor {actor} has {open} open connections, at most {CONNS_MAX} are allowed");
                return Err(ActorError::new(group::ACTOR, "too_many_connections", message).into());
            }
            Some(GatewayCheck::Begun(began)) if now < *began + POLL_WITHIN => {}
            Some(GatewayCheck::Begun(_) | GatewayCheck::Ended { .. }) | None => {
                let relays: BTreeSet<_> = subscribers.filter_map(|it| Some(it.relay?.0)).collect();
                of_actor.check = Some(GatewayCheck::Begun(now));
                relays.into_iter().for_each(|id| self.ask_for_poll(id));
            }
        }
        // Routers retry after this error.
        Err(CallError::Overloaded {
            what: format!("the room for connections of actor {actor}"),
            limit: CONNS_MAX as u64,
        })
    }
}
