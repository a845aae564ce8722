//! A model of a disk: its content after recorded events, and its possible contents after a power cut.
//!
//! Synced data survive a cut. Of the other data, each page of a file may have the content after any of its writes, with
//! the last of them possibly incomplete. A file may have any of its previous lengths. Changes of names survive in
//! order, like in a journal, up to any point. The model has no I/O: files are maps, and the random generator is a
//! parameter.

use std::cmp::Ordering;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use anyhow::Context as _;
use rand::RngExt;

use super::recording::Event;

/// Unit in which the kernel writes.
const PAGE: usize = 4096;
/// Unit that a device writes atomically: a page may survive partly.
const SECTOR: usize = 512;

/// Names and contents of files; folders have no content.
pub(super) type Image = BTreeMap<String, Option<Vec<u8>>>;

/// The disk while its power is on.
#[derive(Debug, Default)]
pub(super) struct Disk<'a> {
    nodes: Vec<Node<'a>>,
    /// The current node of each inode.
    inodes: HashMap<u64, usize>,
    /// The durable names.
    names: Names,
    /// Changes of names that may be lost.
    renamed: Vec<(usize, Renamed<'a>)>,
    /// The event at which each pending sync began.
    syncs: HashMap<u64, usize>,
    events: usize,
}

type Names = BTreeMap<String, usize>;

#[derive(Debug, Default)]
struct Node<'a> {
    is_folder: bool,
    synced: Vec<u8>,
    /// Changes that are not synced, with the number of their event.
    unsynced: Vec<(usize, Change<'a>)>,
}

#[derive(Debug, Clone, Copy)]
enum Change<'a> {
    Write { at: u64, bytes: &'a [u8] },
    Length(u64),
    Sent { at: u64, len: u64 },
}

#[derive(Debug, Clone, Copy)]
enum Renamed<'a> {
    Made(&'a str, usize),
    Moved(&'a str, &'a str),
    Removed(&'a str),
}

/// The behaviour of the device in a power cut.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cut {
    /// Whether the device loses writes that it has received but not synced.
    pub(super) volatile_cache: bool,
    /// The share of pages that keep their last write, from 0 to 1.
    pub(super) kept: f64,
}

impl Cut {
    /// A random behaviour: half have a volatile cache. Many keep either all or no writes, as real devices mostly do.
    pub(super) fn any(rng: &mut impl RngExt) -> Self {
        Self {
            volatile_cache: rng.random(),
            kept: [0.0, 0.1, 0.5, 0.9, 1.0][rng.random_range(0..5)],
        }
    }
}

impl<'a> Disk<'a> {
    /// Applies a recorded event.
    ///
    /// # Errors
    /// When the event refers to a file or folder that was never created.
    pub(super) fn apply(&mut self, event: &Event<'a>) -> anyhow::Result<()> {
        let now = self.events;
        self.events += 1;
        match *event {
            Event::File { inode, name } => self.make(inode, name, false),
            Event::Folder { inode, name } => self.make(inode, name, true),
            Event::Rename { from, to } => self.renamed.push((now, Renamed::Moved(from, to))),
            Event::Remove { name } => self.renamed.push((now, Renamed::Removed(name))),
            Event::Write { inode, at, bytes } => self.change(inode, Change::Write { at, bytes })?,
            Event::Length { inode, len } => self.change(inode, Change::Length(len))?,
            Event::Sent { inode, at, len } => self.change(inode, Change::Sent { at, len })?,
            Event::Durable { inode, at, len } => self.sync_range(inode, at..at + len)?,
            Event::SyncBegins { number, .. } => {
                self.syncs.insert(number, now);
            }
            Event::SyncEnds { inode, number } => {
                let began = self
                    .syncs
                    .remove(&number)
                    .context("the end of a sync without its begin")?;
                self.sync(inode, began);
            }
        }
        Ok(())
    }

    fn make(&mut self, inode: u64, name: &'a str, is_folder: bool) {
        let node = self.nodes.len();
        self.nodes.push(Node {
            is_folder,
            ..Node::default()
        });
        self.inodes.insert(inode, node);
        self.renamed.push((self.events - 1, Renamed::Made(name, node)));
    }

