//! A runner at the node that has accepted its WebSocket.
//!
//! Invariant: a generation ends with its socket. Reading the socket waits only for the storage actors, never for a client.
//!
//! - `admission`: who may connect, and the first messages;
//! - `session`: reading, writing and pings;
//! - `moving`: which actors leave it, and when;
//! - `running`: the work that a move waits for, as far as only the runner knows it;
//! - `probe`: whether the JavaScript of a plain runner still runs;
//! - `phases`: the waits of traced requests;
//! - `actor`: the task of one actor, which runs its generations one after the other;
//! - `generation`, with its `tunnels` and its `queue` of what waits for the storage actor.

mod actor;
mod admission;
mod gather;
mod generation;
mod moving;
mod phases;
mod probe;
mod queue;
mod running;
mod session;
mod tunnels;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_types::ActorId;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use self::actor::Inbox;
use self::actor::Work;
pub use self::admission::Connecting;
pub(crate) use self::admission::check_names;
pub(crate) use self::tunnels::restarting;
use crate::directory::{Directory, RunnerInfo, RunnerStatus};
use crate::protocol::{Close, Protocol, ToRunner, TunnelId};
use crate::runners::Runners;
use crate::storage::SocketId;
use crate::tunnel::{Down, Downlink, Open};

/// Bytes of one message of a client, or to one.
pub const CLIENT_MESSAGE_MAX: usize = 32 << 20;
/// Bytes of one message of a runner, which may have one to a client in it.
pub const MESSAGE_MAX: usize = CLIENT_MESSAGE_MAX + (1 << 10);

/// The header of a request that may reach an actor during its grace period.
pub const SKIP_READY_WAIT: &str = "x-rivet-skip-ready-wait";

/// The longest that an actor may take to stop, and a runner after a signal. RivetKit itself ends each actor after its grace period,
/// which it does not tell.
const STOP_MAX: Duration = Duration::from_secs(60 * 60);

/// How long a runner keeps its actors without a socket, and how long the cluster waits for it to come back. A durable runner has
/// nothing that a caller has seen and that is not saved.
pub(crate) const fn lost_after(is_durable: bool) -> Duration {
    Duration::from_millis(if is_durable { 300 } else { 2000 })
}

/// The runners of this node.
#[derive(Default)]
pub(crate) struct Sockets(Mutex<BTreeMap<SocketId, Arc<Socket>>>);

impl Sockets {
    /// Puts them into the directory as they are now.
    pub(crate) fn publish(&self, directory: &Directory) {
        let sockets = self.0.lock();
        directory.publish(sockets.values().map(|socket| socket.info_now()).collect());
    }

    /// Passes the beginning of a tunnel to its actor. `None` if it is answered already.
    pub(crate) fn open(&self, open: Open, downlink: Downlink) -> Option<Inbox> {
        let socket = self.0.lock().get(&open.socket).cloned();
        let (actor, may_start) = (open.actor, open.last.is_some());
        let work = Work::Open(Box::new(open), downlink.clone());
        let inbox = socket.and_then(|socket| socket.give(actor, may_start, work));
        if inbox.is_none() {
            downlink.send(Down::Retry);
        }
        inbox
    }

    /// Lets an actor's generation on this socket delete its dictionary. The result says whether it has, or is dropped.
    pub(crate) fn delete_dictionary(&self, socket: SocketId, actor: ActorId) -> oneshot::Receiver<bool> {
        let (done, is_done) = oneshot::channel();
        let socket = self.0.lock().get(&socket).cloned();
        if let Some(socket) = socket {
            socket.give(actor, false, Work::DeleteDictionary(done));
        }
        is_done
    }

    /// Moves the actors of these runners away. Returns whether there was such a runner.
    pub(crate) fn drain(&self, is_meant: impl Fn(&RunnerInfo) -> bool, how: Leaving) -> bool {
        let sockets = self.0.lock();
        let meant = sockets.values().filter(|socket| is_meant(&socket.info));
        meant.map(|socket| socket.leave(how.clone())).count() > 0
    }

