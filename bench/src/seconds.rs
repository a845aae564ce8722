//! Counts the answers of each second of a run. A mean hides the seconds in which the nodes write a checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clinch_harness::load::{Caller, Failure, Plan};
use tokio::time::Instant;

/// The answers in each whole second of the window.
pub(crate) struct Seconds {
    begin: Instant,
    answers: Vec<AtomicU64>,
}

/// A caller whose answers are counted.
pub(crate) struct Counted<C>(pub(crate) C, pub(crate) Arc<Seconds>);

impl Seconds {
    /// For a run that starts now.
    pub(crate) fn new(plan: Plan) -> Arc<Self> {
        Arc::new(Self {
            begin: Instant::now() + plan.warmup,
            answers: (0..plan.window.as_secs()).map(|_| AtomicU64::new(0)).collect(),
        })
    }

    /// The answers of the slowest second, if the window has several.
    pub(crate) fn slowest(&self) -> Option<u64> {
        let answers = self.answers.iter().map(|count| count.load(Ordering::Relaxed));
        answers.min().filter(|_| self.answers.len() > 1)
    }
}

impl<C: Caller> Caller for Counted<C> {
    async fn call(&mut self) -> Result<i64, Failure> {
        let Self(caller, seconds) = self;
        let answer = caller.call().await?;
        if let Some(since) = Instant::now().checked_duration_since(seconds.begin)
            && let Some(count) = seconds.answers.get(since.as_secs() as usize)
        {
            count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(answer)
    }
}
