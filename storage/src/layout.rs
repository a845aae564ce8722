//! The layout of a data directory: a number that keeps releases away which would misread the data.
//!
//! Not here: the check at the start (`disk::file`), before anything else is read.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disk::{self, Disk};
use crate::storage::Storage;

/// The file with the number. Data in another layout cannot be read, and would look like an empty directory.
pub(crate) const FILE: &str = "layout";

/// What the other nodes of the cluster may do, beyond what the first releases know. Each one includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Layout {
    /// Nothing.
    Ordinary,
    /// Split shards. Releases that do not know splits would serve actors that have moved.
    Split,
    /// Have shards in several regions. Releases that do not know regions cannot read the state of the cluster, and would take it
    /// for a missing one.
    Regions,
    /// Copy namespaces to other regions. Releases that do not know copies cannot read the state of the cluster, either.
    Copies,
}

impl Layout {
    /// The numbers of all layouts, for people.
    pub(crate) const KNOWN: &str = "2, 3, 4 and 5";

    /// The number in the file.
    pub(crate) fn number(self) -> &'static str {
        match self {
            Self::Ordinary => "2",
            Self::Split => "3",
            Self::Regions => "4",
            Self::Copies => "5",
        }
    }

    /// The layout with this number.
    pub(crate) fn numbered(number: &str) -> Option<Self> {
        let known = [Self::Ordinary, Self::Split, Self::Regions, Self::Copies];
        known.into_iter().find(|layout| layout.number() == number)
    }

    /// The layout of a directory. `Ordinary` if it has none yet.
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Self> {
        if !disk.list("")?.iter().any(|name| name == FILE) {
            return Ok(Self::Ordinary);
        }
        let mut number = [0];
        let read = disk.open(FILE, false)?.read_at(0, &mut number)?;
        let known = std::str::from_utf8(&number[..read]).ok().and_then(Self::numbered);
        Ok(known.unwrap_or(Self::Ordinary))
    }
}

/// Whether the cluster may have several regions, because this node was asked whether it knows them. Cheap to read, and does not keep the
/// storage open.
#[derive(Debug, Clone)]
pub struct RegionsMark(Arc<AtomicBool>);

impl RegionsMark {
    pub(crate) fn new(layout: Layout) -> Self {
        Self(Arc::new(AtomicBool::new(layout >= Layout::Regions)))
    }

    /// Whether the cluster may have several regions.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl Storage {
    /// Keeps releases away that do not know splits of shards: they would serve actors that have moved. Durable on return. Blocks the
    /// first time.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn mark_split(&self) -> io::Result<()> {
        self.mark(Layout::Split)
    }

    /// Keeps releases away that do not know regions. Durable on return. Blocks the first time.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn mark_regions(&self) -> io::Result<()> {
        self.mark(Layout::Regions)
    }

    /// Keeps releases away that do not know copies of namespaces. Durable on return. Blocks the first time.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn mark_copies(&self) -> io::Result<()> {
        self.mark(Layout::Copies)
    }

    /// Whether the cluster may have copies of namespaces, because this node was asked whether it knows them.
    pub fn may_have_copies(&self) -> bool {
        *self.core.layout.lock() >= Layout::Copies
    }

    /// Whether the cluster may have several regions, because this node was asked whether it knows them.
    pub fn may_have_regions(&self) -> bool {
        self.core.regions_mark.is_set()
    }

    /// The mark that [`Storage::may_have_regions`] reads.
    pub fn regions_mark(&self) -> RegionsMark {
        self.core.regions_mark.clone()
    }

    /// Replaces a small file in the data directory. After a crash, it has the old or the new content. Durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        disk::replace(&*self.core.disk, name, bytes)
    }

    fn mark(&self, layout: Layout) -> io::Result<()> {
        let mut marked = self.core.layout.lock();
        if *marked < layout {
            self.core.poison.check()?;
            disk::replace(&*self.core.disk, FILE, layout.number().as_bytes()).map_err(|error| {
                let reason = format!("the layout cannot be written: {error}");
                self.core.poison.set(reason)
            })?;
            *marked = layout;
            let has_regions = layout >= Layout::Regions;
            self.core.regions_mark.0.store(has_regions, Ordering::Release);
        }
        Ok(())
    }
}
