//! Migrations run when an actor wakes. Code that does not fit a database leaves it as it is.

use serde::{Deserialize, Serialize};

use super::*;

const CREATE: &str = "CREATE TABLE notes (text TEXT)";

/// A release of the actor type `notes`.
macro_rules! release {
    ($name:ident, $($attribute:tt)*) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name;

        #[clinch::actor(name = "notes", $($attribute)*)]
        impl $name {
            #[hook]
            fn on_create(&mut self, c: &Ctx<Self>) -> Result<()> {
                c.sql().execute("INSERT INTO notes (text) VALUES ('same'), ('same')", ()).map(drop)
            }

            #[action]
            fn width(&self, c: &Ctx<Self>) -> Result<(usize, usize)> {
                let rows: Vec<Vec<clinch::Any>> = c.sql().query("SELECT * FROM notes", ())?;
                Ok((rows.len(), rows[0].len()))
            }
        }
    };
}

release!(First, sql = [CREATE]);
release!(
    Second,
    sql = [
        "CREATE TABLE notes\n  (text TEXT)",
        "ALTER TABLE notes ADD COLUMN at"
    ]
);
release!(Edited, sql = ["CREATE TABLE notes (text TEXT, at)"]);
release!(
    Failing,
    sql = [
        CREATE,
        "ALTER TABLE notes ADD COLUMN other; CREATE UNIQUE INDEX one ON notes (text)"
    ]
);
release!(Wrong, sql = [CREATE, "CREATE INDEX i ON missing (a)"]);
release!(Without, version = 1);

async fn width_with<A: Actor>(engine: &Engine) -> Result<(usize, usize)> {
    engine.restart(Registry::new().actor::<A>()).await;
    engine.get::<First>("a").width().await
}

#[tokio::test(start_paused = true)]
async fn sql_migrations_run_once_and_code_that_does_not_fit_changes_nothing() {
    let engine = Engine::start(Registry::new());
    assert_eq!(width_with::<First>(&engine).await.unwrap(), (2, 1));
    let says = |result: Result<_>, text: &str| {
        let error = result.unwrap_err();
        assert!(
            error.group() == "sql" && error.message().contains(text),
            "{error}"
        );
    };
    says(
        width_with::<Edited>(&engine).await,
        "migration 1 (\"CREATE TABLE notes (text TEXT, at)\") differs",
    );
    says(width_with::<Failing>(&engine).await, "fails: UNIQUE constraint");
    says(width_with::<Without>(&engine).await, "has no database");
    engine.restart(Registry::new()).await;
    assert_eq!(
        code(engine.get::<First>("a").width().await),
        "actor.not_registered"
    );
    assert_eq!(width_with::<First>(&engine).await.unwrap(), (2, 1));
    for _ in 0..2 {
        assert_eq!(width_with::<Second>(&engine).await.unwrap(), (2, 2));
    }
    says(
        width_with::<First>(&engine).await,
        "has run 2 migrations, and this node's code knows 1",
    );
}

#[tokio::test(start_paused = true)]
async fn sql_of_an_operator_corrects_the_rows_for_which_a_migration_fails() {
    let engine = Engine::start(Registry::new().actor::<First>());
    let id = engine.get::<First>("a").resolve().await.unwrap();
    let error = width_with::<Failing>(&engine).await.unwrap_err();
    assert!(
        error.message().ends_with("`clinch actors sql --write`"),
        "{error}"
    );
    let delete = serde_json::json!({ "execute": { "sql": "DELETE FROM notes WHERE rowid = 2" } });
    let request = clinch::encode(&delete).unwrap();
    engine
        .ask(id, clinch_types::CallOp::Sql { request })
        .await
        .unwrap();
    assert_eq!(engine.get::<First>("a").width().await.unwrap(), (1, 2));
}

#[test]
fn sql_migration_that_cannot_run_is_refused_with_the_registry() {
    let error = Registry::new().actor::<Wrong>().check().unwrap_err().to_string();
    assert!(
        error.contains("migration 2") && error.contains("no such table"),
        "{error}"
    );
}

