//! An actor with an SQL database: the invoices of one tenant.

use clinch_actor::{Ctx, Event, Result};
use serde::{Deserialize, Serialize};

/// Stored databases have run these: add to the end, and change none.
const SCHEMA: &[&str] = &[
    "CREATE TABLE invoices (id INTEGER PRIMARY KEY, city TEXT, status TEXT)",
    "CREATE INDEX by_city ON invoices (city, status)",
];

/// A tenant. Its state counts the invoices that `add` has made.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tenant {
    added: u64,
}

/// A row of `invoices`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Invoice {
    id: i64,
    city: Option<String>,
    status: Option<String>,
}

/// The city of a new invoice.
#[derive(Event)]
#[event(name = "added", crate = "clinch_actor")]
pub(crate) struct Added(String);

#[clinch_actor::actor(name = "tenant", sql = SCHEMA, events(Added), crate = "clinch_actor")]
impl Tenant {
    /// Adds an open invoice, and returns its id.
    #[action]
    fn add(&mut self, c: &Ctx<Self>, city: String) -> Result<i64> {
        c.sql()
            .execute("INSERT INTO invoices (city, status) VALUES (?, 'open')", (&city,))?;
        self.added += 1;
        c.broadcast(Added(city));
        c.sql().last_insert_id()
    }

    /// Marks an open invoice as paid. Returns whether there was one.
    #[action]
    fn pay(&mut self, c: &Ctx<Self>, id: i64) -> Result<bool> {
        let sql = "UPDATE invoices SET status = 'paid' WHERE id = ? AND status = 'open'";
        Ok(c.sql().execute(sql, (id,))? > 0)
    }

    #[action]
    fn find(&self, c: &Ctx<Self>, city: String) -> Result<Vec<Invoice>> {
        c.sql()
            .query("SELECT * FROM invoices WHERE city = ? ORDER BY id", (city,))
    }

    /// The number of rows in `invoices`.
    #[action]
    fn count(&self, c: &Ctx<Self>) -> Result<u64> {
        c.sql().query_one("SELECT count(*) FROM invoices", ())
    }
}