    fn node(&self, inode: u64) -> anyhow::Result<usize> {
        let node = self.inodes.get(&inode).copied();
        node.with_context(|| format!("inode {inode} was never created"))
    }

    /// Makes the writes within a range of a file durable, and the name with which the file was created.
    fn sync_range(&mut self, inode: u64, range: Range<u64>) -> anyhow::Result<()> {
        let node = self.node(inode)?;
        let Node { synced, unsynced, .. } = &mut self.nodes[node];
        // The sync includes the length of the file.
        let is_synced = |(_, change): &mut (usize, Change<'_>)| match *change {
            Change::Write { at, bytes } => range.start <= at && at + bytes.len() as u64 <= range.end,
            Change::Length(_) => true,
            Change::Sent { .. } => false,
        };
        for (_, change) in unsynced.extract_if(.., is_synced) {
            change.apply(synced);
        }
        let is_made =
            |(_, renamed): &(usize, Renamed<'_>)| matches!(renamed, Renamed::Made(_, made) if *made == node);
        if let Some(last) = self.renamed.iter().position(is_made) {
            self.keep_names(last);
        }
        Ok(())
    }

    /// Makes the changes of names durable, up to and including this one.
    fn keep_names(&mut self, last: usize) {
        for (_, renamed) in self.renamed.drain(..=last) {
            renamed.apply(&mut self.names);
        }
    }

    fn change(&mut self, inode: u64, change: Change<'a>) -> anyhow::Result<()> {
        let node = self.node(inode)?;
        self.nodes[node].unsynced.push((self.events - 1, change));
        Ok(())
    }

    /// Makes all changes from before the begin of the sync durable: the content of a file, or the names in a folder.
    /// The recorded folder itself is the only one whose creation is not in the record.
    fn sync(&mut self, inode: u64, began: usize) {
        let node = self.inodes.get(&inode).copied();
        if let Some(node) = node.filter(|node| !self.nodes[*node].is_folder) {
            let node = &mut self.nodes[node];
            let later = node.unsynced.partition_point(|(event, _)| *event < began);
            for (_, change) in node.unsynced.drain(..later) {
                change.apply(&mut node.synced);
            }
            return;
        }
        let now = self.names_after(usize::MAX);
        let folder = node.map_or(Some(""), |node| {
            now.iter()
                .find(|(_, named)| **named == node)
                .map(|(name, _)| name.as_str())
        });
        let Some(folder) = folder else { return };
        let is_inside = |renamed: &Renamed<'_>| renamed.names().any(|name| parent(name) == folder);
        let last = self
            .renamed
            .iter()
            .rposition(|(event, renamed)| *event < began && is_inside(renamed));
        if let Some(last) = last {
            self.keep_names(last);
        }
    }

    /// The names after this many of the changes that are not durable.
    fn names_after(&self, changes: usize) -> Names {
        let mut names = self.names.clone();
        for (_, renamed) in self.renamed.iter().take(changes) {
            renamed.apply(&mut names);
        }
        names
    }

    /// The content that programs see while the power is on.
    pub(super) fn now(&self) -> Image {
        self.image(&self.names_after(usize::MAX), |node| {
            let mut bytes = node.synced.clone();
            for (_, change) in &node.unsynced {
                change.apply(&mut bytes);
            }
            bytes
        })
    }

    /// A possible content after the power cut.
    pub(super) fn after(&self, cut: Cut, rng: &mut impl RngExt) -> Image {
        let changes = if rng.random_bool(cut.kept) {
            self.renamed.len()
        } else {
            rng.random_range(0..=self.renamed.len())
        };
        let names = self.names_after(changes);
        self.image(&names, |node| node.after(cut, rng))
    }

    fn image(&self, names: &Names, mut content: impl FnMut(&Node<'a>) -> Vec<u8>) -> Image {
        let of = |(name, node): (&String, &usize)| {
            let node = &self.nodes[*node];
            (name.clone(), (!node.is_folder).then(|| content(node)))
        };
        names.iter().map(of).collect()
    }
}

impl Change<'_> {
    fn apply(&self, file: &mut Vec<u8>) {
        match *self {
            Self::Write { at, bytes } => {
                let (from, to) = (at as usize, at as usize + bytes.len());
                if file.len() < to {
                    file.resize(to, 0);
                }
                file[from..to].copy_from_slice(bytes);
            }
            Self::Length(len) => file.resize(len as usize, 0),
            Self::Sent { .. } => {}
        }
    }

    fn len_after(&self, len: u64) -> u64 {
        match *self {
            Self::Write { at, bytes } => len.max(at + bytes.len() as u64),
            Self::Length(len) => len,
            Self::Sent { .. } => len,
        }
    }
}

/// The writes of one page of a file, and how many of them survive.
#[derive(Default)]
struct Page {
    /// Number of writes to the page.
    writes: usize,
    /// Number of these writes that the device certainly has.
    sent: usize,
    /// Number of surviving writes.
    kept: usize,
    /// Number of bytes of the page that survive from the last surviving write.
    kept_of_last: usize,
    /// Number of writes that are already applied.
    seen: usize,
}

impl Page {
    fn cut(&mut self, cut: Cut, rng: &mut impl RngExt) {
        self.kept = if rng.random_bool(cut.kept) {
            self.writes
        } else {
            rng.random_range(self.sent..=self.writes)
        };
        self.kept_of_last = if self.kept == self.sent || rng.random_bool(cut.kept) {
            PAGE
        } else {
            SECTOR * rng.random_range(0..=PAGE / SECTOR)
        };
    }

