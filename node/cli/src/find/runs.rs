//! `clinch workflows cancel`, `retry` and `discard`.
//!
//! A Rust actor takes them through its inspector. RivetKit has no such route, so a TypeScript actor is stopped and its records are changed.

use clinch_types::text::visible;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::address::{Actor, ActorArgs};
use crate::exit::{Failure, Outcome};
use crate::images::edit::edit_hosted;
use crate::remote::Common;
use crate::terminal::print;
use crate::typed::{Ask as _, read};

#[derive(Debug, clap::Args)]
#[group(id = "run")]
pub(super) struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    /// The run, as `clinch workflows ls` names it; default: the only one that is not done
    #[arg(long, value_name = "NAME")]
    workflow: Option<String>,
    #[command(flatten)]
    common: Common,
}

#[derive(Deserialize)]
struct Run {
    name: String,
    status: String,
}

impl Args {
    pub(super) async fn run(&self, command: &'static str) -> Outcome {
        let client = self.common.remote.client()?;
        let Actor { id, name } = self.actor.address()?.existing(&client).await?;
        let summary = client
            .get::<serde_json::Value>(&format!("/gateway/{id}/inspector/summary"))
            .await?;
        // Only the summary of a TypeScript actor has this member.
        let hosted = summary.get("workflowRuns");
        let runs =
            read::<Option<Vec<Run>>>(hosted.unwrap_or(&summary["workflowHistory"]))?.unwrap_or_default();
        let open = Vec::from_iter(
            runs.iter()
                .filter(|run| runs.len() == 1 || run.status != "done")
                .map(|run| &*run.name),
        );
        let workflow = match (self.workflow.as_deref(), &open[..]) {
            (Some(name), _) if hosted.is_none() || open == [name] => name,
            (None, [only]) => only,
            (_, []) => {
                return Err(Failure::failed(format!(
                    "actor {id} shows no such run of a workflow"
                )));
            }
            _ => {
                return Err(Failure::usage(format!(
                    "give --workflow one of these runs: {}",
                    visible(&open.join(", "))
                )));
            }
        };
        let is_changed = if hosted.is_some() {
            edit_hosted(&self.common.remote, &name, move |file| match command {
                "retry" => file.retry_workflow(),
                _ => file.cancel_workflow(),
            })
            .await?
        } else {
            let path = format!("/gateway/{id}/inspector/workflow/{command}");
            client
                .request(Method::POST, &path, Some(&json!({ "name": workflow })))
                .await?["changed"]
                == true
        };
        // The summary may list only some of many runs, so the actor was asked.
        if !is_changed && !runs.iter().any(|run| run.name == workflow) {
            return Err(Failure::failed(visible(&format!(
                "nothing was changed: actor {id} has no run {workflow:?} to {command}. `clinch workflows ls` names its runs"
            )).to_string()));
        }
        if is_changed
            && command == "retry"
            && hosted.is_none()
            && runs
                .iter()
                .any(|run| run.name == workflow && run.status == "failed")
        {
            crate::terminal::say("the run starts again from its first step, with new idempotency keys");
        }
        print(&match (self.common.json, is_changed) {
            (true, _) => json!({ "actor_id": id, "workflow": workflow, "changed": is_changed }).to_string(),
            (false, true) => format!("{command} of {}: done", visible(workflow)),
            (false, false) => format!(
                "nothing was changed: {} has nothing to {command}",
                visible(workflow)
            ),
        })
    }
}
