//! `/namespaces/{namespace}/lost/{region}`: what only a lost region has of a namespace that a copy has taken over.

use axum::extract::Request;
use axum::response::Response;
use http::Method;
use serde_json::json;

use super::copies::PREFIX;
use crate::backend::{DiffActor, DiffPage, DiffQuery};
use crate::codec::cbor;
use crate::http::address::decoded;
use crate::http::error::HttpError;
use crate::http::response::{JSON, json_of, respond};
use crate::routes::parameters::Parameters;
use crate::state::Gateway;

/// The namespace and the region in a path of this module.
pub(crate) fn parts(path: &str) -> Option<(&str, &str)> {
    let (namespace, rest) = path.strip_prefix(PREFIX)?.split_once('/')?;
    let region = rest.strip_prefix("lost/")?;
    (!region.is_empty() && !region.contains('/')).then_some((namespace, region))
}

pub(crate) async fn answer(
    gateway: &Gateway,
    request: Request,
    (namespace, region): (&str, &str),
) -> Result<Response, HttpError> {
    let namespace = decoded(namespace, "namespace")?.into_owned();
    let from = decoded(region, "region")?.into_owned();
    let query = Parameters::read(request.uri())?;
    let (cursor, with_contents) = (query.text("cursor").map(str::to_owned), query.flag("states")?);
    let _permit = gateway.admit()?;
    match *request.method() {
        Method::GET | Method::HEAD => {
            let query = DiffQuery {
                namespace,
                from,
                cursor,
                with_contents,
            };
            Ok(respond(JSON, page(&gateway.backend.diff(query).await?)))
        }
        Method::DELETE => Ok(json_of(&gateway.backend.discard(namespace, from, cursor).await?)),
        _ => Err(HttpError::method("api", "GET, HEAD, DELETE")),
    }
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
        "key": actor.key.to_string(),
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
    fn a_path_has_a_namespace_and_a_region() {
        assert_eq!(parts("/namespaces/shop/lost/eu"), Some(("shop", "eu")));
        for other in [
            "/namespaces/shop/copy",
            "/namespaces/shop/lost/",
            "/namespaces/shop/lost/eu/x",
            "/namespaces/lost/eu",
        ] {
            assert_eq!(parts(other), None, "{other}");
        }
    }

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