    /// The number of bytes, from the begin of the page, that survive from the next write.
    fn next(&mut self) -> usize {
        self.seen += 1;
        match self.seen.cmp(&self.kept) {
            Ordering::Less => PAGE,
            Ordering::Equal => self.kept_of_last,
            Ordering::Greater => 0,
        }
    }
}

impl Node<'_> {
    fn after(&self, cut: Cut, rng: &mut impl RngExt) -> Vec<u8> {
        let mut pages: BTreeMap<usize, Page> = BTreeMap::new();
        for (_, change) in &self.unsynced {
            match *change {
                Change::Write { at, bytes } => {
                    for (_, part) in in_pages(at, bytes) {
                        pages.entry(part.page).or_default().writes += 1;
                    }
                }
                // A page that was sent to the device survives, if the durable length of the file includes it.
                Change::Sent { at, len } if !cut.volatile_cache => {
                    let end = (at + len).min(self.synced.len() as u64) as usize;
                    for (_, page) in
                        pages.range_mut(at as usize / PAGE..end.div_ceil(PAGE).max(at as usize / PAGE))
                    {
                        page.sent = page.writes;
                    }
                }
                Change::Sent { .. } | Change::Length(_) => {}
            }
        }
        pages.values_mut().for_each(|page| page.cut(cut, rng));
        // The file has its length after this many changes.
        let lengths = if rng.random_bool(cut.kept) {
            self.unsynced.len()
        } else {
            rng.random_range(0..=self.unsynced.len())
        };
        let (mut file, mut len) = (self.synced.clone(), self.synced.len() as u64);
        for (number, (_, change)) in self.unsynced.iter().enumerate() {
            if number < lengths {
                len = change.len_after(len);
            }
            match *change {
                Change::Write { at, bytes } => {
                    for (at, part) in in_pages(at, bytes) {
                        let page = pages.get_mut(&part.page).expect("the page was counted before");
                        let kept = page.next().saturating_sub(part.from).min(part.bytes.len());
                        if kept > 0 {
                            let bytes = &part.bytes[..kept];
                            Change::Write { at, bytes }.apply(&mut file);
                        }
                    }
                }
                Change::Length(len) if number < lengths => file.resize(len as usize, 0),
                Change::Length(_) | Change::Sent { .. } => {}
            }
        }
        file.resize(len as usize, 0);
        file
    }
}

/// The part of a write that affects one page.
struct Part<'a> {
    page: usize,
    /// Offset in the page.
    from: usize,
    bytes: &'a [u8],
}

