//! The check before the state of a hosted actor is replaced by hand.
//!
//! RivetKit's inspector speaks plain JSON: it shows a `Map` or a `Set` as `{}` and a `Date` as text, and stores what it gets.
//! Invariant: a state with such a value is replaced only by force.

use std::time::Duration;

use ciborium::Value as Cbor;
use clinch_runner::{Request, Upload};
use data_encoding::HEXLOWER_PERMISSIVE;
use futures_util::TryStreamExt as _;
use serde_json::{Value as Json, json};

use super::Hosted;
use crate::http::address::shown;
use crate::http::error::HttpError;

/// A plain runner saves a second after a change. The check waits for that.
const SAVE_WAIT: Duration = Duration::from_millis(500);
const ATTEMPTS: usize = 5;
/// Bytes of an answer of the runner.
const ANSWER_MAX: usize = 64 << 20;

/// See the module.
pub(super) struct StateEdit<'a> {
    pub(super) hosted: &'a Hosted<'a>,
    /// The token of the actor's inspector.
    pub(super) token: &'a str,
    pub(super) timeout: Duration,
}

impl StateEdit<'_> {
    pub(super) async fn check(&self) -> Result<(), HttpError> {
        for _ in 0..ATTEMPTS {
            let stored = self.stored().await?;
            if let Some((path, kind)) = lost_value(&stored) {
                let path = shown(&format!("state{path}"));
                return Err(refusal(&format!("{path} is {kind}, which JSON cannot carry")));
            }
            let current = self.ask("GET", "state", Vec::new()).await?;
            if current
                .get("state")
                .is_none_or(|state| is_covered(state, Some(&stored)))
            {
                return Ok(());
            }
            tokio::time::sleep(SAVE_WAIT).await;
        }
        Err(refusal(
            "it has values that are not saved yet, so their types are unknown",
        ))
    }

    async fn stored(&self) -> Result<Cbor, HttpError> {
        let bytes = match self.hosted.runners.state_in_kv(&self.hosted.actor).await? {
            Some(bytes) => Some(bytes),
            None => {
                let query = json!({ "sql": "SELECT hex(state) AS state FROM _rivet_actor_state" });
                let found = self
                    .ask("POST", "database/execute", query.to_string().into())
                    .await?;
                let hex = found["rows"][0]["state"].as_str();
                hex.and_then(|hex| HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok())
            }
        };
        let state = bytes.and_then(|bytes| match bytes.is_empty() {
            true => Some(Cbor::Null),
            false => ciborium::from_reader(&bytes[..]).ok(),
        });
        state.ok_or_else(|| refusal("its stored form cannot be read, so the types of its values are unknown"))
    }

    async fn ask(&self, method: &str, route: &str, body: Vec<u8>) -> Result<Json, HttpError> {
        let request = Request {
            method: method.to_owned(),
            path: format!("/inspector/{route}"),
            headers: vec![("authorization".to_owned(), format!("Bearer {}", self.token))],
            body: Upload::Whole(body),
        };
        let Hosted { runners, actor, .. } = self.hosted;
        let mut answer = runners.request(actor, request, None, self.timeout).await?;
        while answer.body.len() <= ANSWER_MAX
            && let Some(chunks) = &mut answer.chunks
            && let Some(chunk) = chunks.try_next().await?
        {
            answer.body.extend_from_slice(&chunk);
        }
        let status = answer.status;
        let json = serde_json::from_slice(&answer.body)
            .ok()
            .filter(|_| status == 200);
        json.ok_or_else(|| {
            refusal(&format!(
                "its runner does not show it (status {status} for /inspector/{route})"
            ))
        })
    }
}

fn refusal(why: &str) -> HttpError {
    HttpError::invalid_input(format!(
        "the state is not replaced: {why}. Change it in an action, or accept the loss with --force (`?force=true`)"
    ))
}

/// From 2.3 on, RivetKit stores some values as `["$Type", content]`. It doubles the `$` of a real array of that form.
fn marked_type(value: &Cbor) -> Option<&str> {
    match value.as_array()?.as_slice() {
        [Cbor::Text(mark), _] => mark.strip_prefix('$'),
        _ => None,
    }
}

/// The path and the kind of the first value that would not survive JSON.
pub(crate) fn lost_value(value: &Cbor) -> Option<(String, &'static str)> {
    let kind = match (value, marked_type(value)) {
        (Cbor::Tag(0 | 1, _), _) => "a Date",
        (Cbor::Tag(2 | 3, _), _) | (_, Some("BigInt")) => "a BigInt",
        (Cbor::Tag(258, _), _) | (_, Some("Set")) => "a Set",
        (Cbor::Tag(259, _), _) => "a Map",
        (Cbor::Bytes(_) | Cbor::Tag(64..=87, _), _) | (_, Some("ArrayBuffer" | "Uint8Array")) => {
            "binary data"
        }
        (Cbor::Tag(..), _) => "an instance of a class",
        (_, Some("Undefined")) => "undefined",
        (Cbor::Float(number), _) if !number.is_finite() => "not a finite number",
        (Cbor::Array(items), _) => {
            return items.iter().enumerate().find_map(|(index, item)| {
                lost_value(item).map(|(path, kind)| (format!("[{index}]{path}"), kind))
            });
        }
        (Cbor::Map(fields), _) => {
            // A field that is left out is still undefined.
            let mut defined = fields
                .iter()
                .filter(|(_, field)| marked_type(field) != Some("Undefined"));
            return defined.find_map(|(name, field)| {
                let name = name.as_text().unwrap_or_default();
                lost_value(field).map(|(path, kind)| (format!(".{name}{path}"), kind))
            });
        }
        _ => return None,
    };
    Some((String::new(), kind))
}

/// Whether each shown value that could stand for a lost one is stored as what it seems.
fn is_covered(shown: &Json, stored: Option<&Cbor>) -> bool {
    match shown {
        Json::Null => stored.is_some_and(Cbor::is_null),
        // A date.
        Json::String(text) if text.len() == 24 && text.ends_with('Z') => stored.is_some_and(Cbor::is_text),
        Json::Array(items) => {
            let stored_at = |index| stored?.as_array()?.get(index);
            items
                .iter()
                .enumerate()
                .all(|(index, item)| is_covered(item, stored_at(index)))
        }
        Json::Object(fields) => {
            let stored = stored.and_then(Cbor::as_map);
            let by_name: std::collections::BTreeMap<_, _> = stored
                .into_iter()
                .flatten()
                .filter_map(|(name, field)| Some((name.as_text()?, field)))
                .collect();
            // A collection, or binary data.
            let is_doubtful = fields.is_empty() || fields.contains_key("0");
            (stored.is_some() || !is_doubtful)
                && fields
                    .iter()
                    .all(|(name, field)| is_covered(field, by_name.get(name.as_str()).copied()))
        }
        _ => true,
    }
}
