//! The writes, and their check.
//!
//! Writes are numbered. The number decides the actor, the key of the entry and its value, so only writes that failed are remembered.
//! Invariant: no write replaces another, so none can hide that an earlier one was lost.
//!
//! The actor is the example `kvStore`, which every program `clinch` serves.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ciborium::Value;
use clinch::{Any, Call, Cluster};
use clinch_harness::load::{Caller, Failure, Watch};
use tokio::time::Instant;

use crate::actors::KV_STORE;
use crate::caller::OPERATION_MAX;
use crate::report::Verified;
use crate::workloads::PREPARE_MAX;

/// The kind of error of a call that has used up its time.
pub(super) const TIMEOUT: &str = "bench.timeout";
/// Values are parts of so many random bytes: more than a compression remembers.
const RANDOM_MAX: u64 = 64 << 20;

/// All writes so far.
pub(super) struct Ledger {
    actors: u64,
    value_bytes: usize,
    random: Vec<u8>,
    next: AtomicU64,
    /// For each write that failed, whether it may have taken effect.
    failed: Mutex<BTreeMap<u64, bool>>,
    longest_us: AtomicU64,
}

impl Ledger {
    pub(super) fn new(actors: u32, value_bytes: u32) -> std::io::Result<Self> {
        let (actors, bytes) = (u64::from(actors), u64::from(value_bytes));
        let mut random = vec![0; ((actors * bytes).min(RANDOM_MAX) + bytes) as usize];
        std::fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
        Ok(Self {
            actors,
            value_bytes: value_bytes as usize,
            random,
            next: AtomicU64::new(0),
            failed: Mutex::default(),
            longest_us: AtomicU64::new(0),
        })
    }

    /// The longest call that has ended since the last time.
    pub(super) fn take_longest(&self) -> Duration {
        Duration::from_micros(self.longest_us.swap(0, Ordering::Relaxed))
    }

    /// The first writes create one actor each. Later ones are spread evenly.
    fn actor(&self, write: u64) -> u64 {
        if write < self.actors {
            write
        } else {
            scatter(write) % self.actors
        }
    }

    fn value(&self, write: u64) -> &[u8] {
        let from = scatter(!write) as usize % (self.random.len() - self.value_bytes);
        &self.random[from..from + self.value_bytes]
    }

