//! Shows what RivetKit has stored for an actor. It needs no runner, and does not start the actor.
//!
//! Invariant: nothing is written. A tenant's runner wrote these data, so each list and value that is shown has a limit.
//!
//! - `client`: the side of the gateway;
//! - `file`: a copy of the database that a command has, and may change;
//! - `retry`: where a failed workflow continues;
//! - `search`: the state and the workflow, outside of a turn;
//! - `schedules`, `workflow`: RivetKit's records, in the form that the inspector has for Rust actors.

mod client;
pub(crate) mod file;
pub(crate) mod retry;
mod schedules;
mod search;
mod workflow;

use bincode::{Decode, Encode};
use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::database::SqlRequest;
use serde::Serialize;

pub use self::client::StoredActor;
use self::schedules::Schedules;
pub use self::search::READER;
use self::workflow::{History, Run};
use crate::storage::{self, PIECE_BYTES, Snapshot};
use crate::{protocol, sql};

/// The action of a storage actor that answers a [`Question`].
pub(crate) const ACTION: &str = clinch_types::hosted::INSPECT;

/// Items of a list that are shown, and bytes of a value or text in one.
const SHOWN_MAX: usize = 100;
const VALUE_MAX: usize = 512;

/// Nodes of different releases exchange it: add cases only at the end.
#[derive(Encode, Decode)]
pub(crate) enum Question {
    /// The CBOR of a [`SqlRequest`]. → the CBOR of its answer.
    Sql(Vec<u8>),
    /// → the number of commits, and a piece of the state from this byte on.
    State(usize),
    /// → the CBOR of [`Work`].
    Work,
}

/// What an actor has yet to do.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Work {
    schedules: Schedules,
    queue: Option<Queue>,
    workflow_runs: Vec<Run>,
}

#[derive(Default, Serialize)]
struct Queue {
    size: usize,
    truncated: bool,
    messages: Vec<Queued>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Queued {
    id: Option<i64>,
    name: String,
    created_at_ms: Option<i64>,
}

impl Queue {
    fn add_row(&mut self, row: Vec<Value>) {
        (self.size, self.truncated) = (self.size + 1, self.size >= SHOWN_MAX);
        if let ([id, Value::Text(name), created], false) = (&row[..], self.truncated) {
            self.messages.push(Queued {
                id: integer(id),
                name: short(name),
                created_at_ms: integer(created),
            });
        }
    }
}

pub(crate) async fn answer(data: &Snapshot<'_>, question: Question) -> Result<Vec<u8>, Error> {
    match question {
        Question::Sql(request) => storage::answer(&match ciborium::from_reader(&request[..]) {
            Ok(SqlRequest::Query(statement) | SqlRequest::Execute(statement)) => {
                sql::answer(data, statement).await?
            }
            Ok(SqlRequest::Export(step)) => data.export(&step)?,
            Err(error) => {
                return Err(Error::new(
                    "actor",
                    "invalid_request",
                    format!("the request is not valid: {error}"),
                ));
            }
        }),
        Question::State(from) => storage::answer(&(data.head(), state(data, from).await?)),
        Question::Work => {
            let mut cbor = Vec::new();
            ciborium::into_writer(&work(data).await?, &mut cbor).map_err(Error::internal)?;
            storage::answer(&cbor)
        }
    }
}

async fn state(data: &Snapshot<'_>, from: usize) -> Result<Vec<u8>, Error> {
    if data.head() == 0 {
        return data.old_entry()?.map_or(Ok(Vec::new()), |entry| state_in(&entry));
    }
    let piece = format!("SELECT substr(state, {from} + 1, {PIECE_BYTES}) FROM _rivet_actor_state LIMIT 1");
    sql::fold(data, piece, |piece, mut row| {
        *piece = row.remove(0).into_bytes().unwrap_or_default()
    })
    .await
}

/// The state in the entry of RivetKit up to 2.2.1.
fn state_in(entry: &[u8]) -> Result<Vec<u8>, Error> {
    protocol::read_state(&mut protocol::bare::Reader::new(entry)).map_err(unknown_format)
}

async fn work(data: &Snapshot<'_>) -> Result<Work, Error> {
    let (schedules, queue, history) = if data.head() == 0 {
        let schedules = data
            .old_entry()?
            .map(|entry| Schedules::in_entry(&entry))
            .transpose()
            .map_err(unknown_format)?;
        (
            schedules.unwrap_or_default(),
            None,
            History::in_entries(data).await?,
        )
    } else {
        let queue = "SELECT id, name, created_at FROM _rivet_queue ORDER BY id";
        (
            sql::fold(data, schedules::QUERY.into(), Schedules::add_row).await?,
            Some(sql::fold(data, queue.into(), Queue::add_row).await?),
            sql::fold(data, workflow::QUERY.into(), History::add_row).await?,
        )
    };
    Ok(Work {
        schedules,
        queue,
        workflow_runs: Vec::from_iter(history.run()),
    })
}

fn unknown_format(error: protocol::bare::Malformed) -> Error {
    Error::new(
        "sql",
        "storage",
        format!("the stored actor has an unknown format: {error}"),
    )
}

fn integer(value: &Value) -> Option<i64> {
    value.as_integer()?.try_into().ok()
}

fn short(text: &str) -> String {
    text[..text.floor_char_boundary(VALUE_MAX)].to_owned()
}

/// A value of the user, unless it is too large to be shown.
fn small(cbor: &[u8]) -> Option<Value> {
    // The gateway refuses an answer with much deeper values.
    (cbor.len() <= VALUE_MAX).then(|| ciborium::de::from_reader_with_recursion_limit(cbor, 32).ok())?
}
