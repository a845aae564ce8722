//! `/actors`, the manager API: finds, creates, lists and destroys actors. JSON in both directions.
//!
//! Older clients look an actor up here before every action, so a look-up by key is one call to its owner and no
//! listing. Unknown parameters and members are ignored, because client generations differ in them.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clinch_runner::{HostedActor, OnDestroy, Runners, UnknownPools};
use clinch_types::hosted::{SKIP_HOOK, is_built_in, is_hosted, shown_name};
use clinch_types::{
    ActorId, ActorInfo, ActorStatus, ActorView, CallError, CallOp, CallReply, Key, Target, code, group,
    limits,
};
use http::Method;
use http::header::{HeaderMap, USER_AGENT};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::status::{self, Crash, status_of};
use crate::audience::Audience;
use crate::backend::{BoxFuture, GatewayCall, ListQuery, Listing, Scope};
use crate::call;
use crate::codec::percent;
use crate::hosted;
use crate::http::address::{self, Create, actor_id, checked_name, key_error, shown};
use crate::http::error::HttpError;
use crate::http::response::{JSON, json_of, respond};
use crate::resolve;
use crate::routes::node::actor_names;
use crate::routes::paging::keep_page;
use crate::routes::parameters::decoded;
use crate::state::Gateway;
use crate::table::RouteRequest;

const DEFAULT_NAMESPACE: &str = "default";
/// The pool that listings show. The record of an actor does not have its own.
const POOL: &str = "default";
/// Timeout of a move to another region. The actor first ends what it does.
const MOVE_MAX: Duration = Duration::from_secs(100);
/// Actors in a page, unless the request has a limit.
const PAGE: u32 = 100;

/// The query parameters that this API knows.
#[derive(Debug, Default, PartialEq, Eq)]
struct Query {
    namespace: String,
    name: Option<String>,
    region: Option<String>,
    key: Option<String>,
    ids: Option<String>,
    cursor: Option<String>,
    limit: Option<String>,
    /// `true` lists the actors of all types.
    all: Option<String>,
}

impl Query {
    fn read(query: &str) -> Result<Self, HttpError> {
        let mut all = Self {
            namespace: DEFAULT_NAMESPACE.to_owned(),
            ..Self::default()
        };
        for (name, value) in percent::pairs(query) {
            let place = match name {
                "namespace" => {
                    all.namespace = decoded(name, value)?;
                    continue;
                }
                "name" => &mut all.name,
                "region" => &mut all.region,
                "key" => &mut all.key,
                "actor_ids" | "actor_id" => {
                    let earlier = all.ids.take().map_or_else(String::new, |ids| ids + ",");
                    all.ids = Some(earlier + &decoded(name, value)?);
                    continue;
                }
                "cursor" => &mut all.cursor,
                "limit" => &mut all.limit,
                "all" => &mut all.all,
                _ => continue,
            };
            *place = Some(decoded(name, value)?);
        }
        Ok(all)
    }

    fn limit(&self) -> Result<u32, HttpError> {
        let Some(text) = &self.limit else {
            return Ok(PAGE);
        };
        match text.parse() {
            Ok(limit) if (1..=limits::LIST_MAX).contains(&limit) => Ok(limit),
            _ => Err(HttpError::invalid_input(format!(
                "limit is {}, it must be 1 to {}",
                shown(text),
                limits::LIST_MAX
            ))),
        }
    }
}

fn admit(gateway: &Gateway, request: &RouteRequest, scope: Scope, namespace: &str) -> Result<(), HttpError> {
    match request.scoped() {
        Some(scoped) => scoped.check_namespace(namespace)?,
        None => gateway
            .backend
            .authorize(request.token(), scope, Some(namespace))?,
    }
    call::known_namespace(gateway, namespace)
}

