//! What a scoped token may do in an actor, if its grants name actions or queues, or are read-only. Pure.
//!
//! Invariant: whatever is not allowed here is refused. So a new path below an actor is closed to these tokens.
//! Not here: whether an action takes `&self`, which only its owner knows (`clinch-shard`).

use clinch_types::ActorError;
use http::Method;

use super::Operation::Read;
use super::Resource::ActorGateway;
use super::{Grant, ScopedToken, insufficient};
use crate::codec::percent;
use crate::http::address::{Who, shown};

/// The grants of a token for the calls to one actor. Each is narrowed, and their rights add up.
#[derive(Debug)]
pub(crate) struct Narrowed(Box<[Grant]>);

/// How far something is allowed, from the least to the most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Allowed {
    /// Only if it is an action that takes `&self`.
    IfItReads,
    Fully,
}

impl Narrowed {
    /// `None` if a grant opens the whole actor.
    pub(super) fn of(token: &ScopedToken, who: &Who) -> Option<Self> {
        let actor = match who {
            Who::Id(id) => Some(*id),
            Who::Key { .. } => None,
        };
        let grants = token
            .grants
            .iter()
            .filter(|grant| grant.has(ActorGateway, Read) && grant.covers(actor));
        let is_narrowed = grants.clone().all(Grant::is_narrowed);
        is_narrowed.then(|| Self(grants.cloned().collect()))
    }

    /// Checks a request, or the opening of a WebSocket. `path` is that inside the actor, as sent.
    pub(super) fn request(&self, method: &Method, path: &str) -> Result<Allowed, ActorError> {
        if let Some(action) = posted_to("/action/", method, path) {
            return self.action(&action);
        }
        if let Some(queue) = posted_to("/queue/", method, path) {
            return self.queue(&queue);
        }
        if path != "/connect" {
            return Err(insufficient(format!(
                "the token opens only some actions and queues, and not {method} {}: issue one without `actions`, `queues` and `read_only`",
                shown(path)
            )));
        }
        // A token that only sends messages hears no events.
        if self
            .0
            .iter()
            .any(|grant| grant.actions.is_some() || grant.read_only)
        {
            return Ok(Allowed::Fully);
        }
        Err(insufficient(
            "the token opens only queues: for a connection, issue one with `actions`",
        ))
    }

    /// Checks the call of an action.
    pub(crate) fn action(&self, name: &str) -> Result<Allowed, ActorError> {
        let allowed = self.0.iter().filter_map(|grant| {
            let is_named = match &grant.actions {
                Some(actions) => actions.iter().any(|action| action == name),
                None => grant.read_only,
            };
            is_named.then_some(match grant.read_only {
                true => Allowed::IfItReads,
                false => Allowed::Fully,
            })
        });
        allowed.max().ok_or_else(|| unnamed("action", name))
    }

    fn queue(&self, name: &str) -> Result<Allowed, ActorError> {
        let mut queues = self.0.iter().flat_map(|grant| grant.queues.iter().flatten());
        if queues.any(|queue| queue == name) {
            return Ok(Allowed::Fully);
        }
        Err(unnamed("queue", name))
    }
}

/// The name that follows `prefix` as the last segment of a POST request.
fn posted_to(prefix: &str, method: &Method, path: &str) -> Option<String> {
    let name = path.strip_prefix(prefix)?;
    if method != Method::POST || name.contains('/') {
        return None;
    }
    Some(percent::path(name).ok()?.into_owned())
}

fn unnamed(what: &str, name: &str) -> ActorError {
    insufficient(format!(
        "the token does not name the {what} {}: issue one that has it in `{what}s`",
        shown(name)
    ))
}

/// The refusal of [`Allowed::IfItReads`] for a hosted actor.
pub(crate) fn no_hosted_reads() -> ActorError {
    insufficient(
        "the token is read-only, and any action of a TypeScript actor can write: issue one with `actions` in place of `read_only`",
    )
}

#[cfg(test)]
mod tests {
    use clinch_types::{ActorId, WallMs};
    use serde_json::{Value, json};

    use super::*;

    /// `grants` have only their further fields.
    fn narrowed(grants: &[Value]) -> Option<Narrowed> {
        let grants = Vec::from_iter(grants.iter().cloned().map(|mut grant| {
            grant["resource"] = json!("actor_gateway");
            grant["target"] = json!("any");
            grant["operations"] = json!(["read"]);
            grant
        }));
        let request = serde_json::from_value(json!({ "grants": grants })).unwrap();
        let token = ScopedToken::requested(request, WallMs(0)).unwrap();
        Narrowed::of(&token, &Who::Id(ActorId::default()))
    }

    #[test]
    fn only_the_exact_path_of_a_name_is_open() {
        let named = narrowed(&[json!({ "actions": ["pay"], "queues": ["jobs"] })]).unwrap();
        let is_open = |line: &str| {
            let (method, path) = line.split_once(' ').unwrap();
            named.request(&method.parse::<Method>().unwrap(), path).is_ok()
        };
        for line in [
            "POST /action/pay",
            "POST /action/p%61y",
            "POST /queue/jobs",
            "GET /connect",
        ] {
            assert!(is_open(line), "{line}");
        }
        for line in [
            "GET /action/pay",
            "POST /action/Pay",
            "POST /action/jobs",
            "POST /action/pay/",
            "POST /action/pay/../book",
            "POST /action/pay\\..\\book",
            "POST /action/p%2561y",
            "POST /action//pay",
            "POST /queue",
            "POST /queue/pay",
            "POST /request/action/pay",
            "GET /connect/../websocket",
            "GET /websocket/",
            "GET /metadata",
        ] {
            assert!(!is_open(line), "{line}");
        }
    }

    #[test]
    fn rights_of_grants_add_up() {
        let (reads, pays) = (json!({ "read_only": true }), json!({ "actions": ["pay"] }));
        assert!(narrowed(&[pays.clone(), json!({})]).is_none());
        let both = narrowed(&[reads, pays]).unwrap();
        assert_eq!(
            ["pay", "other"].map(|name| both.action(name).ok()),
            [Some(Allowed::Fully), Some(Allowed::IfItReads)]
        );
        let one_read = narrowed(&[json!({ "read_only": true, "actions": ["get"] })]).unwrap();
        assert_eq!(
            ["get", "other"].map(|name| one_read.action(name).ok()),
            [Some(Allowed::IfItReads), None]
        );
        let sends = narrowed(&[json!({ "queues": ["jobs"] })]).unwrap();
        assert!(sends.action("pay").is_err() && sends.request(&Method::GET, "/connect").is_err());
    }
}
