//! Finds where an ended run of RivetKit's workflow engine continues, and which records must change for that.
//!
//! Invariant: only the failure that has ended the run gets new attempts. One that the code has handled stays a failure, and a run of
//! which something was undone does not continue.
//! Not here: reading and writing the records (`file`).

use std::collections::BTreeMap;

use super::short;
use super::workflow::PREFIX;
use crate::protocol::bare::{Read, Reader};

/// The kinds of operations that can fail.
const STEP: u8 = 0;
const JOIN: u8 = 5;
const RACE: u8 = 6;
/// The status of a step without further attempts, and that of a failed branch.
const EXHAUSTED: u8 = 4;
const FAILED: u8 = 3;
/// Most joins and races around a failed step.
const DEPTH_MAX: usize = 64;

/// The key and the value of a record.
pub(super) type Record = (Vec<u8>, Vec<u8>);

/// What a retry of a failed or cancelled run does.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RetryPlan {
    /// The steps and branches that get new attempts.
    pub failed: Vec<String>,
    /// Why the run cannot continue.
    pub refusal: Option<String>,
    pub(super) writes: Vec<Record>,
}

/// A step, loop, join or the like.
struct Operation<'a> {
    record: &'a Record,
    id: &'a str,
    /// Names, and the rounds of loops.
    path: Vec<String>,
    kind: u8,
    /// The name, the error and the offset of the status of each failed branch.
    failed_branches: Vec<(&'a str, &'a str, usize)>,
}

/// What RivetKit keeps of the attempts of a step or loop.
struct Attempts<'a> {
    record: &'a Record,
    status: u8,
    error: &'a str,
    last_ms: u64,
    began_ms: u64,
    is_undone: bool,
    /// What follows the time of the last attempt.
    rest: &'a [u8],
}

#[derive(Default)]
struct Run<'a> {
    names: Vec<String>,
    operations: Vec<Operation<'a>>,
    attempts: BTreeMap<&'a [u8], Attempts<'a>>,
    status: &'a [u8],
    /// As JavaScript prints it: `NAME: MESSAGE`.
    error: Option<String>,
}

/// `None` unless the run has failed or was cancelled. The records are in the order of their keys.
pub(super) fn plan(records: &[Record]) -> Read<Option<RetryPlan>> {
    let mut run = Run::default();
    for record in records {
        run.add(record)?;
    }
    let is_cancelled = run.status == b"cancelled";
    if !is_cancelled && run.status != b"failed" {
        return Ok(None);
    }
    let mut plan = RetryPlan::default();
    let undone = run
        .operations
        .iter()
        .find(|one| run.attempts_of(one).is_some_and(|attempts| attempts.is_undone));
    let outcome = match (undone, &run.error) {
        (Some(step), _) => Err(format!("the rollback of {} has run", shown(&step.path))),
        (None, Some(_)) if is_cancelled => {
            Err("it was cancelled during its rollback, or discarded when it could not continue".to_owned())
        }
        (None, Some(error)) => run.revive(&[], error, &mut plan),
        (None, None) => Ok(()),
    };
    if let Err(refusal) = outcome {
        plan = RetryPlan {
            refusal: Some(refusal),
            ..RetryPlan::default()
        };
    }
    Ok(Some(plan))
}

fn shown(path: &[String]) -> String {
    short(&path.join("/"))
}

/// An error without its name. A timeout ends the run under another name than it has in its step.
fn message_of(error: &str) -> &str {
    error.split_once(": ").map_or(error, |(_, message)| message)
}

impl<'a> Run<'a> {
    fn add(&mut self, record: &'a Record) -> Read<()> {
        #[derive(serde::Deserialize)]
        struct Failure {
            name: String,
            message: String,
        }

        let (key, value) = record;
        match key.strip_prefix(&PREFIX).unwrap_or(key) {
            [0x15, 1, ..] => self.names.push(String::from_utf8_lossy(value).into_owned()),
            [0x15, 2, ..] => {
                let operation = Operation::read(record, &self.names)?;
                self.operations.push(operation);
            }
            [0x15, 3, 0x15, 1] => self.status = value,
            [0x15, 3, 0x15, 3] => {
                let failure = ciborium::from_reader::<Failure, _>(&value[..]).ok();
                self.error = failure.map(|Failure { name, message }| format!("{name}: {message}"));
            }
            [0x15, 4, 2, id @ .., 0] => {
                self.attempts.insert(id, Attempts::read(record)?);
            }
            _ => {}
        }
        Ok(())
    }

