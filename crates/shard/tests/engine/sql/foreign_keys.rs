//! Rebuilding a table keeps the rows that refer to it, dropping it runs their actions, and no pragma outlives its turn.

use super::*;

const COPY: &str = "CREATE TABLE next (id INTEGER PRIMARY KEY, name NOT NULL DEFAULT ''); INSERT INTO next (id) SELECT id FROM parent";
const SWAP: &str = "DROP TABLE IF EXISTS Parent; ALTER TABLE next RENAME TO parent";

/// Runs each statement by itself, in one turn. Only the commit may fail.
async fn turn(base: &BaseHandle, sql: &str) -> Result<()> {
    for result in base
        .run(sql.split("; ").map(str::to_owned).collect(), End::Well)
        .await?
    {
        result.unwrap();
    }
    Ok(())
}

async fn family(action: &str) -> (Engine, BaseHandle) {
    let (engine, base) = start();
    // The statement is prepared while its table does not exist.
    let sql = format!(
        "DROP TABLE IF EXISTS Parent; CREATE TABLE parent (id INTEGER PRIMARY KEY); CREATE TABLE child (id REFERENCES PARENT ON DELETE {action}); \
         INSERT INTO parent VALUES (1), (2); INSERT INTO child VALUES (1), (1), (2)"
    );
    turn(&base, &sql).await.unwrap();
    (engine, base)
}

async fn children(base: &BaseHandle) -> Value {
    value(base, "SELECT count(id) FROM child").await
}

