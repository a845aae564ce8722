//! `clinch actors history`: one actor at each cut of a backup.
//!
//! Invariant: memory has the actor at two cuts. A cut at which it cannot be read is named, and fails the command at its end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::Context as _;
use clinch_backup::{Archive, Error, Manifest, time};
use clinch_server::SystemClock;
use clinch_server::internal::images::export::{Replay, Wanted};
use clinch_server::internal::images::past::gap;
use clinch_shard::Past;
use clinch_shard::images::{Fold, Folded};
use clinch_types::find::{Fit, Query, merge_fits};
use clinch_types::text::visible;
use clinch_types::{Clock as _, WallMs};
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use super::past::search_of;
use super::{Tables, value_cell, warn};
use crate::address::ActorArgs;
use crate::backup::restore::Source;
use crate::commands::status_notes::counted;
use crate::exit::{Failure, Outcome};
use crate::images::selection::in_backup;
use crate::terminal::{print, say};

const HEAD: [&str; 6] = ["CUT", "TIME", "EVENT", "PATH", "BEFORE", "AFTER"];
/// Manifests that are read at a time.
const CUTS_AT_ONCE: usize = 32;

/// Show how an actor has changed from cut to cut of a backup
#[derive(Debug, clap::Args)]
#[command(
    after_help = "No cluster is needed. Changes between two cuts are shown as one.\n\nExample:\n  \
    clinch actors history account ada --from /var/backups/shop --since 2d"
)]
pub(crate) struct Args {
    #[command(flatten)]
    actor: ActorArgs,
    /// The backup: a folder, or s3://bucket/prefix
    #[arg(long, value_name = "BACKUP")]
    from: String,
    /// Begin with the last cut before this long ago, such as 2d, or before this time; default: the oldest cut
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<WallMs>,
    /// Compare only the values at these paths, separated by commas
    #[arg(long, value_name = "PATHS", value_delimiter = ',')]
    fields: Vec<String>,
    /// Print one JSON object on each line
    #[arg(long)]
    json: bool,
}

fn since(text: &str) -> Result<WallMs, String> {
    let ago = |age: std::time::Duration| WallMs(SystemClock.wall().0.saturating_sub(age.as_millis() as u64));
    let time = |_| time::parse(text).map_err(|error| format!("write a duration such as 2d, or {error}"));
    crate::duration::lifetime(text).map(ago).or_else(time)
}

/// The innermost values of a state, by their paths.
type Values = BTreeMap<String, Value>;

fn flatten(path: String, value: Value, all: &mut Values) {
    let members: Vec<(String, Value)> = match value {
        Value::Object(members) if !members.is_empty() => members.into_iter().collect(),
        Value::Array(items) if !items.is_empty() => (0_usize..).map(|at| at.to_string()).zip(items).collect(),
        innermost => return all.extend([(path, innermost)]),
    };
    for (name, value) in members {
        let mut inner = match path.as_str() {
            "." => String::new(),
            _ => format!("{path}."),
        };
        for letter in name.chars() {
            inner.extend(r"\.*=!<>~".contains(letter).then_some('\\'));
            inner.push(letter);
        }
        flatten(inner, value, all);
    }
}

/// A value that was added has no `before`, and one that was removed no `after`.
fn changes(old: &Values, new: &Values) -> Vec<Value> {
    let mut paths = BTreeSet::from_iter(old.keys().chain(new.keys()));
    paths.retain(|path| old.get(*path) != new.get(*path));
    let change = |path: &String| {
        let sides = [("before", old.get(path)), ("after", new.get(path))].into_iter();
        let sides = sides.filter_map(|(side, value)| Some((side, value?.clone())));
        Value::from_iter([("path", json!(path))].into_iter().chain(sides))
    };
    paths.into_iter().map(change).collect()
}

#[derive(Default)]
struct History {
    is_json: bool,
    /// Whether a write is shown that has changed nothing of what is compared.
    shows_all_writes: bool,
    /// The actor as it was last read.
    last: Option<(Folded, Values)>,
    /// Whether the cut before had no actor.
    was_absent: bool,
    has_any: bool,
    unread: usize,
    fits: Vec<Fit>,
    tables: Tables,
}

impl History {
    fn not_read(&mut self, why: &str) -> Outcome {
        (self.unread, self.was_absent) = (self.unread + 1, false);
        say(&visible(why));
        Ok(())
    }