pub(crate) async fn list(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let query = Query::read(request.query())?;
    // Looking an actor up by its key or id is part of calling it. Listing the actors of others needs more rights.
    let scope = match (&query.ids, &query.key) {
        (None, None) => Scope::Secret,
        _ => Scope::Publishable,
    };
    admit(gateway, request, scope, &query.namespace)?;
    let limit = query.limit()?;
    if let Some(text) = &query.ids {
        let (mut ids, count) = ids(text);
        if count > limits::LIST_MAX as usize {
            return Err(HttpError::invalid_input(format!(
                "{count} actor ids, at most {} are allowed",
                limits::LIST_MAX
            )));
        }
        for old in text.split(',') {
            let found = resolve::imported(gateway, request.token(), old.trim()).await?;
            ids.extend(found.filter(|id| !ids.contains(id)));
        }
        ids.sort_unstable();
        // To the backend an empty list of ids means all actors.
        if ids.is_empty() {
            return Ok(page(gateway, request, &Listing::default()));
        }
        let mut query = ListQuery {
            ids,
            limit: limits::LIST_MAX,
            ..query.listing()
        };
        if let Some(name) = query.name.take() {
            query.name =
                Some(hosted::stored_name(gateway, &query.namespace, checked_name(&name)?, false).await?);
        }
        return listing(gateway, request, query).await;
    }
    if query.all.as_deref() == Some("true") && query.name.is_none() && query.key.is_none() {
        let region = call::region(gateway, query.region.as_deref())?;
        let _permit = gateway.admit()?;
        let mut found = gateway
            .backend
            .list(ListQuery {
                region,
                limit,
                ..query.listing()
            })
            .await?;
        found.actors.retain(|actor| !is_built_in(&actor.info.name));
        return Ok(page(gateway, request, &found));
    }
    let name = query
        .name
        .as_deref()
        .filter(|name| !name.is_empty())
        .ok_or_else(|| HttpError::invalid_input("Name is required when not using actor_ids."))?;
    let name = hosted::stored_name(gateway, &query.namespace, checked_name(name)?, false).await?;
    match &query.key {
        Some(key) => {
            let target = Target::Key {
                namespace: query.namespace.clone(),
                name,
                key: Key::parse(key).map_err(key_error)?,
                create: None,
            };
            let (actors, mut warnings) = match status_of(gateway, target, None).await {
                Ok(status) => (vec![status.view], status.warnings),
                Err(error) if error.is_missing_actor() => Default::default(),
                Err(error) => return Err(error),
            };
            // A warning may quote a stored value.
            warnings.retain(|_| admit(gateway, request, Scope::Secret, &query.namespace).is_ok());
            let found = Listing {
                actors,
                warnings,
                ..Listing::default()
            };
            Ok(page(gateway, request, &found))
        }
        None => {
            let region = call::region(gateway, query.region.as_deref())?;
            let query = ListQuery {
                name: Some(name),
                region,
                limit,
                ..query.listing()
            };
            listing(gateway, request, query).await
        }
    }
}

impl Query {
    fn listing(self) -> ListQuery {
        ListQuery {
            namespace: self.namespace,
            name: self.name.filter(|name| !name.is_empty()),
            region: None,
            ids: Vec::new(),
            cursor: self.cursor.filter(|cursor| !cursor.is_empty()),
            limit: PAGE,
        }
    }
}

/// The valid ids in a list, and the number of all. An invalid id is left out, like one without an actor.
fn ids(text: &str) -> (Vec<ActorId>, usize) {
    let mut ids: Vec<ActorId> = text.split(',').filter_map(|id| id.trim().parse().ok()).collect();
    ids.sort_unstable();
    ids.dedup();
    (ids, text.split(',').count())
}

async fn listing(gateway: &Gateway, request: &RouteRequest, query: ListQuery) -> Result<Response, HttpError> {
    let _permit = gateway.admit()?;
    Ok(page(gateway, request, &gateway.backend.list(query).await?))
}

