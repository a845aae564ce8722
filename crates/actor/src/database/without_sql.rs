//! What a program without the feature `sql` answers to a search with SQL.

use clinch_types::ActorError;
use clinch_types::find::Query;

use crate::Error;
use crate::stored::{Selected, StoredPages, Surroundings};

fn missing() -> ActorError {
    let message = "this node cannot run SQL: build Clinch with the feature `sql`";
    ActorError::new("sql", "unavailable", message)
}

/// Refuses the SQL of a query.
///
/// # Errors
/// Always.
pub fn check_sql(_: &Query) -> Result<(), ActorError> {
    Err(missing())
}

/// Refuses the SQL of a query.
///
/// # Errors
/// Always.
pub fn select(_: &Query, _: StoredPages, _: Surroundings) -> Result<Selected, Error> {
    Err(missing().into())
}
