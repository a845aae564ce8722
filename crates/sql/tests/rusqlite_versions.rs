//! What must be the same with each version of rusqlite. `.ci/dependents` also runs this with the oldest and the newest.

use std::sync::Arc;

use ciborium::Value;
use clinch_sql::{Access, Changes, Connection, Error, Outside, Session, files};
use parking_lot::Mutex;

#[derive(Default)]
struct Pages(Mutex<std::collections::BTreeMap<u32, Vec<u8>>>);

impl Outside for Pages {
    fn page(&self, number: u32) -> Result<Vec<u8>, Error> {
        Ok(self.0.lock()[&number].clone())
    }

    fn goes_on(&self) -> bool {
        true
    }

    fn random(&self) -> u128 {
        7
    }
}

#[test]
fn connection_runs_exactly_one_statement_under_its_rules() {
    let access = Access {
        outside: Arc::new(Pages::default()),
        count: 0,
        count_max: 100,
        now_ms: 0,
        may_write: true,
    };
    let mut connection = Connection::open(access).unwrap();
    let mut run = |sql| {
        connection
            .run(sql, &Value::Null, &mut |_, _, _| Ok(()))
            .map(|ran| ran.rows)
    };
    assert_eq!(run("CREATE TABLE t (x UNIQUE DEFAULT ';'); -- one;"), Ok(0));
    assert_eq!(run("INSERT INTO t VALUES (random())"), Ok(0));
    for (sql, words) in [
        ("DELETE FROM t; SELECT 1", "several statements"),
        ("-- nothing", "no statement"),
        ("INSERT INTO t VALUES (7)", "UNIQUE"),
        ("SELECT zeroblob(20000000)", "split it"),
    ] {
        let error = run(sql).unwrap_err().to_string();
        assert!(error.contains(words), "{sql}: {error}");
    }
    assert_eq!(run("COMMIT"), Err(Error::Denied));
    assert_eq!(run("SELECT x FROM t WHERE date() = '1970-01-01'"), Ok(1));
}

#[test]
fn session_commits_a_batch_only_as_a_whole() {
    let pages = Arc::new(Pages::default());
    let commit = |mut changes: Changes| {
        pages
            .0
            .lock()
            .extend(changes.take(usize::MAX, <[u8]>::to_vec).unwrap())
    };
    let mut session = Session::open(pages.clone(), 0).unwrap();
    let found = session.request(pages.clone(), 0, &commit, |request| {
        request.script("CREATE TABLE t (x); -- done")?;
        request.statement("-- nothing", &[])?;
        let insert = |text: &str| ("INSERT INTO t VALUES (?)".to_owned(), vec![text.into()]);
        assert!(
            request
                .batch(&[insert("undone"), ("COMMIT".into(), vec![])])
                .is_err()
        );
        request.batch(&[insert("kept")])?;
        assert!(request.statement("DELETE FROM t; SELECT 1", &[]).is_err());
        request.statement("SELECT x, instr(x, 'p') FROM t", &[])
    });
    assert_eq!(found.unwrap().rows, [[Value::from("kept"), 3.into()]]);
}

#[test]
fn merge_keeps_the_bytes_of_a_text_that_is_not_utf_8() {
    let [dump, target] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap().into_temp_path());
    std::fs::write(
        &dump,
        "CREATE TABLE t (x);\nINSERT INTO t VALUES (CAST(x'e9' AS TEXT));\n",
    )
    .unwrap();
    files::Source::open(&dump, None)
        .unwrap()
        .unwrap()
        .merge_into(&target, false)
        .unwrap();
    let same = "SELECT 1 FROM t WHERE typeof(x) = 'text' AND hex(x) = 'E9'";
    assert_eq!(
        files::run(&target, same, &Value::Null, &mut |_, _, _| Ok(()))
            .unwrap()
            .rows,
        1
    );
}
