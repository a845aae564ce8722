//! Views: tables that a feed fills. Their definitions, and the messages about them.
//!
//! Invariant: all of it is pure. A name in a [`Plan`] has only letters, digits and `_`, so it is safe between double quotes in SQL.
//! Not here: their files (`clinch-sql`), keeping them (`clinch-server`), the typed interface (`clinch-actor`).

mod plan;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

pub use self::plan::{Definition, Plan};
use crate::feed::Change;
use crate::find::{Argument, invalid, sql};
use crate::{ActorError, NodeId};

/// The code of the error of a query while a view lacks rows.
pub const BUILDING: &str = "building";
/// The name of the table for full-text search is that of its view, and this.
pub const SEARCH: &str = "_search";

/// A `SELECT` over the views of a namespace.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Select {
    /// The statement.
    pub sql: String,
    /// The values of its parameters.
    #[serde(default)]
    pub args: Vec<Argument>,
    /// It may miss the writes of so many milliseconds.
    #[serde(default)]
    pub max_age_ms: Option<u64>,
}

impl Select {
    /// One that reads no row of a view, and is answered as soon as the view is built.
    pub fn of_nothing(view: &str) -> Self {
        Self {
            sql: format!("SELECT 1 FROM \"{view}\" LIMIT 0"),
            args: Vec::new(),
            max_age_ms: Some(u32::MAX.into()),
        }
    }

    /// Checks it, and returns those of the views that it may read. A column or a text with the name of a view counts, too.
    pub fn reads<'a>(&self, views: impl Iterator<Item = &'a String>) -> Result<Vec<String>, ActorError> {
        sql::check(&self.sql, &self.args, false).map_err(|why| invalid(format!("the SQL {why}")))?;
        let text = self.sql.to_ascii_lowercase();
        let names = sql::words(&text).into_iter().map(plan::unquoted);
        let names = Vec::from_iter(names.map(|name| name.split_once(SEARCH).map_or(name, |(view, _)| view)));
        Ok(views
            .filter(|view| names.contains(&view.as_str()))
            .cloned()
            .collect())
    }
}

/// How far a view is on one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct ViewStatus {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The node.
    pub node: NodeId,
    /// Whether it has not been current yet since this node began to keep it.
    pub building: bool,
    /// The states that the node has read since then.
    pub read: u64,
    /// The time since it was last current, or since the node began.
    pub lag_ms: u64,
    /// The actors that it lacks, because they cannot be read.
    pub unreadable: u64,
    /// The size of the file with all views of the namespace.
    pub bytes: u64,
    /// Why it does not go on.
    pub problem: Option<String>,
    /// What it has. The status of the cluster leaves it out.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub definition: Option<Definition>,
}

/// The answer to a [`Select`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Selection<Row> {
    /// The names of the columns.
    pub columns: Vec<String>,
    /// Each is a list of values. Over HTTP it is a map by the names of the columns.
    pub rows: Vec<Row>,
    /// The actors that its views lack, because they cannot be read.
    pub unreadable: u64,
}

/// A change of the table of a view. An actor is its id, its key, and its rows or why it is unreadable.
pub type Edit = Change<(String, String, Result<Vec<Vec<Argument>>, String>)>;
