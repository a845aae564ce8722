//! The admin token of a local cluster that has restored a backup. Other users of the machine must not read those data.
//!
//! Invariant: the token is written before the first node starts, and every later start in its folder requires it.

use std::path::{Path, PathBuf};

use clinch_types::NodeId;
use toml::{Table, Value};

use super::files::{self, Kind};
use crate::deploy::folder::{ADMIN_TOKEN, ensure_token, read_token};
use crate::deploy::sha256;

/// Gives the cluster in `dir` a token, unless it has started before.
pub(crate) fn require_token(dir: &Path) -> anyhow::Result<()> {
    let dir = &std::path::absolute(dir)?;
    files::claim(dir, Kind::Local)?;
    if !files::config(dir, NodeId(1)).exists() {
        ensure_token(dir, ADMIN_TOKEN)?;
    }
    Ok(())
}

/// The file of the token, if the cluster has one.
pub(crate) fn token_file(dir: &Path) -> Option<PathBuf> {
    Some(dir.join(ADMIN_TOKEN)).filter(|file| file.exists())
}

pub(super) fn read(dir: &Path) -> anyhow::Result<Option<String>> {
    token_file(dir).map(|_| read_token(dir, ADMIN_TOKEN)).transpose()
}

/// Adds the token to those in the settings of a node.
pub(super) fn add(settings: &mut Table, token: &str) {
    let mut entry = Table::new();
    entry.insert("kind".into(), "admin".into());
    entry.insert("sha256".into(), sha256(token).into());
    if let Value::Array(tokens) = settings.entry("tokens").or_insert(Value::Array(Vec::new())) {
        tokens.push(entry.into());
    }
}
