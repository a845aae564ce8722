//! Lists and changes what RivetKit has stored, in a file with the database of an actor.
//!
//! Invariant: nodes use only `work` and the methods for the workflow, whose statements have a node's limits. The others are for commands.
//! Not here: getting the file from an image or from a stopped actor, and putting it back (`clinch-server`).

use std::path::Path;

use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::database::SqlStatement;
use clinch_actor::stored::{arguments_text, date_text};
use serde_json::Value as Json;

use super::retry::{self, RetryPlan};
use super::workflow::{self, History};
use super::{integer, schedules, short, unknown_format};
use crate::sql;

/// The keys of the workflow's status and error.
const STATUS: [u8; 4] = [0x15, 3, 0x15, 1];
const ERROR: [u8; 4] = [0x15, 3, 0x15, 3];

const PUT: &str = "INSERT OR REPLACE INTO _rivet_wf_kv (key, value) VALUES (?, ?)";
const DELETE: &str = "DELETE FROM _rivet_wf_kv WHERE key = ?";

/// The statement that gives the workflow this status.
fn set_status(status: &[u8]) -> (&'static str, Vec<Value>) {
    let key = [&workflow::PREFIX[..], &STATUS].concat();
    (PUT, vec![key.into(), status.into()])
}

/// See the module. All methods fail if SQLite does, or is missing.
pub struct DatabaseFile<'a>(pub &'a Path);

