//! Writes the JSON of a client so that RivetKit's native runtime reads it as JavaScript would.
//!
//! That runtime makes a `BigInt` of an integer beyond 32 bits, ignores a header that is not ASCII, and has an internal error for deep values.
//! Invariant: the values stay the same. Not here: whether the text is JSON, which the runner says.

use std::fmt::Write as _;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode};

/// The integers that get an exponent. Larger ones stay exact as a `BigInt`.
const WIDE: std::ops::Range<u64> = (1 << 32)..(1 << 53);
/// The most lists and objects around a value that the runtime reads.
pub(super) const DEPTH_MAX: usize = 127;
const PARAMS_PROTOCOL: &str = "rivet_conn_params.";

/// Adds `e0` to each wide integer: with `.0` the runtime would round the largest ones. Returns how deeply the text is nested.
pub(crate) fn keep_numbers(json: &mut Vec<u8>) -> usize {
    let (mut ends, mut at) = (Vec::new(), 0);
    let (mut depth, mut deepest) = (0_usize, 0);
    while let Some(byte) = json.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'[' | b'{' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'"' => {
                while let Some(&inner) = json.get(at).filter(|inner| **inner != b'"') {
                    at += if inner == b'\\' { 2 } else { 1 };
                }
                at += 1;
            }
            b'0'..=b'9' => {
                while matches!(json.get(at), Some(b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-')) {
                    at += 1;
                }
                let whole = str::from_utf8(&json[start..at])
                    .ok()
                    .and_then(|text| text.parse::<u64>().ok());
                if whole.is_some_and(|whole| WIDE.contains(&whole)) {
                    ends.push(at);
                }
            }
            _ => {}
        }
    }
    if !ends.is_empty() {
        let (mut written, mut from) = (Vec::with_capacity(json.len() + 2 * ends.len()), 0);
        for end in ends {
            written.extend_from_slice(&json[from..end]);
            written.extend_from_slice(b"e0");
            from = end;
        }
        written.extend_from_slice(&json[from..]);
        *json = written;
    }
    deepest
}

/// The header with the parameters of a connection, in ASCII. Clients write it as Latin-1.
pub(super) fn params(header: &[u8]) -> String {
    let mut json = header.to_vec();
    keep_numbers(&mut json);
    let mut text = String::with_capacity(json.len());
    for byte in json {
        if byte.is_ascii() {
            text.push(char::from(byte));
        } else {
            let _ = write!(text, "\\u{byte:04x}");
        }
    }
    text
}

/// A subprotocol of a WebSocket. One of them has the parameters of its connection.
pub(super) fn protocol(protocol: &str) -> String {
    if let Some(encoded) = protocol.strip_prefix(PARAMS_PROTOCOL) {
        let mut json = Vec::from_iter(percent_decode_str(encoded));
        let len = json.len();
        keep_numbers(&mut json);
        if json.len() > len {
            return format!("{PARAMS_PROTOCOL}{}", percent_encode(&json, NON_ALPHANUMERIC));
        }
    }
    protocol.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_wide_integers_get_an_exponent() {
        for (sent, passed, depth) in [
            (
                "[4294967295,4294967296,[-1700000000000]]",
                "[4294967295,4294967296e0,[-1700000000000e0]]",
                2,
            ),
            (
                "[9007199254740991,9007199254740992]",
                "[9007199254740991e0,9007199254740992]",
                1,
            ),
            (
                "[0.1700000000000,1700000000000e1,1e-4294967296]",
                "[0.1700000000000,1700000000000e1,1e-4294967296]",
                1,
            ),
            (
                r#"{"\"[1700000000000\\":1700000000000}"#,
                r#"{"\"[1700000000000\\":1700000000000e0}"#,
                1,
            ),
            (r#"]"\"#, r#"]"\"#, 0),
        ] {
            let mut json = sent.as_bytes().to_vec();
            assert_eq!(keep_numbers(&mut json), depth, "{sent}");
            assert_eq!(json, passed.as_bytes(), "{sent}");
        }
    }

    #[test]
    fn params_of_a_socket_keep_their_numbers() {
        assert_eq!(
            protocol("rivet_conn_params.%5B4294967296%5D"),
            "rivet_conn_params.%5B4294967296e0%5D"
        );
        assert_eq!(protocol("chat.4294967296"), "chat.4294967296");
    }

    #[test]
    fn params_become_ascii() {
        assert_eq!(
            params(b"[\"Jos\xe9\",4294967296]"),
            r#"["Jos\u00e9",4294967296e0]"#
        );
    }
}
