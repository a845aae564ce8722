//! `POST /actors/{actor_id}/workflow`: retries or cancels the run of a TypeScript actor, for the inspector.
//!
//! RivetKit has no route for that, so the actor is stopped and its records are changed, as by `clinch workflows`.
//! Not here: the runs of Rust actors, which take commands in turns (`clinch-gateway`).

use std::time::Duration;

use clinch_gateway::RouteRequest;
use clinch_runner::DatabaseFile;
use clinch_shard::images::{ActorCopy, Name};
use clinch_types::{ActorError, ActorInfo, code, group};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Mutex, MutexGuard};

use super::answerable;
use crate::api::{NodeBackend, invalid};
use crate::images::edit::{blocking, edit, in_database, read_database};

/// The largest actor whose run the route changes. A copy of it is on the disk of this node meanwhile.
const BYTES_MAX: usize = 256 << 20;
/// How long a request waits for the one before it.
const WAIT_MAX: Duration = Duration::from_secs(15);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Asked {
    command: Command,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Command {
    Plan,
    Retry,
    Cancel,
    Discard,
}

pub(in crate::api) async fn command(
    node: &NodeBackend,
    request: &RouteRequest,
    actor: ActorInfo,
) -> Result<Value, ActorError> {
    let Asked { command } = request.json()?;
    let name = Name {
        namespace: actor.namespace,
        actor_type: actor.name,
        key: actor.key,
    };
    if !name.is_hosted() {
        return Err(invalid(format!(
            "{name} is a Rust actor: use POST /gateway/{}/inspector/workflow/COMMAND",
            actor.id
        )));
    }
    request.audit(format!("command={command:?}").to_lowercase());
    let _alone = alone(&node.editing).await?;
    let answer = match command {
        Command::Plan => Box::pin(plan(node, name)).await,
        Command::Retry | Command::Cancel | Command::Discard => Box::pin(change(node, &name, command)).await,
    };
    answer.map_err(answerable)
}

async fn alone(editing: &Mutex<()>) -> Result<MutexGuard<'_, ()>, ActorError> {
    let locked = tokio::time::timeout(WAIT_MAX, editing.lock()).await;
    locked.map_err(|_| {
        let text = format!(
            "nothing was changed: this node changes one run at a time, and others have taken {} s. Try again, or use `clinch workflows`",
            WAIT_MAX.as_secs()
        );
        ActorError::new(group::GUARD, code::OVERLOADED, text)
    })
}

async fn plan(node: &NodeBackend, name: Name) -> anyhow::Result<Value> {
    let database = read_database(node, name, BYTES_MAX).await?;
    let plan = blocking(move || DatabaseFile(database.path()).retry_plan().map_err(refusal)).await?;
    let plan = plan.map(|plan| json!({ "failed": plan.failed, "refusal": plan.refusal }));
    Ok(json!({ "plan": plan }))
}

async fn change(node: &NodeBackend, name: &Name, command: Command) -> anyhow::Result<Value> {
    let change = move |actor: &mut ActorCopy| {
        in_database(actor, |file| match command {
            Command::Plan => Ok(false),
            Command::Retry => file.retry_workflow().map_err(refusal),
            Command::Cancel => file.cancel_workflow().map_err(refusal),
            Command::Discard => file.discard_workflow().map_err(refusal),
        })
    };
    let is_changed = edit(node, name, BYTES_MAX, change).await?;
    Ok(json!({ "changed": is_changed }))
}

/// Keeps the code of the error.
fn refusal(error: clinch_actor::Error) -> anyhow::Error {
    error.to_actor_error().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn g10_request_behind_a_long_one_is_refused() {
        let editing = Mutex::new(());
        let first = alone(&editing).await.unwrap();
        let refusal = alone(&editing).await.unwrap_err();
        assert!(refusal.is(group::GUARD, code::OVERLOADED));
        drop(first);
        assert!(alone(&editing).await.is_ok());
    }
}
