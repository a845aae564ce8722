//! The answers of the routes below `/views`.

use clinch_types::view::ViewStatus;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The answer of `GET /views`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ViewList {
    pub views: Vec<ViewStatus>,
}

/// The answer of `POST /views/query`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ViewRows {
    pub columns: Vec<String>,
    /// Each is a map by the names of the columns.
    pub rows: Vec<Value>,
    /// The actors that the views of the query lack.
    pub unreadable: u64,
}
