//! `/runners` and `/envoys`: lists and drains the runners of TypeScript actors. Both paths are RivetKit's, of different versions.

pub(crate) mod pools;

use axum::extract::Request;
use axum::response::Response;
use clinch_runner::{RunnerInfo, Runners};
use clinch_types::code;
use http::Method;
use serde_json::{Value, json};

use super::parameters::Parameters;
use crate::backend::Scope;
use crate::http::address::{decoded, shown};
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;
use crate::{access, call};

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let (path, parameters) = (request.uri().path(), Parameters::read(request.uri())?);
    let token = call::bearer(request.headers());
    // An admin sees all namespaces, unless the request names one.
    let is_admin = gateway.backend.authorize(token, Scope::Admin, None).is_ok();
    let namespace = parameters.text("namespace").or((!is_admin).then_some("default"));
    gateway.backend.authorize(token, Scope::Secret, namespace)?;
    namespace
        .iter()
        .try_for_each(|namespace| call::known_namespace(gateway, namespace))?;
    let runners = access::runners(gateway)?;
    let mut all = runners.list(namespace);
    all.retain(|runner| parameters.text("name").is_none_or(|pool| runner.pool == pool));
    match (
        path.split('/').skip(1).collect::<Vec<_>>().as_slice(),
        request.method(),
    ) {
        (&[list], &Method::GET | &Method::HEAD) => {
            let shown = Vec::from_iter(all.iter().map(|runner| json_for(gateway, runners, runner)));
            Ok(json_of(&json!({ list: shown, "pagination": { "cursor": null } })))
        }
        ([_], _) => Err(HttpError::method("api", "GET, HEAD")),
        (["runners", key, "drain"], &Method::POST) => {
            let key = decoded(key, "path")?;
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
            Ok(json_of(&json!({ "runner": json_for(gateway, runners, runner) })))
        }
        (["runners", _, "drain"], _) => Err(HttpError::method("api", "POST")),
        _ => Err(HttpError::no_api(&shown(path))),
    }
}

/// Key and pool are there under the names of each version of RivetKit.
fn json_for(gateway: &Gateway, runners: &Runners, runner: &RunnerInfo) -> Value {
    json!({
        "key": runner.key, "envoy_key": runner.key, "runner_id": runner.key,
        "pool_name": runner.pool, "name": runner.pool,
        "namespace_id": runner.namespace,
        "datacenter": gateway.backend.region_name(runner.region),
        "version": runner.version,
        "create_ts": runner.connected.0,
        "node": runner.node,
        "status": runner.status.name(),
        "durable": runner.is_durable,
        "serverless": runner.is_serverless,
        "rivetkit": runner.rivetkit,
        "actors": runner.actors,
        "actor_names": runner.names,
        "hidden_names": Vec::from_iter(runners.hidden_names(runner)),
    })
}
