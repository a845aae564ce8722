//! Errors about a configuration that cannot be parsed: the position and the cause.
//!
//! Invariant: an error never quotes the line of the file, nor a value of a setting that may hold a secret. The parser's
//! own errors would show both.

use clinch_types::text;
use serde::de::DeserializeOwned;

/// Settings whose values are never shown: users write tokens by mistake where only hashes belong.
const SECRET: [&str; 2] = ["tokens", "http.client-endpoint"];

/// An error in a configuration.
#[derive(Debug, thiserror::Error)]
#[error("{place}{cause}")]
pub struct ParseError {
    place: String,
    cause: String,
    /// The cause, without any text of the file.
    bare: String,
}

impl ParseError {
    /// The cause must not quote the file.
    pub(super) fn new(cause: &str) -> Self {
        Self {
            place: String::new(),
            cause: cause.to_owned(),
            bare: cause.to_owned(),
        }
    }

    /// The error for a report that is sent to other people.
    pub fn for_others(&self) -> String {
        format!("{}{}", self.place, self.bare)
    }
}

/// Parses TOML.
///
/// # Errors
/// The position and the cause of the first error.
pub fn parse<T: DeserializeOwned>(toml: &str) -> Result<T, ParseError> {
    toml::from_str(toml).map_err(|error| explained(toml, error))
}

/// Converts a table to a typed value.
///
/// # Errors
/// The setting that is wrong, and the cause.
pub(crate) fn convert<T: DeserializeOwned>(table: toml::Table) -> Result<T, ParseError> {
    table.try_into().map_err(|error| explained("", error))
}

fn explained(toml: &str, mut error: toml::de::Error) -> ParseError {
    // Without its input the error names the setting instead of quoting the line.
    error.set_input(None);
    let said = error.to_string();
    let setting = said
        .rsplit_once("\nin `")
        .map_or("", |(_, rest)| rest.trim_end().trim_end_matches('`'));
    let is_within = |secret: &&&str| {
        let rest = setting.strip_prefix(**secret);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    };
    let (secret, bare) = (SECRET.iter().find(is_within), without_values(error.message()));
    let cause = match secret {
        Some(secret) => format!("{secret}: {bare}"),
        None if !is_about_a_setting(error.message()) => bare.clone(),
        None if setting.is_empty() => with_tuning(error.message(), setting),
        None => format!("{setting}: {}", with_tuning(error.message(), setting)),
    };
    let place = error.span().filter(|_| !toml.is_empty()).map(|span| {
        let before = toml.get(..span.start).unwrap_or(toml);
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        format!("line {line}, column {column}: ")
    });
    ParseError {
        place: place.unwrap_or_default(),
        cause: text::visible(&cause).into_owned(),
        bare,
    }
}

/// Adds the settings of [`Tuning`](crate::Tuning) to a list of the known ones of a section.
fn with_tuning(message: &str, section: &str) -> String {
    let all = toml::Table::try_from(crate::Tuning::default()).unwrap_or_default();
    let known = if section.is_empty() {
        Some(&all)
    } else {
        all.get(section).and_then(toml::Value::as_table)
    };
    let names = known
        .into_iter()
        .flat_map(toml::Table::keys)
        .map(|name| format!("`{name}`"));
    let missing = names.filter(|name| message.starts_with("unknown field") && !message.contains(name));
    missing.fold(message.to_owned(), |message, name| format!("{message}, {name}"))
}

/// Whether the unknown field of a message, if it names one, looks like a setting. Anything else may be a token.
fn is_about_a_setting(message: &str) -> bool {
    let name = message
        .strip_prefix("unknown field `")
        .and_then(|rest| rest.split('`').next());
    name.is_none_or(|name| {
        name.len() <= 32
            && name
                .chars()
                .all(|c| c.is_ascii_lowercase() || matches!(c, '-' | '_'))
    })
}

/// Removes the value from a message like ``unknown variant `x`, expected one of `a`, `b` ``.
fn without_values(message: &str) -> String {
    if message.starts_with("missing field") {
        return message.to_owned();
    }
    let (found, expected) = message.rsplit_once(", expected ").unwrap_or((message, ""));
    let kind = match found.split(['`', '"']).next().unwrap_or_default().trim_end() {
        "" => "invalid value",
        kind => kind,
    };
    match expected {
        "" => kind.to_owned(),
        expected => format!("{kind}, expected {expected}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;

    #[test]
    fn parse_errors_never_show_a_secret() {
        let before = "node = 1\ndata-dir = \"d\"\ncert-dir = \"c\"\nlisten = \"127.0.0.1:7420\"\n";
        for wrong in [
            "tokens = \"sesame\"",
            "tokens = [\"sesame\"]",
            "tokens = sesame",
            "tokens = [{ sesame = \"admin\" }]",
            "[tokens]\nsesame = \"admin\"",
            "[tokens.sesame]\nkind = 1",
            "[[tokens]]\nkind = \"sesame\"",
            "[[tokens]]\nkind = \"sesame, expected sesame\"",
            "[[tokens]]\nkind = \"admin\"\nsha256 = \"sesame\"",
            "[[tokens]]\nkind = \"admin\"\nsha256 = \"sesame",
            "[[tokens]]\nkind = \"admin\"\nsha256 = sesame",
            "[[tokens]]\nkind = \"admin\"\ntoken = \"sesame\"",
            "[[tokens]]\nkind = \"admin\" sha256 = \"sesame\"",
            "[[tokens]]\nsesame",
            "CLINCH_TOKEN=sesame",
            "[http]\nclient-endpoint = [\"http://default:sesame@a\"]",
            "sesame42 = 1",
        ] {
            let toml = format!("{before}{wrong}\n");
            let error = parse::<NodeConfig>(&toml).unwrap_err();
            let said = format!("{error:#} {error:?}");
            assert!(said.starts_with("line "), "{wrong}: {said}");
            assert!(!said.contains("sesame"), "{wrong}: {said}");
            if let Ok(table) = toml.parse::<toml::Table>() {
                let error = convert::<NodeConfig>(table).unwrap_err();
                assert!(
                    !format!("{error:#} {error:?}").contains("sesame"),
                    "{wrong}: {error:#}"
                );
            }
        }
    }

    #[test]
    fn a_mistake_is_shown_with_its_place_its_setting_and_its_value() {
        let said = |toml: &str| parse::<NodeConfig>(toml).unwrap_err().to_string();
        let text = said("node = 1\n  listen = \"10.0.0.1\"\n");
        assert!(
            text.starts_with("line 2, column 12: listen: \"10.0.0.1\""),
            "{text}"
        );
        let text = said("node = 1\nspeed = 9\n");
        assert!(text.contains("line 2") && text.contains("speed"), "{text}");
        let told = parse::<NodeConfig>("node = 1\nspeed = 9\n")
            .unwrap_err()
            .for_others();
        assert!(told.contains("line 2") && !told.contains("speed"), "{told}");
    }
}