    pub(crate) fn actors(&self) -> usize {
        self.0
            .lock()
            .values()
            .map(|socket| socket.state.lock().actors.len())
            .sum()
    }

    pub(crate) fn close(&self, is_meant: impl Fn(&RunnerInfo) -> bool, close: &Close) {
        for socket in self.0.lock().values().filter(|socket| is_meant(&socket.info)) {
            socket.close(close.clone());
        }
    }
}

/// The reason after which a runner does not connect again.
pub(crate) fn eviction() -> Close {
    Close::new(1000, "ws.eviction")
}

/// Which actors leave a runner. Later cases include the earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Leaving {
    /// Those with these names, for which a better runner is there.
    Names(Arc<BTreeSet<String>>),
    /// All, some at a time.
    Drained,
    /// All at once.
    Stopping,
}

impl Leaving {
    fn includes(&self, name: &str) -> bool {
        match self {
            Self::Names(names) => names.contains(name),
            Self::Drained | Self::Stopping => true,
        }
    }
}

/// One runner.
struct Socket {
    runners: Arc<Runners>,
    /// Without its load and status.
    info: RunnerInfo,
    protocol: Protocol,
    to_runner: mpsc::Sender<Vec<u8>>,
    leaving: watch::Sender<Leaving>,
    closed: CancellationToken,
    /// Limits the questions about generations that this socket has not started.
    adoptions: Semaphore,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    actors: BTreeMap<ActorId, Inbox>,
    /// The actor of each tunnel that the runner knows.
    tunnels: BTreeMap<TunnelId, Inbox>,
    is_silent: bool,
    /// The last request that a plain runner has got.
    last_request: Option<(TunnelId, ActorId)>,
    /// Counts its responses that are no errors.
    answers: u64,
    /// Why the socket is closed.
    close: Option<Close>,
}

impl Socket {
    fn info_now(&self) -> RunnerInfo {
        let state = self.state.lock();
        let status = match *self.leaving.borrow() {
            Leaving::Drained | Leaving::Stopping => RunnerStatus::Draining,
            Leaving::Names(_) if state.is_silent => RunnerStatus::Silent,
            Leaving::Names(_) if self.is_reserve() => RunnerStatus::Reserve,
            Leaving::Names(_) => RunnerStatus::Ready,
        };
        RunnerInfo {
            actors: state.actors.len() as u32,
            status,
            ..self.info.clone()
        }
    }

    /// The next serverless runner may connect to the same node, so those stay.
    fn is_reserve(&self) -> bool {
        !self.info.is_serverless && (self.runners.cluster.is_drained(self.info.node) || self.was_blocked())
    }

    /// See [`probe`].
    fn was_blocked(&self) -> bool {
        self.runners
            .blocked
            .get(&(self.info.namespace.clone(), self.info.key.clone()))
            == Some(true)
    }

    fn set_blocked(&self, is_blocked: bool) {
        if self.was_blocked() != is_blocked {
            self.runners
                .blocked
                .insert((self.info.namespace.clone(), self.info.key.clone()), is_blocked);
        }
    }

    /// Waits while the runner does not read. Does nothing after the end of the socket.
    async fn send(&self, message: &ToRunner) {
        drop(self.to_runner.send(message.encode(self.protocol)).await);
    }

    /// Passes work to the task of an actor. With `may_begin`, a missing task is started.
    fn give(self: &Arc<Self>, actor: ActorId, may_begin: bool, work: Work) -> Option<Inbox> {
        let mut state = self.state.lock();
        if state.close.is_some() || !(may_begin || state.actors.contains_key(&actor)) {
            return None;
        }
        let inbox = state
            .actors
            .entry(actor)
            .or_insert_with(|| actor::spawn(self.clone(), actor));
        inbox.give(work);
        Some(inbox.clone())
    }

    fn leave(&self, how: Leaving) {
        self.leaving.send_if_modified(|leaving| {
            let changes = *leaving != how && (matches!(leaving, Leaving::Names(_)) || *leaving < how);
            if changes {
                *leaving = how;
            }
            changes
        });
    }

    fn close(&self, close: Close) {
        self.state.lock().close.get_or_insert(close);
        self.closed.cancel();
    }
}
