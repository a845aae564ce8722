//! `/cluster/overview`: the counters of all nodes and the problems of the cluster, for the first page of the inspector.

use axum::extract::Request;
use axum::response::Response;
use http::Method;

use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::state::Gateway;

/// The path of this route.
pub(crate) const PATH: &str = "/cluster/overview";

/// Takes no permit: the overview is needed most under overload, and all requests share one round of questions.
pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        return Err(HttpError::method("api", "GET, HEAD"));
    }
    Ok(json_of(&gateway.backend.overview().await?))
}
