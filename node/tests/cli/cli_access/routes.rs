//! What each route answers to each kind of token, also on a mounted router, and to a dry run that it lacks.

use clinch::Settings;
use clinch::prelude::{Registry, RunNode as _};
use clinch_test_support::{HttpRequest, HttpResponse};

use super::{User, start};
use crate::cli_support::nodes::Nodes;

const MATRIX: &str = include_str!("matrix.txt");
/// An id that no actor has.
const NO_ACTOR: &str = "000003ff0123456789abcdef00112233";

async fn send(nodes: &Nodes, request: HttpRequest) -> HttpResponse {
    request.send_to(("127.0.0.1", nodes.port(1))).await.unwrap()
}

/// With tokens, it makes no difference from where a request comes.
fn from_anywhere(request: HttpRequest, number: usize) -> HttpRequest {
    match number % 5 {
        0 => request,
        1 => request.header("origin", "https://page.example"),
        2 => request.header("origin", "null"),
        3 => request.host("gateway.example"),
        _ => request.header("x-forwarded-for", "192.0.2.1"),
    }
}

/// `mount` is the path of a mounted router. Its node has other actor types, so only its refusals are compared.
async fn check_column(
    nodes: &Nodes,
    mount: &str,
    column: usize,
    complete: impl Fn(HttpRequest) -> HttpRequest,
) {
    let is_refusal = |status: &str| matches!(status, "401" | "403");
    for (number, line) in MATRIX.lines().filter(|line| !line.starts_with('#')).enumerate() {
        let cells = Vec::from_iter(line.split(' '));
        // `axum` takes the second slash away with the path of the mount.
        if !mount.is_empty() && cells[11].starts_with("//") {
            continue;
        }
        let path = format!("{mount}{}", cells[11].replace("ACTOR", NO_ACTOR));
        let request = from_anywhere(
            HttpRequest::new(cells[10], &path),
            if column < 2 { 0 } else { number + column },
        );
        let answer = send(nodes, complete(request)).await;
        let (status, expected) = (answer.status.as_str(), cells[column]);
        assert!(
            status == expected || !(mount.is_empty() || is_refusal(status) || is_refusal(expected)),
            "column {column} of {line}: {status} {}",
            answer.text()
        );
    }
}

/// The method and a path of each operation in `/openapi.json` that needs a token, apart from calls.
fn closed_operations(user: &User, actor: &str) -> Vec<(String, String)> {
    let (_, document) = user.request("GET", "/openapi.json", "");
    let mut all = Vec::new();
    for (pattern, item) in document["paths"].as_object().unwrap() {
        let segments = pattern.split('/').map(|segment| match segment {
            "{actor}" | "{actor_id}" => actor,
            "{change}" => "drain",
            _ if segment.starts_with('{') => "1",
            _ => segment,
        });
        let path = Vec::from_iter(segments).join("/");
        let closed = item
            .as_object()
            .unwrap()
            .iter()
            .filter(|(_, operation)| operation["security"].is_array());
        all.extend(closed.map(|(method, _)| (method.to_uppercase(), path.clone())));
    }
    assert!(all.len() > 60, "{all:?}");
    all
}

