//! `/inspector/..`: shows one actor to its operators, and lets them change it by hand. JSON in both directions.
//!
//! Invariant: every request needs a token that may list the actors of the namespace, or the inspector token of this
//! actor.
//! Not here: the data of the actor (the backend), pages (`pages`).

mod calls;
mod database;
pub(crate) mod pages;
mod stored;
mod workflows;

use std::fmt::Display;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use clinch_types::{
    ActorInfo, ActorLook, ActorStatus, CallOp, CallReply, Target, TurnsReply, Wait, WallMs, code, group,
    limits,
};
use http::{HeaderMap, Method};
use serde::Deserialize;
use serde_json::json;

use super::actor::action::json_output;
use super::actor::status::{self, Crash, decoded};
use crate::access;
use crate::backend::{GatewayCall, Scope};
use crate::call::{self, bearer, broken_output};
use crate::codec::cbor::rewrite::inbound;
use crate::codec::cbor::{self, ARRAY, UNDEFINED, Writer, from_json};
use crate::codec::otlp;
use crate::codec::percent;
use crate::hosted;
use crate::http::address::{self, Address, Who, shown};
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::{JSON, json_of, respond};
use crate::scoped::{self, ScopedToken};
use crate::state::{Gateway, VERSION};
use crate::table::dry_run;

/// CBOR of `{}`.
const EMPTY_MAP: u8 = 0xa0;
/// The part of an inspection that says why the actor is shown as it is stored.
const NOT_WOKEN: &str = "notWoken";

/// Answers a request below `/inspector`.
pub(crate) async fn answer(
    gateway: &Gateway,
    request: Request,
    address: Address,
) -> Result<Response, HttpError> {
    let path = address
        .path
        .strip_prefix("/inspector/")
        .unwrap_or_default()
        .to_owned();
    let query = address.query.clone();
    let (target, token) = admit(
        gateway,
        request.headers(),
        bearer(request.headers()),
        address.clone(),
    )?;
    access::by_hand(gateway, &request)?;
    let request = dry_run::refuse_in(request, &gateway.bodies).await?;
    if let Some(found) = find_hosted(gateway, &address.who, target.clone(), token.as_deref()).await? {
        return Box::pin(stored::answer(gateway, request, &address, found)).await;
    }
    let actor = Inspected {
        gateway,
        target,
        token,
    };
    if let Some(name) = path.strip_prefix("action/") {
        only(&request, &Method::POST, "POST")?;
        let name = address::decoded(name, "action name")?.into_owned();
        let body = gateway.bodies.read(request.into_body(), ACTION_MAX).await?;
        return actor.run_action(name, &body.bytes).await;
    }
    if let Some(command) = workflows::command_in(&path) {
        only(&request, &Method::POST, "POST")?;
        return workflows::command(&actor, command, request.into_body()).await;
    }
    if let Some(what) = path.strip_prefix("database/") {
        return database::answer(&actor, what, request).await;
    }
    match (request.method(), path.as_str()) {
        (&Method::PATCH, "state") => return actor.replace_state(request.into_body()).await,
        (&Method::POST, "queue") => return actor.push(request.into_body()).await,
        (&Method::DELETE, "queue") => return actor.clear_queues().await,
        _ => {}
    }
    let allow = match path.as_str() {
        "state" => "GET, PATCH",
        "queue" => "GET, POST, DELETE",
        _ => "GET",
    };
    only(&request, &Method::GET, allow)?;
    actor.show(&path, &query).await
}

/// The actor of an upgrade to the inspector, if it is hosted: only RivetKit's own inspector has a WebSocket.
pub(crate) async fn admit_socket<'a>(
    gateway: &'a Gateway,
    headers: &HeaderMap,
    token: Option<&str>,
    address: &Address,
) -> Result<Option<hosted::Hosted<'a>>, HttpError> {
    let (target, token) = admit(
        gateway,
        headers,
        token.or_else(|| bearer(headers)),
        address.clone(),
    )?;
    access::by_hand_over_socket(gateway, headers)?;
    find_hosted(gateway, &address.who, target, token.as_deref()).await
}

/// The actor, if it is hosted. `target` and `token` are those of [`admit`].
async fn find_hosted<'a>(
    gateway: &'a Gateway,
    who: &Who,
    target: Target,
    token: Option<&str>,
) -> Result<Option<hosted::Hosted<'a>>, HttpError> {
    let found = hosted::of_target(gateway, who, target).await?;
    if let (Some(found), Who::Id(id), Some(_)) = (&found, who, token) {
        hosted::check_namespace(gateway, token, found, *id)?;
    }
    Ok(found)
}

