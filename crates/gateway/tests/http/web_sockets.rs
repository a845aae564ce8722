//! WebSockets: upgrades that are always accepted, the order of frames, limits, and the close.

use clinch_gateway::GatewayConfig;
use clinch_types::{CallOp, ConnItem, Wait};
use futures_util::{SinkExt, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::client::{Server, request, within};
use crate::support::memory::{Memory, REQUEST_MAX, lock};

type Socket = WebSocketStream<TcpStream>;

async fn open(server: &Server, path: &str, protocols: &str) -> Socket {
    let mut request = format!("ws://{}{path}", server.address)
        .into_client_request()
        .unwrap();
    if !protocols.is_empty() {
        let headers = request.headers_mut();
        headers.insert(
            "sec-websocket-protocol",
            HeaderValue::from_str(protocols).unwrap(),
        );
    }
    let stream = server.connect().await;
    let (socket, response) = within(client_async(request, stream)).await.expect("the upgrade");
    let answered = response.headers().get("sec-websocket-protocol");
    let offered = protocols.split(',').any(|token| token == "rivet");
    assert_eq!(answered.map(|v| v.as_bytes()), offered.then_some(&b"rivet"[..]));
    socket
}

async fn next(socket: &mut Socket) -> Message {
    loop {
        match within(socket.next()).await {
            Some(Ok(Message::Ping(_))) => {}
            Some(Ok(message)) => return message,
            other => panic!("{other:?}"),
        }
    }
}

async fn frame(socket: &mut Socket) -> Value {
    let message = next(socket).await;
    let mut frame: Value = serde_json::from_str(message.to_text().expect("text")).expect("JSON");
    frame["body"].take()
}

/// Code and reason of the close frame. Frames before it are skipped.
async fn closed(socket: &mut Socket) -> (u16, String) {
    loop {
        match next(socket).await {
            Message::Close(Some(frame)) => return (frame.code.into(), frame.reason.to_string()),
            Message::Close(None) => return (1005, String::new()),
            _ => {}
        }
    }
}

fn action(id: u64, name: &str, args: &Value) -> Message {
    let value = json!({"id": ["$BigInt", id.to_string()], "name": name, "args": args});
    Message::text(json!({"body": {"tag": "ActionRequest", "val": value}}).to_string())
}

fn event(name: &str) -> ConnItem {
    ConnItem::Event {
        name: name.into(),
        args: vec![0x81, 5],
    }
}

#[tokio::test]
async fn connection_gets_its_id_and_answers_wait_for_earlier_events() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    {
        let mut script = lock(&server.memory.script);
        script.items = vec![(3, event("a")), (4, event("b"))];
        script.after = 4;
    }
    let mut socket = open(
        &server,
        &format!("/gateway/{id}/connect"),
        "rivet,rivet_encoding.json",
    )
    .await;
    let init = frame(&mut socket).await;
    assert_eq!(
        (&init["tag"], &init["val"]["actorId"]),
        (&json!("Init"), &json!(id))
    );
    socket.send(action(0, "increment", &json!([2]))).await.unwrap();
    let mut tags = Vec::new();
    for _ in 0..3 {
        let frame = frame(&mut socket).await;
        tags.push(match frame["val"]["name"].as_str() {
            Some(name) => name.to_owned(),
            None => frame["val"]["output"].to_string(),
        });
    }
    assert_eq!(tags, ["a", "b", "2"]);
    socket.send(action(1, "nope", &json!([]))).await.unwrap();
    let error = frame(&mut socket).await;
    assert_eq!(error["val"]["code"], "action_not_found");
    assert_eq!(error["val"]["actionId"], json!(["$BigInt", "1"]));
    socket.close(None).await.unwrap();
    server.stopped().await;
}

fn close() -> ConnItem {
    let (code, reason) = (1000, "bye".to_owned());
    ConnItem::Close { code, reason }
}

/// An action may end its own connection, as `destroy` does. Its response comes before the close.
#[tokio::test]
async fn pending_calls_are_answered_before_a_connection_ends() {
    for stops in [false, true] {
        let server = Server::start().await;
        let id = server.actor("echo", "k").await;
        let mut socket = open(&server, &format!("/gateway/{id}/connect"), "rivet").await;
        frame(&mut socket).await;
        socket.send(action(7, "slow", &json!([300]))).await.unwrap();
        let begun = async {
            while !server.memory.was_asked_for("slow") {
                tokio::task::yield_now().await;
            }
        };
        within(begun).await;
        if stops {
            server.stop.cancel();
        } else {
            lock(&server.memory.script).items = vec![(3, close())];
        }
        let answer = frame(&mut socket).await;
        assert_eq!(answer["val"]["id"], json!(["$BigInt", "7"]), "{answer}");
        let ending = if stops {
            (1001, "guard.service_unavailable#draining".into())
        } else {
            (1000, "bye".into())
        };
        assert_eq!(closed(&mut socket).await, ending);
        server.stopped().await;
    }
}

