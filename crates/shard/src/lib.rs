//! The engine of a shard: admits calls to the actors of the shard, runs their turns, collects the effects in batches, and
//! answers when a batch is committed.
//!
//! Invariant: an actor runs at most one exclusive turn at a time, on the state that the turn before left. Only shared turns run
//! concurrently (G2, G3). The effects of a turn are kept or dropped as a whole (G4). No answer and no event leaves before its
//! batch is committed (G6).
//! The entry point is [`Shard`]. Its driver proposes the batches and reports when they are committed.
//! Not here: the choice of a shard's owner, its Raft log and its lease (crate `clinch`), and the network.

mod activation;
mod actors;
mod calls;
mod changes;
mod clock;
mod commit;
mod config;
mod context;
mod copies;
mod crash_notes;
mod crashed_turns;
mod dedup;
mod diagnostics;
mod events;
mod fault;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod given;
mod homes;
mod hooks;
mod host;
mod keys;
mod kv;
mod lanes;
mod last_words;
mod metric_names;
mod moves;
mod outbox;
mod provisional;
mod purges;
mod queues;
mod records;
mod rejections;
mod reply;
mod results;
mod run;
mod schedules;
mod seeded_map;
mod senders;
mod shard;
mod spawned;
mod stale;
mod timers;
mod turn_log;
mod wake_failures;
mod warnings;
mod watchdog;

pub use changes::Changes;
pub use config::ProposerConfig;
pub use context::{Context, KnownRegions, Replicas};
pub use copies::{
    CopyFilter, CopyMark, CopyPart, LostActor, LostActors, LostQuery, Page, Row, Side, Summary, Wanted, Which,
};
pub use crash_notes::CrashNotes;
pub use events::{EventBatch, EventHub, EventStream};
pub use fault::Fault;
pub use given::{SlotSet, first_record, given_slots, goes_along};
pub use last_words::listen as listen_for_crashes;
pub use reply::{HttpSeat, RemoteCaller, ReplyTo};
pub use shard::{Asked, Discard, DiscardStep, Finished, Held, Prefetched, Shard, WaitingBatch};
pub use stale::{StaleRead, max_age};
pub use watchdog::{ShardThread, Watchdog};

pub(crate) use activation::{Activation, Caller, Guarded, PendingCall, Running, Work};
pub(crate) use provisional::Provisional;
pub(crate) use reply::Release;
pub(crate) use run::Ended;
