//! The threads on which a node runs the turns of actors with SQL. A statement blocks its thread, and may take long.
//!
//! Invariant: an actor uses one thread at a time. A thread whose statement has become long does not count towards the limit of
//! threads, runs at a lower priority, and ends with its job, because no thread may raise its priority again. So long statements
//! delay no short ones.
//! Not here: running a turn (`sql_turns`). A simulation has no pool.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use clinch_types::ActorId;
use parking_lot::{Condvar, Mutex};
use rustc_hash::FxHashMap;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Threads for short jobs, for each processor. Some of them wait for the disk.
const PER_PROCESSOR: usize = 4;
/// Most threads with long jobs. Further long jobs take the threads of short ones.
const LONG_MAX: usize = 256;
/// The time after which a job is long.
const LONG: Duration = Duration::from_millis(20);
/// How often a long job offers its processor to others. The system would let them wait for several milliseconds.
const YIELD_EVERY: Duration = Duration::from_micros(500);
/// What a long job adds to the nice value of its thread. It then gets half of the usual share of a busy processor.
#[cfg(target_os = "linux")]
const NICE: i32 = 3;
/// A thread without work ends after this time.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Enough for the deepest expression that SQLite accepts, also without optimisation.
const STACK: usize = 8 << 20;

type Job = Box<dyn FnOnce() + Send>;

/// See the module.
pub(crate) struct Pool {
    runtime: Handle,
    short_max: usize,
    state: Mutex<State>,
    has_work: Condvar,
}

#[derive(Default)]
struct State {
    ready: VecDeque<(ActorId, Job)>,
    /// The actors with a job that is ready or runs, and their further jobs.
    busy: FxHashMap<ActorId, VecDeque<Job>>,
    short: usize,
    long: usize,
    /// Threads that are about to look for a job. While there is one, no other is woken.
    waking: usize,
}

/// The job of a thread.
struct Current {
    pool: Arc<Pool>,
    /// When [`pace`] next acts.
    due: Instant,
    is_long: bool,
}

thread_local! {
    static CURRENT: RefCell<Option<Current>> = const { RefCell::new(None) };
}

impl Pool {
    /// A pool without threads yet. Its jobs run within the current tokio runtime.
    pub(crate) fn new(processors: usize) -> Arc<Self> {
        Arc::new(Self {
            runtime: Handle::current(),
            short_max: processors * PER_PROCESSOR,
            state: Mutex::default(),
            has_work: Condvar::new(),
        })
    }

    /// Runs a job after the earlier ones of its actor.
    pub(crate) fn run(self: &Arc<Self>, actor: ActorId, job: impl FnOnce() + Send + 'static) {
        let mut state = self.state.lock();
        match state.busy.entry(actor) {
            Entry::Occupied(mut later) => return later.get_mut().push_back(Box::new(job)),
            Entry::Vacant(free) => drop(free.insert(VecDeque::new())),
        }
        state.ready.push_back((actor, Box::new(job)));
        self.wake(&mut state);
    }

    /// Gets a thread for the next job. A new thread has the priority of this one.
    fn wake(self: &Arc<Self>, state: &mut State) {
        if state.ready.is_empty() || state.waking > 0 {
            return;
        }
        if self.has_work.notify_one() {
            state.waking += 1;
        } else if state.short < self.short_max {
            self.start_thread(state);
        }
    }

    fn start_thread(self: &Arc<Self>, state: &mut State) {
        let (pool, builder) = (self.clone(), std::thread::Builder::new());
        match builder
            .name("clinch-sql".into())
            .stack_size(STACK)
            .spawn(move || pool.work())
        {
            Ok(_) => (state.short, state.waking) = (state.short + 1, state.waking + 1),
            Err(error) => tracing::error!(%error, "no further thread for SQL can be started: turns wait"),
        }
    }

    fn work(self: Arc<Self>) {
        let _runtime = self.runtime.enter();
        let mut state = self.state.lock();
        state.waking -= 1;
        loop {
            let Some((actor, job)) = state.ready.pop_front() else {
                if !self.has_work.wait_for(&mut state, IDLE_MAX).timed_out() {
                    state.waking -= 1;
                } else if state.ready.is_empty() {
                    state.short -= 1;
                    return;
                }
                continue;
            };
            self.wake(&mut state);
            drop(state);
            CURRENT.set(Some(Current {
                pool: self.clone(),
                due: Instant::now() + LONG,
                is_long: false,
            }));
            // The panic is logged. The later jobs of the actor must still run.
            drop(std::panic::catch_unwind(std::panic::AssertUnwindSafe(job)));
            let is_long = CURRENT.take().is_some_and(|current| current.is_long);
            state = self.state.lock();
            match state.busy.get_mut(&actor).and_then(VecDeque::pop_front) {
                Some(next) => state.ready.push_back((actor, next)),
                None => drop(state.busy.remove(&actor)),
            }
            if is_long {
                state.long -= 1;
                // From a thread of the runtime, which has the usual priority.
                let pool = self.clone();
                drop(state);
                return drop(
                    self.runtime
                        .spawn(async move { pool.wake(&mut pool.state.lock()) }),
                );
            }
        }
    }

    /// Makes room for another thread in place of this one. Returns `false` if there are too many long jobs.
    fn become_long(self: &Arc<Self>) -> bool {
        let mut state = self.state.lock();
        if state.long >= LONG_MAX {
            return false;
        }
        (state.short, state.long) = (state.short - 1, state.long + 1);
        self.wake(&mut state);
        drop(state);
        // Other systems have one priority for the whole process.
        #[cfg(target_os = "linux")]
        if let Err(error) = rustix::process::nice(NICE) {
            tracing::debug!(%error, "the priority of a thread cannot be lowered");
        }
        true
    }
}

/// Called often during a statement. Returns whether this is a thread of a pool.
pub(crate) fn pace() -> bool {
    CURRENT.with_borrow_mut(|current| {
        let Some(current) = current else { return false };
        let before = Instant::now();
        if before >= current.due {
            current.is_long = current.is_long || current.pool.become_long();
            std::thread::yield_now();
            // On a processor that is always busy each offer is taken for long, and frequent ones would starve the job.
            current.due = Instant::now() + YIELD_EVERY.max(before.elapsed() * 4);
        }
        true
    })
}
