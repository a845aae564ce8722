//! The rows that the node adds to the gateway's table of routes. Each refuses parameters that it does not list. Those below
//! `/cluster/` need an admin token.
//!
//! Invariant: `/openapi.json` and `docs/reference/routes.md` have exactly the rows of the whole table. The tests below compare them.

use clinch_gateway::Route;

use super::access::{admission, limits};
use super::backup::setting;
use super::copies::switch;
use super::{
    NodeBackend, find, follow, images, import, interrupt, overview, recovery, scoped, sends, verify, views,
};

/// A row whose handler is an `async fn(&NodeBackend, &RouteRequest) -> Result<impl Serialize, ActorError>`.
macro_rules! row {
    ($name:literal, $handler:path) => {
        row!(of_backend, $name, $handler)
    };
    ($kind:ident, $name:literal, $handler:path) => {
        Route::$kind::<NodeBackend, _>($name, |node, request| Box::pin($handler(node, request)))
    };
}

pub(super) fn rows() -> Vec<Route> {
    let of_images = |name, is_audited| {
        Route::with_bytes(name, is_audited, |node, request| {
            Box::pin(images::answer(node, request))
        })
    };
    vec![
        row!(reading_namespace, "POST /actors/find", find::page).parameters(&["namespace", "cursor"]),
        row!(reading_any_namespace, "POST /actors/follow", follow::page)
            .parameters(&["namespace", "wait"])
            .without_permit(),
        row!(reading_namespace, "GET /views", views::list).parameters(&["namespace"]),
        row!(reading_namespace, "POST /views/query", views::query).parameters(&["namespace"]),
        row!(changing_namespace, "PUT /views/{view}", views::create).parameters(&["namespace"]),
        row!(changing_namespace, "DELETE /views/{view}", views::remove).parameters(&["namespace"]),
        Route::for_runner::<NodeBackend, _>("GET /runners/admission", |node, request| {
            Box::pin(admission::show(node, request))
        })
        .parameters(&["namespace", "file-token"]),
        row!("GET /cluster/sends", sends::list).parameters(sends::PARAMETERS),
        row!("POST /cluster/sends/retry", sends::retry).parameters(sends::PARAMETERS),
        row!("POST /cluster/sends/drop", sends::delete).parameters(sends::PARAMETERS),
        row!("GET /cluster/shards/{shard}/verification", verify::step).parameters(&["cursor"]),
        row!("POST /cluster/interrupt", interrupt::allow).parameters(&["node", "shard"]),
        row!("GET /cluster/recovery", recovery::look),
        row!("POST /cluster/recovery", recovery::recover),
        row!("GET /cluster/limits/{namespace}", limits::show),
        row!("PUT /cluster/limits/{namespace}", limits::set),
        row!("DELETE /cluster/limits/{namespace}", limits::remove),
        row!("GET /cluster/switches/{namespace}", switch::show),
        row!("PUT /cluster/switches/{namespace}", switch::begin),
        row!("DELETE /cluster/switches/{namespace}", switch::cancel),
        row!("DELETE /cluster/tokens/issued", scoped::revoke_all).without_permit(),
        row!("POST /cluster/import/{namespace}", import::step),
        of_images("POST /cluster/images/export", true),
        of_images("POST /cluster/images/import", true),
        of_images("POST /cluster/images/step", false),
        row!("GET /cluster/usage", overview::usage),
        row!("GET /cluster/settings/backup", setting::show),
        row!("PUT /cluster/settings/backup", setting::set),
        row!("DELETE /cluster/settings/backup", setting::remove),
        Route::of_actor::<NodeBackend, _>("POST /actors/{actor_id}/pause", |node, _, actor| {
            Box::pin(images::pause(node, actor))
        }),
        Route::of_actor::<NodeBackend, _>("POST /actors/{actor_id}/workflow", |node, request, actor| {
            Box::pin(images::runs::command(node, request, actor))
        }),
        Route::reading_namespace::<NodeBackend, _>("GET /actors/{actor_id}/failures", |node, request| {
            Box::pin(overview::failures(node, request))
        })
        .parameters(&["namespace"]),
        Route::of_actor::<NodeBackend, _>("POST /actors/{actor_id}/fork", |node, request, actor| {
            Box::pin(images::fork(node, request, actor))
        }),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::Value;

    use super::*;

    /// The same as the routes below `/pools`, and not described a second time.
    const ALIASES: [&str; 2] = ["GET /runner-configs/{pool}", "DELETE /runner-configs/{pool}"];

    fn table() -> BTreeMap<String, Route> {
        let mut table = BTreeMap::new();
        for row in clinch_gateway::built_in_routes().into_iter().chain(rows()) {
            let name = row.name();
            assert!(table.insert(name.clone(), row).is_none(), "{name} has two rows");
        }
        table.retain(|name, _| !ALIASES.contains(&name.as_str()));
        table
    }

    fn file(path: &str) -> String {
        std::fs::read_to_string(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
    }

    #[test]
    fn openapi_has_each_row_with_its_security_and_no_parameter_that_it_refuses() {
        let document: Value = serde_json::from_str(&file("crates/gateway/src/routes/openapi.json")).unwrap();
        let mut table = table();
        let paths = document["paths"].as_object().unwrap().iter();
        for (path, item) in paths.filter(|(path, _)| !path.starts_with("/gateway/")) {
            for (method, operation) in item
                .as_object()
                .unwrap()
                .iter()
                .filter(|(key, _)| *key != "parameters")
            {
                let name = format!("{} {path}", method.to_uppercase());
                let row = table.remove(&name).unwrap_or_else(|| panic!("{name} has no row"));
                assert_eq!(
                    operation["security"].is_null(),
                    row.token() == "none",
                    "the security of {name}"
                );
                let described = operation["parameters"].as_array().into_iter().flatten();
                for parameter in described.filter(|parameter| parameter["in"] == "query") {
                    let parameter = parameter["name"].as_str().unwrap();
                    assert!(
                        row.known_parameters()
                            .is_none_or(|known| known.contains(&parameter)),
                        "{name} refuses {parameter}"
                    );
                }
            }
        }
        assert!(table.is_empty(), "openapi.json lacks {:?}", table.keys());
    }

    #[test]
    fn routes_page_has_each_row_with_its_token() {
        let (page, mut table) = (file("docs/reference/routes.md").replace('`', ""), table());
        for line in page.lines() {
            let ["", methods, path, token, ..] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
                continue;
            };
            if !path.starts_with('/') || path.starts_with("/gateway/") {
                continue;
            }
            // Only a handler knows the namespace for which a runner token is needed.
            let weakest = token.split(';').next().unwrap().replace("runner", "secret");
            for name in methods.split(", ").map(|method| format!("{method} {path}")) {
                assert_eq!(
                    table.remove(&name).map(|row| row.token()),
                    Some(&*weakest),
                    "{name}"
                );
            }
        }
        assert!(table.is_empty(), "routes.md lacks {:?}", table.keys());
    }
}