/// A value within the limit as CBOR may be several times as long as JSON.
#[tokio::test]
async fn the_longest_event_reaches_clients_of_json() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    // Half-precision floats: three bytes each, and twenty as text.
    let count = (1 << 20) / 3;
    let head = [&[0x81, 0x9a][..], &u32::to_be_bytes(count)].concat();
    let args = [head, [0xf9, 0, 1].repeat(count as usize)].concat();
    let name = "long".to_owned();
    lock(&server.memory.script).items = vec![(3, ConnItem::Event { name, args })];
    let mut socket = open(&server, &format!("/gateway/{id}/connect"), "rivet").await;
    frame(&mut socket).await;
    let event = frame(&mut socket).await;
    assert_eq!(event["val"]["args"][0].as_array().unwrap().len(), count as usize);
}

#[tokio::test]
async fn the_owner_hears_of_the_end_of_a_connection() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let mut socket = open(&server, &format!("/gateway/{id}/connect"), "rivet").await;
    frame(&mut socket).await;
    drop(socket);
    let disconnected = async {
        let has_left = |server: &Server| {
            let calls = lock(&server.memory.calls);
            calls
                .iter()
                .any(|call| matches!(call.request.op, CallOp::Disconnect { .. }))
        };
        while !has_left(&server) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    within(disconnected).await;
    server.stopped().await;
}

#[tokio::test]
async fn upgrade_completes_despite_errors_and_the_close_frame_names_them() {
    let server = Server::with(Memory::default(), GatewayConfig::default()).await;
    let unknown = "000703ff0123456789abcdef00112233";
    let get = "rvt-namespace=default&rvt-method=get&rvt-key=k";
    for (path, protocols, code, reason) in [
        (
            format!("/gateway/{unknown}/connect"),
            "rivet",
            1011,
            "actor.not_found",
        ),
        ("/gateway/nobody/connect".into(), "rivet", 1011, "actor.not_found"),
        (
            format!("/gateway/counter/connect?{get}"),
            "",
            1011,
            "actor.not_found",
        ),
        (
            format!("/gateway/counter/connect?{get}&rvt-x=1"),
            "rivet",
            1011,
            "guard.query_invalid_params",
        ),
        (
            "/websocket/x".into(),
            "rivet,rivet_target.actor",
            1011,
            "guard.missing_header",
        ),
        ("/nowhere".into(), "rivet", 1011, "guard.no_route"),
        (
            format!("/gateway/{unknown}/elsewhere"),
            "rivet",
            1011,
            "actor.not_found",
        ),
        (
            format!("/gateway/{unknown}/connect"),
            "rivet,rivet_encoding.xml",
            1003,
            "actor.unsupported_websocket_encoding",
        ),
        (
            format!("/gateway/{unknown}/connect"),
            "rivet,rivet_conn_params.%7B",
            1011,
            "params.invalid",
        ),
    ] {
        let mut socket = open(&server, &path, protocols).await;
        assert_eq!(
            closed(&mut socket).await,
            (code, reason.to_owned()),
            "{path} {protocols}"
        );
    }
    let id = server.actor("counter", "k").await;
    let mut socket = open(&server, &format!("/gateway/{id}/websocket/no-entry"), "rivet").await;
    assert_eq!(closed(&mut socket).await, (1011, "user.forbidden".into()));

    // Clients get a new token only if no frame comes before the close.
    let guarded = Server::with(Memory::guarded(), GatewayConfig::default()).await;
    for path in ["connect", "websocket/"] {
        let path = format!("/gateway/{unknown}/{path}");
        let mut socket = open(&guarded, &path, "rivet,rivet_token.wrong").await;
        let Some(Ok(Message::Close(Some(close)))) = within(socket.next()).await else {
            panic!("{path}: no close");
        };
        let said = (u16::from(close.code), close.reason.as_str());
        assert_eq!(said, (1008, "auth.invalid_token"), "{path}");
    }
}