const MARKED: &str = "/* clinch:backward-compatible */ ALTER TABLE notes ADD COLUMN at";
const UNMARKED: &str = "ALTER TABLE notes ADD COLUMN other";
release!(Marked, sql = [CREATE, MARKED]);
release!(Later, sql = [CREATE, MARKED, UNMARKED]);
release!(
    Latest,
    sql = [
        CREATE,
        MARKED,
        UNMARKED,
        "\n /* clinch:backward-compatible */ CREATE INDEX i ON notes (at)"
    ]
);
release!(
    Misspelt,
    sql = [CREATE, "-- clinch: backwards-compatible\nSELECT 1"]
);

#[tokio::test(start_paused = true)]
async fn sql_migrations_that_are_marked_allow_a_roll_back() {
    let engine = Engine::start(Registry::new());
    for _ in 0..2 {
        assert_eq!(width_with::<Marked>(&engine).await.unwrap(), (2, 2));
        assert_eq!(width_with::<First>(&engine).await.unwrap(), (2, 2));
    }
    assert_eq!(code(width_with::<Edited>(&engine).await), "sql.migration");
    assert_eq!(code(width_with::<Second>(&engine).await), "sql.migration");
    assert_eq!(width_with::<Latest>(&engine).await.unwrap(), (2, 3));
    assert_eq!(width_with::<Later>(&engine).await.unwrap(), (2, 3));
    let error = width_with::<First>(&engine).await.unwrap_err();
    assert!(error.message().contains("Migration 3 is not marked"), "{error}");
    let error = Registry::new().actor::<Misspelt>().check().unwrap_err();
    assert!(error.to_string().contains("must begin with exactly"), "{error}");
}

const OWNED: &str = "CREATE TABLE owners (id INTEGER PRIMARY KEY); INSERT INTO owners VALUES (1), (2);
    CREATE TABLE notes (text, owner DEFAULT 1 REFERENCES owners ON DELETE CASCADE); INSERT INTO notes VALUES ('', 2)";
const COPY: &str =
    "CREATE TABLE next (id INTEGER PRIMARY KEY CHECK (id > 0)); INSERT INTO next SELECT * FROM owners";
const DROP: &str = "DROP TABLE owners";
const RENAME: &str = "ALTER TABLE next RENAME TO owners";
release!(Owned, sql = [OWNED]);
release!(
    Lossy,
    sql = [OWNED, COPY, "DELETE FROM next WHERE id = 1", DROP, RENAME]
);
release!(Rebuilt, sql = [OWNED, COPY, DROP, RENAME]);
release!(
    Pruned,
    sql = [
        OWNED,
        COPY,
        DROP,
        RENAME,
        "PRAGMA foreign_keys = OFF; REPLACE INTO owners VALUES (1)",
        "DELETE FROM owners WHERE id = 2"
    ]
);

#[tokio::test(start_paused = true)]
async fn sql_migrations_rebuild_a_table_without_losing_its_children() {
    let engine = Engine::start(Registry::new());
    assert_eq!(width_with::<Owned>(&engine).await.unwrap(), (3, 2));
    assert_eq!(code(width_with::<Lossy>(&engine).await), "sql.migration");
    assert_eq!(width_with::<Rebuilt>(&engine).await.unwrap(), (3, 2));
    assert_eq!(width_with::<Pruned>(&engine).await.unwrap(), (2, 2));
}

release!(
    Disowned,
    sql = [OWNED, "INSERT INTO notes VALUES ('', NULL)", DROP]
);

#[tokio::test(start_paused = true)]
async fn sql_migration_that_drops_a_parent_for_good_cascades() {
    let engine = Engine::start(Registry::new());
    assert_eq!(width_with::<Owned>(&engine).await.unwrap(), (3, 2));
    assert_eq!(width_with::<Disowned>(&engine).await.unwrap(), (1, 2));
}
