//! Learns which actions of a shard are slow. During a planned change, such as a split or a stop, it holds back new calls of those
//! actions until the running ones have ended.
//!
//! Invariant: held work has not begun, so this owner or the next one can run it. The work of a connection keeps its order, and so do the
//! schedules of an actor.
//! Not here: taking work out of the queues and putting it back (`shard::wind_down`), turns that hold a thread (`slow`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clinch_actor::trouble::Who;
use clinch_actor::{ActionKind, Turn};
use clinch_types::{ActorId, ConnId, planted};
use tokio::time::Instant;

use crate::Work;
use crate::diagnostics::running::RunningTurns;

/// How long all calls of a shard wait in the last stage of a change. An action that takes longer is slow.
pub const LAST_STAGE_MAX: Duration = Duration::from_millis(500);
/// How long a change waits for slow turns. A turn of 30 s fits into it.
pub const WIND_DOWN_MAX: Duration = Duration::from_secs(31);
/// How long an action counts as slow after its last slow turn, and how long its longest turn counts.
const SLOW_KEPT: Duration = Duration::from_secs(600);
const LONGEST_KEPT: Duration = Duration::from_secs(60);
/// The time that a held call needs to reach the next owner, in addition to the time of its action.
const RESERVE: Duration = Duration::from_secs(2);
/// A change counts as abandoned if it has not called [`SlowCalls::ask`] for this long.
const LAPSES_AFTER: Duration = Duration::from_secs(5);
/// Pause after an attempt that was given up. It doubles with each further one.
const AGAIN_MIN: Duration = Duration::from_secs(2);
const AGAIN_MAX: Duration = Duration::from_secs(30);
/// How long an operator's permission to interrupt lasts.
const INTERRUPTS_FOR: Duration = Duration::from_secs(10);

/// The slow turns of one action.
struct Length {
    /// The longest one that has ended recently. Zero if none has.
    took: Duration,
    at: Instant,
}

/// The time in which slow work is held back.
struct Stage {
    since: Instant,
    /// Whether the change happens in any case, as a stop does.
    is_certain: bool,
    interrupts: bool,
    /// Whether a slow call had no time left to wait, and has begun. A change that can wait then gives up this attempt.
    is_overtaken: bool,
}

impl Stage {
    fn new(is_certain: bool) -> Self {
        Self {
            since: Instant::now(),
            is_certain,
            interrupts: false,
            is_overtaken: false,
        }
    }
}

/// See the module.
#[derive(Default)]
pub(crate) struct SlowCalls {
    /// By type and action.
    lengths: BTreeMap<(Arc<str>, &'static str), Length>,
    stage: Option<Stage>,
    /// When the last stage began, in which all calls wait.
    closed: Option<Instant>,
    /// When a change that can be postponed last called [`SlowCalls::ask`].
    asked: Option<Instant>,
    failures: u32,
    again_at: Option<Instant>,
    interrupts_until: Option<Instant>,
    held: Vec<(ActorId, Work)>,
    /// The connections with held work, and the actors with held firings.
    conns: BTreeSet<ConnId>,
    firing: BTreeSet<ActorId>,
    /// The earliest time at which a held call must begin, to end before its deadline.
    due: Option<Instant>,
}

impl SlowCalls {
    /// Records the length of a turn that did not finish at once.
    pub(crate) fn ended(&mut self, turn: &Turn, now: Instant) {
        let took = now - turn.began;
        if took < LAST_STAGE_MAX {
            return;
        }
        self.lengths.retain(|_, length| now - length.at < SLOW_KEPT);
        let known = self.lengths.get(&(turn.actor.name.clone(), turn.what));
        if known.is_none_or(|known| took >= known.took || now - known.at >= LONGEST_KEPT) {
            let key = (turn.actor.name.clone(), turn.what);
            self.lengths.insert(key, Length { took, at: now });
        }
    }

    /// How long the action takes, if it is slow.
    pub(crate) fn length(&self, actor_type: &Arc<str>, what: &'static str) -> Option<Duration> {
        let length = self.lengths.get(&(actor_type.clone(), what))?;
        (length.at.elapsed() < SLOW_KEPT).then_some(length.took)
    }

