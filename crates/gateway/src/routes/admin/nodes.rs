//! `/cluster/nodes/{node}/{change}`: drains and removes nodes, and gives up lost disks.

use axum::extract::Request;
use axum::response::Response;
use clinch_membership::NodeChange;
use clinch_types::NodeId;
use http::Method;
use serde_json::json;

use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;

/// The start of the paths of this module.
pub(crate) const PREFIX: &str = "/cluster/nodes/";

/// The changes, by their names in the path.
const CHANGES: [(&str, NodeChange); 5] = [
    ("drain", NodeChange::Drain),
    ("keep", NodeChange::Keep),
    ("remove", NodeChange::Remove),
    ("remove-dead", NodeChange::RemoveDead),
    ("replace-disk", NodeChange::ReplaceDisk),
];

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let path = request.uri().path();
    let parts = path.strip_prefix(PREFIX).and_then(|rest| rest.split_once('/'));
    let change = parts.and_then(|(_, name)| CHANGES.iter().find(|(known, _)| *known == name));
    let (Some((node, _)), Some((_, change))) = (parts, change) else {
        return Err(HttpError::no_api(&shown(path)));
    };
    if *request.method() != Method::POST {
        return Err(HttpError::method("api", "POST"));
    }
    let Ok(id) = node.parse::<u64>() else {
        return Err(HttpError::bad_request(format!(
            "{} is not the number of a node",
            shown(node)
        )));
    };
    let _permit = gateway.admit()?;
    gateway.backend.change_node(NodeId(id), *change).await?;
    Ok(json_of(&json!({ "node": id })))
}
