//! One destination: its address, its connection, and the current attempt to connect.
//!
//! Invariant: at most one task per peer dials. A caller waits for the outcome of one attempt, at most until its
//! deadline. A failed attempt fails all callers that waited for it, with the reason. The next caller starts the next
//! attempt, after a pause that doubles each time.

use std::sync::Arc;

use parking_lot::Mutex;
use rand::RngExt;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::close;
use crate::dial::{Route, dial};
use crate::inbound::Side;
use crate::link::Link;
use crate::profile::Distance;
use crate::shared::Shared;
use crate::{Dest, TransportError};

/// A destination.
#[derive(Debug)]
pub(crate) struct Peer {
    dest: Dest,
    state: Mutex<State>,
    /// Notified when the phase changes or an attempt ends.
    changed: Notify,
    /// Notified when the address changes, which ends the pause or restarts the attempt.
    rerouted: Notify,
}

#[derive(Debug)]
struct State {
    address: Option<String>,
    /// Whether there has been a connection since the address was set.
    was_reached: bool,
    phase: Phase,
    /// The number of attempts started and ended. An attempt is identified by its number.
    begun: u64,
    ended: u64,
    /// Consecutive failed attempts.
    failures: u32,
    retry_at: Option<Instant>,
    last_error: Option<Arc<str>>,
    /// The route was removed: no further attempts.
    forgotten: bool,
    /// A connection to a far peer stays open.
    distance: Distance,
    used_at: Instant,
}

#[derive(Debug)]
enum Phase {
    Idle,
    Dialling,
    Up(Arc<Link>),
}

impl Peer {
    pub(crate) fn new(dest: Dest, address: Option<String>) -> Self {
        let state = State {
            address,
            was_reached: false,
            phase: Phase::Idle,
            begun: 0,
            ended: 0,
            failures: 0,
            retry_at: None,
            last_error: None,
            forgotten: false,
            distance: Distance::Near,
            used_at: Instant::now(),
        };
        Self {
            dest,
            state: Mutex::new(state),
            changed: Notify::new(),
            rerouted: Notify::new(),
        }
    }

    pub(crate) fn dest(&self) -> &Dest {
        &self.dest
    }

    /// The address at which the peer is connected.
    pub(crate) fn connected_at(&self) -> Option<String> {
        let source = self.up()?.source.map(|source| source.to_string());
        source.or_else(|| self.state.lock().address.clone())
    }

    /// Records that the peer is in use.
    pub(crate) fn touch(&self) {
        self.state.lock().used_at = Instant::now();
    }

    pub(crate) fn used_at(&self) -> Instant {
        self.state.lock().used_at
    }

    /// The link, if the peer is connected.
    pub(crate) fn up(&self) -> Option<Arc<Link>> {
        match &self.state.lock().phase {
            Phase::Up(link) => Some(link.clone()),
            Phase::Idle | Phase::Dialling => None,
        }
    }

    /// Sets the address to dial. An existing connection stays, since a peer is identified by its certificate.
    pub(crate) fn set_address(&self, address: String) {
        let mut state = self.state.lock();
        if state.address.as_ref() == Some(&address) {
            return;
        }
        state.address = Some(address);
        state.was_reached = false;
        state.failures = 0;
        state.retry_at = None;
        drop(state);
        self.rerouted.notify_waiters();
    }

    /// Sets how far away the peer is. An open connection with the wrong windows is replaced.
    pub(crate) fn set_distance(self: &Arc<Self>, distance: Distance, shared: &Arc<Shared>) {
        let link = {
            let mut state = self.state.lock();
            state.distance = distance;
            match &state.phase {
                Phase::Up(link) => Some(link.clone()),
                Phase::Idle | Phase::Dialling => None,
            }
        };
        match link {
            Some(link) => self.judge_distance(&link),
            None => self.stay_connected(shared),
        }
    }

    /// Closes a link whose windows were chosen for another distance.
    fn judge_distance(&self, link: &Link) {
        if link.distance() != self.state.lock().distance {
            link.close(close::UNUSED, "the peer is in another region than assumed");
        }
    }

