//! Rebuilding a table keeps the rows that refer to it, and no pragma outlives its turn.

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
        "DROP TABLE parent",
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
