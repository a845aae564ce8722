//! Finds a plain runner whose event loop is blocked. Pings cannot: from RivetKit 2.3 on, a native thread answers them.
//!
//! Its socket is closed, which frees its actors. It connects again, and is a reserve until an actor has started on it: the probe may be wrong.
//! Not here: durable runners, whose preload ends such a process.

use std::time::Duration;

use clinch_types::ActorId;

use super::Socket;
use crate::protocol::{Close, RequestHead, TunnelId};
use crate::tunnel::{Open, Purpose, Tunnel};

/// How long a request runs before the probe is sent, and the time between two looks for its answer.
const PAUSE: Duration = Duration::from_secs(3);
/// Looks after which a probe counts as unanswered. They are counted, because this node may be paused.
const LOOKS: u32 = 2;
/// Unanswered probes in a row after which the runner is given up.
const PROBES: u32 = 6;
/// RivetKit's JavaScript refuses this without calling the program.
pub(super) const PATH: &str = "/inspector/clinch-probe";

pub(super) async fn until_blocked(socket: &Socket) -> Close {
    let info = &socket.info;
    if info.is_durable || info.is_serverless || info.rivetkit.is_none() || !socket.protocol.is_envoy() {
        return std::future::pending().await;
    }
    loop {
        let request = socket.state.lock().last_request;
        tokio::time::sleep(PAUSE).await;
        let unanswered = request.filter(|(id, _)| socket.state.lock().tunnels.contains_key(id));
        if let Some((request, actor)) = unanswered
            && stays_blocked(socket, request, actor).await
        {
            tracing::warn!(
                runner = info.key,
                "the event loop of a runner is blocked for 40 s, so its actors go to other runners: restart its process"
            );
            socket.set_blocked(true);
            return Close::new(1011, "ws.timed_out");
        }
    }
}

async fn stays_blocked(socket: &Socket, request: TunnelId, actor: ActorId) -> bool {
    let mut probes = 0;
    // The action may still answer.
    while probes < PROBES || socket.state.lock().tunnels.contains_key(&request) {
        if !is_blocked(socket, actor).await {
            return false;
        }
        probes += 1;
    }
    true
}

async fn is_blocked(socket: &Socket, actor: ActorId) -> bool {
    let runners = &socket.runners;
    let head = RequestHead {
        method: "GET".to_owned(),
        path: PATH.to_owned(),
        headers: Vec::new(),
    };
    let open = Open {
        socket: socket.info.socket,
        actor,
        last: None,
        purpose: Purpose::Request(head, Some(Vec::new())),
    };
    let id = runners.draw_tunnel();
    let Ok(mut tunnel) = Tunnel::open(runners, runners.node, id, open).await else {
        return false;
    };
    let answers = socket.state.lock().answers;
    for _ in 0..LOOKS {
        // Without a route, the runner has not got it, or its answer waits for the storage actor.
        if tokio::time::timeout(PAUSE, tunnel.next()).await.is_ok()
            || !socket.state.lock().tunnels.contains_key(&id)
        {
            return false;
        }
    }
    // Otherwise only this actor is slow.
    socket.state.lock().answers == answers
}
