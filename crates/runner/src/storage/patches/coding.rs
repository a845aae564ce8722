//! A page as a patch: copies from the pages of a dictionary, and bytes of its own.
//!
//! Bytes: the format 2, and then steps. A step has four numbers of 16 bits, little endian: how many bytes it adds, and the page, the start
//! and the length of the copy that follows them. Then come the added bytes. The format is on disk: never change it.

use clinch_actor::database::PAGE;

const FORMAT: u8 = 2;
/// The longest patch. A page that differs more joins the dictionary.
const PATCH_MAX: usize = 192;
/// The dictionary is indexed in blocks of this many bytes. Shorter equal runs are not found.
const BLOCK: usize = 32;
/// The index takes at most 1 MiB. A block whose place is taken is left out, so in a large dictionary only longer runs are found.
const PLACES_MAX: usize = 1 << 18;
const PLACES_FOR_PAGE: usize = 16 * PAGE / BLOCK;

pub(in crate::storage) fn is_patch(stored: &[u8]) -> bool {
    stored.first() == Some(&FORMAT)
}

/// The added bytes of each step, and the page, start and length of its copy.
pub(super) fn steps(patch: &[u8]) -> impl Iterator<Item = (&[u8], [usize; 3])> {
    let mut rest = patch.strip_prefix(&[FORMAT]).unwrap_or_default();
    std::iter::from_fn(move || {
        let head = rest.split_off(..8)?;
        let [added, copy @ ..] =
            [0, 2, 4, 6].map(|at| usize::from(u16::from_le_bytes([head[at], head[at + 1]])));
        Some((rest.split_off(..added)?, copy))
    })
}

/// The page of a patch. `None` if it does not fit the dictionary.
pub(super) fn apply<'a>(patch: &[u8], dictionary: impl Fn(usize) -> Option<&'a [u8]>) -> Option<Vec<u8>> {
    let mut page = Vec::with_capacity(PAGE);
    for (added, [number, start, len]) in steps(patch) {
        page.extend_from_slice(added);
        if len > 0 {
            page.extend_from_slice(dictionary(number)?.get(start..start + len)?);
        }
    }
    (page.len() == PAGE).then_some(page)
}

/// The pages that patches copy from, with an index of their content.
pub(super) struct Dictionary {
    pages: Vec<Vec<u8>>,
    /// The hash of a block → 1 + the position of its first occurrence, or 0.
    index: Vec<u32>,
}

impl Dictionary {
    /// An empty one, whose index suits so many pages.
    pub(super) fn with_room(pages: usize) -> Self {
        Self {
            pages: Vec::new(),
            index: vec![0; (pages.max(1) * PLACES_FOR_PAGE).min(PLACES_MAX)],
        }
    }

    pub(super) fn pages(&self) -> &[Vec<u8>] {
        &self.pages
    }

    /// Adds a page. Returns the patch that copies all of it.
    pub(super) fn push(&mut self, page: Vec<u8>) -> Vec<u8> {
        let number = self.pages.len();
        for (at, block) in page.as_chunks().0.iter().enumerate() {
            let place = place_of(block, self.index.len());
            let place = &mut self.index[place];
            if *place == 0 {
                *place = (number * PAGE + at * BLOCK + 1) as u32;
            }
        }
        self.pages.push(page);
        let mut patch = vec![FORMAT];
        write_step(&mut patch, &[], [number, 0, PAGE]);
        patch
    }