fn admit(
    gateway: &Gateway,
    headers: &HeaderMap,
    token: Option<&str>,
    address: Address,
) -> Result<(Target, Option<String>), HttpError> {
    if let Who::Id(id) = &address.who
        && is_own_token(gateway, *id, token)
    {
        // The token has no meaning to the backend, so it is not passed on.
        return Ok((Target::Id(*id), None));
    }
    // Also in the places that the inspector does not read: a gateway without tokens would let the request pass.
    if ScopedToken::of(gateway, scoped::caller::token_in(headers, &address).or(token))?.is_some() {
        return Err(
            scoped::insufficient("a scoped token does not open the inspector: use a secret token").into(),
        );
    }
    let namespace = match &address.who {
        Who::Key { namespace, .. } => Some(namespace.as_str()),
        Who::Id(_) => None,
    };
    gateway
        .backend
        .authorize(token, Scope::Secret, namespace)
        .map_err(|error| match error.group == group::GUARD {
            true => error.into(),
            false => HttpError::new("inspector", "unauthorized", error.message),
        })?;
    access::has_actors(gateway)?;
    // With the token that was checked here, not with that of the address.
    call::admit(gateway, headers, address.who, token.map(str::to_owned))
}

/// Whether a text is an inspector token of this actor.
pub(crate) fn is_own_token(gateway: &Gateway, actor: clinch_types::ActorId, text: Option<&str>) -> bool {
    own_token(gateway, actor, text).is_some()
}

/// The bytes of a text that is an inspector token of this actor.
pub(crate) fn own_token(
    gateway: &Gateway,
    actor: clinch_types::ActorId,
    text: Option<&str>,
) -> Option<[u8; 32]> {
    let token: [u8; 32] = URL_SAFE_NO_PAD.decode(text?).ok()?.try_into().ok()?;
    gateway.backend.opens_inspector(actor, &token).then_some(token)
}

fn only(request: &Request, method: &Method, allow: &'static str) -> Result<(), HttpError> {
    if request.method() != method {
        return Err(HttpError::method(group::ACTOR, allow));
    }
    Ok(())
}

/// The actor of a request, and the token for calls to it.
struct Inspected<'a> {
    gateway: &'a Gateway,
    target: Target,
    token: Option<String>,
}

