//! Calls from Rust to hosted actors, in the protocol of RivetKit's clients. Values are converted as between such a client and a Rust actor.

use std::borrow::Cow;

use clinch_runner::{ActionCodec, Request, Upload};
use clinch_types::{ActorError, code, group, limits};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::markers::with_markers;
use crate::codec::cbor::{self, CborError, rewrite};

/// The conversions that [`clinch_runner::Runners`] needs for calls from Rust.
pub const ACTION_CODEC: ActionCodec = ActionCodec {
    request,
    with_markers,
    result,
};

/// Errors of the preload. RivetKit passes on only the group `user`, which would end a Rust step or schedule as a refusal of the program.
const OF_PRELOAD: [&str; 3] = ["actor_overloaded", "queue_not_declared", "state_too_large"];

fn request(action: &str, args: &[u8]) -> Result<Request, ActorError> {
    let args = rewrite::arguments(Cow::Borrowed(args));
    // Only the node of the runner knows whether that reads markers.
    let args = rewrite::outbound(&args, false);
    let args = args.map_err(|error| {
        ActorError::new(group::ACTOR, code::INVALID_REQUEST, format!("arguments: {error}"))
    })?;
    let mut body = Vec::new();
    cbor::head(&mut body, cbor::MAP, 1);
    cbor::text(&mut body, "args");
    body.extend_from_slice(&args);
    let headers = [
        ("x-rivet-encoding", "cbor"),
        ("content-type", "application/octet-stream"),
    ];
    Ok(Request {
        method: "POST".to_owned(),
        path: format!("/action/{}", utf8_percent_encode(action, NON_ALPHANUMERIC)),
        headers: headers
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        body: Upload::Whole(body),
    })
}

fn result(status: u16, body: &[u8], has_markers: bool) -> Result<Vec<u8>, ActorError> {
    let unreadable = |error: CborError| {
        let message =
            format!("the runner has answered with status {status}, and its answer cannot be read: {error}");
        ActorError::new(group::GUARD, code::ANSWER_LOST, message)
    };
    if body.len() > limits::REPLY_MAX {
        let message = format!(
            "the reply has at least {} bytes, at most {} are allowed",
            body.len(),
            limits::REPLY_MAX
        );
        return Err(ActorError::new(group::MESSAGE, code::OUTGOING_TOO_LONG, message));
    }
    let value = |name| -> Result<Option<Vec<u8>>, CborError> {
        let item = cbor::field(body, name)?.map(|range| rewrite::inbound(&body[range], has_markers));
        Ok(item.transpose()?.map(Cow::into_owned))
    };
    if status == 200 {
        return Ok(value("output")
            .map_err(unreadable)?
            .unwrap_or_else(|| vec![cbor::UNDEFINED]));
    }
    let mut json = Vec::new();
    cbor::json::write(body, &mut json).map_err(unreadable)?;
    let error: Value = serde_json::from_slice(&json).unwrap_or_default();
    let text = |name: &str, usual: &str| error[name].as_str().unwrap_or(usual).to_owned();
    let (mut error_group, error_code) = (text("group", group::INTERNAL), text("code", code::INTERNAL_ERROR));
    if error_group == group::USER && OF_PRELOAD.contains(&error_code.as_str()) {
        group::INTERNAL.clone_into(&mut error_group);
    }
    Err(ActorError {
        group: error_group,
        code: error_code,
        message: text("message", "the actor has failed"),
        metadata: value("metadata")
            .ok()
            .flatten()
            .filter(|_| !error["metadata"].is_null()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_is_read_as_a_marker_only_if_its_runner_writes_them() {
        let pair = |first: &str| {
            let mut out = Vec::new();
            cbor::head(&mut out, cbor::ARRAY, 2);
            cbor::text(&mut out, first);
            cbor::text(&mut out, "tea");
            out
        };
        let mut body = Vec::new();
        cbor::head(&mut body, cbor::MAP, 1);
        cbor::text(&mut body, "output");
        body.extend(pair("$$5"));
        assert_eq!(result(200, &body, true).unwrap(), pair("$5"));
        assert_eq!(result(200, &body, false).unwrap(), pair("$$5"));
    }

    #[test]
    fn error_of_the_preload_is_no_refusal_of_the_program() {
        for (name, expected) in [("actor_overloaded", group::INTERNAL), ("sold_out", group::USER)] {
            let mut body = Vec::new();
            cbor::head(&mut body, cbor::MAP, 2);
            for text in ["group", "user", "code", name] {
                cbor::text(&mut body, text);
            }
            let error = result(400, &body, true).unwrap_err();
            assert_eq!((error.group.as_str(), error.code.as_str()), (expected, name));
        }
    }
}