    /// Prints what differs at the cut that the fold has reached.
    fn add(&mut self, past: &mut Past, wanted: &Wanted, cut: &Manifest) -> Outcome {
        let now = wanted.in_fold(&past.fold)?;
        if now.is_none()
            && let Some(gap) = gap(cut, &wanted.names()[0].namespace)?
        {
            return self.not_read(&gap);
        }
        let id = now.as_ref().map(|now| now.identity.id);
        let mut is_new = std::mem::replace(&mut self.was_absent, now.is_none());
        if let Some((gone, _)) = self.last.take_if(|(old, _)| Some(old.identity.id) != id) {
            is_new = true;
            self.print(cut, "destroyed", &gone, &[])?;
        }
        let version = self.last.as_ref().map(|(old, _)| old.version);
        let Some(now) = now.filter(|now| Some(now.version) != version) else {
            return Ok(());
        };
        past.look_at(&now)?;
        let (page, mut values) = (past.take::<Value>()?, Values::new());
        merge_fits(&mut self.fits, &page.fits);
        for found in page.actors.into_iter().chain(page.unreadable) {
            let too_large =
                |path: &String| format!("`{path}` is too large: choose smaller values with --fields");
            if let Some(why) = found.error.or(found.too_large.first().map(too_large)) {
                return self.not_read(&format!("at cut {}, it cannot be read: {why}", cut.number));
            }
            for (path, value) in found.fields {
                flatten(path, value, &mut values);
            }
        }
        let old = self.last.take().map(|(_, old)| old);
        let changes = changes(old.as_ref().unwrap_or(&Values::new()), &values);
        let event = match old {
            None if is_new => "created",
            None => "first",
            Some(_) if changes.is_empty() => "written",
            Some(_) => "changed",
        };
        if event != "written" || self.shows_all_writes {
            self.print(cut, event, &now, &changes)?;
        }
        self.last = Some((now, values));
        Ok(())
    }

    fn print(&mut self, cut: &Manifest, event: &str, actor: &Folded, changes: &[Value]) -> Outcome {
        let at = time::show(cut.at);
        self.has_any = true;
        if self.is_json {
            let line = json!({
                "cut": cut.number, "time": at, "event": event,
                "actor_id": actor.identity.id, "version": actor.version.0, "changes": changes,
            });
            return print(&line.to_string());
        }
        let start = [cut.number.to_string(), at, event.to_owned()];
        let line = |change: &Value| {
            let cells =
                ["path", "before", "after"].map(|name| change.get(name).map_or("-".to_owned(), value_cell));
            [start.clone(), cells].concat()
        };
        let lines = changes
            .iter()
            .map(line)
            .chain(changes.is_empty().then(|| start.to_vec()));
        self.tables.add(&HEAD, lines.collect())
    }

    async fn read_cuts(
        &mut self,
        archive: Archive<'_>,
        cuts: &[u64],
        mut past: Past,
        of: &Wanted,
    ) -> Outcome {
        let mut replay = Replay::default();
        past.fold = Arc::new(Fold::of_names(of.names()));
        for batch in cuts.chunks(CUTS_AT_ONCE) {
            let cuts: Vec<_> = archive.manifests(batch.to_vec()).collect().await;
            for (number, cut) in cuts {
                match cut {
                    Ok(cut) => {
                        let fold = Arc::get_mut(&mut past.fold).context("the actor is still being read")?;
                        replay.advance(archive, &cut, None, fold).await?;
                        self.add(&mut past, of, &cut)?;
                    }
                    // A backup that follows deletes old cuts meanwhile.
                    Err(Error::Damaged { .. }) if archive.has_deleted(number).await? => {}
                    Err(error @ Error::Damaged { .. }) => self.not_read(&error.to_string())?,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let mut query = Query::default();
    query.fields.clone_from(&args.fields);
    query
        .fields
        .extend(args.fields.is_empty().then(|| ".".to_owned()));
    let (address, source) = (args.actor.address()?, Source::find(&args.from, None).await?);
    let (past, archive) = (search_of(&query, &source.cut)?, Archive::new(&*source.target));
    let mut numbers = archive.cuts().await?;
    if args.since.is_some() {
        match archive.find(args.since).await {
            Ok(first) => numbers.retain(|number| *number >= first.number),
            Err(Error::Refused(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }
    let wanted = Box::pin(in_backup(address, &source)).await?;
    let name = wanted.names()[0].to_string();
    say(&visible(&format!("the history of {name}")));
    let mut history = History {
        is_json: args.json,
        shows_all_writes: args.fields.is_empty(),
        ..History::default()
    };
    let read = Box::pin(history.read_cuts(archive, &numbers, past, &wanted)).await;
    history.tables.flush()?;
    read?;
    warn(&query, &history.fits);
    match history.unread {
        0 if history.has_any => Ok(()),
        0 => Err(Failure::failed(visible(&format!(
            "no cut has an actor {name}: check its type and key, --namespace and --since"
        )))),
        unread => Err(Failure::failed(format!(
            "the history may be incomplete: the actor was not read at {}",
            counted(unread, "cut")
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_name_the_innermost_values() {
        let old = json!({ "a.b": 1, "list": [1], "same": {}, "unset": 2, "gone": 3 });
        let new = json!({ "a.b": [], "list": [1, { "x": 2 }], "same": {}, "unset": null });
        let [old, new] = [old, new].map(|state| {
            let mut values = Values::new();
            flatten(".".to_owned(), state, &mut values);
            values
        });
        let expected = json!([
            { "path": r"a\.b", "before": 1, "after": [] },
            { "path": "gone", "before": 3 },
            { "path": "list.1.x", "after": 2 },
            { "path": "unset", "before": 2, "after": null },
        ]);
        assert_eq!(json!(changes(&old, &new)), expected);
        assert!(changes(&new, &new).is_empty());
    }
}
