//! Reads the size of an actor's SQLite database and its alarm, from the few pages that have them.
//!
//! No route of the engine tells an alarm. RivetKit notes the one that it has set in a table, and never sets the same one again.

use std::collections::BTreeSet;

use clinch_types::WallMs;

use crate::tools::import::problem::{Problem, Result};

/// The table with one row, whose second column is the alarm.
const TABLE: &[u8] = b"_rivet_runtime";
/// Bytes of the file's header, in page 1.
const HEADER: usize = 100;
/// The kinds of pages of a table.
const INTERIOR: u8 = 5;
const LEAF: u8 = 13;

/// What RivetKit 2.3 and later know about the engine.
#[derive(Debug, PartialEq)]
pub(super) struct Runtime {
    pub(super) alarm: Option<WallMs>,
}

/// The number of pages, from page 1.
pub(super) fn size(first: &[u8]) -> Result<u32> {
    // The size counts only if it was written together with the counter of changes.
    let is_valid = first.starts_with(b"SQLite format 3\0") && number(first, 24, 4) == number(first, 92, 4);
    number(first, 28, 4)
        .filter(|size| is_valid && *size > 0)
        .ok_or_else(|| damaged(1))
}

/// `None` if the database lacks the table.
pub(super) async fn runtime(page: impl AsyncFn(u32) -> Result<Option<Vec<u8>>>) -> Result<Option<Runtime>> {
    let root = find(1, &page, |row| {
        (column(row, 1)? == TABLE).then(|| column(row, 3).map(integer))?
    });
    let Some(root) = root.await? else { return Ok(None) };
    let alarm = find(root as u32, &page, |row| {
        column(row, 1).filter(|bytes| !bytes.is_empty()).map(integer)
    });
    Ok(Some(Runtime {
        alarm: alarm.await?.map(WallMs),
    }))
}

/// The first result of `read` for the rows of the table with this root page.
async fn find(
    root: u32,
    page: impl AsyncFn(u32) -> Result<Option<Vec<u8>>>,
    read: impl Fn(&[u8]) -> Option<u64>,
) -> Result<Option<u64>> {
    let (mut waiting, mut seen) = (vec![root], BTreeSet::new());
    while let Some(at) = waiting.pop() {
        let bytes = page(at)
            .await?
            .filter(|_| seen.insert(at))
            .ok_or_else(|| damaged(at))?;
        let rows = rows(&bytes, if at == 1 { HEADER } else { 0 }, &mut waiting).ok_or_else(|| damaged(at))?;
        if let Some(found) = rows.into_iter().find_map(&read) {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// The rows of a page, each up to the end of the page. Adds the pages below it to `children`, the first one last.
fn rows<'a>(page: &'a [u8], start: usize, children: &mut Vec<u32>) -> Option<Vec<&'a [u8]>> {
    let cells = 0..number(page, start + 3, 2)? as usize;
    let cell =
        |header: usize, index: usize| page.get(number(page, start + header + 2 * index, 2)? as usize..);
    match *page.get(start)? {
        // A row follows its size and its id.
        LEAF => cells
            .map(|index| Some(varint(varint(cell(8, index)?)?.1)?.1))
            .collect(),
        INTERIOR => {
            children.push(number(page, start + 8, 4)?);
            for index in cells.rev() {
                children.push(number(cell(12, index)?, 0, 4)?);
            }
            Some(Vec::new())
        }
        _ => None,
    }
}

/// The bytes of a column. Only the first 489 bytes of a row are sure to be in its page.
fn column(row: &[u8], index: usize) -> Option<&[u8]> {
    let (header, mut types) = varint(row)?;
    let (mut value, mut rest) = row.split_at_checked(header)?;
    for _ in 0..=index {
        let kind;
        (kind, types) = varint(types)?;
        (value, rest) = rest.split_at_checked(match kind {
            0..=4 => kind,
            5 => 6,
            6 | 7 => 8,
            _ => kind.saturating_sub(12) / 2,
        })?;
    }
    Some(value)
}

/// A number of up to 56 bits, and the bytes after it.
fn varint(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let (digits, rest) = bytes.split_at(bytes.iter().take(8).position(|byte| *byte < 0x80)? + 1);
    Some((
        digits
            .iter()
            .fold(0, |sum, byte| sum << 7 | usize::from(byte & 0x7f)),
        rest,
    ))
}

fn integer(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
}

fn number(page: &[u8], at: usize, bytes: usize) -> Option<u32> {
    page.get(at..at + bytes).map(|bytes| integer(bytes) as u32)
}

fn damaged(page: u32) -> Problem {
    Problem::Refused(format!("page {page} of its database at Rivet is damaged"))
}

#[cfg(test)]
mod tests {
    use clinch_actor::database::PAGE;

    use super::*;

    #[tokio::test]
    async fn database_tells_its_alarm_also_among_many_long_tables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let sqlite = rusqlite::Connection::open(file.path()).unwrap();
        let tables = |prefix| {
            String::from_iter((0..60).map(|n| format!("CREATE TABLE {prefix}{n} (c{});", "x".repeat(n * 99))))
        };
        for (sql, expected) in [
            (&*tables("a"), None),
            (
                "CREATE TABLE _rivet_runtime (id INTEGER PRIMARY KEY, alarm, token)",
                Some(None),
            ),
            (
                "INSERT INTO _rivet_runtime VALUES (1, 1800000000123, 't')",
                Some(Some(1_800_000_000_123)),
            ),
            (&*tables("b"), Some(Some(1_800_000_000_123))),
            ("UPDATE _rivet_runtime SET alarm = NULL", Some(None)),
        ] {
            sqlite.execute_batch(&format!("BEGIN; {sql}; COMMIT")).unwrap();
            let bytes = std::fs::read(file.path()).unwrap();
            let found =
                runtime(async |number| Ok(bytes.chunks(PAGE).nth(number as usize - 1).map(<[u8]>::to_vec)));
            assert_eq!(
                found.await.unwrap(),
                expected.map(|alarm| Runtime {
                    alarm: alarm.map(WallMs)
                })
            );
            assert_eq!(size(&bytes).unwrap() as usize, bytes.len() / PAGE);
        }
        assert!(
            size(&[0; PAGE]).is_err() && runtime(async |_| Ok(Some(vec![INTERIOR; PAGE]))).await.is_err()
        );
    }
}
