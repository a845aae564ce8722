//! `/runners` and `/envoys`: lists and drains the runners of TypeScript actors. Both paths are RivetKit's, of different versions.

pub(crate) mod pools;

use std::collections::BTreeSet;

use axum::response::Response;
use clinch_runner::{RunnerInfo, RunnerStatus, Runners};
use clinch_types::code;
use clinch_types::sends::FailedWork;
use serde_json::json;

use super::paging::keep_page;
use super::parameters::Parameters;
use crate::backend::Scope;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::model::{RunnerState, RunnerView};
use crate::state::Gateway;
use crate::table::RouteRequest;
use crate::{access, call};

/// The runners that a request asks for and may see.
fn selected(gateway: &Gateway, request: &RouteRequest) -> Result<Vec<RunnerInfo>, HttpError> {
    let (parameters, token) = (Parameters::read(&request.head.uri)?, request.token());
    // An admin sees all namespaces, unless the request names one.
    let is_admin = gateway.backend.authorize(token, Scope::Admin, None).is_ok();
    let namespace = parameters.text("namespace").or((!is_admin).then_some("default"));
    namespace
        .iter()
        .try_for_each(|namespace| call::known_namespace(gateway, namespace))?;
    let mut all = access::runners(gateway)?.list(namespace);
    all.retain(|runner| parameters.text("name").is_none_or(|pool| runner.pool == pool));
    Ok(all)
}

/// The list has the name of its path.
pub(crate) fn list(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (mut all, runners) = (selected(gateway, request)?, access::runners(gateway)?);
    let is_wanted = request.filter(&["envoy_key", "runner_id", "runner_ids"]);
    all.retain(|runner| is_wanted(&runner.key));
    let pagination = keep_page(request, &mut all, |runner| &runner.key)?;
    let shown = Vec::from_iter(all.iter().map(|runner| view_of(gateway, runners, runner)));
    let list = request.head.uri.path().trim_start_matches('/');
    Ok(json_of(&json!({ list: shown, "pagination": pagination })))
}

/// The names of the pools that have a runner.
pub(crate) fn names(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let pools = selected(gateway, request)?.into_iter().map(|runner| runner.pool);
    let mut names = Vec::from_iter(BTreeSet::from_iter(pools));
    let pagination = keep_page(request, &mut names, |name| name)?;
    Ok(json_of(&json!({ "names": names, "pagination": pagination })))
}

/// The runners of one pool, which Rivet 3 calls its nodes.
pub(crate) fn of_pool(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, pool) = (
        pools::namespace_of(gateway, request)?,
        request.placeholder(0, "pool name")?,
    );
    let mut all = access::runners(gateway)?.list(Some(&namespace));
    all.retain(|runner| runner.pool == pool);
    let pagination = keep_page(request, &mut all, |runner| &runner.key)?;
    let nodes = all.iter().map(|runner| {
        json!({
            "key": runner.key,
            "pool": pool,
            "namespace": namespace,
            "datacenter": gateway.backend.region_name(runner.region),
            "create_ts": runner.connected,
            // Nodes do not tell each other of pings. A runner that misses them leaves the list.
            "last_ping_ts": runner.connected,
            "connected": true,
            "stopping": runner.status != RunnerStatus::Ready,
        })
    });
    Ok(json_of(
        &json!({ "nodes": Vec::from_iter(nodes), "pagination": pagination }),
    ))
}

pub(crate) async fn drain(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (mut all, runners) = (selected(gateway, request)?, access::runners(gateway)?);
    let (key, token) = (request.placeholder(0, "path")?, request.token());
    all.retain(|runner| runner.key == key);
    // After a reconnect, the node of its older socket may still list it.
    let Some(runner) = all.iter().max_by_key(|runner| runner.connected) else {
        let message = format!(
            "there is no runner {}: `clinch runners ls` lists them",
            shown(&key)
        );
        return Err(HttpError::new("api", code::NOT_FOUND, message));
    };
    gateway.backend.authorize_runner(token, &runner.namespace)?;
    if !runners.drain(runner).await {
        let message = format!(
            "node {}, which has the runner, has not confirmed the drain: try again",
            runner.node
        );
        return Err(HttpError::guard(code::REQUEST_TIMEOUT, message));
    }
    Ok(json_of(&json!({ "runner": view_of(gateway, runners, runner) })))
}

/// Takes what the preload of a runner reports. Callers must not be able to make up a failure, so it needs the token of a runner.
pub(crate) fn report(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let namespace = request.namespace()?;
    gateway.backend.authorize_runner(request.token(), &namespace)?;
    call::known_namespace(gateway, &namespace)?;
    access::runners(gateway)?.take_report(&namespace, request.json()?);
    Ok(json_of(&json!({})))
}

/// Takes a schedule or a message that has failed in an actor of the namespace, and answers when it is stored.
pub(crate) async fn keep_failed(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let namespace = request.namespace()?;
    gateway.backend.authorize_runner(request.token(), &namespace)?;
    call::known_namespace(gateway, &namespace)?;
    let runners = access::runners(gateway)?;
    let mut work: FailedWork = request.json()?;
    work.namespace = namespace;
    runners.keep_failed(work).await?;
    Ok(json_of(&json!({})))
}

/// Key and pool are there under the names of each version of RivetKit.
fn view_of(gateway: &Gateway, runners: &Runners, runner: &RunnerInfo) -> RunnerView {
    RunnerView {
        key: runner.key.clone(),
        envoy_key: runner.key.clone(),
        runner_id: runner.key.clone(),
        pool_name: runner.pool.clone(),
        name: runner.pool.clone(),
        namespace_id: runner.namespace.clone(),
        datacenter: gateway.backend.region_name(runner.region),
        version: runner.version,
        create_ts: runner.connected,
        node: runner.node,
        status: match runner.status {
            RunnerStatus::Ready => RunnerState::Ready,
            RunnerStatus::Draining => RunnerState::Draining,
            other => RunnerState::Other(other.name().to_owned()),
        },
        durable: runner.is_durable,
        serverless: runner.is_serverless,
        rivetkit: runner.rivetkit.clone(),
        actors: runner.actors,
        actor_names: runner.names.clone(),
        hidden_names: runners.hidden_names(runner).cloned().collect(),
    }
}