    /// Dials a far peer unless there is a connection or an attempt, so that a call finds a connection.
    fn stay_connected(self: &Arc<Self>, shared: &Arc<Shared>) {
        let mut state = self.state.lock();
        if state.distance == Distance::Far && matches!(state.phase, Phase::Idle) {
            // An error means that this process is stopping, or that the route was removed.
            let _ended = self.begin(&mut state, shared);
        }
    }

    /// Closes the connection and stops dialling.
    pub(crate) fn forget(&self) {
        let link = {
            let mut state = self.state.lock();
            state.forgotten = true;
            match &state.phase {
                Phase::Up(link) => Some(link.clone()),
                Phase::Idle | Phase::Dialling => None,
            }
        };
        if let Some(link) = link {
            link.close(close::UNUSED, "no longer needed");
        }
        self.rerouted.notify_waiters();
    }

    /// The link to this peer. Dials if there is none. Cancel-safe: the attempt continues for the next caller.
    pub(crate) async fn link(
        self: &Arc<Self>,
        shared: &Arc<Shared>,
        until: Instant,
    ) -> Result<Arc<Link>, TransportError> {
        if let Some(link) = self.up() {
            return Ok(link);
        }
        let mut attempt = None;
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.state.lock();
                if let Phase::Up(link) = &state.phase {
                    return Ok(link.clone());
                }
                let number = match (attempt, &state.phase) {
                    (Some(number), _) if state.ended >= number => {
                        let reason = state.last_error.as_deref().unwrap_or("connecting failed");
                        return Err(self.not_sent(reason));
                    }
                    (Some(number), _) => number,
                    (None, Phase::Dialling) => state.begun,
                    (None, _) => self.begin(&mut state, shared)?,
                };
                attempt = Some(number);
            }
            // `changed` was created before the check, so no notification is missed in between.
            if timeout_at(until, changed).await.is_err() {
                let state = self.state.lock();
                let address = state.address.as_deref().unwrap_or("no address");
                let last = state
                    .last_error
                    .as_deref()
                    .map_or(String::new(), |e| format!("; before that: {e}"));
                return Err(self.not_sent(&format!("no connection to {address} before the deadline{last}")));
            }
        }
    }

    /// Starts an attempt and returns its number.
    fn begin(self: &Arc<Self>, state: &mut State, shared: &Arc<Shared>) -> Result<u64, TransportError> {
        if shared.stop.is_cancelled() {
            return Err(self.not_sent("shutting down"));
        }
        if state.forgotten || state.address.is_none() {
            return Err(self.not_sent("no address is known"));
        }
        state.phase = Phase::Dialling;
        state.begun += 1;
        shared.tracker.spawn(run(self.clone(), shared.clone()));
        Ok(state.begun)
    }

    fn not_sent(&self, reason: &str) -> TransportError {
        TransportError::NotSent {
            peer: self.dest.clone(),
            reason: reason.to_owned(),
        }
    }

    fn failed(&self, shared: &Shared, reason: &str) {
        let config = &shared.config;
        let mut state = self.state.lock();
        let pause = config
            .backoff_min
            .saturating_mul(1 << state.failures.min(16))
            .min(config.backoff_max);
        // A random share of the pause, at least half. Otherwise all peers of a lost node would reconnect at the same
        // moment.
        let jittered = pause.mul_f64(shared.rng.lock().random_range(0.5..=1.0));
        state.failures = state.failures.saturating_add(1);
        state.retry_at = Some(Instant::now() + jittered);
        state.last_error = Some(reason.into());
        state.phase = Phase::Idle;
        state.ended = state.begun;
        drop(state);
        self.changed.notify_waiters();
    }

    /// Stores a new link. Returns false if the route was removed meanwhile.
    fn connected(&self, link: &Arc<Link>) -> bool {
        let mut state = self.state.lock();
        let wanted = !state.forgotten;
        if wanted {
            state.phase = Phase::Up(link.clone());
            state.was_reached = true;
            state.failures = 0;
            state.retry_at = None;
            state.last_error = None;
        } else {
            state.phase = Phase::Idle;
            state.last_error = Some("the route was removed".into());
        }
        state.ended = state.begun;
        drop(state);
        self.changed.notify_waiters();
        wanted
    }

    /// Waits until the pause after a failure is over.
    async fn pause(&self) {
        loop {
            let rerouted = self.rerouted.notified();
            let retry_at = {
                let state = self.state.lock();
                if state.forgotten { None } else { state.retry_at }
            };
            let Some(at) = retry_at else { return };
            tokio::select! {
                () = sleep_until(at) => return,
                () = rerouted => {}
            }
        }
    }
}

