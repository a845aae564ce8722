//! `/action/NAME`: calls an action of an actor.

use std::borrow::Cow;
use std::fmt::Write as _;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use clinch_types::{ActorError, CallMeta, CallOp, CallReply, Target, code, group, limits};
use http::HeaderValue;
use http::header::HeaderName;

use crate::audience::Audience;
use crate::call::{self, broken_output};
use crate::codec::bare;
use crate::codec::cbor::json::Style;
use crate::codec::cbor::rewrite::{arguments, inbound, outbound};
use crate::codec::cbor::{self, CborError, Writer, from_json};
use crate::codec::frames::Encoding;
use crate::codec::plain::Plain;
use crate::http::address::Address;
use crate::http::body::ACTION_MAX;
use crate::http::error::HttpError;
use crate::http::response::{BINARY, JSON, respond};
use crate::idempotency::{self, RequestKey};
use crate::limits::per_actor;
use crate::state::Gateway;

/// The point in the history of the actor at which the response was produced, for checkers and for people.
const TURN: HeaderName = HeaderName::from_static("x-clinch-turn");

/// Calls the action `name`, and answers with its output. The head of the request is checked at once, and is not kept.
pub(crate) fn answer(
    gateway: &Gateway,
    request: Request,
    address: Address,
    name: String,
) -> Result<impl Future<Output = Result<Response, HttpError>>, HttpError> {
    if name.len() > limits::ACTION_NAME_MAX {
        return Err(ActorError::too_long("action name", name.len(), limits::ACTION_NAME_MAX).into());
    }
    let (parts, body) = request.into_parts();
    let plain = call::plain_of(&parts.headers);
    let (encoding, style) = match plain {
        Some(_) => (Encoding::Json, Style::Plain),
        None => (call::encoding_of(&parts.headers)?, Style::Marked),
    };
    let modern = call::undoes_markers(&address, &parts.headers);
    let is_trusted = call::is_trusted(gateway, &parts.headers, address.token.as_deref());
    let mut call = call::of_request(gateway, &parts.headers, address.who, address.token)?;
    if let Some(client) = &mut call.request.client {
        client.may_call_internal = is_trusted;
    }
    let key = RequestKey::of(gateway, &parts.headers);
    let (writer, extensions) = (call::writer_of(&parts.headers), parts.extensions);
    Ok(async move {
        let body = gateway.bodies.read(body, ACTION_MAX).await?;
        let (version, args) = match plain {
            Some(plain) => (0, decode_plain(&plain, &body.bytes, &mut call.request.target)?),
            None => decode(encoding, writer, &body.bytes)?,
        };
        // The connection can use its buffer again. Otherwise it would allocate a new one for each request.
        drop(body);
        call.request.op = CallOp::Action { name, args };
        let began = tokio::time::Instant::now();
        let _permit = gateway.admit()?;
        let (reply, idempotency) = idempotency::send(gateway, call, key).await;
        gateway.metrics.action_seconds.record(began.elapsed());
        let reply = reply.map_err(|error| error.shown_to(Audience::new(is_trusted)).with_style(style));
        let response = reply.and_then(|reply| {
            per_actor::note_id(&extensions, reply.meta.actor);
            encode(encoding, style, version, modern, &reply)
        });
        idempotency::tell(response, idempotency)
    })
}

/// The arguments as the actor decodes them, and the version of a BARE request.
fn decode(encoding: Encoding, writer: Writer, body: &Bytes) -> Result<(u16, Vec<u8>), HttpError> {
    let cbor_error = |e: CborError| HttpError::malformed(format!("arguments: {e}"));
    match encoding {
        Encoding::Json => {
            let args = from_json::convert_member(body, "args", writer)
                .map_err(|e| HttpError::malformed(format!("the body is not {{\"args\":[…]}}: {e}")))?
                .unwrap_or_default();
            Ok((0, unwrapped(args).map_err(cbor_error)?))
        }
        Encoding::Cbor => {
            let field = cbor::field(body, "args")
                .map_err(|e| HttpError::malformed(format!("the body is not a CBOR map with args: {e}")))?;
            let args = field.map_or(&[][..], |range| &body[range]);
            if args.is_empty() {
                return Ok((0, arguments(Cow::Borrowed(args)).into_owned()));
            }
            let args = inbound(args, false).map_err(cbor_error)?;
            Ok((0, arguments(args).into_owned()))
        }
        Encoding::Bare => {
            let (version, args) =
                bare::action_request(body).map_err(|e| HttpError::malformed(e.to_string()))?;
            let args = inbound(args, version >= bare::VERSION_MARKERS_READ).map_err(cbor_error)?;
            Ok((version, arguments(args).into_owned()))
        }
    }
}

