//! `/pools`, `/runner-configs` and `/datacenters`: the settings of pools of runners, in the forms of RivetKit 3 and 2.
//!
//! Invariant: only an admin sets, tests or removes a serverless URL, because nodes send requests to it. Its headers are never shown.

use std::collections::BTreeMap;

use axum::response::Response;
use clinch_runner::{Eviction, Plain, PlainRunners, Pool, Pools, Runners, Serverless};
use clinch_types::code;
use http::Uri;
use http::header::{ACCEPT, HOST, USER_AGENT};
use http::request::Parts;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::backend::Scope;
use crate::codec::cbor::from_json;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::model::{PoolDetails, PoolView, ServerlessView};
use crate::routes::node::DATACENTER;
use crate::routes::paging::keep_page;
use crate::state::Gateway;
use crate::table::RouteRequest;
use crate::{access, call};

/// Seconds of a request to a serverless runner, unless its pool has others.
const LIFESPAN_S: u32 = 300;

/// The body of `PUT /pools/NAME`, and the settings of one datacenter in that of `PUT /runner-configs/NAME`.
#[derive(Deserialize, Default)]
#[serde(default)]
struct Settings {
    drain_on_version_upgrade: Option<bool>,
    allow_plain: Option<bool>,
    normal: Option<Value>,
    serverless: Option<ServerlessSettings>,
    datacenters: BTreeMap<String, Settings>,
}

#[derive(Deserialize)]
struct ServerlessSettings {
    url: String,
    headers: Option<BTreeMap<String, String>>,
    request_lifespan: Option<u32>,
    drain_on_version_upgrade: Option<bool>,
}

impl ServerlessSettings {
    fn at(self, gateway: &Gateway, request: &Parts) -> Serverless {
        Serverless {
            url: self.url.trim().to_owned(),
            headers: self.headers.unwrap_or_default().into_iter().collect(),
            lifespan_s: self.request_lifespan.unwrap_or(LIFESPAN_S),
            endpoint: endpoint_of(gateway, request),
        }
    }
}

/// The namespace of a request, if it exists.
pub(super) fn namespace_of(gateway: &Gateway, request: &RouteRequest) -> Result<String, HttpError> {
    let namespace = request
        .parameter("namespace")?
        .unwrap_or_else(|| "default".to_owned());
    call::known_namespace(gateway, &namespace)?;
    Ok(namespace)
}

/// All regions share the settings of a pool, so there is one datacenter to set.
pub(crate) fn datacenters(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    namespace_of(gateway, request)?;
    access::runners(gateway)?;
    let datacenter = json!({ "label": 1, "name": DATACENTER, "url": endpoint_of(gateway, &request.head) });
    Ok(json_of(
        &json!({ "datacenters": [datacenter], "pagination": { "cursor": null } }),
    ))
}

pub(crate) async fn list(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, runners) = (namespace_of(gateway, request)?, access::runners(gateway)?);
    let pools = runners.pools(&namespace).await?;
    let evictions = runners.evictions(&namespace).await?;
    let plain = PlainRunners::of(runners, &namespace).decisions().await?;
    let mut all = Vec::from_iter(&pools.pools);
    let pagination = keep_page(request, &mut all, |(name, _)| name)?;
    let all = all.into_iter().map(|(name, pool)| {
        with_eviction(
            json!(view_of(runners, &namespace, name, pool, plain.get(name).copied())),
            evictions.get(name),
        )
    });
    Ok(json_of(
        &json!({ "pools": Vec::from_iter(all), "pagination": pagination }),
    ))
}

/// Adds the pace at which actors leave a runner that stops.
fn with_eviction(mut pool: Value, eviction: Option<&Eviction>) -> Value {
    let Eviction {
        delay_s,
        period_s,
        rate,
    } = eviction.copied().unwrap_or_default();
    pool["actor_eviction_delay"] = json!(delay_s.unwrap_or(0));
    pool["actor_eviction_period"] = json!(period_s.unwrap_or(0));
    pool["actor_eviction_rate"] = rate.map_or(json!(1), Value::from);
    // Rivet's client warns about each pool without it.
    pool["metadata"] = Value::Null;
    pool
}

