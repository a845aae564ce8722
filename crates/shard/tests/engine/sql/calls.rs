//! Parameters and rows, where SQL may be used, what it may not do, and its limits.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::*;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Status {
    Open,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Item {
    name: String,
    price: f64,
    is_sold: bool,
    note: Option<String>,
    bytes: Vec<u8>,
    status: Status,
}

#[derive(Default, Serialize, Deserialize)]
struct Shop(u32);

#[clinch::actor(
    name = "shop",
    sql = ["CREATE TABLE items (name, price, is_sold, note, bytes, status)"],
    sql_max = "64KiB",
    durability = "may lose 10s"
)]
impl Shop {
    /// Stores an item by names and by positions, and returns what queries make of it.
    #[action]
    fn add(&mut self, c: &Ctx<Self>, item: Item) -> Result<Vec<Item>> {
        let sql = c.sql();
        assert_eq!(sql.last_insert_id()?, 0);
        assert_eq!(
            sql.execute(
                "INSERT INTO items VALUES (:name, :price, :is_sold, :note, :bytes, :status)",
                &item
            )?,
            1
        );
        let id = sql.last_insert_id()?;
        let pair: (String, Option<bool>) =
            sql.query_one("SELECT name, is_sold FROM items WHERE rowid = ?", (id,))?;
        assert_eq!(pair, (item.name.clone(), Some(item.is_sold)));
        assert_eq!(
            sql.query_one::<Vec<u8>>("SELECT bytes FROM items WHERE rowid = ?", id)?,
            item.bytes
        );
        assert_eq!(sql.query_optional::<i64>("SELECT 1 WHERE 0", ())?, None);
        assert_eq!(
            sql.batch("UPDATE items SET price = price WHERE rowid = 1; SELECT 1;")?,
            1
        );
        sql.query("SELECT * FROM items WHERE name = ?", (&item.name,))
    }

    #[action]
    fn mistakes(&self, c: &Ctx<Self>) -> Vec<String> {
        let sql = c.sql();
        let errors = [
            sql.query_one::<i64>("SELECT ?, ?", (1,)),
            sql.query_one("SELECT ?", ()),
            sql.query_one("SELECT ?", (u64::MAX,)),
            sql.query_one("SELECT ?", (["a"],)),
            sql.query_one("SELECT 1 IN (?)", (vec![1_i64, 2],)),
            sql.query_one("SELECT 'text' AS age", ()),
            sql.query_one("SELECT 1, 2", ()),
            sql.query_one("VALUES (1), (2)", ()),
            sql.query_one("SELECT 1 WHERE 0", ()),
            sql.query_one("SELECT 1; SELECT 2", ()),
            sql.query_one("-- nothing", ()),
            sql.query_one("DELETE FROM items", ()),
        ];
        errors.map(|result| result.unwrap_err().to_string()).into()
    }

    #[action]
    fn change(&mut self) {
        self.0 += 1;
    }

    #[hook]
    fn on_state_change(&self, c: &Ctx<Self>) -> Result<()> {
        if self.0 == 0 {
            return Ok(());
        }
        c.sql().execute("DELETE FROM items", ()).map(drop)
    }
}

fn item(name: &str) -> Item {
    Item {
        name: name.into(),
        price: 2.0,
        is_sold: true,
        note: None,
        bytes: vec![0, 255],
        status: Status::Open,
    }
}

fn shop() -> (Engine, ShopHandle) {
    let engine = Engine::start(Registry::new().actor::<Shop>());
    let shop = engine.get::<Shop>("a");
    (engine, shop)
}

#[tokio::test(start_paused = true)]
async fn sql_parameters_stay_data_and_rows_come_back_as_they_were() {
    let (_engine, shop) = shop();
    for name in ["plain", "'); DROP TABLE items; --", "a\0b"] {
        assert_eq!(shop.add(item(name)).await.unwrap(), [item(name)]);
    }
}

