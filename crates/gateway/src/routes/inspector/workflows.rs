//! The workflows of an inspected actor: their latest runs, and the commands of operators.
//!
//! Not here: the runs themselves. An actor type with workflows has two actions for these requests, which clients cannot call.

use axum::body::Body;
use axum::response::Response;
use clinch_types::{CallOp, code, group};
use serde_json::{Value, json};

use super::{Inspected, value};
use crate::call::broken_output;
use crate::codec::cbor;
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;

/// Takes no arguments, and returns the latest run of each workflow.
const RUNS: &str = "$workflowRuns";
/// Takes the name of a workflow and a command, and returns whether that has changed anything. `plan` returns a plan.
const COMMAND: &str = "$workflow";

/// The command in a path below `/inspector/`.
pub(super) fn command_in(path: &str) -> Option<&str> {
    let command = path.strip_prefix("workflow/")?;
    ["retry", "resume", "restart", "plan", "cancel", "discard"]
        .contains(&command)
        .then_some(command)
}

/// The latest run of each workflow. `None` if the actor's type has no workflows.
#[derive(Default)]
pub(super) struct Runs(pub(super) Option<Value>);

impl Runs {
    pub(super) async fn of(actor: &Inspected<'_>) -> Result<Self, HttpError> {
        call(actor, RUNS, vec![0x80]).await.map(Self)
    }

    /// The status of the run that began last.
    pub(super) fn state(&self) -> &Value {
        let runs = self.0.as_ref().and_then(Value::as_array).into_iter().flatten();
        let latest = runs.max_by_key(|run| run["beganMs"].as_u64());
        latest.map_or(&Value::Null, |run| &run["status"])
    }
}

/// Answers `/inspector/workflow-history`.
pub(super) async fn history(actor: &Inspected<'_>) -> Result<Response, HttpError> {
    let runs = Runs::of(actor).await?;
    Ok(json_of(&json!({
        "history": runs.0, "workflowState": runs.state(), "isWorkflowEnabled": runs.0.is_some(),
    })))
}

/// Executes a command of [`command_in`] for the workflow that the body names.
pub(super) async fn command(actor: &Inspected<'_>, command: &str, body: Body) -> Result<Response, HttpError> {
    let body = actor.gateway.bodies.read(body, ACTION_MAX).await?;
    let name = value(&body.bytes, "name")?
        .ok_or_else(|| HttpError::malformed("the body has no \"name\" of a workflow"))?;
    let send = async |command: &str| {
        // An array of two, whose second item is a short text.
        let args = [
            &[0x82][..],
            &name,
            &[0x60 | command.len() as u8],
            command.as_bytes(),
        ]
        .concat();
        call(actor, COMMAND, args).await
    };
    // To an actor, `retry` means a new run after a failure.
    let output = match command {
        "restart" => send("retry").await,
        "retry" => match send("resume").await {
            Err(error) if error.error().is("workflow", "cannot_resume") => send("retry").await,
            output => output,
        },
        command => send(command).await,
    };
    match output? {
        Some(plan) if command == "plan" => Ok(json_of(&json!({ "ok": true, "plan": plan }))),
        Some(is_changed) => Ok(json_of(&json!({ "ok": true, "changed": is_changed }))),
        None => Err(HttpError::new(
            "workflow",
            code::NOT_FOUND,
            "The type of this actor has no workflows.",
        )),
    }
}

/// The output of an action as JSON. `None` if the type lacks the action.
async fn call(actor: &Inspected<'_>, name: &str, args: Vec<u8>) -> Result<Option<Value>, HttpError> {
    let name = name.to_owned();
    let output = match actor.output_of(CallOp::Action { name, args }).await {
        Err(error) if error.error().is(group::ACTOR, code::ACTION_NOT_FOUND) => return Ok(None),
        output => output?,
    };
    let mut text = Vec::new();
    cbor::json::write(&output, &mut text).map_err(broken_output)?;
    serde_json::from_slice(&text).map(Some).map_err(|error| {
        tracing::error!(%error, "the workflows that an owner reports cannot be decoded");
        HttpError::internal()
    })
}
