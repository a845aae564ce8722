//! Decodes what is stored of one actor with the types of this program, as its owner would.
//!
//! Not here: grouping and wording the findings (`report`).

use std::panic::AssertUnwindSafe;

use clinch_actor::{ActionKind, ActorType, Error, KvEntry, Registry};
use clinch_shard::stored::{StoredActor, StoredSchedule, StoredValue};

use super::report::{Example, Problem, Report};

/// Adds the problems of actors to a report.
pub(super) struct Judge<'a> {
    pub(super) registry: &'a Registry,
    pub(super) report: &'a mut Report,
}

impl Judge<'_> {
    /// Checks the part of an actor that one page has.
    pub(super) fn state_and_schedules(&mut self, actor: &StoredActor) {
        self.report.schedules += actor.schedules.len() as u64;
        let Some(kind) = self.registry.get(&actor.name) else {
            return;
        };
        let of_state = actor.state.iter().flat_map(|state| of_state(&**kind, state));
        let of_schedules = actor
            .schedules
            .iter()
            .flat_map(|schedule| of_schedule(&**kind, schedule));
        for problem in of_state.chain(of_schedules) {
            self.report.add(&actor.name, &problem, Example::of(actor));
        }
    }

    /// Checks what needs all rows of an actor. It is called once for each actor, and `actor.workflows` is complete.
    pub(super) fn whole_actor(&mut self, actor: &StoredActor) {
        self.report.actors += 1;
        let Some(kind) = self.registry.get(&actor.name) else {
            return self.report.add(&actor.name, &Problem::NoCode, Example::of(actor));
        };
        let rows = actor.workflows.iter().map(|(key, value)| KvEntry {
            key: key.0.to_vec(),
            value: value.0.clone(),
        });
        for why in kind.check_workflows(&rows.collect::<Vec<_>>()) {
            self.report
                .add(&actor.name, &Problem::Parks(why), Example::of(actor));
        }
    }
}

fn of_state(kind: &dyn ActorType, state: &StoredValue) -> Vec<Problem> {
    let Some(cbor) = &state.cbor else {
        return vec![Problem::Damaged];
    };
    if state.version > kind.version() {
        return vec![Problem::TooNew(state.version, kind.version())];
    }
    match guarded(|| kind.decode_checked(state.version, &cbor.0)) {
        Ok((_, None)) => Vec::new(),
        Ok((_, Some(unknown))) => {
            let refuses = unknown.refuses_changes();
            let problem = |path: &String| Problem::UnknownField(path.clone(), refuses);
            unknown.paths().iter().map(problem).collect()
        }
        Err(cause) => vec![Problem::Undecodable(cause)],
    }
}

fn of_schedule(kind: &dyn ActorType, schedule: &StoredSchedule) -> Vec<Problem> {
    let action = &schedule.action;
    if clinch_actor::is_workflow_action(action) || action == clinch_actor::ScheduleEntry::DESTROY {
        // The replay of its run says more, and a destruction needs no action.
        return Vec::new();
    }
    let index = kind.action(action);
    let Some(index) = index.filter(|index| kind.actions()[*index].kind == ActionKind::Exclusive) else {
        return vec![Problem::UnknownAction(action.clone())];
    };
    let unread = match guarded(|| kind.check_arguments(index, &schedule.args.0)) {
        Ok(unread) => unread,
        Err(cause) => return vec![Problem::Misfit(cause)],
    };
    let extra = (unread.extra > 0).then(|| format!("the last {} of its arguments", unread.extra));
    let fields = unread
        .fields
        .iter()
        .map(|field| format!("the field `{field}` of its arguments"));
    let ignored = extra.into_iter().chain(fields);
    ignored
        .map(|what| Problem::IgnoresArguments(action.clone(), what))
        .collect()
}

/// Runs code of the user. Returns the cause of its error or panic.
fn guarded<T>(decode: impl FnOnce() -> Result<T, Error>) -> Result<T, String> {
    match std::panic::catch_unwind(AssertUnwindSafe(decode)) {
        Ok(Ok(decoded)) => Ok(decoded),
        Ok(Err(error)) => Err(error
            .internal_cause()
            .map_or_else(|| error.message().to_owned(), ToString::to_string)),
        Err(_) => Err("decoding panicked".to_owned()),
    }
}
