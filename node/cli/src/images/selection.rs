//! The actors of an export or a restore: one by its type and key, or a list as `clinch actors find --json` prints it.

use std::collections::BTreeSet;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clinch_shard::images::Name;
use clinch_types::{ActorId, Key, text};
use serde::Deserialize;

use super::{expect_all, listed};
use crate::exit::{Outcome, ResultExt as _};
use crate::terminal::say;
use clinch_server::internal::images::export::{LeftOut, Wanted};

#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// The actor type
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// The parts of the key
    key: Vec<String>,
    /// File with the lines of `clinch actors find --json`, or - for standard input
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    list: Option<PathBuf>,
    /// Leave out the actors of the list that are not found
    #[arg(long, conflicts_with = "name")]
    skip_missing: bool,
    /// The namespace of the actor, and of lines that name none
    #[arg(long, default_value = "default")]
    namespace: String,
}

#[derive(Deserialize)]
struct Line {
    actor_id: Option<ActorId>,
    namespace: Option<String>,
    name: String,
    key: String,
}

impl Selection {
    pub(super) fn reads_stdin(&self) -> bool {
        self.list.as_deref() == Some(Path::new("-"))
    }

    pub(super) fn wanted(&self) -> Outcome<Vec<Wanted>> {
        if let Some(list) = &self.list {
            return self
                .read(list)
                .with_context(|| format!("--list {}", list.display()))
                .usage();
        }
        let name = Name {
            namespace: self.namespace.clone(),
            actor_type: self.name.clone().unwrap_or_default(),
            key: Key::new(&self.key).usage()?,
        };
        Ok(vec![Wanted::shown_as(name, None)])
    }

    fn read(&self, list: &Path) -> anyhow::Result<Vec<Wanted>> {
        let mut bytes = Vec::new();
        match self.reads_stdin() {
            true => std::io::stdin().read_to_end(&mut bytes)?,
            false => std::fs::File::open(list)?.read_to_end(&mut bytes)?,
        };
        let mut wanted = BTreeSet::new();
        for line in serde_json::Deserializer::from_str(text::decode(&bytes)?).into_iter() {
            let line: Line = line.context("these are not the lines of `clinch actors find --json`")?;
            let name = Name {
                namespace: line.namespace.unwrap_or_else(|| self.namespace.clone()),
                actor_type: line.name,
                key: Key::parse(&line.key)?,
            };
            wanted.insert(Wanted::shown_as(name, line.actor_id));
        }
        anyhow::ensure!(!wanted.is_empty(), "it names no actor");
        Ok(Vec::from_iter(wanted))
    }

    /// Fails if `source` lacks an actor that must not be left out.
    pub(super) fn accept(&self, mut left_out: LeftOut, source: &str) -> Outcome {
        if self.list.is_some() && !left_out.missing.is_empty() {
            say(&match self.skip_missing {
                true => format!(
                    "not in {source}, and left out: {}",
                    listed(&std::mem::take(&mut left_out.missing))
                ),
                false => "--skip-missing leaves out the actors that are not found".to_owned(),
            });
        }
        expect_all(&left_out, source)
    }
}
