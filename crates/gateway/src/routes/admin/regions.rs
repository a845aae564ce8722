//! `/cluster/regions`: gives a region shards of its own, or gives a lost one up. `GET /cluster` lists the regions.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use serde_json::json;

use crate::backend::NewRegion;
use crate::codec::cbor::from_json;
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The path of this route.
pub(crate) const PATH: &str = "/cluster/regions";

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    if *request.method() != Method::POST {
        return remove(gateway, request).await;
    }
    let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
    let region: NewRegion = from_json::read(&body.bytes)
        .map_err(|e| HttpError::bad_request(format!("Request is invalid: {e}")))?;
    let _permit = gateway.admit()?;
    let name = region.name.clone();
    let id = gateway.backend.add_region(region).await?;
    let response = json_of(&json!({ "region": { "id": id, "name": name } }));
    Ok(crate::audit::with_details(response, format!("name={name}")))
}

async fn remove(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    if *request.method() != Method::DELETE {
        return Err(HttpError::method("api", "POST, DELETE"));
    }
    let query = Parameters::read_known(request.uri(), &["name", "dry-run"])?;
    let name = query.text("name").map(str::to_owned);
    let name = name.ok_or_else(|| HttpError::invalid_input("the parameter name is missing"))?;
    let _permit = gateway.admit()?;
    Ok(json_of(
        &gateway
            .backend
            .remove_region(name, query.flag("dry-run")?)
            .await?,
    ))
}
