//! The route that `clinch import` sends its steps to.
//!
//! Not here: the steps (`clinch-runner`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clinch_gateway::RouteRequest;
use clinch_runner::import::Importer;
use clinch_types::{ActorError, CallError, codec};

use super::access::removal::check_exists;
use super::{NodeBackend, invalid};

/// The body and the answer are JSON strings with base64.
pub(super) async fn step(node: &NodeBackend, request: &RouteRequest) -> Result<String, ActorError> {
    let (namespace, state) = (request.placeholder(0, "the namespace")?, node.recent_state()?);
    check_exists(&state, &namespace)?;
    let bytes = STANDARD.decode(request.json::<String>()?).ok();
    let step = bytes.and_then(|bytes| codec::decode(&bytes).ok());
    let step = step.ok_or_else(|| {
        invalid(
            "the body is no step of an import: use `clinch import` of the release that the node runs".into(),
        )
    })?;
    let importer = Importer {
        runners: &node.runners,
        namespace: &namespace,
    };
    let answer = Box::pin(importer.run(step)).await;
    Ok(STANDARD.encode(answer.map_err(CallError::into_actor_error)?))
}
