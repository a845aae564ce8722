//! A node's configuration: a TOML file, overridden by `CLINCH_*` variables, then validated as a whole.

#[cfg(test)]
mod any_text;
mod errors;
mod origin;
mod paths;
mod variables;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use clinch_backup::time;
use clinch_types::text;
use toml::{Table, Value};

use crate::platform::input;
use crate::telemetry::log_filter;
use crate::{NodeConfig, Tuning};
pub use errors::ParseError;
use errors::convert;
pub use errors::parse;
use origin::Origin;
pub use paths::argument as path_argument;
use variables::{Kind, OVERRIDES, variable};
pub use variables::{variables_help, warn_of_unread};

/// The variable with the file that `clinch faults` has written for a node. A program's own file would name its real data and cluster.
pub const FAULTS_CONFIG: &str = "CLINCH_FAULTS_CONFIG";

/// Under `clinch faults`, refuses a data directory that is not of that run. The program or a variable may have put its real one back.
pub(crate) fn keep_to_faults(data_dir: &Path) -> anyhow::Result<()> {
    let file = std::env::var_os(FAULTS_CONFIG).map(PathBuf::from);
    if let Some(folder) = file.as_deref().and_then(Path::parent) {
        anyhow::ensure!(
            data_dir.starts_with(folder),
            "the data directory {} may have real data, and `clinch faults` runs this node only inside {}: while {FAULTS_CONFIG} is \
             set, use the settings of `Settings::load`, and do not change their `data_dir` or set CLINCH_DATA_DIR",
            data_dir.display(),
            folder.display()
        );
    }
    Ok(())
}

/// Parses `SECTION.SETTING=VALUE` of the command line to a table with one setting. A word needs no quotes.
pub fn setting(text: &str) -> Result<Table, String> {
    let as_word = |error| {
        let (name, word) = text.split_once('=').unwrap_or_default();
        let (name, word) = (name.trim(), Value::from(word.trim()));
        if OVERRIDES.contains(&(name, Kind::Word)) || OVERRIDES.contains(&(name, Kind::Name)) {
            toml::from_str(&format!("{name}={word}"))
        } else {
            Err(error)
        }
    };
    toml::from_str(text).or_else(as_word).map_err(|error| {
        format!(
            "expected SECTION.SETTING=VALUE, as in raft.heartbeat-ms=100: {}",
            error.message()
        )
    })
}

/// Merges the settings of the command line; later ones override earlier ones.
pub fn settings(all: &[Table]) -> Table {
    let mut table = Table::new();
    all.iter().for_each(|one| merge(&mut table, one));
    table
}

/// Merges the settings of `over` into `under`. Tables are merged, other values are replaced.
pub fn merge(under: &mut Table, over: &Table) {
    for (name, value) in over {
        match (under.get_mut(name), value) {
            (Some(toml::Value::Table(under)), toml::Value::Table(over)) => merge(under, over),
            _ => drop(under.insert(name.clone(), value.clone())),
        }
    }
}

/// All settings of a node, from its file and the variables. [`RunNode::node_from`](crate::RunNode::node_from) starts a node with them.
///
/// A program may change the fields before that. Its changes also hold after a reload.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Settings {
    /// Identity, addresses, tokens and limits.
    pub node: NodeConfig,
    /// The other settings, such as `auth` and `storage.engine`.
    pub tuning: Tuning,
    origin: Option<Arc<Origin>>,
}

impl Settings {
    /// Reads a configuration file and applies the `CLINCH_*` variables of this process. Relative paths in the file are relative to its
    /// folder. The values are validated when the node starts. Under `clinch faults`, it reads the file of that command instead.
    ///
    /// # Errors
    /// When the file cannot be read, is not valid TOML, has an unknown key or a value of the wrong type.
    pub fn load(path: impl AsRef<Path>) -> anyhow::Result<Self> {
        let of_faults = std::env::var_os(FAULTS_CONFIG).map(PathBuf::from);
        let path = of_faults.as_deref().unwrap_or(path.as_ref());
        let settings = read(path).with_context(|| path.display().to_string())?;
        let origin = Some(Arc::new(Origin::new(
            std::path::absolute(path)?,
            settings.clone(),
        )));
        Ok(Self { origin, ..settings })
    }

