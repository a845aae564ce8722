//! Counts calls by the type of their actor, with their errors and latencies. A shard has such counts, and so has a node, which takes
//! those of its shards over.
//!
//! Invariant: the memory is limited, whatever names and errors the callers bring.

use std::collections::BTreeMap;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{ActorError, ActorId, hosted};
use tokio::time::Instant;

use super::hot::{Hot, Load};
use super::latency::Histogram;

/// Types with counts of their own. All further types share the empty name.
pub const TYPES_MAX: usize = 32;
/// Kinds of failures that are kept. A new kind replaces the one that was seen longest ago.
const FAILURES_MAX: usize = 32;
const FAILURE_KEPT: Duration = Duration::from_secs(3600);
/// The slowest call of a type is replaced by any other after this time.
const SLOWEST_KEPT: Duration = Duration::from_secs(60);
/// Bytes that are kept of a name, and of a message.
const NAME_MAX: usize = 64;
const MESSAGE_MAX: usize = 300;

/// What a pending call carries, so that it can be counted when its answer leaves.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Mark {
    pub(crate) actor: ActorId,
    pub(crate) what: &'static str,
    /// From [`CallCounts::place_of`].
    pub(crate) place: u8,
}

/// A call whose answer leaves.
#[derive(Debug, Clone, Copy)]
pub struct EndedCall<'a> {
    /// Its actor; the default id if that is not known.
    pub actor: ActorId,
    /// The name of the action.
    pub what: &'a str,
    /// The time from its arrival to its answer.
    pub took: Duration,
    /// Its error.
    pub error: Option<&'a ActorError>,
}

/// All that [`CallCounts`] has counted.
#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub struct CallsReport {
    /// The calls of each type.
    pub types: Vec<TypeCalls>,
    /// The failures of the last hour.
    pub failures: Vec<Failure>,
    /// The calls of the last seconds, without those that were taken over.
    pub load: Load,
}

/// The calls of one type.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TypeCalls {
    /// The stored name of the type; empty for all others.
    pub name: String,
    /// The number of calls, with the failed ones.
    pub calls: u64,
    /// The number of failed calls.
    pub errors: u64,
    /// The number of calls in the buckets of [`bucket_ends_us`](super::bucket_ends_us) that have any.
    pub latency: Vec<(u8, u64)>,
    /// The slowest call of about the last minute.
    pub slowest: Option<SlowCall>,
}

/// The calls of one type, for metrics.
#[derive(Debug, Clone, Default)]
pub struct TypeTotals {
    /// The number of calls, with the failed ones.
    pub calls: u64,
    /// The number of failed calls.
    pub errors: u64,
    /// Their latencies.
    pub latency: Histogram,
}

/// A slow call.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct SlowCall {
    /// Its actor.
    pub actor: ActorId,
    /// The name of the action.
    pub what: String,
    /// Its latency.
    pub took: Duration,
}

/// The failures with one type, action and error code.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Failure {
    /// The stored name of the type.
    pub name: String,
    /// The name of the action or hook.
    pub what: String,
    /// The group of the error.
    pub group: String,
    /// The code of the error.
    pub code: String,
    /// The message of the last one, as its caller got it.
    pub message: String,
    /// The actor of the last one; the default id if that is not known.
    pub actor: ActorId,
    /// How many there were.
    pub count: u64,
    /// The time since the last one.
    pub age: Duration,
}

#[derive(Debug, Default)]
struct Counts {
    name: String,
    calls: u64,
    errors: u64,
    latency: Histogram,
    slowest: SlowCall,
    slowest_until: Option<Instant>,
}

impl Counts {
    fn note_slow(&mut self, (actor, what, took): (ActorId, &str, Duration), at: Instant) {
        if took > self.slowest.took || self.slowest_until.is_none_or(|until| until <= at) {
            (self.slowest.actor, self.slowest.took) = (actor, took);
            cut(what, NAME_MAX).clone_into(&mut self.slowest.what);
            self.slowest_until = Some(at + SLOWEST_KEPT);
        }
    }
}

/// See the module.
#[derive(Debug)]
pub struct CallCounts {
    types: Vec<Counts>,
    failures: Vec<(Instant, Failure)>,
    hot: Hot,
}

impl CallCounts {
    /// Counts without any call.
    pub fn new(now: Instant) -> Self {
        Self {
            types: Vec::new(),
            failures: Vec::new(),
            hot: Hot::new(now),
        }
    }

    /// The place of the type with this stored name. It never changes.
    pub fn place_of(&mut self, name: &str) -> u8 {
        let place = match self.types.iter().position(|counts| counts.name == name) {
            Some(place) => place,
            None if self.types.len() >= TYPES_MAX && !name.is_empty() => return self.place_of(""),
            None => {
                self.types.push(Counts {
                    name: name.to_owned(),
                    ..Counts::default()
                });
                self.types.len() - 1
            }
        };
        place as u8
    }

    /// Counts a call of the type in this place.
    pub fn record(&mut self, place: u8, call: EndedCall<'_>, now: Instant) {
        let counts = &mut self.types[usize::from(place)];
        counts.latency.record(call.took);
        counts.note_slow((call.actor, call.what, call.took), now);
        self.hot.record(call.actor, now);
        match call.error {
            None => counts.calls += 1,
            Some(error) => self.record_failed(place, (call.actor, call.what), error, now),
        }
    }

    /// Counts a failed call, without a latency.
    pub fn record_failed(&mut self, place: u8, of: (ActorId, &str), error: &ActorError, now: Instant) {
        let counts = &mut self.types[usize::from(place)];
        counts.calls += 1;
        counts.errors += 1;
        self.note_failure(place, of, [&error.group, &error.code, &error.message], (1, now));
    }