    fn failed(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, bool>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn timed(&self, call: Call<Any>, limit: Duration) -> Result<Value, Failure> {
        let begun = Instant::now();
        let answer = call.timeout(limit).await;
        let took = begun.elapsed();
        self.longest_us
            .fetch_max(took.as_micros() as u64, Ordering::Relaxed);
        answer.map(|answer| answer.0).map_err(|error| {
            let mut failure = Failure::from(error);
            // The client gives up shortly before the limit, with the error of its last attempt.
            if took >= limit * 9 / 10 {
                failure.kind = TIMEOUT.into();
            }
            failure
        })
    }

    /// Compares the entries of an actor with its writes. An entry with a wrong value is both lost and extra.
    fn compare(&self, writes: impl Iterator<Item = u64>, entries: &[Value]) -> Verified {
        let mut verified = Verified::new(0, 0, 0);
        verified.found = entries.len() as u64;
        verified.extra = verified.found;
        for write in writes {
            let entry = [write.to_string().into(), self.value(write).into()];
            let is_there = entries.contains(&Value::Array(entry.into()));
            match self.failed().get(&write) {
                None => {
                    verified.acknowledged += 1;
                    verified.lost += u64::from(!is_there);
                }
                Some(true) => verified.unknown += 1,
                Some(false) => continue,
            }
            verified.extra -= u64::from(is_there);
        }
        verified
    }
}

/// The finaliser of SplitMix64.
fn scatter(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Makes the next write with each call.
pub(super) struct Writer {
    pub(super) cluster: Cluster,
    pub(super) ledger: Arc<Ledger>,
    /// The load that ends with the last new actor.
    pub(super) until_created: Option<Arc<Watch>>,
}

impl Caller for Writer {
    async fn call(&mut self) -> Result<i64, Failure> {
        let ledger = &self.ledger;
        let write = ledger.next.fetch_add(1, Ordering::Relaxed);
        if let Some(watch) = self.until_created.as_ref().filter(|_| write + 1 >= ledger.actors) {
            watch.stop();
        }
        let actor = self.cluster.raw(KV_STORE, ledger.actor(write).to_string());
        let call = actor.action("put", (write.to_string(), Any(ledger.value(write).into())));
        let answer = ledger.timed(call, OPERATION_MAX).await;
        if let Err(failure) = &answer {
            ledger.failed().insert(write, failure.perhaps);
        }
        answer.map(|_| 1)
    }
}

/// Checks the next actor with each call. It stops its load after the last one, or at the first that it cannot read.
#[derive(Clone)]
pub(super) struct Reader(Arc<Reading>);

struct Reading {
    cluster: Cluster,
    ledger: Arc<Ledger>,
    watch: Arc<Watch>,
    /// The writes after the creation, each behind its actor, in order.
    later: Vec<(u64, u64)>,
    next: AtomicU64,
    verified: Mutex<Verified>,
}

impl Reader {
    /// Call it after the last write has ended.
    pub(super) fn new(cluster: &Cluster, ledger: &Arc<Ledger>, watch: &Arc<Watch>) -> Self {
        let later = ledger.actors..ledger.next.load(Ordering::Relaxed);
        let mut later: Vec<_> = later.map(|write| (ledger.actor(write), write)).collect();
        later.sort_unstable();
        Self(Arc::new(Reading {
            cluster: cluster.clone(),
            ledger: ledger.clone(),
            watch: watch.clone(),
            later,
            next: AtomicU64::new(0),
            verified: Mutex::new(Verified::new(0, 0, 0)),
        }))
    }

    pub(super) fn verified(&self) -> Verified {
        *self.0.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Caller for Reader {
    async fn call(&mut self) -> Result<i64, Failure> {
        let Reading {
            ledger, watch, later, ..
        } = &*self.0;
        let actor = self.0.next.fetch_add(1, Ordering::Relaxed);
        if actor + 1 >= ledger.actors {
            watch.stop();
        }
        // Another thread has taken the last one.
        if actor >= ledger.actors {
            return Ok(0);
        }
        let call = self
            .0
            .cluster
            .raw(KV_STORE, actor.to_string())
            .action("list", ("",));
        let entries = ledger.timed(call, PREPARE_MAX).await;
        let entries = entries.inspect_err(|_| watch.stop())?;
        let later = later[later.partition_point(|(of, _)| *of < actor)..].iter();
        let later = later.take_while(|(of, _)| *of == actor).map(|(_, write)| *write);
        let entries = entries.as_array().map_or(&[][..], Vec::as_slice);
        let verified = ledger.compare([actor].into_iter().chain(later), entries);
        let mut sum = self.0.verified.lock().unwrap_or_else(PoisonError::into_inner);
        sum.add(verified);
        Ok(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn check_finds_lost_wrong_and_refused_writes() {
        let ledger = Ledger::new(1000, 32).unwrap();
        ledger.failed().extend([(2, true), (3, false)]);
        let faults = |entries: &[(u64, u64)]| {
            let entry = |(key, value): &(u64, u64)| {
                Value::Array(vec![key.to_string().into(), ledger.value(*value).into()])
            };
            let verified = ledger.compare(0..4, &Vec::from_iter(entries.iter().map(entry)));
            (verified.lost, verified.extra)
        };
        assert_eq!(faults(&[(0, 0), (1, 1)]), (0, 0));
        assert_eq!(faults(&[(0, 0), (1, 1), (2, 2)]), (0, 0), "it may have run");
        assert_eq!(faults(&[(0, 0), (2, 2)]), (1, 0));
        assert_eq!(faults(&[(0, 0), (1, 0)]), (1, 1), "the value of another");
        assert_eq!(faults(&[(0, 0), (1, 1), (3, 3)]), (0, 1), "it was refused");
        assert_eq!(faults(&[(0, 0), (1, 1), (9, 9)]), (0, 1), "nobody has sent it");
    }
}
