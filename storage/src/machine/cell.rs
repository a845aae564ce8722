//! The applied state of one group: overlay and store as one map, and its position in the log.
//!
//! Invariant: `flushed` describes what is durable in the store, `applied` what readers see. At most one checkpoint or
//! snapshot install runs at a time. The machine, the readers and the checkpointer share a cell.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::applied::Applied;
use super::cold::Reads;
use super::generation::Held;
use super::keys::{self, PREFIX};
use super::moment::Watch;
use super::overlay::Overlay;
use super::waiting::Waiting;
use crate::digest::GroupDigest;
use crate::error::Poison;
use crate::store::{StateStore, is_empty_range};
use crate::{Driver, GroupId, Verification};

/// Pairs requested from the store at once, initially and at most. The initial number is small because values may be
/// large.
const FETCH_MIN: usize = 16;
const FETCH_MAX: usize = 1024;
/// If a fetch returned fewer bytes than this, the next one requests more pairs.
const FETCH_SMALL: usize = 64 << 10;

/// The operation that runs on a group besides applying.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Idle,
    Checkpointing,
    /// A snapshot replaces the state. The state cannot be read.
    Installing,
    /// The state store lost data that the log has purged. The state cannot be read until a snapshot is installed.
    Lost,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) applied: Applied,
    pub(crate) flushed: Applied,
    pub(crate) overlay: Overlay,
    pub(crate) phase: Phase,
    /// Start indexes of the snapshots being sent, with the number of snapshots for each.
    pub(crate) sending: BTreeMap<u64, u32>,
    /// The positions from which copies, backups and feeds have lately read the log, each with the time until which it is kept.
    pub(crate) copying: VecDeque<(u64, Instant)>,
    /// Those of the open [moments](super::Moment).
    pub(crate) watches: Vec<Arc<Watch>>,
    /// How often the whole state was replaced or deleted.
    pub(crate) replaced: u64,
    /// Bytes of the entries applied since the start of the node.
    pub(crate) written: u64,
    /// The number of finished checkpoints.
    pub(crate) checkpoints: u64,
}

impl State {
    /// Grows whenever the stored value of a key that is not in the overlay may have changed.
    pub(crate) fn store_version(&self) -> u64 {
        self.replaced + self.checkpoints
    }
}

pub(crate) struct Cell {
    pub(crate) group: GroupId,
    pub(crate) driver: Driver,
    pub(crate) store: Arc<dyn StateStore>,
    pub(crate) digest: GroupDigest,
    /// That of the whole store.
    pub(crate) verification: Verification,
    pub(crate) reads: Reads,
    pub(crate) poison: Poison,
    /// Shared by all groups.
    pub(crate) waiting: Arc<Waiting>,
    pub(crate) state: RwLock<State>,
    /// Notified whenever the phase returns to idle.
    pub(crate) idle: Notify,
    /// Held by the machine of the group's Raft instance. Says whether there has been one in this process.
    pub(crate) instance: Arc<tokio::sync::Mutex<bool>>,
    /// See [`super::MemoryGroup::before_get`].
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) before_get: parking_lot::Mutex<Option<super::memory::Hook>>,
}

impl fmt::Debug for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Cell({})", self.group)
    }
}

impl Cell {
    pub(crate) fn new(
        group: GroupId,
        driver: Driver,
        store: Arc<dyn StateStore>,
        poison: Poison,
        waiting: Arc<Waiting>,
        (stored, digest): (Applied, GroupDigest),
        lost: bool,
    ) -> Self {
        let state = State {
            applied: stored.clone(),
            flushed: stored,
            overlay: Overlay::default(),
            phase: if lost { Phase::Lost } else { Phase::Idle },
            sending: BTreeMap::new(),
            copying: VecDeque::new(),
            watches: Vec::new(),
            replaced: 0,
            written: 0,
            checkpoints: 0,
        };
        Self {
            group,
            driver,
            store,
            digest,
            verification: Verification::new(true),
            reads: Reads::default(),
            poison,
            waiting,
            state: RwLock::new(state),
            idle: Notify::new(),
            instance: Arc::default(),
            #[cfg(any(test, feature = "test-util"))]
            before_get: parking_lot::Mutex::default(),
        }
    }

    /// Poisons the storage if the store returned an error.
    pub(crate) fn guard<T>(&self, result: io::Result<T>) -> io::Result<T> {
        result.map_err(|error| self.poison.set(format!("state of group {}: {error}", self.group)))
    }

    /// Returns an error if there is no readable state.
    pub(crate) fn check(&self, state: &State) -> io::Result<()> {
        self.poison.check()?;
        let why = match state.phase {
            Phase::Idle | Phase::Checkpointing => return Ok(()),
            Phase::Installing => "is being replaced by a snapshot",
            Phase::Lost => "was lost and must be rebuilt from a peer",
        };
        Err(io::Error::other(format!(
            "the state of group {} {why}",
            self.group
        )))
    }

