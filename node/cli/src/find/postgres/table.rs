//! A table in PostgreSQL, and its row in `clinch_cursors` of the same schema.
//!
//! Invariant: rows change only in a transaction that has replaced the cursor from which their page was asked for. Names are quoted, and
//! values are parameters. After an error the connection is dropped, which ends the transaction.

use serde_json::json;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

use super::batch::Batch;
use super::{Stop, failed};
use crate::exit::{Failure, Outcome};

/// A frozen sink must not keep the cursor locked. The planner takes each range for a ninth of the table, and would read all of it.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL idle_in_transaction_session_timeout = '10s'; \
                     SET LOCAL enable_seqscan = off; SET LOCAL jit = off; SET LOCAL client_min_messages = warning";
/// Where a query would find the table, or else where `CREATE TABLE` would put it.
const LOCATE: &str = "SELECT current_setting('server_encoding'), coalesce(nullif($1, ''), (SELECT nspname::text FROM pg_class c \
                      JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($2)), current_schema()::text, 'public')";
const EXISTS: &str = "SELECT 1 WHERE to_regclass($1) IS NOT NULL";

/// The schema, which may be empty, and the table. PostgreSQL would cut longer names.
pub(super) fn name_in(text: &str) -> Outcome<(&str, &str)> {
    let (schema, table) = text.split_once('.').unwrap_or(("", text));
    if schema.len().max(table.len()) > 63 || ["", "clinch_cursors"].contains(&table) {
        let text = "--into needs TABLE or SCHEMA.TABLE, each of up to 63 bytes, and not clinch_cursors";
        return Err(Failure::usage(text));
    }
    Ok((schema, table))
}

pub(super) struct Table {
    client: Client,
    /// The key of its cursor.
    name: String,
    /// That of this sink, as JSON.
    query: String,
    /// These two are SQL, with their schema.
    table: String,
    cursors: String,
}

/// Leaves no prepared statement in the session, which a pooler may give to others.
async fn run(client: &Client, sql: &str, texts: &[&str]) -> Result<Vec<Row>, Error> {
    let typed = Vec::from_iter(texts.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)));
    client.query_typed(sql, &typed).await
}

impl Table {
    pub(super) async fn locate(client: Client, name: (&str, &str), query: String) -> Result<Self, Stop> {
        let quoted = |name: &str| format!("\"{}\"", name.replace('"', "\"\""));
        let (schema, name) = name;
        let rows = run(&client, LOCATE, &[schema, &quoted(name)]).await?;
        let (encoding, schema): (&str, &str) = (rows[0].try_get(0)?, rows[0].try_get(1)?);
        if !["UTF8", "SQL_ASCII"].contains(&encoding) {
            let text = "its database cannot store all characters: use one from `createdb --encoding UTF8`";
            return Err(failed(text));
        }
        Ok(Self {
            client,
            name: name.to_owned(),
            query,
            table: format!("{}.{}", quoted(schema), quoted(name)),
            cursors: format!("{}.clinch_cursors", quoted(schema)),
        })
    }

    /// The cursor, and whether it is of this query, if there is a table. That of a dropped table does not count for a new one.
    pub(super) async fn cursor(&self) -> Result<Option<(String, bool)>, Stop> {
        let (client, table, cursors) = (&self.client, self.table.as_str(), &self.cursors);
        if run(client, EXISTS, &[table]).await?.is_empty() {
            return Ok(None);
        }
        let sql = format!(
            "SELECT cursor, query = $3 FROM {cursors} WHERE name = $2 AND relation = to_regclass($1)"
        );
        let rows = match run(client, &sql, &[table, &self.name, &self.query]).await {
            Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Vec::new(),
            rows => rows?,
        };
        let Some(row) = rows.first() else {
            let text =
                format!("it exists, and has no cursor: give --into another name, or run DROP TABLE {table}");
            return Err(failed(text));
        };
        Ok(Some((row.try_get(0)?, row.try_get(1)?)))
    }