    fn attempts_of(&self, operation: &Operation<'_>) -> Option<&Attempts<'a>> {
        self.attempts.get(operation.id.as_bytes())
    }

    /// Whether this operation throws this error.
    fn throws(&self, operation: &Operation<'_>, error: &str) -> bool {
        let branches = &operation.failed_branches;
        match operation.kind {
            STEP => self.attempts_of(operation).is_some_and(|attempts| {
                let name = operation.path.last().map_or("", String::as_str);
                let exhausted = format!("Step \"{name}\" exhausted retries: {}", attempts.error);
                attempts.status == EXHAUSTED
                    && [exhausted.as_str(), message_of(attempts.error)].contains(&message_of(error))
            }),
            JOIN => !branches.is_empty() && error.starts_with("JoinError: "),
            RACE => !branches.is_empty() && error.starts_with("RaceError: "),
            _ => false,
        }
    }

    /// When the last attempt in this operation began.
    fn last_ms(&self, outer: &Operation<'_>) -> u64 {
        let inside = self
            .operations
            .iter()
            .filter(|one| one.path.starts_with(&outer.path));
        inside
            .filter_map(|one| self.attempts_of(one))
            .map(|attempts| attempts.last_ms)
            .max()
            .unwrap_or(0)
    }

    /// Gives new attempts to what has ended the run or a branch with this error. An error of the code itself needs none.
    fn revive(&self, scope: &[String], error: &str, plan: &mut RetryPlan) -> Result<(), String> {
        if scope.len() > 2 * DEPTH_MAX {
            return Err("its operations are nested too deeply".to_owned());
        }
        let inside = Vec::from_iter(
            self.operations
                .iter()
                .filter(|one| one.path.len() > scope.len() && one.path.starts_with(scope)),
        );
        // An error in a branch leaves it only as that of its join or race.
        let is_in_branch = |one: &Operation<'_>| {
            inside.iter().any(|fork| {
                matches!(fork.kind, JOIN | RACE)
                    && one.path.len() > fork.path.len()
                    && one.path.starts_with(&fork.path)
            })
        };
        // Within one millisecond, the order of the records is that of the code.
        let last = inside
            .iter()
            .enumerate()
            .filter(|(_, one)| self.throws(one, error) && !is_in_branch(one))
            .map(|(place, one)| (self.last_ms(one), place))
            .max();
        let Some(last) = last else {
            if !scope.is_empty() {
                plan.failed.push(shown(scope));
            }
            return Ok(());
        };
        let cause = inside[last.1];
        let later = inside.iter().enumerate().find(|(place, one)| {
            !one.path.starts_with(&cause.path)
                && self
                    .attempts_of(one)
                    .is_some_and(|attempts| (attempts.began_ms, *place) > last)
        });
        if let Some((_, later)) = later {
            return Err(format!(
                "{} has run after the failure of {}",
                shown(&later.path),
                shown(&cause.path)
            ));
        }
        if let Some(attempts) = self.attempts_of(cause).filter(|_| cause.kind == STEP) {
            // The status, the error, the number of attempts and the time of the last one become zeros.
            let (key, value) = attempts.record;
            plan.writes
                .push((key.clone(), [&value[..2], &[0; 14][..], attempts.rest].concat()));
            plan.failed.push(shown(&cause.path));
            return Ok(());
        }
        let (key, mut value) = cause.record.clone();
        for &(branch, thrown, status) in &cause.failed_branches {
            // It is pending again.
            value[status] = 0;
            let mut path = cause.path.clone();
            path.push(branch.to_owned());
            self.revive(&path, thrown, plan)?;
        }
        plan.writes.push((key, value));
        Ok(())
    }
}

impl<'a> Operation<'a> {
    fn read(record: &'a Record, names: &[String]) -> Read<Self> {
        let r = &mut Reader::new(&record.1);
        let (_version, id) = (r.u16()?, r.str()?);
        let path = r.list(|r| {
            Ok(match (r.bool()?, r.u32()?) {
                (true, _) => format!("~{}", r.u32()?),
                (false, name) => names.get(name as usize).cloned().unwrap_or_default(),
            })
        })?;
        let (kind, mut failed_branches) = (r.u8()?, Vec::new());
        // A race with a winner throws nothing.
        if kind == JOIN || (kind == RACE && r.optional(Reader::str)?.is_none()) {
            r.list(|r| {
                let (name, offset) = (r.str()?, r.offset());
                let (status, _result) = (r.u8()?, r.optional(Reader::slice)?);
                let error = r.optional(Reader::str)?.unwrap_or_default();
                if status == FAILED {
                    failed_branches.push((name, error, offset));
                }
                Ok(())
            })?;
        }
        Ok(Self {
            record,
            id,
            path,
            kind,
            failed_branches,
        })
    }
}

