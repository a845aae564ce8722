//! Tokens, certificates, settings and namespaces change while the nodes run.

mod certificates;
mod cookies;
mod examples;
mod guide;
mod namespaces;
mod reload;
mod routes;
mod scoped;
mod tokens;

use std::net::TcpStream;

use serde_json::Value;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{self, Message, WebSocket};

use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{PATIENCE, Running, failure_of, stdout_of};

/// The settings of a cluster of three nodes.
const THREE: &str = "cluster.expect-nodes = 3";

/// Starts the nodes from 1 to `count`, and waits until they are ready.
fn start(nodes: &Nodes, count: u16, settings: &str) -> Vec<Running> {
    let running = (1..=count).map(|node| nodes.start(node, settings)).collect();
    (1..=count).for_each(|node| nodes.wait_for(node, "/ready?shards=all", 200, "ready"));
    running
}

/// The setting for a token of a file.
fn file_token(kind: &str, token: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    let hash: Vec<String> = hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    format!(
        "tokens = [{{ kind = \"{kind}\", sha256 = \"{}\" }}]",
        hash.concat()
    )
}

/// A gateway, and the token to send there. An empty token is none.
#[derive(Clone)]
struct User {
    gateway: String,
    token: String,
}

impl User {
    fn new(gateway: String, token: &str) -> Self {
        let token = token.trim().to_owned();
        Self { gateway, token }
    }

    fn args<'a>(&'a self, command: &'a str) -> Vec<&'a str> {
        let flags = ["--gateway", &self.gateway, "--token", &self.token];
        command.split(' ').chain(flags).collect()
    }

    fn run(&self, command: &str) -> String {
        stdout_of(&self.args(command))
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{command} --json"))).unwrap()
    }

    fn fails(&self, command: &str, code: i32) -> String {
        failure_of(&self.args(command), code)
    }

    fn request(&self, method: &str, path: &str, body: &str) -> (u16, Value) {
        let (url, bearer) = (
            format!("{}{path}", self.gateway),
            format!("authorization: Bearer {}", self.token),
        );
        let (status, body) = curl(&["-X", method, "-H", &bearer, "-d", body, &url]);
        (status, serde_json::from_str(&body).unwrap_or_default())
    }

    /// Calls an action, as `counter/action/increment`, of the actor with this key.
    fn call(&self, namespace: &str, action: &str, key: &str, args: &str) -> (u16, Value) {
        self.request(
            "POST",
            &path(namespace, action, key),
            &format!("{{\"args\":{args}}}"),
        )
    }

    fn increment(&self, namespace: &str) -> (u16, Value) {
        self.call(namespace, "counter/action/increment", "a", "[1]")
    }

    /// Opens a WebSocket, as to `counter/connect`, and reads its first message.
    fn socket(&self, namespace: &str, below: &str) -> Socket {
        let address = self.gateway.strip_prefix("http://").unwrap();
        let mut request = format!("ws://{address}{}", path(namespace, below, "a"))
            .into_client_request()
            .unwrap();
        let token = if self.token.is_empty() {
            String::new()
        } else {
            format!(",rivet_token.{}", self.token)
        };
        let protocols = format!("rivet,rivet_encoding.json{token}").parse().unwrap();
        request.headers_mut().insert("sec-websocket-protocol", protocols);
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut socket = Socket(tungstenite::client(request, stream).unwrap().0);
        socket.next().unwrap();
        socket
    }
}

fn path(namespace: &str, below: &str, key: &str) -> String {
    format!(
        "/gateway/{below}?rvt-namespace={namespace}&rvt-method=getOrCreate&rvt-runner=default&rvt-key={key}"
    )
}

struct Socket(WebSocket<TcpStream>);

impl Socket {
    /// The next message, or the code and the reason of the close.
    fn next(&mut self) -> Result<String, String> {
        let deadline = tokio::time::Instant::now() + PATIENCE;
        loop {
            match self.0.read().unwrap() {
                Message::Text(text) => return Ok(text.to_string()),
                Message::Close(Some(close)) => return Err(format!("{} {}", close.code, close.reason)),
                _ => assert!(
                    tokio::time::Instant::now() < deadline,
                    "the socket stays open and silent"
                ),
            }
        }
    }

    /// Checks that a socket to `rawSocket` works.
    fn ping(&mut self) {
        self.0.send(Message::text("ping")).unwrap();
        assert_eq!(self.next().as_deref(), Ok("pong"));
    }
}
