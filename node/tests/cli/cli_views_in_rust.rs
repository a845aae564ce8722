//! Views from Rust: a query in a turn, the rows of SQL, the limit of a file, and what is left of a destroyed actor.

use clinch::Tuning;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

const SCHEMA: &[&str] = &["CREATE TABLE bids (cents INTEGER, proof BLOB)"];

#[derive(Default, Serialize, Deserialize)]
struct Lot {
    price: i64,
    title: String,
    seller: Option<String>,
    tags: Vec<String>,
}

#[clinch::actor(name = "lot", sql = SCHEMA)]
impl Lot {
    /// Returns the sum of all prices, as this turn sees it.
    #[action]
    async fn bid(&mut self, c: &Ctx<Self>, price: i64) -> Result<Vec<Option<i64>>> {
        self.price = price;
        c.views().query("SELECT sum(price) FROM lots", ()).await
    }

    #[action]
    fn describe(&mut self, c: &Ctx<Self>, title: String) -> Result<()> {
        self.title = title;
        c.sql()
            .execute("INSERT INTO bids VALUES (1, x'00ff'), (2, NULL)", ())?;
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_turn_queries_without_its_own_change_and_a_view_has_the_rows_of_sql() {
    let node = Registry::new().actor::<Lot>().start_local().await.unwrap();
    let (cluster, views) = (node.cluster(), node.cluster().views());
    let lot = cluster.get::<Lot>("lamp");
    assert!(lot.bid(1).await.unwrap_err().is("view", "not_found"));
    views
        .create("lots", &cluster.find::<Lot>().fields(["price"]))
        .await
        .unwrap();
    lot.bid(5).await.unwrap();
    assert_eq!(lot.bid(7).await.unwrap(), [Some(5)]);

    lot.describe("old".into()).await.unwrap();
    let bids = cluster.find::<Lot>().fields(["title"]);
    let bids = bids.sql("SELECT cents, proof FROM bids WHERE cents >= ?", (1,));
    views.create("bids", &bids).index(["cents"]).await.unwrap();
    lot.describe("new".into()).await.unwrap();
    let sql = "SELECT title, hex(proof), price FROM bids JOIN lots USING (place) WHERE cents = ?";
    let rows: Vec<(String, String, i64)> = views.query(sql, (1,)).await.unwrap();
    assert_eq!(rows, vec![("new".to_owned(), "00FF".to_owned(), 7); 2]);

    lot.destroy().await.unwrap();
    let left: Vec<i64> = views.query("SELECT cents FROM bids", ()).await.unwrap();
    assert!(left.is_empty());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_view_is_refused_if_no_actor_has_its_path_or_table() {
    let node = Registry::new().actor::<Lot>().start_local().await.unwrap();
    let (cluster, views) = (node.cluster(), node.cluster().views());
    let lots = |field: &str| cluster.find::<Lot>().fields([field]);
    views.create("early", &lots("prise")).await.unwrap();
    cluster.get::<Lot>("lamp").describe("old".into()).await.unwrap();
    views.create("early", &lots("prise")).await.unwrap();
    for (wrong, said) in [
        (lots("prise"), "`prise`"),
        (lots("price.cents"), "`price.cents`"),
        (lots("price").eq("titel", "old"), "with `?`"),
        (
            lots("price").sql("SELECT cents FROM bdis", ()),
            "no such table: bdis",
        ),
    ] {
        let error = views.create("wrong", &wrong).await.unwrap_err();
        assert!(error.message().contains(said), "{error}");
    }
    let later = cluster
        .find::<Lot>()
        .fields(["note?", "seller.name", "names=tags.*.name"]);
    views.create("later", &later).await.unwrap();
    let notes: Vec<Option<String>> = views.query("SELECT note FROM later", ()).await.unwrap();
    assert_eq!(notes, [None]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn creating_a_view_that_exists_waits_for_no_query() {
    let node = Registry::new().actor::<Lot>().start_local().await.unwrap();
    let (views, lots) = (node.cluster().views(), node.cluster().find::<Lot>());
    views.create("lots", &lots).await.unwrap();
    let endless = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n";
    let again = async {
        for _ in 0..3 {
            views.create("lots", &lots).await.unwrap();
        }
    };
    tokio::select! {
        biased;
        ended = views.query::<i64>(endless, ()) => panic!("the query has ended first: {ended:?}"),
        () = again => {}
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_file_refuses_queries_while_turns_go_on_and_recovers() {
    let (dir, mut tuning) = (tempfile::tempdir().unwrap(), Tuning::default());
    tuning.storage.views_mib = 1;
    let builder = Registry::new()
        .actor::<Lot>()
        .node(NodeConfig::embedded(dir.path()).unwrap());
    let node = builder.tuning(tuning).start().await.unwrap();
    node.ready(std::time::Duration::from_secs(60)).await.unwrap();
    let (cluster, views) = (node.cluster(), node.cluster().views());
    views
        .create("lots", &cluster.find::<Lot>().fields(["title"]))
        .await
        .unwrap();
    let lots = Vec::from_iter((0..12).map(|key| cluster.get::<Lot>(key.to_string())));
    for lot in &lots {
        lot.describe("x".repeat(100_000)).await.unwrap();
    }
    let count = || views.query::<i64>("SELECT count(*) FROM lots", ());
    let error = count().await.unwrap_err();
    assert!(
        error.is("view", "full") && error.message().contains("storage.views-mib"),
        "{error}"
    );
    for lot in &lots {
        lot.describe(String::new()).await.unwrap();
    }
    while count().await.is_err_and(|error| error.is("view", "full")) {
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(count().await.unwrap(), [12]);
    drop((lots, views));
    node.stop().await;
}
