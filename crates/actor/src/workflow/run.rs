//! A run in memory: what its operations and its driver share.
//!
//! Operations write nothing themselves. They queue a [`Change`], and the driver commits it between two polls of the function.
//! Invariant: the history here is the committed one whenever the function is polled.
//! Not here: the rules of each operation (`operations`, `branches`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::{pending, poll_fn};
use std::ops::Bound;
use std::sync::Arc;
use std::task::{Poll, Waker};

use clinch_types::{Trailing, WallMs};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::Workflow;
use super::answers::StepCalls;
use super::keys::{Branches, Rule, Salt};
use super::operations::{Inbox, Policy, RESULT_MAX, StepFn};
use super::records::{Head, History, INSIDE, Kind, Progress, Record, UNDO, shortened, shown};
use crate::{Error, QueueOp, StateArc, Turn};

/// Bytes of an operation's name.
const NAME_MAX: usize = 128;
/// Bytes of a name together with those of the races and loops around it. One turn can delete all records of such paths.
const PATH_MAX: usize = 256;
/// Records of a run. A loop counts with its current round.
const RECORDS_MAX: usize = 10_000;
/// Bytes of these records.
const HISTORY_MAX: usize = 2 << 20;

/// The part of the function that is being polled: its top, a branch of a race, or a round of a loop.
#[derive(Clone)]
pub(super) struct Scope {
    /// What the paths of its operations begin with.
    pub(super) prefix: String,
    pub(super) branches: Branches,
    pub(super) version: u32,
    /// The races around it, each with the record that would make this branch the winner.
    pub(super) races: Vec<(String, Record)>,
}

/// Changes the state, and returns the encoded result.
pub(super) type UpdateFn = Box<dyn FnOnce(&mut StateArc, &Arc<Turn>) -> Result<Vec<u8>, Error> + Send>;

/// What an operation wants in one commit.
#[derive(Default)]
pub(super) struct Change {
    pub(super) puts: Vec<(String, Record)>,
    /// The records whose paths begin with one of these are deleted.
    pub(super) clears: Vec<String>,
    pub(super) messages: Vec<QueueOp>,
    /// Its result becomes the value of the first record.
    pub(super) update: Option<UpdateFn>,
    /// The operation only waits after the commit.
    pub(super) begins_wait: bool,
    /// It stores the salt of a step, and goes before the changes that could lead to another one.
    pub(super) is_salt: bool,
}

impl Change {
    /// Whether it only writes records, so that it can share a turn with others.
    pub(super) fn is_plain(&self) -> bool {
        self.messages.is_empty() && self.update.is_none()
    }
}

/// Gets the outcome of the turn.
pub(super) type Receipt = oneshot::Sender<Result<(), Error>>;

/// What an operation waits for.
#[derive(Clone)]
pub(super) struct Wait {
    pub(super) until: Option<WallMs>,
    pub(super) inbox: Option<Inbox>,
}

/// A step of `on_failure`.
#[derive(Clone)]
pub(super) struct Undo {
    pub(super) name: String,
    pub(super) scope: Arc<Scope>,
    pub(super) work: Arc<Mutex<StepFn<'static>>>,
    /// The path of the next step in its branch: the one that it compensates.
    pub(super) step: Option<String>,
}

pub(super) struct State {
    pub(super) history: History,
    /// That of the run, before any message.
    pub(super) salt: Salt,
    pub(super) rule: Rule,
    /// The paths that the function has asked for.
    pub(super) asked: BTreeSet<String>,
    /// The first of them that has no record.
    pub(super) first_new: Option<String>,
    pub(super) scope: Arc<Scope>,
    /// The context of new operations. `None` during the replay.
    pub(super) turn: Option<Arc<Turn>>,
    /// Operations that wait for the end of the replay, or for the commit of `ended`.
    pub(super) held: BTreeMap<String, Waker>,
    pub(super) changes: VecDeque<(Change, Receipt)>,
    /// A step that has returned its result before its commit.
    pub(super) ended: Option<(String, Record)>,
    /// Steps whose code runs.
    pub(super) running: BTreeMap<String, Record>,
    /// The calls of the steps that have had an attempt, until their end is committed.
    pub(super) calls: BTreeMap<String, Arc<StepCalls>>,
    pub(super) waits: BTreeMap<String, Wait>,
    pub(super) undos: Vec<Undo>,
    pub(super) parked: Option<String>,
    /// Operations that are dropped now are dropped on purpose.
    is_dropping: bool,
    pub(super) next_position: u64,
    /// The number of joins and races so far, and the branches of each operation inside one.
    pub(super) joins: u64,
    pub(super) branches: BTreeMap<String, Branches>,
    /// Steps that the function has asked for, and that have no record yet.
    pub(super) unrecorded: BTreeMap<String, Record>,
}