pub(crate) async fn names(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let namespace = &Query::read(request.query())?.namespace;
    admit(gateway, request, Scope::Publishable, namespace)?;
    let mut names = actor_names(gateway);
    if let Some(runners) = gateway.backend.runners() {
        let hosted = runners.hosted_names(namespace).await?.into_iter();
        names.extend(hosted.map(|name| (name, json!({"metadata": {}}))));
    }
    let mut names = Vec::from_iter(names);
    let pagination = keep_page(request, &mut names, |(name, _)| name)?;
    Ok(json_of(
        &json!({"names": Value::from_iter(names), "pagination": pagination}),
    ))
}

/// The body of PUT and POST.
#[derive(Deserialize)]
struct CreateBody {
    name: String,
    key: Option<String>,
    input: Option<String>,
    datacenter: Option<String>,
    /// The pool, under the names of RivetKit 3 and 2.
    pool: Option<String>,
    runner_name_selector: Option<String>,
}

/// Reads a query and the body of a creation, for the fuzzer.
#[cfg(feature = "fuzzing")]
pub(crate) fn read(query: &str, body: &[u8]) -> String {
    let outcome = |result: Result<(), HttpError>| match result {
        Ok(()) => "read".to_owned(),
        Err(error) => format!("{}.{}", error.error().group, error.error().code),
    };
    let parameters = Query::read(query).and_then(|query| query.limit().map(drop));
    let creation = match crate::codec::cbor::from_json::read::<CreateBody>(body) {
        Ok(body) => {
            let input = body
                .input
                .map_or(Ok(()), |text| decode_input(&text, &HeaderMap::new()).map(drop));
            let key = Key::parse(&body.key.unwrap_or_default())
                .map(drop)
                .map_err(key_error);
            outcome(input.and(key).and(checked_name(&body.name).map(drop)))
        }
        Err(error) => error.to_string(),
    };
    format!("{}; {creation}", outcome(parameters))
}

pub(crate) async fn create(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (parts, query) = (&request.head, Query::read(request.query())?);
    let namespace = query.namespace.as_str();
    admit(gateway, request, Scope::Publishable, namespace)?;
    let wanted: CreateBody = request.json()?;
    if wanted.name.is_empty() {
        return Err(HttpError::invalid_input("the name is empty"));
    }
    let input = wanted.input.map(|text| decode_input(&text, &parts.headers));
    let (input, input_as_sent) = input.transpose()?.unzip();
    let for_hosted = Create {
        input_as_sent: input_as_sent.flatten(),
        pool: wanted.pool.or(wanted.runner_name_selector),
        ..Create::default()
    };
    let create = Create {
        input,
        region: wanted.datacenter,
        ..Create::default()
    };
    let mut spec = call::spec(gateway, create)?;
    let name = hosted::stored_name(gateway, namespace, checked_name(&wanted.name)?, true).await?;
    if is_hosted(&name) {
        spec = hosted::creation(spec, &for_hosted)?;
    }
    let fresh = parts.method == Method::POST;
    let key = match wanted.key {
        // A new actor without a key gets a random one. Its creator finds it by the id or the key in the response.
        None if fresh => Key::new([format!("{:032x}", gateway.backend.draw())]),
        key => Key::parse(&key.unwrap_or_default()),
    };
    let key = key.map_err(key_error)?;
    let mut as_hosted = None;
    if let Some(runners) = gateway.backend.runners().filter(|_| is_hosted(&name)) {
        let actor = HostedActor::by_key(namespace, shown_name(&name), key.clone(), Some(spec.clone()));
        as_hosted = Some((runners, UnknownPools(runners).check(actor).await?));
    }
    let target = Target::Key {
        namespace: namespace.to_owned(),
        name,
        key,
        create: Some(spec),
    };
    let mut call = GatewayCall::resolve(target, None, gateway.config.call_timeout());
    if fresh {
        call.request.op = CallOp::Create;
    }
    let mut reply = call::send(gateway, call.clone()).await;
    let existed = reply.as_ref().map_or_else(
        |error| error.error().is(group::ACTOR, code::DUPLICATE_KEY),
        |reply| !fresh && !reply.meta.created,
    );
    if let (true, Some((runners, actor))) = (existed, as_hosted)
        && runners.create_again(&actor).await
    {
        call.request.op = CallOp::Resolve;
        reply = call::send(gateway, call).await;
    }
    let reply =
        reply.map_err(|error| error.shown_to(Audience::of(gateway, &parts.headers, request.token())))?;
    let info: ActorInfo = status::decoded(&reply.output)?;
    let actor = Actor::of(gateway, &info, None);
    Ok(json_of(
        &json!({"actor": actor, "created": fresh || reply.meta.created}),
    ))
}

