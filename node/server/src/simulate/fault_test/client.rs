//! What the steps of a fault test can use, and the loop that repeats its operations.

use std::ops::{Deref, Range};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use clinch_client::Cluster;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio_util::sync::CancellationToken;

use super::Step;

/// The pause between two operations of a client, in ms.
const PAUSE_MS: Range<u64> = 1..300;

/// What all clients of one seed share.
pub(super) struct Shared<L> {
    ledger: Mutex<L>,
    rng: Mutex<StdRng>,
    pub(super) counts: Mutex<Counts>,
    pub(super) stop: CancellationToken,
}

#[derive(Clone, Default)]
pub(super) struct Counts {
    pub(super) succeeded: u64,
    pub(super) failed: u64,
    pub(super) first_error: Option<String>,
}

impl<L: Default> Shared<L> {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            ledger: Mutex::default(),
            rng: Mutex::new(StdRng::seed_from_u64(!seed)),
            counts: Mutex::default(),
            stop: CancellationToken::new(),
        }
    }
}

/// A [`Cluster`] with the random numbers and the ledger of a [`FaultTest`](super::FaultTest).
pub struct TestClient<L = ()> {
    cluster: Cluster,
    shared: Arc<Shared<L>>,
}

impl<L> Deref for TestClient<L> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl<L> TestClient<L> {
    pub(super) fn new(cluster: Cluster, shared: &Arc<Shared<L>>) -> Self {
        Self {
            cluster,
            shared: shared.clone(),
        }
    }

    /// A number that follows from the seed.
    ///
    /// # Panics
    /// If the range is empty.
    pub fn random(&self, range: Range<u64>) -> u64 {
        self.shared.rng.lock().random_range(range)
    }

    /// A new text each time, as for an idempotency key.
    pub fn unique(&self) -> String {
        format!("{:016x}", self.random(0..u64::MAX))
    }

    /// Reads or changes the ledger.
    ///
    /// # Panics
    /// If `access` calls this method.
    pub fn ledger<T>(&self, access: impl FnOnce(&mut L) -> T) -> T {
        access(
            &mut self
                .shared
                .ledger
                .try_lock()
                .expect("calls of `ledger` are not nested"),
        )
    }

    /// Runs a step. A panic becomes an error with its message.
    pub(super) async fn run(self, step: Step<L>) -> anyhow::Result<()> {
        AssertUnwindSafe(async { step(self).await })
            .catch_unwind()
            .await
            .unwrap_or_else(|panic| {
                let text = panic
                    .downcast_ref::<String>()
                    .map(String::as_str)
                    .or_else(|| panic.downcast_ref().copied());
                Err(anyhow::anyhow!("{}", text.unwrap_or("it has panicked")))
            })
    }

    pub(super) async fn repeat(self, operations: Vec<Step<L>>) -> anyhow::Result<()> {
        while !self.shared.stop.is_cancelled() {
            let operation = operations[self.random(0..operations.len() as u64) as usize].clone();
            match Self::new(self.cluster.clone(), &self.shared).run(operation).await {
                Ok(()) => self.shared.counts.lock().succeeded += 1,
                Err(error) if error.is::<clinch_actor::Error>() => {
                    let mut counts = self.shared.counts.lock();
                    counts.failed += 1;
                    counts.first_error.get_or_insert_with(|| error.to_string());
                }
                Err(error) => return Err(error),
            }
            tokio::time::sleep(Duration::from_millis(self.random(PAUSE_MS))).await;
        }
        Ok(())
    }
}
