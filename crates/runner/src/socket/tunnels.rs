//! The requests and WebSockets of one generation: what their messages become in each direction. Pure, apart from the time and from
//! messages to gateways that carry nothing of the actor.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use clinch_types::NodeId;
use serde::Deserialize;
use tokio::time::Instant;

use super::queue::Held;
use crate::protocol::{
    Close, Frame, Headers, Input, Output, Protocol, Recipient, RequestHead, ResponseHead, ToRunner, TunnelId,
};
use crate::storage::Hibernating;
use crate::tunnel::{Down, Downlink, Share, Up, WINDOW, WINDOW_STEP};

/// Bytes of one message to a gateway. Longer bodies go in pieces.
pub(crate) const PIECE_MAX: usize = 8 << 20;
/// Tells the preload that this node never runs a call again. Without it, the preload refuses the call.
const NO_RERUN: &str = "x-clinch-marked";
/// The requests that get that header. The preload cannot tell the last kind, which is raw, from an action.
const NO_RERUN_PATHS: [&str; 3] = ["/action/", "/queue/", "/request/action/"];
/// Lets the preload refuse a WebSocket that the runner opens only in a later generation. Numbers of generations can repeat after an import.
const GENERATION_TAG: &str = "x-clinch-generation-tag";
/// Begins the error with which a runner refuses a request or a WebSocket that has not reached its actor.
const NOT_REACHED: &str = "envoy.actor_";

/// Adds that header to a request for a durable runner.
pub(super) fn announce_no_rerun(head: &mut RequestHead) {
    if NO_RERUN_PATHS.iter().any(|path| head.path.starts_with(path)) {
        head.headers.retain(|(name, _)| name != NO_RERUN);
        head.headers.push((NO_RERUN.to_owned(), "1".to_owned()));
    }
}

/// Adds [`GENERATION_TAG`] to a WebSocket for a durable runner.
pub(super) fn add_tag(headers: &mut Headers, tag: u128) {
    headers.retain(|(name, _)| name != GENERATION_TAG);
    headers.push((GENERATION_TAG.to_owned(), format!("{tag:x}")));
}

/// The reason after which RivetKit's clients connect again.
pub(crate) fn restarting() -> Close {
    Close::new(1012, "actor.restarting")
}

/// A WebSocket may still wait in the runner when its actor stops. RivetKit's clients would take the runner's refusal for final.
fn for_client(close: Close) -> Close {
    if close.reason.starts_with(NOT_REACHED) {
        restarting()
    } else {
        close
    }
}

/// What the caller must do after a message.
#[derive(Default)]
pub(super) struct Effects {
    pub(super) to_runner: Vec<ToRunner>,
    pub(super) to_gateways: Vec<Held>,
    /// The tunnels of which the runner's messages are wanted from now on, or no more.
    pub(super) routes: Vec<(TunnelId, bool)>,
}

/// See the module.
pub(super) struct Tunnels {
    to: Recipient,
    protocol: Protocol,
    /// Whether the runner is told that the caller of an action or message has left.
    aborts_calls: bool,
    open: BTreeMap<TunnelId, Tunnel>,
    /// WebSockets from before this generation whose gateway has not resumed them yet, with what the actor has sent meanwhile.
    restored: BTreeMap<TunnelId, Vec<(Output, Share)>>,
    /// The last different messages to clients, the newest first.
    recent: VecDeque<Weak<Frame>>,
    /// The number of requests without a response.
    unanswered: usize,
    websockets: usize,
    /// Whether the runner has the command to stop.
    pub(super) is_stopping: bool,
    pub(super) effects: Effects,
}

struct Tunnel {
    downlink: Downlink,
    /// The number of the last message to the runner.
    index: u16,
    /// Bytes from the gateway, and those that were acknowledged.
    received: (u64, u64),
    /// Whether it has opened a connection of RivetKit's client, and not a raw WebSocket.
    is_connection: bool,
    kind: Kind,
}