/// The arguments in the encoding `plain`. Gives its input to a target that may be created.
fn decode_plain(plain: &Plain, body: &[u8], target: &mut Target) -> Result<Vec<u8>, HttpError> {
    let decoded = plain
        .decode(body)
        .map_err(|e| HttpError::malformed(e.to_string()))?;
    if let Target::Key {
        create: Some(create), ..
    } = target
        && decoded.input.is_some()
    {
        create.input = decoded.input;
    }
    Ok(decoded.args)
}

/// Undoes markers in arguments that came as JSON. Arguments without any are not copied.
fn unwrapped(args: Vec<u8>) -> Result<Vec<u8>, CborError> {
    if args.is_empty() {
        return Ok(arguments(Cow::Owned(args)).into_owned());
    }
    let changed = match inbound(&args, true)? {
        Cow::Owned(changed) => Some(changed),
        Cow::Borrowed(_) => None,
    };
    Ok(arguments(Cow::Owned(changed.unwrap_or(args))).into_owned())
}

/// The response in the encoding of the request.
fn encode(
    encoding: Encoding,
    style: Style,
    version: u16,
    modern: bool,
    reply: &CallReply,
) -> Result<Response, HttpError> {
    // Clients refuse a response without the member.
    let output = cbor::or_undefined(&reply.output);
    if output.len() > limits::REPLY_MAX {
        return Err(HttpError::new(
            group::MESSAGE,
            code::OUTGOING_TOO_LONG,
            format!(
                "the reply has {} bytes, at most {} are allowed",
                output.len(),
                limits::REPLY_MAX
            ),
        ));
    }
    let mut response = match encoding {
        Encoding::Json => json_output(output, style)?,
        Encoding::Cbor => {
            let output = outbound(output, modern).map_err(broken_output)?;
            let mut out = Vec::with_capacity(output.len() + 8);
            cbor::head(&mut out, cbor::MAP, 1);
            cbor::text(&mut out, "output");
            out.extend_from_slice(&output);
            respond(BINARY, out)
        }
        Encoding::Bare => {
            let escape = version >= bare::VERSION_MARKERS_WRITTEN;
            let output = outbound(output, escape).map_err(broken_output)?;
            respond(BINARY, bare::action_response(version, &output))
        }
    };
    response.headers_mut().insert(TURN, turn(&reply.meta));
    Ok(response)
}

/// The output of an action as `{"output":…}`.
pub(crate) fn json_output(output: &[u8], style: Style) -> Result<Response, HttpError> {
    let mut out = Vec::with_capacity(output.len() + 16);
    out.extend_from_slice(b"{\"output\":");
    cbor::json::write_as(output, style, &mut out).map_err(broken_output)?;
    out.push(b'}');
    Ok(respond(JSON, out))
}

fn turn(meta: &CallMeta) -> HeaderValue {
    let CallMeta {
        actor,
        shard,
        epoch,
        version,
        created,
    } = meta;
    let mut text = String::with_capacity(128);
    // Writing into a String does not fail.
    let _ = write!(
        text,
        "actor={actor};shard={shard};epoch={epoch};version={version};created={created}"
    );
    HeaderValue::try_from(text).expect("ids and numbers are ASCII")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_every_encoding_are_one_array() {
        let of =
            |encoding, body: &'static [u8]| decode(encoding, Writer::Any, &Bytes::from_static(body)).unwrap();
        assert_eq!(of(Encoding::Json, b"{\"args\":[1]}"), (0, vec![0x81, 1]));
        assert_eq!(of(Encoding::Json, b"{}"), (0, vec![0x80]));
        assert_eq!(of(Encoding::Json, b"{\"args\":null}"), (0, vec![0x80]));
        assert_eq!(
            of(Encoding::Json, b"{\"args\":[[\"$Undefined\",0]]}"),
            (0, vec![0x81, 0xf7])
        );
        assert_eq!(
            of(Encoding::Cbor, b"\xb9\0\x01\x64args\x81\x05"),
            (0, vec![0x81, 5])
        );
        assert_eq!(of(Encoding::Cbor, b"\xa0"), (0, vec![0x80]));
        assert_eq!(of(Encoding::Cbor, b"\xa1\x64args\xf6"), (0, vec![0x80]));
        // Raw CBOR is never unwrapped, and in BARE only from version 3 on.
        let marker = b"\xa1\x64args\x81\x82\x64$Set\x80";
        assert_eq!(of(Encoding::Cbor, marker).1, marker[6..]);
        assert_eq!(
            of(Encoding::Bare, b"\x02\0\x08\x81\x82\x64$Set\x80"),
            (2, marker[6..].to_vec())
        );
        assert_eq!(
            of(Encoding::Bare, b"\x03\0\x08\x81\x82\x64$Set\x80").1,
            [0x81, 0xd9, 1, 2, 0x80]
        );
    }
}
