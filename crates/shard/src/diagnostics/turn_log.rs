//! The turn log: the latest turns of a shard, with their cause, duration and outcome.
//!
//! Invariant: the size is limited per shard, so an actor without turns costs nothing. A turn that ends well allocates nothing
//! here, except for its trace context. A turn that fails allocates its error. The waits of a turn are also added to its span here.
//! Not here: answering requests for the log (`shard::status`), warnings drawn from it (`warnings`).

use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use clinch_actor::trace::{self, Phase};
use clinch_actor::{Error, Origin, Turn};
use clinch_types::{
    ActorId, CallError, Epoch, RequestId, TraceContext, TurnCause, TurnOutcome, TurnTrace, WallMs,
};
use tokio::time::Instant;

use crate::PendingCall;
use crate::runtime::run::Outcome;

/// Turns that the log of a shard keeps. With [`RECORD_BYTES`] each, they take 64 KiB. The memory is allocated as turns arrive.
pub(crate) const TURNS_KEPT: usize = 512;
/// Largest size of a record.
const RECORD_BYTES: usize = 128;
/// Characters of an error's group or code that are kept.
const WORD_MAX: usize = 64;

const _: () = assert!(size_of::<TurnRecord>() <= RECORD_BYTES);

/// How a turn began.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Begun {
    what: &'static str,
    cause: TurnCause,
    wall: WallMs,
    pub(crate) at: Instant,
    span: Option<TraceContext>,
}

impl Begun {
    pub(crate) fn of(turn: &Turn) -> Self {
        let cause = match turn.origin {
            Origin::Call if turn.chain.is_empty() => TurnCause::Call,
            Origin::Call => TurnCause::Actor,
            Origin::Schedule(_) => TurnCause::Schedule,
            Origin::Create => TurnCause::Create,
            Origin::Hook => TurnCause::Hook,
            Origin::Background => TurnCause::Background,
        };
        Self {
            what: turn.what,
            cause,
            wall: turn.now,
            at: turn.began,
            span: turn.spans.own(),
        }
    }
}

/// How a turn ended, in little memory.
#[derive(Debug)]
enum End {
    Ok,
    Error(Box<(String, String)>),
    Panicked,
    TimedOut,
}

/// The spans of a turn in a trace.
#[derive(Debug)]
struct Spans {
    caller: Option<TraceContext>,
    own: Option<TraceContext>,
}

/// A turn in the log.
#[derive(Debug)]
pub(crate) struct TurnRecord {
    actor: ActorId,
    request: RequestId,
    what: &'static str,
    end: End,
    spans: Option<Box<Spans>>,
    began: WallMs,
    /// The batch with its effects, until that is committed.
    batch: Option<NonZeroU64>,
    /// When it ended, in microseconds since the take-over.
    ended_us: u64,
    waited_us: u32,
    ran_us: u32,
    commit_us: Option<NonZeroU32>,
    cause: TurnCause,
    exclusive: bool,
}

/// Microseconds, at most 71 minutes.
fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// The end of a turn, as the code that ends it knows it.
pub(crate) struct Ending<'a> {
    pub(crate) actor: ActorId,
    pub(crate) begun: Begun,
    /// The call that waits for the turn.
    pub(crate) call: Option<&'a PendingCall>,
    /// How long a turn without a call has waited.
    pub(crate) late: Duration,
    pub(crate) exclusive: bool,
    pub(crate) at: Instant,
}

/// The latest turns of a shard in one epoch.
#[derive(Debug)]
pub(crate) struct TurnLog {
    ring: Vec<TurnRecord>,
    /// Number of turns recorded so far, which is the number of the next one.
    next: u64,
    /// No turn before this one waits for its commit.
    unsettled: u64,
    born: Instant,
}

impl TurnLog {
    pub(crate) fn new(born: Instant) -> Self {
        Self {
            ring: Vec::new(),
            next: 0,
            unsettled: 0,
            born,
        }
    }

    /// Records a turn that has ended. Returns its number.
    pub(crate) fn ended<T>(
        &mut self,
        ending: &Ending<'_>,
        outcome: &Outcome<T>,
        error: Option<&Error>,
    ) -> u64 {
        let end = match (outcome, error) {
            (Outcome::Done(_), None) => End::Ok,
            (Outcome::Done(_), Some(error)) => End::of(error.group(), error.code()),
            (Outcome::Panicked(_), _) => End::Panicked,
            (Outcome::TimedOut, _) => End::TimedOut,
            (Outcome::Refused(error), _) => End::of(error.group(), error.code()),
        };
        self.push(ending, end)
    }

