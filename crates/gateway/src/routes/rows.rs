//! The rows of the table of routes that the gateway brings. [`Route`] has their defaults.
//!
//! Not here: new administrative routes, which the node adds ([`Backend::routes`](crate::Backend::routes)).

use axum::response::Response;

use super::actor::{kv, manager, stored};
use super::admin::{access, backups, cluster, copies, lost, namespaces, regions, settings};
use super::inspector::pages;
use super::runners::{self, pools};
use super::{auth, node, openapi};
use crate::access::Access::{
    Metrics, Public, Publishable, Scoped, Secret, SecretForActor, SecretInNamespace,
};
use crate::audit::Audit::{IfRefused, Never};
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::{JSON, TEXT, json_of, respond};
use crate::scoped::Need::{Nothing, OnActor, OnAny};
use crate::scoped::Operation::{Create, Delete, List, Read, Update};
use crate::scoped::Resource::{Actor, ActorKv};
use crate::state::Gateway;
use crate::table::{Route, RouteRequest};

/// A row whose handler is an `async fn`.
macro_rules! row {
    ($name:literal, $handler:path) => {
        Route::new($name, |gateway, request| Box::pin($handler(gateway, request)))
    };
}

/// A row whose handler waits for nothing, and so needs no permit.
fn at_once(name: &'static str, handler: fn(&Gateway, &RouteRequest) -> Result<Response, HttpError>) -> Route {
    Route::new(name, move |gateway, request| {
        Box::pin(std::future::ready(handler(gateway, request)))
    })
    .lenient()
    .without_permit()
}

/// The rows that every gateway has.
pub fn built_in_routes() -> Vec<Route> {
    let groups = [
        public(),
        of_actors(),
        of_cluster(),
        of_access(),
        of_namespaces(),
        of_runners(),
    ];
    groups.into_iter().flatten().collect()
}

fn public() -> Vec<Route> {
    let rows = [
        at_once("GET /", |_, _| Ok(respond(TEXT, node::banner()))),
        at_once("GET /health", |_, request| Ok(json_of(&node::health(request)))),
        at_once("GET /ready", node::ready),
        at_once("GET /metadata", |gateway, _| {
            Ok(json_of(&node::metadata(gateway)))
        }),
        at_once("GET /openapi.json", |_, _| Ok(respond(JSON, openapi::document()))),
        // Browser clients load this script on pages of localhost. An empty one avoids an error in the console.
        at_once("GET /devtools/mod.js", |_, _| Ok(respond("text/javascript", ""))),
        at_once("GET /inspector/ui", |_, _| Ok(pages::to_page())),
        at_once("GET /inspector/ui/", |gateway, request| {
            Ok(pages::page(gateway, &request.head.headers))
        }),
        at_once("GET /inspector/ui/icon.svg", |_, _| Ok(pages::icon())),
        at_once("GET /inspector/ui/app.js", |_, _| Ok(pages::script())),
        at_once("GET /inspector/ui/style.css", |_, _| Ok(pages::style())),
        at_once("GET /inspector/ui/js/{module}", pages::module).only_if(pages::has_module),
    ];
    rows.map(|row| row.open_to(Public)).into()
}

/// Their handlers check the namespace, and take the permit.
#[rustfmt::skip]
fn of_actors() -> Vec<Route> {
    let rows = [
        row!("GET /actors", manager::list).open_to(Publishable).or_grant(OnAny(Actor, List)).lenient(),
        row!("PUT /actors", manager::create).open_to(Publishable).or_grant(OnAny(Actor, Create)).lenient().audit(Never),
        row!("POST /actors", manager::create).open_to(Publishable).or_grant(OnAny(Actor, Create)).lenient().audit(Never),
        row!("GET /actors/names", manager::names).open_to(Publishable).or_grant(OnAny(Actor, List)).lenient(),
        row!("GET /actors/stored", stored::answer).open_to(Secret).lenient(),
        row!("GET /actors/{actor_id}", manager::show).open_to(SecretForActor).or_grant(OnActor(Actor, Read)).lenient(),
        row!("DELETE /actors/{actor_id}", manager::destroy).open_to(SecretForActor).or_grant(OnActor(Actor, Delete)).lenient().audit(Never),
        row!("POST /actors/{actor_id}/sleep", manager::sleep).open_to(SecretForActor).or_grant(OnActor(Actor, Update)).parameters(&["namespace"]),
        row!("POST /actors/{actor_id}/reschedule", manager::reschedule).open_to(SecretForActor).or_grant(OnActor(Actor, Update)).parameters(&["namespace"]),
        row!("POST /actors/{actor_id}/move", manager::move_to).open_to(SecretForActor).lenient(),
        row!("POST /actors/{actor_id}/resume", manager::resume).open_to(SecretForActor).parameters(&["namespace"]),
        row!("GET /actors/{actor_id}/kv/keys/{key?}", kv::answer).open_to(SecretForActor).or_grant(OnActor(ActorKv, Read)).lenient(),
    ];
    rows.map(Route::without_permit).into()
}

