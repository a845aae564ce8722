//! The actors of an export or a restore: one by its address, a list as `clinch actors find --json` prints it, or a tenant.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clinch_backup::Archive;
use clinch_shard::images::Name;
use clinch_types::{ActorId, Key, text};
use serde::Deserialize;

use super::{expect_all, failure, listed, tenant};
use crate::address::{Address, InNamespace, by_name};
use crate::backup::restore::Source;
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::remote::Remote;
use crate::terminal::say;
use clinch_server::internal::images::export::{self, LeftOut, Wanted};
use clinch_server::internal::input;

/// The largest file of `--list`.
const LIST_MIB: u64 = 1024;

#[derive(Debug, clap::Args)]
pub(super) struct Selection {
    /// The actor's type or id, or NAMESPACE/TYPE/KEY
    #[arg(value_name = "ACTOR", required_unless_present_any = ["list", "tenant"])]
    name: Option<String>,
    /// The parts of the key, or the key as commands print it
    key: Vec<String>,
    /// File with the lines of `clinch actors find --json`, or - for standard input; lines without a namespace get that of --namespace
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    list: Option<PathBuf>,
    /// Leave out the actors of the list that are not found
    #[arg(long, conflicts_with = "name")]
    skip_missing: bool,
    /// The actors in the backup, of all types, whose keys begin with these whole parts, such as acme or eu/acme
    #[arg(long, value_name = "PARTS", value_parser = tenant::parse, requires = "from")]
    #[arg(conflicts_with_all = ["name", "list", "skip_missing"])]
    tenant: Option<Key>,
    #[command(flatten)]
    within: InNamespace,
}

#[derive(Deserialize)]
struct Line {
    actor_id: Option<ActorId>,
    namespace: Option<String>,
    name: String,
    key: String,
}

/// The objects of a list: one after the other, or in arrays.
fn lines_of(text: &str) -> serde_json::Result<Vec<Line>> {
    let values = serde_json::Deserializer::from_str(text);
    if text.trim_start().starts_with('[') {
        let arrays: serde_json::Result<Vec<Vec<Line>>> = values.into_iter::<Vec<Line>>().collect();
        Ok(arrays?.into_iter().flatten().collect())
    } else {
        values.into_iter::<Line>().collect()
    }
}

/// The actors in the file of `--list`, with the ids that their lines have.
pub(crate) fn read_list(list: &Path, within: &InNamespace) -> Outcome<BTreeSet<(Name, Option<ActorId>)>> {
    let read = || {
        let text = text::decode(&input::read_or_stdin(list, LIST_MIB)?)?;
        let mut lines = BTreeSet::new();
        for line in lines_of(&text)
            .context("these are not the lines of `clinch actors find --json`, nor an array of them")?
        {
            let name = Name {
                namespace: line.namespace.unwrap_or_else(|| within.name().to_owned()),
                actor_type: line.name,
                key: Key::parse(&line.key)?,
            };
            lines.insert((name, line.actor_id));
        }
        anyhow::ensure!(!lines.is_empty(), "it names no actor");
        Ok(lines)
    };
    read()
        .with_context(|| format!("--list {}", list.display()))
        .usage()
}

/// Asks no cluster, because the actor may be destroyed. An id or a printed key costs one more pass over the backup.
pub(crate) async fn in_backup(address: Address, source: &Source) -> Outcome<Wanted> {
    let (archive, cut) = (Archive::new(&*source.target), &source.cut);
    if let Some(id) = address.own_id() {
        let name = export::name_in_backup(archive, cut, id).await.map_err(failure)?;
        let name =
            name.filter(|name| address.is_in_any_namespace || name.namespace == address.literal.namespace);
        let text = format!(
            "cut {} has no actor {id}: check the cut and --namespace, or give its type and key",
            cut.number
        );
        return name.map(Wanted::exactly).ok_or_else(|| Failure::failed(text));
    }
    let literal = Wanted::shown_as(address.literal, None);
    if let Some(printed) = address.printed {
        let left_out =
            export::from_backup(archive, cut, std::slice::from_ref(&literal), &mut std::io::sink()).await;
        if !left_out.map_err(failure)?.missing.is_empty() {
            return Ok(Wanted::shown_as(printed, None));
        }
    }
    Ok(literal)
}

impl Selection {
    pub(super) fn reads_stdin(&self) -> bool {
        self.list.as_deref() == Some(Path::new("-"))
    }

    /// The namespace and the first parts of the keys.
    pub(super) fn tenant(&self) -> Option<(&str, &Key)> {
        Some((self.within.name(), self.tenant.as_ref()?))
    }

    fn listed(&self) -> Option<Outcome<Vec<Wanted>>> {
        let lines = read_list(self.list.as_ref()?, &self.within);
        Some(lines.map(|lines| {
            let wanted = lines.into_iter().map(|(name, id)| Wanted::shown_as(name, id));
            Vec::from_iter(BTreeSet::from_iter(wanted))
        }))
    }

    fn address(&self) -> Outcome<Address> {
        self.within
            .address(self.name.as_deref().unwrap_or_default(), &self.key)
    }

    pub(super) async fn in_cluster(&self, remote: &Remote) -> Outcome<Vec<Wanted>> {
        if let Some(listed) = self.listed() {
            return listed;
        }
        let address = self.address()?;
        Ok(vec![Wanted::shown_as(
            address.name(&remote.client()?).await?,
            address.own_id(),
        )])
    }

    pub(super) async fn in_backup(&self, source: &Source) -> Outcome<Vec<Wanted>> {
        if let Some(listed) = self.listed() {
            return listed;
        }
        Ok(vec![Box::pin(in_backup(self.address()?, source)).await?])
    }

    /// Fails if a printed key has led to one actor in the backup, while the same word names another one in the cluster.
    pub(super) async fn check_unambiguous(&self, remote: &Remote, found: &Name) -> Outcome {
        let address = self.address()?;
        if !self.key.is_empty()
            && found.key != address.literal.key
            && by_name(&remote.client()?, &address.literal).await?.is_some()
        {
            return Err(Failure::failed(format!(
                "the cut has no actor {}. To restore {found}, give the parts of its key as separate words",
                address.literal
            )));
        }
        Ok(())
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