impl<'a> Attempts<'a> {
    fn read(record: &'a Record) -> Read<Self> {
        let r = &mut Reader::new(&record.1);
        let (_version, status) = (r.u16()?, r.u8()?);
        let error = r.optional(Reader::str)?.unwrap_or_default();
        let (_count, last_ms) = (r.u32()?, r.u64()?);
        let rest = &record.1[r.offset()..];
        let (began_ms, _ended_ms) = (r.u64()?, r.optional(Reader::u64)?);
        // A rollback that has failed may have had effects, too.
        let is_undone = r.optional(Reader::u64)?.is_some() || r.optional(Reader::str)?.is_some();
        Ok(Self {
            record,
            status,
            error,
            last_ms,
            began_ms,
            is_undone,
            rest,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAMES: [&str; 5] = ["first", "second", "ship", "both", "left"];
    const DOWN: &str = "Step \"ship\" exhausted retries: Error: down";

    fn text(text: &str) -> Vec<u8> {
        [&[text.len() as u8][..], text.as_bytes()].concat()
    }

    /// The id is the last name of its path.
    fn operation(path: &[u8], data: &[u8]) -> Record {
        let mut value = [
            &[1, 0][..],
            &text(NAMES[usize::from(path[path.len() - 1])]),
            &[path.len() as u8],
        ]
        .concat();
        value.extend(path.iter().flat_map(|name| [0, *name, 0, 0, 0]));
        value.extend(data);
        ([&[6, 1, 0x15, 2][..], path].concat(), value)
    }

    /// A step that began at this time, and has failed or not.
    fn step(path: &[u8], ms: u64, has_failed: bool, is_undone: bool) -> Vec<Record> {
        let id = NAMES[usize::from(path[path.len() - 1])];
        let mut value = match has_failed {
            true => [&[1, 0, EXHAUSTED, 1][..], &text("Error: down")].concat(),
            false => vec![1, 0, 2, 0],
        };
        value.extend([1, 0, 0, 0]);
        value.extend([ms.to_le_bytes(), ms.to_le_bytes()].concat());
        value.extend([0, u8::from(is_undone)]);
        if is_undone {
            value.extend(ms.to_le_bytes());
        }
        value.push(0);
        let key = [&[6, 1, 0x15, 4, 2][..], id.as_bytes(), &[0]].concat();
        vec![operation(path, &[STEP, 0, 0]), (key, value)]
    }

    fn plan_of(status: &str, (name, message): (&str, &str), parts: &[Vec<Record>]) -> RetryPlan {
        let mut records = Vec::from_iter(NAMES.map(|name| (vec![6, 1, 0x15, 1], name.as_bytes().to_vec())));
        records.extend(parts.concat());
        records.push((vec![6, 1, 0x15, 3, 0x15, 1], status.as_bytes().to_vec()));
        if !name.is_empty() {
            let mut error = Vec::new();
            ciborium::into_writer(
                &serde_json::json!({ "name": name, "message": message }),
                &mut error,
            )
            .unwrap();
            records.push((vec![6, 1, 0x15, 3, 0x15, 3], error));
        }
        plan(&records).unwrap().unwrap()
    }

    #[test]
    fn retry_revives_only_the_step_that_has_ended_the_run() {
        let steps = [
            step(&[0], 1, true, false),
            step(&[1], 2, false, false),
            step(&[2], 3, true, false),
        ];
        let plan = plan_of("failed", ("StepExhaustedError", DOWN), &steps);
        assert_eq!(plan.failed, ["ship"]);
        assert_eq!(plan.writes.len(), 1);
        let attempts = Attempts::read(&plan.writes[0]).unwrap();
        assert_eq!((attempts.status, attempts.last_ms, attempts.began_ms), (0, 0, 3));
        assert_eq!(
            plan_of("failed", ("TypeError", "a bug"), &steps),
            RetryPlan::default()
        );
        assert_eq!(plan_of("cancelled", ("", ""), &steps), RetryPlan::default());
    }

    #[test]
    fn retry_refuses_a_run_of_which_something_was_undone() {
        let error = ("StepExhaustedError", DOWN);
        let rolled_back = [step(&[0], 1, false, true), step(&[2], 2, true, false)];
        let undone_by_hand = [step(&[1], 3, false, false), step(&[2], 2, true, false)];
        for (status, steps, why) in [
            ("failed", &rolled_back, "the rollback of first has run"),
            (
                "failed",
                &undone_by_hand,
                "second has run after the failure of ship",
            ),
            (
                "cancelled",
                &undone_by_hand,
                "it was cancelled during its rollback, or discarded when it could not continue",
            ),
        ] {
            assert_eq!(plan_of(status, error, steps).refusal.as_deref(), Some(why));
        }
    }

    #[test]
    fn retry_reopens_the_failed_branch_of_a_join() {
        let join = |status: u8| {
            let thrown = text(&format!("StepExhaustedError: {DOWN}"));
            operation(
                &[3],
                &[&[JOIN, 1][..], &text("left"), &[status, 0, 1], &thrown].concat(),
            )
        };
        let parts = [
            step(&[0], 1, true, false),
            vec![join(FAILED)],
            step(&[3, 4, 2], 2, true, false),
        ];
        let plan = plan_of("failed", ("JoinError", "Join failed: left"), &parts);
        assert_eq!(plan.failed, ["both/left/ship"]);
        assert_eq!(plan.writes[1..], [join(0)]);
    }
}
