//! The actors of the measured nodes.
//!
//! Invariant: except for [`Sleeper`] and [`KvStore`], an actor never falls asleep by itself, so that the result of a run does not depend on the duration of the
//! previous run.

use clinch::prelude::*;
use clinch_types::WallMs;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

use crate::workloads::data::actors::{Journal, Records, Stepper, Table};

/// Name of [`BenchCounter`] on the wire.
pub(crate) const COUNTER: &str = "counter";
/// Size of an encoded [`BenchCounter`] with a small count: a CBOR map with the key `count` and a number.
pub(crate) const COUNTER_STATE_BYTES: f64 = 8.0;
/// The same with an empty [`Weight`].
const WEIGHED_STATE_BYTES: u32 = 18;

/// Number of values in one MiB of a [`BenchStore`].
const VALUES: usize = 16;

/// The smallest actor with a durable state: `state += by; return state`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BenchCounter {
    count: i64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    weight: Option<Box<Weight>>,
}

/// What makes a counter larger, or slower.
#[derive(Serialize, Deserialize)]
struct Weight(String, u32);

#[clinch::actor(name = "counter", sleep_after = "never")]
impl BenchCounter {
    #[action]
    fn increment(&mut self, by: i64) -> i64 {
        if let Some(Weight(_, steps)) = self.weight.as_deref() {
            let step = |sum: u64, _| std::hint::black_box(sum.wrapping_mul(sum) ^ 1);
            (0..*steps).fold(3, step);
        }
        self.count += by;
        self.count
    }

    /// Makes the state about this large, and lets each increment compute this many multiplications.
    #[action]
    fn weigh(&mut self, bytes: u32, steps: u32) -> i64 {
        let padding = "x".repeat(bytes.saturating_sub(WEIGHED_STATE_BYTES) as usize);
        self.weight = Some(Box::new(Weight(padding, steps)));
        self.count
    }

    /// Holds its thread, without using a processor.
    #[action]
    fn block(&mut self, ms: u64) -> i64 {
        std::thread::sleep(std::time::Duration::from_millis(ms));
        self.count
    }

    #[action]
    fn get_count(&self) -> i64 {
        self.count
    }
}

/// A counter that falls asleep after the usual time.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Sleeper {
    count: i64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    lines: Vec<String>,
    #[serde(skip)]
    was_called: bool,
}

#[clinch::actor(name = "sleeper")]
impl Sleeper {
    /// Returns whether this is the first increment since it woke.
    #[action]
    fn increment(&mut self) -> bool {
        self.count += 1;
        !std::mem::replace(&mut self.was_called, true)
    }

    /// Gives the state so many lines of 100 bytes.
    #[action]
    fn fill(&mut self, lines: u32) -> i64 {
        self.lines = (0..lines).map(|line| format!("{line:098}")).collect();
        self.count
    }

    /// Returns the count, and falls asleep.
    #[action]
    fn rest(&mut self, c: &Ctx<Self>) -> i64 {
        c.sleep();
        self.count
    }
}

/// Name of [`Lot`] on the wire.
pub(crate) const LOT: &str = "lot";

/// What feeds and views are measured with.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Lot {
    title: String,
    price: u64,
    /// When the call of the last bid began, in milliseconds since 1970.
    at: u64,
}

#[clinch::actor(name = "lot", sleep_after = "never")]
impl Lot {
    #[action]
    fn bid(&mut self, price: u64, time: u64) -> i64 {
        "Brass lamp, hardly used".clone_into(&mut self.title);
        (self.price, self.at) = (price, time);
        price.cast_signed()
    }
}

/// An actor with schedules, which records how late they fire.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BenchTimer {
    late_ms: Vec<i64>,
}

#[clinch::actor(name = "timer", sleep_after = "never")]
impl BenchTimer {
    /// Adds a schedule for this time, in milliseconds since 1970.
    #[action]
    fn set(&mut self, c: &Ctx<Self>, due: u64) -> Result<()> {
        c.me().fire(due).at(WallMs(due))?;
        Ok(())
    }

    #[action]
    fn fire(&mut self, c: &Ctx<Self>, due: u64) {
        let late = i128::from(c.now().0) - i128::from(due);
        self.late_ms.push(i64::try_from(late).unwrap_or(i64::MAX));
    }

    /// The delay of each firing, in milliseconds. Negative values are too early.
    #[action]
    fn fired(&self) -> Vec<i64> {
        self.late_ms.clone()
    }
}

/// Name of [`BenchRoom`] on the wire.
pub(crate) const ROOM: &str = "room";
pub(crate) const EVENT: &str = "shouted";

/// An actor that sends events to all of its connections.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BenchRoom {
    told: u64,
}

/// An event with text of the length of a chat message, followed by its number in sixteen digits.
#[derive(Event)]
struct Shouted(String);

#[clinch::actor(name = "room", events(Shouted), sleep_after = "never")]
impl BenchRoom {
    #[action]
    fn shout(&mut self, c: &Ctx<Self>) -> i64 {
        self.told += 1;
        c.broadcast(Shouted(format!(
            "so many words as somebody says at once {:016}",
            self.told
        )));
        self.told.cast_signed()
    }

    /// The number of events so far.
    #[action]
    fn told(&self) -> u64 {
        self.told
    }
}

/// An actor with much data.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct BenchStore;

#[clinch::actor(name = "store", sleep_after = "never")]
impl BenchStore {
    #[action]
    fn has(&self, c: &Ctx<Self>, part: u32) -> Result<bool> {
        Ok(c.kv().get_bytes(format!("{part}-0"))?.is_some())
    }

    #[action]
    fn text(&self, bytes: u32) -> String {
        "x".repeat(bytes as usize)
    }

    /// Stores a MiB of random bytes as the part with this number.
    #[action]
    fn fill(&mut self, c: &Ctx<Self>, part: u32) -> Result<()> {
        let mut rng = StdRng::seed_from_u64(u64::from(part));
        for value in 0..VALUES {
            let mut bytes = vec![0; (1 << 20) / VALUES];
            rng.fill_bytes(&mut bytes);
            c.kv().put_bytes(format!("{part}-{value}"), bytes)?;
        }
        Ok(())
    }
}

/// Name of [`KvStore`] on the wire.
pub(crate) const KV_STORE: &str = "kvStore";

/// What W19 uses of the example actor of this name.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct KvStore {}

#[clinch::actor(name = "kvStore")]
impl KvStore {
    #[action]
    fn put(&mut self, c: &Ctx<Self>, key: String, value: clinch::Any) -> Result<bool> {
        c.kv().put(&key, &value)?;
        Ok(true)
    }

    #[action]
    fn list(&self, c: &Ctx<Self>, prefix: String) -> Result<Vec<(Option<String>, clinch::Any)>> {
        let pair = |entry: clinch::KvEntry| Ok((entry.key_str().map(str::to_owned), entry.decode()?));
        c.kv().list(&prefix)?.into_iter().map(pair).collect()
    }
}

/// The actor types of every measured node.
pub(crate) fn registry() -> Registry {
    Registry::new()
        .actor::<BenchCounter>()
        .actor::<BenchTimer>()
        .actor::<Sleeper>()
        .actor::<Lot>()
        .actor::<BenchRoom>()
        .actor::<BenchStore>()
        .actor::<KvStore>()
        .actor::<Records>()
        .actor::<Journal>()
        .actor::<Table>()
        .actor::<Stepper>()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_is_sound_and_serves_the_counter_under_its_name() {
        assert_eq!(registry().check(), Ok(()));
        assert!(registry().get(COUNTER).is_some() && registry().get(ROOM).is_some());
    }
}