impl Inspected<'_> {
    async fn send(&self, op: CallOp) -> Result<CallReply, HttpError> {
        let timeout = self.gateway.config.call_timeout();
        let call = GatewayCall {
            token: self.token.clone(),
            ..GatewayCall::new(self.target.clone(), op, timeout)
        };
        call::send(self.gateway, call).await
    }

    async fn output_of(&self, op: CallOp) -> Result<Vec<u8>, HttpError> {
        Ok(self.send(op).await?.output)
    }

    async fn show(&self, path: &str, query: &str) -> Result<Response, HttpError> {
        match path {
            "rpcs" => Ok(json_of(&json!({ "rpcs": self.actions().await? }))),
            "state" => self.parts(&["isStateEnabled", "state"]).await,
            "connections" => self.parts(&["connections"]).await,
            "queue" => self.queue(query).await,
            "summary" => self.summary().await,
            "traces" => self.traces(query).await,
            "workflow-history" => workflows::history(self).await,
            _ => Err(HttpError::new(
                group::ACTOR,
                code::NOT_FOUND,
                format!("There is no {} in the inspector.", shown(path)),
            )),
        }
    }

    async fn actions(&self) -> Result<Vec<String>, HttpError> {
        let info: ActorInfo = decoded(&self.output_of(CallOp::Resolve).await?)?;
        Ok(self.gateway.backend.actions(&info.name))
    }

    /// The queued messages, oldest first: as many as the owner shows, or `limit` if that is less.
    async fn queue(&self, query: &str) -> Result<Response, HttpError> {
        let mut limit = u64::MAX;
        whole_numbers(query, &mut [("limit", &mut limit)])?;
        let all = self.output_of(CallOp::Inspect).await?;
        let mut out = Vec::new();
        write_part(&all, "queue", &mut out)?;
        let mut queue: serde_json::Value = serde_json::from_slice(&out).map_err(|error| {
            tracing::error!(%error, "the queues that an owner reports cannot be decoded");
            HttpError::internal()
        })?;
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        if let Some(messages) = queue["messages"].as_array_mut().filter(|m| m.len() > limit) {
            messages.truncate(limit);
            queue["truncated"] = true.into();
        }
        Ok(json_of(&queue))
    }

    /// An object with these parts of the actor.
    async fn parts(&self, names: &[&str]) -> Result<Response, HttpError> {
        let all = self.output_of(CallOp::Inspect).await?;
        let mut out = Vec::new();
        for name in names {
            member(name, &all, name, &mut out)?;
        }
        if cbor::field(&all, NOT_WOKEN).map_err(broken_output)?.is_some() {
            member(NOT_WOKEN, &all, NOT_WOKEN, &mut out)?;
        }
        out.push(b'}');
        Ok(respond(JSON, out))
    }

    /// The latest turns of the actor that its owner remembers.
    async fn traces(&self, query: &str) -> Result<Response, HttpError> {
        let reply = self.send(turns_of(query)?).await?;
        let TurnsReply { turns, clamped } = decoded(&reply.output)?;
        let otlp = otlp::export(&turns, &reply.meta, VERSION);
        Ok(json_of(&json!({ "otlp": otlp, "clamped": clamped })))
    }

    async fn status(&self) -> Result<ActorLook, HttpError> {
        status::status_of(self.gateway, self.target.clone(), self.token.clone()).await
    }

    async fn summary(&self) -> Result<Response, HttpError> {
        // Read first, because the next call wakes the actor.
        let before = match self.status().await {
            Ok(status) => Some(status),
            Err(error) if error.error().is(group::ACTOR, code::NOT_FOUND) => None,
            Err(error) => return Err(error),
        };
        let all = self.output_of(CallOp::Inspect).await?;
        let status = match before {
            Some(status) if status.view.info.awake => status,
            // The attempt to wake it may have failed, or have found something to warn of.
            Some(mut status) => {
                let after = self.status().await?;
                status.warnings = after.warnings;
                if matches!(after.view.status, ActorStatus::Crashed(_) | ActorStatus::Starting) {
                    status.view = after.view;
                }
                status
            }
            // The call has created the actor, because its target says so.
            None => self.status().await?,
        };
        let rpcs = self.gateway.backend.actions(&status.view.info.name);
        let queue = cbor::field(&all, "queue").map_err(broken_output)?;
        let queue = queue.map_or(&[EMPTY_MAP][..], |range| &all[range]);
        // Tools need these flags, also without databases and workflows.
        let mut out = Vec::new();
        match cbor::field(&all, "isDatabaseEnabled").map_err(broken_output)? {
            Some(_) => member("isDatabaseEnabled", &all, "isDatabaseEnabled", &mut out)?,
            None => out.extend_from_slice(b"{\"isDatabaseEnabled\":false"),
        }
        let is_woken = all != [EMPTY_MAP] && cbor::field(&all, NOT_WOKEN).map_err(broken_output)?.is_none();
        // An actor runs no action before its start has ended, which may be stuck.
        let is_starting = matches!(status.view.status, ActorStatus::Starting)
            && matches!(self.status().await?.view.status, ActorStatus::Starting);
        let runs = match is_woken && !is_starting {
            true => workflows::Runs::of(self).await?,
            // A paused actor shows them, too.
            false if status.warnings.iter().any(|warning| warning.code == code::PAUSED) => {
                workflows::Runs::of(self).await.unwrap_or_default()
            }
            false => workflows::Runs::default(),
        };
        let (has_workflows, state, history) = (runs.0.is_some(), runs.state(), json!(runs.0));
        let flows = format!(
            ",\"isWorkflowEnabled\":{has_workflows},\"workflowState\":{state},\"workflowHistory\":{history}"
        );
        out.extend_from_slice(flows.as_bytes());
        for name in ["isStateEnabled", "state", "connections", "queue", "schedules"] {
            member(name, &all, name, &mut out)?;
        }
        member("queueSize", queue, "size", &mut out)?;
        let ActorLook { view, warnings } = &status;
        let rest = format!(
            ",\"rpcs\":{},\"status\":{},\"crash\":{},\"warnings\":{}}}",
            json!(rpcs),
            json!(view.status.name()),
            json!(Crash::of(&view.status)),
            status::warnings_of(warnings),
        );
        out.extend_from_slice(rest.as_bytes());
        Ok(respond(JSON, out))
    }

    /// Replaces the state of the actor, and answers when the new state is durable.
    async fn replace_state(&self, body: Body) -> Result<Response, HttpError> {
        // The limit of the actor is for the state as CBOR, and JSON may be longer.
        let max = limits::STATE_MAX + ACTION_MAX;
        let body = self.gateway.bodies.read(body, max).await?;
        let state = value(&body.bytes, "state")?;
        let state = state.ok_or_else(|| HttpError::malformed("the body has no \"state\""))?;
        self.output_of(CallOp::ReplaceState { state }).await?;
        Ok(json_of(&json!({ "ok": true })))
    }

    /// Adds a message to a queue, without a check by `can_publish`.
    async fn push(&self, body: Body) -> Result<Response, HttpError> {
        #[derive(Deserialize)]
        struct Queue {
            name: String,
        }
        let max = limits::QUEUE_MESSAGE_MAX + ACTION_MAX;
        let body = self.gateway.bodies.read(body, max).await?;
        let Queue { name } = from_json::read(&body.bytes)
            .map_err(|e| HttpError::malformed(format!("the body has no \"name\" of a queue: {e}")))?;
        let push = CallOp::Push {
            queue: name,
            body: value(&body.bytes, "body")?.unwrap_or_else(|| vec![UNDEFINED]),
            wait: Wait::Stored,
        };
        let id = self.number(push).await?;
        Ok(json_of(&json!({ "ok": true, "id": id.to_string() })))
    }

    /// Removes all messages from the queues, except those that are being processed.
    async fn clear_queues(&self) -> Result<Response, HttpError> {
        let removed = self.number(CallOp::ClearQueues).await?;
        Ok(json_of(&json!({ "ok": true, "removed": removed })))
    }

    /// Calls an operation whose output is a number.
    async fn number(&self, op: CallOp) -> Result<u64, HttpError> {
        let output = self.output_of(op).await?;
        let head = cbor::Head::read(&output, 0).map_err(broken_output)?;
        Ok(head.argument)
    }

    /// Calls an action, without the connection hooks.
    async fn run_action(&self, name: String, body: &Bytes) -> Result<Response, HttpError> {
        let args = match (value(body, "args")?, value(body, "properties")?) {
            (Some(args), None) => args,
            (None, Some(one)) => [&[0x81][..], &one].concat(),
            (None, None) => vec![0x80],
            (Some(_), Some(_)) => {
                return Err(HttpError::malformed("give either args or properties, not both"));
            }
        };
        if args.first().is_none_or(|head| head >> 5 != ARRAY) {
            return Err(HttpError::malformed("args is not an array"));
        }
        let output = self.output_of(CallOp::Action { name, args }).await?;
        json_output(cbor::or_undefined(&output), cbor::json::Style::Marked)
    }
}

