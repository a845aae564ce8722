//! Calls that wait until their records are read from the disk, on other threads, or until the node has memory for their sleeping actors.
//!
//! Invariant: the calls to one actor keep their order. Whether an id and a key mean the same sleeping actor is not known before the read,
//! so calls wait in one line for each slot. Calls to awake actors pass that line.
//! Not here: which records are read (`clinch-shard`), whether the store is cold (`clinch-storage`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use clinch_shard::memory::{Pressure, Room, needs_memory};
use clinch_shard::{Callee, Context, Prefetched, ReplyTo, Shard, preload_call};
use clinch_types::{CallError, CallOp, CallRequest, Dedup, Slot};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::time::Instant;

/// How often calls look for memory, and for how long a shortage must have lasted without easing before they are refused.
const MEMORY_LOOK: Duration = Duration::from_millis(5);
const MEMORY_WAIT: Duration = Duration::from_secs(5);
/// Above the budget, calls of actors wake others only while the shard has fewer awake actors than this.
const NESTED_AWAKE_MAX: usize = 16;
/// The pause between two sends that pass the waiting calls.
const SEND_PAUSE: Duration = Duration::from_millis(50);

/// A request, its deadline, and where its answer goes.
pub(super) type Call = (Box<CallRequest>, Instant, ReplyTo);

/// The waiting calls of one ownership. The first call of each line is in one of `reads`, `read` and `without_memory`.
pub(super) struct Waking {
    shard: Arc<Context>,
    lines: BTreeMap<Slot, VecDeque<(Callee, Call)>>,
    reads: FuturesUnordered<BoxFuture<'static, Slot>>,
    read: VecDeque<Slot>,
    without_memory: VecDeque<Slot>,
    /// Since when there was no memory, and when to look again.
    shortage: Option<(Instant, Instant)>,
    /// The lowest number of awake actors during the shortage.
    awake: usize,
    calls: usize,
    next_send_at: Option<Instant>,
}

impl Waking {
    pub(super) fn new(shard: Arc<Context>) -> Self {
        Self {
            shard,
            lines: BTreeMap::new(),
            reads: FuturesUnordered::new(),
            read: VecDeque::new(),
            without_memory: VecDeque::new(),
            shortage: None,
            awake: 0,
            calls: 0,
            next_send_at: None,
        }
    }

    /// Keeps a call that has to wait. Returns any other.
    pub(super) fn hold(&mut self, owner: &Shard, found: Prefetched, call: Call) -> Option<Call> {
        let is_cold = self.shard.reader.is_cold();
        let is_short = || self.shard.memory.pressure() > Pressure::Low;
        if self.lines.is_empty() && !is_cold && (found.was_awake() || !is_short()) {
            return Some(call);
        }
        let (callee, slot) = (Callee::of(&call.0.target), call.0.target.slot());
        let line = self.lines.get(&slot);
        let waits = match owner.awake(callee) {
            Some(_) if is_cold && line.is_none() => call.0.ops().any(|op| matches!(op, CallOp::Keyed(_))),
            Some(id) => line
                .into_iter()
                .flatten()
                .any(|(earlier, _)| owner.awake(*earlier) == Some(id)),
            None => line.is_some() || is_cold || is_short() || !self.without_memory.is_empty(),
        };
        if !waits {
            return Some(call);
        }
        if self.calls >= self.shard.proposer.queue_max {
            let (what, limit) = (format!("the queue of shard {}", self.shard.id), self.calls as u64);
            call.2.send(Err(CallError::Overloaded { what, limit }));
            return None;
        }
        let is_first = line.is_none();
        self.lines.entry(slot).or_default().push_back((callee, call));
        self.calls += 1;
        if is_first {
            self.begin_read(owner, slot);
        }
        None
    }

    fn begin_read(&mut self, owner: &Shard, slot: Slot) {
        if !self.shard.reader.is_cold() {
            return self.read.push_back(slot);
        }
        let (callee, (request, ..)) = &self.lines[&slot][0];
        let read = preload_call(&self.shard, request, owner.awake(*callee).is_some());
        self.reads.push(Box::pin(async move {
            read.await;
            slot
        }));
    }

    /// Waits until [`Waking::pop`] may return calls. Safe to cancel.
    pub(super) async fn ready(&mut self) {
        let look_at = self.shortage.map(|(_, at)| at);
        match (self.lines.is_empty(), self.without_memory.is_empty()) {
            (true, _) => std::future::pending().await,
            _ if !self.read.is_empty() => {}
            (_, true) => self.read.extend(self.reads.next().await),
            _ => {
                if let Some(at) = look_at {
                    tokio::time::sleep_until(at).await;
                }
            }
        }
    }

