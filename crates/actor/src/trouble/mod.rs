//! The failures of user code and the stuck turns of one node, for Rust and TypeScript actors: counted, logged, and kept for `clinch status`.
//!
//! Invariant: memory, label values and log lines are limited, however many actors fail. A turn that ends well never comes here. The cause
//! of an internal error goes only to the log, and to operators who ask for it.
//! Not here: noticing failures (the shard, the runners), the text of metrics and notes (the node).

mod awaited;
mod causes;
mod lines;
mod missing_code;
mod of_turn;
mod report;
mod starts;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bincode::{Decode, Encode};
use clinch_types::{ActorId, NodeId, ShardId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

pub(crate) use self::awaited::Awaited;
use self::causes::Causes;
pub use self::causes::Explained;
use self::lines::{Lines, Room};
pub use self::missing_code::{MissingCode, Needs};
pub use self::of_turn::{causes_of, is_failure};
pub use self::report::{Failing, PendingSends, Report, StuckTurn, TypeTroubles};
pub use self::starts::{FailedStart, FailedStarts};

/// A turn is stuck once it has run for this time.
pub const STUCK_AFTER: Duration = Duration::from_secs(10);
/// The tracing target of the lines about failures and stuck turns.
pub const LOG: &str = "clinch::actor";
/// Types with counts of their own. All further types share the empty name.
pub const TYPES_MAX: usize = 100;
/// How long an actor is named after its last failure.
const KEPT: Duration = Duration::from_secs(15 * 60);
/// Failures that are kept of one type, so that a flood in one type hides no other.
const KEPT_OF_TYPE: usize = 8;
/// Bytes that are kept of a name, of a message, and of a cause.
const NAME_MAX: usize = 128;
const MESSAGE_MAX: usize = 400;
const CAUSE_MAX: usize = 4000;

/// What has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// An action or a request.
    Call,
    /// An action or a request has run out of time.
    Timeout,
    /// Creating or waking the actor.
    Start,
    /// A scheduled action.
    Schedule,
    /// A run of a workflow, unless it ends with `Error::user`.
    Workflow,
    /// The code cannot continue a run.
    Parked,
    /// One attempt of a step of a workflow.
    Step,
    /// Spawned work, or a hook whose error no caller gets.
    Background,
}

impl Kind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 8] = [
        Self::Call,
        Self::Timeout,
        Self::Start,
        Self::Schedule,
        Self::Workflow,
        Self::Parked,
        Self::Step,
        Self::Background,
    ];

    /// The word in metrics, logs and routes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Call => "call",
            Self::Timeout => "timeout",
            Self::Start => "start",
            Self::Schedule => "schedule",
            Self::Workflow => "workflow",
            Self::Parked => "parked",
            Self::Step => "step",
            Self::Background => "background",
        }
    }
}

/// An actor. It is displayed as commands take it: `NAMESPACE/TYPE/KEY`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(default)]
pub struct Who {
    /// Its id; the default id if that is not known.
    pub id: ActorId,
    /// Its namespace.
    pub namespace: String,
    /// Its type, as users know it.
    pub name: String,
    /// Its key.
    pub key: String,
}

impl Who {
    /// Each failed creation has another id, so the id does not count.
    fn is(&self, other: &Self) -> bool {
        (&self.key, &self.name, &self.namespace) == (&other.key, &other.name, &other.namespace)
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.name, self.key)
    }
}

/// One failure.
#[derive(Debug, Clone, Copy)]
pub struct Failure<'a> {
    /// What has failed.
    pub kind: Kind,
    /// The name of the action, hook or workflow.
    pub action: &'a str,
    /// The error, as `group.code`.
    pub error: &'a str,
    /// The whole chain of causes. No report has it.
    pub cause: &'a str,
    /// The message that callers may see.
    pub message: &'a str,
    /// The reference that the caller has got.
    pub reference: &'a str,
    /// The call of another actor that has failed before, as in `` `read` of default/meter/7 ``.
    pub called: &'a str,
}

impl<'a> Failure<'a> {
    /// A failure without a message, a reference and a failed call.
    pub fn new(kind: Kind, action: &'a str, error: &'a str, cause: &'a str) -> Self {
        Self {
            kind,
            action,
            error,
            cause,
            message: "",
            reference: "",
            called: "",
        }
    }

    /// Whether its line is needed to look up a caller's reference, or to find work that is not tried again.
    fn is_known_only_from_the_log(&self) -> bool {
        !self.reference.is_empty()
            || matches!(
                self.kind,
                Kind::Schedule | Kind::Workflow | Kind::Parked | Kind::Background
            )
    }
}

/// See the module. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Troubles(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    types: BTreeMap<String, OfType>,
    stuck: BTreeMap<u64, (Instant, StuckTurn)>,
    missing_code: BTreeMap<u64, Vec<Failing>>,
    /// The last key that was given out for `stuck` or `missing_code`.
    last_number: u64,
    /// By the type of their target.
    sends: BTreeMap<ShardId, Vec<(String, PendingSends)>>,
    lines: Lines,
}

