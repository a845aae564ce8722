//! The layout of a data directory: a number that keeps releases away which would misread the data. Words after the number name
//! further formats, as in `2 redb`.
//!
//! Not here: the check at the start (`disk::file`), before anything else is read.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clinch_types::Capability;
use parking_lot::Mutex;

use crate::disk::{self, Disk};
use crate::storage::Storage;

/// The file with the number. Data in another layout cannot be read, and would look like an empty directory.
pub(crate) const FILE: &str = "layout";

/// The layout with patches of states and pages of SQL databases. It says nothing about splits, regions and copies, so a word after it
/// names the [`Layout`], as in `6 regions`.
const SIX: &str = "6";
/// The layout with further kinds of records, such as the answers to calls with idempotency keys. It has the words of [`SIX`].
const SEVEN: &str = "7";
/// The layout in which pending work has its cause. It has the words of [`SIX`].
const EIGHT: &str = "8";
/// The layout in which a namespace can change its regions. It has the words of [`SIX`].
const NINE: &str = "9";

/// Held while the file is changed: the storage changes the number, and the state store adds words.
static CHANGING: Mutex<()> = Mutex::new(());

/// A format in the state store that the first releases cannot read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum StoreFormat {
    /// The state is in redb. They would take it for a lost one.
    Redb,
    /// sled has references to large values. They would take the references for the values.
    LargeValues,
    /// There may be TypeScript actors. They would not serve them, and would answer for them with example actors.
    Runners,
}

impl StoreFormat {
    const ALL: [Self; 3] = [Self::Redb, Self::LargeValues, Self::Runners];

    fn word(self) -> &'static str {
        match self {
            Self::Redb => "redb",
            Self::LargeValues => "large-values",
            Self::Runners => "runners",
        }
    }
}

/// Whether this release can read a directory whose file has this text.
pub(crate) fn is_known(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let is_format = |word: &str| StoreFormat::ALL.iter().any(|format| format.word() == word);
    match words.next() {
        Some(SIX | SEVEN | EIGHT | NINE) => {
            words.all(|word| is_format(word) || Layout::named(word).is_some())
        }
        number => number.and_then(Layout::numbered).is_some() && words.all(is_format),
    }
}

/// Whether the layout of a directory has this capability.
pub(crate) fn supports(disk: &dyn Disk, capability: Capability) -> io::Result<bool> {
    Ok(words(disk)?[0]
        .parse()
        .is_ok_and(|number| capability.is_in(number)))
}

/// Adds the word of a format to the file. Durable on return.
pub(crate) fn add_format(disk: &dyn Disk, format: StoreFormat) -> io::Result<()> {
    change(disk, |words| {
        if !words.iter().any(|word| word == format.word()) {
            words.push(format.word().to_owned());
        }
    })
}

/// The words of the file. The first one is the number.
fn words(disk: &dyn Disk) -> io::Result<Vec<String>> {
    let mut text = Vec::new();
    if disk.list("")?.iter().any(|name| name == FILE) {
        text = disk::read_all(&*disk.open(FILE, false)?)?;
    }
    let text = String::from_utf8_lossy(&text);
    let words = text.split(|c: char| c.is_whitespace() || c == '\0');
    let mut words: Vec<String> = words.filter(|word| !word.is_empty()).map(str::to_owned).collect();
    if words.is_empty() {
        words.push(Layout::Ordinary.number().to_owned());
    }
    Ok(words)
}

fn change(disk: &dyn Disk, edit: impl FnOnce(&mut Vec<String>)) -> io::Result<()> {
    let _changing = CHANGING.lock();
    let old = words(disk)?;
    let mut new = old.clone();
    edit(&mut new);
    if new == old {
        return Ok(());
    }
    disk::replace(disk, FILE, new.join(" ").as_bytes())?;
    write_copy(disk)
}

/// A second file with the same text. Releases up to 0.1.1 ignore it.
const COPY: &str = "layout.copy";

