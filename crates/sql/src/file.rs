//! The database file as SQLite sees it: the pages of its caller, and on top of them those that the transaction has written.
//!
//! Invariant: nothing is written to the caller. Without an [`Access`] every read and write fails.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::scratch::Scratch;
use crate::{Error, PAGE};

/// What SQLite needs from its caller.
pub trait Outside: Send + Sync {
    /// A stored page of [`PAGE`] bytes. Pages count from 1.
    ///
    /// # Errors
    /// When it cannot be read, or the statement must end.
    fn page(&self, number: u32) -> Result<Vec<u8>, Error>;
    /// Whether the statement may continue. Asked before it, and after each thousand instructions.
    fn goes_on(&self) -> bool;
    /// Random bits.
    fn random(&self) -> u128;
}

/// The terms on which a connection is used for a while.
#[derive(Clone)]
pub struct Access {
    /// The caller.
    pub outside: Arc<dyn Outside>,
    /// The number of stored pages.
    pub count: u32,
    /// The number of pages beyond which the database does not grow.
    pub count_max: u32,
    /// The time for all statements, in milliseconds since 1970.
    pub now_ms: u64,
    /// Whether statements may write. If so, all are in one transaction.
    pub may_write: bool,
}

/// The pages that a transaction has written.
#[derive(Default)]
pub struct Changes {
    count: u32,
    /// Number of a page → its place in `bytes`.
    places: BTreeMap<u32, u32>,
    bytes: Scratch,
}

impl Changes {
    /// The number of pages of the database.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// The number of changed pages that are not taken yet.
    pub fn left(&self) -> usize {
        self.places.len()
    }

    /// Shows each changed page with its number.
    ///
    /// # Errors
    /// When the temporary file cannot be read.
    pub fn each(&self, mut show: impl FnMut(u32, &[u8])) -> Result<(), Error> {
        let mut page = [0; PAGE];
        for (number, place) in &self.places {
            self.bytes.read(offset_of(*place), &mut page)?;
            show(*number, &page);
        }
        Ok(())
    }

    /// Overwrites a changed page with zeros from this byte on.
    ///
    /// # Errors
    /// When the temporary file cannot be written.
    pub fn erase(&mut self, number: u32, from: usize) -> Result<(), Error> {
        match self.places.get(&number) {
            Some(place) => self
                .bytes
                .write(offset_of(*place) + from as u64, &[0; PAGE][from..]),
            None => Ok(()),
        }
    }

    /// Takes up to `most` changed pages, in order. Each page by which the database has grown counts as changed.
    ///
    /// # Errors
    /// When the temporary file cannot be read.
    pub fn take<T>(&mut self, most: usize, convert: impl Fn(&[u8]) -> T) -> Result<Vec<(u32, T)>, Error> {
        let (mut taken, mut page) = (Vec::new(), [0; PAGE]);
        while taken.len() < most
            && let Some((number, place)) = self.places.pop_first()
        {
            self.bytes.read(offset_of(place), &mut page)?;
            taken.push((number, convert(&page)));
        }
        Ok(taken)
    }

    fn put(&mut self, number: u32, page: &[u8]) -> Result<(), Error> {
        let next = (self.bytes.len() / PAGE as u64) as u32;
        let place = *self.places.entry(number).or_insert(next);
        self.bytes.write(offset_of(place), page)
    }
}

fn offset_of(place: u32) -> u64 {
    u64::from(place) * PAGE as u64
}

/// See the module.
#[derive(Default)]
pub(crate) struct File {
    access: Option<Access>,
    changes: Changes,
}

impl File {
    pub(crate) fn attach(&mut self, access: Access) {
        self.changes = Changes {
            count: access.count,
            ..Changes::default()
        };
        self.access = Some(access);
    }

    pub(crate) fn continue_with(&mut self, outside: Arc<dyn Outside>) {
        if let Some(access) = &mut self.access {
            access.outside = outside;
        }
    }

    /// Takes the changes, if there are any. The caller must store them before it is asked for another page.
    pub(crate) fn take_changes(&mut self) -> Option<Changes> {
        let (access, count) = (self.access.as_mut()?, self.changes.count);
        let is_resized = std::mem::replace(&mut access.count, count) != count;
        let changes = std::mem::replace(
            &mut self.changes,
            Changes {
                count,
                ..Changes::default()
            },
        );
        (is_resized || changes.left() > 0).then_some(changes)
    }

    pub(crate) fn detach(&mut self) -> Changes {
        std::mem::take(self).changes
    }

    pub(crate) fn access(&self) -> Result<&Access, Error> {
        self.access.as_ref().ok_or(Error::Stopped)
    }

    pub(crate) fn len(&self) -> u64 {
        offset_of(self.changes.count)
    }

    /// Reads from one page. Returns whether the page exists. If not, `out` is zeros.
    pub(crate) fn read(&self, at: u64, out: &mut [u8]) -> Result<bool, Error> {
        let (number, within) = ((at / PAGE as u64) as u32 + 1, at as usize % PAGE);
        let outside = &self.access()?.outside;
        if number > self.changes.count {
            out.fill(0);
            return Ok(false);
        }
        if let Some(place) = self.changes.places.get(&number) {
            return self.changes.bytes.read(offset_of(*place) + within as u64, out);
        }
        let page = outside.page(number)?;
        out.copy_from_slice(page.get(within..within + out.len()).ok_or_else(other_size)?);
        Ok(true)
    }

    pub(crate) fn write(&mut self, at: u64, page: &[u8]) -> Result<(), Error> {
        if page.len() != PAGE || !at.is_multiple_of(PAGE as u64) {
            return Err(other_size());
        }
        let number = (at / PAGE as u64) as u32 + 1;
        self.resize(self.changes.count.max(number - 1))?;
        self.changes.count = self.changes.count.max(number);
        self.changes.put(number, page)
    }

    pub(crate) fn resize(&mut self, count: u32) -> Result<(), Error> {
        if !self.access()?.may_write {
            return Err(Error::ReadOnly);
        }
        if count < self.changes.count {
            self.changes.places.split_off(&(count + 1));
        }
        // The caller may still have pages from before a truncation there.
        for skipped in self.changes.count + 1..=count {
            self.changes.put(skipped, &[0; PAGE])?;
        }
        self.changes.count = count;
        Ok(())
    }
}

fn other_size() -> Error {
    Error::Storage(format!("SQLite uses pages of another size than {PAGE} bytes"))
}