impl State {
    /// Whether the function is pending because of an operation.
    pub(super) fn has_operations(&self) -> bool {
        !(self.held.is_empty() && self.changes.is_empty() && self.running.is_empty() && self.waits.is_empty())
    }

    /// Whether the result of a step and one more record could reach a limit. Only an operation without a record checks them.
    pub(super) fn is_near_limits(&self) -> bool {
        self.history.len() + 1 >= RECORDS_MAX || self.history.bytes() + 2 * RESULT_MAX >= HISTORY_MAX
    }

    /// Counts the records whose paths begin with `prefix` as asked for in the current scope.
    pub(super) fn skip(&mut self, prefix: &str) {
        for path in self.history.paths_from(prefix) {
            if self.asked.insert(path.clone()) {
                self.branches.insert(path.clone(), self.scope.branches.clone());
            }
        }
    }

    /// Frees the names inside a branch or round that has ended, and returns its steps of `on_failure`.
    pub(super) fn forget(&mut self, prefix: &str) -> Vec<Undo> {
        for prefix in [prefix, &format!("{UNDO}{prefix}")] {
            let from = self
                .asked
                .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            let paths: Vec<String> = from
                .take_while(|path| path.starts_with(prefix))
                .cloned()
                .collect();
            for path in &paths {
                self.asked.remove(path);
                self.branches.remove(path);
            }
        }
        self.take_undos(prefix)
    }

    pub(super) fn take_undos(&mut self, prefix: &str) -> Vec<Undo> {
        let is_inside = |undo: &mut Undo| undo.scope.prefix.starts_with(prefix);
        self.undos.extract_if(.., is_inside).collect()
    }
}

/// One replay of a run, and what follows it.
pub(super) struct Run {
    /// The name of the workflow, with the id of the run.
    pub(super) workflow: Arc<str>,
    pub(super) id: Option<String>,
    /// The version of the code.
    pub(super) version: u32,
    /// Notified when the schedule may have fired. It follows the wall clock, so after a jump of that it fires before the timers of waits.
    pub(super) fired: Notify,
    state: Mutex<State>,
}

impl Run {
    pub(super) fn new(workflow: &Workflow, head: &Head, arguments: &[u8], history: History) -> Arc<Self> {
        let positions = history.iter().map(|(_, record)| {
            record
                .brought()
                .map_or(0, |(_, from)| from)
                .max(record.position + 1)
        });
        let state = State {
            next_position: positions.max().unwrap_or(0),
            history,
            salt: Salt::of_run(head),
            rule: Rule::of(&workflow.run, head, arguments),
            asked: BTreeSet::new(),
            first_new: None,
            scope: Arc::new(Scope {
                prefix: String::new(),
                branches: Vec::new(),
                version: head.version,
                races: Vec::new(),
            }),
            turn: None,
            held: BTreeMap::new(),
            changes: VecDeque::new(),
            ended: None,
            running: BTreeMap::new(),
            calls: BTreeMap::new(),
            waits: BTreeMap::new(),
            undos: Vec::new(),
            parked: None,
            is_dropping: false,
            joins: 0,
            branches: BTreeMap::new(),
            unrecorded: BTreeMap::new(),
        };
        Arc::new(Self {
            workflow: workflow.run.clone(),
            id: workflow.id().map(str::to_owned),
            version: workflow.version,
            fired: Notify::new(),
            state: Mutex::new(state),
        })
    }

    /// No code of the application may run, or be dropped, while the guard lives.
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Stops the run after this poll. `why` continues a sentence that begins with the workflow's name. The first reason stands.
    pub(super) fn park(&self, why: &str) {
        let sentence = || shortened(format!("{} {why}", self.workflow));
        self.state().parked.get_or_insert_with(sentence);
    }

    /// Parks the run, and never returns: an error would start the steps of `on_failure`.
    pub(super) async fn parked<T>(&self, why: String) -> T {
        self.park(&why);
        pending().await
    }

