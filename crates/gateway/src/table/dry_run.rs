//! Refuses a dry run that a route does not have. A route that ignored it would make the change that its sender only wanted to try.
//!
//! Not here: actions, queue messages and raw requests, whose query, headers and body belong to the application.

use std::collections::BTreeMap;

use axum::extract::Request;
use clinch_types::limits::STATE_MAX;
use http::{HeaderMap, Uri};
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::codec::cbor::from_json;
use crate::codec::percent;
use crate::http::address::shown;
use crate::http::body::{ACTION_MAX, Bodies};
use crate::http::error::HttpError;

/// The names that other APIs use, in small letters and without punctuation.
const NAMES: [&str; 9] = [
    "dryrun",
    "dry",
    "isdryrun",
    "xdryrun",
    "rvtdryrun",
    "validateonly",
    "whatif",
    "noop",
    "simulate",
];

fn is_name(name: &str) -> bool {
    let letters = name
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .map(|letter| letter.to_ascii_lowercase());
    NAMES.iter().any(|known| letters.clone().eq(known.chars()))
}

fn refuse(what: &str, name: &str, value: &str) -> Result<(), HttpError> {
    if !is_name(name)
        || ["false", "0", "no", "off", "none", "null"]
            .iter()
            .any(|no| value.eq_ignore_ascii_case(no))
    {
        return Ok(());
    }
    Err(HttpError::invalid_input(format!(
        "nothing was changed: the {what} {} asks for a dry run, which is not supported here. Remove it to make the change",
        shown(name)
    )))
}

fn refuse_in_form(form: &str) -> Result<(), HttpError> {
    form.split(['&', ';', '?']).try_for_each(|part| {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        refuse("parameter", &percent::form(name).unwrap_or_default(), value)
    })
}

/// Looks at pairs between commas or braces: preferences, or JSON whose quotes a shell has removed.
fn refuse_in_list(what: &str, list: &str) -> Result<(), HttpError> {
    list.split([',', ';', '{', '}']).try_for_each(|part| {
        let (name, value) = part.split_once([':', '=']).unwrap_or((part, ""));
        refuse(what, name.trim(), value.trim().trim_matches(['"', '\'']))
    })
}

/// Looks at the query and the headers. A route that `has_parameter` takes one `dry-run`, and refuses unknown parameters by itself.
pub(crate) fn refuse_in_head(uri: &Uri, headers: &HeaderMap, has_parameter: bool) -> Result<(), HttpError> {
    let query = uri.query().unwrap_or_default();
    if !has_parameter {
        refuse_in_form(query)?;
    } else if percent::pairs(query)
        .filter(|(name, _)| name.starts_with("dry-run"))
        .count()
        > 1
    {
        return Err(HttpError::invalid_input(
            "nothing was changed: give the parameter dry-run only once",
        ));
    }
    for value in headers.get_all("prefer") {
        refuse_in_list("preference", value.to_str().unwrap_or_default())?;
    }
    headers
        .iter()
        .try_for_each(|(name, value)| refuse("header", name.as_str(), value.to_str().unwrap_or_default()))
}

/// Looks at the members of a JSON object and of its `options`, or at the fields of a form, as `curl -d` sends them.
pub(crate) fn refuse_in_body(body: &[u8]) -> Result<(), HttpError> {
    let Ok(members) = from_json::read::<BTreeMap<String, IgnoredAny>>(body) else {
        let text = std::str::from_utf8(body).unwrap_or_default();
        if text
            .trim_start_matches([' ', '\n', '\'', '\u{feff}'])
            .starts_with('{')
        {
            refuse_in_list("member", text)?;
        }
        return refuse_in_form(text);
    };
    if !members.keys().any(|name| is_name(name) || name == "options") {
        return Ok(());
    }
    let Ok(values) = from_json::read::<BTreeMap<String, Value>>(body) else {
        return members.keys().try_for_each(|name| refuse("member", name, ""));
    };
    let options = values.get("options").and_then(Value::as_object);
    let mut all = values.iter().chain(options.into_iter().flatten());
    all.try_for_each(|(name, value)| refuse("member", name, value.to_string().trim_matches('"')))
}

/// Looks at a request that has no row, as those of the inspector. Its handler applies its own limit to the body.
pub(crate) async fn refuse_in(request: Request, bodies: &Bodies) -> Result<Request, HttpError> {
    if request.method().is_safe() {
        return Ok(request);
    }
    let (head, body) = request.into_parts();
    refuse_in_head(&head.uri, &head.headers, false)?;
    let body = bodies.read(body, STATE_MAX + ACTION_MAX).await?;
    refuse_in_body(&body.bytes)?;
    Ok(Request::from_parts(head, body.bytes.into()))
}
