//! Watches for turns that block the thread of their shard. While one does, nothing else of the shard runs, so a separate thread
//! watches. It reports such turns, and keeps the other shards of the node going. Offloaded turns are watched in the same way.
//!
//! Not here: turns that wait without blocking, which delay only their own actor (`diagnostics::warnings`).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clinch_actor::Turn;
use clinch_storage::Driver;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::crashes::notes::CrashNotes;
use crate::metric_names::TURNS_BLOCKING;
use crate::overview::TurnTimes;
use crate::runtime::congestion::Congestion;
use crate::runtime::pool::Pool;
use crate::runtime::slow::{SlowActions, patience};
use clinch_seams::Tasks;

/// Time between two checks of all shards: much shorter than the election timeout.
const LOOK: Duration = Duration::from_millis(50);
/// Time after which a blocking turn is logged. It is logged again whenever this time has doubled.
const LONG: Duration = Duration::from_secs(1);
/// Threads for slow turns while the store is cold.
const DISK_THREADS: usize = 8;
/// Further threads for slow turns, beyond one for each processor.
const SPARE_THREADS: usize = 64;

/// The turns that run now on the threads of a node's shards. Cheap to clone.
#[derive(Clone, Default)]
pub struct Watchdog {
    threads: Arc<Mutex<Vec<Arc<Mutex<Seen>>>>>,
    /// There are none until a thread watches the turns.
    permits: Arc<OnceLock<Permits>>,
    /// The threads for turns with SQL. A simulation has none.
    pool: Arc<OnceLock<Arc<Pool>>>,
}

/// One permit for each turn that the node may run on another thread.
struct Permits {
    processor_count: usize,
    disk: Arc<Semaphore>,
    processors: Arc<Semaphore>,
    spare: Arc<Semaphore>,
    congestion: Mutex<Congestion>,
}

impl Permits {
    /// `None` if a turn of this length should take a spare thread instead.
    async fn wait_for_processor(&self, length: Duration) -> Option<OwnedSemaphorePermit> {
        let began = tokio::time::Instant::now();
        let limit = self.congestion.lock().arrived(length);
        let permit = acquire_within(&self.processors, limit).await;
        match permit {
            Some(_) => self.congestion.lock().got_processor(length, began.elapsed()),
            None => self.congestion.lock().timed_out(),
        }
        permit
    }
}

async fn acquire_within(permits: &Arc<Semaphore>, limit: Duration) -> Option<OwnedSemaphorePermit> {
    let permit = tokio::time::timeout(limit, permits.clone().acquire_owned()).await;
    permit.ok()?.ok()
}

struct Seen {
    turn: Option<Arc<Turn>>,
    /// How long the turn must have run when it is logged next.
    log_at: Duration,
    /// Notes that a turn blocks, because the turn may end the process, for example by using all memory.
    notes: CrashNotes,
}

/// What the watchdog knows of one shard's thread.
#[derive(Clone)]
pub struct ShardThread {
    seen: Arc<Mutex<Seen>>,
    watchdog: Watchdog,
    pub(crate) slow: SlowActions,
    /// The times of the turns.
    pub times: TurnTimes,
}

/// The right to run one turn on another thread.
pub(crate) struct Offload {
    pub(crate) thread: ShardThread,
    _permit: OwnedSemaphorePermit,
    _own: Option<OwnedSemaphorePermit>,
}

impl Watchdog {
    /// Adds a shard.
    pub fn enter(&self, notes: CrashNotes) -> ShardThread {
        let seen = Arc::new(Mutex::new(Seen {
            turn: None,
            log_at: LONG,
            notes,
        }));
        self.threads.lock().push(Arc::clone(&seen));
        ShardThread {
            seen,
            watchdog: self.clone(),
            slow: SlowActions::default(),
            times: TurnTimes::default(),
        }
    }

    /// Starts the watching thread, which runs until the node stops. A simulation has none, because nothing blocks there.
    ///
    /// # Errors
    /// When the system provides no thread.
    pub fn watch(self, driver: Driver, tasks: &Tasks) -> std::io::Result<()> {
        if driver == Driver::Task {
            return Ok(());
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        self.pool.get_or_init(|| Pool::new(processors));
        self.permits.get_or_init(|| Permits {
            processor_count: processors,
            disk: Arc::new(Semaphore::new(DISK_THREADS)),
            processors: Arc::new(Semaphore::new(processors)),
            spare: Arc::new(Semaphore::new(SPARE_THREADS)),
            congestion: Mutex::default(),
        });
        let (stop_tx, stop_rx) = std::sync::mpsc::channel::<()>();
        let (runtime, noting) = (tokio::runtime::Handle::current(), tasks.clone());
        std::thread::Builder::new()
            .name("clinch-watch".into())
            .spawn(move || {
                let _runtime = runtime.enter();
                // Ends when the sender is dropped, together with the task below.
                while stop_rx.recv_timeout(LOOK) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
                    self.look(&noting);
                }
            })?;
        tasks.spawn_until_stop(async move {
            let _stop = stop_tx;
            std::future::pending::<()>().await;
        });
        Ok(())
    }