#[tokio::test]
async fn each_route_answers_each_token_as_the_matrix_says() {
    let nodes = Nodes::new();
    // Without `insecure`, a foreign page would get 403 on each route.
    let _node = start(&nodes, 1, "insecure = true\ncluster.replicas = 1");
    check_column(&nodes, "", 0, |request| request).await;
    check_column(&nodes, "", 1, |request| {
        request.header("origin", "http://page.example")
    })
    .await;
    check_tokens(&nodes, "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_router_refuses_everybody_without_tokens_and_then_as_the_matrix_says() {
    let nodes = Nodes::new();
    let settings = Settings::load(nodes.configure(1, "cluster.replicas = 1")).unwrap();
    let builder = Registry::new()
        .node_from(settings)
        .routes(|node| axum::Router::new().nest_service("/api", node.router()));
    let node = builder.start().await.unwrap();
    nodes.wait_for(1, "/ready?shards=all", 200, "ready");
    for (method, path) in closed_operations(&User::new(nodes.gateway(1), ""), NO_ACTOR) {
        let answer = send(&nodes, HttpRequest::new(&method, &format!("/api{path}"))).await;
        assert_eq!(answer.status, 403, "{method} {path}");
    }
    check_tokens(&nodes, "/api").await;
    node.stop().await;
}

/// Closes the gateway, and tries each kind of token.
async fn check_tokens(nodes: &Nodes, mount: &str) {
    let first = User::new(nodes.gateway(1), "").run("tokens create --kind admin");
    let admin = User::new(nodes.gateway(1), &first);
    admin.run("namespaces create other");
    check_column(nodes, mount, 2, |request| request).await;
    check_column(nodes, mount, 3, |request| request.token("wrong")).await;
    let kinds = [
        "metrics",
        "publishable --all-namespaces",
        "secret --namespace other",
        "secret --all-namespaces",
        "runner --all-namespaces",
        "admin",
    ];
    for (column, kind) in (4..).zip(kinds) {
        let token = admin.run(&format!("tokens create --kind {kind}"));
        check_column(nodes, mount, column, |request| request.token(token.trim())).await;
    }
    // Also the routes that are newer than the matrix.
    for (method, path) in closed_operations(&admin, NO_ACTOR) {
        let answer = send(nodes, HttpRequest::new(&method, &format!("{mount}{path}"))).await;
        assert_eq!(answer.status, 401, "{method} {path}");
    }
}

#[tokio::test]
async fn each_changing_route_refuses_a_dry_run_that_it_lacks() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, "cluster.replicas = 1");
    let user = User::new(nodes.gateway(1), "");
    user.increment("default");
    let found = user.json("actors get counter a");
    let actor = found["actors"][0]["actor_id"].as_str().unwrap();
    for (method, path) in closed_operations(&user, actor)
        .iter()
        .filter(|(method, _)| method != "GET")
    {
        let mut queries = vec![
            "dry_run=1",
            "dryRun=All",
            "DRYRUN",
            "dry%2Drun=true",
            "dry-run=true&dry-run=false",
        ];
        queries.extend((method != "DELETE" || path != "/cluster/regions").then_some("dry-run=true"));
        let mut requests = Vec::from_iter(
            queries
                .iter()
                .map(|query| HttpRequest::new(method, &format!("{path}?{query}"))),
        );
        requests.push(HttpRequest::new(method, path).header("x-dry-run", "true"));
        requests.push(HttpRequest::new(method, path).header("prefer", "wait=5, dry-run"));
        if !["/cluster/backup", "/cluster/restore", "/cluster/images"]
            .iter()
            .any(|start| path.starts_with(start))
        {
            requests.extend(
                [
                    r#"{"name":"counter","dryRun":true}"#,
                    "dry-run=true",
                    "{dry_run:true}",
                    r#"{"options":{"dryRun":true}}"#,
                ]
                .map(|body| HttpRequest::new(method, path).body(body)),
            );
        }
        for (number, request) in requests.into_iter().enumerate() {
            let answer = send(&nodes, request).await;
            let text = answer.text().to_lowercase();
            assert!(
                answer.status == 400 && text.contains("nothing was changed") && text.contains("dry"),
                "request {number} to {method} {path}: {text}"
            );
        }
    }
    assert_eq!(user.increment("default").1["output"], 2);
    assert_eq!(user.json("shards").as_array().unwrap().len(), 2);
    let path = format!("/actors/{actor}?dry-run=false&other=1");
    assert_eq!(user.request("DELETE", &path, "").0, 200);
}

#[test]
fn sends_of_an_unknown_actor_cannot_be_retried_or_dropped() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, "cluster.replicas = 1");
    let user = User::new(nodes.gateway(1), "");
    user.increment("default");
    let found = user.json("actors get counter a");
    let actor = found["actors"][0]["actor_id"].as_str().unwrap();
    for verb in ["retry", "drop"] {
        let said = user.fails(&format!("sends {verb} --from {NO_ACTOR}"), 1);
        assert!(said.contains("there is no actor"), "{said}");
        assert!(
            user.run(&format!("sends {verb} --from {actor}"))
                .starts_with("0 failed sends")
        );
    }
}
