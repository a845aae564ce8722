//! Warnings about patterns that hurt as the load grows: an actor that uses most of its shard's time, slow turns, a large state,
//! actors that live for one request. See `docs/guide/patterns.md`, "Anti-patterns".
//!
//! Invariant: a warning names the numbers that it rests on. Each has a minimum, so an actor with little load never causes one.
//! Not here: where warnings are shown (gateway, command line).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::ActorMeta;
use clinch_types::{ActorId, ActorWarning, WallMs, limits};
use tokio::time::Instant;

use crate::diagnostics::turn_log::TurnRecord;

/// Time over which the load of a shard is measured. Long enough that a short burst does not count, and short enough that an
/// operator sees the present load.
const WINDOW: Duration = Duration::from_secs(5);
/// Percentage of its shard's time from which an actor is hot. With more than half, it uses more than all other actors of the
/// shard together.
const HOT_SHARE: u64 = 50;
/// Exclusive turns per second from which an actor is hot, even if they are short: one thread encodes and writes all of them.
const HOT_RATE: u64 = 1000;
/// A turn that holds its actor for this time is slow. Callers that wait behind ten such turns wait ten times as long.
const SLOW: Duration = Duration::from_secs(1);
/// Slow turns from which there is a warning: one or two may be exceptions.
const SLOW_MIN: usize = 3;
/// Older turns do not show how the actor is used now.
const SLOW_WITHIN: Duration = Duration::from_secs(600);
/// An actor that was destroyed within this time of its creation could have been a function.
const SHORT_LIFE: Duration = Duration::from_secs(10);
/// Short-lived actors of a type in one shard, within the last minutes, below which there is no warning: tests and scripts
/// create some.
const SHORT_MIN: u32 = 20;
/// After this number of seconds, earlier counts of created and destroyed actors count half.
const LIVES_HALF: u32 = 60;

fn warning(code: &str, message: String) -> ActorWarning {
    ActorWarning {
        code: code.to_owned(),
        message,
    }
}

/// The load of one actor on its shard in one window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Use {
    /// Length of the window.
    pub(crate) length: Duration,
    /// Time that turns of the actor took from the shard's task.
    pub(crate) time: Duration,
    /// Number of its exclusive turns.
    pub(crate) turns: u64,
    /// Number of exclusive turns of all actors of the shard.
    pub(crate) all: u64,
}

/// Warns if an actor uses too much of its shard.
pub(crate) fn hot(used: &Use) -> Option<ActorWarning> {
    let length = used.length.as_micros().max(1);
    let share = used.time.as_micros() * 100 / length;
    let rate = u128::from(used.turns) * 1_000_000 / length;
    let takes_time = share >= u128::from(HOT_SHARE);
    let takes_turns = rate >= u128::from(HOT_RATE) && used.turns * 2 > used.all;
    if !takes_time && !takes_turns {
        return None;
    }
    let message = format!(
        "its turns took {share} % of the time of its shard over {:.1} s ({rate} exclusive turns a second, {} of the \
         shard's {}; warned of from {HOT_SHARE} %, or from {HOT_RATE} a second and more than half of all): cut it by \
         `ShardedKey`, read with `&self`, and take long work out of its turns",
        used.length.as_secs_f64(),
        used.turns,
        used.all,
    );
    Some(warning("hot-actor", message))
}

/// Warns if the latest exclusive turns of an actor often hold it for long.
pub(crate) fn slow(turns: impl Iterator<Item = Duration>) -> Option<ActorWarning> {
    let (mut all, mut slow, mut longest) = (0usize, 0usize, Duration::ZERO);
    for ran in turns {
        all += 1;
        slow += usize::from(ran >= SLOW);
        longest = longest.max(ran);
    }
    if slow < SLOW_MIN || slow * 2 < all {
        return None;
    }
    let message = format!(
        "{slow} of its latest {all} `&mut self` turns ran for {} ms or longer, up to {} ms (warned of from {SLOW_MIN}, and \
         half of them): all other callers of the actor wait meanwhile. Long work belongs into an action \
         without `self`, into `c.spawn` or into a queue",
        SLOW.as_millis(),
        longest.as_millis(),
    );
    Some(warning("slow-turns", message))
}

/// Warns if a state is larger than what should be encoded with every turn.
pub(crate) fn large(bytes: usize) -> Option<ActorWarning> {
    (bytes > limits::STATE_WARN).then(|| {
        let message = format!(
            "its state has {bytes} bytes (warned of above {}): every turn with `&mut self` encodes all of it. Keep what grows in \
             `c.list`, `c.map` or its KV store, or cut the actor",
            limits::STATE_WARN
        );
        warning("large-state", message)
    })
}

/// How many actors of a type were created, and how many of them soon destroyed, within the last minutes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lives {
    /// Number of created actors.
    pub(crate) made: u32,
    /// Number of actors that were destroyed soon after their creation.
    pub(crate) short: u32,
    /// When the counts were last updated, in units of `LIVES_HALF` since the take-over.
    at: u32,
}

