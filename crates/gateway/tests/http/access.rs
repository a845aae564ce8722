//! Who may use which route. The tests walk the OpenAPI document, so they cover new routes, too.

use clinch_gateway::GatewayConfig;

use crate::client::Server;
use crate::support::memory::{Memory, TOKEN, lock};

/// The routes that need no token.
const PUBLIC: [&str; 12] = [
    "/",
    "/health",
    "/ready",
    "/metadata",
    "/openapi.json",
    "/devtools/mod.js",
    "/inspector/ui",
    "/inspector/ui/",
    "/inspector/ui/app.js",
    "/inspector/ui/icon.svg",
    "/inspector/ui/js/{module}",
    "/inspector/ui/style.css",
];
const ID: &str = "000003ff0123456789abcdef00112233";

/// The method and the path of each route that is not public. Each parameter of a path has this value.
async fn guarded_routes(server: &Server, value: &str) -> Vec<(String, String)> {
    let document = server.get("/openapi.json").await.json();
    let mut routes = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        if PUBLIC.contains(&path.as_str()) {
            continue;
        }
        let filled = path
            .split('/')
            .map(|part| if part.starts_with('{') { value } else { part });
        let filled = filled.collect::<Vec<_>>().join("/");
        let methods = methods
            .as_object()
            .unwrap()
            .keys()
            .filter(|name| *name != "parameters");
        routes.extend(methods.map(|method| (method.to_uppercase(), filled.clone())));
    }
    assert!(routes.len() > 40, "{routes:?}");
    routes
}

fn is_of_cluster(path: &str) -> bool {
    ["/cluster", "/namespaces", "/metrics"]
        .iter()
        .any(|start| path.starts_with(start))
}

#[tokio::test]
async fn no_route_answers_before_it_has_checked_the_token() {
    let server = Server::with(Memory::guarded(), GatewayConfig::default()).await;
    let wrong = [("authorization", "Bearer wrong"), ("x-rivet-encoding", "morse")];
    for value in [ID, "x", "%ff"] {
        for (method, path) in guarded_routes(&server, value).await {
            for query in ["", "?region=zz&limit=0", "?namespace=%zz&rvt-method=x"] {
                for (method, headers) in [(&*method, &[][..]), (&method, &wrong), ("PURGE", &[])] {
                    let line = format!("{method} {path}{query}");
                    let answer = server.send(&line, headers, b"{").await;
                    assert_eq!(answer.status, 401, "{line} {headers:?}: {}", answer.json());
                }
            }
            if is_of_cluster(&path) {
                let line = format!("{method} {path}");
                let answer = server.send(&line, &[("x-rivet-token", TOKEN)], b"{").await;
                assert_eq!(answer.status, 403, "{line}: {}", answer.json());
            }
        }
    }
    // A caller with a token learns what is wrong with its address.
    let answer = server.post(&format!("/gateway/x@{TOKEN}/action/a"), "{}").await;
    answer.is_error(404, "actor/not_found");
}

#[tokio::test]
async fn a_foreign_page_may_call_actors_of_a_gateway_without_tokens_but_not_administer_it() {
    let server = Server::start().await;
    let pages: [&[(&str, &str)]; 4] = [
        &[
            ("origin", "https://other.example"),
            ("sec-fetch-site", "cross-site"),
        ],
        &[("origin", "null")],
        &[("sec-fetch-site", "cross-site")],
        // A foreign name that resolves to the gateway.
        &[("origin", "http://gateway"), ("sec-fetch-site", "same-origin")],
    ];
    for (method, path) in guarded_routes(&server, ID).await {
        let by_hand = method != "GET" && (path.starts_with("/actors/") || path.contains("/inspector/"));
        if is_of_cluster(&path) || by_hand {
            for page in pages {
                let answer = server.send(&format!("{method} {path}"), page, b"{}").await;
                assert_eq!(answer.status, 403, "{method} {path} {page:?}");
                answer.message_has("http.allowed-origins");
            }
        }
    }
    assert!(lock(&server.memory.calls).is_empty());

    let id = server.actor("counter", "k").await;
    let call = format!("POST /gateway/{id}/action/increment");
    assert_eq!(server.send(&call, pages[0], br#"{"args":[1]}"#).await.status, 200);
    let local = [("origin", "http://localhost:5173")];
    assert_eq!(server.send("GET /cluster", &local, b"").await.status, 403);
    let destroy = format!("DELETE /actors/{id}");
    assert_eq!(server.send(&destroy, &local, b"").await.status, 200);
    let behind_proxy = [
        ("origin", "https://ops.example"),
        ("sec-fetch-site", "same-origin"),
    ];
    assert_eq!(server.send("GET /cluster", &behind_proxy, b"").await.status, 200);

    let config = GatewayConfig {
        allowed_origins: vec!["https://other.example".into()],
        ..GatewayConfig::default()
    };
    let listing = Server::with(Memory::default(), config).await;
    assert_eq!(listing.send("GET /cluster", pages[0], b"").await.status, 200);
}
