//! The statements of operators, and their answers.

use ciborium::Value;
use clinch_sql::{EachRow, Ran, check_result};
use clinch_types::{group, limits};
use serde::Serialize;

use crate::database::{SqlStatement, distinct, named};
use crate::{Error, encode};

/// The answer to an operator.
#[derive(Serialize)]
struct Answer {
    columns: Vec<String>,
    /// Each is a map by the names of the columns.
    rows: Vec<Value>,
    changes: u64,
}

/// JSON has no infinity, and null would read as `NULL`. A search shows the same text.
fn shown(value: Value) -> Value {
    match value {
        Value::Float(number) if !number.is_finite() => Value::Text(number.to_string()),
        other => other,
    }
}

impl SqlStatement {
    /// The answer as CBOR. `run` gets the parameters, and runs the statements.
    ///
    /// # Errors
    /// Those of `run`, and when the rows do not fit a reply.
    pub fn answer(
        &self,
        run: impl FnOnce(&Value, EachRow<'_>) -> Result<Ran, Error>,
    ) -> Result<Vec<u8>, Error> {
        let parameters = match (&self.args, &self.properties) {
            (Some(_), Some(_)) => {
                return Err(Error::invalid_request("give either args or properties, not both"));
            }
            (Some(given), None) | (None, Some(given)) => &given.0,
            (None, None) => &Value::Null,
        };
        let (mut rows, mut total) = (Vec::new(), 0);
        let mut each = |columns: &[String], values: Vec<Value>, bytes: usize| {
            total += bytes + columns.iter().map(|name| name.len() + 4).sum::<usize>();
            rows.push(values);
            check_result(total, limits::REPLY_MAX)
        };
        let ran = run(parameters, &mut each).map_err(|error| match error.is(group::ACTOR, "read_only") {
            true => Error::new(
                group::ACTOR,
                "read_only",
                "the statement writes, and only reads were allowed",
            ),
            false => error,
        })?;
        let columns = distinct(ran.columns);
        let last = rows.drain(rows.len() - ran.rows..);
        let rows = last
            .map(|values| named(&columns, values.into_iter().map(shown)))
            .collect();
        encode(&Answer {
            columns,
            rows,
            changes: ran.changed,
        })
    }
}
