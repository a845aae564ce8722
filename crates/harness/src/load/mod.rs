//! The load generator: concurrent callers in a closed or an open loop.
//!
//! Closed loop: each caller begins its next operation when the previous one has ended. Open loop: operations are due at
//! a fixed rate, independent of the cluster. If an operation has to wait for a free caller, its latency counts from the
//! time when it was due (no coordinated omission). An operation that never gets a caller counts as an error.
//!
//! Invariants: no operation begins (open loop: is due) after the window. The run ends when the last operation has
//! ended. Every operation that ends after the begin of the window counts (open loop: every one that was due after it).
//! So a stall is visible at any time of the run. In a closed loop, the operations that are pending at the begin of the
//! window compensate for the callers that are idle at its end. Failed operations are counted, never retried.
//! Not here: the operations themselves.

mod http;
mod response;
mod tally;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::http::{Http, Stream};
pub use self::tally::{ErrorCount, Failure, Latency, Tally};

/// Pause of a caller after an error, so that immediate refusals do not dominate the result.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(1);

/// A caller, which performs one operation after the other.
pub trait Caller: Send + 'static {
    /// Performs the next operation, and returns the number in its response.
    fn call(&mut self) -> impl Future<Output = Result<i64, Failure>> + Send;
}

/// The pace of the operations.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pace {
    /// Closed loop: each caller begins an operation when its previous one has ended.
    Closed,
    /// Open loop: this many operations per second, over all callers.
    Open(f64),
}

/// Pace and duration of a run.
#[derive(Debug, Clone, Copy)]
pub struct Plan {
    /// When operations begin.
    pub pace: Pace,
    /// The time before the window.
    pub warmup: Duration,
    /// The time in which operations count.
    pub window: Duration,
}

/// Shows the progress of runs, and ends them early.
#[derive(Default)]
pub struct Watch {
    recent: Mutex<Tally>,
    is_stopped: AtomicBool,
}

impl Watch {
    /// The operations that have ended since the last call.
    pub fn take(&self) -> Tally {
        std::mem::take(&mut self.recent.lock())
    }

    /// No further operation begins.
    pub fn stop(&self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }

    /// Whether [`Watch::stop`] was called.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.load(Ordering::Relaxed)
    }
}

/// Counts an operation of the window.
fn sample(
    tally: &mut Tally,
    watch: Option<&Watch>,
    result: Result<i64, Failure>,
    due: Instant,
    ended: Instant,
) {
    let latency = ended.saturating_duration_since(due);
    if let Some(watch) = watch {
        let mut recent = watch.recent.lock();
        recent.effect(&result);
        recent.sample(result.clone(), latency, ended);
    }
    tally.sample(result, latency, ended);
}

/// A run in progress.
pub struct Load {
    callers: JoinSet<Tally>,
    begin: Instant,
}

/// A completed run.
pub struct Done {
    /// The sum over all callers.
    pub tally: Tally,
    /// Time from the begin of the window to the end of the last operation.
    pub elapsed: Duration,
}

impl Load {
    /// Starts all callers.
    ///
    /// # Errors
    /// When the thread that paces an open loop cannot be started.
    pub fn start<C: Caller>(callers: Vec<C>, plan: Plan) -> std::io::Result<Self> {
        Self::watched(callers, plan, None)
    }

    /// As [`Load::start`]. A watch costs a lock for each operation.
    ///
    /// # Errors
    /// As [`Load::start`].
    pub fn watched<C: Caller>(
        callers: Vec<C>,
        plan: Plan,
        watch: Option<Arc<Watch>>,
    ) -> std::io::Result<Self> {
        let begin = Instant::now() + plan.warmup;
        let end = begin + plan.window;
        let mut tasks = JoinSet::new();
        match plan.pace {
            Pace::Closed => {
                for caller in callers {
                    tasks.spawn(closed(caller, begin, end, watch.clone()));
                }
            }
            Pace::Open(rate) => {
                let schedule = Arc::new(Schedule::new(rate, plan, watch));
                schedule.clone().start(callers.len())?;
                for caller in callers {
                    tasks.spawn(open(caller, schedule.clone(), begin));
                }
            }
        }
        Ok(Self {
            callers: tasks,
            begin,
        })
    }

