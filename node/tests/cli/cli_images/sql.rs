//! `clinch actors sql --import`.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;

const DUMP: &str = "\u{feff}PRAGMA foreign_keys=OFF;\r\nBEGIN TRANSACTION;\r
DROP TABLE IF EXISTS [my \"notes\"];
CREATE TABLE [my \"notes\"] (id INTEGER PRIMARY KEY AUTOINCREMENT, text TEXT, size AS (length(text)));
CREATE VIRTUAL TABLE words USING fts5(text);
CREATE TRIGGER noted AFTER INSERT ON [my \"notes\"] BEGIN
  INSERT INTO words VALUES (new.text);
END;
INSERT INTO [my \"notes\"] VALUES (1, 'one;
two'), (7, 'gone'); -- A comment;
DELETE FROM [my \"notes\"] WHERE id = 7;
CREATE VIEW sizes AS SELECT id, size FROM [my \"notes\"];
COMMIT;
VACUUM";

impl Site {
    fn value(&self, key: &str, sql: &str) -> Value {
        let output = self.output(&format!("actors|sql|tenant|{key}|--write|--json|{sql}"), 0);
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["rows"][0]["v"].clone()
    }
}

#[test]
fn dump_goes_into_an_actor_that_loses_no_write_and_its_export_into_another() {
    let (site, is_done) = (Site::new(), AtomicBool::new(false));
    site.write("dump", DUMP);
    let (folder, gateway) = (site.dir.path(), &site.gateway);
    let added = std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let url = format!("{gateway}/gateway/tenant/action/add?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default&rvt-key=a");
            let add = |_: &u32| !is_done.load(Ordering::Relaxed) && curl(&[&url, "-d", r#"{"args":["Oslo"]}"#]).0 == 200;
            (0..2000).take_while(add).count()
        });
        for _ in 0..3 {
            site.json("sql tenant a --import dump --replace");
        }
        is_done.store(true, Ordering::Relaxed);
        writer.join().unwrap()
    });
    assert!(added > 0);
    site.refuses("sql tenant a --import dump", 1, "--replace");
    site.write(
        "other",
        "CREATE VIRTUAL TABLE words USING fts5(text, tokenize = porter)",
    );
    site.refuses("sql tenant a --import other --replace", 1, "another definition");
    site.value(
        "a",
        "CREATE TRIGGER gone AFTER DELETE ON [my \"notes\"] BEGIN DELETE FROM invoices; END",
    );
    site.json("sql tenant a --import dump --replace");
    site.json("sql tenant a --export a.db");
    let other = rusqlite::Connection::open(folder.join("a.db")).unwrap();
    other
        .execute_batch(
            "PRAGMA page_size = 1024; VACUUM; PRAGMA journal_mode = WAL; CREATE TABLE late AS SELECT 5 AS v",
        )
        .unwrap();
    site.json("sql tenant b --import a.db");
    assert_eq!(site.value("b", "SELECT v FROM late"), 5);
    for key in ["a", "b"] {
        assert_eq!(site.json(&format!("call tenant {key} count")), added);
        assert_eq!(
            site.value(
                key,
                "INSERT INTO [my \"notes\"] (text) VALUES ('two') RETURNING id AS v"
            ),
            8
        );
        assert_eq!(site.value(key, "SELECT count(*) AS v FROM words('two')"), 2);
        assert_eq!(site.value(key, "SELECT sum(size) AS v FROM sizes"), 11);
        assert_eq!(
            site.value(key, "SELECT integrity_check AS v FROM pragma_integrity_check"),
            "ok"
        );
    }
    // As `>` of PowerShell saves it.
    let dump = "\u{feff}CREATE TABLE [my \"notes\"]\r\nAS SELECT 'three' AS text;\r\n";
    std::fs::write(
        folder.join("other"),
        Vec::from_iter(dump.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .unwrap();
    site.json("sql tenant b --import other --replace");
    assert_eq!(site.value("b", "SELECT count(*) AS v FROM words('three')"), 1);
}

#[test]
fn file_that_is_damaged_or_does_not_fit_changes_nothing() {
    let site = Site::new();
    site.value("a", "INSERT INTO invoices (id) VALUES (1); CREATE TABLE lines (invoice REFERENCES invoices); INSERT INTO lines VALUES (1)");
    site.json("sql tenant a --export a.db");
    let database = std::fs::read(site.dir.path().join("a.db")).unwrap();
    for (bytes, why) in [
        (&database[..5000], "it is damaged"),
        (DUMP.split("COMMIT").next().unwrap().as_bytes(), "it is cut off"),
        (b"", "it has no tables"),
        (b"C\0R\0", "save the file as UTF-8"),
        (
            b"CREATE TABLE t (v);\n\nINSERT INTO t VALUES (;\n",
            "from line 3 on",
        ),
        (b"ATTACH 'other' || '.db' AS other;", "cannot use other files"),
        (b"VACUUM INTO 'other.db';", "cannot use other files"),
        (
            b"CREATE TABLE t (v); CREATE TABLE invoices (colour);",
            "no column named colour",
        ),
        (b"INSERT INTO nowhere VALUES (1);", "must create the tables"),
        (
            b"INSERT INTO invoices (id) VALUES (1); INSERT INTO _clinch_migrations VALUES (1, 5);",
            "a migration 1 that the actor has not",
        ),
        (
            format!("SELECT ';\n{}", "SELECT 1;\n".repeat(400_000)).as_bytes(),
            "from line 1 on",
        ),
        (b"CREATE TABLE invoices (id);", "\"lines\" would have no parent"),
    ] {
        site.write("bad", bytes);
        site.refuses("sql tenant a --import bad --replace", 1, why);
    }
    site.refuses("sql counter a --import a.db", 1, "no SQL database");
    site.json("sql tenant a --export a.db");
    assert!(
        std::fs::read(site.dir.path().join("a.db")).unwrap() == database
            && !site.dir.path().join("other.db").exists()
    );
}

#[test]
fn dump_changes_only_its_tables_of_a_paused_actor_and_so_does_its_undo() {
    let site = Site::new();
    let dump = "CREATE TABLE docs_content (text); CREATE VIRTUAL TABLE docs USING fts5(text, content = docs_content);
        CREATE TABLE log AS SELECT 1 AS v; CREATE VIEW roots AS SELECT sqrt(v) FROM log;
        CREATE TRIGGER added AFTER INSERT ON docs_content BEGIN INSERT INTO docs (rowid, text) VALUES (new.rowid, new.text); END;
        CREATE TRIGGER gone AFTER DELETE ON docs_content BEGIN
          DELETE FROM log; INSERT INTO docs (docs, rowid, text) VALUES ('delete', old.rowid, old.text); END;
        INSERT INTO docs_content VALUES ('old');";
    site.write("dump", dump);
    site.refuses("sql tenant c --import dump", 1, "rename one of them");
    site.write("dump", dump.lines().next().unwrap());
    site.refuses("sql tenant c --import dump", 0, "may not be modified");
    site.write("dump", dump.replace("docs_content", "texts"));
    site.refuses("sql tenant a --import dump", 0, "no such function: sqrt");
    site.json(&format!("pause {}", site.id("tenant a")));
    site.write("rows", "INSERT INTO texts VALUES ('new');");
    let undo = site.undo_of("actors sql tenant a --import rows --replace");
    let seen = |key| {
        site.value(
            key,
            "SELECT (SELECT group_concat(text) FROM docs('old OR new')) AS v FROM log WHERE v = 2",
        )
    };
    site.value("a", "UPDATE log SET v = 2");
    assert_eq!(seen("a"), "new");
    site.output(&undo, 0);
    site.json("sql tenant a --export a.db");
    site.json("sql tenant b --import a.db");
    assert_eq!(["a", "b"].map(seen), ["old"; 2]);
}
