//! The gateway of a node inside the web server of an application.

use crate::common::{HttpRequest, PATIENCE, fetch};
use axum::Router;
use axum::routing::get;
use clinch::Frame;
use clinch::http::{Request, Response};
use clinch::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

#[derive(Default, Serialize, Deserialize)]
struct Loud {
    hits: u32,
}

#[clinch::actor(name = "loud")]
impl Loud {
    #[hook]
    fn on_message(&mut self, conn: &Conn<Self>, frame: Frame) {
        if let Frame::Text(text) = frame {
            conn.send_text(text.to_uppercase());
        }
    }

    #[hook]
    fn on_request(&mut self, request: Request<clinch::Body>) -> Response<String> {
        self.hits += 1;
        Response::new(format!("{} {}", request.uri(), self.hits))
    }
}

const QUERY: &str = "rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=r&rvt-key=a";

async fn start_insecure(dir: &std::path::Path) -> clinch::Node {
    let mut config = NodeConfig::embedded(dir).unwrap();
    config.insecure = true;
    let node = Registry::new()
        .actor::<Loud>()
        .node(config)
        .start()
        .await
        .unwrap();
    node.ready(PATIENCE).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mounted_gateway_without_tokens_serves_nobody() {
    let node = Registry::new().actor::<Loud>().start_local().await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, router) = (listener.local_addr().unwrap(), node.router());
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let request = HttpRequest::post("/cluster/tokens", r#"{"kind":"admin"}"#);
    let (status, said) = fetch(address, request).await;
    assert!(status == 403 && said.contains("insecure = true"), "{said}");
    server.abort();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_is_a_router_inside_of_another_server_with_its_sockets() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_insecure(dir.path()).await;
    let app = Router::new()
        .route("/", get(|| async { "the application" }))
        .nest_service("/api/actors", node.router());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { axum::serve(listener, app).await });
    let get = async |path: &str| fetch(address, HttpRequest::get(path)).await;
    assert_eq!(get("/").await, (200, "the application".into()));
    assert_eq!(
        get("/health").await.0,
        404,
        "other routes belong to the application"
    );
    assert_eq!(get("/api/actors/health").await.0, 200);
    let path = format!("/api/actors/gateway/loud/request/x?{QUERY}");
    assert_eq!(get(&path).await, (200, "/x 1".into()));

    let mut socket = TcpStream::connect(address).await.unwrap();
    let head = format!(
        "GET /api/actors/gateway/loud/websocket?{QUERY} HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await.unwrap();
    // A text frame of two letters, with a mask of zeros.
    socket
        .write_all(&[0x81, 0x82, 0, 0, 0, 0, b'h', b'i'])
        .await
        .unwrap();
    let mut heard = Vec::new();
    let answered = async {
        while !heard.ends_with(&[0x81, 2, b'H', b'I']) {
            assert!(socket.read_buf(&mut heard).await.unwrap() > 0, "{heard:?}");
        }
    };
    timeout(PATIENCE, answered).await.expect("an answer");
    // Sockets end together with the node, although the server continues.
    node.stop().await;
    timeout(PATIENCE, async {
        while socket.read_buf(&mut heard).await.unwrap_or(0) > 0 {}
    })
    .await
    .expect("the end of the socket");
    assert_eq!(get("/").await.0, 200);
    assert_eq!(get("/api/actors/health").await.0, 503);
    let next = Registry::new()
        .actor::<Loud>()
        .start_in(dir.path())
        .await
        .expect("the data directory is free");
    next.stop().await;
    server.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_while_a_program_keeps_only_its_router() {
    let dir = tempfile::tempdir().unwrap();
    let node = start_insecure(dir.path()).await;
    let router = node.router();
    drop(node);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    let request = HttpRequest::get(&format!("/gateway/loud/request/x?{QUERY}"));
    assert_eq!(fetch(address, request).await, (200, "/x 1".into()));
    server.abort();
}