#[derive(Debug, Default)]
struct OfType {
    failures: [u64; Kind::ALL.len()],
    /// The latest is last.
    recent: Vec<(Instant, Failing)>,
    causes: Causes,
}

impl State {
    fn of_type(&mut self, name: &str) -> &mut OfType {
        let has_place = self.types.len() < TYPES_MAX || self.types.contains_key(name);
        let name = if has_place { name } else { "" };
        self.types.entry(name.to_owned()).or_default()
    }
}

impl Troubles {
    /// Counts and logs a failure, and names its actor in reports.
    pub fn failed(&self, who: &Who, failure: Failure<'_>) {
        self.count(who, failure);
        if failure.kind == Kind::Step {
            // The step is tried again, or its workflow fails.
            return;
        }
        let (now, mut new) = (Instant::now(), Failing::first(who, &failure));
        let mut state = self.0.lock();
        let recent = &mut state.of_type(&who.name).recent;
        recent.retain(|(last, _)| now - *last < KEPT);
        match recent.iter().position(|(_, known)| known.is_like(&new)) {
            Some(at) => new.count += recent.remove(at).1.count,
            None if recent.len() == KEPT_OF_TYPE => drop(recent.remove(0)),
            None => {}
        }
        recent.push((now, new));
    }

    /// As [`Troubles::failed`], for an actor that the status of the cluster names in another way.
    pub fn count(&self, who: &Who, failure: Failure<'_>) {
        let mut state = self.0.lock();
        let of_type = state.of_type(&who.name);
        of_type.failures[failure.kind as usize] += 1;
        of_type.causes.add(who, &failure);
        let room = match failure.is_known_only_from_the_log() {
            true => Room::Free,
            false => state.lines.take((&who.name, failure.action, failure.error)),
        };
        drop(state);
        room.failed(who, &failure);
    }

    /// The actor has started, so its failed starts are no longer reported.
    pub fn started(&self, who: &Who) {
        if let Some(of_type) = self.0.lock().types.get_mut(&who.name) {
            let is_over = |known: &Failing| known.kind == Kind::Start.name() && known.actor.is(who);
            of_type.recent.retain(|(_, known)| !is_over(known));
        }
    }

    /// Whether the log has room for another line that follows from failures, such as one about a failed send. Lines with the same type,
    /// action and error are alike.
    pub fn may_log(&self, name: &str, action: &str, error: &str) -> bool {
        let room = self.0.lock().lines.take((name, action, error));
        room.announce_end(name, action);
        room != Room::None
    }

    /// Logs a turn that has run for [`STUCK_AFTER`], and reports it until the result is dropped. `waits_for` is as in [`Stuck::waits_for`].
    #[must_use]
    pub fn stuck(&self, who: Who, action: &str, began: Instant, waits_for: String) -> Stuck {
        let turn = StuckTurn {
            actor: who,
            action: cut(action, NAME_MAX).to_owned(),
            waits_for: cut(&waits_for, MESSAGE_MAX).to_owned(),
            ran_ms: began.elapsed().as_millis() as u64,
            node: NodeId::default(),
        };
        let mut state = self.0.lock();
        let room = state.lines.take((&turn.actor.name, action, ""));
        state.last_number += 1;
        let number = state.last_number;
        state.stuck.insert(number, (began, turn.clone()));
        drop(state);
        room.stuck(&turn);
        Stuck(self.clone(), number)
    }

    /// Replaces what a shard has said about its sends that have not arrived, by the type of their target.
    pub fn set_sends(&self, shard: ShardId, sends: Vec<(String, PendingSends)>) {
        match sends.is_empty() {
            true => drop(self.0.lock().sends.remove(&shard)),
            false => drop(self.0.lock().sends.insert(shard, sends)),
        }
    }

    /// The recent failures of the actor with this id and type, the latest first.
    pub fn of_actor(&self, id: ActorId, name: &str) -> Vec<Failing> {
        let state = self.0.lock();
        let of_type = state.types.get(name).or_else(|| state.types.get(""));
        let recent = of_type.into_iter().flat_map(OfType::recent);
        recent.filter(|failing| failing.actor.id == id).collect()
    }

    /// The recent failures of the actor with this id, with their causes. `node` is this node.
    pub fn causes(&self, id: ActorId, node: NodeId) -> Vec<Explained> {
        let state = self.0.lock();
        let types = state.types.values();
        types.flat_map(|of_type| of_type.causes.of(id, node)).collect()
    }