/// Reads an input: CBOR in standard base64. Clients before 2.3 write no markers, so what looks like one is a value of
/// the user.
fn decode_input(text: &str, headers: &HeaderMap) -> Result<address::Input, HttpError> {
    let bytes = STANDARD
        .decode(text)
        .map_err(|e| HttpError::bad_request(format!("input is not base64: {e}")))?;
    let old = headers.get(USER_AGENT).is_some_and(|agent| {
        [&b"RivetKit/2.0."[..], b"RivetKit/2.1.", b"RivetKit/2.2."]
            .iter()
            .any(|prefix| agent.as_bytes().starts_with(prefix))
    });
    address::input_of(bytes, !old).map_err(|e| HttpError::bad_request(format!("input: {e}")))
}

/// The actor with the id in the path, for callers who may list the actors of its namespace.
pub(crate) async fn named(gateway: &Gateway, request: &RouteRequest) -> Result<ActorView, HttpError> {
    let namespace = Query::read(request.query())?.namespace;
    admit(gateway, request, Scope::Secret, &namespace)?;
    let id = request.placeholder(0, "path")?;
    let id = resolve::imported(gateway, request.token(), &id)
        .await?
        .map_or_else(|| actor_id(&id), Ok)?;
    // An id does not tell its namespace, and the caller was checked for this one only.
    let found = gateway
        .backend
        .list(ListQuery {
            namespace,
            ids: vec![id],
            limit: 1,
            ..ListQuery::default()
        })
        .await?;
    found.actors.into_iter().next().ok_or_else(|| {
        let message = format!("There is no actor {id} in this namespace.");
        HttpError::new(group::ACTOR, code::NOT_FOUND, message)
    })
}

/// Sends an operation to the owner of an actor that [`named`] has found.
pub(super) async fn ask_owner(gateway: &Gateway, id: ActorId, op: CallOp) -> Result<CallReply, HttpError> {
    call::send(
        gateway,
        GatewayCall::new(Target::Id(id), op, gateway.config.call_timeout()),
    )
    .await
}

pub(crate) async fn show(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let _permit = gateway.admit()?;
    let view = named(gateway, request).await?;
    Ok(json_of(
        &json!({ "actor": Actor::of(gateway, &view.info, Some(&view.status)) }),
    ))
}

pub(crate) async fn destroy(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    if !percent::pairs(request.query()).any(|pair| pair == ("skip-hook", "true")) {
        return change(
            gateway,
            request,
            (CallOp::Destroy, IfPaused::Refuse),
            |runners, actor| Box::pin(runners.destroy(actor, OnDestroy::Run)),
        )
        .await;
    }
    if request.scoped().is_some() {
        let message = "a scoped token cannot skip the hook of an actor: use a secret token";
        return Err(HttpError::new(group::AUTH, code::FORBIDDEN, message));
    }
    change(
        gateway,
        request,
        (CallOp::Destroy, IfPaused::AskOwner),
        |runners, actor| Box::pin(runners.destroy(actor, OnDestroy::Skip)),
    )
    .await
}

pub(crate) async fn sleep(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    change(
        gateway,
        request,
        (CallOp::Sleep, IfPaused::AskOwner),
        |runners, actor| Box::pin(runners.sleep(actor)),
    )
    .await
}

