//! The rows of an image that have the SQL database of an actor, for a command that replaces it.
//!
//! Not here: the entries of a TypeScript actor (`clinch-runner`).

use clinch_actor::database::{pack, unpack};
use clinch_actor::stored::StoredDatabase;
use clinch_types::codec;

use super::{Row, rows};
use crate::durable::pages;
use crate::store::kinds::RecordKind;
use crate::store::states::Head;

const UNREADABLE: &str = "the database of the actor cannot be read";

/// What a row is for the database.
pub enum DatabaseRow {
    /// The page with this number. It replaces an earlier one.
    Page(u32, Vec<u8>),
    /// The new database does not need it, or writes it anew.
    Old,
    /// It is no part of the database.
    Other,
}

/// Reads the database from the rows of an actor, and makes the rows of a new one. An error says why the actor's rows do not allow that.
pub struct DatabaseRows {
    head: pages::Head,
    /// For a TypeScript actor: its database, and the head of the state that describes it.
    hosted: Option<Box<dyn StoredDatabase>>,
    state: Option<Head>,
}

impl DatabaseRows {
    /// For a TypeScript actor, or a Rust actor.
    pub fn new(hosted: Option<Box<dyn StoredDatabase>>) -> Self {
        Self {
            head: pages::Head::default(),
            hosted,
            state: None,
        }
    }

    /// Takes the next row.
    pub fn read(&mut self, (key, value): &Row) -> Result<DatabaseRow, String> {
        let stage = self.head.shown().stage.map(u64::to_be_bytes);
        let page = || {
            let number = key.last_chunk().copied().map(u32::from_be_bytes);
            number.zip(unpack(value)).map(Some).ok_or(UNREADABLE)
        };
        let page = match (RecordKind::of(key), &mut self.hosted) {
            (Some(RecordKind::State), Some(hosted)) => {
                let (head, state) = rows::state_in(value).ok_or(UNREADABLE)?;
                self.state = Some(head);
                hosted.read_state(&state).map(|()| None)?
            }
            (Some(RecordKind::Kv), Some(hosted)) if hosted.has(&key[1..]) => {
                hosted.read_entry(&key[1..], value)?
            }
            (Some(RecordKind::PageHead), None) => {
                self.head = codec::decode(value).map_err(|_| UNREADABLE)?;
                None
            }
            (Some(RecordKind::StagedPage), None)
                if stage.is_none_or(|stage| !key[1..].starts_with(&stage)) =>
            {
                None
            }
            (Some(RecordKind::Page | RecordKind::StagedPage), None) => page()?,
            _ => return Ok(DatabaseRow::Other),
        };
        let page = page.filter(|(number, _)| (1..=self.count()).contains(number));
        Ok(page.map_or(DatabaseRow::Old, |(number, page)| DatabaseRow::Page(number, page)))
    }

    /// Whether a row describes the database, and has no page.
    pub fn is_head((key, _): &Row) -> bool {
        matches!(
            RecordKind::of(key),
            Some(RecordKind::State | RecordKind::PageHead)
        )
    }

    /// The number of pages. Free ones may have no row.
    pub fn count(&self) -> u32 {
        self.hosted
            .as_ref()
            .map_or(self.head.shown().count, |hosted| hosted.count())
    }

    /// The row that describes a new database with so many pages.
    pub fn head(&mut self, count: u32) -> Result<Row, String> {
        let Some((hosted, head)) = self.hosted.as_mut().zip(self.state.as_ref()) else {
            let head = codec::encode(&self.head.replaced(count)).map_err(|error| error.to_string())?;
            return Ok((RecordKind::PageHead.prefix().to_vec(), head));
        };
        let state = Head::whole(head.version, head.code, hosted.state_with(count)?);
        Ok((RecordKind::State.prefix().to_vec(), state.write()))
    }

    /// The row of a page of the new database.
    pub fn page(&self, number: u32, page: &[u8]) -> Row {
        let key = match &self.hosted {
            Some(hosted) => [RecordKind::Kv.prefix(), &hosted.key_of(number)].concat(),
            None => [RecordKind::Page.prefix(), &number.to_be_bytes()].concat(),
        };
        (key, pack(page))
    }
}