#[tokio::test]
async fn a_rejection_is_a_frame_and_a_close_and_comes_after_a_pause() {
    let server = Server::start().await;
    let begun = tokio::time::Instant::now();
    let query = "rvt-namespace=default&rvt-method=get&rvt-key=k";
    let mut socket = open(&server, &format!("/gateway/counter/connect?{query}"), "rivet").await;
    let error = frame(&mut socket).await;
    assert_eq!(
        (&error["tag"], &error["val"]["actionId"]),
        (&json!("Error"), &Value::Null)
    );
    assert_eq!(closed(&mut socket).await, (1011, "actor.not_found".into()));
    assert!(
        begun.elapsed().as_millis() >= 1000,
        "clients would start over at once"
    );
}

#[tokio::test]
async fn frames_that_are_too_long_or_cannot_be_read_end_the_connection_with_a_reason() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let path = format!("/gateway/{id}/connect");
    let just_over = "x".repeat(64 << 10);
    let far_over = "x".repeat(1 << 20);
    for (message, reason) in [
        (Message::text(just_over + "x"), "message.incoming_too_long"),
        (Message::text(far_over), "message.incoming_too_long"),
        (Message::text("{not json"), "actor.invalid_request"),
        (
            Message::text("{\"body\":{\"tag\":\"Nope\",\"val\":{}}}"),
            "actor.invalid_request",
        ),
        (action(0, &"n".repeat(1000), &json!([])), ""),
    ] {
        let mut socket = open(&server, &path, "rivet").await;
        frame(&mut socket).await;
        // The gateway may refuse the frame and close while this still sends.
        let _sent = socket.send(message).await;
        if reason.is_empty() {
            assert_eq!(frame(&mut socket).await["val"]["code"], "invalid_request");
            continue;
        }
        assert_eq!(closed(&mut socket).await, (1011, reason.to_owned()));
    }
}

#[tokio::test]
async fn raw_messages_pass_as_they_are() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    for message in [Message::text("héllo"), Message::binary(vec![0, 255])] {
        let mut socket = open(&server, &format!("/gateway/{id}/websocket/a/b?c=%2F"), "").await;
        socket.send(message.clone()).await.unwrap();
        assert_eq!(next(&mut socket).await, message);
    }
    let paths: Vec<String> = lock(&server.memory.calls)
        .iter()
        .filter_map(|call| match &call.request.op {
            CallOp::Connect { path, .. } => Some(path.clone()),
            _ => None,
        })
        .collect();
    assert_eq!(paths, ["/websocket/a/b?c=%2F"; 2]);
}