/// That pace in the body of a request. Wrong values are left out.
fn eviction_in(body: &Value) -> Eviction {
    let settings = body["datacenters"]
        .as_object()
        .and_then(|all| all.values().next())
        .unwrap_or(body);
    let given = |name: &str| {
        [settings, &settings["normal"], &settings["serverless"]]
            .into_iter()
            .find_map(|place| place.get(name))
    };
    let number = |name: &str, is_valid: fn(f64) -> bool, expected: &str| {
        let value = given(name).filter(|value| !value.is_null())?;
        let number = value.as_f64().filter(|number| is_valid(*number));
        if number.is_none() {
            tracing::warn!(
                setting = name,
                expected,
                "a setting of a pool is invalid, and is ignored"
            );
        }
        number
    };
    let is_seconds = |number: f64| f64::from(number as u32) == number;
    let seconds = |name| number(name, is_seconds, "whole seconds").map(|seconds| seconds as u32);
    Eviction {
        delay_s: seconds("actor_eviction_delay"),
        period_s: seconds("actor_eviction_period"),
        rate: number("actor_eviction_rate", |rate| rate > 0.0, "a number above 0"),
    }
}

/// The pools in the form of RivetKit 2.
pub(crate) async fn list_configs(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let pools = access::runners(gateway)?
        .pools(&namespace_of(gateway, request)?)
        .await?;
    let is_serverless = match request.parameter::<String>("variant")?.as_deref() {
        None => None,
        Some("normal") => Some(false),
        Some("serverless") => Some(true),
        Some(other) => {
            return Err(HttpError::invalid_input(format!(
                "variant is {}, it must be normal or serverless",
                shown(other)
            )));
        }
    };
    let (mut all, is_wanted) = (
        Vec::from_iter(&pools.pools),
        request.filter(&["runner_name", "runner_names"]),
    );
    all.retain(|(name, pool)| {
        is_wanted(name) && is_serverless.is_none_or(|wanted| wanted == pool.serverless.is_some())
    });
    let pagination = keep_page(request, &mut all, |(name, _)| name)?;
    let configs = all.into_iter().map(|(name, pool)| {
        let (variant, settings) =
            serverless_view(pool).map_or(("normal", json!({})), |view| ("serverless", json!(view)));
        let config = json!({ variant: settings, "drain_on_version_upgrade": pool.drains_on_upgrade });
        (name, json!({ "datacenters": { DATACENTER: config } }))
    });
    Ok(json_of(
        &json!({ "runner_configs": Value::from_iter(configs), "pagination": pagination }),
    ))
}

pub(crate) async fn show(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, runners) = (namespace_of(gateway, request)?, access::runners(gateway)?);
    let name = request.placeholder(0, "pool name")?;
    let pools = runners.pools(&namespace).await?;
    details(runners, &namespace, &name, &pools).await
}

pub(crate) async fn set(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, runners) = (namespace_of(gateway, request)?, access::runners(gateway)?);
    let name = request.placeholder(0, "pool name")?;
    gateway.backend.authorize_runner(request.token(), &namespace)?;
    let settings: Settings = from_json::read(&request.body).map_err(|_| HttpError::bad_request(EXPECTED))?;
    let allows_plain = settings
        .datacenters
        .values()
        .next()
        .unwrap_or(&settings)
        .allow_plain;
    let (drains, serverless) = wanted(gateway, &request.head, settings)?;
    let drains = drains.filter(|_| !is_from_starting_runner(request));
    if !matches!(serverless, Some(Some(_))) {
        runners.expect_runner(&namespace);
    }
    let pools = runners.set_pool((&namespace, &name), drains, serverless).await?;
    if let Some(allows) = allows_plain {
        let decision = if allows { Plain::Allowed } else { Plain::Refused };
        PlainRunners::of(runners, &namespace).set(&name, decision).await?;
    }
    let eviction = eviction_in(&request.json().unwrap_or_default());
    if eviction != Eviction::default() {
        runners.change_eviction(&namespace, &name, Some(eviction)).await?;
    }
    details(runners, &namespace, &name, &pools).await
}

