//! A request as the handler of a row gets it: its token is checked, and its body is read.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::OnceLock;

use bytes::Bytes;
use clinch_types::ActorError;
use http::request::Parts;
use serde::de::DeserializeOwned;

use crate::call::bearer;
use crate::codec::cbor::from_json;
use crate::codec::percent;
use crate::http::address::{decoded, shown};
use crate::http::error::HttpError;
use crate::routes::parameters::Parameters;
use crate::scoped::ScopedToken;

/// The request for the handler of a [`Route`](crate::Route).
pub struct RouteRequest {
    pub(crate) head: Parts,
    /// Empty for a `GET`.
    pub(crate) body: Bytes,
    /// The texts for the placeholders of the pattern, not decoded.
    pub(crate) placeholders: Vec<String>,
    pub(super) details: OnceLock<String>,
}

impl RouteRequest {
    /// The path.
    pub fn path(&self) -> &str {
        self.head.uri.path()
    }

    /// The body.
    pub fn bytes(&self) -> &[u8] {
        &self.body
    }

    /// The decoded text for a placeholder of the pattern, counted from 0. `what` names it in an error.
    ///
    /// # Errors
    /// When its percent-encoding is wrong.
    pub fn placeholder(&self, index: usize, what: &str) -> Result<String, ActorError> {
        Ok(decoded(&self.placeholders[index], what)
            .map_err(HttpError::into_error)?
            .into_owned())
    }

    /// A placeholder that is the number of a `what`.
    ///
    /// # Errors
    /// When it is no such number.
    pub fn number<T: FromStr>(&self, index: usize, what: &str) -> Result<T, ActorError> {
        let text = &self.placeholders[index];
        text.parse().map_err(|_| {
            HttpError::bad_request(format!("{} is not the number of a {what}", shown(text))).into_error()
        })
    }

    /// A query parameter. `None` if it is missing or empty.
    ///
    /// # Errors
    /// When it cannot be parsed.
    pub fn parameter<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, ActorError> {
        let given = Parameters::read(&self.head.uri).map_err(HttpError::into_error)?;
        let parse = |text: &str| {
            text.parse().map_err(|why| {
                HttpError::invalid_input(format!("{name} is {}: {why}", shown(text))).into_error()
            })
        };
        given.text(name).map(parse).transpose()
    }

    /// The query parameter `namespace`. Default: `default`.
    ///
    /// # Errors
    /// When the query cannot be read.
    pub fn namespace(&self) -> Result<String, ActorError> {
        Ok(self
            .parameter("namespace")?
            .unwrap_or_else(|| "default".to_owned()))
    }

    /// A query parameter that is `true` or `false`. Default: `false`.
    ///
    /// # Errors
    /// When it has another value.
    pub fn flag(&self, name: &str) -> Result<bool, ActorError> {
        Parameters::read(&self.head.uri)
            .and_then(|given| given.flag(name))
            .map_err(HttpError::into_error)
    }

    /// The query as it was sent.
    pub fn query(&self) -> &str {
        self.head.uri.query().unwrap_or_default()
    }

    /// The body.
    ///
    /// # Errors
    /// When it is not JSON of this type.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, ActorError> {
        from_json::read(&self.body)
            .map_err(|e| HttpError::bad_request(format!("Request is invalid: {e}")).into_error())
    }

    /// Adds to the audit line of a successful request what its path does not say. The first call counts.
    pub fn audit(&self, details: String) {
        self.details.get_or_init(|| details);
    }

    /// The scoped token of the request. It has the grant that the row needs.
    pub(crate) fn scoped(&self) -> Option<&ScopedToken> {
        self.head.extensions.get()
    }

    /// Whether a value passes the filter with these names. Each parameter may be repeated, and may be a list with commas.
    pub(crate) fn filter(&self, names: &[&str]) -> impl Fn(&str) -> bool + use<> {
        let given =
            percent::pairs(self.query()).filter(|(name, list)| names.contains(name) && !list.is_empty());
        let lists =
            Vec::from_iter(given.map(|(_, list)| percent::form(list).unwrap_or_default().into_owned()));
        move |value| {
            lists.is_empty()
                || lists
                    .iter()
                    .any(|list| list.split(',').any(|wanted| wanted == value))
        }
    }

    pub(crate) fn token(&self) -> Option<&str> {
        bearer(&self.head.headers)
    }
}