#[tokio::test]
async fn a_socket_is_pinged_as_often_as_the_settings_say_and_lost_after_their_silence() {
    let config = GatewayConfig {
        socket_ping_ms: 100,
        socket_silence_ms: 350,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    let id = server.actor("counter", "k").await;
    for kind in ["connect", "websocket/x"] {
        let mut client = server.connect().await;
        let head = format!(
            "GET /gateway/{id}/{kind} HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\n\
             sec-websocket-version: 13\r\nsec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        client.write_all(head.as_bytes()).await.unwrap();
        let begun = tokio::time::Instant::now();
        // A client that does not even answer pings.
        let mut heard = Vec::new();
        within(client.read_to_end(&mut heard)).await.unwrap();
        let took = begun.elapsed();
        assert!(
            took >= std::time::Duration::from_millis(350),
            "{kind}: lost after {took:?}"
        );
        let pings = heard.windows(2).filter(|frame| frame == &[0x89, 0]).count();
        assert!((3..=4).contains(&pings), "{kind}: {pings} pings");
    }
}

#[tokio::test]
async fn sockets_over_the_limit_are_asked_to_retry_and_a_stop_closes_the_others() {
    let config = GatewayConfig {
        max_sockets: 1,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    let id = server.actor("counter", "k").await;
    let path = format!("/gateway/{id}/connect");
    let mut first = open(&server, &path, "rivet").await;
    frame(&mut first).await;
    let mut second = open(&server, &path, "rivet").await;
    assert_eq!(
        closed(&mut second).await,
        (1011, "guard.service_unavailable#max-sockets=1".into())
    );
    server.stop.cancel();
    // The reason has no dot, so clients connect again without an error for the application.
    assert_eq!(
        closed(&mut first).await,
        (1001, "guard.service_unavailable#draining".into())
    );
    server.stopped().await;
}

#[tokio::test]
async fn invalid_upgrade_gets_an_http_error() {
    let server = Server::start().await;
    let mut stream = server.connect().await;
    let request = b"GET /gateway/x/connect HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade, close\r\nupgrade: websocket\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut answer = vec![0; 12];
    within(stream.read_exact(&mut answer)).await.unwrap();
    assert_eq!(answer, b"HTTP/1.1 400");
}

#[tokio::test]
async fn queue_messages_are_sent_in_every_encoding_and_waiting_ends() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let queue = |name: &str| format!("/gateway/{id}/queue/{name}");
    let answer = server.post(&queue("jobs"), r#"{"body":{"n":1}}"#).await;
    assert_eq!(answer.json(), json!({"status": "completed"}));
    let call = server.memory.last_call();
    let sent = CallOp::Push {
        queue: "jobs".into(),
        body: vec![0xa1, 0x61, b'n', 1],
        wait: Wait::Stored,
    };
    assert_eq!(call.request.op, sent);
    let answer = server.post(&queue("done"), r#"{"body":7,"wait":true}"#).await;
    assert_eq!(answer.json(), json!({"status": "completed", "response": 7}));
    let answer = server
        .post(&queue("parked"), r#"{"body":7,"wait":true,"timeout":100}"#)
        .await;
    assert_eq!(answer.json(), json!({"status": "timedOut"}));
    let bare = [("x-rivet-encoding", "bare")];
    let body = b"\x04\0\x01\x05\0\x01\x01\0";
    let answer = server.send(&format!("POST {}", queue("done")), &bare, body).await;
    assert_eq!(answer.body, b"\x04\0\x09completed\x01\x01\x05");
    let answer = server.post(&queue("jobs"), "no json").await;
    answer.is_error(400, "message/malformed");
}

#[tokio::test]
async fn raw_requests_reach_the_actor_with_their_own_parts() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let headers = [
        ("x-test-one", "1"),
        ("x-rivet-token", "secret"),
        ("te", "trailers"),
    ];
    let line = format!("PATCH /gateway/{id}/request/a/b?x=1&y=%2F");
    let answer = server.send(&line, &headers, b"abc").await;
    // The actor sees two headers: the host, and that of the test.
    assert_eq!(
        (answer.status, answer.body.as_slice()),
        (418, &b"PATCH /a/b?x=1&y=%2F 2"[..])
    );
    assert_eq!(answer.header("x-answer").as_deref(), Some("yes"));
    let query = "rvt-namespace=default&x=1&rvt-method=getOrCreate&rvt-runner=r&rvt-key=k&y=2";
    let answer = server.get(&format!("/gateway/counter/request?{query}")).await;
    assert_eq!(answer.body, b"GET /?x=1&y=2 1");
}

#[tokio::test]
async fn answers_that_have_no_body_have_none_and_those_that_end_nothing_are_refused() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let of = |method: &str, status: u16| format!("{method} /gateway/{id}/request/status/{status}");
    for status in [204, 304] {
        let answer = server.send(&of("GET", status), &[], b"").await;
        assert_eq!((answer.status, answer.header("content-length")), (status, None));
    }
    for status in [100, 101, 103] {
        let refused = server.send(&of("GET", status), &[], b"").await;
        refused.is_error(500, "rivetkit/internal_error");
    }
    let mut stream = server.connect().await;
    let head = request(&of("HEAD", 200), &[("connection", "close")], b"");
    stream.write_all(&head).await.unwrap();
    let mut answer = String::new();
    within(stream.read_to_string(&mut answer)).await.unwrap();
    assert!(answer.contains("content-length: 18\r\n"), "{answer}");
    assert!(answer.ends_with("\r\n\r\n"), "{answer}");
}

#[tokio::test]
async fn long_bodies_stream_both_ways_and_a_refused_body_is_not_read_to_its_end() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let line = format!("PUT /gateway/{id}/request/up");
    let long = vec![b'x'; REQUEST_MAX];
    let answer = server.send(&line, &[], &long).await;
    assert_eq!((answer.status, answer.body.len()), (200, REQUEST_MAX));
    // The reply to a retry of a request whose response was streamed has no body.
    let answer = server.get(&format!("/gateway/{id}/request/lost")).await;
    answer.is_error(502, "guard/answer_lost");
    let long = vec![b'x'; REQUEST_MAX + 1];
    let answer = server.send(&line, &[], &long).await;
    answer.is_error(413, "guard/request_body_too_large");
}
