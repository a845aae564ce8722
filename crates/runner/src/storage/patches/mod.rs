//! Stores the pages of large values as patches. RivetKit saves a state as one value, and when its length changes, SQLite shifts the bytes
//! of all its pages.
//!
//! Patches copy from a *dictionary*: pages as they once were, which only grows until it is deleted as a whole. That also happens when it
//! may have a deleted row.
//! Invariant: before a patch is written, the dictionary has its pages and the [`Head`] names its page. Before the dictionary is deleted,
//! no patch is left. No step here changes what a reader sees, so a generation may end after any of them.
//! Not here: commits (`sqlite`), for which a patch is a page like any other, and changes within one page (`page_entries`).

mod coding;

use std::collections::{BTreeMap, BTreeSet};

use bincode::{Decode, Encode};
use clinch_actor::database::{PAGE, pack, unpack};
use clinch_types::{codec, limit};

use self::coding::Dictionary;
pub(super) use self::coding::is_patch;
use super::client::{Store, StoreError};
use super::eraser::{Eraser, Leftovers};
use super::keys::{DICTIONARY_HEAD, Numbered, number_of};
use super::messages::FencedChange;
use crate::protocol::{KvPair, Page};

/// A commit with fewer pages of large values is stored as it is.
const PAGES_MIN: usize = 2;
/// Most pages in a dictionary, and most pages that may be patches.
const DICTIONARY_MAX: usize = 4096;
const PATCHED_MAX: usize = 16_384;
/// Pages in one call.
const PUT_PAGES: usize = 200;
/// Most commits that are stored as they are, after some whose content was new.
const PAUSE_MAX: u32 = 64;
/// Most pages that are remembered to have nothing in the dictionary.
const PLAIN_MAX: usize = 1024;

/// The record that describes the dictionary. It is on disk: never change it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct Head {
    /// The number of its pages.
    pages: u32,
    /// The most pages of large values in one commit since it was begun.
    largest: u32,
    /// The pages of the database that may be patches.
    pub(super) patched: BTreeSet<u32>,
}

/// The dictionary during one commit. In between it takes no memory.
struct Open {
    head: Head,
    dictionary: Dictionary,
    /// The pages of large values so far, and those that the dictionary knew.
    pages: u32,
    known: u32,
}

/// What tells whether a commit has deleted rows that are in the dictionary.
#[derive(Default, Clone, Copy)]
pub(super) struct Losses {
    /// Its pages that the dictionary knew.
    known: u32,
    /// Whether it may have put new content in the place of patches.
    has_replaced: bool,
    /// The pages by which the database has shrunk.
    pub(super) cut_off: u32,
}

/// The patches of one generation.
pub(super) struct Patches {
    store: Store,
    open: Option<Box<Open>>,
    /// Commits in a row whose content was new, and how many are still to be stored as they are.
    misses: u32,
    pause: u32,
    /// The pages of commits that were too small for the dictionary.
    skipped: usize,
    /// Whether the commit under way has decided about the dictionary.
    is_decided: bool,
    /// Whether it is one of a pause.
    is_paused: bool,
    /// Whether it may overwrite patches.
    overwrites: bool,
    /// Some pages that were unused and have been no patches since. The [`Head`] may still name them.
    plain: BTreeSet<u32>,
}

impl Patches {
    pub(super) fn new(store: Store) -> Self {
        Self {
            store,
            open: None,
            misses: 0,
            pause: 0,
            skipped: 0,
            is_decided: false,
            is_paused: false,
            overwrites: false,
            plain: BTreeSet::new(),
        }
    }