enum Kind {
    Request {
        began: Instant,
        is_action: bool,
        /// Whether its caller in Rust must be told that the response has no markers.
        is_unmarked: bool,
        /// Whether the tunnel stays until the response, also without its caller.
        outlives_caller: bool,
        /// Before version 8, a streamed body is collected here.
        collected: Option<Box<(RequestHead, Vec<u8>)>>,
    },
    /// With the bytes of the chunks so far, and those that the client has taken.
    Response(u64, u64),
    WebSocket {
        hibernates: bool,
    },
}

impl Tunnels {
    pub(super) fn new(
        to: Recipient,
        protocol: Protocol,
        aborts_calls: bool,
        restored: &[Hibernating],
    ) -> Self {
        Self {
            to,
            protocol,
            aborts_calls,
            open: BTreeMap::new(),
            restored: restored.iter().map(|(id, _)| (*id, Vec::new())).collect(),
            recent: VecDeque::new(),
            unanswered: 0,
            websockets: 0,
            is_stopping: false,
            effects: Effects {
                routes: restored.iter().map(|(id, _)| (*id, true)).collect(),
                ..Effects::default()
            },
        }
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    pub(super) fn websockets(&self) -> usize {
        self.websockets
    }

    pub(super) fn has_unanswered(&self) -> bool {
        self.unanswered > 0
    }

    /// Whether an action is unanswered that had begun by this time.
    pub(super) fn has_action_from(&self, time: Instant) -> bool {
        self.has_unanswered()
            && self.open.values().any(
                |tunnel| matches!(tunnel.kind, Kind::Request { began, is_action: true, .. } if began <= time),
            )
    }

    /// Whether a stream, or a request other than an action, is open that had come by this time.
    pub(super) fn has_other_from(&self, time: Instant) -> bool {
        let is_other =
            |kind: &Kind| matches!(kind, Kind::Request { is_action: false, .. } | Kind::Response(..));
        self.open.len() > self.websockets
            && self
                .open
                .values()
                .any(|tunnel| is_other(&tunnel.kind) && tunnel.downlink.opened() <= time)
    }

    /// Sends a `GET` of the node itself, which is no tunnel. Its sender takes the response, and removes the route.
    pub(super) fn ask(&mut self, id: TunnelId, path: &str, headers: Headers) {
        let head = RequestHead {
            method: "GET".to_owned(),
            path: path.to_owned(),
            headers,
        };
        let input = Input::Request {
            to: self.recipient(),
            head,
            body: Some(Vec::new()),
        };
        self.effects.routes.push((id, true));
        self.effects
            .to_runner
            .push(ToRunner::Tunnel { id, index: 0, input });
    }

    /// Whether a response is being streamed, or a request has run for this long.
    pub(super) fn has_long_request(&self, long: Duration) -> bool {
        self.open.values().any(|tunnel| match tunnel.kind {
            Kind::Request { began, .. } => began.elapsed() >= long,
            Kind::Response(..) => true,
            Kind::WebSocket { .. } => false,
        })
    }

    /// RivetKit passes a request to an actor that stops only if it names no generation.
    fn recipient(&self) -> Recipient {
        (self.to.0.clone(), if self.is_stopping { 0 } else { self.to.1 })
    }

    fn insert(&mut self, downlink: Downlink, kind: Kind, first: Option<Input>) {
        let id = downlink.id();
        let is_connection = matches!(&first, Some(Input::Open { path, .. }) if path.starts_with("/connect"));
        self.websockets += usize::from(matches!(kind, Kind::WebSocket { .. }));
        self.effects.routes.push((id, true));
        self.effects
            .to_runner
            .extend(first.map(|input| ToRunner::Tunnel { id, index: 0, input }));
        self.open.insert(
            id,
            Tunnel {
                downlink,
                index: 0,
                received: (0, 0),
                is_connection,
                kind,
            },
        );
    }

    fn remove(&mut self, id: TunnelId) -> Option<Tunnel> {
        self.effects.routes.push((id, false));
        let tunnel = self.open.remove(&id)?;
        self.unanswered -= usize::from(matches!(tunnel.kind, Kind::Request { .. }));
        self.websockets -= usize::from(matches!(tunnel.kind, Kind::WebSocket { .. }));
        Some(tunnel)
    }

    pub(super) fn request(
        &mut self,
        downlink: Downlink,
        head: RequestHead,
        body: Option<Vec<u8>>,
        is_unmarked: bool,
    ) {
        let (began, is_action) = (Instant::now(), head.path.starts_with("/action/"));
        let is_call = is_action || head.path.starts_with("/queue/");
        let outlives_caller = is_call && body.is_some() && !self.aborts_calls;
        if body.is_none() {
            downlink.send(Down::Passed);
        }
        self.unanswered += 1;
        let (collected, first) = match body {
            None if !self.protocol.has_windows() => (Some(Box::new((head, Vec::new()))), None),
            body => (
                None,
                Some(Input::Request {
                    to: self.recipient(),
                    head,
                    body,
                }),
            ),
        };
        self.insert(
            downlink,
            Kind::Request {
                began,
                is_action,
                is_unmarked,
                outlives_caller,
                collected,
            },
            first,
        );
    }

    pub(super) fn websocket(&mut self, downlink: Downlink, path: String, mut headers: Headers) {
        if self.protocol == Protocol::Runner5 {
            name_an_encoding(&mut headers);
        }
        let open = Input::Open {
            to: self.recipient(),
            path,
            headers,
        };
        self.insert(downlink, Kind::WebSocket { hibernates: false }, Some(open));
    }

    pub(super) fn resume(&mut self, downlink: Downlink) {
        let id = downlink.id();
        let Some(meanwhile) = self.restored.remove(&id) else {
            return downlink.send(Down::Close(restarting()));
        };
        downlink.send(Down::Passed);
        self.insert(downlink, Kind::WebSocket { hibernates: true }, None);
        for (output, share) in meanwhile {
            self.output(id, output, share);
        }
    }

    /// Closes the WebSockets that were not resumed.
    pub(super) fn close_restored(&mut self) {
        for id in std::mem::take(&mut self.restored).into_keys() {
            let input = Input::Close(Close::new(1001, "the client is gone"));
            self.effects
                .to_runner
                .push(ToRunner::Tunnel { id, index: 0, input });
            self.effects.routes.push((id, false));
        }
    }

    /// A message of the gateway. While the actor stops, one of a hibernating WebSocket is left to the next generation.
    pub(super) fn up(&mut self, id: TunnelId, up: Up, is_stopping: bool) {
        let Some(tunnel) = self.open.get_mut(&id) else {
            return;
        };
        if matches!(up, Up::Close(_))
            && matches!(tunnel.kind, Kind::Request { outlives_caller, .. } if outlives_caller)
        {
            return tunnel.downlink.forget();
        }
        tunnel.index = tunnel.index.wrapping_add(1);
        let input = match (up, &mut tunnel.kind) {
            (Up::Close(close), kind) => {
                let input = match kind {
                    Kind::WebSocket { .. } => Input::Close(close),
                    Kind::Request { .. } | Kind::Response(..) => Input::Abort(self.to.clone()),
                };
                let index = tunnel.index;
                tunnel.downlink.forget();
                self.effects.to_runner.push(ToRunner::Tunnel { id, index, input });
                return drop(self.remove(id));
            }
            (
                Up::Chunk { body, is_last },
                Kind::Request {
                    collected: collected @ Some(_),
                    ..
                },
            ) => {
                let len = body.len();
                collected
                    .iter_mut()
                    .for_each(|request| request.1.extend_from_slice(&body));
                let whole = collected.take_if(|_| is_last);
                tunnel.acknowledge(len);
                let Some((head, body)) = whole.map(|request| *request) else {
                    return;
                };
                tunnel.index = 0;
                Input::Request {
                    to: self.to.clone(),
                    head,
                    body: Some(body),
                }
            }
            (Up::Chunk { body, is_last }, Kind::Request { .. } | Kind::Response(..)) => {
                Input::Chunk { body, is_last }
            }
            (Up::Window(total), Kind::Response(sent, taken)) if self.protocol.has_windows() => {
                *taken = total.min(*sent);
                Input::Window(*taken)
            }
            (Up::Message(..), Kind::WebSocket { hibernates: true }) if is_stopping => return,
            (Up::Message(index, frame), Kind::WebSocket { .. }) => {
                tunnel.index = index;
                tunnel.acknowledge(frame.cost());
                Input::Message(frame)
            }
            _ => return,
        };
        let index = tunnel.index;
        self.effects.to_runner.push(ToRunner::Tunnel { id, index, input });
    }

    /// At a stop, RivetKit closes its connections without a reason. Their calls would fail without a code, and a client that has no
    /// `Init` yet would give up.
    pub(super) fn name_restart(&self, id: TunnelId, close: &mut Close) {
        if close.reason.is_empty() && self.open.get(&id).is_some_and(|tunnel| tunnel.is_connection) {
            *close = restarting();
        }
    }

    /// A message of the runner.
    pub(super) fn output(&mut self, id: TunnelId, output: Output, share: Share) {
        if let Some(meanwhile) = self.restored.get_mut(&id) {
            return meanwhile.push((output, share));
        }
        let Some(tunnel) = self.open.get_mut(&id) else {
            return;
        };
        let downs = match (output, &mut tunnel.kind) {
            (Output::Window(total), Kind::Request { .. } | Kind::Response(..)) => {
                return tunnel.downlink.send(Down::Window(total));
            }
            (Output::CancelBody, Kind::Request { .. } | Kind::Response(..)) => {
                return tunnel.downlink.send(Down::CancelBody);
            }
            (Output::Ack(index), Kind::WebSocket { .. }) => return tunnel.downlink.send(Down::Ack(index)),
            (Output::Response(head), Kind::Request { .. })
                if head.has_chunks && tunnel.downlink.has_ended() =>
            {
                return self.abort(id, "the caller has left");
            }
            (Output::Response(mut head), Kind::Request { is_unmarked, .. }) => {
                if *is_unmarked {
                    crate::arguments::announce(&mut head.headers);
                }
                tunnel.kind = Kind::Response(0, 0);
                self.unanswered -= 1;
                response(head)
            }
            (Output::Chunk { body, is_last }, Kind::Response(sent, taken)) => {
                *sent += body.len() as u64;
                // Before version 8 there are no windows.
                let most = if self.protocol.has_windows() {
                    4 * WINDOW
                } else {
                    PIECE_MAX as u64
                };
                if *sent - *taken > most {
                    return self.abort(id, "the runner sends a response faster than its client reads it");
                }
                vec![Down::Chunk { body, is_last }]
            }
            (Output::Abort, Kind::Request { .. } | Kind::Response(..)) => {
                vec![Down::perhaps("the actor has broken off its response")]
            }
            (Output::Opened { hibernates: does }, Kind::WebSocket { hibernates }) => {
                *hibernates = does;
                vec![Down::Opened { hibernates: does }]
            }
            (Output::Message(frame), Kind::WebSocket { .. })
                if frame.data.len() > crate::CLIENT_MESSAGE_MAX =>
            {
                let close = Close::new(1011, "message.outgoing_too_long");
                self.effects
                    .to_gateways
                    .push((tunnel.downlink.clone(), Down::Close(close.clone()), None));
                let (index, input) = (tunnel.index.wrapping_add(1), Input::Close(close));
                self.effects.to_runner.push(ToRunner::Tunnel { id, index, input });
                return drop(self.remove(id));
            }
            (Output::Message(frame), Kind::WebSocket { .. }) => {
                vec![Down::Message(shared(&mut self.recent, frame))]
            }
            (Output::Close { hibernates: true, .. }, Kind::WebSocket { hibernates: true }) => return,
            (Output::Close { close, .. }, Kind::WebSocket { .. }) => vec![Down::Close(for_client(close))],
            _ => return,
        };
        let is_last = downs.last().is_some_and(Down::is_last);
        let held = downs
            .into_iter()
            .map(|down| (tunnel.downlink.clone(), down, share.clone()));
        self.effects.to_gateways.extend(held);
        if is_last {
            self.remove(id);
        }
    }

    /// Lets the gateway look for the actor again, for a request that has not begun.
    pub(super) fn send_again(&mut self, id: TunnelId) {
        if let Some(tunnel) = self.remove(id) {
            self.effects
                .to_gateways
                .push((tunnel.downlink, Down::Retry, None));
        }
    }

    fn abort(&mut self, id: TunnelId, reason: &str) {
        let Some(tunnel) = self.remove(id) else { return };
        tunnel.downlink.send(Down::perhaps(reason));
        let (index, input) = (tunnel.index.wrapping_add(1), Input::Abort(self.to.clone()));
        self.effects.to_runner.push(ToRunner::Tunnel { id, index, input });
    }

    /// The WebSockets that stay open if the generation ends in order.
    pub(super) fn hibernating(&self) -> Vec<(TunnelId, NodeId)> {
        let all = self
            .open
            .iter()
            .filter(|(_, tunnel)| matches!(tunnel.kind, Kind::WebSocket { hibernates: true }));
        all.map(|(id, tunnel)| (*id, tunnel.downlink.gateway())).collect()
    }

    /// Ends all tunnels after the generation. A request that has reached the runner is never run again.
    pub(super) fn end(&mut self, is_hibernating: bool, close: &Close, reason: &str) {
        self.effects
            .routes
            .extend(self.restored.keys().map(|id| (*id, false)));
        self.websockets = 0;
        for (id, tunnel) in std::mem::take(&mut self.open) {
            self.effects.routes.push((id, false));
            tunnel.downlink.send(match tunnel.kind {
                Kind::Request { .. } | Kind::Response(..) => Down::perhaps(reason),
                Kind::WebSocket { hibernates: true } if is_hibernating => Down::Asleep(self.to.1),
                Kind::WebSocket { .. } => Down::Close(close.clone()),
            });
        }
    }
}

impl Tunnel {
    fn acknowledge(&mut self, bytes: usize) {
        let (received, acknowledged) = &mut self.received;
        *received += bytes as u64;
        if *received - *acknowledged >= WINDOW_STEP {
            *acknowledged = *received;
            self.downlink.send(Down::Window(*received));
        }
    }
}

/// The copies of an event share their memory. Those of several encodings and events may alternate.
fn shared(recent: &mut VecDeque<Weak<Frame>>, frame: Frame) -> Arc<Frame> {
    const RECENT_MAX: usize = 16;
    let known = recent
        .iter()
        .filter_map(Weak::upgrade)
        .find(|known| **known == frame);
    known.unwrap_or_else(|| {
        let frame = Arc::new(frame);
        recent.truncate(RECENT_MAX - 1);
        recent.push_front(Arc::downgrade(&frame));
        frame
    })
}

/// RivetKit 2.0.33 never opens a WebSocket whose sub-protocols name no encoding.
fn name_an_encoding(headers: &mut Headers) {
    const NAME: &str = "sec-websocket-protocol";
    const JSON: &str = "rivet_encoding.json";
    match headers.iter_mut().find(|(name, _)| name == NAME) {
        Some((_, offered)) if offered.contains("rivet_encoding.") => {}
        Some((_, offered)) => offered.extend([", ", JSON]),
        None => headers.push((NAME.into(), JSON.into())),
    }
}

/// Whether this is RivetKit's answer for this failure of a call, in any encoding.
fn is_failure(head: &ResponseHead, group: &str, code: &str) -> bool {
    #[derive(Deserialize)]
    struct Failure {
        group: String,
        code: String,
    }
    if head.status < 500 || head.has_chunks {
        return false;
    }
    let body = head.body.as_slice();
    let failure: Option<Failure> = serde_json::from_slice(body)
        .ok()
        .or_else(|| ciborium::from_reader(body).ok());
    // BARE has two bytes of its version, and then each text behind its length.
    let mut texts = Vec::new();
    for text in [group, code] {
        texts.extend(u8::try_from(text.len()).ok());
        texts.extend_from_slice(text.as_bytes());
    }
    body.get(2..).is_some_and(|bare| bare.starts_with(&texts))
        || failure.is_some_and(|failure| failure.group == group && failure.code == code)
}

/// Whether this is how the preload refuses a call that it has held back in a shutdown. No node gives that code, so no action passes it on.
pub(super) fn was_held_back(head: &ResponseHead) -> bool {
    is_failure(head, "guard", "actor_stopped_while_waiting")
}

/// The messages for the beginning of a response.
fn response(mut head: ResponseHead) -> Vec<Down> {
    let header = |name: &str| {
        head.headers
            .iter()
            .find(|(known, _)| known.eq_ignore_ascii_case(name))
    };
    // The runner says that the request has not reached the actor. The answers of actors have the second header.
    let is_refused = header("x-rivet-error").is_some_and(|(_, error)| error.starts_with(NOT_REACHED));
    if head.status == 503 && is_refused && header("x-rivet-actor-generation").is_none() {
        return vec![Down::Retry];
    }
    // A stop has cut the call off, and RivetKit's client would send it again.
    if is_failure(&head, "actor", "dropped_reply") {
        return vec![Down::perhaps("the actor stopped before it answered")];
    }
    if head
        .headers
        .iter()
        .map(|(name, value)| name.len() + value.len() + 8)
        .sum::<usize>()
        > PIECE_MAX / 8
    {
        return vec![Down::perhaps(
            "the headers of the actor's response have more than 1 MiB",
        )];
    }
    if head.body.len() <= PIECE_MAX {
        return vec![Down::Response(head)];
    }
    let (body, has_chunks) = (
        std::mem::take(&mut head.body),
        std::mem::replace(&mut head.has_chunks, true),
    );
    let count = body.len().div_ceil(PIECE_MAX);
    let pieces = (1..)
        .zip(body.chunks(PIECE_MAX))
        .map(|(number, piece)| Down::Chunk {
            body: piece.to_vec(),
            is_last: number == count && !has_chunks,
        });
    std::iter::once(Down::Response(head)).chain(pieces).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_a_stop_has_cut_off_has_an_unknown_outcome() {
        for (status, code, is_unknown) in [
            (500, "dropped_reply", true),
            (500, "other_failure", false),
            (200, "dropped_reply", false),
        ] {
            let json = serde_json::json!({"code": code, "group": "actor", "message": "dropped_reply"});
            let mut cbor = Vec::new();
            ciborium::into_writer(&json, &mut cbor).unwrap();
            let bare = format!("\x04\x00\x05actor\x0d{code}\x00");
            for body in [json.to_string().into_bytes(), cbor, bare.into_bytes()] {
                let downs = response(ResponseHead {
                    status,
                    headers: Vec::new(),
                    body,
                    has_chunks: false,
                });
                assert_eq!(
                    matches!(downs[..], [Down::Failed(_)]),
                    is_unknown,
                    "{status} {code}"
                );
            }
        }
    }

    #[test]
    fn a_call_that_a_shutdown_has_held_back_is_sent_again() {
        for (status, code, is_sent_again) in [
            (500, "actor_stopped_while_waiting", true),
            (503, "actor_stopped_while_waiting", true),
            (200, "actor_stopped_while_waiting", false),
            (500, "called_actor_stopped_while_waiting", false),
        ] {
            let json = serde_json::json!({"code": code, "group": "guard"});
            let head = ResponseHead {
                status,
                headers: Vec::new(),
                body: json.to_string().into_bytes(),
                has_chunks: false,
            };
            assert_eq!(was_held_back(&head), is_sent_again, "{status} {code}");
        }
    }

    #[test]
    fn a_websocket_that_has_not_reached_its_actor_may_connect_again() {
        let reason_after = |reason: &str| for_client(Close::new(1011, reason)).reason;
        for refusal in ["envoy.actor_generation_mismatch", "envoy.actor_not_found"] {
            assert_eq!(reason_after(refusal), "actor.restarting");
        }
        assert_eq!(reason_after("user.forbidden"), "user.forbidden");
    }
}
