//! `/actors/stored`: the stored states and schedules of all actors, in pages. It wakes no actor.

use axum::extract::Request;
use axum::response::Response;
use http::Method;

use crate::access;
use crate::backend::Scope;
use crate::call::{self, bearer};
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The path of this route.
pub(crate) const PATH: &str = "/actors/stored";

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let (request, _) = request.into_parts();
    if !matches!(request.method, Method::GET | Method::HEAD) {
        return Err(HttpError::method("api", "GET, HEAD"));
    }
    access::all_states(gateway, &request.headers)?;
    let query = Parameters::read(&request.uri)?;
    let only = query.text("namespace").map(str::to_owned);
    for namespace in only
        .clone()
        .map_or_else(|| gateway.backend.namespaces(), |only| vec![only])
    {
        let token = bearer(&request.headers);
        gateway
            .backend
            .authorize(token, Scope::Secret, Some(&namespace))?;
        call::known_namespace(gateway, &namespace)?;
    }
    let (without_code, cursor) = (
        query.flag("without_code")?,
        query.text("cursor").map(str::to_owned),
    );
    let _permit = gateway.admit()?;
    Ok(json_of(
        &gateway.backend.stored(only, without_code, cursor).await?,
    ))
}
