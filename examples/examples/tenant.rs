//! An SQLite database for each tenant. It needs the feature `sql`.

use clinch::Consistency;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

/// Each tenant runs the migrations that it lacks when it wakes. Add to the end, and change none.
const SCHEMA: &[&str] = &[
    "CREATE TABLE invoices (number TEXT PRIMARY KEY, city TEXT NOT NULL, cents INTEGER NOT NULL)",
    "CREATE INDEX by_city ON invoices (city, cents)",
];

#[derive(Default, Serialize, Deserialize)]
struct Tenant {}

#[derive(Serialize, Deserialize)]
struct Invoice {
    number: String,
    city: String,
    cents: i64,
}

#[derive(Event)]
struct Added(String);

#[clinch::actor(name = "tenant", sql = SCHEMA, events(Added))]
impl Tenant {
    /// Adds all invoices and their events, or none.
    #[action]
    fn add(&mut self, c: &Ctx<Self>, invoices: Vec<Invoice>) -> Result<()> {
        for invoice in invoices {
            c.sql()
                .execute("INSERT INTO invoices VALUES (:number, :city, :cents)", &invoice)?;
            c.broadcast(Added(invoice.number));
        }
        Ok(())
    }

    #[action]
    fn find(&self, c: &Ctx<Self>, city: String) -> Result<Vec<Invoice>> {
        c.sql().query("SELECT * FROM invoices WHERE city = ?", (city,))
    }

    /// Without `self`, so the tenant takes other calls while this one waits for something else.
    #[action]
    async fn report(c: Ctx<Self>) -> Result<Vec<(String, i64)>> {
        let sums = "SELECT city, sum(cents) FROM invoices GROUP BY city";
        c.try_read(move |_, c| c.sql().query(sums, ())).await
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Registry::new().actor::<Tenant>().start_local().await?;
    let (acme, globex) = (
        node.cluster().get::<Tenant>("acme"),
        node.cluster().get::<Tenant>("globex"),
    );
    let invoice = |number: &str, city: &str, cents| Invoice {
        number: number.into(),
        city: city.into(),
        cents,
    };
    acme.add(vec![
        invoice("1", "Oslo", 500),
        invoice("2", "Oslo", 250),
        invoice("3", "Lima", 80),
    ])
    .await?;
    if let Err(error) = acme
        .add(vec![invoice("4", "Oslo", 1), invoice("1", "Oslo", 1)])
        .await
    {
        println!("{error}");
    }
    println!("acme: {:?}", acme.report().await?);
    println!("globex: {:?}", globex.report().await?);
    let in_oslo = acme
        .find("Oslo".into())
        .consistency(Consistency::Stale { max_age_ms: 1000 });
    println!("in Oslo: {}", in_oslo.await?.len());
    node.stop().await;
    Ok(())
}
