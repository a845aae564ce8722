//! The answers of the routes below `/views`.

use clinch_types::view::{Selection, ViewStatus};
use serde::{Deserialize, Serialize};

/// The answer of `GET /views`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ViewList {
    pub views: Vec<ViewStatus>,
}

/// The answer of `POST /views/query`.
pub type ViewRows = Selection<serde_json::Value>;
