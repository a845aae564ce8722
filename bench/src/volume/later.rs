//! Runs work at exact times. The timers of the runtime are up to two milliseconds late.

use std::sync::mpsc;

use tokio::time::Instant;

/// A thread, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Later(mpsc::Sender<(Instant, Work)>);

type Work = Box<dyn FnOnce() + Send>;

impl Later {
    /// # Errors
    /// When the system provides no thread.
    pub(crate) fn start() -> std::io::Result<Self> {
        let (sender, all) = mpsc::channel::<(Instant, Work)>();
        std::thread::Builder::new().name("later".into()).spawn(move || {
            for (at, work) in all {
                std::thread::sleep(at - Instant::now());
                work();
            }
        })?;
        Ok(Self(sender))
    }

    /// Runs work at this time, and after all earlier work.
    pub(crate) fn at(&self, at: Instant, work: impl FnOnce() + Send + 'static) {
        self.0
            .send((at, Box::new(work)))
            .expect("the thread ends only with its sender");
    }
}
