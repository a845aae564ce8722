//! The reload of a node: reads its configuration again, and applies what needs no restart.
//!
//! Invariant: everything is read and checked before anything changes. A reload never opens a gateway.
//! Not here: the signal (`crate::platform::signals`), replacing certificates (`certificates`).

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use arc_swap::ArcSwapOption;
use clinch_raft::Pace;
use parking_lot::Mutex;
use serde_json::Value;

use super::certificates::Certificates;
use crate::api::auth::Tokens;
use crate::config::NodeConfig;
use crate::config::file::{ParseError, Settings};
use crate::config::tuning::Tuning;
use crate::telemetry::log_filter;

const ORIGINS: &str = "http.allowed-origins";

/// The settings that a reload applies.
const APPLIED: [&str; 8] = [
    "auth",
    "cert-dir",
    ORIGINS,
    "http.cert",
    "http.key",
    "log",
    "moves.bandwidth-mib",
    "tokens",
];

/// What a reload has found.
#[derive(Default)]
pub(super) struct Reloaded {
    /// The settings and certificates that have changed, and are in use now.
    pub(super) applied: Vec<String>,
    /// The settings that differ from those in use.
    pub(super) need_restart: Vec<String>,
}

/// The parts of a node that a reload changes.
pub(crate) struct Reload {
    /// The settings with which the node was started. They know their file.
    source: OnceLock<Settings>,
    /// The settings in use, by their full names. The lock makes reloads run one at a time.
    in_use: Mutex<BTreeMap<String, Value>>,
    pub(crate) certificates: Certificates,
    /// `http.allowed-origins`, once it has changed.
    pub(in crate::api) origins: ArcSwapOption<Vec<String>>,
    tokens: Tokens,
    pace: Pace,
}

impl Reload {
    pub(crate) fn new(
        config: &NodeConfig,
        tuning: &Tuning,
        certificates: Certificates,
        tokens: Tokens,
        pace: Pace,
    ) -> Self {
        let settings = Settings::new(config.clone(), tuning.clone());
        Self {
            source: OnceLock::new(),
            in_use: Mutex::new(by_name(&settings)),
            certificates,
            origins: ArcSwapOption::empty(),
            tokens,
            pace,
        }
    }

    /// Says where the settings come from.
    pub(crate) fn read_from(&self, source: Settings) {
        let _first = self.source.set(source);
    }

    /// Reloads, and writes the audit line that a request would get from the gateway.
    pub(crate) fn on_signal(&self, signal: &str) {
        let outcome = if self.run().is_ok() {
            "ok"
        } else {
            "validation.invalid_input"
        };
        tracing::info!(target: "clinch::audit", who = "signal", from = %"local", what = signal, details = "", outcome, "audit");
    }

    /// Reloads, and logs the result.
    ///
    /// # Errors
    /// The mistake, without any text of the file.
    pub(super) fn run(&self) -> Result<Reloaded, String> {
        let reloaded = self.apply().map_err(|error| {
            let mistake = error.chain().find_map(|cause| cause.downcast_ref::<ParseError>());
            let text = mistake.map_or_else(
                || format!("{error:#}"),
                |mistake| {
                    format!(
                        "{error}: {}. `clinch config check` shows the details",
                        mistake.for_others()
                    )
                },
            );
            format!("nothing was changed: {text}")
        });
        match &reloaded {
            Ok(Reloaded {
                applied,
                need_restart,
            }) if need_restart.is_empty() => crate::info!(?applied, "reloaded"),
            Ok(Reloaded {
                applied,
                need_restart,
            }) => {
                crate::warn!(
                    ?applied,
                    ?need_restart,
                    "reloaded, but some settings need a restart"
                );
            }
            Err(reason) => crate::error!(reason, "the reload has failed"),
        }
        reloaded
    }

    fn apply(&self) -> anyhow::Result<Reloaded> {
        let (mut in_use, mut reloaded) = (self.in_use.lock(), Reloaded::default());
        let settings = self.source.get().and_then(Settings::reread).transpose()?;
        // A start only warns of them. So those that are in use do not stop a reload.
        if let Some(new) = &settings
            && by_name(new).get(ORIGINS) != in_use.get(ORIGINS)
            && let Some(wrong) = new.node.wrong_origins().next()
        {
            anyhow::bail!(wrong);
        }
        if let Some(new) = &settings
            && by_name(new).get("log") != in_use.get("log")
            && let Some(doubt) = log_filter::doubt(&new.tuning.log)
        {
            anyhow::bail!("log: {doubt}. If that is meant, add a level, as in part=debug");
        }
        let filter = settings
            .as_ref()
            .map(|new| log_filter::parse(&new.tuning.log))
            .transpose()?;
        let certificates = self.certificates.reload(settings.as_ref().map(|new| &new.node))?;
        reloaded
            .applied
            .extend(certificates.into_iter().map(str::to_owned));
        // Nothing fails from here on.
        let Some((settings, filter)) = settings.zip(filter) else {
            return Ok(reloaded);
        };
        let Settings { node, tuning, .. } = &settings;
        let would_open = self.tokens.are_required() && !node.requires_tokens(tuning);
        let switches_tls = self.certificates.has_gateway() != node.http.cert.is_some();
        for (name, value) in by_name(&settings) {
            if in_use.get(&name) == Some(&value) {
                continue;
            }
            let waits = switches_tls && matches!(name.as_str(), "http.cert" | "http.key")
                || would_open && name == "auth"
                || name == "log" && !log_filter::is_replaceable();
            if APPLIED.contains(&name.as_str()) && !waits {
                in_use.insert(name.clone(), value);
                reloaded.applied.push(name);
            } else {
                reloaded.need_restart.push(name);
            }
        }
        let is_closed_anyway = self.tokens.state().is_some_and(|state| state.access.is_closed);
        if would_open && !is_closed_anyway && !reloaded.need_restart.iter().any(|name| name == "auth") {
            reloaded.need_restart.push("auth".to_owned());
        }
        self.tokens
            .replace_file(node.tokens.clone(), node.requires_tokens(tuning));
        if reloaded.applied.iter().any(|name| name == ORIGINS) {
            let origins = clinch_gateway::origins_as_sent(&node.http.allowed_origins);
            self.origins.store(Some(Arc::new(origins)));
        }
        self.pace.set(tuning.moves.bandwidth_mib << 20);
        log_filter::replace(filter);
        Ok(reloaded)
    }
}

/// All settings by their full names, such as `http.cert`.
fn by_name(settings: &Settings) -> BTreeMap<String, Value> {
    let mut named = BTreeMap::new();
    // It fails only for paths that are not UTF-8, which no file has.
    let all = settings.to_json().unwrap_or_default();
    for (name, value) in all.as_object().into_iter().flatten() {
        match value.as_object() {
            Some(section) => named.extend(
                section
                    .iter()
                    .map(|(key, value)| (format!("{name}.{key}"), value.clone())),
            ),
            None => drop(named.insert(name.clone(), value.clone())),
        }
    }
    named
}
