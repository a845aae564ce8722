//! What a program without the feature `sql` answers to a search with SQL, and in place of a file of views.

use std::path::Path;

use clinch_types::ActorError;
use clinch_types::find::Query;
use clinch_types::view::{Edit, Plan, Select};

use crate::Error;
use crate::stored::{Selected, StoredPages, Surroundings};
use crate::views::Selection;

fn missing() -> ActorError {
    let message = "this node cannot run SQL: build Clinch with the feature `sql`";
    ActorError::new("sql", "unavailable", message)
}

/// Refuses each query, and so each view.
pub fn check_sql(_: &Query) -> Result<(), ActorError> {
    Err(missing())
}

/// Refuses the SQL of a query.
pub fn select(_: &Query, _: StoredPages, _: Surroundings) -> Result<Selected, Error> {
    Err(missing().into())
}

/// A file of views, which cannot be opened.
pub struct ViewFile(());

#[doc(hidden)]
impl ViewFile {
    pub fn open(_: Option<&Path>, _: u64) -> Result<Self, ActorError> {
        Err(missing())
    }

    pub fn is_damaged(&self) -> bool {
        true
    }

    pub fn give_up(&self) {}

    pub fn retain(&self, _: impl Fn(&str, &str) -> bool) -> Result<(), ActorError> {
        Err(missing())
    }

    pub fn define(&self, _: &Plan, _: &str) -> Result<(Option<String>, u64), ActorError> {
        Err(missing())
    }

    pub fn apply(&self, _: &Plan, _: &[Edit], _: &str) -> Result<u64, ActorError> {
        Err(missing())
    }

    pub fn free_cache(&self) {}

    pub fn truncate(&self) -> bool {
        true
    }

    pub fn select(&self, _: &Select, _: &[String], _: impl FnMut() -> bool) -> Result<Selection, ActorError> {
        Err(missing())
    }
}