    /// Waits for the begin of the window.
    pub async fn warmed_up(&self) {
        tokio::time::sleep_until(self.begin).await;
    }

    /// Waits until every operation of the window has ended.
    ///
    /// # Errors
    /// When a caller panicked.
    pub async fn finish(mut self) -> anyhow::Result<Done> {
        let mut tally = Tally::default();
        while let Some(one) = self.callers.join_next().await {
            tally.merge(one?);
        }
        let elapsed = tally
            .last()
            .unwrap_or(self.begin)
            .saturating_duration_since(self.begin);
        Ok(Done { tally, elapsed })
    }
}

async fn closed<C: Caller>(mut caller: C, begin: Instant, end: Instant, watch: Option<Arc<Watch>>) -> Tally {
    let mut tally = Tally::default();
    loop {
        let begun = Instant::now();
        if begun >= end || watch.as_deref().is_some_and(Watch::is_stopped) {
            return tally;
        }
        let result = caller.call().await;
        let ended = Instant::now();
        tally.effect(&result);
        let failed = result.is_err();
        if ended >= begin {
            sample(&mut tally, watch.as_deref(), result, begun, ended);
        }
        if failed {
            tokio::time::sleep(PAUSE_AFTER_ERROR).await;
        }
    }
}

/// The due times of the operations in an open loop.
struct Schedule {
    first: Instant,
    rate: f64,
    /// Total number of operations.
    count: u64,
    /// When the remaining backlog is dropped: after twice the planned duration of the run.
    give_up: Instant,
    next: AtomicU64,
    due: Semaphore,
    watch: Option<Arc<Watch>>,
}

impl Schedule {
    fn new(rate: f64, plan: Plan, watch: Option<Arc<Watch>>) -> Self {
        let (first, length) = (Instant::now(), plan.warmup + plan.window);
        let count = (rate * length.as_secs_f64()).ceil() as u64;
        let (next, due) = (AtomicU64::new(0), Semaphore::new(0));
        Self {
            first,
            rate,
            count,
            give_up: first + length * 2,
            next,
            due,
            watch,
        }
    }

    fn due(&self, index: u64) -> Instant {
        self.first + Duration::from_secs_f64(index as f64 / self.rate)
    }

    /// Starts a separate thread for the pace: the timers of the runtime have a resolution of one millisecond, which
    /// would add up to a millisecond to every latency.
    fn start(self: Arc<Self>, callers: usize) -> std::io::Result<()> {
        std::thread::Builder::new().name("pacer".into()).spawn(move || {
            let mut released = 0;
            while released < self.count {
                if self.watch.as_deref().is_some_and(Watch::is_stopped) {
                    return self.due.close();
                }
                let now = Instant::now();
                let passed = now.saturating_duration_since(self.first).as_secs_f64();
                let target = ((passed * self.rate) as u64 + 1).min(self.count);
                self.due
                    .add_permits(usize::try_from(target.saturating_sub(released)).unwrap_or(0));
                released = released.max(target);
                std::thread::sleep(self.due(released).saturating_duration_since(now));
            }
            // One additional permit for each caller, which then finds no operation left and ends.
            self.due.add_permits(callers);
        })?;
        Ok(())
    }
}

