//! `/namespaces/{namespace}/lost/{region}`: what only a lost region has of a namespace that a copy has taken over.

use axum::response::Response;
use serde_json::json;

use crate::backend::{DiffActor, DiffPage, DiffQuery};
use crate::codec::cbor;
use crate::http::error::HttpError;
use crate::http::response::{JSON, json_of, respond};
use crate::state::Gateway;
use crate::table::RouteRequest;

fn query_in(request: &RouteRequest) -> Result<DiffQuery, HttpError> {
    Ok(DiffQuery {
        namespace: request.placeholder(0, "namespace")?,
        from: request.placeholder(1, "region")?,
        cursor: request.parameter("cursor")?,
        with_contents: request.flag("states")?,
    })
}

pub(crate) async fn diff(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let query = query_in(request)?;
    Ok(respond(JSON, page(&gateway.backend.diff(query).await?)))
}

pub(crate) async fn discard(gateway: &Gateway, request: &RouteRequest) -> Result<Response, HttpError> {
    let query = query_in(request)?;
    let discarded = gateway.backend.discard(query.namespace, query.from, query.cursor);
    Ok(json_of(&discarded.await?))
}

/// The JSON of a page. Contents are converted on their own, because they may have numbers that no JSON value can hold.
fn page(page: &DiffPage) -> Vec<u8> {
    let mut out = b"{\"actors\":[".to_vec();
    for (number, actor) in page.actors.iter().enumerate() {
        if number > 0 {
            out.push(b',');
        }
        write_actor(actor, &mut out);
    }
    out.extend_from_slice(format!("],\"cursor\":{}}}", json!(page.cursor)).as_bytes());
    out
}

fn write_actor(actor: &DiffActor, out: &mut Vec<u8>) {
    let change = match (actor.version, actor.copied) {
        (None, _) => "destroyed",
        (Some(_), None) => "created",
        (Some(_), Some(_)) => "changed",
    };
    let shown = json!({
        "id": actor.id,
        "name": actor.name,
        "key": actor.key.escaped(),
        "change": change,
        "version": actor.version,
        "copied_version": actor.copied,
    });
    out.extend_from_slice(shown.to_string().as_bytes());
    let Some(contents) = &actor.contents else { return };
    let begin = out.len() - 1;
    if let Err(error) = cbor::json::write(contents, out) {
        tracing::error!(actor = %actor.id, %error, "what a lost region has of an actor cannot be decoded");
        return out.truncate(begin + 1);
    }
    // Both are objects, and become one.
    out.splice(begin..begin + 2, *b",");
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::{ActorId, Key, RegionId, Slot};

    #[test]
    fn diff_page_shows_the_change_and_contents_of_each_actor() {
        let actor = |version, copied, contents| DiffActor {
            id: ActorId::new(RegionId(0), Slot(3), 9),
            name: "counter".into(),
            key: Key::new(["a"]).unwrap(),
            version,
            copied,
            contents,
        };
        let actors = vec![
            // A state with a number that a JSON value would round.
            actor(
                Some(3),
                Some(2),
                Some([&b"\xa1\x65state\x1b"[..], &[255; 8]].concat()),
            ),
            actor(Some(1), None, Some(vec![0xff])),
            actor(None, Some(2), None),
        ];
        let text = String::from_utf8(page(&DiffPage { actors, cursor: None })).unwrap();
        for part in [
            "\"change\":\"changed\"",
            "\"state\":[\"$BigInt\",\"18446744073709551615\"]}",
            "\"change\":\"destroyed\"",
            "\"cursor\":null}",
        ] {
            assert!(text.contains(part), "{part} is not in {text}");
        }
        let json: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(json["actors"][1]["change"], "created");
        assert_eq!(json["actors"][0]["version"], 3);
        for other in [1, 2] {
            assert_eq!(json["actors"][other].get("state"), None);
        }
    }
}