pub(crate) async fn reschedule(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    change(
        gateway,
        request,
        (CallOp::Restart, IfPaused::AskOwner),
        |runners, actor| {
            Box::pin(async {
                runners.sleep(actor).await?;
                runners.reschedule(actor).await
            })
        },
    )
    .await
}

/// What a change does with a TypeScript actor that is paused.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfPaused {
    /// It is on no runner, so its owner can do it alone.
    AskOwner,
    Refuse,
}

type HostedChange = for<'a> fn(&'a Arc<Runners>, &'a HostedActor) -> BoxFuture<'a, Result<(), CallError>>;

/// Changes the actor with the id in the path: a Rust actor with `op`, and a TypeScript actor with `if_hosted`.
async fn change(
    gateway: &Gateway,
    request: &RouteRequest,
    (op, if_paused): (CallOp, IfPaused),
    if_hosted: HostedChange,
) -> Result<Response, HttpError> {
    let ActorInfo { id, name, .. } = named(gateway, request).await?.info;
    if let Some(runners) = gateway.backend.runners().filter(|_| is_hosted(&name))
        && let Some(actor) = runners.hosted_by_id(id).await?
    {
        match call::with_permit(gateway, gateway.config.call_timeout(), if_hosted(runners, &actor)).await {
            Err(error) if if_paused == IfPaused::AskOwner && error.error().is(group::ACTOR, code::PAUSED) => {
                let mut asked = GatewayCall::new(Target::Id(id), op, gateway.config.call_timeout());
                if matches!(asked.request.op, CallOp::Destroy) {
                    asked.request.client.get_or_insert_default().mark(SKIP_HOOK);
                }
                call::send(gateway, asked).await?;
            }
            done => done?,
        }
    } else {
        ask_owner(gateway, id, op).await?;
    }
    Ok(json_of(&json!({})))
}

/// Moves an actor to another region. The response leaves when it is there.
pub(crate) async fn move_to(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let query = Query::read(request.query())?;
    admit(gateway, request, Scope::Secret, &query.namespace)?;
    let region = call::region(gateway, query.region.as_deref())?;
    let region = region.ok_or_else(|| HttpError::invalid_input("the parameter region is missing"))?;
    let id = named(gateway, request).await?.info.id;
    let token = request.token().map(str::to_owned);
    let mut call = GatewayCall::resolve(Target::Id(id), token.clone(), MOVE_MAX);
    call.request.op = CallOp::Move { region };
    call::send(gateway, call).await?;
    // The new region learns from a call that the actor has left the old one.
    let region = gateway.backend.region_name(region);
    status_of(gateway, Target::Id(id), token).await.map_err(|error| {
        let reason = format!(
            "actor {id} has left, but region {region} has not confirmed it: {}",
            error.error()
        );
        CallError::Perhaps { reason }
    })?;
    Ok(json_of(&json!({ "actor_id": id.to_string(), "region": region })))
}

pub(crate) async fn resume(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let id = named(gateway, request).await?.info.id;
    ask_owner(gateway, id, CallOp::Pause { on: false }).await?;
    Ok(json_of(&json!({ "actor_id": id.to_string(), "paused": false })))
}

/// An actor as clients and dashboards see it. The namespace and the pool are there twice, because clients before 3.0
/// use other names. Times are Unix milliseconds.
#[derive(Serialize)]
struct Actor<'a> {
    actor_id: ActorId,
    name: &'a str,
    key: String,
    namespace: &'a str,
    namespace_id: &'a str,
    datacenter: String,
    pool: &'static str,
    runner_name_selector: &'static str,
    crash_policy: &'static str,
    create_ts: u64,
    start_ts: Option<u64>,
    pending_allocation_ts: Option<u64>,
    connectable_ts: Option<u64>,
    sleep_ts: Option<u64>,
    reschedule_ts: Option<u64>,
    destroy_ts: Option<u64>,
    /// Left out in the response to a creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    crash: Option<Crash<'a>>,
}

