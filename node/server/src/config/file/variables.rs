//! `CLINCH_*` environment variables: their names, how their text is parsed, and warnings about unknown ones.

use std::collections::BTreeMap;
use std::ffi::OsString;

use anyhow::Context;
use clinch_types::text;
use toml::Value;

/// How a variable's text becomes a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// A path of a file or folder.
    Path,
    /// An address to listen on, or a URL.
    Address,
    Number,
    NumberOrName,
    Flag,
    FlagOrTime,
    /// One of a few known words, in any case.
    Word,
    /// A name, a folder or a URL, whose case counts. Like a word, it needs no quotes on the command line.
    Name,
    /// Values separated by commas.
    List,
}

/// Settings that a variable can override: all those with a single value or a list. The variable of `a-b` in section `s`
/// is `CLINCH_S_A_B`.
pub(super) const OVERRIDES: &[(&str, Kind)] = &[
    ("node", Kind::Number),
    ("data-dir", Kind::Path),
    ("cert-dir", Kind::Path),
    ("listen", Kind::Address),
    ("advertise", Kind::Text),
    ("gateway", Kind::List),
    ("zone", Kind::Text),
    ("region", Kind::NumberOrName),
    ("capacity", Kind::Number),
    ("code-version", Kind::Number),
    ("insecure", Kind::Flag),
    ("auth", Kind::Word),
    ("log", Kind::Name),
    ("expose-errors", Kind::Flag),
    ("example-actors", Kind::Flag),
    ("trace-keys", Kind::Flag),
    ("drop-unknown-fields", Kind::List),
    ("memory-mib", Kind::Number),
    ("cluster.bootstrap", Kind::FlagOrTime),
    ("cluster.name", Kind::Text),
    ("cluster.expect-nodes", Kind::Number),
    ("cluster.shards", Kind::Number),
    ("cluster.replicas", Kind::Number),
    ("cluster.join", Kind::List),
    ("raft.heartbeat-ms", Kind::Number),
    ("raft.election-min-ms", Kind::Number),
    ("raft.election-max-ms", Kind::Number),
    ("proposer.batch-turns-max", Kind::Number),
    ("proposer.batch-bytes-max", Kind::Number),
    ("proposer.queue-max", Kind::Number),
    ("storage.checkpoint-ms", Kind::Number),
    ("storage.cache-mib", Kind::Number),
    ("storage.retain-mib", Kind::Number),
    ("raft.leases", Kind::Flag),
    ("runners.require-durable", Kind::Flag),
    ("storage.log-mib", Kind::Number),
    ("storage.reserve-mib", Kind::Number),
    ("storage.scrub-mib", Kind::Number),
    ("storage.views-mib", Kind::Number),
    ("storage.verify", Kind::Flag),
    ("storage.engine", Kind::Word),
    ("cluster.replace-after-s", Kind::Number),
    ("cluster.raise-layout-after-s", Kind::Number),
    ("cluster.split-above-mib", Kind::Number),
    ("cluster.regions", Kind::List),
    ("cluster.await-restore", Kind::Flag),
    ("cluster.trust-new-address", Kind::Flag),
    ("moves.bandwidth-mib", Kind::Number),
    ("backup.target", Kind::Name),
    ("backup.keys", Kind::Path),
    ("http.client-endpoint", Kind::Address),
    ("http.allowed-origins", Kind::List),
    ("http.trusted-proxies", Kind::List),
    ("http.cert", Kind::Path),
    ("http.key", Kind::Path),
    ("http.stop-delay-ms", Kind::Number),
    ("http.call-timeout-ms", Kind::Number),
    ("http.header-read-timeout-ms", Kind::Number),
    ("http.body-read-timeout-ms", Kind::Number),
    ("http.drain-timeout-ms", Kind::Number),
    ("http.max-connections", Kind::Number),
    ("http.max-in-flight", Kind::Number),
    ("http.max-sockets", Kind::Number),
    ("http.socket-ping-ms", Kind::Number),
    ("http.socket-silence-ms", Kind::Number),
    ("http.max-large-bodies", Kind::Number),
    ("http.max-unread-bytes", Kind::Number),
    ("http.max-header-bytes", Kind::Number),
    ("http.max-connections-per-address", Kind::Number),
    ("http.max-requests-per-second-per-connection", Kind::Number),
    ("http.max-requests-per-second-per-address", Kind::Number),
    ("http.max-requests-per-second-per-actor", Kind::Number),
    ("http.max-in-flight-per-actor", Kind::Number),
];

