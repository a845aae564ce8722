//! Finds the bytes of an SQLite database that belong to no row. SQLite leaves deleted rows there, and never reads them again.
//!
//! Invariant: a page that does not fit SQLite's format exactly is left as it is.
//! Not here: the places that erase these bytes, which are the commits of both kinds of actors, and exports.

mod survey;
mod tree;

pub use self::survey::Survey;
use self::tree::{Cell, Kind, Tree};
use super::PAGE;

/// Overwrites the free space in a page of a table or an index with zeros. For the free space of other pages, see [`Survey`].
pub fn wipe(page: &mut [u8]) {
    let Some(tree) = Tree::read(page) else { return };
    let mut wiped = [0; PAGE];
    for used in tree
        .structure()
        .chain(tree.cells.iter().map(|cell| cell.bytes.clone()))
    {
        wiped[used.clone()].copy_from_slice(&page[used]);
    }
    page.copy_from_slice(&wiped);
}

/// Whether an earlier version of a wiped page has data that the page has lost. A row of a table that keeps its place, row id
/// and size does not count.
pub fn has_lost_data(earlier: &[u8], page: &[u8]) -> bool {
    let mut data = earlier.to_vec();
    if let Some(tree) = Tree::read(earlier) {
        tree.structure().for_each(|range| data[range].fill(0));
        let leaf = Tree::read(page).filter(|tree| tree.kind == Kind::TableLeaf);
        let stays = |cell: &Cell| {
            leaf.iter()
                .flat_map(|leaf| &leaf.cells)
                .any(|now| now.head == cell.head)
                && page[cell.head.clone()] == earlier[cell.head.clone()]
        };
        for cell in &tree.cells {
            let range = cell.bytes.clone();
            match tree.kind {
                Kind::TableInterior => data[range].fill(0),
                Kind::TableLeaf
                    if page.get(range.clone()) != Some(&earlier[range.clone()]) && stays(cell) =>
                {
                    data[range].fill(0);
                }
                Kind::TableLeaf | Kind::IndexInterior | Kind::IndexLeaf => {}
            }
        }
    }
    let differs = |(was, is): (&u8, &u8)| (*was != 0) & (was != is);
    data.iter()
        .zip(page)
        .fold(false, |has_lost, bytes| has_lost | differs(bytes))
}

/// The big-endian number of this many bytes.
fn number_at<const BYTES: usize>(page: &[u8], at: usize) -> Option<usize> {
    let bytes: &[u8; BYTES] = page.get(at..)?.first_chunk()?;
    Some(
        bytes
            .iter()
            .fold(0, |number, byte| number << 8 | usize::from(*byte)),
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn erasing_takes_any_page(
            kind in prop::sample::select(vec![0_u8, 2, 5, 10, 13]),
            cells in 0_u8..4,
            bytes in prop::collection::vec((8..PAGE, any::<u8>()), 0..3000),
        ) {
            let mut page = vec![0; PAGE];
            (page[0], page[4], page[5]) = (kind, cells, 1);
            bytes.into_iter().for_each(|(at, byte)| page[at] = byte);
            let (before, mut survey) = (page.clone(), Survey::default());
            wipe(&mut page);
            survey.note(2, &page);
            prop_assert!(survey.ends().is_empty() && !has_lost_data(&page, &page));
            prop_assert!(page.iter().zip(&before).all(|(is, was)| is == was || *is == 0));
        }
    }
}