/// RivetKit's native module sends its default at each start beside a local node. That must not undo what an operator has set.
fn is_from_starting_runner(request: &RouteRequest) -> bool {
    let headers = &request.head.headers;
    let defaults = [
        json!({ "drain_on_version_upgrade": true }),
        json!({ "datacenters": { DATACENTER: { "drain_on_version_upgrade": true, "normal": {} } } }),
    ];
    !headers.contains_key(USER_AGENT)
        && headers.get(ACCEPT).is_some_and(|accepted| accepted == "*/*")
        && request.json().is_ok_and(|body: Value| defaults.contains(&body))
}

pub(crate) async fn remove(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, runners) = (namespace_of(gateway, request)?, access::runners(gateway)?);
    runners
        .remove_pool(&namespace, &request.placeholder(0, "pool name")?)
        .await?;
    Ok(json_of(&json!({})))
}

/// Asks the web server of a pool for the names of its actors.
pub(crate) async fn refresh(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (namespace, name) = (
        namespace_of(gateway, request)?,
        request.placeholder(0, "pool name")?,
    );
    access::runners(gateway)?
        .refresh_serverless(&namespace, &name)
        .await?;
    Ok(json_of(&json!({})))
}

/// Tests a web server, and stores nothing.
pub(crate) async fn check(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let settings: ServerlessSettings = from_json::read(&request.body)
        .map_err(|_| HttpError::bad_request(r#"the body must be like {"url":"https://…","headers":{}}"#))?;
    let serverless = settings.at(gateway, &request.head);
    Ok(json_of(
        &match access::runners(gateway)?.check_serverless(&serverless).await {
            Ok(version) => json!({ "success": { "version": version } }),
            Err(message) => json!({ "failure": { "error": { "message": message } } }),
        },
    ))
}

async fn details(
    runners: &Runners,
    namespace: &str,
    name: &str,
    pools: &Pools,
) -> Result<Response, HttpError> {
    let Some(pool) = pools.pools.get(name) else {
        let message = format!("there is no pool {}", shown(name));
        return Err(HttpError::new("api", code::NOT_FOUND, message));
    };
    let plain = PlainRunners::of(runners, namespace).decisions().await?;
    let mut details = json!(PoolDetails {
        pool: view_of(runners, namespace, name, pool, plain.get(name).copied()),
        names: pools.names.iter().cloned().collect(),
        endpoint_config_changed: true
    });
    details["pool"] = with_eviction(
        details["pool"].take(),
        runners.evictions(namespace).await?.get(name),
    );
    Ok(json_of(&details))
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
    // Rivet 2.3 also has this setting inside the variant.
    let drains = (settings.drain_on_version_upgrade)
        .or_else(|| settings.serverless.as_ref()?.drain_on_version_upgrade)
        .or_else(|| settings.normal.as_ref()?["drain_on_version_upgrade"].as_bool());
    let admin = gateway
        .backend
        .authorize(call::bearer(&request.headers), Scope::Admin, None);
    let serverless = match settings.serverless {
        Some(wanted) => {
            admin?;
            Some(Some(wanted.at(gateway, request)))
        }
        // A runner says this at each start.
        None => settings.normal.filter(|_| admin.is_ok()).map(|_| None),
    };
    Ok((drains, serverless))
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

fn serverless_view(pool: &Pool) -> Option<ServerlessView> {
    pool.serverless.as_ref().map(|to| ServerlessView {
        url: to.url.clone(),
        request_lifespan: to.lifespan_s,
    })
}

fn view_of(runners: &Runners, namespace: &str, name: &str, pool: &Pool, plain: Option<Plain>) -> PoolView {
    let own = Vec::from_iter(
        runners
            .list(Some(namespace))
            .into_iter()
            .filter(|runner| runner.pool == name),
    );
    PoolView {
        name: name.to_owned(),
        drain_on_version_upgrade: pool.drains_on_upgrade,
        allow_plain: plain.is_some_and(|plain| plain != Plain::Refused),
        allowed_at_upgrade: plain == Some(Plain::AllowedAtUpgrade),
        serverless: serverless_view(pool),
        runners: own.len(),
        actors: own.iter().map(|runner| u64::from(runner.actors)).sum(),
    }
}