impl DatabaseFile<'_> {
    fn rows(&self, sql: &str) -> Result<Vec<Vec<Value>>, Error> {
        sql::rows_in_file(self.0, sql, Vec::new())
    }

    /// The status of the workflow, if there is one.
    pub fn workflow_status(&self) -> Result<Option<String>, Error> {
        let mut history = History::default();
        sql::read_guarded(self.0, workflow::QUERY)?
            .into_iter()
            .for_each(|row| history.add_row(row));
        Ok(history.run().map(|run| run.summary().status))
    }

    fn unfinished(&self) -> Result<Option<String>, Error> {
        Ok(self
            .workflow_status()?
            .filter(|status| matches!(&**status, "running" | "undoing")))
    }

    /// The unfinished workflow, the schedules and the queue messages, for people.
    pub fn work(&self) -> Result<Vec<String>, Error> {
        let text = |value: &Value| short(value.as_text().unwrap_or_default());
        let arguments = |value: &Value| arguments_text(value.as_bytes().map_or(&[0x80], Vec::as_slice));
        let mut work = Vec::from_iter(self.unfinished()?.map(|status| format!("workflow run, {status}")));
        for row in sql::read_guarded(self.0, schedules::QUERY)? {
            let due = integer(&row[1])
                .and_then(|ms| date_text(ms as f64 / 1000.0))
                .unwrap_or_default();
            let repeats = if row[4].is_null() && row[6].is_null() {
                ""
            } else {
                ", repeats"
            };
            work.push(format!(
                "schedule {} {}, due {due}{repeats}",
                text(&row[2]),
                arguments(&row[3])
            ));
        }
        for row in sql::read_guarded(self.0, "SELECT name, body FROM _rivet_queue ORDER BY id")? {
            work.push(format!(
                "message in queue {}: {}",
                text(&row[0]),
                arguments(&row[1])
            ));
        }
        Ok(work)
    }

    /// Ends all of these.
    pub fn drop_work(&self) -> Result<(), Error> {
        self.rows("DELETE FROM _rivet_schedule_events")?;
        self.rows("DELETE FROM _rivet_queue")?;
        self.cancel_workflow().map(drop)
    }

    /// Ends the workflow without a rollback, as RivetKit's own cancellation does. Returns whether it was unfinished.
    pub fn cancel_workflow(&self) -> Result<bool, Error> {
        let is_unfinished = self.unfinished()?.is_some();
        if is_unfinished {
            sql::write_guarded(self.0, vec![set_status(b"cancelled")])?;
        }
        Ok(is_unfinished)
    }

    /// As [`DatabaseFile::cancel_workflow`], but a failed workflow becomes a cancelled one, too. Returns whether anything has changed.
    pub fn discard_workflow(&self) -> Result<bool, Error> {
        if self.workflow_status()?.as_deref() != Some("failed") {
            return self.cancel_workflow();
        }
        // A cancelled run continues only if it has no error, so one that can continue loses it first.
        if self.retry_plan()?.is_some_and(|plan| plan.refusal.is_none()) {
            self.retry_workflow()?;
        }
        sql::write_guarded(self.0, vec![set_status(b"cancelled")]).map(|()| true)
    }

    /// What [`DatabaseFile::retry_workflow`] would do. `None` unless the workflow has failed or was cancelled.
    pub fn retry_plan(&self) -> Result<Option<RetryPlan>, Error> {
        let rows = sql::read_guarded(self.0, workflow::QUERY)?;
        let records = Vec::from_iter(
            rows.into_iter()
                .filter_map(|row| match <[Value; 2]>::try_from(row) {
                    Ok([Value::Bytes(key), Value::Bytes(value)]) => Some((key, value)),
                    _ => None,
                }),
        );
        retry::plan(&records).map_err(unknown_format)
    }

    /// Lets a failed or cancelled workflow go on, with new attempts for the step that has ended it. Returns whether it had ended so.
    pub fn retry_workflow(&self) -> Result<bool, Error> {
        let Some(plan) = self.retry_plan()? else {
            return Ok(false);
        };
        if let Some(why) = plan.refusal {
            return Err(Error::new(
                "workflow",
                "cannot_resume",
                format!("the run cannot continue: {why}"),
            ));
        }
        let writes = plan.writes.into_iter();
        let mut statements = Vec::from_iter(writes.map(|(key, value)| (PUT, vec![key.into(), value.into()])));
        let error = [&workflow::PREFIX[..], &ERROR].concat();
        statements.extend([set_status(b"sleeping"), (DELETE, vec![error.into()])]);
        sql::write_guarded(self.0, statements)?;
        Ok(true)
    }

    /// Runs the statements of an operator. Both values are the JSON of the inspector's route.
    pub fn execute(&self, statement: Json) -> Result<Json, Error> {
        let statement: SqlStatement = serde_json::from_value(statement).map_err(Error::internal)?;
        clinch_actor::decode("the rows", &sql::answer_in_file(self.0, &statement)?)
    }

    /// Replaces the state. Unless it is forced, the old one must have only values that JSON can carry.
    pub fn replace_state(&self, state: &Json, is_forced: bool) -> Result<(), Error> {
        let old = self.rows("SELECT state FROM _rivet_actor_state")?.concat();
        let old = old
            .first()
            .and_then(Value::as_bytes)
            .ok_or_else(|| Error::new("validation", "invalid_input", "the actor has no stored state"))?;
        if !is_forced && !ciborium::from_reader(&old[..]).is_ok_and(|old| is_plain(&old)) {
            return Err(Error::new(
                "validation",
                "invalid_input",
                "the state has a Map, a Date or the like, which JSON cannot carry: --force accepts the loss",
            ));
        }
        let new = clinch_actor::encode(&for_javascript(state))?;
        sql::rows_in_file(
            self.0,
            "UPDATE _rivet_actor_state SET state = ?",
            vec![new.into()],
        )
        .map(drop)
    }
}

fn is_plain(value: &Value) -> bool {
    match value {
        Value::Array(items) => {
            !matches!(&items[..], [Value::Text(mark), _] if mark.starts_with('$'))
                && items.iter().all(is_plain)
        }
        Value::Map(fields) => fields.iter().all(|(_, field)| is_plain(field)),
        Value::Float(number) => number.is_finite(),
        other => !other.is_tag() && !other.is_bytes(),
    }
}

/// RivetKit would read an integer of 64 bits as a `BigInt`.
fn for_javascript(value: &Json) -> Json {
    match value {
        Json::Number(number) if number.as_i64().is_none_or(|whole| i32::try_from(whole).is_err()) => {
            number.as_f64().into()
        }
        Json::Array(items) => items.iter().map(for_javascript).collect(),
        Json::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name.clone(), for_javascript(field)))
            .collect(),
        other => other.clone(),
    }
}