    fn push(&mut self, ending: &Ending<'_>, end: End) -> u64 {
        let Ending {
            actor, begun, call, ..
        } = ending;
        let waited = call.map_or(ending.late, |call| {
            begun.at.saturating_duration_since(call.arrived)
        });
        let (caller, own) = (call.and_then(|call| call.trace.as_deref().copied()), begun.span);
        if let Some(own) = own.filter(|_| call.is_some() || !waited.is_zero()) {
            trace::phase(own, Phase::Queued, begun.at.elapsed(), waited);
        }
        let record = TurnRecord {
            actor: *actor,
            request: call.map_or_else(RequestId::default, |call| call.request),
            what: begun.what,
            end,
            spans: caller.or(own).map(|_| Box::new(Spans { caller, own })),
            began: begun.wall,
            batch: None,
            ended_us: self.age(ending.at),
            waited_us: micros(waited),
            ran_us: micros(ending.at.saturating_duration_since(begun.at)),
            commit_us: None,
            cause: begun.cause,
            exclusive: ending.exclusive,
        };
        let number = self.next;
        self.next += 1;
        if self.ring.len() < TURNS_KEPT {
            self.ring.push(record)
        } else {
            self.ring[place_of(number)] = record
        }
        number
    }

    fn age(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.born).as_micros()).unwrap_or(u64::MAX)
    }

    /// The number of the oldest turn in the log.
    fn first(&self) -> u64 {
        self.next - self.ring.len() as u64
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut TurnRecord> {
        if (self.first()..self.next).contains(&number) {
            self.ring.get_mut(place_of(number))
        } else {
            None
        }
    }

    /// The number of the newest turn in the log.
    pub(crate) fn last(&self) -> u64 {
        self.next.wrapping_sub(1)
    }

    /// Marks a turn that ended well as failed, because its effects or its answer exceeded a limit.
    pub(crate) fn failed(&mut self, number: u64, group: &str, code: &str) {
        if let Some(record) = self.get_mut(number)
            && matches!(record.end, End::Ok)
        {
            record.end = End::of(group, code);
        }
    }

    /// As [`TurnLog::failed`], with the error that the caller gets.
    pub(crate) fn refused(&mut self, number: u64, error: &CallError) {
        if let CallError::Failed(error) = error {
            self.failed(number, &error.group, &error.code);
        }
    }

    /// Records the batch that has the effects of a turn.
    pub(crate) fn wrote(&mut self, number: u64, batch: u64) {
        if let Some(record) = self.get_mut(number) {
            record.batch = NonZeroU64::new(batch);
            self.unsettled = self.unsettled.min(number);
        }
    }

    /// All batches up to this one are committed.
    pub(crate) fn committed(&mut self, batch: u64, now: Instant) {
        let now = self.age(now);
        let from = self.unsettled.max(self.first());
        let mut unsettled = self.next;
        for number in from..self.next {
            let record = &mut self.ring[place_of(number)];
            match record.batch {
                Some(waits) if waits.get() <= batch => {
                    let took = now.saturating_sub(record.ended_us);
                    record.commit_us = NonZeroU32::new(u32::try_from(took).unwrap_or(u32::MAX).max(1));
                    record.batch = None;
                    if let Some(own) = record.spans.as_ref().and_then(|spans| spans.own) {
                        trace::phase(own, Phase::Commit, Duration::ZERO, Duration::from_micros(took));
                    }
                }
                Some(_) => unsettled = unsettled.min(number),
                None => {}
            }
        }
        self.unsettled = unsettled;
    }

    /// All turns in the log with their numbers, newest first.
    pub(crate) fn newest(&self) -> impl Iterator<Item = (u64, &TurnRecord)> {
        (self.first()..self.next)
            .rev()
            .map(|number| (number, &self.ring[place_of(number)]))
    }
}

/// The position of a turn in the ring.
fn place_of(number: u64) -> usize {
    (number % TURNS_KEPT as u64) as usize
}

/// Shortens an error's group or code: applications may use any text there, and the log keeps many.
pub(crate) fn short(word: &str) -> String {
    word.chars().take(WORD_MAX).collect()
}

impl End {
    fn of(group: &str, code: &str) -> Self {
        Self::Error(Box::new((short(group), short(code))))
    }
}

impl TurnRecord {
    pub(crate) fn actor(&self) -> ActorId {
        self.actor
    }

    pub(crate) fn began(&self) -> WallMs {
        self.began
    }

    /// How long the turn held the state, if a call or a schedule caused it.
    pub(crate) fn held(&self) -> Option<Duration> {
        let asked = match self.cause {
            TurnCause::Call | TurnCause::Actor | TurnCause::Schedule => true,
            // Creation, waking and sleep happen once per activation, and background work does not hold the state.
            _ => false,
        };
        (self.exclusive && asked).then(|| Duration::from_micros(self.ran_us.into()))
    }

