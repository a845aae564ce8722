//! The query parameters of the administrative routes, and of those for runners.

use std::borrow::Cow;
use std::collections::BTreeMap;

use http::Uri;

use crate::codec::percent;
use crate::http::address::shown;
use crate::http::error::HttpError;

/// Decodes the value of a parameter.
pub(crate) fn decoded(name: &str, value: &str) -> Result<String, HttpError> {
    percent::form(value)
        .map(Cow::into_owned)
        .map_err(|e| HttpError::bad_request(format!("{e} in the parameter {}", shown(name))))
}

/// The decoded parameters of a request.
pub(crate) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    /// Ignores unknown parameters.
    pub(crate) fn read(uri: &Uri) -> Result<Self, HttpError> {
        percent::pairs(uri.query().unwrap_or_default())
            .map(|(name, value)| Ok((name.to_owned(), decoded(name, value)?)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    /// Refuses unknown parameters. A change that ignores `dry-run` or `namespace` does more than its sender wants.
    pub(crate) fn read_known(uri: &Uri, known: &[&str]) -> Result<Self, HttpError> {
        let given = Self::read(uri)?;
        let is_unknown = |name: &&String| !name.is_empty() && !known.contains(&name.as_str());
        let Some(unknown) = given.0.keys().find(is_unknown) else {
            return Ok(given);
        };
        let remedy = match known {
            [] => "leave the query out. `GET /openapi.json` says what the body takes".to_owned(),
            _ => format!("it takes {}", known.join(" and ")),
        };
        Err(HttpError::invalid_input(format!(
            "nothing was changed, because this route has no parameter {}: {remedy}",
            shown(unknown)
        )))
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