    fn look(&self, tasks: &Tasks) {
        let shards = {
            let mut shards = self.threads.lock();
            // A shard that has no task any more was closed.
            shards.retain(|shard| Arc::strong_count(shard) > 1);
            shards.clone()
        };
        let mut is_blocked = false;
        for shard in shards {
            let mut seen = shard.lock();
            let Some(turn) = seen.turn.clone() else { continue };
            let ran = turn.began.elapsed();
            is_blocked |= ran >= LOOK;
            if ran < seen.log_at {
                continue;
            }
            let notes = (seen.log_at == LONG).then(|| seen.notes.clone());
            seen.log_at = ran * 2;
            drop(seen);
            metrics::counter!(TURNS_BLOCKING).increment(1);
            let actor = &turn.actor;
            tracing::error!(
                actor = %actor.id, name = %actor.name, key = %clinch_types::text::field(&actor.key.escaped()), turn = turn.what, ran_ms = ran.as_millis() as u64,
                "a turn blocks its thread, which may delay other actors. Waiting belongs into `.await`, long \
                 computing into `tokio::task::spawn_blocking`"
            );
            if let Some(notes) = notes {
                let thread = ShardThread {
                    seen: shard,
                    watchdog: self.clone(),
                    slow: SlowActions::default(),
                    times: TurnTimes::default(),
                };
                tasks.spawn_until_stop(thread.keep_note(notes, turn));
            }
        }
        if is_blocked {
            // The blocked thread may be the one that waited for the network and for timers. tokio replaces it only when another
            // thread has something to do, and until then the whole node stands still.
            drop(tokio::spawn(std::future::ready(())));
        }
    }
}

impl ShardThread {
    /// Notes that the shard's thread runs this turn, until the returned guard is dropped.
    pub(crate) fn runs(&self, turn: Arc<Turn>) -> InTurn<'_> {
        let mut seen = self.seen.lock();
        (seen.turn, seen.log_at) = (Some(turn), LONG);
        InTurn(self)
    }

    /// The turn that the shard's thread runs now.
    pub fn running(&self) -> Option<Arc<Turn>> {
        self.seen.lock().turn.clone()
    }

    /// The right to offload a turn of this shard, if a permit is free.
    pub(crate) fn offload(&self) -> Option<Offload> {
        let permits = self
            .watchdog
            .permits
            .get()
            .filter(|permits| permits.processor_count > 1)?;
        Some(self.with_permit(permits.processors.clone().try_acquire_owned().ok()?))
    }

    /// Whether a turn is slow, and the node has other threads for it.
    pub(crate) fn is_slow(&self, turn: &Turn) -> bool {
        self.slow.has(turn) && self.is_watched()
    }

    /// Whether the node has real threads.
    pub(crate) fn is_watched(&self) -> bool {
        self.watchdog.permits.get().is_some()
    }

    /// Runs a poll of a turn outside of the shard's task, and notes its time.
    pub(crate) fn measure<T>(&self, turn: &Turn, poll: impl FnOnce() -> T) -> T {
        let began = tokio::time::Instant::now();
        let polled = poll();
        let took = began.elapsed();
        self.slow.note(turn, took);
        self.times.note(turn.actor.id, took);
        if self.slow.has(turn) {
            self.times.note_busy(took);
        }
        polled
    }

    /// Waits for the right to offload a slow turn. While the store `is_cold`, the turn probably needs the disk rather than a processor.
    pub(crate) async fn wait_for_offload(&self, turn: &Turn, is_cold: bool) -> Offload {
        let permits = self
            .watchdog
            .permits
            .get()
            .expect("no turn is slow without permits");
        // The reads of one actor may run together, and must not take all threads.
        let own = self
            .slow
            .threads_of(turn.actor.id, permits.processor_count)
            .acquire_owned()
            .await;
        let length = self.slow.expected_length(turn);
        let usual = if is_cold {
            acquire_within(&permits.disk, patience(length)).await
        } else {
            permits.wait_for_processor(length).await
        };
        let permit = match usual {
            Some(permit) => Ok(permit),
            None => permits.spare.clone().acquire_owned().await,
        };
        Offload {
            _own: own.ok(),
            ..self.with_permit(permit.expect("the semaphores are never closed"))
        }
    }

    /// The right to block a thread of the runtime, which is then replaced.
    pub(crate) fn spare_thread(&self) -> Option<OwnedSemaphorePermit> {
        self.watchdog
            .permits
            .get()?
            .spare
            .clone()
            .try_acquire_owned()
            .ok()
    }

    fn with_permit(&self, permit: OwnedSemaphorePermit) -> Offload {
        let notes = self.seen.lock().notes.clone();
        Offload {
            thread: self.watchdog.enter(notes),
            _permit: permit,
            _own: None,
        }
    }

    /// The threads for turns with SQL, unless they run in place.
    pub(crate) fn pool(&self) -> Option<Arc<Pool>> {
        self.watchdog.pool.get().cloned()
    }

    fn still_runs(&self, turn: &Arc<Turn>) -> bool {
        let seen = self.seen.lock();
        seen.turn.as_ref().is_some_and(|now| Arc::ptr_eq(now, turn))
    }

    /// Keeps a note about a turn in the shard's log while the turn blocks this thread.
    async fn keep_note(self, notes: CrashNotes, turn: Arc<Turn>) {
        while self.still_runs(&turn) && !notes.note(&turn, false).await {
            tokio::time::sleep(LOOK).await;
        }
        while self.still_runs(&turn) {
            tokio::time::sleep(LOOK).await;
        }
        // Also after a failed attempt to write the note, because that may have had an effect.
        while !notes.delete(&turn).await {
            tokio::time::sleep(LONG).await;
        }
    }
}

/// The guard of [`ShardThread::runs`].
pub(crate) struct InTurn<'a>(&'a ShardThread);

impl Drop for InTurn<'_> {
    fn drop(&mut self) {
        let ended = self.0.seen.lock().turn.take();
        // Dropped after the lock is released, because this may be the last reference to the turn.
        drop(ended);
    }
}