/// Splits a write into pages. Each part has the number of its page in the file.
fn in_pages(at: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, Part<'_>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let rest = &bytes[done..];
        let start = at as usize + done;
        let from = start % PAGE;
        let bytes = &rest[..rest.len().min(PAGE - from)];
        done += bytes.len();
        let page = start / PAGE;
        (!bytes.is_empty()).then_some((start as u64, Part { page, from, bytes }))
    })
}

impl Renamed<'_> {
    fn names(&self) -> impl Iterator<Item = &str> {
        let (first, second) = match *self {
            Self::Made(name, _) | Self::Removed(name) => (name, None),
            Self::Moved(from, to) => (from, Some(to)),
        };
        std::iter::once(first).chain(second)
    }

    fn apply(&self, names: &mut Names) {
        match *self {
            Self::Made(name, node) => drop(names.insert(name.to_owned(), node)),
            Self::Removed(name) => drop(names.remove(name)),
            Self::Moved(from, to) => {
                let is_moved = |name: &str| {
                    name.strip_prefix(from)
                        .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
                };
                let moved: Vec<String> = names.keys().filter(|name| is_moved(name)).cloned().collect();
                for name in moved {
                    let node = names.remove(&name).expect("it was just found");
                    names.insert(format!("{to}{}", &name[from.len()..]), node);
                }
            }
        }
    }
}

