//! The SQL database in the rows of an actor, as a temporary file of SQLite that has no deleted rows.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::{Error, Result};
use clinch_actor::database::PAGE;
use clinch_actor::database::erasing::{Survey, wipe};
use clinch_runner::HostedDatabase;
use clinch_shard::images::{ActorCopy, DatabaseRow, DatabaseRows};
use clinch_storage::ScratchMap;
use tempfile::NamedTempFile;

/// See the module.
pub struct Database {
    file: NamedTempFile,
    rows: DatabaseRows,
    /// The rows that are no part of it.
    others: ScratchMap,
}

fn end_of(page: u32) -> u64 {
    u64::from(page) * PAGE as u64
}

/// Overwrites the deleted rows in a file of SQLite with zeros.
pub fn erase_deleted(file: &File) -> std::io::Result<()> {
    let (count, mut survey) = (file.metadata()?.len() / PAGE as u64, Survey::default());
    for number in (1..).take(count as usize) {
        let mut page = [0; PAGE];
        file.read_exact_at(&mut page, end_of(number - 1))?;
        let before = page;
        wipe(&mut page);
        survey.note(number, &page);
        if page != before {
            file.write_all_at(&page, end_of(number - 1))?;
        }
    }
    let mut ends = survey
        .ends()
        .into_iter()
        .filter(|(number, _)| u64::from(*number) <= count);
    ends.try_for_each(|(number, end)| file.write_all_at(&[0; PAGE][end..], end_of(number - 1) + end as u64))
}

impl Database {
    pub fn of(actor: &ActorCopy) -> Result<Self> {
        let mut rows = DatabaseRows::new(
            actor
                .name
                .is_hosted()
                .then(|| Box::<HostedDatabase>::default() as _),
        );
        let (file, mut others) = (NamedTempFile::new()?, ScratchMap::default());
        for row in actor.iter() {
            let row = row?;
            match rows.read(&row).map_err(Error::msg)? {
                DatabaseRow::Page(number, page) => file.as_file().write_all_at(&page, end_of(number - 1))?,
                DatabaseRow::Old => {}
                DatabaseRow::Other => others.set(&row.0, Some(&row.1))?,
            }
        }
        file.as_file().set_len(end_of(rows.count()))?;
        erase_deleted(file.as_file())?;
        Ok(Self { file, rows, others })
    }

    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Also removes the copies of deleted rows that SQLite keeps in tables of its own.
    #[cfg(feature = "sql")]
    pub fn erase_copies(&self) -> Result<()> {
        clinch_actor::database::files::erase_copies(self.path())?;
        Ok(erase_deleted(self.file.as_file())?)
    }

    /// Gives the actor the database as it is now.
    pub fn store(mut self, actor: &mut ActorCopy) -> Result<()> {
        let (file, mut page) = (self.file.as_file(), [0; PAGE]);
        let count = u32::try_from(file.metadata()?.len() / PAGE as u64)?;
        for number in 1..=count {
            file.read_exact_at(&mut page, end_of(number - 1))?;
            let (key, value) = self.rows.page(number, &page);
            self.others.set(&key, Some(&value))?;
        }
        let (key, value) = self.rows.head(count).map_err(Error::msg)?;
        self.others.set(&key, Some(&value))?;
        actor.rows = self.others;
        Ok(())
    }
}
