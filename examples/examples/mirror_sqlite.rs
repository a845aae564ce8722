//! Mirrors every change of an actor's state to an external SQL database, in order and once.
//!
//! The change and a send to the queue of an exporter are one commit. The exporter writes each message to the database and then
//! acknowledges it. If it fails in between, it receives the message again, and the database ignores it because of its number.
//! A queue of the account itself would be deleted with the account. The send and the exporter outlive it.

use std::time::Duration;

use clinch::prelude::*;
use parking_lot::Mutex;
use rusqlite::{Connection, params};
use serde::{Deserialize, Serialize};

/// The database, opened once by the program. Actors access it by this type.
struct Database(Mutex<Connection>);

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
}

/// A message with the state to mirror.
#[derive(Serialize, Deserialize)]
struct Row {
    balance: i64,
}

#[clinch::actor(name = "account")]
impl Account {
    /// Runs inside the turn that changes the state, so the send is committed together with the change.
    #[hook]
    fn on_state_change(&self, c: &Ctx<Self>) -> Result<()> {
        let row = Row {
            balance: self.balance,
        };
        c.get::<Exporter>(c.key()).queue("mirror").push(row).send()
    }

    #[action]
    fn deposit(&mut self, amount: i64) -> Result<i64> {
        if amount <= 0 {
            return Err(Error::user("bad_amount", "the amount must be greater than 0"));
        }
        self.balance += amount;
        Ok(self.balance)
    }
}

/// Writes the rows of the account with the same key.
#[derive(Default, Serialize, Deserialize)]
struct Exporter;

#[clinch::actor(name = "exporter")]
impl Exporter {
    /// Only actors may push.
    #[hook]
    fn can_publish(&self, _queue: &str) -> bool {
        false
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> anyhow::Result<()> {
        let database = c.data::<Database>()?;
        let mut rows = c.queue::<Row>("mirror");
        while let Some(row) = rows.next().await? {
            let written = {
                let account = c.key().escaped();
                let sql = "INSERT INTO account (name, balance, version) VALUES (?1, ?2, ?3)
                           ON CONFLICT (name) DO UPDATE SET balance = ?2, version = ?3 WHERE version < ?3";
                let version = row.id().0 as i64;
                database
                    .0
                    .lock()
                    .execute(sql, params![account, row.balance, version])
            };
            match written {
                Ok(_) => row.ack().await?,
                // The database is not available: retry. Later messages wait, so the order is kept.
                Err(_) => row.retry(Duration::from_secs(1)).await?,
            }
        }
        Ok(())
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let connection = Connection::open(file.path())?;
    let registry = Registry::new()
        .actor::<Account>()
        .actor::<Exporter>()
        .data(Database(Mutex::new(connection)));
    let node = registry.start_local().await?;
    for name in ["ada", "bob"] {
        let account = node.cluster().get::<Account>(name);
        for amount in 1..=10 {
            account.deposit(amount).await?;
        }
        account.deposit(-5).await.unwrap_err();
        account.destroy().await?;
    }
    // Other programs can read the mirror over their own connection, without calling the actors.
    let reader = Connection::open(file.path())?;
    // Until now each write has failed, as in an outage. The accounts are gone, and their changes still arrive.
    reader.execute_batch("CREATE TABLE account (name TEXT PRIMARY KEY, balance INTEGER, version INTEGER)")?;
    let sum = || {
        reader.query_row("SELECT coalesce(sum(balance), 0) FROM account", [], |row| {
            row.get::<_, i64>(0)
        })
    };
    while sum()? < 110 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    println!("mirrored: {}", sum()?);
    node.stop().await;
    Ok(())
}
