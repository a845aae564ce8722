//! Fits the arguments and the result of a call from Rust to its runner, whose version only the node with its socket knows.
//!
//! Invariant: the caller's node writes no markers. So a node of release 0.1.3, which ignores the header, passes the arguments on as they are.

use clinch_types::ActorError;

use crate::protocol::{Headers, Protocol};
use crate::runners::ActionCodec;

/// Tells the other node that the body of a request or response has no markers.
const UNMARKED: &str = "x-clinch-from-rust";

/// For a request at the node of the caller, and for its response at the node of the runner.
pub(crate) fn announce(headers: &mut Headers) {
    headers.push((UNMARKED.to_owned(), "1".to_owned()));
}

/// Whether [`announce`] has added its header.
pub(crate) fn is_unmarked(headers: &Headers) -> bool {
    headers.iter().any(|(name, _)| name == UNMARKED)
}

/// At the node of the runner. Returns the body to pass on.
pub(crate) fn fit(
    codec: &ActionCodec,
    protocol: Protocol,
    headers: &mut Headers,
    body: Option<Vec<u8>>,
) -> Result<Option<Vec<u8>>, ActorError> {
    let before = headers.len();
    headers.retain(|(name, _)| name != UNMARKED);
    match body {
        Some(body) if headers.len() < before && protocol.has_markers() => {
            (codec.with_markers)(&body).map(Some)
        }
        body => Ok(body),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_call_from_rust_to_a_runner_that_reads_markers_gets_them() {
        let codec = ActionCodec {
            request: |_, _| unreachable!(),
            with_markers: |_| Ok(b"marked".to_vec()),
            result: |_, _, _| unreachable!(),
        };
        for (protocol, is_from_rust, expected) in [
            (Protocol::Runner7, true, "plain"),
            (Protocol::Envoy6, true, "marked"),
            (Protocol::Envoy8, true, "marked"),
            (Protocol::Envoy8, false, "plain"),
            (Protocol::Envoy9, true, "plain"),
        ] {
            let mut headers = Headers::new();
            if is_from_rust {
                announce(&mut headers);
            }
            let body = fit(&codec, protocol, &mut headers, Some(b"plain".to_vec())).unwrap();
            assert_eq!((body.unwrap(), headers.len()), (expected.as_bytes().to_vec(), 0));
        }
    }
}