    /// Settings without a file.
    #[doc(hidden)]
    pub fn new(node: NodeConfig, tuning: Tuning) -> Self {
        Self {
            node,
            tuning,
            origin: None,
        }
    }

    /// Converts a table to the settings of a node.
    ///
    /// # Errors
    /// The setting that is wrong, and the cause.
    #[doc(hidden)]
    pub fn of(mut table: Table) -> Result<Self, ParseError> {
        let region = take_region(&mut table);
        let until = take_bootstrap_time(&mut table).map(|text| time::parse(&text));
        let mut tuning: Tuning = convert(take_tuning(&mut table))?;
        tuning.cluster.bootstrap_until = until.transpose().map_err(|_| {
            ParseError::new("cluster.bootstrap: write true, false, or a time as in \"2026-03-01T12:00:00Z\"")
        })?;
        Ok(Self {
            tuning: Tuning { region, ..tuning },
            node: convert(table)?,
            origin: None,
        })
    }

    /// Checks every value, and the rules between settings.
    #[doc(hidden)]
    pub fn validate(self) -> anyhow::Result<Self> {
        if !self.tuning.log.is_empty() {
            log_filter::parse(&self.tuning.log).context("log")?;
        }
        Ok(Self {
            node: self.node.validate_with(&self.tuning)?,
            tuning: self.tuning.validate()?,
            origin: self.origin,
        })
    }

    /// All settings as JSON, in the structure of the file.
    #[doc(hidden)]
    pub fn to_json(&self) -> serde_json::Result<serde_json::Value> {
        let (mut all, tuning) = (
            serde_json::to_value(&self.node)?,
            serde_json::to_value(&self.tuning)?,
        );
        for (section, settings) in tuning.as_object().into_iter().flatten() {
            match (all[section].as_object_mut(), settings.as_object()) {
                (Some(section), Some(settings)) => section.extend(settings.clone()),
                _ => all[section] = settings.clone(),
            }
        }
        if let (Some(cluster), Some(until)) = (
            all["cluster"].as_object_mut(),
            self.tuning.cluster.bootstrap_until,
        ) {
            cluster.remove("bootstrap-until");
            if self.node.cluster.bootstrap {
                cluster.insert("bootstrap".into(), time::show(until).into());
            }
        }
        Ok(all)
    }
}

/// Like [`Settings::load`], but returns only the [`NodeConfig`]. A node that this process starts with that value also obeys the other
/// settings of the file, and reads the file again at a reload.
///
/// # Errors
/// As [`Settings::load`].
pub fn load(path: &Path) -> anyhow::Result<NodeConfig> {
    Ok(Settings::load(path)?.into_config())
}

/// Like [`Settings::load`], but neither the result nor an error names the file.
pub fn read(path: &Path) -> anyhow::Result<Settings> {
    let bytes = input::read(path, input::SETTINGS_MIB)?;
    let folder = std::path::absolute(path)?
        .parent()
        .map_or_else(|| PathBuf::from("/"), Path::to_path_buf);
    assemble(&text::decode(&bytes)?, &folder, &variables::of_this_process()?)
}

/// The settings of a table, with the `CLINCH_*` variables of this process, except those for the `kept` settings.
pub fn with_variables(table: &Table, kept: &[&str]) -> anyhow::Result<Settings> {
    let mut environment = variables::of_this_process()?;
    environment.retain(|name, _| kept.iter().all(|path| variable(path) != *name));
    assemble(&table.to_string(), Path::new("/"), &environment)
}

