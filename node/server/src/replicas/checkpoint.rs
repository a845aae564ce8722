//! The checkpoints of a node: a checkpoint writes applied entries to the state store, so that the log before them can
//! be purged.
//!
//! A checkpoint writes and syncs, so it runs on its own thread (in a simulation, as a task). After each checkpoint a
//! task takes the snapshot marks of the groups and purges their logs ([`crate::replicas::purge`]).

use std::time::Duration;

use clinch_storage::{Backlog, Driver, Space, Storage};
use tokio::sync::{mpsc, oneshot};

use super::purge::Purges;
use clinch_seams::Tasks;

/// How often the amount of pending data is checked. A checkpoint is due when it is large, or when the interval is over.
const LOOK: Duration = Duration::from_millis(500);

/// With a small memory budget, the writes of a part of that time can reach their limit.
const STEPS: u32 = 10;
/// A checkpoint of many small keys is put off to at most this many intervals, while more writes come.
const INTERVALS_MAX: u32 = 6;

/// On a disk that is nearly full, a checkpoint is due after so many bytes. Writes that wait count against the free space.
const EARLY_BYTES: u64 = 256 << 10;

/// After each check, the state store gets this part of the interval to give disk space back.
const SHRINK_SHARE: u32 = 3;

/// The checkpoints of a running node.
pub(crate) struct Checkpoints {
    gone: oneshot::Receiver<()>,
}

impl Checkpoints {
    /// Waits until the thread has released the store. The thread ends together with the node's tasks.
    pub(crate) async fn ended(self) {
        // An error means that the thread has already ended.
        let _ended = self.gone.await;
    }
}

/// Starts the checkpoints of a node. They end together with its tasks.
///
/// # Errors
/// When the system cannot start a thread.
pub(crate) fn start(
    purges: Purges,
    driver: Driver,
    every: Duration,
    tasks: &Tasks,
) -> std::io::Result<Checkpoints> {
    let (gone_tx, gone) = oneshot::channel();
    let (done_tx, done_rx) = mpsc::channel(1);
    match driver {
        Driver::Thread => {
            let (stop_tx, stop_rx) = std::sync::mpsc::channel::<()>();
            let worker = purges.storage.clone();
            std::thread::Builder::new()
                .name("clinch-checkpoint".into())
                .spawn(move || {
                    // The loop ends when the task below ends and drops the sender.
                    let mut rhythm = Rhythm::new(every);
                    while wait(&stop_rx, &worker, rhythm.look) {
                        if (rhythm.due(worker.backlog(), worker.log_presses()) || is_early(&worker))
                            && !take(&worker, &done_tx)
                        {
                            break;
                        }
                        // A failure stops the node, which logs the reason.
                        if worker.shrink_blocking(rhythm.look / SHRINK_SHARE).is_err() {
                            break;
                        }
                    }
                    drop(worker);
                    // The receiver exists only when the node stops normally.
                    let _unheard = gone_tx.send(());
                })?;
            tasks.spawn_until_stop(async move {
                let _stop = stop_tx;
                purges.follow(done_rx).await;
            });
        }
        Driver::Task => {
            let worker = purges.storage.clone();
            tasks.spawn_until_stop(async move {
                // Dropped at the end of the task, also when the task is aborted.
                let _gone = gone_tx;
                let mut rhythm = Rhythm::new(every);
                loop {
                    for _ in 0..STEPS {
                        tokio::time::sleep(rhythm.look / STEPS).await;
                        if worker.is_backlog_large() {
                            break;
                        }
                    }
                    if (rhythm.due(worker.backlog(), worker.log_presses()) || is_early(&worker))
                        && !take(&worker, &done_tx)
                    {
                        return;
                    }
                }
            });
            tasks.spawn_until_stop(purges.follow(done_rx));
        }
    }
    Ok(Checkpoints { gone })
}

/// Whether the disk or the memory needs a checkpoint before its time.
fn is_early(storage: &Storage) -> bool {
    storage.condition().space() > Space::Ample && storage.backlog().written >= EARLY_BYTES
        || storage.is_backlog_large()
}

/// Waits for the next check, or until the writes that wait come near their limit. Returns `false` when the node stops.
fn wait(stop: &std::sync::mpsc::Receiver<()>, storage: &Storage, time: Duration) -> bool {
    for _ in 0..STEPS {
        if stop.recv_timeout(time / STEPS) != Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            return false;
        }
        if storage.is_backlog_large() {
            break;
        }
    }
    true
}

/// Decides when the next checkpoint is due. It counts the checks since the last one.
struct Rhythm {
    look: Duration,
    looks: u32,
    seen: u32,
    /// [`Backlog::written`] at the end of the last interval.
    written: u64,
}

impl Rhythm {
    fn new(every: Duration) -> Self {
        let looks = every.as_millis().div_ceil(LOOK.as_millis()).max(1) as u32;
        Self {
            look: every / looks,
            looks,
            seen: 0,
            written: 0,
        }
    }

    fn due(&mut self, backlog: Backlog, log_presses: bool) -> bool {
        self.seen += 1;
        let mut due = backlog.presses() || (self.seen >= self.looks && log_presses);
        if self.seen.is_multiple_of(self.looks) {
            let grows = backlog.written > std::mem::replace(&mut self.written, backlog.written);
            due |= !(grows && backlog.gains_by_waiting()) || self.seen >= self.looks * INTERVALS_MAX;
        }
        if due {
            (self.seen, self.written) = (0, 0);
        }
        due
    }
}

/// Takes one checkpoint. Returns `false` after a failure, which makes further checkpoints impossible.
fn take(storage: &Storage, done: &mpsc::Sender<()>) -> bool {
    if let Err(error) = storage.checkpoint_blocking() {
        crate::error!(%error, "the checkpoint failed");
        return false;
    }
    // If the channel is full, the task is still busy with the previous checkpoint and will then use the newest state
    // anyway.
    let _full = done.try_send(());
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Seconds until a checkpoint with an interval of 5 s. `backlog` gets the number of the check.
    fn due_after(log_presses: bool, backlog: impl Fn(u64) -> (u64, u64, u64)) -> u64 {
        let mut rhythm = Rhythm::new(Duration::from_secs(5));
        let due = |look: &u64| {
            let mut waiting = Backlog::default();
            (waiting.keys, waiting.bytes, waiting.written) = backlog(*look);
            rhythm.due(waiting, log_presses)
        };
        (1..1000).find(due).unwrap() / 2
    }

    #[test]
    fn a_checkpoint_is_put_off_only_while_many_small_keys_are_written() {
        let many = |look| (50_000, 5 << 20, look << 20);
        assert_eq!(due_after(false, many), 30);
        assert_eq!(due_after(true, many), 5);
        assert_eq!(due_after(false, |look| many(look.min(8))), 10);
        assert_eq!(due_after(false, |look| (100, 10_000, look << 20)), 5);
        assert_eq!(due_after(false, |look| (5_000, 20 << 20, look << 20)), 5);
    }

    #[test]
    fn a_checkpoint_is_early_when_its_memory_or_its_log_is_large() {
        assert_eq!(due_after(false, |look| (look * 100, look << 23, look << 23)), 2);
        assert_eq!(due_after(false, |look| (look << 16, look << 20, look << 20)), 4);
        assert_eq!(due_after(false, |look| (1, 100, look << 25)), 3);
    }
}