/// Variables that other parts of the program read.
const OTHERS: [&str; 16] = [
    "CLINCH_NPM_PACKAGE",
    "CLINCH_IS_LOCAL",
    "CLINCH_BLOCKED_SECONDS",
    "CLINCH_CLUSTER",
    super::FAULTS_CONFIG,
    "CLINCH_FAULTS_DIR",
    "CLINCH_CA_CERT",
    "CLINCH_ENDPOINT",
    "CLINCH_TOKEN",
    "CLINCH_POSTGRES_URL",
    "CLINCH_S3_SINGLE_WRITER",
    "CLINCH_S3_USE_ROLE",
    "CLINCH_CLIENT_SEEDS",
    "CLINCH_CLIENT_CERT_DIR",
    "CLINCH_CLIENT_NAME",
    "CLINCH_CLIENT_NAMESPACE",
];

/// Least similarity of two names, from 0 to 1, at which one is suggested as the correct spelling of the other.
const ALIKE: f64 = 0.6;

pub(super) fn variable(path: &str) -> String {
    format!("CLINCH_{}", path.to_ascii_uppercase().replace(['.', '-'], "_"))
}

/// The section of `clinch start --help` about variables.
pub fn variables_help() -> String {
    let mut lines = vec![
        "Environment variables that override the file (separate the values of a list by commas):".to_owned(),
    ];
    for row in OVERRIDES.chunks(2) {
        let cells: Vec<String> = row
            .iter()
            .map(|(path, _)| format!("{:<52}", variable(path)))
            .collect();
        lines.push(format!("  {}", cells.concat().trim_end()));
    }
    lines.join("\n")
}

/// The variables of this process that override settings.
///
/// # Errors
/// Names a variable that is not UTF-8.
pub(super) fn of_this_process() -> anyhow::Result<BTreeMap<String, String>> {
    let is_read = |name: &str| OVERRIDES.iter().any(|(path, _)| variable(path) == name);
    let ours = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    ours.filter(|(name, _)| is_read(name))
        .map(|(name, value)| match value.into_string() {
            Ok(value) => Ok((name, value)),
            Err(_) => Err(anyhow::anyhow!(
                "the variable {name} is not valid UTF-8: set it again"
            )),
        })
        .collect()
}

/// Parses the text of a variable. `None` when it is empty, as when a script passes on an unset variable.
pub(super) fn parse(kind: Kind, typed: &str) -> anyhow::Result<Option<Value>> {
    let bare = text::setting(typed);
    if bare.is_empty() && !matches!(kind, Kind::Text | Kind::List) {
        return Ok(None);
    }
    let value = match kind {
        Kind::Text | Kind::Address | Kind::Name => Value::String(bare.to_owned()),
        Kind::Word => Value::String(bare.to_ascii_lowercase()),
        // Resolved later: the meaning depends on which folders exist.
        Kind::Path => Value::String(typed.to_owned()),
        Kind::Number => Value::Integer(
            bare.parse()
                .with_context(|| format!("{bare:?} is not a whole number"))?,
        ),
        Kind::NumberOrName => match bare.parse() {
            Ok(number) => Value::Integer(number),
            Err(_) => Value::String(bare.to_owned()),
        },
        Kind::Flag => {
            let flag = bare.to_ascii_lowercase().parse();
            Value::Boolean(flag.with_context(|| format!("{bare:?} is not true or false"))?)
        }
        Kind::FlagOrTime => match bare.to_ascii_lowercase().parse() {
            Ok(flag) => Value::Boolean(flag),
            Err(_) => Value::String(bare.to_owned()),
        },
        Kind::List => {
            let items = bare.split(',').map(text::setting).filter(|item| !item.is_empty());
            Value::Array(items.map(|item| Value::String(item.to_owned())).collect())
        }
    };
    Ok(Some(value))
}

/// Warns about unknown `CLINCH_*` variables of this process: a mistyped variable has no effect.
pub fn warn_of_unread() {
    for (name, meant) in unread(std::env::vars_os()) {
        match meant {
            Some(meant) => {
                crate::warn!("the variable {name} is unknown and has no effect: is {meant} meant?")
            }
            None => {
                crate::warn!(
                    "the variable {name} is unknown and has no effect: `clinch start --help` lists the variables"
                )
            }
        }
    }
}

