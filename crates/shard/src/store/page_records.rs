//! A page of SQL in its place: a *base*, and perhaps one patch with all changes since.
//!
//! The key of a patch is that of the database's head, and the number of the page. So a wake reads the first patches together with the head.
//! Invariant: the batch that writes or deletes a base also deletes its patch. No base keeps a deleted row.
//! Moves, images and exports have only whole pages.
//! Not here: which pages are valid (`durable::pages`), the bytes of a patch (`clinch_actor::database::patching`).

use std::collections::BTreeMap;
use std::io;

use bytes::Bytes;
use clinch_actor::database::patching::{is_worth_it, join, patch_of};
use clinch_types::{ActorId, planted};

use super::commit::Commit;
use super::keys::with_id;
use super::kinds::RecordKind;
use super::provisional::Provisional;

/// The records of the page with this number.
#[derive(Clone, Copy)]
pub(crate) struct PageRecords(pub(crate) ActorId, pub(crate) u32);

impl PageRecords {
    /// The page of which this is the key of the base or of the patch.
    pub(crate) fn of(key: &[u8]) -> Option<Self> {
        let rest = key
            .get(1..)
            .filter(|_| RecordKind::Page.has(key) || RecordKind::PageHead.has(key))?;
        let (id, number) = rest.split_first_chunk()?;
        Some(Self(
            ActorId::from_bytes(*id).ok()?,
            u32::from_be_bytes(number.try_into().ok()?),
        ))
    }

    pub(crate) fn base_key(self) -> Vec<u8> {
        with_id(RecordKind::Page, self.0, &self.1.to_be_bytes())
    }

    fn patch_key(self) -> Vec<u8> {
        with_id(RecordKind::PageHead, self.0, &self.1.to_be_bytes())
    }

    /// The packed page. It is empty, and so cannot be unpacked, if the patch does not fit the base. A reader beside the owner also gets
    /// that if a turn is applied between its reads. The patch is read first, so the page may be stored whole in between.
    pub(crate) fn read(self, store: &Provisional) -> io::Result<Option<Bytes>> {
        let patch = store.get(&self.patch_key())?;
        let Some(base) = store.get(&self.base_key())? else {
            return Ok(None);
        };
        Ok(Some(match patch {
            Some(patch) => join(&base, &patch).unwrap_or_default().into(),
            None => base,
        }))
    }

    /// Writes a packed page as a patch if that is short and the page has lost no data, and else whole.
    pub(crate) fn change(self, commit: &mut Commit, page: Bytes) -> io::Result<()> {
        if is_worth_it(&page)
            && let Some(base) = commit.get(&self.base_key())?
            && let Some(patch) = patch_of(&base, &page)
        {
            commit.put_once(self.patch_key(), patch.into());
            return Ok(());
        }
        self.put_whole(commit, page)
    }

    pub(crate) fn put_whole(self, commit: &mut Commit, page: Bytes) -> io::Result<()> {
        commit.put_once(self.base_key(), page);
        self.delete_patch(commit)
    }

    pub(crate) fn delete(self, commit: &mut Commit) -> io::Result<()> {
        commit.delete(self.base_key());
        self.delete_patch(commit)
    }

    fn delete_patch(self, commit: &mut Commit) -> io::Result<()> {
        let key = self.patch_key();
        if commit.get(&key)?.is_some() && !planted!("page-keeps-patch") {
            commit.delete(key);
        }
        Ok(())
    }
}

/// Joins the patches among these records with their bases. One that does not fit stays, so that its page is still known to be damaged.
pub(crate) fn join_all(rows: &mut Vec<(Vec<u8>, Vec<u8>)>) {
    let patches = rows.extract_if(.., |(key, _)| {
        RecordKind::PageHead.has(key) && PageRecords::of(key).is_some()
    });
    let mut patches: BTreeMap<_, _> = patches.collect();
    for (key, base) in rows.iter_mut() {
        if let Some(patch_key) = PageRecords::of(key).map(PageRecords::patch_key)
            && let Some(page) = patches.get(&patch_key).and_then(|patch| join(base, patch))
        {
            *base = page;
            patches.remove(&patch_key);
        }
    }
    rows.extend(patches);
}
