//! `clinch actors sql --import`: copies the tables of a file into the database of an actor.
//!
//! Invariant: before rows are replaced, a file with just their tables is durable.
//! Not here: stopping the actor (`edit`), the copy (`clinch-sql`).

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, Error, Result};
use clinch_actor::database::files::{Merged, Source};
use clinch_shard::images::{ActorCopy, Name};
use clinch_types::text::visible;
use parking_lot::Mutex;
use serde_json::json;

use super::edit::stored_name;
use super::review::code_of;
use super::undo::{self, UndoTo};
use super::{Gateway, NewFile, failure, listed};
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{grouped, print, say, table};
use clinch_server::internal::images::database::Database;
use clinch_server::internal::images::edit::edit;

/// A file whose tables go into an actor.
struct Load {
    file: PathBuf,
    /// `None` while a dump waits for the actor's tables.
    source: Option<Source>,
    migrations: Vec<(String, i64)>,
    /// If rows may be replaced: the file for the old ones, and the command that brings them back.
    undo: Option<(PathBuf, String)>,
}

/// `prepare` creates the actor, and runs its migrations. It is awaited only if the file is sound.
pub(crate) async fn import(
    name: Name,
    (file, replaces): (&Path, Option<&UndoTo>),
    common: &Common,
    prepare: impl Future<Output = Outcome>,
) -> Outcome {
    let refused = |error: Error| failure(error.context(format!("{} cannot be imported", file.display())));
    let source = Source::open(file, None).map_err(|error| refused(error.into()))?;
    let undo = replaces.map(|undo| undo.path("db")).transpose()?.map(|path| {
        let command = undo::for_actor(
            &common.remote,
            &["sql", "--import", &path.to_string_lossy(), "--replace"],
            &name,
        );
        (path, command)
    });
    let gateway = Gateway::reach(&common.remote).await?;
    prepare.await?;
    let name = stored_name(&gateway, &name).await.map_err(refused)?;
    let migrations = code_of(&gateway, &name).await.map_err(refused)?.migrations;
    let load = Arc::new(Mutex::new(Load {
        file: file.to_owned(),
        source,
        migrations,
        undo,
    }));
    let merged = edit(&gateway, &name, usize::MAX, move |actor| load.lock().merge(actor))
        .await
        .map_err(refused)?;
    for warning in &merged.warnings {
        say(&visible(&format!("warning: {warning}")));
    }

    if !merged.with_broken_keys.is_empty() {
        say(&format!(
            "the foreign keys of {} do not hold, so later statements may fail: `PRAGMA foreign_key_check` lists the rows",
            listed(&merged.with_broken_keys)
        ));
    }
    let tables = merged.tables.into_iter();
    print(&match common.json {
        true => json!({ "imported": Vec::from_iter(tables.map(|(table, rows)| json!({ "table": table, "rows": rows }))) }).to_string(),
        false => table(&["IMPORTED", "ROWS"], &Vec::from_iter(tables.map(|(table, rows)| vec![table, grouped(rows)]))),
    })
}

impl Load {
    fn merge(&mut self, actor: &mut ActorCopy) -> Result<Merged> {
        let database = Database::of(actor)?;
        if self.source.is_none() {
            self.source = Source::open(&self.file, Some(database.path()))?;
        }
        let source = self.source.as_mut().context("it has no tables")?;
        if let count @ 1.. = source.migrate_for(database.path(), &self.migrations)? {
            say(&format!(
                "the file is of an earlier schema; migrations that have run on a copy of it: {count}"
            ));
        }
        let mut old = None;
        if let Some((path, command)) = &self.undo {
            let mut new = NewFile::replace(path).map_err(|failed| failed.error)?;
            std::io::copy(&mut File::open(database.path())?, &mut new.file)?;
            old = source
                .keep_replaced_in(new.file.path())?
                .then_some((new, command));
        }
        let merged = source.merge_into(database.path(), self.undo.is_some())?;
        if let Some((file, command)) = old {
            file.keep().map_err(|failed| failed.error)?;
            say(&format!("to undo the import:\n  {command}"));
        }
        database.store(actor)?;
        Ok(merged)
    }
}
