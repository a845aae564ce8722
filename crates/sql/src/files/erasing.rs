//! Removes the copies of deleted rows that SQLite keeps in tables of its own.
//!
//! Invariant: each query gives the same rows afterwards.
//! Not here: the free space of pages (`clinch-actor`).

use std::path::Path;

use rusqlite::Connection;

use crate::Error;
use crate::dropped::quoted;

/// Bytes of the head of a node of an R*Tree, of the id in each of its cells, and of a coordinate.
const NODE_HEAD: usize = 4;
const CELL_ID: usize = 8;
const COORDINATE: usize = 4;

/// Deletes the samples of `ANALYZE`, merges each full-text index, and clears the unused cells of each R*Tree.
///
/// # Errors
/// When SQLite fails, as for an index with a tokenizer that it lacks.
pub fn erase_copies(file: &Path) -> Result<(), Error> {
    let sqlite = Connection::open(file)?;
    sqlite.execute_batch("PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; BEGIN")?;
    let samples = "SELECT name FROM sqlite_schema WHERE name GLOB 'sqlite_stat[234]'";
    for table in names(&sqlite, samples)? {
        sqlite.execute_batch(&format!("DELETE FROM {table}"))?;
    }
    let shadows = "SELECT name FROM pragma_table_list WHERE schema = 'main' AND type = 'shadow'";
    for shadow in names(&sqlite, shadows)? {
        match shadow.rsplit_once('_') {
            Some((index, "idx" | "segdir")) => {
                let index = quoted(index);
                sqlite.execute_batch(&format!("INSERT INTO {index} ({index}) VALUES ('optimize')"))?;
            }
            Some((tree, "node")) => clear_cells(&sqlite, tree)?,
            _ => {}
        }
    }
    sqlite.execute_batch("COMMIT")?;
    Ok(())
}

fn names(sqlite: &Connection, query: &str) -> rusqlite::Result<Vec<String>> {
    let mut statement = sqlite.prepare(query)?;
    let rows = statement.query_map((), |row| row.get(0))?;
    rows.collect()
}

/// A node has a fixed size, and SQLite leaves the bytes behind its last cell as they were.
fn clear_cells(sqlite: &Connection, tree: &str) -> rusqlite::Result<()> {
    let columns = |table: &str| {
        let all = sqlite.prepare(&format!("SELECT * FROM {}", quoted(table)));
        all.map(|all| all.column_count())
    };
    // The tree has an id and the coordinates, its table of rows has an id and a node, and both have the auxiliary columns.
    let coordinates = (columns(tree)? + 1).saturating_sub(columns(&format!("{tree}_rowid"))?);
    // Geopoly has tables of the same names, and no columns for its coordinates.
    if coordinates < 2 {
        return Ok(());
    }
    let nodes = quoted(&format!("{tree}_node"));
    let mut list = sqlite.prepare(&format!("SELECT nodeno FROM {nodes}"))?;
    let numbers: rusqlite::Result<Vec<i64>> = list.query_map((), |row| row.get(0))?.collect();
    let (read, write) = (
        format!("SELECT data FROM {nodes} WHERE nodeno = ?"),
        format!("UPDATE {nodes} SET data = ? WHERE nodeno = ?"),
    );
    for number in numbers? {
        let mut node: Vec<u8> = sqlite.query_row(&read, (number,), |row| row.get(0))?;
        let [_, _, high, low, ..] = node[..] else { continue };
        let cells = usize::from(u16::from_be_bytes([high, low]));
        if let Some(unused) = node.get_mut(NODE_HEAD + cells * (CELL_ID + coordinates * COORDINATE)..) {
            unused.fill(0);
            sqlite.execute(&write, (node, number))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROWS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 200)";
    const WORDS: &str =
        "INSERT INTO t (rowid, a) VALUES (1, 'harbour'), (2, 'alive'); DELETE FROM t WHERE rowid = 1";
    const FOUND: &str = "SELECT count(*) FROM t WHERE t MATCH 'alive'";
    /// The bytes of the coordinate 1234.5.
    const PLACE: &[u8] = &[0x44, 0x9a, 0x50, 0];

    #[test]
    fn deleted_rows_leave_the_tables_of_sqlite_and_the_others_stay() {
        let tree = format!(
            "CREATE VIRTUAL TABLE t USING rtree(id, a, b, c, d, +note); {ROWS} INSERT INTO t SELECT i, i, i, i, i, 'x' FROM n; \
             INSERT INTO t VALUES (999, 1234.5, 1234.5, 7, 7, 'y'); DELETE FROM t WHERE id = 999"
        );
        let samples = format!(
            "CREATE TABLE t (a); CREATE INDEX i ON t (a); {ROWS} INSERT INTO t SELECT 'harbour' FROM n; \
             INSERT INTO t VALUES ('alive'); ANALYZE; DELETE FROM t WHERE a = 'harbour'"
        );
        let words = |module: &str| format!("CREATE VIRTUAL TABLE t USING {module}(a); {WORDS}");
        let near = "SELECT count(*) FROM t WHERE a > 199 AND rtreecheck('t') = 'ok'";
        let text: &[u8] = b"harbour";
        for (sql, marker, alive) in [
            (tree, PLACE, near),
            (samples, text, "SELECT count(*) FROM t"),
            (words("fts5"), text, FOUND),
            (words("fts4"), text, FOUND),
        ] {
            let file = tempfile::NamedTempFile::new().unwrap();
            let open = || Connection::open(file.path()).unwrap();
            let has_marker = || {
                open().execute_batch("PRAGMA synchronous = OFF; VACUUM").unwrap();
                let bytes = std::fs::read(file.path()).unwrap();
                bytes.windows(marker.len()).any(|bytes| bytes == marker)
            };
            open()
                .execute_batch(&format!("PRAGMA synchronous = OFF; {sql}"))
                .unwrap();
            assert!(has_marker(), "{sql}");
            erase_copies(file.path()).unwrap();
            assert!(!has_marker(), "{sql}");
            let count: i64 = open().query_row(alive, (), |row| row.get(0)).unwrap();
            assert_eq!(count, 1, "{sql}");
        }
    }
}
