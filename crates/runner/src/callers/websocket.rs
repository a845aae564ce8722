//! A WebSocket of a client to a hosted actor.
//!
//! One that *hibernates* stays open while its actor sleeps or moves. The gateway keeps the messages that the runner has not acknowledged,
//! and sends them to the next generation. That drops those which it knows, by their numbers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::{ActorId, CallError, NodeId};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{HostedActor, OWN_MAX, Opened};
use crate::protocol::{Close, Frame, Headers, TunnelId};
use crate::runners::{PeerRequest, Runners};
use crate::socket::restarting;
use crate::tunnel::{Down, Purpose, Tunnel, Up, WINDOW};

/// The hibernating WebSockets of this node's gateway, each with the last generation that has called for it.
#[derive(Default)]
pub(crate) struct Sleepers(Mutex<BTreeMap<TunnelId, watch::Sender<u32>>>);

impl Sleepers {
    pub(crate) fn wake(&self, generation: u32, ids: &[TunnelId]) {
        let sleepers = self.0.lock();
        for called in ids.iter().filter_map(|id| sleepers.get(id)) {
            called.send_modify(|last| *last = generation.max(*last));
        }
    }
}

/// What happens on an [`ActorSocket`].
#[derive(Debug)]
pub enum SocketEvent {
    /// A message for the client. Other clients may share it.
    Message(Arc<Frame>),
    /// [`ActorSocket::has_room`] may have changed.
    Room,
    /// The end.
    Close(Close),
}

/// See the module.
pub struct ActorSocket {
    runners: Arc<Runners>,
    actor: HostedActor,
    actor_id: ActorId,
    id: TunnelId,
    state: State,
    /// Only if it hibernates.
    called: Option<watch::Receiver<u32>>,
    /// The number of the last message of the client.
    index: u16,
    unacknowledged: VecDeque<(u16, Frame)>,
    unacknowledged_cost: usize,
    /// The cost of the messages in this tunnel, and of those that the runner has taken.
    sent: (u64, u64),
}

enum State {
    Awake(Tunnel),
    /// After this generation.
    Asleep(u32),
    Resuming(BoxFuture<'static, Result<Option<Opened>, CallError>>),
}

impl Runners {
    /// Opens a WebSocket to an actor, and starts the actor if it does not run. The inner error is how the actor has refused it.
    ///
    /// # Errors
    /// When the actor cannot be reached.
    pub async fn connect(
        self: &Arc<Self>,
        actor: &HostedActor,
        (path, headers): (String, Headers),
        timeout: Duration,
    ) -> Result<Result<ActorSocket, Close>, CallError> {
        let opened = self
            .call(actor, Purpose::WebSocket { path, headers })
            .open(None, timeout)
            .await?;
        let (actor_id, id, tunnel, hibernates) = match opened {
            Some(Opened {
                actor,
                id,
                tunnel,
                first: Down::Opened { hibernates },
            }) => (actor, id, tunnel, hibernates),
            Some(Opened {
                first: Down::Close(close),
                ..
            }) => return Ok(Err(close)),
            _ => return Ok(Err(restarting())),
        };
        Ok(Ok(ActorSocket {
            runners: self.clone(),
            actor: HostedActor::by_id(actor_id, actor.namespace(), actor.name()),
            actor_id,
            id,
            state: State::Awake(tunnel),
            called: hibernates.then(|| self.sleepers.0.lock().entry(id).or_default().subscribe()),
            index: 0,
            unacknowledged: VecDeque::new(),
            unacknowledged_cost: 0,
            sent: (0, 0),
        }))
    }

    /// Tells a gateway that a generation waits for its hibernating WebSockets.
    pub(crate) fn wake_websockets(self: &Arc<Self>, gateway: NodeId, generation: u32, ids: Vec<TunnelId>) {
        if gateway == self.node {
            return self.sleepers.wake(generation, &ids);
        }
        let runners = self.clone();
        self.tasks.spawn_until_stop(async move {
            // The generation closes those that are not resumed in time.
            runners
                .ask_peer(gateway, &PeerRequest::Wake { generation, ids })
                .await;
        });
    }
}

impl ActorSocket {
    /// The id of the actor.
    pub fn actor(&self) -> ActorId {
        self.actor_id
    }