    /// The failing actors and the stuck turns. `node` is this node.
    pub fn report(&self, node: NodeId) -> Report {
        let state = self.0.lock();
        let missing = state.missing_code.values().flatten();
        let missing = BTreeMap::from_iter(missing.map(|found| ((&found.kind, &found.actor.name), found)));
        let failing = state.types.values().flat_map(OfType::recent);
        let failing = failing.chain(missing.into_values().cloned());
        let stuck = state.stuck.values().map(|(began, turn)| StuckTurn {
            node,
            ran_ms: began.elapsed().as_millis() as u64,
            ..turn.clone()
        });
        let all = Report {
            failing: failing.map(|failing| Failing { node, ..failing }).collect(),
            stuck: stuck.collect(),
            stuck_count: state.stuck.len() as u64,
        };
        drop(state);
        std::iter::once(all).sum()
    }

    /// The numbers of each type. The `known` types are included before their first failure, so that it is an increase.
    pub fn by_type<'a>(&self, known: impl Iterator<Item = &'a str>) -> BTreeMap<String, TypeTroubles> {
        let mut state = self.0.lock();
        for name in known.chain([""]) {
            state.of_type(name);
        }
        let failures = state.types.iter().map(|(name, of_type)| {
            let numbers = TypeTroubles {
                failures: of_type.failures,
                ..TypeTroubles::default()
            };
            (name.clone(), numbers)
        });
        let mut all: BTreeMap<_, _> = failures.collect();
        let label = |name: &String| match state.types.contains_key(name) {
            true => name.clone(),
            false => String::new(),
        };
        for (_, turn) in state.stuck.values() {
            all.entry(label(&turn.actor.name)).or_default().stuck += 1;
        }
        for (name, sends) in state.sends.values().flatten() {
            all.entry(label(name)).or_default().sends.add(*sends);
        }
        all
    }
}

impl OfType {
    /// The latest is first.
    fn recent(&self) -> impl Iterator<Item = Failing> {
        let aged = self
            .recent
            .iter()
            .rev()
            .map(|(last, failing)| (last.elapsed(), failing));
        aged.filter(|(age, _)| *age < KEPT).map(|(age, failing)| Failing {
            age_ms: age.as_millis() as u64,
            ..failing.clone()
        })
    }
}

/// Keeps a stuck turn in the reports.
#[derive(Debug)]
pub struct Stuck(Troubles, u64);

impl Stuck {
    /// Sets the call that the turn waits for, in the form of [`Failure::called`]. Empty if there is none.
    pub fn waits_for(&self, mut call: String) {
        call.truncate(call.floor_char_boundary(MESSAGE_MAX));
        if let Some((_, turn)) = self.0.0.lock().stuck.get_mut(&self.1) {
            turn.waits_for = call;
        }
    }
}

impl Drop for Stuck {
    fn drop(&mut self) {
        self.0.0.lock().stuck.remove(&self.1);
    }
}

/// The beginning of a text, of at most `max` bytes.
fn cut(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn who(name: &str, key: usize) -> Who {
        Who {
            name: name.to_owned(),
            key: key.to_string(),
            ..Who::default()
        }
    }

    #[test]
    fn troubles_count_every_failure_in_limited_memory() {
        let troubles = Troubles::default();
        let failure = Failure::new(Kind::Schedule, "poll", "user.offline", "");
        troubles.failed(&who("rare", 0), failure);
        for number in 0..1000 {
            troubles.failed(&who("flood", number), failure);
        }
        let failing = troubles.report(NodeId(1)).failing;
        assert_eq!(failing.len(), KEPT_OF_TYPE + 1);
        assert!(failing[..2].iter().any(|failing| failing.actor.name == "rare"));
        for number in 0..1000 {
            troubles.failed(&who(&format!("type{number}"), 0), failure);
        }
        let types = troubles.by_type(["late"].into_iter());
        let counts = types
            .values()
            .map(|numbers| numbers.failures[Kind::Schedule as usize]);
        assert_eq!((types.len(), counts.sum::<u64>()), (TYPES_MAX + 1, 2001));
    }

    #[test]
    fn troubles_keep_the_last_cause_of_few_failures() {
        let troubles = Troubles::default();
        let causes = || troubles.causes(ActorId::default(), NodeId(1));
        for cause in ["first", "second"] {
            troubles.count(
                &who("meter", 1),
                Failure::new(Kind::Start, "on_wake", "a.b", cause),
            );
        }
        let found = causes();
        assert_eq!(
            (found.len(), found[0].failing.count, &*found[0].cause),
            (1, 2, "second")
        );
        for number in 0..1000 {
            troubles.failed(&who("meter", number), Failure::new(Kind::Call, "read", "a.b", ""));
        }
        assert_eq!(causes().len(), 24);
    }

    #[test]
    fn troubles_name_an_actor_until_it_has_started() {
        let troubles = Troubles::default();
        for kind in [Kind::Start, Kind::Start, Kind::Call] {
            troubles.failed(&who("meter", 1), Failure::new(kind, "read", "a.b", ""));
        }
        assert_eq!(troubles.of_actor(ActorId::default(), "meter")[1].count, 2);
        troubles.started(&who("meter", 1));
        let left = troubles.report(NodeId(1)).failing;
        assert_eq!(Vec::from_iter(left.iter().map(|failing| &failing.kind)), ["call"]);
    }
}