/// One attempt, and if it succeeds, the connection until its end. The next one follows at once if the peer is far.
async fn run(peer: Arc<Peer>, shared: Arc<Shared>) {
    dial_once(&peer, &shared).await;
    peer.stay_connected(&shared);
}

async fn dial_once(peer: &Arc<Peer>, shared: &Arc<Shared>) {
    let attempt = async {
        peer.pause().await;
        loop {
            let rerouted = peer.rerouted.notified();
            let route = {
                let state = peer.state.lock();
                Route {
                    address: state.address.clone().unwrap_or_default(),
                    was_reached: state.was_reached,
                    distance: state.distance,
                }
            };
            tokio::select! {
                biased;
                result = dial(shared, &peer.dest, &route) => return result.map(Arc::new),
                () = rerouted => {}
            }
            if peer.state.lock().forgotten {
                return Err("the route was removed".to_owned());
            }
        }
    };
    let result = tokio::select! {
        biased;
        () = shared.stop.cancelled() => Err("shutting down".to_owned()),
        result = attempt => result,
    };
    match result {
        Err(reason) => {
            metrics::counter!(crate::metric_names::DIAL_ATTEMPTS, "result" => "failed").increment(1);
            tracing::debug!(peer = %peer.dest, reason, "connecting failed");
            peer.failed(shared, &reason);
        }
        Ok(link) => {
            metrics::counter!(crate::metric_names::DIAL_ATTEMPTS, "result" => "ok").increment(1);
            if !peer.connected(&link) {
                link.close(close::UNUSED, "no longer needed");
                return;
            }
            // The peer may have got another distance since the attempt began.
            peer.judge_distance(&link);
            live(peer, shared, &link).await;
        }
    }
}

async fn live(peer: &Peer, shared: &Shared, link: &Arc<Link>) {
    publish(peer, shared, link);
    tracing::debug!(peer = %peer.dest, found = %link.peer(), "connected");
    let up = metrics::gauge!(crate::metric_names::CONNECTIONS, "side" => "dialled");
    up.increment(1);
    shared.handler.peer_up(link.peer(), Side::Dialled);
    tokio::select! {
        biased;
        _ = link.connection().closed() => {}
        () = shared.stop.cancelled() => link.close(close::SHUTDOWN, "shutting down"),
    }
    // Remove the link before pending calls get their errors: their retries then dial again.
    withdraw(peer, shared, link);
    {
        let mut state = peer.state.lock();
        state.phase = Phase::Idle;
        state.retry_at = None;
    }
    let reason = link.until_lost().await;
    up.decrement(1);
    tracing::debug!(peer = %peer.dest, %reason, "connection lost");
    shared.handler.peer_down(link.peer(), Side::Dialled);
}

/// Makes the link available to calls without locking the peer.
fn publish(peer: &Peer, shared: &Shared, link: &Arc<Link>) {
    if let Dest::Node(id) = peer.dest {
        let mut links = shared.links.write();
        // Under this lock, `forget` cannot run between the check and the insertion.
        if !peer.state.lock().forgotten {
            links.insert(id, link.clone());
        }
    }
}

/// Undoes [`publish`]. A newer link to the same node stays.
fn withdraw(peer: &Peer, shared: &Shared, link: &Arc<Link>) {
    if let Dest::Node(id) = peer.dest {
        let mut links = shared.links.write();
        if links.get(&id).is_some_and(|found| Arc::ptr_eq(found, link)) {
            links.remove(&id);
        }
    }
}
