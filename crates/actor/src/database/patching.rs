//! A changed page as a patch of an earlier version, its *base*. Both are packed.
//!
//! Bytes: the CRC of the page (little endian), and the steps that make it of the base. The format is on disk: never change it.
//! Invariant: no patch is made for a base that has a deleted row.
//! Not here: the steps (`patch`), and the records of bases and patches (`clinch-shard`, `clinch-runner`).

use clinch_types::limit;

use super::erasing::has_lost_data;
use super::unpack;
use crate::patch::{self, Pieces};

/// Longest packed page that is always written whole.
const WHOLE_MAX: usize = 256;
/// Most bytes of steps. With them, a patch is still a small value for the store (docs/decisions/063).
const STEPS_MAX: usize = 480;

/// Whether a packed page is long enough for patches.
pub fn is_worth_it(page: &[u8]) -> bool {
    page.len() > limit!("pages.whole", WHOLE_MAX)
}

/// The patch for a page, if it is short and the page has lost no data.
pub fn patch_of(base: &[u8], page: &[u8]) -> Option<Vec<u8>> {
    if has_lost_data(&unpack(base)?, &unpack(page)?) {
        return None;
    }
    difference(base, page)
}

fn difference(base: &[u8], page: &[u8]) -> Option<Vec<u8>> {
    // A page that has shrunk gives its space back.
    let room = (page.len() + page.len() / 2).checked_sub(base.len())?;
    let steps = patch::diff(base, page, room.min(page.len() / 2).min(STEPS_MAX))?;
    Some([&crc32c::crc32c(page).to_le_bytes()[..], &steps].concat())
}

/// The packed page. `None` if the patch does not fit the base. The base may be that page already: it is stored whole at any time, also
/// between a reader's reads of the patch and of the base.
pub fn join(base: &[u8], patch: &[u8]) -> Option<Vec<u8>> {
    let (crc, steps) = patch.split_first_chunk()?;
    let fits = |page: &[u8]| crc32c::crc32c(page) == u32::from_le_bytes(*crc);
    match Pieces::of(base).patched(steps).map(|pieces| pieces.join()) {
        Ok(page) if fits(&page) => Some(page),
        _ => fits(base).then(|| base.to_vec()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_patch_keeps_its_bytes_and_fits_only_its_base() {
        let patch = [0x83, 0x92, 0x06, 0xe3, 0, 8, 1, b'9'];
        assert_eq!(difference(b"12345678", b"123456789").unwrap(), patch);
        assert_eq!(join(b"12345678", &patch).unwrap(), b"123456789");
        assert_eq!(join(b"123456789", &patch).unwrap(), b"123456789");
        assert_eq!([join(b"02345678", &patch), join(b"1", &patch)], [None, None]);
    }
}
