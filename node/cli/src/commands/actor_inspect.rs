//! `clinch actors inspect`: what the inspector shows of one actor, in a terminal.

use clinch_types::WallMs;
use clinch_types::text::visible;
use http::Method;
use serde_json::{Value, json};

use crate::address::ActorArgs;
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{print, say, table};
use crate::typed::{Ask as _, read};
use clinch_server::internal::model::{
    InspectedActor, InspectedOperation, InspectedRun, InspectedSchedule, SqlRows,
};

/// The tables of the actor's own code.
const TABLES: &str = "SELECT name FROM sqlite_schema WHERE type = 'table' AND name NOT GLOB 'sqlite_*' AND name NOT GLOB '_rivet_*' \
                      AND name NOT GLOB '_clinch_*' ORDER BY name";

/// How long the question for the tables waits for a running turn.
const TURN_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Show the state, tables, schedules and workflows of an actor
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  clinch actors inspect counter my-counter\n\nAn actor that cannot be woken is shown as it is stored. A turn that has run \
                  for a second is named, with the actor that it waits for."
)]
pub(crate) struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    #[command(flatten)]
    common: Common,
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let client = args.common.remote.client()?;
    let id = args.actor.address()?.existing(&client).await?.id;
    let path = format!("/gateway/{id}/inspector");
    let actor = client.get::<InspectedActor>(&format!("{path}/summary")).await?;
    if let Some(why) = &actor.not_woken {
        say(&format!("warning: these are the stored data: {}", visible(why)));
    }
    if let Some(crash) = &actor.crash {
        let error = format!("{}.{}", crash.group, crash.code);
        say(&format!(
            "warning: the actor has failed to start or to run, last with {}: the log has the cause",
            visible(&error)
        ));
    }
    let mut tables = Vec::new();
    if let Some(why) = &actor.not_read {
        say(&format!("warning: only the state is shown: {}", visible(why)));
    } else if actor.is_database_enabled == Some(true) {
        let (path, query) = (format!("{path}/database/query"), json!({ "sql": TABLES }));
        let found = client.ask::<SqlRows>(Method::POST, &path, Some(&query));
        let found = match actor
            .warnings
            .iter()
            .any(|warning| warning.code == "turn-running")
        {
            true => tokio::time::timeout(TURN_WAIT, found)
                .await
                .ok()
                .and_then(Result::ok),
            false => Some(found.await?),
        };
        if found.is_none() {
            say("warning: the tables are not shown, because a running turn holds the database");
        }
        let rows = found.iter().filter_map(|found| found.rows.as_array()).flatten();
        tables.extend(rows.filter_map(|row| row["name"].as_str().map(str::to_owned)));
    }
    let runs = [&actor.workflow_runs, &actor.workflow_history]
        .into_iter()
        .find(|runs| runs.is_array());
    let runs = runs.cloned().unwrap_or(json!([]));
    if args.common.json {
        let (state, schedules) = (&actor.state, &actor.json["schedules"]);
        let warnings = actor.json["warnings"].as_array().cloned().unwrap_or_default();
        return print(&json!({ "actor_id": id, "state": state, "tables": tables, "schedules": schedules, "queue": actor.json["queue"], "workflows": runs, "warnings": warnings }).to_string());
    }
    let mut parts = vec![format!("State: {:#}", actor.state)];
    if !tables.is_empty() {
        parts.push(format!("Tables: {}", visible(&tables.join(", "))));
    }
    if let Some(schedules) = actor.schedules.as_ref().filter(|schedules| schedules.size > 0) {
        let rows = Vec::from_iter(schedules.next.iter().map(schedule_row));
        parts.push(format!(
            "Schedules: {}\n{}",
            schedules.size,
            table(&["DUE", "ACTION", "ARGUMENTS", "REPEATS"], &rows)
        ));
    }
    if let Some(size @ 1..) = actor.queue_size {
        parts.push(format!("Queued messages: {size}"));
    }
    parts.extend(read::<Vec<InspectedRun>>(&runs)?.iter().map(run_text));
    let warnings = actor
        .warnings
        .iter()
        .map(|warning| format!("warning: {}", visible(&warning.message)));
    parts.extend(Some(Vec::from_iter(warnings).join("\n")).filter(|lines| !lines.is_empty()));
    print(&parts.join("\n\n"))
}

fn schedule_row(schedule: &InspectedSchedule) -> Vec<String> {
    vec![
        time(schedule.due_ms),
        schedule.action.clone(),
        text(&schedule.args),
        text(&schedule.repeats),
    ]
}

fn run_text(run: &InspectedRun) -> String {
    let row = |entry: &InspectedOperation| {
        let until = entry
            .until_ms
            .filter(|_| entry.status == "waiting")
            .map(|at| format!("until {}", time(Some(at))));
        let note = entry
            .error
            .clone()
            .or(until)
            .unwrap_or_else(|| text(&entry.value));
        vec![
            entry.name.clone(),
            entry.kind.clone(),
            entry.status.clone(),
            time(entry.began_ms),
            note,
        ]
    };
    let mut title = format!("Workflow {}: {}", run.name, run.status);
    title.extend(run.error.iter().map(|error| format!(": {error}")));
    if run.omitted > 0 {
        title += &format!(" ({} earlier operations are not shown)", run.omitted);
    }
    let rows = Vec::from_iter(run.entries.iter().map(row));
    format!(
        "{}\n{}",
        visible(&title),
        table(&["OPERATION", "KIND", "STATUS", "BEGAN", "RESULT"], &rows)
    )
}

fn time(ms: Option<u64>) -> String {
    ms.map_or("-".to_owned(), |ms| clinch_backup::time::show(WallMs(ms)))
}

fn text(value: &Value) -> String {
    if value.is_null() {
        "-".to_owned()
    } else {
        value.to_string()
    }
}
