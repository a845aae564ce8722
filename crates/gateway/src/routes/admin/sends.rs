//! `/cluster/sends`: lists, retries and drops sends that wait or have failed, a page at a time.

use std::fmt::Display;
use std::str::FromStr;

use axum::extract::Request;
use axum::response::Response;
use clinch_types::sends::{SendStatus, SendsChange, SendsQuery};
use http::Method;

use crate::access_request::AccessRequest;
use crate::audit;
use crate::http::address::shown;
use crate::http::error::HttpError;
use crate::http::response::json_of;
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The paths of this module.
pub(crate) const PATHS: [&str; 3] = ["/cluster/sends", RETRY, DROP];
const RETRY: &str = "/cluster/sends/retry";
const DROP: &str = "/cluster/sends/drop";

pub(crate) async fn answer(gateway: &Gateway, request: Request) -> Result<Response, HttpError> {
    let (request, _) = request.into_parts();
    let change = match (request.uri.path(), &request.method) {
        (RETRY, &Method::POST) => Some(SendsChange::Retry),
        (DROP, &Method::POST) => Some(SendsChange::Drop),
        (RETRY | DROP, _) => return Err(HttpError::method("api", "POST")),
        (_, &Method::GET | &Method::HEAD) => None,
        _ => return Err(HttpError::method("api", "GET, HEAD")),
    };
    let given = Parameters::read_known(&request.uri, &["id", "from", "all", "status", "cursor"])?;
    let (id, source) = (parsed(&given, "id")?, parsed(&given, "from")?);
    let selections = [id.is_some(), source.is_some(), given.flag("all")?];
    match selections.into_iter().filter(|is_given| *is_given).count() {
        0 if change.is_none() => {}
        1 => {}
        _ => {
            return Err(HttpError::invalid_input(
                "nothing was changed: give one of the parameters id, from and all=true",
            ));
        }
    }
    // A send that may still arrive is dropped only if the request says so.
    let status = parsed(&given, "status")?.or(change.map(|_| SendStatus::Failed));
    let cursor = parsed(&given, "cursor")?;
    let query = SendsQuery {
        id,
        source,
        status,
        change,
        cursor,
    };
    let _permit = gateway.admit()?;
    let page = gateway.backend.administer(AccessRequest::Sends(query)).await?;
    let count = page["sends"].as_array().map_or(0, Vec::len);
    let details = format!("{} sends={count}", request.uri.query().unwrap_or_default());
    Ok(audit::with_details(json_of(&page), details))
}

fn parsed<T: FromStr<Err: Display>>(given: &Parameters, name: &str) -> Result<Option<T>, HttpError> {
    let parse = |text: &str| {
        text.parse()
            .map_err(|why| HttpError::invalid_input(format!("{name} is {}: {why}", shown(text))))
    };
    given.text(name).map(parse).transpose()
}