    /// Lists failures with this group, code and message. They do not count as calls.
    pub(crate) fn note_failure(
        &mut self,
        place: u8,
        (actor, what): (ActorId, &str),
        [group, code, message]: [&str; 3],
        (count, at): (u64, Instant),
    ) {
        let name = self.types[usize::from(place)].name.as_str();
        let kind = [
            name,
            cut(what, NAME_MAX),
            cut(group, NAME_MAX),
            cut(code, NAME_MAX),
        ];
        let is_same =
            |(_, known): &(Instant, Failure)| [&known.name, &known.what, &known.group, &known.code] == kind;
        let found = self.failures.iter().position(is_same).unwrap_or_else(|| {
            if self.failures.len() == FAILURES_MAX {
                self.failures.sort_by_key(|(last, _)| std::cmp::Reverse(*last));
                self.failures.pop();
            }
            let [name, what, group, code] = kind.map(str::to_owned);
            let failure = Failure {
                name,
                what,
                group,
                code,
                ..Failure::default()
            };
            self.failures.push((at, failure));
            self.failures.len() - 1
        });
        let (last, failure) = &mut self.failures[found];
        failure.count += count;
        if at >= *last {
            (*last, failure.actor) = (at, actor);
            cut(message, MESSAGE_MAX).clone_into(&mut failure.message);
        }
    }

    /// Takes over what another has counted, which goes on from zero. It keeps its places and its load.
    pub fn take_from(&mut self, other: &mut Self) {
        for (at, failure) in std::mem::take(&mut other.failures) {
            let place = self.place_of(&failure.name);
            let error = [&*failure.group, &failure.code, &failure.message];
            self.note_failure(place, (failure.actor, &failure.what), error, (failure.count, at));
        }
        for theirs in other.types.iter_mut().filter(|counts| counts.calls > 0) {
            let place = self.place_of(&theirs.name);
            let counts = &mut self.types[usize::from(place)];
            counts.calls += std::mem::take(&mut theirs.calls);
            counts.errors += std::mem::take(&mut theirs.errors);
            counts.latency.add(&std::mem::take(&mut theirs.latency));
            if let Some(until) = theirs.slowest_until.take() {
                let SlowCall { actor, what, took } = &theirs.slowest;
                counts.note_slow((*actor, what, *took), until - SLOWEST_KEPT);
            }
        }
    }

    /// The calls of the last seconds.
    pub(crate) fn load(&mut self, now: Instant) -> Load {
        self.hot.load(now)
    }

    /// The calls so far, by the name that users know of their type.
    pub fn totals(&self) -> BTreeMap<String, TypeTotals> {
        let mut all = BTreeMap::<String, TypeTotals>::new();
        for counts in &self.types {
            let totals = all
                .entry(hosted::shown_name(&counts.name).to_owned())
                .or_default();
            totals.calls += counts.calls;
            totals.errors += counts.errors;
            totals.latency.add(&counts.latency);
        }
        all
    }

    /// All that is counted so far.
    pub fn report(&mut self, now: Instant) -> CallsReport {
        self.failures.retain(|(last, _)| now - *last < FAILURE_KEPT);
        let types = self.types.iter().map(|counts| TypeCalls {
            name: counts.name.clone(),
            calls: counts.calls,
            errors: counts.errors,
            latency: counts.latency.filled(),
            slowest: (counts.slowest_until > Some(now)).then(|| counts.slowest.clone()),
        });
        let failures = self.failures.iter().map(|(last, failure)| Failure {
            age: now - *last,
            ..failure.clone()
        });
        CallsReport {
            types: types.collect(),
            failures: failures.collect(),
            load: self.hot.load(now),
        }
    }
}

/// The beginning of a text, of at most `max` bytes.
fn cut(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(counts: &mut CallCounts, name: &str, millis: u64, error: Option<&ActorError>, now: Instant) {
        let call = EndedCall {
            actor: ActorId::default(),
            what: "add",
            took: Duration::from_millis(millis),
            error,
        };
        let place = counts.place_of(name);
        counts.record(place, call, now);
    }

    #[test]
    fn counts_have_limited_memory_and_lose_no_call() {
        let now = Instant::now();
        let mut counts = CallCounts::new(now);
        for number in 0..1000 {
            let error = ActorError::new("user", format!("code{number}"), "ü".repeat(1000));
            count(&mut counts, &format!("type{number}"), 1, Some(&error), now);
        }
        let CallsReport { types, failures, .. } = counts.report(now);
        assert_eq!((types.len(), failures.len()), (TYPES_MAX + 1, FAILURES_MAX));
        assert_eq!(types.iter().map(|kind| kind.errors).sum::<u64>(), 1000);
        assert!(failures.iter().all(|kind| kind.message.len() == MESSAGE_MAX));
        assert_eq!(counts.report(now + FAILURE_KEPT).failures, []);
    }

    #[test]
    fn counts_that_are_taken_over_count_once() {
        let now = Instant::now();
        let (mut node, mut shard) = (CallCounts::new(now), CallCounts::new(now));
        let error = ActorError::new("user", "no", "No");
        for millis in [9, 2] {
            count(&mut shard, "counter", millis, None, now);
            count(&mut shard, "counter", 1, Some(&error), now);
            node.take_from(&mut shard);
            node.take_from(&mut shard);
        }
        let CallsReport { types, failures, .. } = node.report(now);
        assert_eq!((types[0].calls, types[0].errors, failures[0].count), (4, 2, 2));
        assert_eq!(types[0].latency.iter().map(|(_, calls)| calls).sum::<u64>(), 4);
        assert_eq!(
            types[0].slowest.as_ref().map(|call| call.took.as_millis()),
            Some(9)
        );
        assert_eq!(node.report(now + SLOWEST_KEPT).types[0].slowest, None);
    }
}