impl Lives {
    /// The counts as of the given second of the shard's clock.
    fn now(self, second: u32) -> Self {
        let at = second / LIVES_HALF;
        let passed = (at - self.at.min(at)).min(31);
        Self {
            made: self.made >> passed,
            short: self.short >> passed,
            at,
        }
    }
}

/// Warns if actors of a type live for one request.
pub(crate) fn short_lived(name: &str, lives: Lives) -> Option<ActorWarning> {
    let Lives { made, short, .. } = lives;
    if short < SHORT_MIN || short.saturating_mul(2) <= made {
        return None;
    }
    let message = format!(
        "about {short} actors {name:?} were destroyed within {} s of being made in the last minutes, in one shard that made \
         about {made} (warned of from {SHORT_MIN}, and more than half): an actor is made durable, found and put away, and \
         a function costs nothing. Use actors where something is to be remembered",
        SHORT_LIFE.as_secs()
    );
    Some(warning("short-lived", message))
}

/// Measures the load of one shard in one epoch. It keeps a few numbers, and a few more for each type.
///
/// A majority vote, weighted with time, finds the actor with the largest share: an actor with more than half always wins. The
/// next window measures the winner exactly.
#[derive(Debug)]
pub(crate) struct Usage {
    began: Instant,
    candidate: ActorId,
    weight: u128,
    watched: ActorId,
    watched_time: Duration,
    watched_turns: u64,
    all: u64,
    /// The result of the last measurement.
    measured: Option<(ActorId, Use)>,
    /// By namespace and type: a token may be valid for one namespace only.
    lives: BTreeMap<Arc<str>, BTreeMap<Arc<str>, Lives>>,
}

impl Usage {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            began: now,
            candidate: ActorId::default(),
            weight: 0,
            watched: ActorId::default(),
            watched_time: Duration::ZERO,
            watched_turns: 0,
            all: 0,
            measured: None,
            lives: BTreeMap::new(),
        }
    }

    /// Counts a turn that has ended. `time` is what it took from the shard's task.
    pub(crate) fn turn(&mut self, id: ActorId, exclusive: bool, time: Duration, now: Instant) {
        self.roll(now);
        let weight = time.as_nanos() + 1;
        if self.candidate == id {
            self.weight += weight;
        } else if self.weight >= weight {
            self.weight -= weight;
        } else {
            (self.candidate, self.weight) = (id, weight - self.weight);
        }
        self.all += u64::from(exclusive);
        if self.watched == id {
            self.watched_time += time;
            self.watched_turns += u64::from(exclusive);
        }
    }

    /// Ends the window if it is over.
    fn roll(&mut self, now: Instant) {
        let length = now.saturating_duration_since(self.began);
        if length < WINDOW {
            return;
        }
        let used = Use {
            length,
            time: self.watched_time,
            turns: self.watched_turns,
            all: self.all,
        };
        self.measured = Some((self.watched, used));
        self.watched = self.candidate;
        (self.began, self.weight, self.all) = (now, 0, 0);
        (self.watched_time, self.watched_turns) = (Duration::ZERO, 0);
    }

    /// Warns if this actor uses too much of the shard.
    pub(crate) fn hot(&mut self, id: ActorId, now: Instant) -> Option<ActorWarning> {
        self.roll(now);
        let (_, used) = self.measured.as_ref().filter(|(measured, _)| *measured == id)?;
        hot(used)
    }

    pub(crate) fn made(&mut self, of: &ActorMeta, second: u32) {
        let lives = self.lives_of(of, second);
        lives.made = lives.made.saturating_add(1);
    }

    pub(crate) fn destroyed(&mut self, of: &ActorMeta, lived: Duration, second: u32) {
        if lived < SHORT_LIFE {
            let lives = self.lives_of(of, second);
            lives.short = lives.short.saturating_add(1);
        }
    }

    fn lives_of(&mut self, of: &ActorMeta, second: u32) -> &mut Lives {
        let types = self.lives.entry(of.namespace.clone()).or_default();
        let lives = types.entry(of.name.clone()).or_default();
        *lives = lives.now(second);
        lives
    }

    /// Warns if actors of this type live for too short a time.
    pub(crate) fn short_lived(&self, namespace: &str, name: &str, second: u32) -> Option<ActorWarning> {
        short_lived(name, self.lives.get(namespace)?.get(name)?.now(second))
    }
}

/// The durations of an actor's latest exclusive turns for which a caller waited.
pub(crate) fn held<'a>(
    turns: impl Iterator<Item = (u64, &'a TurnRecord)>,
    id: ActorId,
    now: WallMs,
) -> impl Iterator<Item = Duration> {
    let from = now.0.saturating_sub(SLOW_WITHIN.as_millis() as u64);
    turns
        .map(|(_, record)| record)
        .filter(move |record| record.actor() == id && record.began().0 >= from)
        .filter_map(TurnRecord::held)
}

#[cfg(test)]
mod tests {
    use clinch_types::{RegionId, Slot};

    use super::*;

    fn actor(number: u128) -> ActorId {
        ActorId::new(RegionId(0), Slot(0), number)
    }

