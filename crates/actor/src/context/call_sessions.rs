//! The sessions that number the named calls of turns. A turn has one to itself, and its calls acknowledge those of the turns before it.
//!
//! Invariant: a session is used again only after [`CallSession::end`], so no target drops an answer that a rerun may ask for.
//! Not here: the names (`named_calls`), when a turn can no longer run again (`clinch-shard`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clinch_types::{ClusterId, Dedup, Epoch, RegionId, RequestId, SessionId, Slot, hash_128};
use parking_lot::Mutex;

use crate::OwnRequest;

const TAKE_OVER_BITS: u32 = 24;

/// The sessions of one ownership of a shard.
#[derive(Debug)]
pub struct CallSessions {
    region: u128,
    pub(super) ownership: u64,
    /// With the next number of each. The last one is used first, so that its answers are soon acknowledged.
    free: Mutex<Vec<(SessionId, u64)>>,
}

/// The session of one turn.
#[derive(Debug)]
pub struct CallSession {
    pub(super) all: Arc<CallSessions>,
    id: SessionId,
    first: u64,
    next: AtomicU64,
    has_ended: AtomicBool,
}

impl CallSessions {
    /// `cluster` is the present one, not that of a restored backup: a restore begins the epochs again. One epoch can have several
    /// ownerships, so `take_overs` counts those of the shard on this node.
    pub fn new(cluster: ClusterId, region: RegionId, epoch: Epoch, take_overs: u64) -> Arc<Self> {
        Arc::new(Self {
            region: hash_128(&[b"fence", &cluster.0.to_be_bytes(), &region.0.to_be_bytes()]),
            ownership: epoch.0 << TAKE_OVER_BITS | take_overs.min((1 << TAKE_OVER_BITS) - 1),
            free: Mutex::default(),
        })
    }

    pub(super) fn fence_of(&self, slot: Slot) -> SessionId {
        SessionId(self.region.wrapping_add(slot.0.into()))
    }

    pub(super) fn take(self: &Arc<Self>, draw: impl FnOnce() -> u128) -> Arc<CallSession> {
        let (id, first) = self.free.lock().pop().unwrap_or_else(|| (SessionId(draw()), 1));
        Arc::new(CallSession {
            all: self.clone(),
            id,
            first,
            next: first.into(),
            has_ended: false.into(),
        })
    }
}

impl CallSession {
    pub(super) fn next_request(&self) -> OwnRequest {
        OwnRequest {
            id: RequestId {
                session: self.id,
                seq: self.next.fetch_add(1, Ordering::Relaxed),
            },
            dedup: Dedup::Session {
                acked_below: self.first,
            },
        }
    }

    /// Says that no rerun needs the answers to its calls. The next turn may have it when the last of them has ended.
    pub fn end(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Drop for CallSession {
    fn drop(&mut self) {
        if *self.has_ended.get_mut() {
            self.all.free.lock().push((self.id, *self.next.get_mut()));
        }
    }
}