/// Reads these numbers from a query. A number that the query does not have keeps its value.
fn whole_numbers(query: &str, numbers: &mut [(&str, &mut u64)]) -> Result<(), HttpError> {
    for (name, value) in percent::pairs(query) {
        if let Some((_, number)) = numbers.iter_mut().find(|(known, _)| *known == name) {
            **number = value.parse().map_err(|_| {
                HttpError::bad_request(format!("{name} is {}, it must be a whole number", shown(value)))
            })?;
        }
    }
    Ok(())
}

/// The operation that reads the turns from `startMs` to `endMs` (Unix milliseconds, both included), at most `limit`.
/// The default is all.
fn turns_of(query: &str) -> Result<CallOp, HttpError> {
    let (mut from, mut to, mut limit) = (0, u64::MAX, u64::from(limits::TURNS_MAX));
    let numbers = &mut [("startMs", &mut from), ("endMs", &mut to), ("limit", &mut limit)];
    whole_numbers(query, numbers)?;
    if from > to {
        return Err(HttpError::bad_request(format!(
            "startMs is {from}, after endMs, which is {to}"
        )));
    }
    let max = limits::TURNS_MAX;
    match u32::try_from(limit) {
        Ok(limit) if (1..=max).contains(&limit) => Ok(CallOp::Turns {
            from: WallMs(from),
            to: WallMs(to),
            limit,
        }),
        _ => Err(HttpError::bad_request(format!(
            "limit is {limit}, it must be 1 to {max}"
        ))),
    }
}

/// A member of a JSON body, as CBOR for the actor.
fn value(body: &Bytes, name: &str) -> Result<Option<Vec<u8>>, HttpError> {
    let bad =
        |e: &dyn Display| HttpError::malformed(format!("the body is not an object with {name:?} in it: {e}"));
    let Some(value) = from_json::convert_member(body, name, Writer::Any).map_err(|e| bad(&e))? else {
        return Ok(None);
    };
    Ok(Some(inbound(&value, true).map_err(|e| bad(&e))?.into_owned()))
}

/// Adds the field `name` of the map `of` to the JSON object in `out`, as its member `shown`.
fn member(shown: &str, of: &[u8], name: &str, out: &mut Vec<u8>) -> Result<(), HttpError> {
    out.push(if out.is_empty() { b'{' } else { b',' });
    out.extend_from_slice(format!("\"{shown}\":").as_bytes());
    write_part(of, name, out)
}

fn write_part(of: &[u8], name: &str, out: &mut Vec<u8>) -> Result<(), HttpError> {
    let range = cbor::field(of, name).map_err(broken_output)?;
    let part = range.map_or(&[UNDEFINED][..], |range| &of[range]);
    cbor::json::write(part, out).map_err(broken_output)
}