    /// The patch for a page, if it is short.
    pub(super) fn patch(&self, page: &[u8]) -> Option<Vec<u8>> {
        // Each copy with its start in the page. In a list of similar records, the first ones come from wrong records. Then a unique block
        // finds the right place, and its copy extends back over them.
        let mut copies = Vec::<(usize, [usize; 3])>::new();
        let end_of =
            |copies: &[(usize, [usize; 3])]| copies.last().map_or(0, |(start, [.., len])| start + len);
        let mut at = 0;
        while let Some(block) = page[at..].first_chunk()
            && at < end_of(&copies) + PAGE / 4
        {
            let found = (self.index[place_of(block, self.index.len())] as usize)
                .checked_sub(1)
                .and_then(|position| {
                    let (number, from) = (position / PAGE, position % PAGE);
                    let ahead = equal(self.pages[number][from..].iter(), page[at..].iter());
                    (ahead >= BLOCK && at + ahead > end_of(&copies)).then_some((number, from, at + ahead))
                });
            let Some((number, from, end)) = found else {
                at += 1;
                continue;
            };
            let start = at - equal(self.pages[number][..from].iter().rev(), page[..at].iter().rev());
            copies.retain(|(earlier, _)| *earlier < start);
            let start = start.max(end_of(&copies));
            copies.push((start, [number, from + start - at, end - start]));
            // The next blocks contain the byte that has ended this copy.
            at = end + 1 - BLOCK;
        }
        let (mut patch, mut done) = (vec![FORMAT], 0);
        for (start, copy) in copies {
            write_step(&mut patch, &page[done..start], copy);
            done = start + copy[2];
        }
        if done < page.len() {
            write_step(&mut patch, &page[done..], [0; 3]);
        }
        (patch.len() <= PATCH_MAX).then_some(patch)
    }
}

fn equal<'a>(one: impl Iterator<Item = &'a u8>, two: impl Iterator<Item = &'a u8>) -> usize {
    one.zip(two).take_while(|(one, two)| one == two).count()
}

fn place_of(block: &[u8; BLOCK], places: usize) -> usize {
    let mix = |sum: u64, word: &[u8; 8]| {
        (sum.rotate_left(23) ^ u64::from_le_bytes(*word)).wrapping_mul(0x9E37_79B9_7F4A_7C15)
    };
    let hash = block.as_chunks().0.iter().fold(0, mix) >> 32;
    ((hash * places as u64) >> 32) as usize
}

fn write_step(patch: &mut Vec<u8>, added: &[u8], [number, start, len]: [usize; 3]) {
    patch.extend(
        [added.len(), number, start, len]
            .into_iter()
            .flat_map(|number| (number as u16).to_le_bytes()),
    );
    patch.extend_from_slice(added);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_never_changes() {
        let old: Vec<u8> = (0..PAGE).map(|n| (n / 16) as u8).collect();
        let patch = [
            2, 2, 0, 7, 0, 3, 0, 0xfd, 0x0f, b'a', b'b', 1, 0, 0, 0, 0, 0, 0, 0, b'c',
        ];
        let dictionary = |number| (number == 7).then_some(&old[..]);
        assert_eq!(apply(&patch, dictionary), Some([b"ab", &old[3..], b"c"].concat()));
        assert_eq!(apply(&patch[..19], dictionary), None);
        assert_eq!(apply(&patch, |_| None), None);
    }

    #[test]
    fn shifted_pages_have_short_patches() {
        let texts: [fn(u64) -> String; 3] = [
            |n| format!("{:x}", clinch_types::hash_128(&[&n.to_be_bytes()])),
            |n| {
                format!(
                    "{{id: {n}, text: 'the same long words stand in every record of this list', done: false}}"
                )
            },
            |_| "x".repeat(32),
        ];
        for text in texts {
            let old = (0..4000).map(text).collect::<String>().into_bytes();
            let mut dictionary = Dictionary::with_room(old.len() / PAGE);
            old.as_chunks::<PAGE>()
                .0
                .iter()
                .for_each(|page| drop(dictionary.push(page.to_vec())));
            for shift in [5, 40, 1001, 4090] {
                for page in old[shift..].as_chunks::<PAGE>().0.iter().take(20) {
                    let patch = dictionary.patch(page).unwrap();
                    assert_eq!(
                        apply(&patch, |number| Some(&dictionary.pages()[number])).unwrap(),
                        page
                    );
                }
            }
            assert_eq!(dictionary.patch(&[1; PAGE]), None);
        }
    }
}
