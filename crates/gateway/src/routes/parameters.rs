//! The query parameters of the routes for regions, copies and runners.

use std::collections::BTreeMap;

use http::Uri;

use crate::codec::percent;
use crate::http::address::shown;
use crate::http::error::HttpError;

/// The decoded parameters of a request. Unknown ones are ignored.
pub(crate) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(crate) fn read(uri: &Uri) -> Result<Self, HttpError> {
        let parts = uri.query().unwrap_or_default().split('&').map(|part| {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            match percent::form(value) {
                Ok(value) => Ok((name.to_owned(), value.into_owned())),
                Err(e) => Err(HttpError::bad_request(format!(
                    "{e} in the parameter {}",
                    shown(name)
                ))),
            }
        });
        parts.collect::<Result<_, _>>().map(Self)
    }

    /// A parameter that is not empty.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// A parameter that is `true` or `false`. Default: `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, HttpError> {
        match self.0.get(name).map(String::as_str) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(HttpError::invalid_input(format!(
                "{name} is {}, it must be true or false",
                shown(other)
            ))),
        }
    }
}
