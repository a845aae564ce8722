//! `clinch actors sql --import`: stops an actor, copies the tables of a file into its database here, and imports the result.
//!
//! Invariant: the actor is replaced only if it has been held since its export. So none of its writes is lost.

use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Error, Result, bail};
use clinch_actor::database::PAGE;
use clinch_actor::database::files::{Merged, Source};
use clinch_runner::HostedDatabase;
use clinch_shard::images::{DatabaseRow, DatabaseRows, Fold, Name, Plan, Present, Reply, Step};
use clinch_storage::ScratchMap;
use clinch_types::hosted;
use parking_lot::Mutex;
use serde_json::json;

use super::{Gateway, failure, listed};
use crate::exit::Outcome;
use crate::remote::Common;
use crate::terminal::{grouped, print, say, table};
use clinch_server::internal::images::export::{Wanted, fold_live};
use clinch_server::internal::images::session::{ATTEMPTS, Session};

/// A file whose tables go into an actor.
#[derive(Clone)]
struct Load {
    source: Arc<Mutex<Source>>,
    replaces: bool,
}

/// `prepare` creates the actor, and runs its migrations. It is awaited only if the file is sound.
pub(crate) async fn import(
    name: Name,
    (file, replaces): (&Path, bool),
    common: &Common,
    prepare: impl Future<Output = Outcome>,
) -> Outcome {
    let refused = |error: Error| failure(error.context(format!("{} cannot be imported", file.display())));
    let source = Source::open(file).map_err(|error| refused(error.into()))?;
    let (load, gateway) = (
        Load {
            source: Arc::new(Mutex::new(source)),
            replaces,
        },
        Gateway::reach(&common.remote).await?,
    );
    prepare.await?;
    let merged = load.run(&gateway, name).await.map_err(refused)?;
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
    async fn run(&self, gateway: &Gateway, shown: Name) -> Result<Merged> {
        let plan = Plan {
            keeps: None,
            code: 0,
            present: Present::Edit,
        };
        // A TypeScript type hides an example with its name.
        let mut name = Name {
            actor_type: hosted::stored_name(&shown.actor_type),
            ..shown.clone()
        };
        for _ in 0..ATTEMPTS {
            let session = Session::new(gateway, &name);
            if session.ask(Step::Begin(plan)).await? == Reply::Missing {
                anyhow::ensure!(name != shown, "{name} was destroyed meanwhile");
                name = shown.clone();
                continue;
            }
            let merged = self.attempt(gateway, &session, &name).await;
            session.cancel().await;
            if let Some(merged) = merged? {
                return Ok(merged);
            }
        }
        bail!("{name} is unchanged: its owner keeps changing. Try again")
    }

    /// `None` if the hold has ended early.
    async fn attempt(&self, gateway: &Gateway, session: &Session<'_>, name: &Name) -> Result<Option<Merged>> {
        let edit = async {
            let present = fold_live(gateway, &Wanted::exactly(name.clone()), usize::MAX).await?;
            let (load, name) = (self.clone(), name.clone());
            #[expect(
                clippy::disallowed_methods,
                reason = "no simulation runs this command, and its hold must be renewed meanwhile"
            )]
            let (rows, merged) = tokio::task::spawn_blocking(move || load.merge(&present, &name)).await??;
            let mut last = Vec::new();
            let next = move || Ok(rows.next(&[], &last)?.inspect(|(key, _)| last.clone_from(key)));
            let count = session
                .stage(std::iter::repeat_with(next).map_while(Result::transpose))
                .await?;
            Ok((count, merged))
        };
        let (hold, (count, merged)) = session.hold(edit).await?;
        Ok(session.finish(count, Some(hold)).await?.map(|_| merged))
    }

    /// The rows of the actor with its new database.
    fn merge(&self, present: &Fold, name: &Name) -> Result<(ScratchMap, Merged)> {
        let old = present
            .actor(name)?
            .map(|actor| present.rows(&actor))
            .transpose()?
            .flatten();
        let mut old =
            old.with_context(|| format!("{name} was destroyed meanwhile, or its state is damaged"))?;
        let mut database = DatabaseRows::new(name.is_hosted().then(|| Box::<HostedDatabase>::default() as _));
        let (mut new, (file, path)) = (
            ScratchMap::default(),
            tempfile::NamedTempFile::new()?.into_parts(),
        );
        let end_of = |number: u32| u64::from(number) * PAGE as u64;
        while let Some(row) = old.row()? {
            match database.read(&row).map_err(Error::msg)? {
                DatabaseRow::Page(number, page) => file.write_all_at(&page, end_of(number - 1))?,
                DatabaseRow::Old => {}
                DatabaseRow::Other => new.set(&row.0, Some(&row.1))?,
            }
        }
        file.set_len(end_of(database.count()))?;
        let merged = self.source.lock().merge_into(&path, self.replaces)?;
        let (count, mut page) = (u32::try_from(file.metadata()?.len() / PAGE as u64)?, [0; PAGE]);
        for number in 1..=count {
            file.read_exact_at(&mut page, end_of(number - 1))?;
            let (key, value) = database.page(number, &page);
            new.set(&key, Some(&value))?;
        }
        let (key, value) = database.head(count).map_err(Error::msg)?;
        new.set(&key, Some(&value))?;
        Ok((new, merged))
    }
}
