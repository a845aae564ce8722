//! `/namespaces/{namespace}/copy`: the copy of a namespace in another region. Paths below `/lost` are in `lost`.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::lost;
use crate::audit;
use crate::backend::{CopyChange, Promotion};
use crate::codec::cbor::from_json;
use crate::http::address::{decoded, shown};
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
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
struct PromotionBody {
    lost: String,
    #[serde(default)]
    incomplete: bool,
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
    let query = Parameters::read(request.uri())?;
    let (backend, namespace) = (&gateway.backend, name.clone());
    let _permit = gateway.admit()?;
    match *request.method() {
        Method::GET | Method::HEAD => {
            let Some(lost) = query.text("lost") else {
                return Ok(json_of(&backend.copy_of(name).await?));
            };
            let promotion = Promotion {
                accepts_incomplete: query.flag("incomplete")?,
                is_dry_run: true,
                ..Promotion::new(name, lost.to_owned())
            };
            return Ok(json_of(&backend.promote(promotion).await?));
        }
        Method::POST => {
            let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
            let PromotionBody { lost, incomplete } = from_json::read(&body.bytes).map_err(|e| invalid(&e))?;
            let promotion = Promotion {
                accepts_incomplete: incomplete,
                ..Promotion::new(name, lost)
            };
            return Ok(json_of(&backend.promote(promotion).await?));
        }
        Method::PUT => {
            let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
            let To { region } = from_json::read(&body.bytes).map_err(|e| invalid(&e))?;
            let details = format!("region={region}");
            backend.change_copy(name, CopyChange::To(region)).await?;
            return Ok(audit::with_details(
                json_of(&json!({ "namespace": namespace })),
                details,
            ));
        }
        Method::DELETE if query.flag("force")? => backend.force_no_copy(name).await?,
        Method::DELETE => backend.change_copy(name, CopyChange::None).await?,
        _ => return Err(HttpError::method("api", "GET, HEAD, PUT, POST, DELETE")),
    }
    Ok(json_of(&json!({ "namespace": namespace })))
}
