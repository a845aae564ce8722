//! New commands at a gateway of the last release say what to do. A mock gives its answers.

use axum::Router;
use axum::routing::put;
use http::StatusCode;

use crate::cli_support::{failure_of, stdout_of};

#[test]
fn requests_that_the_gateway_does_not_know_fail_with_the_remedy() {
    let no_route = r#"{"group":"api","code":"not_found","message":"there is no route \"/views\""}"#;
    let routes = Router::new()
        .route("/pools/mail", put(async || r#"{"pool":{"name":"mail"}}"#))
        .fallback(async move || (StatusCode::NOT_FOUND, no_route));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
        .unwrap();
    let gateway = format!("http://{}", listener.local_addr().unwrap());
    runtime.spawn(async move { axum::serve(listener, routes).await });
    let args = |line: &'static str| Vec::from_iter(line.split(' ').chain(["--gateway", &gateway]));

    stdout_of(&args("pools set mail"));
    for line in [
        "pools set mail --allow-plain",
        "pools set mail --no-allow-plain",
        "views ls",
        "views rm all",
    ] {
        let said = failure_of(&args(line), 1);
        assert!(said.contains("upgrade its node"), "{line}: {said}");
    }
}
