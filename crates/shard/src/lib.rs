//! The engine of a shard: admits calls to the actors of the shard, runs their turns, collects the effects in batches, and
//! answers when a batch is committed.
//!
//! Invariant: an actor runs at most one exclusive turn at a time, on the state that the turn before left. Only shared turns run
//! concurrently (G2, G3). The effects of a turn are kept or dropped as a whole (G4). No answer and no event leaves before its
//! batch is committed (G6).
//! The entry point is [`Shard`]. Its driver proposes the batches and reports when they are committed.
//!
//! | folder | subject |
//! |---|---|
//! | `shard` | [`Shard`] and the rules of a turn. Only this folder sees its fields |
//! | `calls` | pending calls, deduplication, replies, stale reads |
//! | `runtime` | activations, and running user code |
//! | `durable` | what an actor keeps beside its state: KV, pages of SQL, queues, schedules, pauses |
//! | `sends` | the outbox and its limit, failed sends |
//! | `connections` | connections, subscriptions, delivery |
//! | `regions` | homes, moves, copies and switches |
//! | `memory` | which actors sleep early when memory is short |
//! | `space` | what turns add to the store, and the sizes of namespaces |
//! | `split` | a shard's part in its split |
//! | `backup` | which records a backup has, and how a restored shard waits |
//! | `recovery` | what changes in a shard that has lost its last writes |
//! | `images` | export and import of one actor |
//! | `crashes` | turns that end or block the process |
//! | `diagnostics` | turn log, running turns, warnings, wake failures |
//! | `overview` | counters of calls and actors, for the inspector |
//! | `find` | searches through the committed states |
//! | `stored` | pages of stored actors, for the check of a new build |
//! | `store` | record kinds, keys, formats, and the only way to write |
//!
//! Not here: the choice of a shard's owner, its Raft log and its lease (crate `clinch`), and the network.

pub mod backup;
mod calls;
mod connections;
mod context;
mod crashes;
mod diagnostics;
mod durable;
mod find;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod images;
pub mod memory;
mod metric_names;
pub mod overview;
pub mod recovery;
mod regions;
mod runtime;
mod seeded_map;
mod sends;
mod shard;
pub mod space;
mod split;
mod store;
pub mod stored;

pub use calls::reply::{HttpSeat, RemoteCaller, ReplyTo};
pub use calls::stale::{StaleRead, max_age};
pub use connections::events::{EventBatch, EventHub, EventStream};
pub use context::{Context, KnownRegions, Replicas};
pub use crashes::notes::{CrashNotes, with_running_turn};
pub use crashes::signal_handler::listen as listen_for_crashes;
pub use crashes::watchdog::{ShardThread, Watchdog};
pub use find::past::Past;
pub use find::rows::shown_row;
pub use regions::copies::{
    CopyFilter, CopyMark, CopyPart, Discard, DiscardStep, LostActor, LostActors, LostQuery, Page,
    RemovedNamespaces, Row, Side, Summary, Wanted, Which,
};
pub use regions::switches::{HomeKey, KeysPage, SwitchStep, SwitchTask};
pub use runtime::slow_calls::{LAST_STAGE_MAX, WIND_DOWN_MAX};
pub use sends::incoming::BatchReply;
pub use shard::regions::switching::waits_for_switch;
pub use shard::unpatching::{Unpatched, Unpatching};
pub use shard::wind_down::{WindDown, is_needed_to_finish};
pub use shard::{Asked, Finished, Held, Prefetched, Shard, WaitingBatch};
pub use split::slots::{first_record, given_slots, goes_along, last_given_slots};
pub use store::changes::Changes;
pub use store::config::ProposerConfig;
pub use store::fault::Fault;
pub use store::preload::{Callee, preload_call};
pub use store::slot_set::SlotSet;

pub(crate) use calls::reply::Release;
pub(crate) use runtime::activation::{Activation, Caller, Guarded, PendingCall, Running, Work};
pub(crate) use runtime::run::Ended;
pub(crate) use store::provisional::Provisional;
