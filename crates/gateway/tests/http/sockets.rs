//! Connections: both versions of HTTP, limits, slow clients, and the stop of the gateway.

use std::time::Duration;

use bytes::Bytes;
use clinch_gateway::GatewayConfig;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::client::{Answer, Server, request, within};
use crate::support::memory::Memory;

/// Reads until the gateway closes the connection, also with a reset.
async fn closed(stream: &mut TcpStream) {
    let mut buffer = [0; 1024];
    within(async { while let Ok(1..) = stream.read(&mut buffer).await {} }).await;
}

/// Connects again and again until a connection is admitted.
async fn served(server: &Server) {
    within(async {
        loop {
            let mut stream = server.connect().await;
            if stream
                .write_all(&request("GET /metadata", &[], b""))
                .await
                .is_err()
            {
                continue;
            }
            if Answer::read(&mut stream).await.status == 200 {
                break;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn one_connection_serves_many_requests() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let mut stream = server.connect().await;
    for count in 1..=3 {
        let line = format!("POST /gateway/{id}/action/increment");
        stream
            .write_all(&request(&line, &[], b"{\"args\":[1]}"))
            .await
            .unwrap();
        let answer = within(Answer::read(&mut stream)).await;
        assert_eq!(answer.json(), json!({"output": count}));
    }
}

#[tokio::test]
async fn http_2_with_prior_knowledge_works_on_the_same_port() {
    let server = Server::start().await;
    let id = server.actor("counter", "k").await;
    let client: Client<_, Full<Bytes>> = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let uri = format!("http://{}/gateway/{id}/action/increment", server.address);
    for count in 1..=2 {
        let body = Full::new(Bytes::from_static(b"{\"args\":[1]}"));
        // Browsers split cookies into several headers, and HTTP/2 has the host in a field of its own.
        let request = hyper::Request::post(&uri)
            .header("cookie", "a=1")
            .header("cookie", "b=2");
        let answer = within(client.request(request.body(body).unwrap())).await.unwrap();
        assert_eq!(answer.version(), hyper::Version::HTTP_2);
        let headers = server.memory.last_call().request.client.unwrap().headers;
        let said = |name: &str| {
            headers
                .iter()
                .filter(|(n, _)| n == name)
                .map(|(_, v)| v.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(said("cookie"), ["a=1; b=2"]);
        assert_eq!(said("host"), [server.address.to_string()]);
        let body = answer.into_body().collect().await.unwrap().to_bytes();
        assert_eq!(body, format!("{{\"output\":{count}}}"));
    }
    drop(client);
    server.stopped().await;
}

#[tokio::test]
async fn connection_over_the_limit_is_refused_until_another_closes() {
    let config = GatewayConfig {
        max_connections: 1,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    let mut first = server.connect().await;
    first.write_all(&request("GET /health", &[], b"")).await.unwrap();
    assert_eq!(within(Answer::read(&mut first)).await.status, 200);
    let mut second = server.connect().await;
    let refused = within(Answer::read(&mut second)).await;
    refused.is_error(503, "guard/overloaded");
    closed(&mut second).await;
    drop(first);
    served(&server).await;
}

#[tokio::test]
async fn a_quiet_connection_makes_room_for_a_new_one_and_one_with_a_request_does_not() {
    let config = GatewayConfig {
        max_connections: 2,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    let id = server.actor("echo", "k").await;
    let mut busy = server.connect().await;
    let call = format!("POST /gateway/{id}/action/slow");
    busy.write_all(&request(&call, &[], b"{\"args\":[3000,1]}"))
        .await
        .unwrap();
    let mut quiet = server.connect().await;
    // Refused until the idle connection has been idle for a second.
    served(&server).await;
    closed(&mut quiet).await;
    assert_eq!(within(Answer::read(&mut busy)).await.status, 200);
}

#[tokio::test]
async fn a_client_that_does_not_finish_its_headers_is_cut_off() {
    let config = GatewayConfig {
        header_read_timeout_ms: 100,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    // Nothing, half a version, half an HTTP/2 preface, half the headers, and idle after a response.
    for start in ["", "P", "PRI * HTTP/2.0\r\n", "GET /health HTTP/1.1\r\nhost:"] {
        let mut stream = server.connect().await;
        stream.write_all(start.as_bytes()).await.unwrap();
        closed(&mut stream).await;
    }
    let mut idle = server.connect().await;
    idle.write_all(&request("GET /health", &[], b"")).await.unwrap();
    assert_eq!(within(Answer::read(&mut idle)).await.status, 200);
    closed(&mut idle).await;
}

#[tokio::test]
async fn a_body_that_does_not_arrive_is_given_up() {
    let config = GatewayConfig {
        body_read_timeout_ms: 100,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::recording(), config).await;
    let id = server.actor("counter", "k").await;
    let head = format!(
        "POST /gateway/{id}/action/increment HTTP/1.1\r\nhost: localhost\r\ncontent-length: 12\r\n\r\n{{"
    );
    server
        .raw(head.as_bytes())
        .await
        .is_error(408, "message/incoming_timed_out");
}

#[tokio::test]
async fn body_memory_counts_received_bytes_and_its_error_names_the_limit() {
    let config = GatewayConfig {
        max_large_bodies: 1,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::recording(), config).await;
    let body = |key: &str, len: usize| {
        let wish = json!({"name": "counter", "key": key});
        format!("{wish}{}", " ".repeat(len))
    };
    let large = body("held", 5 << 20);
    let whole = request("PUT /actors", &[], large.as_bytes());
    // Only a small part of this body was received, so there is memory for all of another.
    let (first, rest) = whole.split_at(200_000);
    let mut held = server.connect().await;
    held.write_all(first).await.unwrap();
    let other = body("other", 5 << 20);
    let answer = server.send("PUT /actors", &[], other.as_bytes()).await;
    assert_eq!(answer.status, 200);
    // All but the end of the body: its memory is reserved as soon as the gateway has read it.
    let (most, end) = rest.split_at(rest.len() - 1);
    held.write_all(most).await.unwrap();
    let refused = within(async {
        loop {
            let answer = server.send("PUT /actors", &[], other.as_bytes()).await;
            if answer.status != 200 {
                break answer;
            }
        }
    })
    .await;
    refused.is_error(503, "actor/overloaded");
    refused.message_has("memory for large requests is full: 1 ");
    // Small bodies reserve no memory.
    let small = body("small", 60_000);
    assert_eq!(
        server.send("PUT /actors", &[], small.as_bytes()).await.status,
        200
    );
    held.write_all(end).await.unwrap();
    assert_eq!(within(Answer::read(&mut held)).await.status, 200);
    assert_eq!(
        server.send("PUT /actors", &[], other.as_bytes()).await.status,
        200
    );
}

#[tokio::test]
async fn headers_over_the_limit_are_refused() {
    let config = GatewayConfig {
        max_header_bytes: 8192,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::default(), config).await;
    let long = "x".repeat(20_000);
    let answer = server.send("GET /health", &[("x-long", &long)], b"").await;
    assert_eq!(answer.status, 431);
}

/// A gateway that admits one concurrent request, and an actor.
async fn one_in_flight() -> (Server, String) {
    let config = GatewayConfig {
        max_in_flight: 1,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::recording(), config).await;
    let id = server.actor("echo", "k").await;
    server.memory.last_call();
    (server, id)
}

/// A request that has reached its actor.
async fn begun(server: &Server, path: &str, body: &str) -> TcpStream {
    let mut stream = server.connect().await;
    let request = request(&format!("POST {path}"), &[], body.as_bytes());
    stream.write_all(&request).await.unwrap();
    within(async {
        while server.memory.calls.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    stream
}

#[tokio::test]
async fn senders_that_wait_take_no_place_of_a_call() {
    let (server, id) = one_in_flight().await;
    let (queue, message) = (format!("/gateway/{id}/queue/late"), r#"{"body":1,"wait":true}"#);
    let _waiting = begun(&server, &queue, message).await;
    let called = server.post(&format!("/gateway/{id}/action/argCount"), "{}").await;
    assert_eq!(called.status, 200);
    let refused = server.post(&queue, message).await;
    refused.is_error(503, "actor/overloaded");
    assert_eq!(server.post(&queue, r#"{"body":1}"#).await.status, 200);
}

#[tokio::test]
async fn requests_over_the_limit_are_refused_and_health_is_not() {
    let (server, id) = one_in_flight().await;
    let slow = begun(
        &server,
        &format!("/gateway/{id}/action/slow"),
        r#"{"args":[60000,1]}"#,
    )
    .await;
    let refused = server.post(&format!("/gateway/{id}/action/argCount"), "{}").await;
    refused.is_error(503, "actor/overloaded");
    assert_eq!(refused.header("retry-after").as_deref(), Some("1"));
    assert_eq!(server.get("/health").await.status, 200);
    // A client that disconnects releases its permit.
    drop(slow);
    within(async {
        while server
            .post(&format!("/gateway/{id}/action/argCount"), "{}")
            .await
            .status
            != 200
        {}
    })
    .await;
}

#[tokio::test]
async fn a_call_without_an_answer_ends_as_perhaps_done() {
    let config = GatewayConfig {
        call_timeout_ms: 50,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::recording(), config).await;
    let id = server.actor("echo", "k").await;
    let answer = server
        .post(&format!("/gateway/{id}/action/slow"), "{\"args\":[60000,1]}")
        .await;
    answer.is_error(504, "guard/request_timeout");
}

#[tokio::test]
async fn a_stop_lets_requests_in_flight_end_and_takes_no_new_connection() {
    let server = Server::start().await;
    let id = server.actor("echo", "k").await;
    server.memory.last_call();
    let mut slow = server.connect().await;
    let mut idle = server.connect().await;
    idle.write_all(&request("GET /health", &[], b"")).await.unwrap();
    within(Answer::read(&mut idle)).await;
    let line = format!("POST /gateway/{id}/action/slow");
    slow.write_all(&request(&line, &[], b"{\"args\":[300,\"done\"]}"))
        .await
        .unwrap();
    within(async {
        while server.memory.calls.lock().unwrap().is_empty() {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let address = server.address;
    let (answer, ()) = tokio::join!(within(Answer::read(&mut slow)), server.stopped());
    assert_eq!(answer.json(), json!({"output": "done"}));
    closed(&mut idle).await;
    assert!(TcpStream::connect(address).await.is_err());
}

#[tokio::test]
async fn a_stop_answers_the_first_request_of_a_connection_that_it_has_not_accepted_yet() {
    let server = Server::start().await;
    // This thread also runs the gateway, so the connection waits at the listener.
    let mut early = std::net::TcpStream::connect(server.address).unwrap();
    std::io::Write::write_all(&mut early, &request("GET /health", &[], b"")).unwrap();
    server.stopped().await;
    let mut answer = String::new();
    std::io::Read::read_to_string(&mut early, &mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

#[tokio::test]
async fn a_stop_tells_requests_that_do_not_end_that_they_were_perhaps_done() {
    let config = GatewayConfig {
        drain_timeout_ms: 200,
        ..GatewayConfig::default()
    };
    let server = Server::with(Memory::recording(), config).await;
    let id = server.actor("echo", "k").await;
    server.memory.last_call();
    let mut slow = begun(
        &server,
        &format!("/gateway/{id}/action/slow"),
        r#"{"args":[60000,1]}"#,
    )
    .await;
    let (answer, stopped) = tokio::join!(
        within(Answer::read(&mut slow)),
        tokio::time::timeout(Duration::from_secs(10), server.stopped())
    );
    answer.is_error(504, "guard/request_timeout");
    stopped.expect("the drain has an end");
    closed(&mut slow).await;
}
