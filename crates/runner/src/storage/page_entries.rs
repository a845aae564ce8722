//! A page in its place: one entry, and perhaps a second one with a patch that has all changes since.
//!
//! A page that may have a patch is a *base*: packed, but with the format 3. So a reader that knows no patches refuses it, and does not
//! take an old page for the current one. The format is on disk: never change it.
//! Invariant: the turn that writes or deletes a page also deletes its patch. Neither a base nor a patch leaves the storage actor in an answer.
//! Not here: making patches (`clinch_actor::database::patching`), and the dictionary for bytes that move between pages (`patches`).

use bytes::Bytes;
use clinch_actor::database::patching;
use clinch_actor::{Error, Kv};
use clinch_types::planted;

use super::keys::{Numbered, number_of};

/// The first byte of a packed page, and of a base.
const PACKED: u8 = 1;
const BASE: u8 = 3;

/// The entries of the page with this number.
#[derive(Clone, Copy)]
pub(super) struct PageEntries(pub(super) u32);

impl PageEntries {
    /// The page that has this key.
    pub(super) fn of(key: &[u8]) -> Option<Self> {
        Numbered::Page.has(key).then(|| Self(number_of(key)))
    }

    /// The page as it was given to the storage actor. `get` reads an entry. The patch is read first, so the page may be stored whole
    /// in between.
    pub(super) fn read(
        self,
        get: impl Fn(&[u8]) -> Result<Option<Bytes>, Error>,
    ) -> Result<Option<Bytes>, Error> {
        let patch = get(&Numbered::Patch.key(self.0))?.filter(|_| !planted!("runner-patch-not-read"));
        match get(&Numbered::Page.key(self.0))? {
            Some(base) if base.first() == Some(&BASE) => Ok(Some(joined(&base, patch.as_deref()).into())),
            stored => Ok(stored),
        }
    }

    /// Writes a page as a patch if it can, and else as the base of later ones.
    pub(super) fn change(self, kv: &Kv<'_>, mut page: Vec<u8>) -> Result<(), Error> {
        if page.first() == Some(&PACKED) && patching::is_worth_it(&page) {
            let base = kv.get_bytes(Numbered::Page.key(self.0))?;
            if let Some(patch) = base.and_then(|base| patching::patch_of(&packed(&base)?, &page)) {
                return kv.put_bytes(Numbered::Patch.key(self.0), patch);
            }
            page[0] = BASE;
        }
        self.put_whole(kv, page)
    }

    pub(super) fn put_whole(self, kv: &Kv<'_>, page: impl Into<Bytes>) -> Result<(), Error> {
        kv.put_bytes(Numbered::Page.key(self.0), page)?;
        self.delete_patch(kv)
    }

    pub(super) fn delete(self, kv: &Kv<'_>) -> Result<(), Error> {
        kv.delete(Numbered::Page.key(self.0))?;
        self.delete_patch(kv)
    }

    fn delete_patch(self, kv: &Kv<'_>) -> Result<(), Error> {
        let key = Numbered::Patch.key(self.0);
        kv.get_bytes(key)?.map_or(Ok(()), |_| kv.delete(key))
    }
}

/// A base as a packed page. `None` for any other form.
fn packed(stored: &[u8]) -> Option<Vec<u8>> {
    Some([&[PACKED], stored.strip_prefix(&[BASE])?].concat())
}

/// The base that needs no patch. `None` if the patch does not fit.
pub(super) fn rebased(base: &[u8], patch: &[u8]) -> Option<Vec<u8>> {
    let page = patching::join(&packed(base)?, patch)?;
    Some([&[BASE], page.strip_prefix(&[PACKED])?].concat())
}

/// The page for its entries. A base whose patch does not fit stays a base, which no reader takes for a page.
pub(super) fn joined(stored: &[u8], patch: Option<&[u8]>) -> Vec<u8> {
    let page = match (packed(stored), patch) {
        (Some(base), Some(patch)) => patching::join(&base, patch),
        (page, _) => page,
    };
    page.unwrap_or_else(|| stored.to_vec())
}

#[cfg(test)]
mod tests {
    use clinch_actor::database::unpack;

    use super::*;

    #[test]
    fn a_base_keeps_its_bytes_and_is_no_page_with_a_wrong_patch() {
        let [base, old, new] =
            [(3, 0), (1, 0), (1, 9)].map(|(format, last)| [format, 0, 0, 1, 0, 1, 2, 3, 4, 5, 6, 7, last]);
        let patch = patching::patch_of(&old, &new).unwrap();
        assert_eq!(joined(&base, None), old);
        assert_eq!(joined(&base, Some(&patch)), new);
        assert_eq!(joined(&old, Some(&patch)), old);
        assert_eq!(unpack(&joined(&base, Some(&patch[1..]))), None);
    }
}