    pub(crate) fn trace_of(&self, number: u64, epoch: Epoch) -> TurnTrace {
        TurnTrace {
            number,
            epoch,
            what: self.what.to_owned(),
            cause: self.cause,
            exclusive: self.exclusive,
            request: self.request,
            trace: (self.spans.as_ref())
                .and_then(|spans| spans.caller)
                .map_or([0; 25], TraceContext::to_bytes),
            began: self.began,
            waited_us: self.waited_us,
            ran_us: self.ran_us,
            commit_us: self.commit_us.map(NonZeroU32::get),
            outcome: match &self.end {
                End::Ok => TurnOutcome::Ok,
                End::Error(error) => TurnOutcome::Error {
                    group: error.0.clone(),
                    code: error.1.clone(),
                },
                End::Panicked => TurnOutcome::Panicked,
                End::TimedOut => TurnOutcome::TimedOut,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clinch_types::{RegionId, Slot};

    use super::*;

    fn actor(number: u64) -> ActorId {
        ActorId::new(RegionId(0), Slot(0), number.into())
    }

    fn turns() -> (TurnLog, Instant) {
        let born = Instant::now();
        (TurnLog::new(born), born)
    }

    /// Records a turn that began `began` milliseconds after the take-over and ran for `ran` milliseconds.
    fn run(turns: &mut TurnLog, born: Instant, number: u64, (began, ran): (u64, u64)) -> u64 {
        let at = born + Duration::from_millis(began);
        let ending = Ending {
            actor: actor(number),
            begun: Begun {
                what: "add",
                cause: TurnCause::Call,
                wall: WallMs(began),
                at,
                span: None,
            },
            call: None,
            late: Duration::from_millis(3),
            exclusive: true,
            at: at + Duration::from_millis(ran),
        };
        turns.ended(&ending, &Outcome::Done(()), None)
    }

    fn trace_of(turns: &TurnLog) -> Vec<TurnTrace> {
        turns
            .newest()
            .map(|(number, record)| record.trace_of(number, Epoch(1)))
            .collect()
    }

    #[test]
    fn turn_log_keeps_the_newest_turns_up_to_its_limit() {
        let (mut turns, born) = turns();
        assert_eq!(
            (trace_of(&turns).len(), turns.ring.capacity()),
            (0, 0),
            "an empty log takes no memory"
        );
        let all = TURNS_KEPT as u64 + 3;
        for number in 0..all {
            assert_eq!(run(&mut turns, born, number, (number, 1)), number);
        }
        let seen: Vec<_> = turns
            .newest()
            .map(|(number, record)| (number, record.actor()))
            .collect();
        let expected: Vec<_> = (3..all).rev().map(|number| (number, actor(number))).collect();
        assert_eq!(seen, expected);
        assert_eq!(turns.ring.len(), TURNS_KEPT);
        // A number that is no longer in the log does not change the turn that took its place.
        turns.failed(2, "user", "late");
        turns.wrote(2, 1);
        turns.committed(1, born);
        assert!(
            trace_of(&turns)
                .iter()
                .all(|t| t.outcome == TurnOutcome::Ok && t.commit_us.is_none())
        );
    }

    #[test]
    fn turn_log_has_wait_run_and_commit_times() {
        let (mut turns, born) = turns();
        let first = run(&mut turns, born, 1, (10, 5));
        let (read, second) = (
            run(&mut turns, born, 2, (20, 1)),
            run(&mut turns, born, 3, (30, 1)),
        );
        turns.wrote(first, 7);
        turns.wrote(second, 8);
        turns.committed(7, born + Duration::from_millis(40));
        let times = |turns: &TurnLog, number: u64| {
            let all = trace_of(turns);
            let turn = all.iter().find(|turn| turn.number == number).unwrap();
            (turn.began.0, turn.waited_us, turn.ran_us, turn.commit_us)
        };
        assert_eq!(times(&turns, first), (10, 3000, 5000, Some(25_000)));
        assert_eq!(times(&turns, read), (20, 3000, 1000, None), "nothing to commit");
        assert_eq!(times(&turns, second), (30, 3000, 1000, None), "not committed yet");
        // A turn that is written late does not hide the turns after it.
        turns.wrote(read, 9);
        turns.committed(8, born + Duration::from_millis(50));
        assert_eq!(times(&turns, second).3, Some(19_000));
        assert_eq!(times(&turns, read).3, None);
        turns.committed(9, born + Duration::from_millis(60));
        assert_eq!(times(&turns, read).3, Some(39_000));
        assert_eq!(times(&turns, first).3, Some(25_000), "committed once");
    }

    #[test]
    fn turn_log_keeps_the_first_failure_of_a_turn() {
        let (mut turns, born) = turns();
        let number = run(&mut turns, born, 1, (0, 1));
        turns.failed(number, "actor", "state_too_large");
        turns.failed(number, "user", "other");
        let outcome = TurnOutcome::Error {
            group: "actor".into(),
            code: "state_too_large".into(),
        };
        assert_eq!(trace_of(&turns)[0].outcome, outcome);
    }
}