    /// The next calls to one actor. They must be admitted before any other.
    pub(super) fn pop(&mut self, owner: &mut Shard) -> Option<(Vec<Call>, Prefetched)> {
        if self.lines.is_empty() {
            return None;
        }
        while let Some(Some(slot)) = futures_util::FutureExt::now_or_never(self.reads.next()) {
            self.read.push_back(slot);
        }
        while let Some(slot) = self.read.pop_front() {
            if !self.wakes(owner, slot) {
                return Some((self.take(owner, slot), Prefetched::default()));
            }
            self.without_memory.push_back(slot);
        }
        self.without_memory.front()?;
        let now = Instant::now();
        // An earlier shortage may have ended unseen.
        self.shortage.take_if(|(_, at)| *at + MEMORY_WAIT < now);
        if self.shortage.is_none_or(|(_, at)| at <= now) {
            let lasting = self.shortage.filter(|_| owner.awake_count() >= self.awake);
            if lasting.is_none() {
                self.awake = owner.awake_count();
            }
            let (since, room) = (lasting.map_or(now, |(since, _)| since), owner.make_room());
            self.shortage = (room != Room::Free).then_some((since, now + MEMORY_LOOK));
            if self.shortage.is_some()
                && let Some(slot) = self.pop_send(room, now).or_else(|| self.pop_nested(owner))
            {
                return Some((self.take(owner, slot), Prefetched::default()));
            }
        }
        // Calls of actors are not refused while they pass.
        let is_overdue = self.shortage.is_some_and(|(since, _)| now >= since + MEMORY_WAIT);
        let is_left = |slot: &Slot| !is_overdue || !self.passes(owner, *slot);
        let at = self.without_memory.iter().position(is_left)?;
        let slot = self.without_memory[at];
        let found = match self.shortage.filter(|_| self.wakes(owner, slot)) {
            None => Prefetched::default(),
            Some(_) if is_overdue => Prefetched::WITHOUT_MEMORY,
            Some(_) => return None,
        };
        self.without_memory.remove(at);
        Some((self.take(owner, slot), found))
    }

    /// The first line for which another actor waits. That one cannot sleep, and so makes no room, until it has its answer. One such line
    /// passes at each look.
    fn pop_nested(&mut self, owner: &Shard) -> Option<Slot> {
        let at = self
            .without_memory
            .iter()
            .position(|slot| self.passes(owner, *slot))?;
        self.without_memory.remove(at)
    }

    /// Whether a line may pass the others, because an actor waits for one of its calls.
    fn passes(&self, owner: &Shard, slot: Slot) -> bool {
        self.lines[&slot]
            .iter()
            .any(|(_, call)| call.0.is_awaited_by_actor())
            && (owner.awake_count() < NESTED_AWAKE_MAX || self.shard.memory.pressure() < Pressure::Exceeded)
    }

    /// The first line with a send, if it may take a spare place.
    fn pop_send(&mut self, room: Room, now: Instant) -> Option<Slot> {
        if self.next_send_at > Some(now) || room == Room::None {
            return None;
        }
        self.next_send_at = Some(now + SEND_PAUSE);
        let has_send = |slot: &Slot| {
            self.lines[slot]
                .iter()
                .any(|(_, call)| call.0.dedup == Dedup::Send)
        };
        let at = self.without_memory.iter().position(has_send)?;
        self.without_memory.remove(at)
    }

    /// Whether the first call of a line needs memory.
    fn wakes(&self, owner: &Shard, slot: Slot) -> bool {
        let (callee, (request, ..)) = &self.lines[&slot][0];
        needs_memory(&request.op) && !request.if_active && owner.awake(*callee).is_none()
    }

    /// Removes the first calls of a line that are alike.
    fn take(&mut self, owner: &Shard, slot: Slot) -> Vec<Call> {
        let (mut line, mut calls) = (self.lines.remove(&slot).unwrap_or_default(), Vec::new());
        let kind = |(callee, call): &(Callee, Call)| (*callee, needs_memory(&call.0.op), call.0.if_active);
        let first = line.front().map(kind);
        while let Some((_, call)) = line.pop_front_if(|next| Some(kind(next)) == first) {
            calls.push(call);
        }
        if !line.is_empty() {
            self.lines.insert(slot, line);
            self.begin_read(owner, slot);
        }
        self.calls -= calls.len();
        calls
    }

    /// Returns all calls, at the end of the ownership.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Call> + use<> {
        let lines = std::mem::replace(self, Self::new(self.shard.clone())).lines;
        lines.into_values().flatten().map(|(_, call)| call)
    }
}
