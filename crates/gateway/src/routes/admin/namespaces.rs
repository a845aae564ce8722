//! `/namespaces`: lists, creates and removes namespaces. Actors of different namespaces are separate, even with the same name
//! and key.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use crate::access_request::AccessRequest;
use crate::audit;
use crate::codec::cbor::from_json;
use crate::http::address::decoded;
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The path of this route.
pub(crate) const PATH: &str = "/namespaces";

/// The body of PUT and POST.
#[derive(Deserialize)]
struct CreateBody {
    name: String,
    /// The region of all its actors. Without one, they may live in each region.
    region: Option<String>,
}

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    match *request.method() {
        Method::GET | Method::HEAD => {
            let all = gateway.backend.namespaces();
            let named = |name: &String| match gateway.backend.home_of(name) {
                Some(region) => json!({ "name": name, "region": region }),
                None => json!({ "name": name }),
            };
            let named: Vec<_> = all.iter().map(named).collect();
            Ok(json_of(&json!({ "namespaces": named })))
        }
        Method::PUT | Method::POST => {
            let is_post = request.method() == Method::POST;
            let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
            let CreateBody { name, region } = from_json::read(&body.bytes)
                .map_err(|e| HttpError::bad_request(format!("Request is invalid: {e}")))?;
            let _permit = gateway.admit()?;
            let (backend, new) = (&gateway.backend, name.clone());
            let created = match region {
                Some(region) => backend.create_namespace_in(new, region).await?,
                None => backend.create_namespace(new).await?,
            };
            let mut namespace = json!({ "name": name });
            if is_post {
                // As in the answer of Rivet's engine.
                (namespace["namespace_id"], namespace["display_name"]) = (json!(name), json!(name));
            }
            if let Some(region) = backend.home_of(&name) {
                namespace["region"] = region.into();
            }
            let response = json_of(&json!({ "namespace": namespace, "created": created }));
            Ok(audit::with_details(response, format!("namespace={name}")))
        }
        _ => Err(HttpError::method("api", "GET, HEAD, PUT, POST")),
    }
}

/// The name in a path `/namespaces/{namespace}`.
pub(crate) fn name_in(path: &str) -> Option<&str> {
    let name = path.strip_prefix(PATH)?.strip_prefix('/')?;
    (!name.is_empty() && !name.contains('/')).then_some(name)
}

/// Shows or removes one namespace.
pub(crate) async fn answer_one(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let name = decoded(name_in(request.uri().path()).unwrap_or_default(), "namespace")?.into_owned();
    let asked = match *request.method() {
        Method::GET | Method::HEAD => AccessRequest::ShowNamespace(name),
        Method::DELETE => {
            Parameters::read_known(request.uri(), &[])?;
            AccessRequest::RemoveNamespace(name)
        }
        _ => return Err(HttpError::method("api", "GET, HEAD, DELETE")),
    };
    let _permit = gateway.admit()?;
    Ok(json_of(&gateway.backend.administer(asked).await?))
}
