//! Runs with an id. Such a run is stored like a workflow of its own, under the name `workflow#id`.
//!
//! Invariant: above the limits here, each new id deletes the run that has ended first, so ended runs do not pile up.

use std::sync::Arc;

use super::{Workflow, records};
use crate::{Error, Turn};

const SEPARATOR: char = '#';
/// Bytes of an id. It is a part of the key of each record.
const ID_MAX: usize = 64;
/// Ended runs of one workflow that an actor keeps.
const ENDED_MAX: usize = 1000;
/// Bytes of their results.
const RESULTS_MAX: usize = 8 << 20;

pub(super) fn name_of(workflow: &str, id: &str) -> String {
    format!("{workflow}{SEPARATOR}{id}")
}

fn id_in<'a>(run: &'a str, workflow: &str) -> Option<&'a str> {
    run.strip_prefix(workflow)?.strip_prefix(SEPARATOR)
}

impl Workflow {
    /// The workflow for the run with this name.
    pub(super) fn find(all: &[Self], run: &str) -> Option<Self> {
        let fitting = all
            .iter()
            .filter(|workflow| workflow.name == run || id_in(run, workflow.name).is_some());
        let found = fitting.max_by_key(|workflow| workflow.name.len())?;
        Some(Self {
            run: run.into(),
            ..found.clone()
        })
    }

    pub(super) fn id(&self) -> Option<&str> {
        id_in(&self.run, self.name)
    }
}

/// Checks the id of a run that is not stored yet. Returns the name of the run that must be deleted for it.
pub(super) fn admit(turn: &Arc<Turn>, workflow: &Workflow) -> Result<Option<String>, Error> {
    let Some(id) = workflow.id() else { return Ok(None) };
    let len = id.len();
    if len == 0 || len > ID_MAX || id.contains(char::is_control) {
        return Err(Error::invalid_request(format!(
            "the id of a run has 1 to {ID_MAX} bytes and no control characters, but this one has {len} bytes: {:?}",
            records::shortened(id.to_owned())
        )));
    }
    let rows = records::rows_at(turn, &records::head_key(&name_of(workflow.name, "")))?;
    let is_large = rows.iter().map(|row| row.value.len()).sum::<usize>() > RESULTS_MAX;
    if rows.len() < ENDED_MAX && !is_large {
        return Ok(None);
    }
    let ended: Vec<_> = records::heads(&rows)
        .filter_map(|(name, head)| Some((head.ok()?.ended?, name)))
        .collect();
    let is_full = is_large || ended.len() >= ENDED_MAX;
    Ok(ended.into_iter().min().filter(|_| is_full).map(|(_, name)| name))
}
