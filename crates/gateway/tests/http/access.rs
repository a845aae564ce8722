//! Who may use which route. The tests walk the OpenAPI document, so they cover new routes, too.

use clinch_gateway::{GatewayConfig, OpenTo};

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

type Headers = &'static [(&'static str, &'static str)];

const PLAIN: Headers = &[];
const LISTED: &str = "https://app.example";
/// Requests of this machine's programs and pages, also through a proxy for development, and of a listed origin.
const NEAR: [Headers; 7] = [
    &[],
    &[("host", "[::1]:6420")],
    &[("host", "127.0.0.1:6420"), ("origin", "http://localhost:5173")],
    &[("host", "app.localhost"), ("origin", "http://app.localhost")],
    &[
        ("sec-fetch-site", "cross-site"),
        ("referer", "http://127.0.0.1:5173/a"),
    ],
    &[
        ("x-forwarded-for", "::ffff:127.0.0.1, ::1"),
        ("x-forwarded-host", "localhost:3000"),
    ],
    &[("origin", LISTED), ("sec-fetch-site", "cross-site")],
];
/// All other requests.
const FAR: [Headers; 12] = [
    &[("origin", "https://other.example")],
    &[("origin", "http://localhost.other.example")],
    &[("origin", "null")],
    &[("sec-fetch-site", "cross-site")],
    &[
        ("origin", "https://tunnel.example"),
        ("sec-fetch-site", "same-origin"),
    ],
    // DNS rebinding, also of a proxy for development.
    &[("host", "other.example:6420")],
    &[("host", "127.0.0.1.other.example"), ("origin", LISTED)],
    &[("x-forwarded-host", "other.example:3000")],
    &[("host", "192.0.2.1")],
    &[("x-forwarded-for", "127.0.0.1, 192.0.2.1")],
    &[("x-real-ip", "192.0.2.1")],
    &[("forwarded", "for=192.0.2.1")],
];
const WEB_SOCKET: Headers = &[
    ("connection", "upgrade"),
    ("upgrade", "websocket"),
    ("sec-websocket-version", "13"),
    ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
];

/// A list that refuses no origin by itself.
fn listing() -> GatewayConfig {
    GatewayConfig {
        allowed_origins: vec![LISTED.into(), "*".into()],
        ..GatewayConfig::default()
    }
}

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
async fn without_tokens_each_route_refuses_strangers_and_with_them_only_the_token_counts() {
    let routes = guarded_routes(&Server::start().await, ID).await;
    let mut lines = Vec::from_iter(
        routes
            .iter()
            .map(|(method, path)| (format!("{method} {path}"), PLAIN, true)),
    );
    lines.extend(PUBLIC.map(|path| {
        (
            format!("POST {}", path.replace("{module}", "dom.js")),
            PLAIN,
            false,
        )
    }));
    let sockets = [
        "/envoys/connect".to_owned(),
        format!("/gateway/{ID}/connect"),
        format!("/gateway/{ID}/inspector/connect"),
    ];
    lines.extend(sockets.map(|path| (format!("GET {path}"), WEB_SOCKET, false)));
    lines.push(("OPTIONS /actors".to_owned(), PLAIN, false));
    let listener = Server::with(Memory::default(), listing()).await;
    let mounted = Server::mounting(OpenTo::Nobody, Memory::default(), listing()).await;
    let guarded = [
        Server::with(Memory::guarded(), listing()).await,
        Server::mounting(OpenTo::Nobody, Memory::guarded(), listing()).await,
    ];
    let tokens: [Headers; 3] = [&[], &[("x-rivet-token", "wrong")], &[("x-rivet-token", TOKEN)]];
    for (number, (line, own, needs_token)) in lines.iter().enumerate() {
        for (turn, sender) in (number..).zip(NEAR.into_iter().chain(FAR)) {
            // Each route and each sender gets each token, at both servers with tokens.
            let token = tokens[turn % tokens.len()];
            let headers = [*own, sender, token].concat();
            for (server, is_served) in [(&listener, NEAR.contains(&sender)), (&mounted, false)] {
                let answer = server.send(line, &headers, b"").await;
                let text = String::from_utf8_lossy(&answer.body);
                // A local page may still be refused the administration.
                let is_stranger = text.contains("has no tokens") && !text.contains("administer");
                assert_eq!(is_stranger, !is_served, "{line} {headers:?}: {text}");
                if is_stranger {
                    assert_eq!(answer.status, 403);
                    assert_eq!(answer.header("access-control-allow-origin"), None);
                }
            }
            let answer = guarded[turn % 2].send(line, &headers, b"").await;
            let text = String::from_utf8_lossy(&answer.body);
            assert!(!text.contains("has no tokens"), "{line} {headers:?}: {text}");
            if *needs_token && token != tokens[2] {
                assert_eq!(answer.status, 401, "{line} {headers:?}: {text}");
            }
        }
    }
}

#[tokio::test]
async fn an_actor_gets_cookies_only_from_its_own_origin_and_listed_ones() {
    const OWN: (&str, &str) = ("host", "shop.example");
    const KEPT: [Headers; 7] = [
        &[],
        &[("sec-fetch-site", "none")],
        &[
            ("origin", "https://shop.example"),
            ("sec-fetch-site", "same-origin"),
        ],
        &[OWN, ("origin", "http://shop.example")],
        &[OWN, ("referer", "http://shop.example/cart")],
        &[("origin", LISTED), ("sec-fetch-site", "same-site")],
        &[
            ("referer", "https://app.example/"),
            ("sec-fetch-site", "cross-site"),
        ],
    ];
    const DROPPED: [Headers; 8] = [
        &[
            ("origin", "https://forum.shop.example"),
            ("sec-fetch-site", "same-site"),
        ],
        &[OWN, ("origin", "https://forum.shop.example")],
        &[OWN, ("origin", "null")],
        &[("origin", "http://localhost:5173")],
        // A link, or an image.
        &[("sec-fetch-site", "cross-site")],
        &[OWN, ("referer", "http://shop.example.other.example/")],
        &[
            OWN,
            ("origin", "http://shop.example"),
            ("x-forwarded-proto", "https"),
        ],
        &[
            ("origin", "http://other.example"),
            ("x-forwarded-host", "other.example"),
        ],
    ];
    let has_cookie = async |server: &Server, page: &[(&str, &str)]| {
        let line = "POST /gateway/counter/action/getCount?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=r&rvt-key=k";
        let headers = [page, &[("cookie", "session=1"), ("x-rivet-token", TOKEN)][..]].concat();
        assert_eq!(server.send(line, &headers, b"{}").await.status, 200, "{page:?}");
        let seen = server.memory.last_call().request.client.unwrap().headers;
        seen.iter().any(|(name, _)| name == "cookie")
    };
    let mut config = listing();
    config.allowed_origins.push("null".into());
    let server = Server::with(Memory::guarded(), config).await;
    for page in KEPT.into_iter().chain(DROPPED) {
        assert_eq!(has_cookie(&server, page).await, KEPT.contains(&page), "{page:?}");
    }
    assert!(has_cookie(&Server::start().await, &[("origin", "http://localhost:5173")]).await);
}

#[tokio::test]
async fn a_foreign_page_may_call_actors_of_an_insecure_gateway_but_not_administer_it() {
    let server = Server::serving(OpenTo::Anybody, Memory::recording(), GatewayConfig::default()).await;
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
