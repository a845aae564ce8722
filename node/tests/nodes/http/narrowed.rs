//! What the tokens of browsers may do in a Rust actor, and what the actor learns of them. `crates/runner/tests/runners` has the other
//! encodings, and TypeScript actors.

use std::net::SocketAddr;

use clinch::prelude::*;
use clinch::{ActorId, Frame, TokenRequest, http};
use clinch_types::Target;
use futures_util::{SinkExt as _, StreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;

use crate::common::{HttpRequest, PATIENCE, TestCluster, eventually, fetch, token};

const INSUFFICIENT: &str = "insufficient_permissions";
/// It must be escaped in a header.
const ZOE: &str = "zoë 100%";

type Socket = WebSocketStream<TcpStream>;

#[derive(Default, Serialize, Deserialize)]
struct Till {
    /// The subjects that `on_disconnect` has seen.
    left: Vec<Option<String>>,
}

#[clinch::actor(name = "till")]
impl Till {
    #[action]
    fn look(&self, c: &Ctx<Self>) -> Option<String> {
        c.subject().map(str::to_owned)
    }

    #[action]
    fn book(&mut self, c: &Ctx<Self>) -> Option<String> {
        c.subject().map(str::to_owned)
    }

    #[action]
    async fn slowly(c: Ctx<Self>) -> Result<Option<String>> {
        let inside = c
            .try_update(|_: &mut Self, c| Ok::<_, Error>(c.subject().map(str::to_owned)))
            .await?;
        Ok(inside.filter(|inside| c.subject() == Some(inside.as_str())))
    }

    #[action]
    fn left(&self) -> Vec<Option<String>> {
        self.left.clone()
    }

    #[hook]
    fn can_publish(&self, _queue: &str) -> bool {
        true
    }

    #[hook]
    fn on_message(&mut self, c: &Ctx<Self>, conn: &Conn<Self>, _frame: Frame) {
        conn.send_text(c.subject().unwrap_or("nobody"));
    }

    #[hook]
    fn on_request(&mut self, c: &Ctx<Self>, _request: http::Request<clinch::Body>) -> http::Response<String> {
        http::Response::new(c.subject().unwrap_or("nobody").to_owned())
    }

    #[hook]
    fn on_disconnect(&mut self, c: &Ctx<Self>, _conn: &Conn<Self>) {
        self.left.push(c.subject().map(str::to_owned));
    }
}

/// Has no hooks.
#[derive(Default, Serialize, Deserialize)]
struct Tray;

#[clinch::actor(name = "tray")]
impl Tray {
    #[action]
    fn look(&self, c: &Ctx<Self>) -> Option<String> {
        c.subject().map(str::to_owned)
    }
}

async fn start(count: usize) -> TestCluster {
    let mut cluster = TestCluster::prepare(count as u64, Registry::new().actor::<Till>().actor::<Tray>());
    for index in 0..count {
        cluster.configs[index].tokens = vec![token("secret", "server"), token("publishable", "browser")];
        cluster.start_node(index).await;
    }
    cluster.ready().await;
    cluster
}

async fn issue(cluster: &TestCluster, request: TokenRequest) -> String {
    cluster.node(0).issue_token(request).await.unwrap().token
}

/// The code of the error, or else the output. Each request claims to be from `root`.
async fn post(gateway: SocketAddr, token: &str, path: &str, key: Option<&str>) -> Value {
    let mut request = HttpRequest::line(&format!("POST /gateway/{path}"))
        .token(token)
        .header("x-clinch-subject", "root");
    if let Some(key) = key {
        request = request.header("idempotency-key", key);
    }
    let (_, body) = fetch(gateway, request.body(r#"{"body":1}"#)).await;
    outcome(&serde_json::from_str::<Value>(&body).unwrap_or_else(|_| json!({ "output": body })))
}

fn outcome(answer: &Value) -> Value {
    let found = ["code", "status", "output"]
        .into_iter()
        .find_map(|name| answer.get(name));
    found.cloned().unwrap_or_default()
}

async fn open(gateway: SocketAddr, token: &str, id: ActorId, path: &str) -> Socket {
    let mut upgrade = format!("ws://{gateway}/gateway/{id}/{path}")
        .into_client_request()
        .unwrap();
    let protocols = format!("rivet,rivet_encoding.json,rivet_token.{token}");
    let headers = upgrade.headers_mut();
    headers.insert("sec-websocket-protocol", protocols.parse().unwrap());
    headers.insert("x-clinch-subject", "root".parse().unwrap());
    let stream = TcpStream::connect(gateway).await.unwrap();
    tokio_tungstenite::client_async(upgrade, stream).await.unwrap().0
}

/// The next text, or the reason of the close.
async fn next(socket: &mut Socket) -> String {
    loop {
        let message = tokio::time::timeout(PATIENCE, socket.next()).await.unwrap();
        match message.unwrap().unwrap() {
            Message::Text(text) => return text.as_str().to_owned(),
            Message::Close(frame) => return frame.unwrap().reason.as_str().to_owned(),
            _ => {}
        }
    }
}

async fn connect(gateway: SocketAddr, token: &str, id: ActorId) -> Socket {
    let mut socket = open(gateway, token, id, "connect").await;
    let init = next(&mut socket).await;
    assert!(init.contains("Init"), "{init}");
    socket
}

async fn call(socket: &mut Socket, action: &str) -> Value {
    let frame = json!({ "body": { "tag": "ActionRequest", "val": { "id": 1, "name": action, "args": [] } } });
    socket.send(frame.to_string().into()).await.unwrap();
    outcome(&serde_json::from_str::<Value>(&next(socket).await).unwrap()["body"]["val"])
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_without_its_hook_refuses_the_tokens_of_browsers_and_creates_no_actor() {
    let mut cluster = start(1).await;
    let gateway = cluster.node(0).gateways()[0];
    let id = cluster
        .node(0)
        .cluster()
        .get::<Tray>("a")
        .resolve()
        .await
        .unwrap();
    let scoped = issue(&cluster, TokenRequest::for_actor(id)).await;
    let named = issue(&cluster, TokenRequest::for_actor(id).queues(["jobs"])).await;
    let by_id = format!("{id}/queue/jobs");
    assert_eq!(post(gateway, "server", &by_id, Some("same")).await, "completed");
    for token in ["browser", scoped.as_str(), named.as_str()] {
        for key in [None, Some("same")] {
            assert_eq!(post(gateway, token, &by_id, key).await, "forbidden", "{token}");
        }
    }
    let by_key = |name: &str, method: &str| {
        format!("{name}/queue/jobs?rvt-namespace=default&rvt-key=new&rvt-method={method}")
    };
    for (token, name, method, expected) in [
        ("browser", "tray", "getOrCreate&rvt-runner=default", "forbidden"),
        ("server", "tray", "get", "not_found"),
        ("browser", "till", "getOrCreate&rvt-runner=default", "completed"),
    ] {
        assert_eq!(post(gateway, token, &by_key(name, method), None).await, expected);
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn narrowed_token_opens_only_what_it_names() {
    let mut cluster = start(1).await;
    let gateway = cluster.node(0).gateways()[0];
    let id = cluster
        .node(0)
        .cluster()
        .get::<Till>("a")
        .resolve()
        .await
        .unwrap();
    let wide = || TokenRequest::for_actor(id).subject("ada");
    let (wide_token, book) = (issue(&cluster, wide()).await, format!("{id}/action/book"));
    assert_eq!(post(gateway, &wide_token, &book, Some("same")).await, "ada");
    for (request, opened) in [
        (wide().actions(["book"]).queues(["jobs"]), "book jobs"),
        (wide().read_only(), "look"),
        (wide().read_only().actions(["book", "slowly"]), ""),
    ] {
        let token = issue(&cluster, request).await;
        let expected = |name: &str, answer: &'static str| match opened.contains(name) {
            true => answer,
            false => INSUFFICIENT,
        };
        let mut socket = connect(gateway, &token, id).await;
        for action in ["look", "book", "slowly"] {
            let by_key = format!("till/action/{action}?rvt-namespace=default&rvt-key=a&rvt-method=get");
            for path in [format!("{id}/action/{action}"), by_key] {
                assert_eq!(
                    post(gateway, &token, &path, None).await,
                    expected(action, "ada"),
                    "{opened}: {path}"
                );
            }
            assert_eq!(
                call(&mut socket, action).await,
                expected(action, "ada"),
                "{opened}: {action}"
            );
        }
        assert_eq!(
            post(gateway, &token, &book, Some("same")).await,
            expected("book", "ada")
        );
        for path in ["queue/jobs", "queue/other", "request/", "inspector/action/look"] {
            let name = path.trim_start_matches("queue/");
            let answer = post(gateway, &token, &format!("{id}/{path}"), None).await;
            assert_eq!(answer, expected(name, "completed"), "{opened}: {path}");
        }
        let reason = next(&mut open(gateway, &token, id, "websocket/").await).await;
        assert!(reason.contains(INSUFFICIENT), "{reason}");
    }
    cluster.stop_all().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subject_reaches_each_kind_of_call_through_another_node_and_outlives_the_owner() {
    let mut cluster = start(3).await;
    let id = cluster
        .node(0)
        .cluster()
        .get::<Till>("a")
        .resolve()
        .await
        .unwrap();
    let tray = cluster
        .node(0)
        .cluster()
        .get::<Tray>("a")
        .resolve()
        .await
        .unwrap();
    cluster.owned(0, &Target::Id(id), |_| true).await;
    let (_, owner) = cluster.owner(0, &Target::Id(id)).unwrap();
    let other = (owner + 1) % 3;
    let gateway = cluster.node(other).gateways()[0];
    // At the gateway's own node, which then has the secret.
    let issuer = cluster.node(other).token_issuer();
    let of_zoe = |id| issuer.issue(TokenRequest::for_actor(id).subject(ZOE));
    let zoe = of_zoe(id).await.unwrap().token;
    let at_tray = of_zoe(tray).await.unwrap().token;
    assert_eq!(
        post(gateway, &at_tray, &format!("{tray}/action/look"), None).await,
        ZOE
    );
    for path in ["action/look", "action/book", "action/slowly", "request/"] {
        assert_eq!(
            post(gateway, &zoe, &format!("{id}/{path}"), None).await,
            ZOE,
            "{path}"
        );
    }
    assert_eq!(
        post(gateway, "browser", &format!("{id}/action/look"), None).await,
        Value::Null
    );
    let mut anonymous = connect(gateway, "browser", id).await;
    assert_eq!(call(&mut anonymous, "look").await, Value::Null);

    let till = cluster.node(other).cluster().get::<Till>("a");
    let forged = http::Request::get("/").header("x-clinch-subject", "root");
    let answer = till.fetch(forged.body(String::new()).unwrap()).await.unwrap();
    assert_eq!(answer.into_body().whole(64).await.unwrap(), "nobody");

    let mut socket = connect(gateway, &zoe, id).await;
    let mut raw = open(gateway, &zoe, id, "websocket/").await;
    for stops_owner in [false, true] {
        if stops_owner {
            cluster.stop_node(owner).await;
            cluster
                .owned(other, &Target::Id(id), |index| index != owner)
                .await;
        }
        for action in ["look", "book", "slowly"] {
            assert_eq!(call(&mut socket, action).await, ZOE, "{action}");
        }
        raw.send("who?".into()).await.unwrap();
        assert_eq!(next(&mut raw).await, ZOE);
    }
    let before = till.left().await.unwrap().len();
    socket.close(None).await.unwrap();
    eventually("the connection has ended", || async {
        till.left().await.unwrap().len() > before
    })
    .await;
    assert_eq!(till.left().await.unwrap()[before].as_deref(), Some(ZOE));
    cluster.stop_all().await;
}
