//! Clients that increment and read counters until they are stopped.
//!
//! Invariant: every call is recorded in the history before it is sent. All amounts of a run are distinct, so that each
//! identifies its operation.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::doors::Door;
use crate::history::{Answer, Op, Outcome, Recorder};

/// Pause after a failed call, so that clients do not retry in a tight loop while a node is down.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(10);
/// An amount is the number of the call times this step, plus a random number below the step.
const AMOUNT_STEP: i64 = 1 << 12;

/// Makes calls and records them. Cheap to clone.
#[derive(Clone)]
pub struct Calls {
    /// The history.
    pub recorder: Recorder,
    amounts: Arc<AtomicU64>,
    seed: u64,
}

impl Calls {
    /// Begins a new history. The seed determines all random choices.
    pub fn new(seed: u64) -> Self {
        Self::on(seed, Recorder::default())
    }

    /// Like [`Calls::new`], with an existing recorder.
    pub fn on(seed: u64, recorder: Recorder) -> Self {
        Self {
            recorder,
            amounts: Arc::default(),
            seed,
        }
    }

    /// An increment with a unique amount.
    pub fn increment(&self) -> Op {
        Op::Increment(self.number())
    }

    /// A unique number.
    pub fn number(&self) -> i64 {
        let number = self.amounts.fetch_add(1, Ordering::Relaxed) + 1;
        let mut rng = StdRng::seed_from_u64(self.seed ^ number.rotate_left(32));
        // The numbers are distinct, and almost always the sums of a few of them, too. A run has far fewer than 2^31
        // calls.
        i64::try_from(number).unwrap_or(i64::MAX >> 16) * AMOUNT_STEP + rng.random_range(0..AMOUNT_STEP)
    }

    /// Makes one call.
    pub async fn call(&self, door: &Door, client: &str, key: &str, op: Op, timeout: Duration) -> Answer {
        let id = self.recorder.invoke(client, key, op);
        let answer = door.call(key, op, timeout).await;
        self.recorder.complete(id, answer.clone());
        answer
    }

    /// Reads every key, with retries until it succeeds. The keys use the doors in turn. The reads are recorded in the
    /// history.
    pub async fn read_all(&self, doors: &[Door], keys: &[String], timeout: Duration) {
        let mut reads = JoinSet::new();
        for (key, door) in keys.iter().zip(doors.iter().cycle()) {
            let (calls, door, key) = (self.clone(), door.clone(), key.clone());
            reads.spawn(async move {
                let client = format!("final-{}", door.name());
                let read =
                    async { while !calls.call(&door, &client, &key, Op::Read, timeout).await.is_ok() {} };
                // After a timeout, the history shows that the key was not read.
                drop(tokio::time::timeout(timeout, read).await);
            });
        }
        reads.join_all().await;
    }
}

/// One client of a load.
#[derive(Clone)]
pub struct ClientPlan {
    /// The way in which the client reaches the cluster.
    pub door: Door,
    /// The keys of the counters that it calls.
    pub keys: Vec<String>,
    /// Timeout of a call.
    pub timeout: Duration,
    /// Pause after each call.
    pub pause: Duration,
    /// Share of reads, in percent.
    pub reads: u32,
}

impl ClientPlan {
    /// A client with short pauses and 40 % reads.
    pub fn new(door: Door, keys: &[String]) -> Self {
        let (timeout, pause) = (Duration::from_secs(15), Duration::from_millis(2));
        Self {
            door,
            keys: keys.to_vec(),
            timeout,
            pause,
            reads: 40,
        }
    }
}

/// Running clients.
pub struct Load {
    stop: CancellationToken,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts the clients.
    pub fn start(calls: &Calls, plans: Vec<ClientPlan>) -> Self {
        let stop = CancellationToken::new();
        let mut clients = JoinSet::new();
        for (index, plan) in (0u64..).zip(plans) {
            let name = format!("{index}-{}", plan.door.name());
            let rng = StdRng::seed_from_u64(calls.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ index);
            clients.spawn(client(calls.clone(), plan, name, rng, stop.clone()));
        }
        Self { stop, clients }
    }

    /// Stops the clients, each after its current call.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while let Some(ended) = self.clients.join_next().await {
            ended.expect("a client does not panic");
        }
    }
}

async fn client(calls: Calls, plan: ClientPlan, name: String, mut rng: StdRng, stop: CancellationToken) {
    // A direct client can only call the counters of its node. It skips those that the node refuses.
    let mut refused: BTreeSet<usize> = BTreeSet::new();
    while !stop.is_cancelled() {
        if refused.len() == plan.keys.len() {
            refused.clear();
        }
        let free: Vec<usize> = (0..plan.keys.len()).filter(|i| !refused.contains(i)).collect();
        let index = free[rng.random_range(0..free.len())];
        let op = if rng.random_range(0..100) < plan.reads {
            Op::Read
        } else {
            calls.increment()
        };
        let answer = calls
            .call(&plan.door, &name, &plan.keys[index], op, plan.timeout)
            .await;
        let pause = match answer.outcome {
            Outcome::Ok(_) => plan.pause,
            Outcome::Fail if matches!(plan.door, Door::Direct(_)) => {
                refused.insert(index);
                PAUSE_AFTER_ERROR
            }
            Outcome::Fail | Outcome::Unknown => PAUSE_AFTER_ERROR,
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stop.cancelled() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_amount_is_used_twice() {
        let calls = Calls::new(7);
        let mut seen = BTreeSet::new();
        for _ in 0..10_000 {
            let Op::Increment(by) = calls.increment() else {
                unreachable!("an increment")
            };
            assert!(by > 0 && seen.insert(by));
        }
    }
}