    /// Marks an action as slow while its first slow turn is still running.
    fn learn(&mut self, running: &RunningTurns) {
        let at = Instant::now();
        for turn in running
            .iter()
            .take_while(|turn| at - turn.began >= LAST_STAGE_MAX)
        {
            if self.length(&turn.actor.name, turn.what).is_none() {
                let (key, took) = ((turn.actor.name.clone(), turn.what), Duration::ZERO);
                self.lengths.insert(key, Length { took, at });
            }
        }
    }

    /// The running turns of slow actions, the oldest first.
    fn slow<'a>(&'a self, running: &'a RunningTurns) -> impl Iterator<Item = &'a Arc<Turn>> {
        running
            .iter()
            .filter(|turn| self.length(&turn.actor.name, turn.what).is_some())
    }

    /// Whether a turn has already run for longer than a change waits.
    fn has_overlong(&self, running: &RunningTurns) -> bool {
        let oldest = running.iter().next();
        oldest.is_some_and(|turn| turn.began.elapsed() >= WIND_DOWN_MAX)
    }

    /// See [`crate::WindDown::is_ready`] and [`crate::WindDown::is_over`].
    pub(crate) fn ask(&mut self, running: &RunningTurns, is_certain: bool) -> bool {
        let now = Instant::now();
        self.learn(running);
        let was_certain = self.stage.as_ref().is_some_and(|stage| stage.is_certain);
        if is_certain && !was_certain {
            self.stage = Some(Stage::new(true));
        } else if !is_certain {
            self.asked = Some(now);
        }
        if self.interrupts_until.is_some_and(|until| now < until) || planted!("slow-calls-cut-off") {
            self.stage.get_or_insert_with(|| Stage::new(false)).interrupts = true;
            return true;
        }
        if let Some(stage) = self.stage.as_ref().filter(|stage| stage.is_certain) {
            let may_end = |turn: &Arc<Turn>| now - turn.began < WIND_DOWN_MAX;
            return is_certain && (now - stage.since >= WIND_DOWN_MAX || !self.slow(running).any(may_end));
        }
        if self.again_at.is_some_and(|at| now < at) || self.has_overlong(running) {
            return false;
        }
        self.stage.get_or_insert_with(|| Stage::new(false)).interrupts = false;
        self.slow(running).next().is_none()
    }

    /// Allows changes to interrupt running turns, for [`INTERRUPTS_FOR`].
    pub(crate) fn interrupt(&mut self) {
        self.interrupts_until = Some(Instant::now() + INTERRUPTS_FOR);
    }

    /// Whether the last stage no longer waits for turns. It first gives fast turns half of its time.
    pub(crate) fn interrupts(&self) -> bool {
        self.stage.as_ref().is_some_and(|stage| stage.interrupts)
            && self.closed.is_some_and(|at| at.elapsed() >= LAST_STAGE_MAX / 2)
    }

    /// The last stage begins.
    pub(crate) fn close(&mut self) {
        self.closed.get_or_insert_with(Instant::now);
    }

    /// The last stage has ended without a change of owner, so calls run again.
    pub(crate) fn open(&mut self) {
        self.closed = None;
        self.give_up();
    }

    fn give_up(&mut self) {
        if self.stage.take_if(|stage| !stage.is_certain).is_some() {
            let pause = AGAIN_MIN.saturating_mul(1 << self.failures.min(16));
            self.failures += 1;
            self.again_at = Some(Instant::now() + pause.min(AGAIN_MAX));
        }
    }

