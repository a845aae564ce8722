//! A page of SQLite as it is stored. Most pages of a small actor are nearly empty, so runs of zeros are left out.
//!
//! Bytes: the format 1, then for each run of words that are not zero: its first word and its number of words (16 bits each, little
//! endian), and its bytes. A word has 8 bytes. The format is on disk: never change it.

/// Bytes of a page.
pub const PAGE: usize = 4096;
const WORD: usize = 8;
const FORMAT: u8 = 1;

/// The stored form of a page.
pub fn pack(page: &[u8]) -> Vec<u8> {
    let (words, _) = page.as_chunks::<WORD>();
    let (mut packed, mut first) = (vec![FORMAT], 0_u16);
    for run in words.split(|word| *word == [0; WORD]) {
        let len = run.len() as u16;
        if len > 0 {
            packed.extend([first, len].into_iter().flat_map(u16::to_le_bytes));
            packed.extend_from_slice(run.as_flattened());
        }
        first += len + 1;
    }
    packed
}

/// `None` if the bytes are not those of [`pack`].
pub fn unpack(packed: &[u8]) -> Option<Vec<u8>> {
    let (mut page, mut rest) = (vec![0; PAGE], packed.strip_prefix(&[FORMAT])?);
    while !rest.is_empty() {
        let (&[a, b, c, d], after) = rest.split_first_chunk()?;
        let [start, len] = [[a, b], [c, d]].map(|words| usize::from(u16::from_le_bytes(words)) * WORD);
        let run;
        (run, rest) = after.split_at_checked(len)?;
        page.get_mut(start..start + len)?.copy_from_slice(run);
    }
    Some(page)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_stored_bytes_stay_as_they_are() {
        let mut page = vec![0; PAGE];
        assert_eq!(pack(&page), [1]);
        page[PAGE - 1] = 7;
        assert_eq!(pack(&page), [1, 255, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(pack(&[9; PAGE]).len(), PAGE + 5);
    }

    proptest! {
        #[test]
        fn a_page_comes_back_whole(bytes in prop::collection::vec((0..PAGE, any::<u8>()), 0..2000)) {
            let mut page = vec![0; PAGE];
            bytes.into_iter().for_each(|(at, byte)| page[at] = byte);
            prop_assert_eq!(unpack(&pack(&page)), Some(page));
        }
    }
}