/// Builds the settings from the text of a file in `folder` and from variables.
pub(crate) fn assemble(
    text: &str,
    folder: &Path,
    environment: &BTreeMap<String, String>,
) -> anyhow::Result<Settings> {
    let mut table: Table = parse(text)?;
    // Parsed once more from the text, so that errors name the line and column: a table does not have them.
    let from_file = if take_tuning(&mut table.clone()).is_empty()
        && take_region(&mut table.clone()).is_none()
        && take_bootstrap_time(&mut table.clone()).is_none()
    {
        parse::<NodeConfig>(text).map(drop)
    } else {
        Ok(())
    };
    place(&mut table, "", &["data-dir", "cert-dir"], folder)?;
    if let Some(Value::Table(http)) = table.get_mut("http") {
        place(http, "http.", &["cert", "key"], folder)?;
    }
    if let Some(Value::Table(backup)) = table.get_mut("backup") {
        place(backup, "backup.", &["keys"], folder)?;
    }
    let mut overridden = Vec::new();
    for (path, kind) in OVERRIDES {
        let name = variable(path);
        let Some(typed) = environment.get(&name) else {
            continue;
        };
        let value = match kind {
            // Relative to the working directory.
            Kind::Path if !text::setting(typed).is_empty() => {
                Some(paths::resolve(&name, typed, Path::new(""))?.into())
            }
            _ => variables::parse(*kind, typed).with_context(|| name.clone())?,
        };
        if let Some(value) = value {
            set(&mut table, path, value).with_context(|| format!("{name} sets {path}"))?;
            overridden.push(*path);
        }
    }
    if let (Err(error), true) = (from_file, overridden.is_empty()) {
        return Err(error.into());
    }
    let blame = |error: ParseError| {
        let said = error.to_string();
        let is_about = |path: &&&str| {
            said.strip_prefix(**path)
                .is_some_and(|rest| rest.starts_with(':'))
        };
        match overridden.iter().find(is_about) {
            Some(path) => anyhow::Error::new(error).context(variable(path)),
            None => error.into(),
        }
    };
    let mut settings = Settings::of(table).map_err(blame)?;
    let node = &mut settings.node;
    for address in node.advertise.iter_mut().chain(&mut node.cluster.join) {
        *address = text::setting(address).to_owned();
    }
    Ok(settings)
}

/// Sections that have settings of [`NodeConfig`], too.
const SHARED: [&str; 4] = ["cluster", "http", "raft", "storage"];

/// Removes the region from the table if it is a name, and returns it.
fn take_region(table: &mut Table) -> Option<String> {
    let name = table.get("region")?.as_str().map(str::to_owned)?;
    table.remove("region");
    Some(name)
}

/// Replaces a time in `cluster.bootstrap` by `true`, and returns it.
fn take_bootstrap_time(table: &mut Table) -> Option<String> {
    let value = table.get_mut("cluster")?.get_mut("bootstrap")?;
    let time = value.as_datetime().map(ToString::to_string);
    let time = time.or_else(|| value.as_str().map(str::to_owned))?;
    *value = true.into();
    Some(time)
}

/// Removes the settings of [`Tuning`] from the table and returns them.
fn take_tuning(table: &mut Table) -> Table {
    let mut taken = Table::new();
    let all = Table::try_from(Tuning::default()).expect("settings are a table of tables");
    for (section, known) in all {
        if !SHARED.contains(&section.as_str()) {
            taken.extend(table.remove_entry(&section));
            continue;
        }
        let Some(Value::Table(given)) = table.get_mut(&section) else {
            continue;
        };
        let names = known.as_table().into_iter().flat_map(Table::keys);
        let ours: Table = names.filter_map(|name| given.remove_entry(name)).collect();
        if !ours.is_empty() {
            taken.insert(section, ours.into());
        }
    }
    taken
}

/// Resolves paths of the file relative to its folder.
fn place(table: &mut Table, section: &str, names: &[&str], folder: &Path) -> anyhow::Result<()> {
    for name in names {
        if let Some(Value::String(path)) = table.get_mut(*name) {
            *path = paths::resolve(&format!("{section}{name}"), path, folder)?;
        }
    }
    Ok(())
}

