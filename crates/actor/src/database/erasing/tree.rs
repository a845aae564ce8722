//! Reads a page of a table or an index, as <https://www.sqlite.org/fileformat2.html> describes it.
//!
//! Invariant: a page counts only if its cells, free blocks and fragments add up to its content area. No other kind of page passes that:
//! overflow pages and lists of free pages begin with a zero, and a pointer map would have cells outside that area.

use std::ops::Range;

use super::{PAGE, number_at};

/// Page 1 begins with these bytes, and its tree after the header of the database.
pub(super) const MAGIC: &[u8] = b"SQLite format 3\0";
const DATABASE_HEADER: usize = 100;
/// The bytes of a row in one overflow page.
pub(super) const OVERFLOW_BYTES: usize = PAGE - 4;
/// The most bytes of a row in a page of a table, and of an index, and the fewest of a row that overflows.
const TABLE_LOCAL_MAX: usize = PAGE - 35;
const INDEX_LOCAL_MAX: usize = (PAGE - 12) * 64 / 255 - 23;
const LOCAL_MIN: usize = (PAGE - 12) * 32 / 255 - 23;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    IndexInterior,
    TableInterior,
    IndexLeaf,
    TableLeaf,
}

pub(super) struct Tree {
    pub(super) kind: Kind,
    /// The end of the headers and of the pointers to the cells.
    pointers_end: usize,
    free_blocks: Vec<usize>,
    pub(super) cells: Vec<Cell>,
}

pub(super) struct Cell {
    pub(super) bytes: Range<usize>,
    /// The bytes before the row. In a leaf of a table, they are its size and its row id.
    pub(super) head: Range<usize>,
    /// The first overflow page, and the bytes of the row from there on.
    pub(super) overflow: Option<(u32, usize)>,
}

/// Reads a number of one to nine bytes, and moves behind it.
fn varint(bytes: &[u8], at: &mut usize) -> Option<u64> {
    let mut number = 0;
    for index in 0..9 {
        let byte = u64::from(*bytes.get(*at)?);
        *at += 1;
        if index == 8 {
            return Some(number << 8 | byte);
        }
        number = number << 7 | byte & 0x7f;
        if byte < 0x80 {
            break;
        }
    }
    Some(number)
}

impl Tree {
    pub(super) fn read(page: &[u8]) -> Option<Self> {
        let header = if page.starts_with(MAGIC) {
            DATABASE_HEADER
        } else {
            0
        };
        let (kind, pointers) = match page.get(header).filter(|_| page.len() == PAGE)? {
            2 => (Kind::IndexInterior, header + 12),
            5 => (Kind::TableInterior, header + 12),
            10 => (Kind::IndexLeaf, header + 8),
            13 => (Kind::TableLeaf, header + 8),
            _ => return None,
        };
        let (count, content) = (
            number_at::<2>(page, header + 3)?,
            number_at::<2>(page, header + 5)?,
        );
        let pointers_end = pointers + 2 * count;
        if !(pointers_end..=PAGE).contains(&content) {
            return None;
        }
        let mut counted = usize::from(page[header + 7]);
        let mut cells = Vec::with_capacity(count);
        for pointer in (pointers..pointers_end).step_by(2) {
            let cell = Cell::read(
                page,
                kind,
                number_at::<2>(page, pointer).filter(|at| *at >= content)?,
            )?;
            counted += cell.bytes.len();
            cells.push(cell);
        }
        let (mut free_blocks, mut lowest) = (Vec::new(), content);
        let mut block = number_at::<2>(page, header + 1)?;
        while block != 0 {
            let len = number_at::<2>(page, block + 2).filter(|len| *len >= 4 && block >= lowest)?;
            free_blocks.push(block);
            (counted, lowest, block) = (counted + len, block + len, number_at::<2>(page, block)?);
        }
        (lowest <= PAGE && counted == PAGE - content).then_some(Self {
            kind,
            pointers_end,
            free_blocks,
            cells,
        })
    }

    /// The bytes that SQLite needs beside the cells.
    pub(super) fn structure(&self) -> impl Iterator<Item = Range<usize>> {
        let blocks = self.free_blocks.iter().map(|block| *block..block + 4);
        std::iter::once(0..self.pointers_end).chain(blocks)
    }
}

impl Cell {
    fn read(page: &[u8], kind: Kind, start: usize) -> Option<Self> {
        let has_child = matches!(kind, Kind::IndexInterior | Kind::TableInterior);
        let mut at = start + if has_child { 4 } else { 0 };
        let len = match kind {
            Kind::TableInterior => 0,
            _ => u32::try_from(varint(page, &mut at)?).ok()? as usize,
        };
        let local_max = match kind {
            Kind::TableInterior | Kind::TableLeaf => varint(page, &mut at).map(|_row_id| TABLE_LOCAL_MAX)?,
            Kind::IndexInterior | Kind::IndexLeaf => INDEX_LOCAL_MAX,
        };
        let (local, overflow) = if len <= local_max {
            (len, None)
        } else {
            let local = LOCAL_MIN + (len - LOCAL_MIN) % OVERFLOW_BYTES;
            let local = if local <= local_max { local } else { LOCAL_MIN };
            (
                local,
                Some((number_at::<4>(page, at + local)? as u32, len - local)),
            )
        };
        let end = (at + local + overflow.map_or(0, |_| 4)).max(start + 4);
        (end <= PAGE).then_some(Self {
            bytes: start..end,
            head: start..at,
            overflow,
        })
    }
}
