//! Ends the calls of TypeScript actors when their namespace is stopped for a restore.
//!
//! Invariant: such a call does not wait for the restored actors, because the turn that has made it is undone. A durable runner lets no
//! replaced actor call again.

use std::future::pending;

use axum::response::Response;
use clinch_runner::Runners;
use clinch_types::{ActorId, CallError};
use futures_util::FutureExt as _;

use crate::backend::BoxFuture;
use crate::http::address::Who;
use crate::http::error::HttpError;

/// The answer, unless the namespace of the callee is stopped first.
pub(crate) async fn unless_stopped(
    runners: &Runners,
    callee: Who,
    answer: BoxFuture<'_, Result<Response, HttpError>>,
) -> Result<Response, HttpError> {
    let stopped = async {
        match &callee {
            Who::Key { namespace, .. } => drop(runners.cluster().until_stopped(Some(namespace)).await),
            Who::Id(id) => until_stopped(runners, *id).await,
        }
    };
    tokio::select! {
        biased;
        answer = answer => answer,
        () = stopped => Err(CallError::Perhaps { reason: "the namespace is being restored".to_owned() }.into()),
    }
}

/// An actor in a stopped namespace does not tell its namespace, so that is asked first.
async fn until_stopped(runners: &Runners, id: ActorId) {
    let (cluster, mut stopped) = (runners.cluster(), Vec::new());
    let actor = tokio::select! {
        biased;
        actor = runners.hosted_by_id(id) => actor,
        never = cluster.until_stopped(None).map(|names| stopped = names).then(|()| pending()) => never,
    };
    match actor {
        Ok(Some(actor)) if stopped.iter().any(|name| name == actor.namespace()) => {}
        Ok(Some(actor)) => drop(cluster.until_stopped(Some(actor.namespace())).await),
        Ok(None) | Err(_) => pending().await,
    }
}
