//! `/namespaces/{namespace}/copy`: the copy of a namespace in another region. Paths below `/lost` are in `lost`.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::backend::CopyChange;
use crate::codec::cbor::from_json;
use crate::http::address::{decoded, shown};
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::lost;
use crate::state::Gateway;

/// The start of the paths of this module.
pub(crate) const PREFIX: &str = "/namespaces/";

/// The body of PUT.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct To {
    region: String,
}

/// The body of POST.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct TakeOver {
    lost: String,
}

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let path = request.uri().path().to_owned();
    if let Some(parts) = lost::parts(&path) {
        return lost::answer(gateway, request, parts).await;
    }
    let name = path
        .strip_prefix(PREFIX)
        .and_then(|rest| rest.strip_suffix("/copy"));
    let name = name.filter(|name| !name.contains('/'));
    let name = name.ok_or_else(|| HttpError::no_api(&shown(&path)))?;
    let name = decoded(name, "namespace")?.into_owned();
    let invalid = |e: &dyn std::fmt::Display| HttpError::bad_request(format!("Request is invalid: {e}"));
    let method = request.method().clone();
    let change = match method {
        Method::GET | Method::HEAD => return Ok(json_of(&gateway.backend.copy_of(name).await?)),
        Method::DELETE => CopyChange::None,
        Method::PUT | Method::POST => {
            let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
            if method == Method::PUT {
                let To { region } = from_json::read(&body.bytes).map_err(|e| invalid(&e))?;
                CopyChange::To(region)
            } else {
                let TakeOver { lost } = from_json::read(&body.bytes).map_err(|e| invalid(&e))?;
                CopyChange::TakeOver(lost)
            }
        }
        _ => return Err(HttpError::method("api", "GET, HEAD, PUT, POST, DELETE")),
    };
    let _permit = gateway.admit()?;
    gateway.backend.change_copy(name.clone(), change).await?;
    Ok(json_of(&json!({ "namespace": name })))
}
