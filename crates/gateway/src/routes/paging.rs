//! `limit` and `cursor` for the lists that a node has in memory. Without them, a list is whole.

use serde_json::{Value, json};

use crate::http::error::HttpError;
use crate::table::RouteRequest;

/// Keeps the items of the page that a request asks for, and returns the `pagination` of the answer. A cursor is the name of an item.
pub(crate) fn keep_page<T>(
    request: &RouteRequest,
    items: &mut Vec<T>,
    name_of: impl Fn(&T) -> &str,
) -> Result<Value, HttpError> {
    // Anything but a positive number means the whole list.
    let limit = request
        .parameter::<usize>("limit")
        .ok()
        .flatten()
        .filter(|limit| *limit > 0);
    let after = request.parameter::<String>("cursor")?;
    if limit.is_some() || after.is_some() {
        items.sort_by(|one, other| name_of(one).cmp(name_of(other)));
        items.retain(|item| Some(name_of(item)) > after.as_deref());
    }
    let Some(limit) = limit.filter(|limit| items.len() > *limit) else {
        return Ok(json!({ "cursor": null }));
    };
    items.truncate(limit);
    Ok(json!({ "cursor": items.last().map(name_of) }))
}