    /// The stored form of some pages of a commit. No earlier commit may have staged pages left.
    pub(super) async fn pack(
        &mut self,
        pages: &[Page],
        is_whole_commit: bool,
        eraser: &Eraser,
    ) -> Result<Vec<Page>, StoreError> {
        let mut packed: Vec<Page> = pages.iter().map(|(number, page)| (*number, pack(page))).collect();
        // An overflow page begins with the number of the next one, and the others with their type.
        let large: Vec<_> = pages
            .iter()
            .enumerate()
            .filter(|(at, (_, page))| page[0] == 0 && packed[*at].1.len() > PAGE / 2)
            .collect();
        if large.len() >= PAGES_MIN && !std::mem::replace(&mut self.is_decided, true) {
            self.open = Box::pin(self.open_for(if is_whole_commit {
                large.len()
            } else {
                DICTIONARY_MAX
            }))
            .await?;
        }
        let is_new =
            |plain: &BTreeSet<u32>, number: &u32| eraser.was_unused(*number) || plain.contains(number);
        for (number, _) in pages.iter().filter(|(number, _)| eraser.was_unused(*number)) {
            if self.plain.insert(*number) && self.plain.len() > PLAIN_MAX {
                self.plain.pop_first();
            }
        }
        // After an error it has pages that are not stored.
        let Some(mut open) = self.open.take() else {
            self.overwrites |=
                self.is_paused && large.iter().any(|(_, (number, _))| !is_new(&self.plain, number));
            return Ok(packed);
        };
        let before = open.head.clone();
        for (at, (number, page)) in large {
            self.overwrites |= before.patched.contains(number) && !is_new(&self.plain, number);
            let known = open.dictionary.patch(page);
            (open.pages, open.known) = (open.pages + 1, open.known + u32::from(known.is_some()));
            if open.head.patched.len() < PATCHED_MAX
                && (known.is_some() || open.dictionary.pages().len() < DICTIONARY_MAX)
            {
                packed[at].1 = known.unwrap_or_else(|| open.dictionary.push(page.clone()));
                open.head.patched.insert(*number);
                self.plain.remove(number);
            }
            tokio::task::consume_budget().await;
        }
        (open.head.pages, open.head.largest) = (
            open.dictionary.pages().len() as u32,
            before.largest.max(open.pages),
        );
        if open.head != before {
            let added = (0..).zip(open.dictionary.pages()).skip(before.pages as usize);
            let mut pairs: Vec<KvPair> = added
                .map(|(number, page)| (Numbered::Dictionary.key(number).to_vec(), page.clone()))
                .collect();
            pairs.push((
                DICTIONARY_HEAD.to_vec(),
                codec::encode(&open.head).map_err(|_| damaged())?,
            ));
            Box::pin(self.put(&pairs)).await?;
        }
        self.open = Some(open);
        Ok(packed)
    }

    /// The commit is done, or given up.
    pub(super) fn end_commit(&mut self) -> Losses {
        (self.is_decided, self.is_paused) = (false, false);
        let mut losses = Losses {
            has_replaced: std::mem::take(&mut self.overwrites),
            ..Losses::default()
        };
        if let Some(open) = self.open.take() {
            losses.known = open.known;
            losses.has_replaced &= open.known * 2 < open.pages;
            self.misses = if open.known * 2 >= open.pages {
                0
            } else {
                self.misses + 1
            };
            // Always two attempts in a row, because the first one only fills the dictionary.
            self.pause = if self.misses.is_multiple_of(2) {
                self.misses.saturating_sub(2).saturating_pow(2).min(PAUSE_MAX)
            } else {
                0
            };
        }
        losses
    }

    /// Reads the dictionary, if that is worth it for a commit with so many pages of large values.
    async fn open_for(&mut self, pages: usize) -> Result<Option<Box<Open>>, StoreError> {
        if self.pause > 0 {
            (self.pause, self.is_paused) = (self.pause - 1, true);
            return Ok(None);
        }
        let mut head = self.head().await?;
        let size = head.pages as usize;
        let is_full = size >= (3 * head.largest as usize).min(limit!("runner.dictionary", DICTIONARY_MAX))
            || head.patched.len() >= PATCHED_MAX;
        if size > 0 && (is_full || self.skipped > 4 * size) {
            self.delete(std::mem::take(&mut head)).await?;
        } else if size > 16 * pages {
            self.skipped += pages;
            return Ok(None);
        }
        self.skipped = 0;
        let (mut stored, mut dictionary) = (
            self.get(Numbered::Dictionary, (0..head.pages).collect()).await?,
            Dictionary::with_room(head.pages as usize + pages),
        );
        for number in 0..head.pages {
            dictionary.push(
                stored
                    .remove(&number)
                    .filter(|page| page.len() == PAGE)
                    .ok_or_else(damaged)?,
            );
        }
        Ok(Some(Box::new(Open {
            head,
            dictionary,
            pages: 0,
            known: 0,
        })))
    }