    /// Writes a page if it finds the `expected` cursor: `None` stands for no table, and the empty one for any cursor.
    /// `current` is when a page with `current` was asked for.
    pub(super) async fn write(
        &self,
        expected: Option<&str>,
        batch: &Batch,
        cursor: &str,
        current: Option<Instant>,
    ) -> Result<bool, Error> {
        let (client, table, cursors) = (&self.client, self.table.as_str(), &self.cursors);
        client.batch_execute(BEGIN).await?;
        // `now()` is the start of the transaction, so `current_at` is never too late.
        let sql = format!(
            "UPDATE {cursors} SET cursor = $4, query = $5, current_at = \
             greatest(CASE WHEN $3 <> '' AND query = $5 THEN current_at END, now() - nullif($6, '')::interval) \
             WHERE name = $2 AND relation = to_regclass($1) AND $3 IN ('', cursor) RETURNING 1"
        );
        let age = current.map(|asked| format!("{:.6} seconds", asked.elapsed().as_secs_f64()));
        let (before, age) = (expected.unwrap_or_default(), age.unwrap_or_default());
        let texts: [&str; 6] = [table, &self.name, before, cursor, &self.query, &age];
        let has_table = expected.is_some() || self.create().await?;
        if !has_table || run(client, &sql, &texts).await?.is_empty() {
            return client.batch_execute("ROLLBACK").await.map(|()| false);
        }
        self.apply(batch).await?;
        client.batch_execute("COMMIT").await.map(|()| true)
    }

    /// Creates the table and its cursor, unless another sink has done so.
    async fn create(&self) -> Result<bool, Error> {
        let (client, table, cursors) = (&self.client, self.table.as_str(), &self.cursors);
        // Without the lock, even `IF NOT EXISTS` fails beside another sink. Its number is "clinch" in ASCII.
        let sql = format!(
            "SELECT pg_advisory_xact_lock(109317276459880); CREATE TABLE IF NOT EXISTS {cursors} \
             (name text PRIMARY KEY, relation regclass NOT NULL, cursor text NOT NULL, query text NOT NULL, current_at timestamptz)"
        );
        client.batch_execute(&sql).await?;
        if !run(client, EXISTS, &[table]).await?.is_empty() {
            return Ok(false);
        }
        let sql = format!(
            "CREATE TABLE {table} \
             (place text COLLATE \"C\" PRIMARY KEY, id text NOT NULL, key text NOT NULL, version bigint NOT NULL, data jsonb, error text)"
        );
        client.batch_execute(&sql).await?;
        let sql = format!(
            "INSERT INTO {cursors} VALUES ($2, to_regclass($1), '', '') ON CONFLICT (name) DO UPDATE SET relation = excluded.relation"
        );
        run(client, &sql, &[table, &self.name]).await.map(|_| true)
    }

    /// A row that stays as it is is neither deleted nor written, so a walk leaves no dead rows.
    async fn apply(&self, batch: &Batch) -> Result<(), Error> {
        let (client, table) = (&self.client, &self.table);
        if !batch.cleared.is_empty() {
            let sql = format!(
                "DELETE FROM {table} AS t USING jsonb_array_elements($1::jsonb) AS c (ends) WHERE t.place BETWEEN c.ends ->> 0 \
                 AND c.ends ->> 1 AND t.place NOT IN (SELECT jsonb_array_elements_text($2::jsonb))"
            );
            let kept = json!(Vec::from_iter(batch.rows.keys())).to_string();
            run(client, &sql, &[&json!(batch.cleared).to_string(), &kept]).await?;
        }
        if !batch.rows.is_empty() {
            let sql = format!(
                "INSERT INTO {table} AS t (place, id, key, version, data, error) SELECT * FROM jsonb_to_recordset($1::jsonb) \
                 AS r (place text, id text, key text, version bigint, data jsonb, error text) ON CONFLICT (place) \
                 DO UPDATE SET key = excluded.key, version = excluded.version, data = excluded.data, error = excluded.error \
                 WHERE (t.key, t.version, t.data, t.error) IS DISTINCT FROM (excluded.key, excluded.version, excluded.data, excluded.error)"
            );
            let rows = json!(Vec::from_iter(batch.rows.values())).to_string();
            run(client, &sql, &[&rows]).await?;
        }
        Ok(())
    }
}
