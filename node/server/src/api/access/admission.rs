//! The route with which `clinch runner` and `clinch setup` check their tokens. It changes nothing.

use clinch_gateway::RouteRequest;
use clinch_types::ActorError;

use crate::api::model::Admission;
use crate::api::{NodeBackend, invalid};
use crate::config::tokens::Sha256;

pub(crate) async fn show(node: &NodeBackend, request: &RouteRequest) -> Result<Admission, ActorError> {
    let hash: Option<Sha256> = serde_json::from_value(request.parameter::<String>("file-token")?.into())
        .map_err(|error| invalid(format!("file-token: {error}")))?;
    Ok(Admission {
        has_file_token: hash.is_some_and(|hash| node.tokens.file_has(&hash.0)),
    })
}