#[rustfmt::skip]
fn of_cluster() -> Vec<Route> {
    vec![
        // These three are needed most under overload.
        at_once("GET /metrics", |gateway, _| Ok(node::metrics(gateway))).open_to(Metrics),
        row!("GET /cluster", cluster::status).lenient().without_permit(),
        row!("GET /cluster/overview", cluster::overview).lenient().without_permit(),
        at_once("GET /health/fanout", |gateway, _| Ok(json_of(&node::fanout(gateway)))),
        row!("POST /cluster/nodes/{node}/{change}", cluster::change_node).lenient().only_if(cluster::has_change),
        row!("POST /cluster/shards/{shard}/split", cluster::split).lenient(),
        row!("PUT /cluster/settings", settings::answer).lenient(),
        row!("POST /cluster/regions", regions::add).lenient(),
        row!("DELETE /cluster/regions", regions::remove).parameters(&["name", "dry-run"]),
        row!("POST /cluster/backup", backups::pass_on).binary(),
        row!("POST /cluster/backup/feed", backups::pass_on).binary().audit(IfRefused),
        row!("POST /cluster/restore", backups::pass_on).binary(),
        row!("POST /cluster/restore/fill", backups::pass_on).binary().audit(IfRefused),
        row!("POST /cluster/resume", backups::resume),
    ]
}

/// Most take no permit: a token must be revoked also while its holder floods the gateway.
fn of_access() -> Vec<Route> {
    vec![
        row!("POST /auth/tokens", auth::issue)
            .open_to(Secret)
            .parameters(&["namespace"])
            .audit(IfRefused),
        at_once("GET /auth/tokens/inspect", |_, request| {
            Ok(auth::inspect(request))
        })
        .open_to(Scoped)
        .or_grant(Nothing),
        row!("GET /cluster/tokens", access::list_tokens)
            .lenient()
            .without_permit(),
        row!("POST /cluster/tokens", access::create_token),
        row!("DELETE /cluster/tokens/{id*}", access::revoke_token).without_permit(),
        row!("PUT /cluster/revoked-clients/{name*}", access::revoke_client).without_permit(),
        row!("DELETE /cluster/revoked-clients/{name*}", access::admit_client).without_permit(),
        row!("POST /cluster/reload", access::reload).without_permit(),
    ]
}

fn of_namespaces() -> Vec<Route> {
    vec![
        at_once("GET /namespaces", namespaces::list),
        row!("PUT /namespaces", namespaces::create).lenient(),
        row!("POST /namespaces", namespaces::create).lenient(),
        row!("GET /namespaces/{namespace}", namespaces::show).lenient(),
        row!("DELETE /namespaces/{namespace}", namespaces::remove),
        row!("GET /namespaces/{namespace}/copy", copies::show).lenient(),
        row!("PUT /namespaces/{namespace}/copy", copies::set).lenient(),
        row!("POST /namespaces/{namespace}/copy", copies::promote).lenient(),
        row!("DELETE /namespaces/{namespace}/copy", copies::remove).lenient(),
        row!("GET /namespaces/{namespace}/lost/{region}", lost::diff).lenient(),
        row!("DELETE /namespaces/{namespace}/lost/{region}", lost::discard).lenient(),
    ]
}

/// For a change, their handlers demand a runner token of the namespace.
#[rustfmt::skip]
fn of_runners() -> Vec<Route> {
    let rows = [
        at_once("GET /runners", runners::list).open_to(SecretInNamespace),
        at_once("GET /envoys", runners::list).open_to(SecretInNamespace),
        at_once("GET /runners/names", runners::names).open_to(SecretInNamespace),
        at_once("GET /pools/{pool}/nodes", runners::of_pool).open_to(SecretInNamespace),
        row!("POST /runners/{key}/drain", runners::drain).open_to(SecretInNamespace).without_permit(),
        at_once("POST /runners/reports", runners::report).open_to(SecretInNamespace).body_max(ACTION_MAX).audit(IfRefused),
        row!("POST /runners/failed-work", runners::keep_failed).open_to(SecretInNamespace).body_max(ACTION_MAX).audit(IfRefused).lenient(),
        at_once("GET /datacenters", pools::datacenters).open_to(SecretInNamespace),
        row!("GET /pools", pools::list).open_to(SecretInNamespace),
        row!("GET /pools/{pool?}", pools::show).open_to(SecretInNamespace),
        row!("PUT /pools/{pool?}", pools::set).open_to(SecretInNamespace).body_max(ACTION_MAX),
        row!("DELETE /pools/{pool?}", pools::remove),
        row!("GET /runner-configs", pools::list_configs).open_to(SecretInNamespace),
        row!("GET /runner-configs/{pool?}", pools::show).open_to(SecretInNamespace),
        row!("PUT /runner-configs/{pool?}", pools::set).open_to(SecretInNamespace).body_max(ACTION_MAX),
        row!("DELETE /runner-configs/{pool?}", pools::remove),
        row!("POST /runner-configs/{pool}/refresh-metadata", pools::refresh),
        row!("POST /runner-configs/serverless-health-check", pools::check).body_max(ACTION_MAX),
    ];
    rows.map(Route::lenient).into()
}