    fn used(percent: u64, rate: u64, all: u64) -> Use {
        Use {
            length: Duration::from_secs(5),
            time: Duration::from_millis(50 * percent),
            turns: 5 * rate,
            all: 5 * all,
        }
    }

    #[test]
    fn actor_is_hot_from_half_of_the_time_or_a_thousand_turns_a_second() {
        assert_eq!(hot(&used(49, 999, 999)), None);
        let message = hot(&used(50, 1, 9)).unwrap().message;
        assert!(
            message.contains("took 50 % of the time") && message.contains("5.0 s"),
            "{message}"
        );
        assert!(hot(&used(0, 1000, 1000)).is_some());
        assert!(hot(&used(0, 1000, 1999)).is_some());
        assert_eq!(
            hot(&used(0, 1000, 2000)),
            None,
            "exactly half of the turns is not more than half"
        );
        assert_eq!(hot(&used(0, 1, 1)), None, "the only active actor has a low load");
    }

    #[test]
    fn turns_are_slow_when_three_and_half_of_them_take_a_second() {
        let turns = |long: usize, short: usize| {
            let long = std::iter::repeat_n(Duration::from_millis(1000), long);
            slow(long.chain(std::iter::repeat_n(Duration::from_millis(999), short)))
        };
        assert_eq!((turns(2, 0), turns(0, 100)), (None, None));
        let message = turns(3, 0).unwrap().message;
        assert!(
            message.contains("3 of its latest 3") && message.contains("up to 1000 ms"),
            "{message}"
        );
        assert!(turns(3, 3).is_some());
        assert_eq!(turns(3, 4), None);
    }

    #[test]
    fn state_is_large_above_its_limit() {
        assert_eq!(large(limits::STATE_WARN), None);
        let message = large(limits::STATE_WARN + 1).unwrap().message;
        assert!(
            message.contains("262145 bytes") && message.contains("above 262144"),
            "{message}"
        );
    }

    #[test]
    fn type_is_short_lived_when_twenty_and_most_of_its_actors_were() {
        let lives = |made, short| Lives { made, short, at: 0 };
        assert_eq!(short_lived("job", lives(19, 19)), None);
        assert!(short_lived("job", lives(20, 20)).is_some());
        assert!(short_lived("job", lives(39, 20)).is_some());
        assert_eq!(short_lived("job", lives(40, 20)), None);
        let message = short_lived("job", lives(30, 25)).unwrap().message;
        assert!(
            message.contains("about 25 actors \"job\"") && message.contains("about 30"),
            "{message}"
        );
    }

    fn meta(namespace: &str, name: &str) -> ActorMeta {
        ActorMeta {
            id: actor(1),
            namespace: namespace.into(),
            name: name.into(),
            key: clinch_types::Key::new(["a"]).unwrap(),
            region: Default::default(),
            shard: clinch_types::ShardId(0),
            created: WallMs(0),
            ahead: 0,
        }
    }

    #[test]
    fn lifetime_counts_decay_by_halves() {
        let mut usage = Usage::new(Instant::now());
        let job = meta("shop", "job");
        for _ in 0..40 {
            usage.made(&job, 59);
            usage.destroyed(&job, SHORT_LIFE - Duration::from_millis(1), 59);
            usage.destroyed(&job, SHORT_LIFE, 59);
        }
        assert_eq!(
            usage.lives["shop"]["job"],
            Lives {
                made: 40,
                short: 40,
                at: 0
            }
        );
        assert!(usage.short_lived("shop", "job", 59).is_some());
        assert!(
            usage.short_lived("shop", "job", 119).is_some(),
            "twenty of twenty"
        );
        assert_eq!(usage.short_lived("shop", "job", 120), None);
        assert_eq!(usage.short_lived("shop", "job", u32::MAX), None);
        assert_eq!(usage.short_lived("shop", "room", 59), None);
        assert_eq!(usage.short_lived("other", "job", 59), None);
    }

    #[test]
    fn hot_actor_is_found_in_one_window_and_measured_in_the_next() {
        let born = Instant::now();
        let mut usage = Usage::new(born);
        let mut now = born;
        // Actor 1 has three of five turns, and 60 % of the time.
        let mut window = |usage: &mut Usage| {
            for n in 0..1000u64 {
                now += Duration::from_millis(5);
                let id = if n % 5 < 3 {
                    actor(1)
                } else {
                    actor(2 + u128::from(n))
                };
                usage.turn(id, true, Duration::from_millis(5), now);
            }
            now
        };
        let now = window(&mut usage);
        assert_eq!(usage.hot(actor(1), now), None, "not measured yet");
        let now = window(&mut usage);
        let message = usage.hot(actor(1), now).unwrap().message;
        assert!(message.contains("60 %") || message.contains("59 %"), "{message}");
        assert_eq!(usage.hot(actor(2), now), None);
        // Two windows without turns.
        let later = now + 2 * WINDOW;
        assert_eq!(
            usage.hot(actor(1), later),
            None,
            "the result is from the last window"
        );
    }
}
