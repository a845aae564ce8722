//! `/cluster/tokens`, `/cluster/revoked-clients/{name}` and `/cluster/reload`: who may use the cluster.

use axum::response::Response;
use serde::Deserialize;

use crate::access_request::{AccessRequest, NewToken};
use crate::http::error::HttpError;
use crate::http::response::{json_of, uncached_json_of};
use crate::state::Gateway;
use crate::table::RouteRequest;

/// The body of `POST /cluster/tokens`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct CreateBody {
    kind: String,
    namespace: Option<String>,
    #[serde(default)]
    all_namespaces: bool,
    expires: Option<String>,
    note: Option<String>,
}

pub(super) async fn administer(gateway: &Gateway, request: AccessRequest) -> Result<Response, HttpError> {
    Ok(json_of(&gateway.backend.administer(request).await?))
}

pub(crate) async fn list_tokens(gateway: &Gateway, _: &RouteRequest) -> Result<Response, HttpError> {
    administer(gateway, AccessRequest::ListTokens).await
}

pub(crate) async fn revoke_token(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let given = &request.placeholders[0];
    let asked = match NewToken::id_in(given) {
        Some(id) => AccessRequest::RevokeToken(id.to_ascii_lowercase()),
        None if given == "inspectors" => AccessRequest::RevokeInspectors,
        // The text is not shown: it may be a token of a file.
        None => {
            let text = "the id of a token has 16 hexadecimal digits: `GET /cluster/tokens` lists the ids";
            return Err(HttpError::invalid_input(text));
        }
    };
    administer(gateway, asked).await
}

pub(crate) async fn revoke_client(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let name = request.placeholder(0, "client name")?;
    administer(gateway, AccessRequest::RevokeClient(name)).await
}

pub(crate) async fn admit_client(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let name = request.placeholder(0, "client name")?;
    administer(gateway, AccessRequest::AdmitClient(name)).await
}

pub(crate) async fn reload(gateway: &Gateway, _: &RouteRequest) -> Result<Response, HttpError> {
    administer(gateway, AccessRequest::Reload).await
}

pub(crate) async fn create_token(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let body: CreateBody = request.json()?;
    let lifetime = body.expires.as_deref().map(NewToken::lifetime_in).transpose();
    let kind = NewToken::kind_named(&body.kind).map_err(HttpError::invalid_input)?;
    let namespace = match (body.namespace, body.all_namespaces) {
        (Some(_), true) => {
            return Err(HttpError::invalid_input(
                "the body has `namespace` and `allNamespaces`: leave one out",
            ));
        }
        (None, false) => NewToken::default_namespace(kind),
        (namespace, _) => namespace,
    };
    let token = NewToken {
        kind,
        lifetime: lifetime.map_err(HttpError::invalid_input)?,
        namespace,
        note: body.note.unwrap_or_default(),
    };
    let made = gateway
        .backend
        .administer(AccessRequest::CreateToken(token))
        .await?;
    let shown = ["id", "kind", "namespace", "note"].iter().filter_map(|name| {
        let value = made[name].as_str().filter(|value| !value.is_empty())?;
        Some(format!("{name}={value}"))
    });
    request.audit(shown.collect::<Vec<_>>().join(" "));
    Ok(uncached_json_of(&made))
}