    /// Whether the next message of the client may be read.
    pub fn has_room(&self) -> bool {
        self.sent.0.saturating_sub(self.sent.1) < WINDOW && (self.unacknowledged_cost as u64) < WINDOW
    }

    /// Sends a message of the client. It wakes the actor.
    pub fn send(&mut self, frame: Frame) {
        self.index = self.index.wrapping_add(1);
        if self.called.is_some() {
            self.unacknowledged_cost += frame.cost();
            self.unacknowledged.push_back((self.index, frame.clone()));
        }
        match &mut self.state {
            State::Awake(tunnel) => {
                self.sent.0 += frame.cost() as u64;
                tunnel.send(Up::Message(self.index, frame));
            }
            State::Asleep(_) => self.resume(),
            State::Resuming(_) => {}
        }
    }

    fn resume(&mut self) {
        let (runners, actor, id) = (self.runners.clone(), self.actor.clone(), self.id);
        self.state = State::Resuming(Box::pin(async move {
            runners
                .call(&actor, Purpose::Resume)
                .open(Some(id), OWN_MAX)
                .await
        }));
    }

    /// Cancel safe.
    pub async fn next(&mut self) -> SocketEvent {
        loop {
            let down = match (&mut self.state, &mut self.called) {
                (State::Awake(tunnel), _) => tunnel.next().await,
                (State::Asleep(ended), Some(called)) => {
                    drop(called.wait_for(|generation| generation > ended).await);
                    self.resume();
                    continue;
                }
                (State::Asleep(_), None) => Down::Close(restarting()),
                (State::Resuming(opening), _) => match opening.await {
                    Ok(Some(Opened {
                        mut tunnel, first, ..
                    })) => {
                        self.sent = (self.unacknowledged_cost as u64, 0);
                        for (index, frame) in &self.unacknowledged {
                            tunnel.send(Up::Message(*index, frame.clone()));
                        }
                        self.state = State::Awake(tunnel);
                        first
                    }
                    _ => Down::Close(restarting()),
                },
            };
            match down {
                Down::Message(frame) => return SocketEvent::Message(frame),
                Down::Window(total) => self.sent.1 = total,
                Down::Ack(index) => self.acknowledge(index),
                Down::Passed | Down::Opened { .. } => {}
                Down::Asleep(_) if !self.unacknowledged.is_empty() => self.resume(),
                Down::Asleep(generation) => (self.state, self.sent) = (State::Asleep(generation), (0, 0)),
                down => {
                    (self.state, self.called) = (State::Asleep(u32::MAX), None);
                    return SocketEvent::Close(match down {
                        Down::Close(close) => close,
                        _ => restarting(),
                    });
                }
            }
            return SocketEvent::Room;
        }
    }

    fn acknowledge(&mut self, index: u16) {
        // The numbers wrap around, and a window has less than half of them.
        let is_acknowledged = |(first, _): &mut (u16, Frame)| index.wrapping_sub(*first) <= u16::MAX / 2;
        while let Some((_, frame)) = self.unacknowledged.pop_front_if(is_acknowledged) {
            self.unacknowledged_cost -= frame.cost();
        }
    }

    /// Tells the actor that the client has gone. An actor that sleeps is woken for that, and first gets the last messages.
    pub async fn close(mut self, close: Close) {
        if matches!(self.state, State::Asleep(_)) && self.called.is_some() {
            self.resume();
        }
        while matches!(self.state, State::Resuming(_)) {
            self.next().await;
        }
        if let State::Awake(tunnel) = &mut self.state {
            tunnel.send(Up::Close(close));
        }
    }
}

impl Drop for ActorSocket {
    fn drop(&mut self) {
        self.runners.sleepers.0.lock().remove(&self.id);
    }
}
