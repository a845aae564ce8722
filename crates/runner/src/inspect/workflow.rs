//! The history of an actor's workflow, from the records of RivetKit's workflow engine.
//!
//! A key is a tuple in the encoding of FoundationDB, so names come first, then operations, the run, and the attempts of each step.

use std::collections::VecDeque;

use ciborium::Value;
use clinch_actor::Error;
use clinch_actor::stored::StoredKv;
use clinch_types::find;
use serde::Serialize;

use super::{SHOWN_MAX, VALUE_MAX, short, small};
use crate::protocol::bare::{Read, Reader};
use crate::run_error::RunError;
use crate::storage::Snapshot;

pub(super) const QUERY: &str = "SELECT key, value FROM _rivet_wf_kv ORDER BY key";

/// The range of the keys.
pub(super) const PREFIX: [u8; 2] = [6, 1];
const END: [u8; 2] = [6, 2];
/// In a tuple: a number of one byte follows.
const BYTE: u8 = 0x15;
/// Most names that are read.
const NAMES_MAX: usize = 20_000;
/// KV entries that are read at once.
const SCAN_ENTRIES: usize = 64;
const KINDS: [&str; 9] = [
    "step",
    "loop",
    "sleep",
    "message",
    "rollback checkpoint",
    "join",
    "race",
    "removed",
    "version check",
];

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Run {
    name: &'static str,
    status: &'static str,
    error: Option<String>,
    began_ms: Option<u64>,
    ended_ms: Option<u64>,
    /// Operations that are not among `entries`.
    omitted: usize,
    entries: Vec<Operation>,
}

impl Run {
    pub(super) fn summary(self) -> find::Run {
        find::Run {
            workflow: self.name.to_owned(),
            status: self.status.to_owned(),
            error: self.error,
            began_ms: self.began_ms,
            ended_ms: self.ended_ms,
        }
    }
}

/// RivetKit records times only for steps and loops.
#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct Operation {
    name: String,
    kind: &'static str,
    status: &'static str,
    attempts: u32,
    rounds: Option<u32>,
    winner: Option<String>,
    until_ms: Option<u64>,
    value: Option<Value>,
    error: Option<String>,
    began_ms: Option<u64>,
    ended_ms: Option<u64>,
}

/// A run while its records are read.
#[derive(Default)]
pub(super) struct History {
    run: Run,
    names: Vec<String>,
    /// The id and the operation, for the latest ones in the order of the code.
    operations: VecDeque<(String, Operation)>,
}

impl History {
    /// That in the KV entries of RivetKit up to 2.2.1.
    pub(super) async fn in_entries(data: &Snapshot<'_>) -> Result<Self, Error> {
        let (mut history, mut from) = (Self::default(), PREFIX.to_vec());
        loop {
            let entries = data.c.kv().list_range(&from, END, SCAN_ENTRIES, false)?;
            let Some(last) = entries.last() else {
                return Ok(history);
            };
            from = [&last.key[..], &[0]].concat();
            entries
                .iter()
                .for_each(|entry| history.add(&entry.key, &entry.value));
            tokio::task::yield_now().await;
        }
    }

    /// As [`History::in_entries`], outside of a turn.
    pub(super) fn in_stored(kv: &dyn StoredKv) -> Result<Self, Error> {
        let mut history = Self::default();
        kv.scan(&PREFIX, &mut |entries| {
            entries
                .iter()
                .for_each(|entry| history.add(&entry.key, &entry.value));
            Ok(())
        })?;
        Ok(history)
    }

    /// Adds a row of [`QUERY`].
    pub(super) fn add_row(&mut self, row: Vec<Value>) {
        if let [Value::Bytes(key), Value::Bytes(value)] = &row[..] {
            self.add(key, value);
        }
    }

    fn add(&mut self, key: &[u8], value: &[u8]) {
        let r = &mut Reader::new(value);
        match key.strip_prefix(&PREFIX).unwrap_or(key) {
            [BYTE, 1, ..] if self.names.len() < NAMES_MAX => {
                self.names.push(short(&String::from_utf8_lossy(value)))
            }
            [BYTE, 2, ..] => {
                let unreadable = |error| Operation {
                    status: "unknown",
                    error: Some(format!("its record cannot be read: {error}")),
                    ..Operation::default()
                };
                self.operations.push_back(
                    self.operation(r)
                        .unwrap_or_else(|error| (String::new(), unreadable(error))),
                );
                if self.operations.len() > SHOWN_MAX {
                    self.operations.pop_front();
                    self.run.omitted += 1;
                }
            }
            [BYTE, 3, BYTE, 1] => {
                self.run.status = match value {
                    b"completed" => "done",
                    b"failed" => "failed",
                    b"cancelled" => "cancelled",
                    b"rolling_back" => "undoing",
                    _ => "running",
                }
            }
            [BYTE, 3, BYTE, 3] => self.run.error = RunError::read(value).map(|error| short(&error.text())),
            [BYTE, 4, 2, id @ .., 0] => {
                if let Some((_, step)) = self
                    .operations
                    .iter_mut()
                    .find(|(known, _)| known.as_bytes() == id)
                    && step.read_attempts(r).is_err()
                {
                    step.status = "unknown";
                }
            }
            _ => {}
        }
    }