    /// Erases what a commit has left, which has no staged pages. Deletes the dictionary if it may have deleted rows.
    pub(super) async fn erase(&self, left: &Leftovers, losses: Losses) -> Result<(), StoreError> {
        for ends in Vec::from_iter(left.ends.clone()).chunks(PUT_PAGES) {
            let partly_used = ends.iter().filter(|(_, end)| *end > 0).map(|(number, _)| *number);
            let pages = self
                .unpack(self.get(Numbered::Page, partly_used.collect()).await?)
                .await?;
            let pairs = Vec::from_iter(ends.iter().map(|(number, end)| {
                let mut page = pages.get(number).cloned().unwrap_or_else(|| vec![0; PAGE]);
                page[*end..].fill(0);
                (Numbered::Page.key(*number).to_vec(), pack(&page))
            }));
            self.put(&pairs).await?;
        }
        // A value that is saved again frees its old pages, and may be a little shorter.
        let is_much = |lost: usize| 8 * (lost + losses.cut_off as usize) > 9 * losses.known as usize;
        let freed = &left.freed - &self.plain;
        if !losses.has_replaced && !is_much(freed.len()) {
            return Ok(());
        }
        let head = self.head().await?;
        match head.pages > 0 && (losses.has_replaced || is_much(head.patched.intersection(&freed).count())) {
            true => self.delete(head).await,
            false => Ok(()),
        }
    }

    /// Deletes the dictionary between two commits.
    pub(super) async fn delete_dictionary(&self) -> Result<(), StoreError> {
        self.delete(self.head().await?).await
    }

    /// Replaces all patches by their pages, and deletes the dictionary.
    async fn delete(&self, head: Head) -> Result<(), StoreError> {
        for numbers in Vec::from_iter(head.patched).chunks(PUT_PAGES) {
            let mut stored = self.get(Numbered::Page, numbers.to_vec()).await?;
            stored.retain(|_, page| is_patch(page));
            let pages = self.unpack(stored).await?;
            let pairs = Vec::from_iter(
                pages
                    .iter()
                    .map(|(number, page)| (Numbered::Page.key(*number).to_vec(), pack(page))),
            );
            self.put(&pairs).await?;
        }
        // The head is the first key. Pages that are left without it are overwritten, or deleted with the next dictionary.
        let all =
            || FencedChange::KvDeleteRange(DICTIONARY_HEAD.to_vec(), Numbered::Dictionary.end().to_vec());
        while self.store.change(all()).await? {}
        Ok(())
    }

    /// The pages for their stored forms.
    pub(super) async fn unpack(
        &self,
        stored: BTreeMap<u32, Vec<u8>>,
    ) -> Result<BTreeMap<u32, Vec<u8>>, StoreError> {
        let numbers = Vec::from_iter(BTreeSet::from_iter(
            stored.values().flat_map(|page| sources(page)),
        ));
        let dictionary = Box::pin(self.get(Numbered::Dictionary, numbers)).await?;
        let pages = stored
            .into_iter()
            .map(|(number, page)| Ok((number, restore(number, &page, &dictionary)?)));
        pages.collect()
    }

    async fn head(&self) -> Result<Head, StoreError> {
        let stored = self.store.get(&[DICTIONARY_HEAD.to_vec()]).await?.pop();
        stored.map_or(Ok(Head::default()), |(_, head)| {
            codec::decode(&head).map_err(|_| damaged())
        })
    }

    async fn get(&self, kind: Numbered, numbers: Vec<u32>) -> Result<BTreeMap<u32, Vec<u8>>, StoreError> {
        let keys = Vec::from_iter(numbers.into_iter().map(|number| kind.key(number).to_vec()));
        Ok(self
            .store
            .get(&keys)
            .await?
            .into_iter()
            .map(|(key, page)| (number_of(&key), page))
            .collect())
    }

    async fn put(&self, pairs: &[KvPair]) -> Result<(), StoreError> {
        for pairs in pairs.chunks(PUT_PAGES) {
            self.store
                .change::<()>(FencedChange::KvPut(pairs.to_vec()))
                .await?;
        }
        Ok(())
    }
}

/// The pages of the dictionary that a stored page needs.
pub(super) fn sources(stored: &[u8]) -> impl Iterator<Item = u32> {
    let copies = coding::steps(stored).filter(|(_, [.., len])| *len > 0);
    copies.map(|(_, [number, ..])| number as u32)
}

/// The page for its stored form. The dictionary has at least its [`sources`].
pub(super) fn restore(
    number: u32,
    stored: &[u8],
    dictionary: &BTreeMap<u32, Vec<u8>>,
) -> Result<Vec<u8>, StoreError> {
    let page =
        unpack(stored).or_else(|| coding::apply(stored, |number| Some(dictionary.get(&(number as u32))?)));
    page.ok_or_else(|| StoreError::Refused(format!("page {number} is damaged, or not in a known format")))
}

fn damaged() -> StoreError {
    StoreError::Refused("the dictionary of the database's pages is damaged".into())
}
