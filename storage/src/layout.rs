//! The layout of a data directory: a number that keeps releases away which would misread the data, and flags, as in `9 regions`.
//!
//! Invariant: the number never falls, and is at least [`LAYOUT_OLDEST`] before anything else is written.
//! Not here: the check at the start (`disk::file`), before anything else is read.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clinch_types::{LAYOUT_NEWEST, LAYOUT_OLDEST};
use parking_lot::Mutex;

use crate::disk::{self, Disk};
use crate::storage::Storage;

/// The file with the number. Data in another layout cannot be read, and would look like an empty directory.
pub(crate) const FILE: &str = "layout";
/// A second file with the same text.
const COPY: &str = "layout.copy";

/// The first layout that was released.
pub(crate) const FIRST: u8 = 2;
/// A file has at most one of these flags, and each includes those before it. The layouts 3, 4 and 5 stand for them.
const SHAPES: [&str; 3] = ["splits", "regions", "copies"];
/// Flags that only keep releases before layout 6 away.
const FORMATS: [&str; 3] = ["redb", "large-values", "runners"];

/// Held while the file is changed.
static CHANGING: Mutex<()> = Mutex::new(());

fn number_in(text: &str) -> Option<u8> {
    text.split_whitespace().next()?.parse().ok()
}

/// Whether a data directory has a layout that the last release can open. Its node may be running.
pub fn can_be_downgraded(dir: &Path) -> bool {
    let text = std::fs::read_to_string(dir.join(FILE)).unwrap_or_default();
    number_in(&text).is_some_and(|number| number < LAYOUT_NEWEST)
}

/// Whether this release can read a directory whose file has this text.
pub(crate) fn is_known(text: &str) -> bool {
    let Some(number @ FIRST..=LAYOUT_NEWEST) = number_in(text) else {
        return false;
    };
    let mut flags = text.split_whitespace().skip(1);
    flags.all(|flag| FORMATS.contains(&flag) || number > 5 && SHAPES.contains(&flag))
}

/// Raises the directory of an older release to [`LAYOUT_OLDEST`]. Its data are valid as they are. Durable on return.
pub(crate) fn migrate(disk: &dyn Disk) -> io::Result<()> {
    raise(disk, LAYOUT_OLDEST)
}

fn raise(disk: &dyn Disk, layout: u8) -> io::Result<()> {
    change(disk, |words| {
        let number = number_in(&words[0]).unwrap_or(0);
        if let 3..=5 = number {
            words.insert(1, SHAPES[usize::from(number - 3)].to_owned());
        }
        words[0] = number.max(layout).to_string();
    })
}

fn has_regions(words: &[String]) -> bool {
    words.iter().any(|word| SHAPES[1..].contains(&word.as_str()))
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
        words.push(LAYOUT_OLDEST.to_string());
    }
    Ok(words)
}

fn change(disk: &dyn Disk, edit: impl FnOnce(&mut Vec<String>)) -> io::Result<()> {
    let _changing = CHANGING.lock();
    let old = words(disk)?;
    let mut new = old.clone();
    edit(&mut new);
    if new != old {
        disk::replace(disk, FILE, new.join(" ").as_bytes())?;
    }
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
    let may_be_later = number_in(&text) > number_in(&copy);
    let is_garbled = text.contains(char::REPLACEMENT_CHARACTER)
        || flipped == 1 && text.len() == copy.len() && !may_be_later && !is_known(&text);
    if copy == text || !(is_garbled || copy.starts_with(text.trim_end_matches('\0'))) || !is_known(&copy) {
        return Ok(());
    }
    tracing::warn!("the file {FILE} is damaged or missing: restoring it from {COPY}. Check the disk");
    disk::replace(disk, FILE, copy.as_bytes())
}

/// Whether the cluster may have several regions, because this node was told so before the second one was added. Cheap to read, and does
/// not keep the storage open.
#[derive(Debug, Clone)]
pub struct RegionsMark(Arc<AtomicBool>);

impl RegionsMark {
    pub(crate) fn read(disk: &dyn Disk) -> io::Result<Self> {
        Ok(Self(Arc::new(has_regions(&words(disk)?).into())))
    }

    /// Whether the cluster may have several regions.
    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}

impl Storage {
    /// Sets the [`RegionsMark`]. Durable on return. Blocks the first time.
    ///
    /// # Errors
    /// When the disk fails. The storage is then poisoned.
    pub fn mark_regions(&self) -> io::Result<()> {
        let core = &self.core;
        if core.regions_mark.is_set() {
            return Ok(());
        }
        core.poison.check()?;
        let marked = change(&*core.disk, |words| {
            words.retain(|word| !SHAPES.contains(&word.as_str()));
            words.insert(1, SHAPES[1].to_owned());
        });
        marked.map_err(|error| core.poison.set(format!("the layout cannot be written: {error}")))?;
        core.regions_mark.0.store(true, Ordering::Release);
        Ok(())
    }

    /// Keeps releases away that do not know the records of this layout. Durable on return. Blocks.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn mark_layout(&self, layout: u8) -> io::Result<()> {
        raise(&*self.core.disk, layout)
    }

    /// Says whether the cluster may have several regions.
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
}
