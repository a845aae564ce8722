//! Writes notes about turns that end the process of their node. They are in the shard's store, so that the same turns do not end
//! the next owners.
//!
//! Not here: how a crash is noticed (`signal_handler`), what the notes mean for later turns (`policy`).

use std::hash::{Hash as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::{BoxFuture, Turn};
use clinch_storage::{Batch, BatchBuilder};
use clinch_types::{NodeId, WallMs, codec, hash_128};
use rustc_hash::FxHasher;

use crate::crashes::signal_handler::{self, CrashReporter};
use crate::store::keys;

/// How long the commit of a note may take.
const COMMIT_MAX: Duration = Duration::from_millis(600);
/// The stored note about a crash.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct CrashRecord {
    pub(crate) at: WallMs,
    pub(crate) node: NodeId,
    /// Whether the turn's own code ended the process. If not, it blocked its thread when the process ended.
    pub(crate) is_certain: bool,
    /// Description of the turn, for operators.
    pub(crate) what: String,
}

/// The identity of a turn. It is the same for each repetition of a call, from any caller.
pub(crate) fn name_of(turn: &Turn) -> u128 {
    let actor = &turn.actor;
    let mut parts: Vec<&[u8]> = vec![
        actor.namespace.as_bytes(),
        actor.name.as_bytes(),
        turn.what.as_bytes(),
        turn.payload(),
    ];
    parts.extend(actor.key.components().iter().map(|part| part.as_bytes()));
    hash_128(&parts)
}

/// A hash in place of long bytes in the identity of a turn, so that they need not be copied.
pub(crate) fn short_name(parts: &[&[u8]]) -> Bytes {
    let mut hasher = FxHasher::default();
    parts.hash(&mut hasher);
    Bytes::copy_from_slice(&hasher.finish().to_be_bytes())
}

/// A turn, for people.
pub(crate) fn text_of(turn: &Turn) -> String {
    format!(
        "`{}` of actor {}/{}",
        turn.what,
        turn.actor.name,
        turn.actor.key.escaped()
    )
}

/// Writes notes to a shard's log from outside the shard's task, because that task may be what has crashed.
#[derive(Clone)]
pub struct CrashNotes {
    write: Arc<dyn Fn(Batch, Duration) -> BoxFuture<'static, bool> + Send + Sync>,
    runtime: tokio::runtime::Handle,
}

impl CrashNotes {
    /// `write` writes a batch to the shard, whichever node owns it now, and returns whether it is committed within the given
    /// time. Call `new` within the tokio runtime that `write` needs.
    pub fn new(write: impl Fn(Batch, Duration) -> BoxFuture<'static, bool> + Send + Sync + 'static) -> Self {
        Self {
            write: Arc::new(write),
            runtime: tokio::runtime::Handle::current(),
        }
    }

    /// Notes that this turn ends its process, or may do so. Returns whether the note is committed.
    pub(crate) async fn note(&self, turn: &Turn, is_certain: bool) -> bool {
        let record = CrashRecord {
            at: turn.host.now(),
            node: turn.host.node(),
            is_certain,
            what: text_of(turn),
        };
        let Ok(value) = codec::encode(&record) else {
            return false;
        };
        let mut batch = BatchBuilder::default();
        batch.put(&keys::crash(name_of(turn), turn.host.epoch()), &value);
        (self.write)(batch.finish(), COMMIT_MAX).await
    }

    /// Deletes the note about this turn. Returns whether that is committed.
    pub(crate) async fn delete(&self, turn: &Turn) -> bool {
        let mut batch = BatchBuilder::default();
        batch.delete(&keys::crash(name_of(turn), turn.host.epoch()));
        (self.write)(batch.finish(), COMMIT_MAX).await
    }
}

/// A turn that runs on this thread.
pub(crate) struct RunningTurn<'a> {
    pub(crate) turn: &'a Turn,
    pub(crate) notes: &'a CrashNotes,
}

/// Runs the future of a turn so that a crash of its code is reported.
pub(crate) async fn with_crash_report<T>(
    notes: CrashNotes,
    turn: Arc<Turn>,
    mut future: BoxFuture<'static, T>,
) -> T {
    let reporter = RunningTurn {
        turn: &turn,
        notes: &notes,
    };
    std::future::poll_fn(|context| signal_handler::with(&reporter, || future.as_mut().poll(context))).await
}

/// Looks at the turn whose code runs on this thread, if there is one.
pub fn with_running_turn<T>(look: impl FnOnce(&Turn) -> T) -> Option<T> {
    signal_handler::running(|reporter| look(reporter.turn()))
}

/// Code that no other owner repeats, so its crash needs no note. The log still learns its turn.
pub(crate) struct Unnoted<'a>(pub(crate) &'a Turn);

/// As [`with_crash_report`], for [`Unnoted`] code.
pub(crate) async fn unnoted<T>(turn: Arc<Turn>, mut future: BoxFuture<'static, T>) -> T {
    std::future::poll_fn(|context| signal_handler::with(&Unnoted(&turn), || future.as_mut().poll(context)))
        .await
}

impl CrashReporter for Unnoted<'_> {
    fn turn(&self) -> &Turn {
        self.0
    }

    fn report(&self) {}
}

impl CrashReporter for RunningTurn<'_> {
    fn turn(&self) -> &Turn {
        self.turn
    }

    fn report(&self) {
        // This thread does nothing but report crashes, so it may block.
        let is_noted = self.notes.runtime.block_on(self.notes.note(self.turn, true));
        let (actor, turn) = (&self.turn.actor, self.turn.what);
        tracing::error!(
            actor = %actor.id, name = %actor.name, key = %clinch_types::text::field(&actor.key.escaped()), turn, request = %self.turn.request, is_noted,
            "the code of an actor ends this process"
        );
    }
}