#[tokio::test(start_paused = true)]
async fn sql_rebuild_of_a_table_keeps_its_children() {
    for action in [
        "CASCADE",
        "SET NULL",
        "SET DEFAULT",
        "RESTRICT",
        "NO ACTION DEFERRABLE INITIALLY DEFERRED",
    ] {
        let (_engine, base) = family(action).await;
        for rebuild in [
            format!("{COPY}; {SWAP}"),
            format!(
                "{COPY}; DROP TABLE parent; CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent SELECT id FROM next; DROP TABLE next"
            ),
            "SAVEPOINT s; DROP TABLE parent; ROLLBACK TO s".to_owned(),
            format!("PRAGMA defer_foreign_keys = ON; {COPY}; {SWAP}"),
            format!(
                "PRAGMA foreign_keys = OFF; {COPY}; {SWAP}; PRAGMA foreign_key_check; PRAGMA foreign_keys = ON"
            ),
            "PRAGMA foreign_keys = OFF; DELETE FROM parent; INSERT INTO parent (id) VALUES (1), (2)"
                .to_owned(),
        ] {
            turn(&base, &rebuild).await.unwrap();
            assert_eq!(children(&base).await, 3.into(), "{action}: {rebuild}");
            assert_eq!(value(&base, "PRAGMA foreign_keys").await, 1.into());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn sql_turn_that_leaves_children_without_a_parent_is_rolled_back() {
    let (_engine, base) = family("CASCADE").await;
    for wrong in [
        "PRAGMA foreign_keys = OFF; DROP TABLE parent",
        "SAVEPOINT s; DROP TABLE parent; ROLLBACK TO s; PRAGMA foreign_keys = OFF; DROP TABLE parent",
        "DROP TABLE parent; CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO parent VALUES (1)",
        "PRAGMA defer_foreign_keys = ON; DROP TABLE parent; CREATE TABLE parent (id INTEGER PRIMARY KEY); INSERT INTO child VALUES (7)",
        "SAVEPOINT s; DROP TABLE parent; ROLLBACK TO s; PRAGMA foreign_keys = OFF; DELETE FROM parent",
        &format!(
            "{COPY}; ALTER TABLE parent RENAME TO old; ALTER TABLE next RENAME TO parent; DROP TABLE old; ALTER TABLE parent RENAME TO later"
        ),
        &format!("{COPY} WHERE 0; {SWAP}"),
        &format!("{COPY} WHERE id = 1; {SWAP}"),
        &format!(
            "{COPY}; ALTER TABLE parent RENAME TO old; ALTER TABLE next RENAME TO parent; DROP TABLE old"
        ),
        "PRAGMA foreign_keys = OFF; INSERT INTO child VALUES (7); PRAGMA foreign_keys = ON",
    ] {
        assert_eq!(code(turn(&base, wrong).await), "sql.constraint", "{wrong}");
        assert_eq!(children(&base).await, 3.into(), "{wrong}");
    }
    turn(&base, &format!("{COPY}; {SWAP}; DELETE FROM parent WHERE id = 1"))
        .await
        .unwrap();
    assert_eq!(children(&base).await, 1.into(), "a DELETE still cascades");
    turn(&base, "DROP TABLE parent; DROP TABLE child").await.unwrap();
    assert_sound(&base).await;
}

#[tokio::test(start_paused = true)]
async fn sql_pragmas_of_foreign_keys_do_not_reach_the_next_turn() {
    let (_engine, base) = family("CASCADE").await;
    assert_eq!(code(turn(&base, "PRAGMA foreign_keys = OFF").await), "sql.failed");
    for _ in 0..2 {
        assert_eq!(
            code(base.read("PRAGMA foreign_keys = OFF".into()).await),
            "actor.read_only"
        );
        base.read("PRAGMA defer_foreign_keys = ON".into()).await.unwrap();
        let results = base
            .run(vec!["INSERT INTO child VALUES (7)".into()], End::Well)
            .await;
        assert!(
            results.unwrap()[0].is_err(),
            "the statement fails, and not its commit"
        );
    }
}

/// Each has the parent `p` and the child `c`, whose action stands in place of `@`.
const FAMILIES: [&str; 6] = [
    "CREATE TABLE p (id INTEGER PRIMARY KEY AUTOINCREMENT); CREATE TABLE c (a REFERENCES P @); \
     INSERT INTO p VALUES (1), (2); INSERT INTO c VALUES (1), ('2'), (NULL); \
     CREATE TABLE keyless (a); CREATE TABLE misfit (a REFERENCES keyless)",
    "CREATE TABLE p (id PRIMARY KEY); CREATE TABLE c (a NOT NULL ON CONFLICT IGNORE DEFAULT 1 REFERENCES p @ DEFERRABLE INITIALLY DEFERRED); \
     INSERT INTO p VALUES (1); INSERT INTO c VALUES (1)",
    "CREATE TABLE p (id, y, PRIMARY KEY (id, y)) WITHOUT ROWID; \
     CREATE TABLE c (n PRIMARY KEY, a DEFAULT (3 + 4), [b\" '], FOREIGN KEY (a, [b\" ']) REFERENCES p @) WITHOUT ROWID; \
     INSERT INTO p VALUES (1, 2); INSERT INTO c VALUES (1, 1, 2), (2, 5, NULL)",
    "CREATE TABLE p (id PRIMARY KEY, name COLLATE NOCASE, n); CREATE UNIQUE INDEX names ON p (name); CREATE TABLE c (a REFERENCES p (name) @); \
     CREATE TABLE log (a); CREATE TRIGGER silent AFTER DELETE ON p BEGIN INSERT INTO log VALUES ('p');END; \
     CREATE TRIGGER deleted AFTER DELETE ON c BEGIN INSERT INTO log VALUES (old.a);UPDATE p SET n = n - 1;END; \
     CREATE TRIGGER updated AFTER UPDATE OF a ON c BEGIN INSERT INTO log VALUES (old.a || '!');END; \
     INSERT INTO p VALUES (1, 'a', 1); INSERT INTO c VALUES ('A')",
    "CREATE TABLE p (id PRIMARY KEY, up REFERENCES p); CREATE TABLE c (n PRIMARY KEY, a UNIQUE REFERENCES p @); \
     CREATE TABLE g (n REFERENCES c ON DELETE CASCADE, a REFERENCES c (a) ON UPDATE CASCADE); \
     INSERT INTO p VALUES (1, 1); INSERT INTO c VALUES (1, 1), (2, NULL); INSERT INTO g VALUES (1, 1), (2, NULL)",
    "CREATE TABLE p (id PRIMARY KEY, head REFERENCES c ON DELETE SET NULL); CREATE TABLE g (n REFERENCES c, a REFERENCES p ON DELETE CASCADE); \
     CREATE TABLE c (n PRIMARY KEY, a REFERENCES p @); INSERT INTO p VALUES (1, NULL); INSERT INTO c VALUES (1, 1); INSERT INTO g VALUES (1, 1)",
];

#[tokio::test(start_paused = true)]
async fn sql_table_that_stays_dropped_leaves_the_rows_that_sqlite_leaves() {
    let drops = [
        "DROP TABLE p",
        "ALTER TABLE p RENAME TO [Old p]; DROP TABLE [old P]",
        "DROP TABLE p; CREATE VIEW p AS SELECT 1",
        "DROP TABLE p; CREATE INDEX P ON c (a)",
        "DROP TABLE p; AGAIN",
    ];
    for action in ["CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"] {
        for (family, drop) in FAMILIES
            .iter()
            .flat_map(|family| drops.map(|drop| (family, drop)))
        {
            let ((_engine, base), plain) = (start(), rusqlite::Connection::open_in_memory().unwrap());
            let family = family.replace('@', &format!("ON DELETE {action}"));
            let drop = drop.replace("AGAIN", family.split("; CREATE TABLE").next().unwrap());
            turn(&base, &family).await.unwrap();
            plain
                .execute_batch(&format!("PRAGMA foreign_keys = ON; {family}"))
                .unwrap();
            let expected = plain.execute_batch(&format!("BEGIN; {drop}; COMMIT"));
            let result = turn(&base, &drop).await;
            assert_eq!(
                result.is_ok(),
                expected.is_ok(),
                "{family}; {drop}: {result:?}, {expected:?}"
            );
            if expected.is_err() {
                assert_eq!(code(result), "sql.constraint");
                plain.execute_batch("ROLLBACK").unwrap();
            }
            let schema = "(SELECT name, sql FROM sqlite_schema WHERE tbl_name IN ('p', 'Old p', 'c'))";
            for table in [schema, "c", "g", "log"] {
                let sql = format!("SELECT * FROM {table} ORDER BY 1");
                let rows = base.read(sql.clone()).await.ok();
                assert_eq!(
                    rows,
                    super::random::plain_rows(&plain, &sql).ok(),
                    "{family}; {drop}; {sql}"
                );
            }
            assert_sound(&base).await;
        }
    }
}