#[tokio::test(start_paused = true)]
async fn sql_mistakes_are_named() {
    let (_engine, shop) = shop();
    let expected = [
        "has 2 parameters, but 1 are given",
        "has 1 parameters, but 0 are given",
        "parameter 1 is 18446744073709551615",
        "parameter 1 is a list",
        "json_each",
        "column age",
        "it has 2 columns",
        "more than one row",
        "no row",
        "several statements",
        "no statement",
        "take `&mut self`",
    ];
    for (error, expected) in shop.mistakes().await.unwrap().iter().zip(expected) {
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(code(shop.change().await), "sql.unavailable");
}

#[tokio::test(start_paused = true)]
async fn sql_database_does_not_grow_beyond_its_limit() {
    let (_engine, shop) = shop();
    let error = shop.add(item(&"x".repeat(100_000))).await.unwrap_err();
    assert!(
        error.is("sql", "full") && error.message().contains("65536"),
        "{error}"
    );
    shop.add(item("small")).await.unwrap();
}

pub(super) async fn rows_are_durable_whatever_the_durability_of_the_state() {
    let (engine, shop) = shop();
    shop.add(item("kept")).await.unwrap();
    shop.add(item("kept")).await.unwrap();
    engine.take_over_again();
    assert_eq!(shop.add(item("kept")).await.unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn sql_rows_are_durable_whatever_the_durability_of_the_state() {
    rows_are_durable_whatever_the_durability_of_the_state().await;
}

#[tokio::test(start_paused = true)]
async fn sql_that_leaves_the_transaction_or_the_database_is_denied() {
    let (_engine, base) = start();
    for sql in [
        "BEGIN",
        "COMMIT",
        "ROLLBACK",
        "ATTACH ':memory:' AS other",
        "CREATE TEMP TABLE x (a)",
        "CREATE TABLE temp.x (a)",
        "CREATE TRIGGER temp.x AFTER INSERT ON t BEGIN SELECT 1; END",
        "PRAGMA journal_mode = OFF",
        "PRAGMA writable_schema = ON",
        "PRAGMA max_page_count = 1000000000",
        "DELETE FROM _clinch_migrations",
        "DROP TABLE _clinch_migrations",
    ] {
        let results = base.run(vec![sql.into()], End::Well).await.unwrap();
        assert_eq!(results, [Err("denied".into())], "{sql}");
    }
    for sql in ["VACUUM", "VACUUM INTO 'copy.db'", "SELECT load_extension('none')"] {
        assert!(
            base.run(vec![sql.into()], End::Well).await.unwrap()[0].is_err(),
            "{sql}"
        );
    }
    let search = "CREATE VIRTUAL TABLE words USING fts5 (text)";
    let rename = "ALTER TABLE t RENAME COLUMN b TO c";
    write(
        &base,
        &[search, "INSERT INTO words VALUES ('red fox')", rename, "ANALYZE"],
    )
    .await;
    assert_eq!(
        value(&base, "SELECT text FROM words('fox')").await,
        "red fox".into()
    );
    assert_sound(&base).await;
}

#[tokio::test(start_paused = true)]
async fn sql_error_that_ends_the_transaction_fails_the_turn_although_it_is_ignored() {
    let (_engine, base) = start();
    write(&base, &["INSERT INTO t (a) VALUES (1)"]).await;
    let statements = [
        "INSERT OR ROLLBACK INTO t (a) VALUES (1)",
        "INSERT INTO t (a) VALUES (2)",
    ];
    let result = base.run(statements.map(String::from).into(), End::Well).await;
    assert_eq!(code(result), "sql.constraint");
    assert_eq!(value(&base, "SELECT count(*) FROM t").await, 1.into());
    assert_sound(&base).await;
}

#[tokio::test(start_paused = true)]
async fn sql_that_is_endless_or_returns_too_much_is_ended() {
    #[derive(Default, Serialize, Deserialize)]
    struct Hasty;
    #[clinch::actor(name = "hasty", sql = ["CREATE TABLE t (a)"], action_timeout = "20ms")]
    impl Hasty {
        #[action]
        fn ignore(&mut self, c: &Ctx<Self>) {
            let endless =
                "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
            drop(c.sql().execute(endless, ()));
        }
    }
    let engine = Engine::start(registry().actor::<Hasty>());
    assert_eq!(
        code(engine.get::<Hasty>("a").ignore().await),
        "actor.action_timed_out"
    );
    let base = engine.get::<Base>("a");
    for sql in [
        "SELECT 1, zeroblob(9000000) FROM (VALUES (1), (2))",
        "SELECT randomblob(17000000)",
    ] {
        assert_eq!(code(base.read(sql.into()).await), "sql.too_large", "{sql}");
    }
}

#[tokio::test(start_paused = true)]
async fn sql_takes_time_and_chance_from_the_node() {
    let mut seen = Vec::new();
    for _ in 0..2 {
        let (engine, base) = start();
        assert_eq!(
            value(&base, "SELECT unixepoch()").await,
            (engine.now().0 / 1000).into()
        );
        seen.push(value(&base, "SELECT random() || hex(randomblob(20))").await);
        assert_ne!(
            value(&base, "SELECT random()").await,
            value(&base, "SELECT random()").await
        );
    }
    assert_eq!(seen[0], seen[1]);
}

#[tokio::test(start_paused = true)]
async fn sql_beside_the_turns_needs_an_inner_turn_and_a_reentrant_read_sees_no_open_transaction() {
    let (_engine, base) = start();
    assert_eq!(
        base.beside("SELECT 1".into()).await.unwrap(),
        ["unavailable", "", ""]
    );
    let insert = "INSERT INTO t (a) VALUES (1)";
    assert_eq!(
        base.beside(insert.into()).await.unwrap(),
        ["unavailable", "read_only", ""]
    );
    assert_eq!(base.beside(insert.into()).await.unwrap()[2], "constraint");
    for before in 0..3 {
        assert_eq!(base.reenter().await.unwrap(), [before + 1, before]);
    }
}

#[tokio::test(start_paused = true)]
async fn sql_read_waits_for_the_commit_of_the_rows_that_it_saw() {
    let (engine, base) = start();
    assert_sound(&base).await;
    engine.let_commit(false);
    let writer = base.clone();
    let written = tokio::spawn(async move { write(&writer, &[]).await });
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(base.counts().timeout(Duration::from_secs(1)).await.is_err());
    engine.let_commit(true);
    written.await.unwrap();
    assert_eq!(base.counts().await.unwrap(), [1; 3]);
}

#[tokio::test(start_paused = true)]
async fn sql_randomblob_converts_its_length_as_sqlite_does() {
    let ((_engine, base), plain) = (start(), rusqlite::Connection::open_in_memory().unwrap());
    for length in [
        "16",
        "'16'",
        "' +7 bytes'",
        "'2e3'",
        "'-4'",
        "'x'",
        "x'3132'",
        "3.9",
        "-1",
        "NULL",
    ] {
        let sql = format!("SELECT length(randomblob({length}))");
        let expected: i64 = plain.query_row(&sql, (), |row| row.get(0)).unwrap();
        assert_eq!(value(&base, &sql).await, expected.into(), "{length}");
    }
}