    /// Lets new operations start.
    pub(super) fn open(&self, turn: &Arc<Turn>) {
        let held = {
            let mut state = self.state();
            state.turn = Some(turn.clone());
            std::mem::take(&mut state.held)
        };
        held.into_values().for_each(Waker::wake);
    }

    /// Drops unfinished operations without parking the run.
    pub(super) fn discard<T>(&self, operations: T) {
        let before = std::mem::replace(&mut self.state().is_dropping, true);
        drop(operations);
        self.state().is_dropping = before;
    }

    /// Runs the steps of `on_failure` that are declared below `prefix`, the last one first. They stay declared, so that a cancellation
    /// or an outer deadline continues with the unfinished ones.
    pub(super) async fn undo(self: &Arc<Self>, prefix: &str) {
        let undos = self.state().undos.clone();
        for Undo {
            name, scope, work, ..
        } in undos.into_iter().rev()
        {
            if scope.prefix.starts_with(prefix) {
                let path = format!("{UNDO}{}{name}", scope.prefix);
                let mut step = self.begin(scope, Kind::Undo, path).await;
                step.step(Policy::default(), Box::new(move |attempt| work.lock()(attempt)))
                    .await;
                step.end();
            }
        }
    }

    /// Notes that the function asks for this name. Returns its path, or why the run must be parked.
    pub(super) fn claim(&self, scope: &Scope, kind: Kind, name: &str) -> Result<String, String> {
        let len = name.len();
        if len == 0 || len > NAME_MAX || name.contains(char::is_control) {
            return Err(format!(
                "asks for a name of {len} bytes, but a name has 1 to {NAME_MAX} bytes and no control characters: {name:?}"
            ));
        }
        let path = match kind {
            Kind::Undo => format!("{UNDO}{}{name}", scope.prefix),
            _ => [&scope.prefix, name].concat(),
        };
        if path.len() > PATH_MAX {
            return Err(format!(
                "asks for {:?}, which has {} bytes with the races and loops around it; at most {PATH_MAX} are allowed: shorten the names",
                shown(&path),
                path.len()
            ));
        }
        if !self.state().asked.insert(path.clone()) {
            return Err(format!(
                "uses the name {:?} twice: give each operation a name of its own, or put it into `w.repeat`",
                shown(&path)
            ));
        }
        if !scope.branches.is_empty() {
            self.state().branches.insert(path.clone(), scope.branches.clone());
        }
        Ok(path)
    }

    /// Begins an operation in the current scope.
    pub(super) async fn ask(self: &Arc<Self>, kind: Kind, name: &str) -> Operation {
        let scope = self.state().scope.clone();
        match self.claim(&scope, kind, name) {
            Ok(path) => self.begin(scope, kind, path).await,
            Err(why) => self.parked(why).await,
        }
    }

    /// Begins the operation of a path that is claimed.
    pub(super) async fn begin(self: &Arc<Self>, scope: Arc<Scope>, kind: Kind, path: String) -> Operation {
        let (record, is_new) = {
            let mut state = self.state();
            if kind == Kind::Step {
                state.note_compensated(&scope, &path);
            }
            let recorded = state.history.get(&path);
            match recorded.filter(|record| record.kind == kind || !state.may_ignore(record)) {
                Some(record) => (record.clone(), false),
                None => {
                    if kind != Kind::Race && state.first_new.is_none() {
                        state.first_new = Some(path.clone());
                    }
                    state.next_position += 1;
                    let record = Record::new(state.next_position - 1, kind);
                    if matches!(kind, Kind::Step | Kind::Undo) {
                        state.unrecorded.insert(path.clone(), record.clone());
                    }
                    (record, true)
                }
            }
        };
        if record.kind != kind {
            let (name, was, is) = (shown(&path), record.kind.name(), kind.name());
            let why = format!("has recorded {name:?} as `{was}`, but now asks for it as `{is}`");
            return self.parked(why).await;
        }
        Operation {
            run: self.clone(),
            scope,
            path,
            record,
            is_new,
            has_ended: false,
        }
    }
}

impl Record {
    fn new(position: u64, kind: Kind) -> Self {
        Self {
            position,
            kind,
            progress: Progress::Unfinished,
            began: WallMs(0),
            ended: None,
            until: None,
            count: 0,
            version: 0,
            value: None,
            error: None,
            cause: Trailing(None),
            answers: Trailing(None),
        }
    }
}

