//! `/cluster/tokens`, `/cluster/revoked-clients/{name}` and `/cluster/reload`: who may use the cluster.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use http::header::{CACHE_CONTROL, HeaderValue};
use serde::Deserialize;

use crate::access_request::{AccessRequest, NewToken};
use crate::audit;
use crate::codec::cbor::from_json;
use crate::http::address::decoded;
use crate::http::body::MANAGER_MAX;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

const TOKENS: &str = "/cluster/tokens";
const TOKEN: &str = "/cluster/tokens/";
const CLIENT: &str = "/cluster/revoked-clients/";
const RELOAD: &str = "/cluster/reload";

/// The body of `POST /cluster/tokens`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct CreateBody {
    kind: String,
    namespace: Option<String>,
    expires: Option<String>,
    note: Option<String>,
}

/// Whether this module answers a path.
pub(crate) fn has(path: &str) -> bool {
    matches!(path, TOKENS | RELOAD) || path.starts_with(TOKEN) || path.starts_with(CLIENT)
}

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let (method, path) = (request.method().clone(), request.uri().path().to_owned());
    if !method.is_safe() {
        Parameters::read_known(request.uri(), &[])?;
    }
    let asked = if let Some(given) = path.strip_prefix(TOKEN) {
        match (method, NewToken::id_in(given)) {
            (Method::DELETE, Some(id)) => AccessRequest::RevokeToken(id.to_ascii_lowercase()),
            (Method::DELETE, None) if given == "inspectors" => AccessRequest::RevokeInspectors,
            // The text is not shown: it may be a token of a file.
            (Method::DELETE, None) => {
                let text = "the id of a token has 16 hexadecimal digits: `GET /cluster/tokens` lists the ids";
                return Err(HttpError::invalid_input(text));
            }
            _ => return Err(HttpError::method("api", "DELETE")),
        }
    } else if let Some(name) = path.strip_prefix(CLIENT) {
        let name = decoded(name, "client name")?.into_owned();
        match method {
            Method::PUT => AccessRequest::RevokeClient(name),
            Method::DELETE => AccessRequest::AdmitClient(name),
            _ => return Err(HttpError::method("api", "PUT, DELETE")),
        }
    } else {
        match (path.as_str(), method) {
            (RELOAD, Method::POST) => AccessRequest::Reload,
            (RELOAD, _) => return Err(HttpError::method("api", "POST")),
            (_, Method::GET | Method::HEAD) => AccessRequest::ListTokens,
            (_, Method::POST) => return create(gateway, request).await,
            _ => return Err(HttpError::method("api", "GET, HEAD, POST")),
        }
    };
    // Without a permit: a token must be revoked also while its holder floods the gateway.
    Ok(json_of(&gateway.backend.administer(asked).await?))
}

async fn create(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let body = gateway.bodies.read(request.into_body(), MANAGER_MAX).await?;
    let body: CreateBody = from_json::read(&body.bytes)
        .map_err(|e| HttpError::bad_request(format!("Request is invalid: {e}")))?;
    let lifetime = body.expires.as_deref().map(NewToken::lifetime_in).transpose();
    let token = NewToken {
        kind: NewToken::kind_named(&body.kind).map_err(HttpError::invalid_input)?,
        lifetime: lifetime.map_err(HttpError::invalid_input)?,
        namespace: body.namespace,
        note: body.note.unwrap_or_default(),
    };
    let _permit = gateway.admit()?;
    let made = gateway
        .backend
        .administer(AccessRequest::CreateToken(token))
        .await?;
    let shown = ["id", "kind", "namespace", "note"].iter().filter_map(|name| {
        let value = made[name].as_str().filter(|value| !value.is_empty())?;
        Some(format!("{name}={value}"))
    });
    let mut response = audit::with_details(json_of(&made), shown.collect::<Vec<_>>().join(" "));
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}