/// Brings the copy up to date.
pub(crate) fn write_copy(disk: &dyn Disk) -> io::Result<()> {
    match disk::read_file(disk, FILE)? {
        Some(text) if disk::read_file(disk, COPY)?.as_ref() != Some(&text) => {
            disk::replace(disk, COPY, &text)
        }
        _ => Ok(()),
    }
}

/// Restores a file that was cut, emptied or deleted, or has a flipped bit.
pub(crate) fn restore(disk: &dyn Disk) -> io::Result<()> {
    let text = disk::read_note(disk, FILE)?.unwrap_or_default();
    let copy = disk::read_note(disk, COPY)?.unwrap_or_default();
    let flipped: u32 = text
        .bytes()
        .zip(copy.bytes())
        .map(|(one, other)| (one ^ other).count_ones())
        .sum();
    let may_be_later =
        text.starts_with(|c: char| c.is_ascii_digit()) && text.bytes().next() > copy.bytes().next();
    let is_garbled = text.contains(char::REPLACEMENT_CHARACTER)
        || flipped == 1 && text.len() == copy.len() && !may_be_later && !is_known(&text);
    if copy == text || !(is_garbled || copy.starts_with(text.trim_end_matches('\0'))) || !is_known(&copy) {
        return Ok(());
    }
    tracing::warn!("the file {FILE} is damaged or missing: restoring it from {COPY}. Check the disk");
    disk::replace(disk, FILE, copy.as_bytes())
}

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
    const ALL: [Self; 4] = [Self::Ordinary, Self::Split, Self::Regions, Self::Copies];

    /// The numbers of all layouts, for people.
    pub(crate) const KNOWN: &str = "2, 3, 4, 5, 6, 7, 8 and 9, also with `redb`, `large-values` or `runners`";

    /// The number in the file.
    pub(crate) fn number(self) -> &'static str {
        match self {
            Self::Ordinary => "2",
            Self::Split => "3",
            Self::Regions => "4",
            Self::Copies => "5",
        }
    }

    /// The word in a file that has the number [`SIX`] or a higher one.
    fn word(self) -> Option<&'static str> {
        match self {
            Self::Ordinary => None,
            Self::Split => Some("splits"),
            Self::Regions => Some("regions"),
            Self::Copies => Some("copies"),
        }
    }

    /// The layout with this number.
    fn numbered(number: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|layout| layout.number() == number)
    }

    /// The layout with this word.
    fn named(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|layout| layout.word() == Some(word))
    }

    /// The layout of a directory. `Ordinary` if it has none yet.
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Self> {
        Ok(Self::of(&words(disk)?))
    }

    fn of(words: &[String]) -> Self {
        let found = |word: &String| Self::numbered(word).or_else(|| Self::named(word));
        words.iter().find_map(found).unwrap_or(Self::Ordinary)
    }

    /// Puts this layout into the words of the file.
    fn put(self, words: &mut Vec<String>) {
        if !matches!(words[0].as_str(), SIX | SEVEN | EIGHT | NINE) {
            return self.number().clone_into(&mut words[0]);
        }
        words.retain(|word| Self::named(word).is_none());
        words.splice(1..1, self.word().map(str::to_owned));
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

    /// Keeps releases away that do not know TypeScript actors. Durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn mark_runners(&self) -> io::Result<()> {
        add_format(&*self.core.disk, StoreFormat::Runners)
    }

    /// Keeps releases away that do not know the records of this layout, which is 6 or a later one. Durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn mark_layout(&self, number: u8) -> io::Result<()> {
        change(&*self.core.disk, |words| {
            let layout = Layout::of(words);
            words[0] = number.max(words[0].parse().unwrap_or(0)).to_string();
            layout.put(words);
        })?;
        self.core
            .stores_digests
            .fetch_or(Capability::StoredDigests.is_in(number), Ordering::Release);
        Ok(())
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
            change(&*self.core.disk, |words| layout.put(words)).map_err(|error| {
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