async fn open<C: Caller>(mut caller: C, schedule: Arc<Schedule>, begin: Instant) -> Tally {
    let mut tally = Tally::default();
    loop {
        let Ok(permit) = schedule.due.acquire().await else {
            return tally;
        };
        permit.forget();
        let index = schedule.next.fetch_add(1, Ordering::Relaxed);
        if index >= schedule.count {
            return tally;
        }
        let due = schedule.due(index);
        if Instant::now() >= schedule.give_up {
            if due >= begin {
                tally.error(Failure::refused(
                    "bench.not_begun",
                    "no caller was free until the backlog was dropped",
                ));
            }
            continue;
        }
        let result = caller.call().await;
        let ended = Instant::now();
        tally.effect(&result);
        if due >= begin {
            sample(&mut tally, schedule.watch.as_deref(), result, due, ended);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A caller with a fixed latency; every `fails`-th operation fails.
    struct Slow {
        takes: Duration,
        fails: Option<i64>,
        done: i64,
    }

    impl Caller for Slow {
        async fn call(&mut self) -> Result<i64, Failure> {
            tokio::time::sleep(self.takes).await;
            self.done += 1;
            match self.fails {
                Some(every) if self.done % every == 0 => Err(Failure::perhaps("test.failed", "as planned")),
                _ => Ok(self.done),
            }
        }
    }

    fn slow(count: usize, takes_ms: u64, fails: Option<i64>) -> Vec<Slow> {
        let takes = Duration::from_millis(takes_ms);
        (0..count)
            .map(|_| Slow {
                takes,
                fails,
                done: 0,
            })
            .collect()
    }

    fn plan(pace: Pace, window_ms: u64) -> Plan {
        Plan {
            pace,
            warmup: Duration::from_millis(100),
            window: Duration::from_millis(window_ms),
        }
    }

    #[tokio::test]
    async fn a_closed_loop_counts_the_window_only_and_every_error_once() {
        let load = Load::start(slow(4, 10, Some(5)), plan(Pace::Closed, 400)).unwrap();
        load.warmed_up().await;
        let done = load.finish().await.unwrap();
        let (ops, errors) = (done.tally.ops(), done.tally.error_count());
        assert!(errors > 0 && ops > errors, "{ops} answered, {errors} failed");
        // Sleeps may be late on a busy machine, never early. So at most 4 callers × 400 ms / 10 ms, plus the operations
        // that are pending at the begin and at the end.
        assert!(ops + errors <= 168, "{ops} answered, {errors} failed");
        assert!(
            done.tally.acknowledged > ops,
            "operations of the warm-up count as effects, too"
        );
        assert!(done.tally.unknown >= errors);
        assert!(done.elapsed >= Duration::from_millis(300), "{:?}", done.elapsed);
    }

    #[tokio::test]
    async fn a_stall_over_the_whole_window_is_counted() {
        let done = Load::start(slow(2, 300, None), plan(Pace::Closed, 50))
            .unwrap()
            .finish()
            .await
            .unwrap();
        assert_eq!(done.tally.ops(), 2);
        assert!(done.tally.latency().unwrap().p50_us >= 300_000.0);
    }

    #[tokio::test]
    async fn an_open_loop_counts_waiting_from_when_the_operation_was_due() {
        // Operations are due every 20 ms and take 50 ms: each waits longer than the previous one.
        let done = Load::start(slow(1, 50, None), plan(Pace::Open(50.0), 300))
            .unwrap()
            .finish()
            .await
            .unwrap();
        let latency = done.tally.latency().unwrap();
        assert!(latency.max_us >= 300_000.0, "{latency:?}");
        assert!(
            done.tally.error_count() > 0,
            "an operation that never began is an error"
        );
        let due = done.tally.ops() + done.tally.error_count();
        assert!(
            (14..=16).contains(&due),
            "{due} operations were due in 300 ms at 50/s"
        );
    }

    #[tokio::test]
    async fn an_open_loop_that_is_not_overloaded_keeps_its_rate() {
        let done = Load::start(slow(64, 2, None), plan(Pace::Open(500.0), 500))
            .unwrap()
            .finish()
            .await
            .unwrap();
        assert_eq!(done.tally.error_count(), 0);
        assert!((249..=251).contains(&done.tally.ops()), "{}", done.tally.ops());
    }
}
