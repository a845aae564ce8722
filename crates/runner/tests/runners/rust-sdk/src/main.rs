//! An actor and the client of the crate `rivetkit`. Without arguments it is a runner. With an endpoint and a key, it is a client.

use std::sync::Arc;

use rivetkit::client::{Client, ClientConfig};
use rivetkit::prelude::*;
use rivetkit::{BindParam, ColumnValue, SqliteTransaction, TypedClientExt as _};
use serde::{Deserialize, Serialize};

/// The ledger of the scenarios. An increment is a transaction over two tables.
struct Ledger;

#[derive(Serialize, Deserialize)]
struct Add {
    id: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Added {
    position: i64,
}

#[derive(Serialize, Deserialize)]
struct Read;

#[derive(Serialize, Deserialize)]
struct Entries {
    count: i64,
    entries: String,
}

impl Action for Add {
    type Output = Added;
    const NAME: &'static str = "add";
}

impl Action for Read {
    type Output = Entries;
    const NAME: &'static str = "read";
}

impl Event for Added {
    const NAME: &'static str = "added";
}

#[async_trait::async_trait]
impl Actor for Ledger {
    type Input = ();
    type Actions = (Add, Read);
    type Events = (Added,);
    type ConnParams = ();
    type Action = action::Raw;

    async fn create(c: &Ctx<Self>) -> Result<Self> {
        let tables =
            "CREATE TABLE IF NOT EXISTS entries (id TEXT); CREATE TABLE IF NOT EXISTS total AS SELECT 0 AS n";
        c.sql().exec(tables).await.map(|_| Self)
    }
}

impl Handler<Add> for Ledger {
    async fn handle(self: Arc<Self>, c: Ctx<Self>, Add { id }: Add) -> Result<Added> {
        let enter = async |sql: SqliteTransaction| {
            sql.execute("UPDATE total SET n = n + 1", None).await?;
            sql.execute("INSERT INTO entries VALUES (?)", Some(vec![BindParam::Text(id)]))
                .await
        };
        let inserted = c.sql().transaction(enter, Default::default()).await?;
        let added = Added {
            position: inserted
                .last_insert_row_id
                .ok_or_else(|| anyhow!("no row was inserted"))?,
        };
        c.emit(added.clone()).map(|()| added)
    }
}

impl Handler<Read> for Ledger {
    async fn handle(self: Arc<Self>, c: Ctx<Self>, _: Read) -> Result<Entries> {
        let found = c
            .sql()
            .exec("SELECT n, (SELECT group_concat(id || ' ', '') FROM entries) FROM total")
            .await?;
        match &found.rows[0][..] {
            [ColumnValue::Integer(count), ColumnValue::Text(entries)] => Ok(Entries {
                count: *count,
                entries: entries.clone(),
            }),
            row => Err(anyhow!("an unexpected row: {row:?}")),
        }
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let [_, endpoint, key] = &Vec::from_iter(std::env::args())[..] else {
        // Without one, the crate would start Rivet's engine.
        std::env::var("RIVET_ENDPOINT")?;
        let mut registry = Registry::new();
        registry.register_actor::<Ledger>("ledger");
        return registry.start().await;
    };
    let client = Client::new(ClientConfig::new(endpoint));
    let ledger = client.get_or_create_typed_default::<Ledger>("ledger", [key.as_str()])?;
    ledger.send(Add { id: "request".into() }).await?;
    let (connection, (heard, mut events)) = (ledger.connect(), tokio::sync::mpsc::unbounded_channel());
    let _subscription = connection.on(move |added: Added| drop(heard.send(added))).await;
    connection.send(Read).await?;
    connection
        .send(Add {
            id: "connection".into(),
        })
        .await?;
    let event = events.recv().await.ok_or_else(|| anyhow!("no event"))?;
    println!("{}{}", ledger.send(Read).await?.entries, event.position);
    Ok(())
}
