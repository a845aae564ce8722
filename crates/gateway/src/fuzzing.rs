//! Entries to the decoders of this crate for the fuzzer of the workspace. Each decodes arbitrary bytes, checks the
//! properties of the decoder, and returns the outcome as a text.
//!
//! Not a part of the public interface.

use std::fmt::Display;

use http::header::{HeaderMap, HeaderValue, SEC_WEBSOCKET_PROTOCOL};

use crate::codec::cbor::{self, CborError, Writer, from_json, json, rewrite};
use crate::codec::frames::{Dialect, Encoding};
use crate::codec::{bare, percent};
use crate::http::address;
use crate::routes::actor::manager;
use crate::{call, socket};

fn outcome<T, E: Display>(result: &Result<T, E>) -> String {
    match result {
        Ok(_) => "read".to_owned(),
        Err(error) => error.to_string(),
    }
}

/// CBOR is converted to valid JSON, or refused.
pub fn cbor(bytes: &[u8]) -> String {
    let whole = cbor::whole(bytes);
    let mut out = Vec::new();
    let shown = json::write(bytes, &mut out);
    if whole.is_ok() && shown.is_ok() {
        serde_json::from_slice::<serde::de::IgnoredAny>(&out).expect("the output is JSON");
    }
    let field = cbor::field(bytes, "args");
    if let Ok(Some(range)) = &field {
        assert!(range.end <= bytes.len());
    }
    format!("{}; {}; {}", outcome(&whole), outcome(&shown), outcome(&field))
}

/// Rewritten CBOR is CBOR again.
pub fn cbor_rewrite(bytes: &[u8]) -> String {
    let mut outcomes = String::new();
    for flag in [false, true] {
        for result in [rewrite::inbound(bytes, flag), rewrite::outbound(bytes, flag)] {
            if let Ok(item) = &result {
                cbor::whole(item).expect("the rewritten item is CBOR");
                // A single value is wrapped in an array, which may add one level too many. The actor refuses that.
                match cbor::whole(&rewrite::arguments(item.clone())) {
                    Ok(_) | Err(CborError::Depth { .. }) => {}
                    Err(error) => panic!("arguments are no CBOR: {error}"),
                }
            }
            outcomes += &outcome(&result);
        }
    }
    outcomes
}

/// JSON is converted to CBOR, and that to JSON again.
pub fn json(bytes: &[u8]) -> String {
    let converted = from_json::convert(bytes, Writer::Any);
    if let Ok(item) = &converted {
        cbor::whole(item).expect("JSON becomes CBOR");
        json::write(item, &mut Vec::new()).expect("and JSON again");
    }
    if let Ok(Some(item)) = &from_json::convert_member(bytes, "args", Writer::JavaScript) {
        cbor::whole(item).expect("a member becomes CBOR");
    }
    outcome(&converted)
}

/// Requests and frames in BARE.
pub fn bare(bytes: &[u8]) -> String {
    let action = bare::action_request(bytes);
    let queue = bare::queue_request(bytes).map(drop);
    format!("{}; {}", outcome(&action), outcome(&queue))
}

fn frame(encoding: Encoding, bytes: &[u8]) -> String {
    let mut outcomes = String::new();
    for modern in [false, true] {
        outcomes += &outcome(
            &Dialect::new(encoding, modern, Writer::JavaScript)
                .read(bytes)
                .map(drop),
        );
    }
    outcomes
}

/// Frames of a connection in JSON.
pub fn frame_json(bytes: &[u8]) -> String {
    frame(Encoding::Json, bytes)
}

/// Frames of a connection in CBOR.
pub fn frame_cbor(bytes: &[u8]) -> String {
    frame(Encoding::Cbor, bytes)
}

/// Frames of a connection in BARE.
pub fn frame_bare(bytes: &[u8]) -> String {
    frame(Encoding::Bare, bytes)
}

/// Paths and queries that address an actor, with tokens in them.
pub fn address(bytes: &[u8]) -> String {
    let Ok(uri) = http::Uri::try_from(bytes) else {
        return "no address".to_owned();
    };
    match address::parse(&uri, &HeaderMap::new()) {
        Ok(found) => format!("{}", found.is_some()),
        Err(error) => format!("{}.{}", error.error().group, error.error().code),
    }
}

/// The sub-protocols of an upgrade.
pub fn sub_protocols(bytes: &[u8]) -> String {
    let Ok(value) = HeaderValue::from_bytes(bytes) else {
        return "no header".to_owned();
    };
    let headers = HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, value)]);
    socket::read_sub_protocols(&headers)
}

/// Percent encodings of paths and of queries.
pub fn percent(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return "no text".to_owned();
    };
    let (path, form) = (percent::path(text), percent::form(text));
    format!("{}; {}", outcome(&path), outcome(&form))
}

/// A request to the manager API: the first line is the query, the rest is the body.
pub fn manager(bytes: &[u8]) -> String {
    let (query, body) = match bytes.iter().position(|&byte| byte == b'\n') {
        Some(end) => (&bytes[..end], &bytes[end + 1..]),
        None => (bytes, &[][..]),
    };
    manager::read(&String::from_utf8_lossy(query), body)
}

/// A trace context is ignored, or passed on unchanged.
pub fn trace(bytes: &[u8]) -> String {
    let mut headers = HeaderMap::new();
    let Ok(value) = HeaderValue::from_bytes(bytes) else {
        return "no header".to_owned();
    };
    headers.insert("traceparent", value);
    let trace = call::trace(&headers);
    if trace == [0; 25] {
        return "none".to_owned();
    }
    let hex = data_encoding::HEXLOWER.encode(&trace);
    let sent = String::from_utf8_lossy(bytes).replace('-', "");
    assert!(sent.contains(&hex), "{sent} became {hex}");
    "read".to_owned()
}