    /// Ends a stage that cannot succeed. Returns whether the held work must be looked at again.
    pub(crate) fn tick(&mut self, running: &RunningTurns) -> bool {
        let now = Instant::now();
        if self.closed.is_none() && self.asked.take_if(|at| now - *at >= LAPSES_AFTER).is_some() {
            self.give_up();
            (self.failures, self.again_at) = (0, None);
        }
        if let Some(stage) = self.stage.as_ref().filter(|_| self.closed.is_none()) {
            let (is_late, is_overtaken) = (now - stage.since >= WIND_DOWN_MAX, stage.is_overtaken);
            self.learn(running);
            if is_overtaken || self.has_overlong(running) || is_late && self.slow(running).next().is_some() {
                self.give_up();
            }
        }
        !self.held.is_empty() && (!self.is_on() || self.due.is_some_and(|due| due <= now))
    }

    /// The oldest slow turn, if a change cannot go on because of such turns.
    pub(crate) fn obstacle(&self, running: &RunningTurns) -> Option<String> {
        self.asked
            .filter(|_| self.failures > 0 || self.has_overlong(running))?;
        let turn = self.slow(running).next()?;
        let mut who = Who::from(&*turn.actor);
        who.name = clinch_types::hosted::shown_name(&who.name).to_owned();
        Some(format!(
            "`{}` of {who}, which has run for {} s",
            turn.what,
            turn.began.elapsed().as_secs()
        ))
    }

    /// Whether any work is held back now.
    pub(crate) fn is_on(&self) -> bool {
        self.stage.is_some() || self.closed.is_some()
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.is_some()
    }

    /// Whether a running action without `self` may wait for a call of the actor with these [names](Turn::name_of). A call chain does not
    /// show that. An action that is late may wait for any call, through actors of other shards.
    pub(crate) fn may_await(&self, running: &RunningTurns, names: &[String]) -> bool {
        let Some(since) = self.closed.or(self.stage.as_ref().map(|stage| stage.since)) else {
            return false;
        };
        let is_late = |turn: &Turn| {
            let usual = self.length(&turn.actor.name, turn.what).unwrap_or_default();
            turn.began <= since && turn.began.elapsed() >= usual + usual / 4
        };
        let mut unblocked = running.iter().filter(|turn| turn.kind == ActionKind::Interleaved);
        unblocked.any(|turn| turn.awaits(|name| names.iter().any(|own| own == name) || is_late(turn)))
    }

    /// Whether work must wait because earlier work does.
    pub(crate) fn is_behind(&self, id: ActorId, work: &Work) -> bool {
        match work {
            Work::Fire { .. } => self.firing.contains(&id),
            // The owner has closed the connection, so its calls can no longer run. After a switch, nobody would run its hook.
            Work::Disconnect { call: None, .. } => false,
            work => work.conn().is_some_and(|conn| self.holds(conn)),
        }
    }

    /// Whether work of this connection is held back.
    pub(crate) fn holds(&self, conn: ConnId) -> bool {
        self.conns.contains(&conn)
    }

    /// Whether slow work can wait and still meet its deadline. If not, it runs, and delays the change. `max` limits the held work.
    pub(crate) fn may_wait(&mut self, work: &Work, length: Duration, max: usize) -> bool {
        // A send has no deadline to meet, because its sender repeats it.
        let call = work.call().filter(|call| call.send.is_none());
        let needs = length.min(WIND_DOWN_MAX) + RESERVE;
        let due = call.map(|call| call.deadline.checked_sub(needs).unwrap_or(call.arrived));
        if self.held.len() < max && due.is_none_or(|due| Instant::now() < due) {
            self.due = self.due.into_iter().chain(due).min();
            return true;
        }
        if let Some(stage) = &mut self.stage {
            stage.is_overtaken = true;
        }
        false
    }

    pub(crate) fn hold(&mut self, id: ActorId, work: Work) {
        self.conns.extend(work.conn());
        self.firing
            .extend(matches!(work, Work::Fire { .. }).then_some(id));
        self.held.push((id, work));
    }

    /// The held work, the oldest first.
    pub(crate) fn held(&self) -> &[(ActorId, Work)] {
        &self.held
    }

    /// Removes the held work.
    pub(crate) fn take_held(&mut self) -> Vec<(ActorId, Work)> {
        (self.conns, self.firing, self.due) = Default::default();
        std::mem::take(&mut self.held)
    }
}
