//! `/queue/NAME`: adds a message to a durable queue of an actor.

use std::time::Duration;

use axum::extract::Request;
use axum::response::Response;
use clinch_types::{CallOp, Wait, code, group, limits, token_headers};
use serde::Deserialize;
use serde_json::json;

use crate::audience::Audience;
use crate::call::{self, broken_output};
use crate::codec::bare;
use crate::codec::cbor::rewrite::{inbound, outbound};
use crate::codec::cbor::{self, CborError, NULL, UNDEFINED, Writer, from_json};
use crate::codec::frames::{Encoding, number_of};
use crate::http::address::Address;
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::{BINARY, JSON, json_of, respond};
use crate::idempotency::{self, RequestKey};
use crate::limits::per_actor;
use crate::state::Gateway;

/// Longest time in ms that a sender may wait until its message is processed: an hour.
const WAIT_MAX_MS: u64 = 3_600_000;

/// The request of a sender.
struct Message {
    /// The version of a BARE request.
    version: u16,
    /// CBOR.
    body: Vec<u8>,
    /// Whether the sender waits until the message is processed.
    wait: bool,
    /// How long it waits, in ms.
    timeout: Option<u64>,
}

/// Adds a message to `queue`, and answers when it is stored or, if the sender waits, processed.
pub(crate) async fn answer(
    gateway: &Gateway,
    request: Request,
    address: Address,
    queue: String,
) -> Result<Response, HttpError> {
    let (parts, body) = request.into_parts();
    let audience = Audience::of(gateway, &parts.headers, address.token.as_deref());
    let encoding = call::encoding_of(&parts.headers)?;
    let modern = call::undoes_markers(&address, &parts.headers);
    let is_trusted = call::is_trusted(gateway, &parts.headers, address.token.as_deref());
    let mut call = call::of_request(gateway, &parts.headers, address.who, address.token)?;
    if !is_trusted && let Some(client) = &mut call.request.client {
        client.mark(token_headers::UNTRUSTED);
    }
    let max = limits::QUEUE_MESSAGE_MAX + ACTION_MAX;
    let body = gateway.bodies.read(body, max).await?;
    let message = decode(encoding, call::writer_of(&parts.headers), &body.bytes)?;
    // The time of the sender begins when its message is durable. Until then the call has the timeout of any other.
    let (wait, wait_ms) = if message.wait {
        let ms = message.timeout.map_or(WAIT_MAX_MS, |ms| ms.min(WAIT_MAX_MS));
        (Wait::DoneWithin(ms), ms)
    } else {
        (Wait::Stored, 0)
    };
    call.timeout += Duration::from_millis(wait_ms);
    call.request.op = CallOp::Push {
        queue,
        body: message.body,
        wait,
    };
    let _permit = if message.wait {
        gateway.admit_sender()?
    } else {
        gateway.admit()?
    };
    let (reply, idempotency) =
        idempotency::send(gateway, call, RequestKey::of(gateway, &parts.headers)).await;
    let tell = |response| idempotency::tell(response, idempotency);
    let reply = match reply {
        Err(error) if error.error().is(group::QUEUE, code::TIMED_OUT) => {
            return tell(encode(encoding, message.version, modern, "timedOut", None));
        }
        Err(error) => return tell(Err(error.shown_to(audience))),
        Ok(reply) => reply,
    };
    per_actor::note_id(&parts.extensions, reply.meta.actor);
    let response = message.wait.then_some(reply.output);
    let response = response.filter(|output| !matches!(output[..], [] | [NULL] | [UNDEFINED]));
    tell(encode(
        encoding,
        message.version,
        modern,
        "completed",
        response.as_deref(),
    ))
}

fn decode(encoding: Encoding, writer: Writer, bytes: &[u8]) -> Result<Message, HttpError> {
    let cbor_error = |e: CborError| HttpError::malformed(format!("the message: {e}"));
    match encoding {
        Encoding::Json => {
            #[derive(Deserialize)]
            struct Options {
                #[serde(default)]
                wait: bool,
                #[serde(default)]
                timeout: Option<f64>,
            }
            let no_object =
                |e: serde_json::Error| HttpError::malformed(format!("the body is not {{\"body\":…}}: {e}"));
            let options: Options = from_json::read(bytes).map_err(no_object)?;
            let body = from_json::convert_member(bytes, "body", writer).map_err(no_object)?;
            let body = body.unwrap_or_else(|| vec![UNDEFINED]);
            Ok(Message {
                version: 0,
                body: inbound(&body, true).map_err(cbor_error)?.into_owned(),
                wait: options.wait,
                // The cast saturates: a negative number or NaN is 0, and one that is too large is the longest time.
                timeout: options.timeout.map(|ms| ms.max(0.0) as u64),
            })
        }
        Encoding::Cbor => {
            let field = |name| {
                let range = cbor::field(bytes, name).map_err(cbor_error)?;
                Ok::<_, HttpError>(range.map(|range| &bytes[range]))
            };
            let body = field("body")?.unwrap_or(&[UNDEFINED]);
            Ok(Message {
                version: 0,
                body: inbound(body, false).map_err(cbor_error)?.into_owned(),
                wait: field("wait")? == Some(&[cbor::TRUE]),
                timeout: field("timeout")?.and_then(number_of),
            })
        }
        Encoding::Bare => {
            let (version, send) =
                bare::queue_request(bytes).map_err(|e| HttpError::malformed(e.to_string()))?;
            let unwrap = version >= bare::VERSION_MARKERS_READ;
            Ok(Message {
                version,
                body: inbound(send.body, unwrap).map_err(cbor_error)?.into_owned(),
                wait: send.wait,
                timeout: send.timeout,
            })
        }
    }
}

fn encode(
    encoding: Encoding,
    version: u16,
    modern: bool,
    status: &str,
    response: Option<&[u8]>,
) -> Result<Response, HttpError> {
    match encoding {
        Encoding::Json => {
            let Some(response) = response else {
                return Ok(json_of(&json!({ "status": status })));
            };
            let mut out = format!("{{\"status\":\"{status}\",\"response\":").into_bytes();
            cbor::json::write(response, &mut out).map_err(broken_output)?;
            out.push(b'}');
            Ok(respond(JSON, out))
        }
        Encoding::Cbor => {
            let mut out = Vec::new();
            cbor::head(&mut out, cbor::MAP, 1 + u64::from(response.is_some()));
            cbor::text(&mut out, "status");
            cbor::text(&mut out, status);
            if let Some(response) = response {
                cbor::text(&mut out, "response");
                out.extend_from_slice(&outbound(response, modern).map_err(broken_output)?);
            }
            Ok(respond(BINARY, out))
        }
        Encoding::Bare => {
            let escape = version >= bare::VERSION_MARKERS_WRITTEN;
            let response = response
                .map(|r| outbound(r, escape))
                .transpose()
                .map_err(broken_output)?;
            Ok(respond(
                BINARY,
                bare::queue_response(version, status, response.as_deref()),
            ))
        }
    }
}
