//! Keeps deleted SQL rows out of images, whichever release or runner has written the pages.
//!
//! Invariant: SQLite reads the same from the rows as from the originals. The rows of a database that cannot be read stay as they are.

use std::collections::BTreeMap;
use std::io;

use clinch_actor::database::erasing::{Survey, wipe};
use clinch_actor::database::pack;
use clinch_runner::HostedDatabase;
use clinch_shard::images::{DatabaseRow, DatabaseRows, Name, Row};

/// What to erase from the rows of one actor.
pub(super) struct Erasure {
    database: DatabaseRows,
    ends: BTreeMap<u32, usize>,
    /// The keys of the rows that a large commit has staged. They follow the rows that they replace.
    staged: BTreeMap<u32, Vec<u8>>,
}

impl Erasure {
    /// Reads all rows of the actor. `None` if its database cannot be read.
    pub(super) fn of(name: &Name, rows: impl Iterator<Item = io::Result<Row>>) -> io::Result<Option<Self>> {
        let reader = || DatabaseRows::new(name.is_hosted().then(|| Box::<HostedDatabase>::default() as _));
        let (mut database, mut survey) = (reader(), Survey::default());
        let (mut highest, mut staged) = (0, BTreeMap::new());
        for row in rows {
            let row = row?;
            match database.read(&row) {
                Ok(DatabaseRow::Page(number, page)) => {
                    survey.note(number, &page);
                    staged.extend((number <= highest).then_some((number, row.0)));
                    highest = highest.max(number);
                }
                Ok(DatabaseRow::Old | DatabaseRow::Other) => {}
                Err(_) => return Ok(None),
            }
        }
        Ok(Some(Self {
            database: reader(),
            ends: survey.ends(),
            staged,
        }))
    }

    /// Takes the same rows again. Pages become whole, so the dictionary of a TypeScript actor is left out, as are pages that do not count.
    pub(super) fn apply(&mut self, row: Row) -> io::Result<Option<Row>> {
        Ok(match self.database.read(&row).map_err(io::Error::other)? {
            DatabaseRow::Page(number, _) if self.staged.get(&number).is_some_and(|key| *key != row.0) => None,
            DatabaseRow::Page(number, mut page) => {
                wipe(&mut page);
                if let Some(end) = self.ends.get(&number) {
                    page[*end..].fill(0);
                }
                Some((row.0, pack(&page)))
            }
            DatabaseRow::Old if !DatabaseRows::is_head(&row) => None,
            DatabaseRow::Old | DatabaseRow::Other => Some(row),
        })
    }
}
