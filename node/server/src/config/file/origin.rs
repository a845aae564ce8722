//! The file from which settings were loaded, and how it combines with what the program has changed.
//!
//! Invariant: a setting of the file holds unless the program has changed that very setting, also after a reload.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Settings;
use crate::{NodeConfig, Tuning};

/// The origins of the values that `load_config` has returned, oldest first. Programs construct [`NodeConfig`] field by field, so it
/// cannot get a field for its origin.
static LOADED: Mutex<Vec<Arc<Origin>>> = Mutex::new(Vec::new());

/// A file, and its settings when it was loaded.
#[derive(Debug, PartialEq)]
pub(super) struct Origin {
    path: PathBuf,
    loaded: Settings,
}

impl Origin {
    pub(super) fn new(path: PathBuf, loaded: Settings) -> Self {
        Self { path, loaded }
    }
}

impl Settings {
    /// Returns the configuration, and keeps the rest for [`Settings::of_config`].
    pub(super) fn into_config(self) -> NodeConfig {
        if let Some(origin) = self.origin {
            let mut all = LOADED.lock();
            all.retain(|old| old.path != origin.path || Arc::strong_count(&old.loaded.node.proposer) > 1);
            all.push(origin);
        }
        self.node
    }

    /// A configuration with the rest of its file, or with defaults if it has none. A loaded one is recognised by the allocation of
    /// `proposer`, which its clones share, or else by its data directory.
    pub(crate) fn of_config(node: NodeConfig) -> Self {
        let all = LOADED.lock();
        let origin = all
            .iter()
            .find(|origin| Arc::ptr_eq(&origin.loaded.node.proposer, &node.proposer))
            .or_else(|| {
                all.iter()
                    .rfind(|origin| origin.loaded.node.data_dir == node.data_dir)
            });
        let mut tuning = origin
            .map(|origin| origin.loaded.tuning.clone())
            .unwrap_or_default();
        // Releases before 0.1.1 started with any of these values.
        tuning.reset_invalid();
        Self {
            tuning,
            origin: origin.cloned(),
            node,
        }
    }

    pub(crate) fn has_file(&self) -> bool {
        self.origin.is_some()
    }

    /// Takes over the values of `tuning` that are not defaults.
    pub(crate) fn tune(&mut self, tuning: &Tuning) -> anyhow::Result<()> {
        self.tuning = merge(&Tuning::default(), tuning, &self.tuning)?;
        Ok(())
    }

    /// Reads the file again, repeats the changes of the program, and validates the result. `None` without a file.
    pub(crate) fn reread(&self) -> Option<anyhow::Result<Self>> {
        let Origin { path, loaded } = self.origin.as_deref()?;
        let merged = super::read(path).and_then(|new| {
            let node = merge(&loaded.node, &self.node, &new.node)?;
            Self::new(node, merge(&loaded.tuning, &self.tuning, &new.tuning)?).validate()
        });
        Some(merged.with_context(|| path.display().to_string()))
    }
}

/// `file`, with the changes from `base` to `program`.
fn merge<T: Clone + PartialEq + Serialize + DeserializeOwned>(
    base: &T,
    program: &T,
    file: &T,
) -> serde_json::Result<T> {
    if program == base {
        return Ok(file.clone());
    }
    if file == base {
        return Ok(program.clone());
    }
    let [base, program, file] = [base, program, file].map(serde_json::to_value);
    serde_json::from_value(merge_values(&base?, &program?, &file?))
}

fn merge_values(base: &Value, program: &Value, file: &Value) -> Value {
    match (base, program, file) {
        _ if program == base => file.clone(),
        _ if file == base => program.clone(),
        (_, Value::Object(ours), Value::Object(theirs)) => {
            let names = ours.keys().chain(theirs.keys());
            names
                .map(|name| {
                    (
                        name.clone(),
                        merge_values(&base[name], &program[name], &file[name]),
                    )
                })
                .collect()
        }
        // Item by item, so that a token which is deleted from the file ends although the program has added one of its own.
        (Value::Array(base), Value::Array(ours), Value::Array(theirs)) => {
            let kept = theirs
                .iter()
                .filter(|item| ours.contains(item) || !base.contains(item));
            let added = ours
                .iter()
                .filter(|item| !base.contains(item) && !theirs.contains(item));
            kept.chain(added).cloned().collect()
        }
        _ => program.clone(),
    }
}
