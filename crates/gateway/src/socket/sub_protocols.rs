//! The sub-protocols of an upgrade. Browsers cannot set headers on a WebSocket, so clients put the address, the token
//! and the parameters of a connection there.

use std::borrow::Cow;

use http::header::{HeaderMap, SEC_WEBSOCKET_PROTOCOL};

use crate::codec::cbor::{Writer, from_json};
use crate::codec::percent;
use crate::http::address::{self, Address};
use crate::http::error::HttpError;

/// The sub-protocol that all client generations offer. The response selects it if the client does.
pub(super) const PROTOCOL: &str = "rivet";

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SubProtocols {
    /// Whether [`PROTOCOL`] is among them.
    pub(super) rivet: bool,
    pub(super) skips_ready_wait: bool,
    pub(super) encoding: Option<String>,
    params: Option<String>,
    target: Option<String>,
    actor: Option<String>,
    pub(super) token: Option<String>,
    pub(super) inspector_token: Option<String>,
}

impl SubProtocols {
    pub(super) fn read(headers: &HeaderMap) -> Self {
        let mut all = Self::default();
        for value in headers.get_all(SEC_WEBSOCKET_PROTOCOL) {
            for item in value.to_str().unwrap_or_default().split(',').map(str::trim) {
                let Some((name, value)) = item.split_once('.') else {
                    all.rivet |= item == PROTOCOL;
                    all.skips_ready_wait |= item == "rivet_skip_ready_wait";
                    continue;
                };
                let field = match name {
                    "rivet_encoding" => &mut all.encoding,
                    "rivet_conn_params" => &mut all.params,
                    "rivet_target" => &mut all.target,
                    "rivet_actor" => &mut all.actor,
                    "rivet_token" => &mut all.token,
                    "rivet_inspector_token" => &mut all.inspector_token,
                    _ => continue,
                };
                field.get_or_insert_with(|| value.to_owned());
            }
        }
        all
    }

    /// The kind of client that writes the JSON: see [`call::writer_of`](crate::call::writer_of).
    pub(super) fn writer(&self) -> Writer {
        match self.encoding {
            Some(_) => Writer::JavaScript,
            None => Writer::Any,
        }
    }

    /// The connection parameters as CBOR.
    pub(super) fn params(&self) -> Result<Option<Vec<u8>>, HttpError> {
        let Some(text) = &self.params else { return Ok(None) };
        let invalid = |e: &dyn std::fmt::Display| {
            HttpError::new(
                "params",
                "invalid",
                format!("the connection parameters are not JSON: {e}"),
            )
        };
        let json: Cow<'_, str> = percent::path(text).map_err(|e| invalid(&e))?;
        from_json::convert(json.as_bytes(), self.writer())
            .map(Some)
            .map_err(|e| invalid(&e))
    }

    /// The address of the actor: from the path, the query or the headers, or else from the sub-protocols.
    pub(super) fn address(&self, uri: &http::Uri, headers: &HeaderMap) -> Result<Option<Address>, HttpError> {
        if let Some(address) = address::parse(uri, headers)? {
            let token = address.token.or_else(|| self.token.clone());
            return Ok(Some(Address { token, ..address }));
        }
        if self.target.as_deref() != Some("actor") {
            return Ok(None);
        }
        let missing = || HttpError::guard("missing_header", "Missing rivet_actor sub-protocol.");
        let id = self
            .actor
            .as_deref()
            .filter(|id| !id.is_empty())
            .ok_or_else(missing)?;
        Address::of_id(
            id,
            uri.path(),
            uri.query().unwrap_or_default(),
            self.token.clone(),
        )
        .map(Some)
    }
}

/// Reads the sub-protocols in these headers, for the fuzzer.
#[cfg(feature = "fuzzing")]
pub(crate) fn read_all(headers: &HeaderMap) -> String {
    let all = SubProtocols::read(headers);
    let uri = http::Uri::from_static("/websocket/x?y=1");
    let params = all.params().map(|params| params.is_some());
    let address = all.address(&uri, headers).map(|address| address.is_some());
    let outcome = |result: Result<bool, HttpError>| match result {
        Ok(found) => found.to_string(),
        Err(error) => format!("{}.{}", error.error().group, error.error().code),
    };
    format!("{} {}", outcome(params), outcome(address))
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::http::address::Who;

    fn read(protocols: &str) -> SubProtocols {
        let value = HeaderValue::from_str(protocols).unwrap();
        SubProtocols::read(&HeaderMap::from_iter([(SEC_WEBSOCKET_PROTOCOL, value)]))
    }

    #[test]
    fn sub_protocols_are_read_and_unknown_ones_ignored() {
        let all =
            read("rivet,rivet_encoding.bare, rivet_conn_params.%7B%22a%22%3A1%7D,rivet_test_ack_hook.x,x");
        assert!(all.rivet);
        assert_eq!(all.encoding.as_deref(), Some("bare"));
        assert_eq!(all.params().unwrap().unwrap(), [0xa1, 0x61, b'a', 1]);
        assert!(!read("other").rivet);
        assert!(read("rivet_conn_params.%7B").params().is_err());
    }

    #[test]
    fn an_actor_is_addressed_by_sub_protocols_when_the_path_does_not() {
        let id = "000703ff0123456789abcdef00112233";
        let uri: http::Uri = "/websocket/x?y=1".parse().unwrap();
        let by = |protocols: &str| read(protocols).address(&uri, &HeaderMap::new());
        let found = by(&format!(
            "rivet,rivet_target.actor,rivet_actor.{id},rivet_token.t"
        ))
        .unwrap()
        .unwrap();
        assert_eq!(found.who, Who::Id(id.parse().unwrap()));
        assert_eq!(
            (found.path.as_str(), found.query.as_str()),
            ("/websocket/x", "y=1")
        );
        assert_eq!(found.token.as_deref(), Some("t"));
        assert!(
            by("rivet,rivet_target.actor")
                .unwrap_err()
                .is("guard", "missing_header")
        );
        assert_eq!(by("rivet").unwrap(), None);
    }
}