fn set(table: &mut Table, path: &str, value: Value) -> anyhow::Result<()> {
    let Some((section, name)) = path.split_once('.') else {
        table.insert(path.to_owned(), value);
        return Ok(());
    };
    let inner = table.entry(section).or_insert_with(|| Table::new().into());
    let inner = inner
        .as_table_mut()
        .with_context(|| format!("`{section}` in the file must be a table"))?;
    inner.insert(name.to_owned(), value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "node = 1\ndata-dir = \"data\"\ncert-dir = \"/certs\"\nlisten = \"127.0.0.1:7420\"\n\
                        [cluster]\nbootstrap = true\n";

    fn with(pairs: &[(&str, &str)]) -> anyhow::Result<Settings> {
        let environment = pairs
            .iter()
            .map(|(k, v)| ((*k).to_owned(), (*v).to_owned()))
            .collect();
        assemble(FILE, Path::new("/etc/clinch"), &environment)
    }

    #[test]
    fn folders_in_a_file_are_relative_to_it() {
        let config = with(&[]).unwrap().node;
        assert_eq!(config.data_dir, Path::new("/etc/clinch/data"));
        assert_eq!(config.cert_dir, Path::new("/certs"));
    }

    #[test]
    fn a_region_may_be_a_name_in_the_file() {
        let settings = assemble(
            &format!("region = \"us\"\n{FILE}"),
            Path::new("/"),
            &BTreeMap::new(),
        );
        assert_eq!(settings.unwrap().tuning.region.as_deref(), Some("us"));
    }

    #[test]
    fn every_variable_lands_in_its_setting() {
        for (path, kind) in OVERRIDES {
            let (text, seen) = match (*path, kind) {
                ("listen", _) => ("127.0.0.1:9", "127.0.0.1:9"),
                ("gateway", _) => ("127.0.0.1:8, 127.0.0.1:9", "127.0.0.1:9"),
                ("http.trusted-proxies", _) => ("::1, 10.0.0.0/8", "10.0.0.0/8"),
                ("storage.engine", _) => ("Redb", "redb"),
                ("auth", _) => ("Tokens", "tokens"),
                (_, Kind::Flag | Kind::FlagOrTime) => ("false", "false"),
                (_, Kind::Number) => ("77", "77"),
                ("backup.target" | "log", _) => ("Some", "Some"),
                _ => ("some", "some"),
            };
            let config = with(&[(&variable(path), text)]).unwrap_or_else(|e| panic!("{path}: {e:#}"));
            let json = config.to_json().unwrap();
            let place = format!("/{}", path.replace('.', "/"));
            assert!(
                json.pointer(&place).unwrap().to_string().contains(seen),
                "{path}: {json}"
            );
        }
    }

    #[test]
    fn further_settings_stand_in_the_same_sections() {
        let text = format!("{FILE}[raft]\nheartbeat-ms = 90\nleases = true\n[storage]\nlog-mib = 128\n");
        let settings = assemble(&text, Path::new("/"), &BTreeMap::new()).unwrap();
        assert_eq!(settings.node.raft.heartbeat_ms, 90);
        assert!(settings.tuning.raft.leases);
        assert_eq!(settings.tuning.storage.log_mib, 128);
        assert_eq!(setting("storage.engine=redb"), setting("storage.engine = 'redb'"));
        let error = assemble(&format!("{text}leases = 1\n"), Path::new("/"), &BTreeMap::new());
        assert!(error.unwrap_err().to_string().contains("leases"));
        let moves = |line| {
            assemble(
                &format!("{FILE}[moves]\n{line}\n"),
                Path::new("/"),
                &BTreeMap::new(),
            )
        };
        assert_eq!(moves("bandwidth-mib = 8").unwrap().tuning.moves.bandwidth_mib, 8);
        let error = format!("{:#}", moves("speed = 8").unwrap_err());
        assert!(
            error.contains("speed") && error.contains("bandwidth-mib"),
            "{error}"
        );
    }

    #[test]
    fn settings_of_a_command_line_are_merged() {
        let given = [
            "raft.heartbeat-ms=100",
            "raft.election-min-ms = 300",
            "zone=\"a\"",
        ];
        let table = settings(&given.map(|text| setting(text).unwrap()));
        assert_eq!(table["raft"]["heartbeat-ms"].as_integer(), Some(100));
        assert_eq!(table["raft"]["election-min-ms"].as_integer(), Some(300));
        assert_eq!(table["zone"].as_str(), Some("a"));
        assert!(setting("fast").is_err() && setting("zone=a").is_err());
    }

    #[test]
    fn a_bad_variable_is_refused_by_name() {
        let error = format!("{:#}", with(&[("CLINCH_NODE", "one")]).unwrap_err());
        assert!(
            error.contains("CLINCH_NODE") && error.contains("\"one\""),
            "{error}"
        );
        let error = format!("{:#}", with(&[("CLINCH_CLUSTER_BOOTSTRAP", "yes")]).unwrap_err());
        assert!(error.contains("CLINCH_CLUSTER_BOOTSTRAP"), "{error}");
    }

    #[test]
    fn a_mistake_in_a_file_is_shown_with_its_place() {
        let text = format!("{FILE}nonsense = 3\n");
        let error = assemble(&text, Path::new("/"), &BTreeMap::new())
            .unwrap_err()
            .to_string();
        assert!(error.contains("nonsense") && error.contains("line"), "{error}");
    }
}