    fn operation(&self, r: &mut Reader<'_>) -> Read<(String, Operation)> {
        let (_version, id) = (r.u16()?, short(r.str()?));
        let mut path = String::new();
        r.list(|r| {
            let part = match (r.bool()?, r.u32()?) {
                (true, _) => format!("[{}]", r.u32()?),
                (false, name) => format!("/{}", self.names.get(name as usize).map_or("?", String::as_str)),
            };
            if path.len() < VALUE_MAX {
                path += &part;
            }
            Ok(())
        })?;
        let mut operation = Operation {
            name: short(path.strip_prefix('/').unwrap_or(&path)),
            kind: KINDS.get(usize::from(r.u8()?)).unwrap_or(&"unknown"),
            status: "done",
            ..Operation::default()
        };
        operation.read_outcome(r)?;
        Ok((id, operation))
    }

    /// `None` if the actor has no workflow.
    pub(super) fn run(self) -> Option<Run> {
        let mut run = self.run;
        run.entries
            .extend(self.operations.into_iter().map(|(_, operation)| operation));
        match run.status {
            "" if run.entries.is_empty() => return None,
            "" => run.status = "running",
            "running" | "undoing" => {}
            _ => {
                run.ended_ms = run
                    .entries
                    .iter()
                    .filter_map(|entry| entry.ended_ms.or(entry.began_ms))
                    .max();
                for entry in run
                    .entries
                    .iter_mut()
                    .filter(|entry| matches!(entry.status, "running" | "waiting"))
                {
                    entry.status = if run.status == "done" { "done" } else { "cancelled" };
                }
            }
        }
        run.began_ms = run.entries.iter().filter_map(|entry| entry.began_ms).min();
        Some(Run { name: "run", ..run })
    }
}

impl Operation {
    fn read_outcome(&mut self, r: &mut Reader<'_>) -> Read<()> {
        match self.kind {
            "step" => self.value = r.optional(Reader::slice)?.and_then(small),
            "loop" => {
                (self.value, self.rounds) = (small(r.slice()?), Some(r.u32()?));
                if !r.bool()? {
                    self.status = "running";
                }
            }
            "sleep" => {
                self.until_ms = Some(r.u64()?);
                if r.u8()? == 0 {
                    self.status = "waiting";
                }
            }
            "message" => {
                // RivetKit wraps the body.
                let (_queue, fields) = (
                    r.str()?,
                    small(r.slice()?).and_then(|message| message.into_map().ok()),
                );
                self.value = fields
                    .into_iter()
                    .flatten()
                    .find(|(name, _)| name.as_text() == Some("body"))
                    .map(|(_, body)| body);
            }
            "race" => {
                self.winner = r.optional(Reader::str)?.map(short);
                if self.winner.is_none() {
                    self.status = "running";
                }
            }
            "join" => {
                let branches = r.list(|r| {
                    Ok((
                        r.str()?,
                        r.u8()?,
                        r.optional(Reader::slice)?,
                        r.optional(Reader::str)?,
                    ))
                })?;
                self.error = branches.iter().find_map(|(.., error)| error.map(short));
                if branches.iter().any(|(_, status, ..)| *status < 2) {
                    self.status = "running";
                } else if self.error.is_some() {
                    self.status = "failed";
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn read_attempts(&mut self, r: &mut Reader<'_>) -> Read<()> {
        let (_version, status) = (r.u16()?, r.u8()?);
        if self.kind == "step" {
            self.status = match status {
                0 | 1 => "running",
                2 => "done",
                3 => "waiting",
                _ => "failed",
            };
        }
        (self.error, self.attempts) = (r.optional(Reader::str)?.map(short), r.u32()?);
        let last_attempt = r.u64()?;
        self.began_ms = Some(r.u64()?);
        self.ended_ms = r
            .optional(Reader::u64)?
            .or((self.status == "failed").then_some(last_attempt));
        Ok(())
    }
}
