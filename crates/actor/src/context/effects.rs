//! The effects of a turn. User code records them while it runs. The node takes them if the turn succeeded, and discards
//! them otherwise.
//!
//! Invariant: effects are absolute writes. They do not depend on anything that happens before they are applied.
//! Not here: applying effects and encoding them for the log (`clinch-shard`).

use std::collections::BTreeMap;

use bytes::Bytes;
use clinch_types::{CallOp, ConnId, RegionId, RequestId, Target, WallMs};

use crate::database::PagesOut;
use crate::{MissedTick, QueueOp, Timing};

/// Maximum bytes of names, keys and values in the effects of one turn, without the state: what fits one large log
/// entry.
pub const EFFECTS_MAX: usize = 4 << 20;

/// Identifies one schedule of one actor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ScheduleId(pub u128);

/// The text is not a schedule id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a schedule id is 32 hexadecimal digits")]
pub struct ScheduleIdError;

clinch_types::hex_id!(ScheduleId, ScheduleIdError);

/// An action to run later on the same actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScheduleEntry {
    /// The schedule's id.
    pub id: ScheduleId,
    /// The action does not run before this time.
    pub due: WallMs,
    /// The action's name on the wire.
    pub action: String,
    /// CBOR array of the arguments.
    pub args: Bytes,
    /// The name of a repeated schedule, unique per actor.
    pub name: Option<String>,
    /// How the schedule repeats.
    pub timing: Timing,
    /// What happens to ticks that were missed.
    pub missed: MissedTick,
    /// How often the schedule has fired.
    pub runs: u64,
}

impl ScheduleEntry {
    /// The action of the schedule [`ScheduleId::DESTROY`].
    #[doc(hidden)]
    pub const DESTROY: &str = "$destroy";

    /// A schedule that fires once.
    pub fn once(id: ScheduleId, due: WallMs, action: String, args: Bytes) -> Self {
        Self {
            id,
            due,
            action,
            args,
            name: None,
            timing: Timing::Once,
            missed: MissedTick::default(),
            runs: 0,
        }
    }
}

impl ScheduleId {
    /// The id of the schedule that an actor has between the commit of `c.destroy()` and the end of `on_destroy`.
    #[doc(hidden)]
    pub const DESTROY: Self = Self(u128::from_be_bytes(*b"clinch:destroyed"));

    /// The id of the repeated schedule with this name. It is the same in every turn, so setting the schedule again
    /// replaces it.
    pub fn of_name(name: &str) -> Self {
        Self(clinch_types::hash_128(&[b"schedule-name", name.as_bytes()]))
    }
}

/// Details of one firing of a schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FireInfo {
    /// The schedule's id.
    pub id: ScheduleId,
    /// The name of a repeated schedule.
    pub name: Option<String>,
    /// When the firing was due.
    pub due: WallMs,
    /// When the schedule fired: never before `due`.
    pub fired: WallMs,
    /// The number of this firing, from 1.
    pub run: u64,
    /// How many later ticks had also passed. They get no firing of their own.
    pub missed: u64,
}

/// The record of one firing of a repeated schedule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunRecord {
    /// The number of the firing, from 1.
    pub run: u64,
    /// When the firing was due.
    pub due: WallMs,
    /// When the firing ended.
    pub ended: WallMs,
    /// The outcome.
    pub outcome: RunOutcome,
}

/// The outcome of a firing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RunOutcome {
    /// The action succeeded and was committed.
    Done,
    /// The action failed with this `group.code` and had no effect.
    Failed(String),
    /// The tick was missed, and the schedule skips missed ticks.
    Skipped,
}

/// A change of the actor's schedules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScheduleOp {
    /// Adds a schedule, or replaces the one with this id.
    Put(ScheduleEntry),
    /// Removes the schedule if it exists.
    Cancel(ScheduleId),
}

/// An event to send to the actor's connections.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventOut {
    /// The event's name on the wire.
    pub name: String,
    /// CBOR array of the arguments.
    pub args: Bytes,
    /// The recipients.
    pub to: Audience,
}

/// The connections that receive an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Audience {
    /// All subscribed connections.
    #[default]
    Everyone,
    /// All subscribed connections except this one.
    EveryoneBut(ConnId),
    /// This connection only, whether it has subscribed or not.
    One(ConnId),
}

/// An operation on one connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnOp {
    /// Replaces the connection state.
    State {
        /// The connection.
        conn: ConnId,
        /// The new state, as CBOR.
        state: Bytes,
    },
    /// Sends a message over a raw WebSocket.
    Message {
        /// The connection.
        conn: ConnId,
        /// Whether the bytes are text.
        text: bool,
        /// The content.
        data: Bytes,
    },
    /// Closes the connection.
    Close {
        /// The connection.
        conn: ConnId,
        /// The WebSocket close code.
        code: u16,
        /// The reason for the client.
        reason: String,
    },
}

/// A one-way call to another actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendOut {
    /// The actor to call.
    pub target: Target,
    /// An action, or a message for a queue.
    pub op: CallOp,
    /// The key of its turn for side effects.
    pub cause: Option<RequestId>,
    /// The span of its turn.
    pub trace: Option<clinch_types::TraceContext>,
}

/// All effects of one turn, except the new state.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Effects {
    /// KV writes: a value, or `None` to delete.
    pub kv: BTreeMap<Vec<u8>, Option<Bytes>>,
    /// Changes of schedules, in order.
    pub schedules: Vec<ScheduleOp>,
    /// The causes of those that fire once.
    pub schedule_causes: BTreeMap<ScheduleId, u128>,
    /// Events, in order.
    pub events: Vec<EventOut>,
    /// One-way calls, in order.
    pub sends: Vec<SendOut>,
    /// Changes of durable queues, in order.
    pub queue: Vec<QueueOp>,
    /// Operations on single connections, in order.
    pub conns: Vec<ConnOp>,
    /// Changed pages of the SQL database.
    pub pages: Option<Box<PagesOut>>,
    /// The state must be durable before the reply is sent, whatever the actor's durability.
    pub save: bool,
    /// Whether the actor is destroyed.
    pub destroy: bool,
    /// Whether the actor goes to sleep after the turn.
    pub sleep: bool,
    /// The region to which the actor moves after the turn.
    pub move_to: Option<RegionId>,
}

impl Effects {
    /// Whether there is nothing to make durable. A request to sleep alone is not stored.
    pub fn is_empty(&self) -> bool {
        self.events.is_empty() && !self.outlast_events()
    }

    /// Whether there is something to make durable besides events.
    pub fn outlast_events(&self) -> bool {
        !self.kv.is_empty()
            || !self.schedules.is_empty()
            || !self.sends.is_empty()
            || !self.queue.is_empty()
            || !self.conns.is_empty()
            || self.pages.is_some()
            || self.save
            || self.destroy
    }
}