/// An operation that the function has asked for. If it is dropped before [`Operation::end`], the run is parked.
pub(super) struct Operation {
    pub(super) run: Arc<Run>,
    pub(super) scope: Arc<Scope>,
    pub(super) path: String,
    pub(super) record: Record,
    /// The history had no record of it.
    pub(super) is_new: bool,
    has_ended: bool,
}

impl Operation {
    pub(super) fn is_finished(&self) -> bool {
        self.record.progress != Progress::Unfinished
    }

    /// What the paths inside this operation begin with.
    pub(super) fn inside(&self) -> String {
        format!("{}{INSIDE}", self.path)
    }

    /// Waits until new things may happen, and returns their context.
    pub(super) async fn live(&mut self) -> Arc<Turn> {
        let turn = poll_fn(|context| {
            let mut state = self.run.state();
            match &state.turn {
                Some(turn) if state.parked.is_none() && state.ended.is_none() => Poll::Ready(turn.clone()),
                _ => {
                    state.held.insert(self.path.clone(), context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await;
        if self.record.began == WallMs(0) {
            self.record.began = turn.host.now();
        }
        if self.is_new
            && self.record.kind != Kind::Undo
            && let Some(why) = self.lack_of_room()
        {
            return self.run.parked(why).await;
        }
        turn
    }

    fn lack_of_room(&self) -> Option<String> {
        let state = self.run.state();
        let mut count = state.history.len() + state.running.len() + state.changes.len();
        if count >= RECORDS_MAX {
            // An operation with a stored salt was counted twice.
            let changed = state.changes.iter().filter_map(|(change, _)| change.puts.first());
            let pending = state.running.keys().chain(changed.map(|(path, _)| path));
            count -= pending.filter(|path| state.history.get(path).is_some()).count();
        }
        let bytes = state.history.bytes();
        (count >= RECORDS_MAX || bytes >= HISTORY_MAX).then(|| {
            format!(
                "has {count} records of {bytes} bytes before {:?}, and at most {RECORDS_MAX} records or {HISTORY_MAX} bytes are \
                 allowed: loop with `w.repeat`, and keep large values in the actor",
                shown(&self.path)
            )
        })
    }

    pub(super) fn finish(&mut self, progress: Progress, turn: &Turn) {
        self.record.progress = progress;
        self.record.ended = Some(turn.host.now());
    }

    /// The change that writes the record of this operation.
    pub(super) fn change(&self) -> Change {
        Change {
            puts: vec![(self.path.clone(), self.record.clone())],
            ..Change::default()
        }
    }

    /// Returns when the change is committed. An error means that its turn was rolled back.
    pub(super) async fn try_commit(&self, change: Change) -> Result<(), Error> {
        let (receipt, outcome) = oneshot::channel();
        {
            let changes = &mut self.run.state().changes;
            let place = changes.partition_point(|(other, _)| other.is_salt || !change.is_salt);
            changes.insert(place, (change, receipt));
        }
        match outcome.await {
            Ok(outcome) => outcome,
            // The driver has ended, and drops the function.
            Err(_) => pending().await,
        }
    }

    /// As [`Operation::try_commit`]. An error parks the run.
    pub(super) async fn commit(&self, change: Change) {
        if let Err(error) = self.try_commit(change).await {
            self.cannot("record", &error).await
        }
    }

    /// Records the result of a step. One that is alone returns at once, so that its commit can have the salt of the next step. Nothing
    /// starts before that commit.
    pub(super) async fn commit_result(&self) {
        {
            let mut state = self.run.state();
            if self.record.kind == Kind::Step && self.scope.branches.is_empty() && !state.has_operations() {
                state.ended = Some((self.path.clone(), self.record.clone()));
                return;
            }
        }
        self.commit(self.change()).await;
    }

    pub(super) async fn cannot<T>(&self, what: &str, error: &Error) -> T {
        let why = format!("cannot {what} {:?}: {error}", shown(&self.path));
        self.run.parked(why).await
    }

    pub(super) fn end(&mut self) {
        self.has_ended = true;
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        let is_meant = {
            let mut state = self.run.state();
            state.held.remove(&self.path);
            state.running.remove(&self.path);
            state.waits.remove(&self.path);
            state.is_dropping || std::thread::panicking()
        };
        if !is_meant {
            self.run.park(&format!(
                "has dropped {:?} before its end: use `w.join` and `w.race`, not `try_join!`, `select!` or `timeout`",
                shown(&self.path)
            ));
        }
    }
}
