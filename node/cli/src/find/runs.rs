//! `clinch workflows cancel` and `discard`, and the run that they and `retry` name.
//!
//! A Rust actor takes them through its inspector. RivetKit has no such route, so a TypeScript actor is stopped and its records are changed.

use clinch_client::HttpClient;
use clinch_runner::RetryPlan;
use clinch_types::ActorError;
use clinch_types::text::visible;
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::address::{Actor, ActorArgs};
use crate::exit::{Failure, Outcome};
use crate::images::edit::{edit_hosted, retry_plan};
use crate::remote::Common;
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

/// A run in the summary of an actor.
#[derive(Deserialize)]
pub(super) struct Run {
    name: String,
    status: String,
}

/// The run that the arguments name.
pub(super) struct Chosen<'a> {
    common: &'a Common,
    client: HttpClient,
    actor: Actor,
    pub(super) workflow: String,
    pub(super) is_hosted: bool,
    /// The summary may list only some of many runs.
    pub(super) listed: Option<Run>,
}

impl Args {
    pub(super) async fn run(&self, command: &'static str) -> Outcome {
        let run = self.choose().await?;
        let is_changed = run.change(command).await?;
        run.report(command, is_changed, json!({}))
    }

    pub(super) async fn choose(&self) -> Outcome<Chosen<'_>> {
        let client = self.common.remote.client()?;
        let actor = self.actor.address()?.existing(&client).await?;
        let id = actor.id;
        let summary = client
            .get::<Value>(&format!("/gateway/{id}/inspector/summary"))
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
            (Some(name), _) if hosted.is_none() || open == [name] => name.to_owned(),
            (None, [only]) => (*only).to_owned(),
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
        Ok(Chosen {
            common: &self.common,
            client,
            actor,
            is_hosted: hosted.is_some(),
            listed: runs.into_iter().find(|run| run.name == workflow),
            workflow,
        })
    }
}

impl Chosen<'_> {
    /// Sends a command to the inspector of a Rust actor.
    pub(super) async fn ask(&self, command: &str) -> Result<Value, ActorError> {
        let path = format!("/gateway/{}/inspector/workflow/{command}", self.actor.id);
        let body = json!({ "name": self.workflow });
        self.client.request(Method::POST, &path, Some(&body)).await
    }

    /// What a retry would do in a TypeScript actor.
    pub(super) async fn hosted_plan(&self) -> Outcome<Option<RetryPlan>> {
        retry_plan(&self.common.remote, &self.actor.name).await
    }

    /// Returns whether the command has changed anything.
    pub(super) async fn change(&self, command: &'static str) -> Outcome<bool> {
        if !self.is_hosted {
            return Ok(self.ask(command).await?["changed"] == true);
        }
        edit_hosted(&self.common.remote, &self.actor.name, move |file| match command {
            "retry" => file.retry_workflow(),
            "discard" => file.discard_workflow(),
            _ => file.cancel_workflow(),
        })
        .await
    }

    /// Prints the outcome. `more` has further members for `--json`.
    pub(super) fn report(&self, command: &str, is_changed: bool, more: Value) -> Outcome {
        let (id, workflow) = (self.actor.id, &self.workflow);
        if !is_changed && self.listed.is_none() {
            return Err(Failure::failed(visible(&format!(
                "nothing was changed: actor {id} has no run {workflow:?} to {command}. `clinch workflows ls` names its runs"
            )).to_string()));
        }
        let text = match is_changed {
            true => format!("{command} of {workflow}: done"),
            false => format!("nothing was changed: {workflow} has nothing to {command}"),
        };
        self.print(&text, is_changed, more)
    }

    pub(super) fn print(&self, text: &str, is_changed: bool, mut json: Value) -> Outcome {
        json["actor_id"] = json!(self.actor.id);
        json["workflow"] = json!(self.workflow);
        json["changed"] = json!(is_changed);
        self.common.show(&json, &visible(text))
    }
}
