//! The problems that the overview lists, each with its next step: those of `clinch status`, and those that only the reports show.

use clinch_actor::trouble::Kind;
use clinch_runner::RunnerInfo;
use clinch_types::hosted;
use serde_json::{Value, json};

use super::totals::Totals;
use super::{Missing, Reports};
use crate::api::model::{ClusterStatus, SeenState};
use crate::api::status::notes::{self, Level, Note, counted};

/// The most serious problem is first.
pub(super) fn all(
    mut cluster: ClusterStatus,
    reports: &Reports,
    totals: &Totals<'_>,
    runners: &[RunnerInfo],
) -> Value {
    // A node remembers a run that has been retried since, and forgets one when it restarts. So the page reads them from the store.
    let runs = [Kind::Workflow.name(), Kind::Parked.name()];
    let failing = &mut cluster.troubles.failing;
    failing.retain(|found| !runs.contains(&found.kind.as_str()));
    let mut all = notes::listed(&cluster);
    if !all.iter().any(|note| note.level == Level::Critical) {
        all.extend(ownerless(&cluster));
        all.extend(without_report(&cluster, reports));
    }
    all.extend(of_runners(totals, runners));
    all.sort_by_key(|note| note.level);
    let shown = all
        .iter()
        .map(|note| json!({ "level": note.level, "found": note.found, "next": note.advice, "actors": note.actors }));
    shown.collect()
}

fn ownerless(cluster: &ClusterStatus) -> Option<Note> {
    let shards = cluster.shards.iter();
    let count = shards.filter(|shard| shard.available == Some(false)).count();
    (count > 0).then(|| {
        Note::new(
            format!("{} without an owner", counted(count, "shard")),
            "calls wait for an election, which takes a moment. If this lasts, run `clinch doctor`",
        )
    })
}

/// The nodes without a report, unless the cluster state explains that.
fn without_report(cluster: &ClusterStatus, reports: &Reports) -> Vec<Note> {
    let is_up = |id| {
        cluster
            .node(id)
            .is_some_and(|node| matches!(node.state, SeenState::Up | SeenState::Unreachable))
    };
    let missing = reports.iter().filter(|(node, _)| is_up(**node));
    let notes = missing.filter_map(|(node, report)| {
        Some(match report.as_ref().err()? {
            Missing::Silent => Note::new(
                format!("node {node} does not answer"),
                "check that its process runs and that the other nodes reach it. `clinch doctor` on its machine helps",
            ),
            Missing::EarlierRelease => Note::new(
                format!("node {node} runs another release, so its calls and actors are not counted"),
                "finish the upgrade",
            )
            .notice(),
        })
    });
    notes.collect()
}

fn of_runners(totals: &Totals<'_>, runners: &[RunnerInfo]) -> Vec<Note> {
    let mut notes = Vec::new();
    let hosted = totals.types.keys().filter(|name| hosted::is_hosted(name));
    let has_runner = |name: &str| {
        runners
            .iter()
            .any(|runner| runner.names.iter().any(|known| known == name))
    };
    let names = hosted.map(|name| hosted::shown_name(name));
    let without: Vec<&str> = names.filter(|name| !has_runner(name)).collect();
    if !without.is_empty() {
        notes.push(Note::new(
            format!(
                "no runner is connected for the TypeScript actors {}",
                without.join(", ")
            ),
            "start one with `clinch runner`. A serverless pool starts its own at the next call",
        ));
    }
    let lossy = runners.iter().filter(|runner| !runner.is_durable).count();
    if lossy > 0 {
        notes.push(Note::new(
            format!(
                "{} may answer before the state is stored",
                counted(lossy, "runner")
            ),
            "start each runner with `clinch runner`, which adds the preload",
        ));
    }
    notes
}
