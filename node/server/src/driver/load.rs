//! Measures how busy the tasks of the shards on this node are.
//!
//! Not here: what follows from it (`clinch_membership::load`). Outside of that task, only slow turns count.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clinch_types::{Epoch, NodeId, ShardId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Owners;

/// Samples per time over which a load is averaged. More frequent requests add none.
const SAMPLES: u32 = 10;

/// The meters of all shards on a node. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Meters(Arc<Mutex<BTreeMap<ShardId, Meter>>>);

/// The meter of one shard.
struct Meter {
    /// How long the task has run so far, in nanoseconds.
    busy: Arc<AtomicU64>,
    owners: Owners,
    /// The ownership to which the samples belong.
    epoch: Epoch,
    /// Earlier values of `busy`, oldest first.
    samples: VecDeque<(Instant, u64)>,
}

impl Meters {
    /// Runs the task of a shard, and adds its time to `busy` until it ends.
    pub(crate) async fn run(
        &self,
        shard: ShardId,
        owners: Owners,
        busy: Arc<AtomicU64>,
        task: impl Future<Output = ()>,
    ) {
        let meter = Meter {
            busy: busy.clone(),
            owners,
            epoch: Epoch(0),
            samples: VecDeque::new(),
        };
        self.0.lock().insert(shard, meter);
        let mut task = pin!(task);
        poll_fn(|context| {
            let begun = Instant::now();
            let polled = task.as_mut().poll(context);
            let nanos = u64::try_from(begun.elapsed().as_nanos()).unwrap_or(u64::MAX);
            busy.fetch_add(nanos, Ordering::Relaxed);
            polled
        })
        .await;
        self.0.lock().remove(&shard);
    }

    /// For each shard that node `me` owns: the part of the time `average` in which its task was busy, in thousandths. `None` until
    /// half of that time has been measured. The measurement begins with the first request after a change of the owner.
    pub(crate) fn shares(&self, me: NodeId, average: Duration) -> BTreeMap<ShardId, Option<u32>> {
        let now = Instant::now();
        let mut meters = self.0.lock();
        let owned = meters.iter_mut().filter_map(|(shard, meter)| {
            let owner = meter.owners.all().get(shard).copied();
            let (_, epoch) = owner.filter(|(node, _)| *node == me)?;
            Some((*shard, meter.share(now, epoch, average)))
        });
        owned.collect()
    }
}

impl Meter {
    fn share(&mut self, now: Instant, epoch: Epoch, average: Duration) -> Option<u32> {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.samples.clear();
        }
        let busy = self.busy.load(Ordering::Relaxed);
        // The oldest sample is as old as the measured time.
        while self.samples.get(1).is_some_and(|(at, _)| now - *at >= average) {
            self.samples.pop_front();
        }
        let is_due = |(at, _): &(Instant, u64)| now - *at >= average / SAMPLES;
        if self.samples.back().is_none_or(is_due) {
            self.samples.push_back((now, busy));
        }
        let (since, before) = *self.samples.front()?;
        let measured = now - since;
        if measured.is_zero() || measured < average / 2 {
            return None;
        }
        let share = u128::from(busy - before) * 1000 / measured.as_nanos();
        // A long poll counts when it ends, so it may have begun before the measured time.
        Some(u32::try_from(share).unwrap_or(u32::MAX).min(1000))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AVERAGE: Duration = Duration::from_secs(60);
    const ME: NodeId = NodeId(1);
    const SHARD: ShardId = ShardId(3);

    /// Runs a task that is busy for a quarter of the time. The clock advances only where the task says so.
    fn begin() -> (Meters, Owners) {
        let (meters, owners) = (Meters::default(), Owners::default());
        owners.set(SHARD, Some((ME, Epoch(1))));
        let (running, known) = (meters.clone(), owners.clone());
        tokio::spawn(async move {
            let task = async {
                loop {
                    // The clock advances within one poll.
                    tokio::time::advance(Duration::from_secs(1)).await;
                    tokio::time::sleep(Duration::from_secs(3)).await;
                }
            };
            running.run(SHARD, known, Arc::default(), task).await;
        });
        (meters, owners)
    }

    async fn shares_after(meters: &Meters, seconds: u64) -> BTreeMap<ShardId, Option<u32>> {
        let until = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < until {
            tokio::time::sleep(Duration::from_secs(4)).await;
            meters.shares(ME, AVERAGE);
        }
        meters.shares(ME, AVERAGE)
    }

    #[tokio::test(start_paused = true)]
    async fn the_share_of_the_time_in_which_a_task_was_busy_is_known_after_half_of_the_time() {
        let (meters, _owners) = begin();
        assert_eq!(shares_after(&meters, 20).await, BTreeMap::from([(SHARD, None)]));
        for seconds in [40, 100, 400] {
            let share = shares_after(&meters, seconds).await[&SHARD].expect("it is measured");
            assert!((200..=300).contains(&share), "{share}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_owner_measures_a_shard_and_it_begins_anew_with_each_ownership() {
        let (meters, owners) = begin();
        assert!(shares_after(&meters, 100).await[&SHARD].is_some());
        owners.set(SHARD, Some((NodeId(2), Epoch(2))));
        assert_eq!(shares_after(&meters, 100).await, BTreeMap::new());
        owners.set(SHARD, Some((ME, Epoch(3))));
        assert_eq!(shares_after(&meters, 8).await, BTreeMap::from([(SHARD, None)]));
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_requests_do_not_fill_the_memory_and_an_ended_task_has_no_meter() {
        let (meters, owners) = (Meters::default(), Owners::default());
        owners.set(SHARD, Some((ME, Epoch(1))));
        let asked = meters.clone();
        let task = async move {
            for _ in 0..10_000 {
                tokio::time::sleep(Duration::from_millis(100)).await;
                asked.shares(ME, AVERAGE);
            }
            assert!(asked.0.lock()[&SHARD].samples.len() <= SAMPLES as usize + 2);
        };
        meters.run(SHARD, owners, Arc::default(), task).await;
        assert_eq!(meters.shares(ME, AVERAGE), BTreeMap::new());
    }
}
