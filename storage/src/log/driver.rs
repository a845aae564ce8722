//! The driver of the log writer: a thread in production, a task in simulation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use tokio::time::Instant;

use super::Shared;
use super::state::{LogState, Op};
use super::sync_delay::SyncDelay;
use super::writer::{LogWriter, Work};
use crate::place::Renewal;
use crate::wire::payload_len;
use crate::{Driver, GroupId, OpenError};

/// A write of so many bytes is not delayed: its time goes into the bytes, not into the sync.
const DELAYED_BYTES_MAX: usize = 256 << 10;

/// Stops the writer when dropped, after all queued operations are written.
#[derive(Debug)]
pub(crate) struct DriverHandle {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// Starts the writer.
pub(crate) fn start(writer: LogWriter, driver: Driver) -> Result<DriverHandle, OpenError> {
    let shared = Arc::clone(writer.shared());
    let thread = match driver {
        Driver::Thread => Some(
            std::thread::Builder::new()
                .name("clinch-log".into())
                .spawn(move || run_thread(writer))
                .map_err(OpenError::io("start the log writer"))?,
        ),
        Driver::Task => {
            tokio::spawn(run_task(writer));
            None
        }
    };
    Ok(DriverHandle { shared, thread })
}

impl Drop for DriverHandle {
    fn drop(&mut self) {
        self.shared.state.lock().stopping = true;
        self.shared.wake();
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
        {
            // A panic of the writer has already poisoned the storage.
            let _ = thread.join();
        }
    }
}

/// Poisons the storage if the writer panics. Otherwise all callers would wait forever.
struct PanicGuard(Arc<Shared>);

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.poison.set("the log writer panicked");
            // Dropping the queue drops the senders, which wakes their receivers.
            self.0.state.lock().queue.clear();
        }
    }
}

/// The groups that these operations append to.
fn appending<'a>(ops: impl IntoIterator<Item = &'a Op>) -> Vec<GroupId> {
    let group = |op: &Op| match op {
        Op::Entries { group, .. } => Some(*group),
        _ => None,
    };
    ops.into_iter().filter_map(group).collect()
}

/// Until when the queued operations wait for more. Only entries wait, so an election is not delayed.
fn delayed(delay: &mut SyncDelay, state: &LogState) -> Option<Instant> {
    let mut bytes = 0;
    for op in &state.queue {
        let Op::Entries { entries, .. } = op else {
            return None;
        };
        bytes += entries
            .iter()
            .map(|entry| payload_len(&entry.payload))
            .sum::<usize>();
    }
    if state.stopping || bytes >= DELAYED_BYTES_MAX {
        return None;
    }
    delay.until(Instant::now(), &appending(&state.queue))
}

fn finish(writer: &mut LogWriter, work: Work, delay: &mut SyncDelay) {
    let (began, synced) = (work.began, appending(&work.ops));
    writer.finish(work);
    if !synced.is_empty() {
        let queued = appending(&writer.shared().state.lock().queue);
        delay.synced(began, Instant::now(), synced, &queued);
        let shares_syncs = &writer.shared().condition.shares_syncs;
        shares_syncs.store(delay.expects_groups(), Ordering::Relaxed);
    }
}

fn run_thread(mut writer: LogWriter) {
    let shared = Arc::clone(writer.shared());
    let _guard = PanicGuard(Arc::clone(&shared));
    let mut renewal = Renewal::new(Arc::clone(writer.disk()));
    let mut delay = SyncDelay::default();
    loop {
        let mut state = shared.state.lock();
        while state.queue.is_empty() && !state.stopping {
            shared.work.wait(&mut state);
        }
        while let Some(until) = delayed(&mut delay, &state) {
            shared.work.wait_until(&mut state, until.into_std());
        }
        drop(state);
        if let Some(work) = writer.begin() {
            if shared.is_placed.load(Ordering::Acquire) {
                renewal.run();
            }
            finish(&mut writer, work, &mut delay);
        } else if shared.state.lock().finished() {
            return writer.close();
        }
    }
}

async fn run_task(mut writer: LogWriter) {
    let shared = Arc::clone(writer.shared());
    let _guard = PanicGuard(Arc::clone(&shared));
    let mut delay = SyncDelay::default();
    loop {
        let until = Some(shared.state.lock())
            .filter(|state| !state.queue.is_empty())
            .and_then(|state| delayed(&mut delay, &state));
        if let Some(until) = until {
            let _either = tokio::time::timeout_at(until, shared.notify.notified()).await;
        } else if let Some(work) = writer.begin() {
            // The bytes are written but not durable: a simulated crash can happen exactly here.
            tokio::time::sleep(writer.sync_latency()).await;
            crate::disk::until_working(&**writer.disk()).await;
            finish(&mut writer, work, &mut delay);
        } else if shared.state.lock().finished() {
            return writer.close();
        } else {
            shared.notify.notified().await;
        }
    }
}
