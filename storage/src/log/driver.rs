//! The driver of the log writer: a thread in production, a task in simulation.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use super::Shared;
use super::writer::LogWriter;
use crate::place::Renewal;
use crate::{Driver, OpenError};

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

fn run_thread(mut writer: LogWriter) {
    let shared = Arc::clone(writer.shared());
    let _guard = PanicGuard(Arc::clone(&shared));
    let mut renewal = Renewal::new(Arc::clone(writer.disk()));
    loop {
        while let Some(work) = writer.begin() {
            if shared.is_placed.load(Ordering::Acquire) {
                renewal.run();
            }
            writer.finish(work);
        }
        let mut state = shared.state.lock();
        if state.finished() {
            drop(state);
            return writer.close();
        }
        if state.queue.is_empty() && !state.stopping {
            shared.work.wait(&mut state);
        }
    }
}

async fn run_task(mut writer: LogWriter) {
    let shared = Arc::clone(writer.shared());
    let _guard = PanicGuard(Arc::clone(&shared));
    loop {
        while let Some(work) = writer.begin() {
            // The bytes are written but not durable: a simulated crash can happen exactly here.
            tokio::time::sleep(writer.sync_latency()).await;
            crate::disk::until_working(&**writer.disk()).await;
            writer.finish(work);
        }
        if shared.state.lock().finished() {
            return writer.close();
        }
        shared.notify.notified().await;
    }
}