/// Unknown `CLINCH_*` variables, each with the most similar known name.
fn unread(environment: impl Iterator<Item = (OsString, OsString)>) -> Vec<(String, Option<String>)> {
    let known: Vec<String> = OVERRIDES.iter().map(|(path, _)| variable(path)).collect();
    let known: Vec<&str> = known.iter().map(String::as_str).chain(OTHERS).collect();
    let ours = environment.filter_map(|(name, value)| {
        let name = name.into_string().ok()?;
        let is_ours =
            name.to_ascii_uppercase().starts_with("CLINCH_") && !name.starts_with("CLINCH_PRELOAD_");
        (is_ours && !known.contains(&name.as_str()) && !is_of_kubernetes(&name, &value.to_string_lossy()))
            .then_some(name)
    });
    ours.map(|name| {
        let typed = name.to_ascii_uppercase().replace(['-', '.'], "_");
        let likeness = |known: &&str| match known[7..].strip_suffix(&typed[7..]) {
            // The name lacks only its section.
            Some(section) if section.ends_with('_') => 1.0,
            _ => strsim::normalized_damerau_levenshtein(&known[7..], &typed[7..]),
        };
        let nearest = known.iter().max_by(|a, b| likeness(a).total_cmp(&likeness(b)));
        let meant = nearest
            .filter(|known| likeness(known) >= ALIKE)
            .map(|known| (*known).to_owned());
        (text::visible(&name).into_owned(), meant)
    })
    .collect()
}

/// Kubernetes sets variables of this form in every container when there is a service named `clinch`.
fn is_of_kubernetes(name: &str, value: &str) -> bool {
    name.contains("_SERVICE_HOST")
        || name.contains("_SERVICE_PORT")
        || name.contains("_PORT_")
        || value.contains("://") && name.ends_with("_PORT")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_text_is_read_as_people_type_it() {
        let read = |kind, typed| parse(kind, typed).unwrap();
        for typed in ["TRUE\r", " true ", "\"True\""] {
            assert_eq!(read(Kind::Flag, typed), Some(true.into()), "{typed:?}");
        }
        assert_eq!(read(Kind::Number, "'7'\r\n"), Some(7.into()));
        assert_eq!(read(Kind::Number, ""), None);
        let list = Value::Array(vec!["a:1".into(), "b:2".into()]);
        for typed in ["a:1,b:2\r", "\"a:1, b:2\"", "\"a:1\",\"b:2\",", "a:1\r\n,b:2"] {
            assert_eq!(read(Kind::List, typed), Some(list.clone()), "{typed:?}");
        }
    }

    #[test]
    fn a_mistyped_variable_is_named_with_the_one_that_is_meant() {
        let meant = |name: &str, value: &str| {
            let found = unread([(name.into(), value.into())].into_iter());
            found
                .into_iter()
                .next()
                .map(|(_, meant)| meant.unwrap_or_default())
        };
        for (typed, right) in [
            ("CLINCH_DATADIR", "CLINCH_DATA_DIR"),
            ("CLINCH_DATA_DRI", "CLINCH_DATA_DIR"),
            ("clinch_data_dir", "CLINCH_DATA_DIR"),
            ("CLINCH_JOIN", "CLINCH_CLUSTER_JOIN"),
            ("CLINCH_GATWAY", "CLINCH_GATEWAY"),
            ("CLINCH_TOKN", "CLINCH_TOKEN"),
            ("CLINCH_LOGS", "CLINCH_LOG"),
            ("CLINCH_MY_OWN_SETTING", ""),
        ] {
            assert_eq!(meant(typed, "x").as_deref(), Some(right), "{typed}");
        }
        for (name, value) in [
            ("CLINCH_NODE", "1"),
            ("CLINCH_CLIENT_NAME", "web"),
            ("CLINCH_PORT", "tcp://10.0.0.1:6420"),
            ("CLINCH_PORT_6420_TCP", "tcp://10.0.0.1:6420"),
            ("CLINCH_SERVICE_HOST", "10.0.0.1"),
            ("PATH", "/bin"),
        ] {
            assert_eq!(meant(name, value), None, "{name}");
        }
    }
}
