//! `/namespaces`: lists, creates and removes namespaces. Actors of different namespaces are separate, even with the same name
//! and key.

use axum::response::Response;
use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::access::administer;
use crate::access_request::AccessRequest;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::model::{Namespace, NamespaceCreated, NamespaceList};
use crate::routes::paging::keep_page;
use crate::state::Gateway;
use crate::table::RouteRequest;

/// The body of PUT and POST.
#[derive(Deserialize)]
struct CreateBody {
    name: String,
    /// The region of all its actors. Without one, they may live in each region.
    region: Option<String>,
}

/// A namespace with the members that Rivet's engine has, too.
fn described(gateway: &Gateway, name: String) -> Namespace {
    Namespace {
        region: gateway.backend.home_of(&name),
        create_ts: gateway.backend.creation_of(&name),
        namespace_id: Some(name.clone()),
        display_name: Some(name.clone()),
        name,
    }
}

pub(crate) fn list(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let (mut names, is_wanted) = (
        gateway.backend.namespaces(),
        request.filter(&["name", "namespace_id", "namespace_ids"]),
    );
    names.retain(|name| is_wanted(name));
    let pagination = keep_page(request, &mut names, |name| name)?;
    let namespaces = names.into_iter().map(|name| described(gateway, name)).collect();
    let mut answer = json!(NamespaceList { namespaces });
    answer["pagination"] = pagination;
    Ok(json_of(&answer))
}

pub(crate) async fn create(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let CreateBody { name, region } = request.json()?;
    let created = match region {
        Some(region) => gateway.backend.create_namespace_in(name.clone(), region).await?,
        None => gateway.backend.create_namespace(name.clone()).await?,
    };
    request.audit(format!("namespace={name}"));
    let namespace = match request.head.method {
        Method::POST => described(gateway, name),
        _ => Namespace {
            region: gateway.backend.home_of(&name),
            name,
            ..Namespace::default()
        },
    };
    Ok(json_of(&json!(NamespaceCreated { namespace, created })))
}

pub(crate) async fn show(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let name = request.placeholder(0, "namespace")?;
    administer(gateway, AccessRequest::ShowNamespace(name)).await
}

pub(crate) async fn remove(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let name = request.placeholder(0, "namespace")?;
    administer(gateway, AccessRequest::RemoveNamespace(name)).await
}
