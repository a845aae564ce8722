//! The memory budget of a node, and how much of it is in use.
//!
//! The system measures the process, so everything counts: states as they are decoded, variables, caches, SQLite, and the rest of the
//! program. A simulation measures nothing.
//! Not here: which actors sleep (`clinch_shard::memory`), the calls that wait (`driver::waking`).

mod awaited;
mod budget;
mod system;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, Once};
use std::time::Duration;

use clinch_seams::Tasks;
use clinch_shard::memory::{Memory, Pressure};
use clinch_storage::Driver;
use tokio::time::Instant;

pub(crate) use self::awaited::ActorCaller;
pub(crate) use self::budget::Budget;
use self::system::Resident;
pub use self::system::cgroup_limits;
use crate::Tuning;
use crate::telemetry::metric_names::{MEMORY_BUDGET, MEMORY_USED};

/// For how many microseconds a measurement holds. In that time, a thread can fill about a megabyte.
const FRESH_US: u64 = 500;
/// How often the memory is looked at without a wake: usually, and when it is short.
const LOOK: Duration = Duration::from_millis(100);
const LOOK_SHORT: Duration = Duration::from_millis(10);
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Gives the SQL statements of this process their share of the budget.
#[cfg_attr(
    not(feature = "sql"),
    expect(unused_variables, reason = "there are no statements")
)]
pub fn limit_statements(tuning: &Tuning) {
    #[cfg(feature = "sql")]
    clinch_actor::limit_statement_memory(Budget::of(tuning).bytes() / 4);
}

/// See the module.
pub(crate) struct NodeMemory {
    /// `None` where nothing can be measured.
    meter: Option<(Budget, Resident)>,
    used: AtomicU64,
    began: Instant,
    /// In microseconds since `began`.
    stale_at: AtomicU64,
}

impl NodeMemory {
    /// Starts the thread that returns free memory to the system. It ends with the tasks.
    pub(crate) fn start(tuning: &Tuning, driver: Driver, tasks: &Tasks) -> std::io::Result<Arc<Self>> {
        let meter = (driver == Driver::Thread)
            .then(Resident::open)
            .flatten()
            .map(|resident| (Budget::of(tuning), resident));
        let memory = Arc::new(Self {
            meter,
            used: AtomicU64::new(0),
            began: Instant::now(),
            stale_at: AtomicU64::new(0),
        });
        if memory.meter.is_some() {
            let ((running, ended), watched) = (std::sync::mpsc::channel(), memory.clone());
            std::thread::Builder::new()
                .name("clinch-memory".into())
                .spawn(move || watched.watch(&ended))?;
            tasks.spawn_until_stop(async move {
                let _running = running;
                std::future::pending().await
            });
        }
        Ok(memory)
    }

    pub(crate) fn for_connections(self: &Arc<Self>) -> clinch_gateway::MemoryCheck {
        let memory = self.clone();
        Arc::new(move |open| memory.for_connection(open))
    }

    fn watch(&self, ended: &Receiver<()>) {
        let (mut pause, mut warned) = (Duration::ZERO, None::<Instant>);
        let limited = Once::new();
        while ended.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            pause = LOOK;
            if self.pressure() > Pressure::Low {
                let began = Instant::now();
                limited.call_once(|| system::limit_free_memory((self.mib().1 << 20) / 16));
                system::release_free_memory();
                pause = LOOK_SHORT.max(began.elapsed() * 4);
            }
            let (pressure, (used_mib, budget_mib)) = (self.pressure(), self.mib());
            metrics::gauge!(MEMORY_USED).set((used_mib << 20) as f64);
            metrics::gauge!(MEMORY_BUDGET).set((budget_mib << 20) as f64);
            if pressure >= Pressure::Full && warned.is_none_or(|at| at.elapsed() >= WARN_EVERY) {
                warned = Some(Instant::now());
                crate::warn!(
                    used_mib,
                    budget_mib,
                    "the memory budget is used up, so wakes wait: raise `memory-mib`, or add nodes"
                );
            }
        }
    }
}

impl Memory for NodeMemory {
    fn pressure(&self) -> Pressure {
        let Some((budget, resident)) = &self.meter else {
            return Pressure::Low;
        };
        let now = self.began.elapsed().as_micros() as u64;
        if now >= self.stale_at.load(Ordering::Relaxed) {
            let used = resident.bytes().unwrap_or_default();
            self.used.store(used, Ordering::Relaxed);
            // Far from the budget, it holds for longer.
            let far = (budget.bytes().saturating_sub(used) >> 27).clamp(1, 100);
            self.stale_at.store(now + FRESH_US * far, Ordering::Relaxed);
        }
        budget.pressure(self.used.load(Ordering::Relaxed))
    }

    fn is_nearly_used_up(&self) -> bool {
        let used = self.used.load(Ordering::Relaxed);
        self.meter
            .as_ref()
            .is_some_and(|(budget, _)| !budget.has_room_for_connections(used))
    }

    fn mib(&self) -> (u64, u64) {
        let budget = self.meter.as_ref().map_or(0, |(budget, _)| budget.bytes());
        (self.used.load(Ordering::Relaxed) >> 20, budget >> 20)
    }
}