    /// Returns an error if the stored records must not be read.
    pub(crate) fn check_verified(&self, state: &State) -> io::Result<()> {
        self.check(state)?;
        self.verification.check(self.group)
    }

    /// Returns an error if the state must not be served.
    pub(crate) fn check_ready(&self, state: &State) -> io::Result<()> {
        self.check_verified(state)?;
        if state.applied.is_whole() {
            return Ok(());
        }
        let (applied, end) = (state.applied.index(), state.applied.fuzzy_end);
        let text = format!(
            "group {} is at entry {applied:?} and serves from {end:?} on",
            self.group
        );
        Err(io::Error::new(io::ErrorKind::WouldBlock, text))
    }

    /// Returns up to `limit` pairs of a range. Stops early after `bytes_max` bytes. With `only_warm`, it fails with `Interrupted` as soon as
    /// the group is cold.
    pub(crate) fn scan(
        &self,
        state: &State,
        scan: Scan<'_>,
        only_warm: bool,
    ) -> io::Result<Vec<(Bytes, Bytes)>> {
        let mut out = Output {
            pairs: Vec::new(),
            bytes: 0,
            scan,
        };
        if scan.limit == 0 || is_empty_range(scan.start, scan.end) {
            return Ok(out.pairs);
        }
        let overlay = state.overlay.range(scan.start, scan.end, scan.reverse);
        let mut overlay = overlay.map(|(key, held)| (key.to_bytes(), held)).peekable();
        let (mut low, mut high) = keys::data_range(self.group, scan.start, scan.end);
        let (mut fetch, mut fetched) = (FETCH_MIN, 0_usize);
        loop {
            // Where the overlay has deleted some pairs, it has probably deleted more.
            let deleted = fetched.saturating_sub(out.pairs.len());
            let want = fetch.min(scan.limit.saturating_add(deleted));
            // Keys in the store have a prefix, which the output does not count.
            let room = scan.bytes_max.saturating_sub(out.bytes);
            let room = room.saturating_add(want * PREFIX);
            let range = (keys::as_slice(&low), keys::as_slice(&high));
            if only_warm && self.reads.times.is_cold() {
                return Err(io::ErrorKind::Interrupted.into());
            }
            let (found, _) = self
                .reads
                .times
                .measure(|| self.store.scan_bytes(range, want, room, scan.reverse));
            let found = self.guard(found)?;
            let bytes: usize = found.iter().map(|(k, v)| k.len() + v.len()).sum();
            fetched += found.len();
            let more = found.len() == want || bytes >= room;
            if bytes < FETCH_SMALL {
                fetch = (fetch * 2).min(FETCH_MAX);
            }
            if let Some((last, _)) = found.last() {
                let next = Bound::Excluded(last.clone());
                if scan.reverse { high = next } else { low = next }
            }
            for (key, value) in found {
                let key = key.slice(PREFIX..);
                while let Some((newer, held)) = overlay.next_if(|(newer, _)| scan.before(newer, &key)) {
                    if out.add_held(newer, held) {
                        return Ok(out.pairs);
                    }
                }
                let full = match overlay.next_if(|(newer, _)| *newer == key) {
                    Some((newer, held)) => out.add_held(newer, held),
                    None => out.add(key, value),
                };
                if full {
                    return Ok(out.pairs);
                }
            }
            if !more {
                for (newer, held) in overlay {
                    if out.add_held(newer, held) {
                        break;
                    }
                }
                return Ok(out.pairs);
            }
        }
    }

    /// Enters a phase from idle (for an install, also from lost). Returns false if another operation is running.
    pub(crate) fn enter(&self, state: &mut State, phase: Phase) -> bool {
        let free = match state.phase {
            Phase::Idle => true,
            Phase::Lost => phase == Phase::Installing,
            Phase::Checkpointing | Phase::Installing => false,
        };
        if free {
            state.phase = phase;
            state.replaced += u64::from(phase == Phase::Installing);
        }
        free
    }
}

/// The parameters of [`Cell::scan`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Scan<'a> {
    pub(crate) start: Bound<&'a [u8]>,
    pub(crate) end: Bound<&'a [u8]>,
    pub(crate) limit: usize,
    pub(crate) bytes_max: usize,
    pub(crate) reverse: bool,
}

impl Scan<'_> {
    fn before(&self, a: &[u8], b: &[u8]) -> bool {
        if self.reverse { a > b } else { a < b }
    }
}

struct Output<'a> {
    pairs: Vec<(Bytes, Bytes)>,
    bytes: usize,
    scan: Scan<'a>,
}

impl Output<'_> {
    fn add_held(&mut self, key: Bytes, held: &Held) -> bool {
        match &held.value {
            Some(value) => self.add(key, value.clone()),
            None => false,
        }
    }

    /// Adds a pair. Returns whether the output is full.
    fn add(&mut self, key: Bytes, value: Bytes) -> bool {
        self.bytes += key.len() + value.len();
        self.pairs.push((key, value));
        self.pairs.len() >= self.scan.limit || self.bytes >= self.scan.bytes_max
    }
}
