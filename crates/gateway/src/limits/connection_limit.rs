//! The limit of open connections: when it is reached, the connection that is idle for longest makes room for a new one.
//!
//! Invariant: never more connections than the limit, but for the moment in which an evicted one ends. A connection with
//! a pending request is never evicted, nor is one that was idle for less than [`IDLE_MIN`].
//! Not here: how long a connection may be idle while there is room (`http.header-read-timeout-ms`).

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A connection that is idle for a shorter time may be about to send a request, and its client would meet a closed
/// socket.
const IDLE_MIN: Duration = Duration::from_secs(1);

/// The open connections of a gateway.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    free: Arc<Semaphore>,
    /// A connection that is idle for a shorter time is not evicted.
    idle_min: Duration,
    /// Idle times count from here.
    began: Instant,
    next: AtomicU64,
    open: Mutex<HashMap<u64, Open>>,
}

#[derive(Debug)]
struct Open {
    permit: OwnedSemaphorePermit,
    state: Arc<State>,
}

/// What one connection does.
#[derive(Debug)]
struct State {
    began: Instant,
    pending: AtomicUsize,
    /// When the last request ended, in milliseconds.
    idle_since: AtomicU64,
    /// Fires when another connection has taken the permit.
    evicted: CancellationToken,
}

impl ConnectionLimit {
    pub(crate) fn new(count: usize) -> Arc<Self> {
        Self::evicting_after(IDLE_MIN, count)
    }

    pub(crate) fn evicting_after(idle_min: Duration, count: usize) -> Arc<Self> {
        Arc::new(Self {
            idle_min,
            free: Arc::new(Semaphore::new(count)),
            began: Instant::now(),
            next: AtomicU64::new(0),
            open: Mutex::default(),
        })
    }

    fn open(&self) -> MutexGuard<'_, HashMap<u64, Open>> {
        self.open.lock()
    }

    /// Admits a new connection; `None` when the limit is reached and no connection can be evicted.
    pub(crate) fn admit(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let permit = self.free.clone().try_acquire_owned().ok();
        let permit = permit.or_else(|| self.evict_idlest())?;
        let state = Arc::new(State {
            began: self.began,
            pending: AtomicUsize::new(0),
            idle_since: AtomicU64::new(ms_since(self.began)),
            evicted: CancellationToken::new(),
        });
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let open = Open {
            permit,
            state: state.clone(),
        };
        self.open().insert(id, open);
        Some(ConnectionSlot {
            limit: self.clone(),
            id,
            state,
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.open().len()
    }

    pub(crate) fn evict_idlest(&self) -> Option<OwnedSemaphorePermit> {
        let mut open = self.open();
        let latest = ms_since(self.began).checked_sub(self.idle_min.as_millis() as u64)?;
        let idle = open.iter().filter_map(|(id, connection)| {
            let state = &connection.state;
            let since = state.idle_since.load(Ordering::Relaxed);
            (state.pending.load(Ordering::Relaxed) == 0 && since <= latest).then_some((since, *id))
        });
        let (_, id) = idle.min()?;
        let Open { permit, state } = open.remove(&id)?;
        state.evicted.cancel();
        Some(permit)
    }
}

fn ms_since(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// One open connection. Dropping this makes room for another, unless the connection was evicted before.
#[derive(Debug)]
pub(crate) struct ConnectionSlot {
    limit: Arc<ConnectionLimit>,
    id: u64,
    state: Arc<State>,
}

impl ConnectionSlot {
    /// Fires when the connection has to close.
    pub(crate) fn evicted(&self) -> &CancellationToken {
        &self.state.evicted
    }

    pub(crate) fn requests(&self) -> Requests {
        Requests(self.state.clone())
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.limit.open().remove(&self.id);
    }
}

/// Counts the pending requests of a connection.
#[derive(Debug, Clone)]
pub(crate) struct Requests(Arc<State>);

impl Requests {
    /// A request is pending until the result is dropped.
    pub(crate) fn begin(&self) -> PendingRequest {
        self.0.pending.fetch_add(1, Ordering::Relaxed);
        PendingRequest(self.0.clone())
    }
}

/// A request, until its response is written.
#[derive(Debug)]
pub(crate) struct PendingRequest(Arc<State>);

impl Drop for PendingRequest {
    fn drop(&mut self) {
        let now = ms_since(self.0.began);
        self.0.idle_since.store(now, Ordering::Relaxed);
        self.0.pending.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_connection_idle_for_longest_is_evicted_and_one_in_use_never() {
        let limit = ConnectionLimit::new(3);
        let [busy, idle, idlest] = [(); 3].map(|()| limit.admit().unwrap());
        let request = busy.requests().begin();
        tokio::time::advance(IDLE_MIN / 2).await;
        drop(idle.requests().begin());
        assert!(limit.admit().is_none(), "no connection is idle for long enough");
        tokio::time::advance(IDLE_MIN / 2).await;
        let new = limit.admit().unwrap();
        let evicted = || [&busy, &idle, &idlest, &new].map(|slot| slot.evicted().is_cancelled());
        assert_eq!(evicted(), [false, false, true, false]);
        // An evicted connection has no permit to give back.
        assert!(limit.admit().is_none());
        drop(idlest);
        assert!(limit.admit().is_none());
        tokio::time::advance(IDLE_MIN).await;
        let kept = [limit.admit().unwrap(), limit.admit().unwrap()];
        assert!(limit.admit().is_none(), "a request is pending for two seconds");
        drop((request, kept));
        assert!(limit.admit().is_some());
        assert_eq!(limit.open().len(), 1, "the others were evicted");
        drop((busy, idle, new));
        assert!(limit.open().is_empty());
        assert_eq!(limit.free.available_permits(), 3);
    }
}
