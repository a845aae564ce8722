//! `/openapi.json`: the routes of the gateway, for people and for tools.
//!
//! Invariant: the document names no route that is not served. It leaves out only the WebSockets of runners and aliases, which
//! `docs/reference/routes.md` lists. The test below compares the paths below an actor, and one of the node all rows of the table.

use std::sync::LazyLock;

use bytes::Bytes;

use crate::state::VERSION;

/// The document, with the version of this release.
pub(crate) fn document() -> Bytes {
    static DOCUMENT: LazyLock<Bytes> = LazyLock::new(|| {
        let text = include_str!("openapi.json").replacen("\"VERSION\"", &format!("\"{VERSION}\""), 1);
        Bytes::from(text)
    });
    DOCUMENT.clone()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    fn paths() -> BTreeSet<String> {
        let document: Value = serde_json::from_slice(&document()).unwrap();
        assert_eq!(document["info"]["version"], VERSION);
        let paths = document["paths"].as_object().unwrap();
        paths
            .keys()
            .filter(|path| path.starts_with("/gateway/"))
            .cloned()
            .collect()
    }

    /// The names that a `match` of the source distinguishes, from the line that begins it to its last arm.
    fn arms(source: &str, begin: &str) -> BTreeSet<String> {
        let from = source
            .find(begin)
            .unwrap_or_else(|| panic!("no {begin:?} in the source"));
        let block = source[from..].split("_ => ").next().unwrap();
        let patterns = block
            .lines()
            .filter_map(|line| line.split_once("=>"))
            .map(|(pattern, _)| pattern);
        let names = patterns.flat_map(|pattern| pattern.split('"').skip(1).step_by(2));
        names.map(str::to_owned).collect()
    }

    #[test]
    fn the_document_has_exactly_the_paths_below_an_actor() {
        let mut expected = BTreeSet::new();
        let inside = arms(include_str!("../router.rs"), "match address.kind() {");
        assert!(
            inside.contains("request") && inside.contains("metadata"),
            "{inside:?}"
        );
        for first in inside {
            let path = match first.as_str() {
                "request" | "websocket" => format!("/gateway/{{actor}}/{first}/{{path}}"),
                // Routes of an older client generation, which are refused. Those of the inspector follow below.
                "inspect" | "dynamic" | "inspector" => continue,
                _ => format!("/gateway/{{actor}}/{first}"),
            };
            expected.insert(path);
        }
        let parts = arms(include_str!("inspector/mod.rs"), "match path {");
        assert!(parts.contains("rpcs") && parts.contains("summary"), "{parts:?}");
        expected.extend(
            parts
                .iter()
                .map(|part| format!("/gateway/{{actor}}/inspector/{part}")),
        );
        for called in ["action", "queue"] {
            expected.insert(format!("/gateway/{{actor}}/{called}/{{{called}}}"));
        }
        expected.insert("/gateway/{actor}/inspector/action/{action}".to_owned());
        expected.insert("/gateway/{actor}/inspector/workflow/{command}".to_owned());
        // Only TypeScript actors have it.
        expected.insert("/gateway/{actor}/inspector/calls".to_owned());
        for what in ["execute", "query", "export"] {
            expected.insert(format!("/gateway/{{actor}}/inspector/database/{what}"));
        }
        assert_eq!(paths(), expected);
    }
}