impl<'a> Actor<'a> {
    fn of(gateway: &Gateway, info: &'a ActorInfo, status: Option<&'a ActorStatus>) -> Self {
        Self {
            status: status.map(ActorStatus::name),
            crash: status.and_then(Crash::of),
            actor_id: info.id,
            name: shown_name(&info.name),
            key: info.key.escaped(),
            namespace: &info.namespace,
            namespace_id: &info.namespace,
            datacenter: gateway.backend.region_name(info.region),
            pool: POOL,
            runner_name_selector: POOL,
            crash_policy: "sleep",
            create_ts: info.created.0,
            // These times are not recorded.
            start_ts: None,
            pending_allocation_ts: None,
            connectable_ts: None,
            sleep_ts: None,
            reschedule_ts: None,
            destroy_ts: None,
        }
    }
}

fn page(gateway: &Gateway, request: &RouteRequest, listing: &Listing) -> Response {
    #[derive(Serialize)]
    struct Page<'a> {
        actors: Vec<Actor<'a>>,
        pagination: Pagination<'a>,
        #[serde(skip_serializing_if = "Option::is_none")]
        warnings: Option<Value>,
    }
    #[derive(Serialize)]
    struct Pagination<'a> {
        cursor: Option<&'a str>,
    }
    let actors = listing.actors.iter();
    let page = Page {
        actors: actors
            .map(|view| Actor::of(gateway, &view.info, Some(&view.status)))
            .collect(),
        pagination: Pagination {
            cursor: listing.cursor.as_deref(),
        },
        warnings: (!listing.warnings.is_empty() && request.scoped().is_none())
            .then(|| status::warnings_of(&listing.warnings)),
    };
    let body = serde_json::to_vec(&page).expect("texts, numbers and ids are always JSON");
    respond(JSON, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_form_decoded_and_unknown_ones_ignored() {
        let query = Query::read("namespace=a+b&name=counter&key=room%2Fa%5C%2Fb&x=%zz&limit=7").unwrap();
        assert_eq!(
            (query.namespace.as_str(), query.name.as_deref()),
            ("a b", Some("counter"))
        );
        assert_eq!(query.key.as_deref(), Some(r"room/a\/b"));
        assert_eq!(query.limit().unwrap(), 7);
        assert_eq!(Query::read("").unwrap().namespace, "default");
        assert!(Query::read("key=%zz").unwrap_err().is("api", "bad_request"));
        for limit in ["0", "1001", "x", "-1"] {
            let query = Query::read(&format!("limit={limit}")).unwrap();
            assert!(query.limit().unwrap_err().is("validation", "invalid_input"));
        }
    }

    #[test]
    fn an_invalid_id_is_left_out_of_a_list_of_ids() {
        let id = "000703ff0123456789abcdef00112233";
        assert_eq!(ids(&format!("{id}, x,,{id}")), (vec![id.parse().unwrap()], 4));
    }

    #[test]
    fn markers_in_an_input_count_only_for_clients_that_write_them() {
        let agent =
            |text: &'static str| HeaderMap::from_iter([(USER_AGENT, http::HeaderValue::from_static(text))]);
        // ["$Undefined", 0]
        let input = STANDARD.encode(b"\x82\x6a$Undefined\0");
        let (decoded, as_sent) = decode_input(&input, &agent("RivetKit/2.3.19")).unwrap();
        assert_eq!((decoded, as_sent.map(|sent| sent.len())), (vec![0xf7], Some(13)));
        assert_eq!(
            decode_input(&input, &agent("RivetKit/2.0.33")).unwrap().0.len(),
            13
        );
        assert!(
            decode_input("*", &HeaderMap::new())
                .unwrap_err()
                .is("api", "bad_request")
        );
        assert!(
            decode_input("gg==", &HeaderMap::new())
                .unwrap_err()
                .is("api", "bad_request")
        );
    }
}
