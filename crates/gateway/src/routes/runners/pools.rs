//! `/pools`, `/runner-configs` and `/datacenters`: the settings of pools of runners, in the forms of RivetKit 3 and 2.
//!
//! Invariant: only an admin sets or removes a serverless URL, because nodes send requests to it. Its headers are never shown.

use std::collections::BTreeMap;

use axum::extract::Request;
use axum::response::Response;
use clinch_runner::{Pool, Runners, Serverless};
use clinch_types::code;
use http::header::HOST;
use http::request::Parts;
use http::{Method, Uri};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::backend::Scope;
use crate::codec::cbor::from_json;
use crate::http::address::{decoded, shown};
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;
use crate::{access, call};

/// Seconds of a request to a serverless runner, unless its pool has others.
const LIFESPAN_S: u32 = 300;

/// The body of `PUT /pools/NAME`, and the settings of one datacenter in that of `PUT /runner-configs/NAME`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Settings {
    drain_on_version_upgrade: Option<bool>,
    normal: Option<Value>,
    serverless: Option<ServerlessSettings>,
    datacenters: BTreeMap<String, Settings>,
}

#[derive(Deserialize)]
struct ServerlessSettings {
    url: String,
    headers: Option<BTreeMap<String, String>>,
    request_lifespan: Option<u32>,
}

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let parameters = Parameters::read(&parts.uri)?;
    let (namespace, token) = (
        parameters.text("namespace").unwrap_or("default"),
        call::bearer(&parts.headers),
    );
    gateway.backend.authorize(token, Scope::Secret, Some(namespace))?;
    call::known_namespace(gateway, namespace)?;
    let (runners, _permit) = (access::runners(gateway)?, gateway.admit()?);
    let path = parts.uri.path();
    let answer = match (
        path.split('/').skip(1).collect::<Vec<_>>().as_slice(),
        &parts.method,
    ) {
        (["datacenters"], &Method::GET | &Method::HEAD) => {
            // All regions share the settings of a pool, so there is one datacenter to set.
            let datacenter = json!({ "label": 1, "name": "default", "url": endpoint_of(gateway, &parts) });
            json!({ "datacenters": [datacenter], "pagination": { "cursor": null } })
        }
        (["pools"], &Method::GET | &Method::HEAD) => {
            let pools = runners.pools(namespace).await?;
            let all = Vec::from_iter(
                pools
                    .pools
                    .iter()
                    .map(|(name, pool)| json_for(runners, namespace, name, pool)),
            );
            json!({ "pools": all, "pagination": { "cursor": null } })
        }
        (["datacenters" | "pools"], _) => return Err(HttpError::method("api", "GET, HEAD")),
        (["pools" | "runner-configs", name], method) => {
            let name = decoded(name, "pool name")?;
            let pools = match *method {
                Method::GET | Method::HEAD => runners.pools(namespace).await?,
                Method::PUT => {
                    gateway.backend.authorize_runner(token, namespace)?;
                    let body = gateway.bodies.read(body, ACTION_MAX).await?;
                    let settings =
                        from_json::read(&body.bytes).map_err(|_| HttpError::bad_request(EXPECTED))?;
                    let (drains, serverless) = wanted(gateway, &parts, settings)?;
                    if !matches!(serverless, Some(Some(_))) {
                        runners.expect_runner(namespace);
                    }
                    runners.set_pool((namespace, &name), drains, serverless).await?
                }
                Method::DELETE => {
                    gateway.backend.authorize(token, Scope::Admin, None)?;
                    return Ok(runners
                        .remove_pool(namespace, &name)
                        .await
                        .map(|()| json_of(&json!({})))?);
                }
                _ => return Err(HttpError::method("api", "GET, HEAD, PUT, DELETE")),
            };
            let missing = || {
                HttpError::new(
                    "api",
                    code::NOT_FOUND,
                    format!("there is no pool {}", shown(&name)),
                )
            };
            let pool = pools.pools.get(&*name).ok_or_else(missing)?;
            json!({ "pool": json_for(runners, namespace, &name, pool), "names": pools.names, "endpoint_config_changed": true })
        }
        _ => return Err(HttpError::no_api(&shown(path))),
    };
    Ok(json_of(&answer))
}

/// The error of the decoder would repeat values, which may be secret.
const EXPECTED: &str = r#"the body must be like {"drain_on_version_upgrade":true} or {"serverless":{"url":"https://…","headers":{},"request_lifespan":300}}"#;

/// The settings that a request changes.
fn wanted(
    gateway: &Gateway,
    request: &Parts,
    mut settings: Settings,
) -> Result<(Option<bool>, Option<Option<Serverless>>), HttpError> {
    if let Some((_, first)) = settings.datacenters.pop_first() {
        settings = first;
    }
    let admin = gateway
        .backend
        .authorize(call::bearer(&request.headers), Scope::Admin, None);
    let serverless = match settings.serverless {
        Some(wanted) => {
            admin?;
            Some(Some(Serverless {
                url: wanted.url.trim().to_owned(),
                headers: wanted.headers.unwrap_or_default().into_iter().collect(),
                lifespan_s: wanted.request_lifespan.unwrap_or(LIFESPAN_S),
                endpoint: endpoint_of(gateway, request),
            }))
        }
        // A runner says this at each start.
        None => settings.normal.filter(|_| admin.is_ok()).map(|_| None),
    };
    Ok((settings.drain_on_version_upgrade, serverless))
}

/// The URL of this gateway, as the sender of a request knows it.
fn endpoint_of(gateway: &Gateway, request: &Parts) -> String {
    gateway.config.client_endpoint.clone().unwrap_or_else(|| {
        let header = |name| {
            request
                .headers
                .get(name)
                .and_then(|value: &http::HeaderValue| value.to_str().ok())
        };
        let is_https = gateway.config.cert.is_some() || header("x-forwarded-proto") == Some("https");
        // Inside the web server of an application, the gateway has a path.
        let whole = request
            .extensions
            .get()
            .map_or(&request.uri, |whole: &axum::extract::OriginalUri| &whole.0);
        let base = Uri::path(whole)
            .strip_suffix(request.uri.path())
            .unwrap_or_default();
        let host = header(HOST.as_str()).unwrap_or("127.0.0.1:6420");
        format!("http{}://{host}{base}", if is_https { "s" } else { "" })
    })
}

fn json_for(runners: &Runners, namespace: &str, name: &str, pool: &Pool) -> Value {
    let own = Vec::from_iter(
        runners
            .list(Some(namespace))
            .into_iter()
            .filter(|runner| runner.pool == name),
    );
    let serverless = pool
        .serverless
        .as_ref()
        .map(|to| json!({ "url": to.url, "request_lifespan": to.lifespan_s }));
    json!({
        "name": name,
        "drain_on_version_upgrade": pool.drains_on_upgrade,
        "serverless": serverless,
        "runners": own.len(),
        "actors": own.iter().map(|runner| u64::from(runner.actors)).sum::<u64>(),
    })
}