fn parent(name: &str) -> &str {
    name.rsplit_once('/').map_or("", |(parent, _)| parent)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand::rngs::SmallRng;

    use super::*;

    const ALL: Cut = Cut {
        volatile_cache: true,
        kept: 1.0,
    };
    const NONE: Cut = Cut {
        volatile_cache: true,
        kept: 0.0,
    };

    fn disk<'a>(events: &[Event<'a>]) -> Disk<'a> {
        let mut disk = Disk::default();
        for event in events {
            disk.apply(event).expect("it was made");
        }
        disk
    }

    /// All different contents after many cuts.
    fn images(disk: &Disk<'_>, cut: Cut) -> Vec<Image> {
        let mut images: Vec<Image> = (0..400)
            .map(|seed| disk.after(cut, &mut SmallRng::seed_from_u64(seed)))
            .collect();
        images.sort();
        images.dedup();
        images
    }

    fn file(name: &str, bytes: &[u8]) -> Image {
        Image::from([(name.to_owned(), Some(bytes.to_vec()))])
    }

    fn write(inode: u64, at: u64, bytes: &[u8]) -> Event<'_> {
        Event::Write { inode, at, bytes }
    }

    /// The recorded folder is inode 1.
    fn synced(inode: u64) -> [Event<'static>; 2] {
        [
            Event::SyncBegins { inode, number: inode },
            Event::SyncEnds { inode, number: inode },
        ]
    }

    #[test]
    fn synced_writes_survive_every_cut() {
        let mut events = vec![Event::File { inode: 7, name: "a" }, write(7, 0, b"one")];
        events.extend(synced(7));
        events.extend(synced(1));
        let disk = disk(&events);
        assert_eq!(images(&disk, NONE), [file("a", b"one")]);
        assert_eq!(disk.now(), file("a", b"one"));
    }

    #[test]
    fn unsynced_writes_may_survive_or_not() {
        let mut events = vec![Event::File { inode: 7, name: "a" }, write(7, 0, b"one")];
        let unnamed = disk(&events);
        assert!(images(&unnamed, NONE).contains(&Image::new()), "the name is lost");
        assert!(
            images(&unnamed, NONE).contains(&file("a", b"")),
            "the content is lost"
        );
        assert!(
            images(&unnamed, NONE).contains(&file("a", &[0; 3])),
            "only the length is there"
        );
        assert_eq!(images(&unnamed, ALL), [file("a", b"one")]);
        events.extend(synced(1));
        assert!(
            !images(&disk(&events), NONE).contains(&Image::new()),
            "the folder was synced"
        );
    }

    #[test]
    fn sync_covers_only_writes_before_its_start() {
        let mut events = vec![Event::File { inode: 7, name: "a" }, write(7, 0, b"1")];
        events.extend(synced(1));
        let [begins, ends] = synced(7);
        events.extend([begins, write(7, 0, b"2"), ends]);
        assert_eq!(images(&disk(&events), NONE), [file("a", b"1"), file("a", b"2")]);
    }

    #[test]
    fn a_synchronous_write_keeps_its_bytes_and_the_name_but_no_other_write() {
        let (inode, at, len) = (7, 1, 1);
        let made = Event::File { inode, name: "a" };
        let disk = disk(&[
            made,
            write(7, 0, b"1"),
            write(7, 1, b"2"),
            Event::Durable { inode, at, len },
        ]);
        assert_eq!(images(&disk, NONE), [file("a", b"\x002"), file("a", b"12")]);
    }

    #[test]
    fn pages_of_one_write_are_lost_each_for_itself_and_torn_at_sectors() {
        let (old, new) = ([1; 2 * PAGE], [2; 2 * PAGE]);
        let mut events = vec![Event::File { inode: 7, name: "a" }, write(7, 0, &old)];
        events.extend(synced(7));
        events.extend(synced(1));
        events.push(write(7, 0, &new));
        let mut kinds = [false; 3];
        for image in images(&disk(&events), NONE) {
            let bytes = image["a"].as_ref().expect("a file");
            let of_new = |from: usize| bytes[from..from + PAGE].iter().filter(|byte| **byte == 2).count();
            assert_eq!(of_new(0) % SECTOR, 0);
            kinds[0] |= of_new(0) == 0 && of_new(PAGE) == PAGE;
            kinds[1] |= of_new(0) == PAGE && of_new(PAGE) == 0;
            kinds[2] |= !matches!(of_new(0), 0 | PAGE);
        }
        assert_eq!(kinds, [true; 3]);
    }

    #[test]
    fn sent_writes_survive_without_a_volatile_cache_up_to_the_durable_length() {
        let mut events = vec![Event::File { inode: 7, name: "a" }, write(7, 0, &[1; PAGE])];
        events.extend(synced(7));
        events.extend(synced(1));
        let sent = Event::Sent {
            inode: 7,
            at: 0,
            len: 2 * PAGE as u64,
        };
        events.extend([write(7, 0, &[2; 2 * PAGE]), sent]);
        let disk = disk(&events);
        let firsts = |cut| {
            let mut firsts: Vec<(u8, usize)> = images(&disk, cut)
                .into_iter()
                .map(|image| {
                    image["a"]
                        .as_ref()
                        .map_or((0, 0), |bytes| (bytes[0], bytes.len()))
                })
                .collect();
            firsts.sort_unstable();
            firsts.dedup();
            firsts
        };
        let (short, long) = (PAGE, 2 * PAGE);
        let flushed = Cut {
            volatile_cache: false,
            kept: 0.0,
        };
        assert_eq!(firsts(flushed), [(2, short), (2, long)]);
        assert_eq!(firsts(NONE), [(1, short), (1, long), (2, short), (2, long)]);
    }

    #[test]
    fn names_change_in_order_and_a_folder_takes_its_files_along() {
        let mut events = vec![
            Event::Folder {
                inode: 2,
                name: "old",
            },
            Event::File {
                inode: 7,
                name: "old/a",
            },
        ];
        events.extend(synced(1));
        events.extend(synced(2));
        events.extend([
            Event::Rename {
                from: "old",
                to: "new",
            },
            Event::File {
                inode: 8,
                name: "old",
            },
            Event::Remove { name: "new/a" },
        ]);
        let names = |image: &Image| image.keys().cloned().collect::<Vec<_>>().join(" ");
        let seen: Vec<String> = images(&disk(&events), NONE).iter().map(names).collect();
        let mut expected = vec!["old old/a", "new new/a", "new new/a old", "new old"];
        expected.sort_unstable();
        let mut seen: Vec<&str> = seen.iter().map(String::as_str).collect();
        seen.sort_unstable();
        assert_eq!(seen, expected);
    }
}
