//! `/auth/tokens`: issues a scoped token, and shows one to its holder.

use axum::response::Response;
use serde_json::json;

use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::uncached_json_of;
use crate::scoped::{self, TokenRequest};
use crate::state::Gateway;
use crate::table::RouteRequest;

pub(crate) async fn issue(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let mut wanted: TokenRequest = request.json()?;
    if let Some(in_query) = request.parameter::<String>("namespace")? {
        let in_body = wanted.namespace.get_or_insert_with(|| in_query.clone());
        if *in_body != in_query {
            let (in_body, in_query) = (shown(in_body), shown(&in_query));
            return Err(HttpError::invalid_input(format!(
                "the body has the namespace {in_body}, and the query {in_query}: leave one out"
            )));
        }
    }
    let issued = scoped::tokens(gateway)?.issue(request.token(), wanted).await?;
    Ok(uncached_json_of(&json!(issued)))
}

pub(crate) fn inspect(request: &RouteRequest) -> Response {
    uncached_json_of(&json!(request.scoped()))
}
