//! `/auth/tokens`: issues a scoped token, and shows one to its holder.

use axum::response::Response;
use serde_json::{Value, json};

use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::uncached_json_of;
use crate::scoped::{self, TokenRequest};
use crate::state::Gateway;
use crate::table::RouteRequest;

pub(crate) async fn issue(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let mut wanted = match request.json::<TokenRequest>() {
        Ok(wanted) => wanted,
        Err(error) => with_imported_ids(gateway, request).await?.ok_or(error)?,
    };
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

/// Reads a request whose grants have ids from before an import.
async fn with_imported_ids(
    gateway: &Gateway,
    request: &RouteRequest,
) -> Result<Option<TokenRequest>, HttpError> {
    let Ok(mut body) = request.json::<Value>() else {
        return Ok(None);
    };
    let Some(Value::Array(grants)) = body.get_mut("grants") else {
        return Ok(None);
    };
    let mut has_any = false;
    for grant in grants {
        if let Some(Value::String(id)) = grant.pointer_mut("/target/id")
            && let Some(new) = crate::resolve::imported(gateway, request.token(), id).await?
        {
            (*id, has_any) = (new.to_string(), true);
        }
    }
    Ok(serde_json::from_value(body).ok().filter(|_| has_any))
}

pub(crate) fn inspect(request: &RouteRequest) -> Response {
    uncached_json_of(&json!(request.scoped()))
}
