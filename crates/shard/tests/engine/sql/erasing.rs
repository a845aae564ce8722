//! No record has a deleted row, so no full backup has one. The free space of plain SQLite is found, too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use clinch::database::PAGE;
use clinch::database::erasing::{Survey, has_lost_data, wipe};
use clinch_seams::NodeRng;

use super::*;

/// A random change of `t`, in which each text is its own mark many times. Rows have from one mark to several pages.
fn change(rng: &NodeRng, round: u32) -> String {
    let below = |end: u128| rng.u128() % end;
    let marks = [1, 1, 3, 20, 200, 700, 3000][below(7) as usize] + below(3);
    let text = format!("replace(hex(zeroblob({marks})), '00', '<row{round:05}>')");
    match below(10) {
        0..6 => format!("INSERT INTO t (a, b) VALUES ({}, {text})", below(1 << 40)),
        6 => format!("UPDATE t SET b = {text} WHERE a % 16 = {}", below(16)),
        7 => "UPDATE t SET a = a + 1 WHERE rowid = (SELECT max(rowid) FROM t)".to_owned(),
        8 => "DELETE FROM t WHERE rowid = (SELECT max(rowid) FROM t)".to_owned(),
        _ => format!("DELETE FROM t WHERE a % 9 = {}", below(9)),
    }
}

fn marks_in(bytes: &[u8]) -> BTreeSet<String> {
    let marks = bytes.windows(10).filter(|mark| {
        mark[0] == b'<' && mark.starts_with(b"<row") && mark[4..9].iter().all(u8::is_ascii_digit)
    });
    marks
        .map(|mark| String::from_utf8_lossy(&mark[..9]).into_owned())
        .collect()
}

const INDEX: &str = "CREATE INDEX texts ON t (b)";
const MARKS: &str = "SELECT coalesce(group_concat(substr(b, 1, 10)), '') FROM t";
const ROWS: &str =
    "SELECT coalesce(group_concat(rowid || ' ' || length(b) || '=' || substr(b, 1, 10)), '') FROM t";

#[test]
fn sql_row_that_keeps_its_place_and_size_is_no_lost_data() {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("erasing-{}.db", std::process::id()));
    let leaf_after = |sql: &str| {
        rusqlite::Connection::open(&file)
            .unwrap()
            .execute_batch(sql)
            .unwrap();
        let mut leaf = std::fs::read(&file).unwrap().split_off(PAGE);
        wipe(&mut leaf);
        leaf
    };
    let base = leaf_after("CREATE TABLE t (at); INSERT INTO t VALUES ('10:00'), ('11:00')");
    for (sql, is_lost) in [
        ("UPDATE t SET at = '12:34'", false),
        ("DELETE FROM t WHERE rowid = 2", true),
        ("INSERT INTO t (rowid, at) VALUES (3, '13:00')", true),
        ("UPDATE t SET rowid = 2 WHERE rowid = 3", false),
        ("UPDATE t SET at = '1:00' WHERE rowid = 2", true),
    ] {
        assert_eq!(has_lost_data(&base, &leaf_after(sql)), is_lost, "{sql}");
    }
    std::fs::remove_file(file).unwrap();
}

#[tokio::test(start_paused = true)]
async fn sql_deleted_rows_are_in_no_record() {
    let ((engine, base), rng) = (start(), NodeRng::new(Some(1)));
    write(&base, &[INDEX]).await;
    // While a row keeps its row id and size, its earlier values may stay.
    let mut versions = BTreeMap::<String, BTreeSet<String>>::new();
    for round in (0..400).step_by(2) {
        write(&base, &[&change(&rng, round), &change(&rng, round + 1)]).await;
        // The pages of a large turn move to their places afterwards.
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        let (rows, mut earlier) = (value(&base, ROWS).await, std::mem::take(&mut versions));
        for (row, mark) in rows
            .as_text()
            .unwrap()
            .split(',')
            .filter_map(|row| row.split_once('='))
        {
            let mut marks = earlier.remove(row).unwrap_or_default();
            marks.extend(marks_in(mark.as_bytes()));
            versions.insert(row.to_owned(), marks);
        }
        let kept = BTreeSet::from_iter(versions.values().flatten().cloned());
        let records = engine
            .reader()
            .scan(Bound::Unbounded, Bound::Unbounded, usize::MAX, false);
        for (key, value) in &records.unwrap() {
            let left = &marks_in(value) - &kept;
            assert!(left.is_empty(), "round {round}: {left:?} in {key:?}");
        }
    }
    engine.restart(registry()).await;
    assert_sound(&base).await;
}

#[test]
fn sql_free_space_of_a_plain_database_is_erased_and_its_rows_stay() {
    for (seed, vacuum) in [(1, "NONE"), (2, "FULL"), (3, "INCREMENTAL")] {
        let name = format!("erasing-{}-{seed}.db", std::process::id());
        let (file, rng) = (
            Path::new(env!("CARGO_TARGET_TMPDIR")).join(name),
            NodeRng::new(Some(seed)),
        );
        let open = || rusqlite::Connection::open(&file).unwrap();
        let text = |sql: &str| open().query_row(sql, [], |row| row.get::<_, String>(0)).unwrap();
        let changes = Vec::from_iter((0..300).map(|round| change(&rng, round))).join(";");
        let sql = format!(
            "PRAGMA auto_vacuum = {vacuum}; PRAGMA secure_delete = OFF; PRAGMA synchronous = OFF; CREATE TABLE t (a, b); {INDEX}; {changes}"
        );
        open().execute_batch(&sql).unwrap();
        let all = "SELECT group_concat(a || b) FROM t";
        let (rows, kept) = (text(all), marks_in(text(MARKS).as_bytes()));
        let (mut bytes, mut survey) = (std::fs::read(&file).unwrap(), Survey::default());
        assert_ne!(marks_in(&bytes), kept);
        for (number, page) in (1..).zip(bytes.chunks_mut(PAGE)) {
            wipe(page);
            survey.note(number, page);
        }
        for (number, end) in survey.ends() {
            bytes[(number as usize - 1) * PAGE..][end..PAGE].fill(0);
        }
        assert_eq!(marks_in(&bytes), kept, "{vacuum}");
        std::fs::write(&file, bytes).unwrap();
        assert!(
            text("PRAGMA integrity_check") == "ok" && text(all) == rows,
            "{vacuum}"
        );
        std::fs::remove_file(file).unwrap();
    }
}
