//! The notes about stuck turns and failing actors. Each names one actor, with the next step.
//!
//! Not here: their order, which puts causes before consequences (`clinch_actor::trouble::Report`).

use std::collections::BTreeMap;

use clinch_actor::trouble::{Failing, Kind, Needs, StuckTurn};
use clinch_types::text::visible;

use super::notes::{Note, counted};
use crate::api::model::ClusterStatus;

/// Notes about stuck turns, and notes about failures.
const NOTES_MAX: usize = 4;

/// The notes about the code of actors.
pub fn of_actors(cluster: &ClusterStatus) -> Vec<Note> {
    let report = &cluster.troubles;
    let cannot_wake = |failing: &Failing| {
        let mut named = cluster.cannot_wake.actors.iter();
        failing.kind == Kind::Start.name() && named.any(|actor| actor.id == failing.actor.id)
    };
    let is_failure = |failing: &&Failing| !cannot_wake(failing) && of_missing_code(failing).is_none();
    let mut failing = report.failing.iter().filter(is_failure);
    let mut notes = Vec::from_iter(report.stuck.iter().take(NOTES_MAX).map(of_stuck));
    let more = (report.stuck_count as usize).saturating_sub(notes.len());
    notes.extend(failing.by_ref().take(NOTES_MAX).map(of_failing));
    // Each node reports them.
    let missing = report.failing.iter();
    let missing =
        missing.filter_map(|found| Some(((&found.kind, &found.actor.name), of_missing_code(found)?)));
    notes.extend(BTreeMap::from_iter(missing).into_values().take(NOTES_MAX));
    let rest = match (more, failing.next()) {
        (0, None) => return notes,
        (0, Some(_)) => "further actors have failed".to_owned(),
        (more, None) => format!("{} stuck", counted(more, "further turn")),
        (more, Some(_)) => format!(
            "{} stuck, and further actors have failed",
            counted(more, "further turn")
        ),
    };
    notes.push(Note::new(rest, "`clinch status --json` names more of them, in `troubles`").notice());
    notes
}

fn of_missing_code(found: &Failing) -> Option<Note> {
    let Failing { actor, action, .. } = found;
    let (text, advice) = match found.kind.as_str() {
        kind if kind == Needs::Actor.name() => (
            format!(
                "stored actors have the type {:?}, which node {} lacks, such as {actor}",
                actor.name, found.node
            ),
            "if it was renamed, its callers get new, empty actors. Give it its old name with `#[clinch::actor(name = \"..\")]`, or destroy \
             these actors",
        ),
        kind if kind == Needs::Send.name() => (
            format!(
                "sends of `{action}` wait, because the type of their target ({}) is not registered",
                actor.name
            ),
            "register it with `Registry::actor`, or start its runner. `clinch sends ls` lists them",
        ),
        _ => return None,
    };
    let note = Note::new(visible(&text).into_owned(), advice);
    // The target of such a send does not exist.
    Some(match found.kind == Needs::Actor.name() {
        true => note.about(actor.clone(), "", ""),
        false => note,
    })
}

fn of_stuck(turn: &StuckTurn) -> Note {
    let advice = match turn.waits_for.is_empty() {
        true => "check what that code awaits, such as a service outside the cluster",
        false => "follow that call with `clinch actors inspect`",
    };
    let found = format!("actor {} is stuck: {}", turn.actor, turn.text());
    Note::new(visible(&found).into_owned(), advice).about(turn.actor.clone(), "", "")
}

fn of_failing(failing: &Failing) -> Note {
    let log = format!("the log of node {} has the cause", failing.node);
    let advice = match failing.kind.as_str() {
        _ if !failing.called.is_empty() => "look at the called actor first".to_owned(),
        kind if kind == Kind::Workflow.name() || kind == Kind::Parked.name() => {
            format!("{log}. `clinch workflows ls --status failed,parked` lists such runs")
        }
        _ => log,
    };
    let found = format!("actor {}: {}", failing.actor, failing.text());
    let note = Note::new(visible(&found).into_owned(), advice);
    note.about(failing.actor.clone(), &failing.kind, &failing.action)
}
