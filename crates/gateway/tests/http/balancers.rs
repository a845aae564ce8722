//! A gateway behind a load balancer: its probes, and the addresses of its clients.

use std::sync::Arc;
use std::time::Duration;

use clinch_gateway::{GatewayConfig, OpenTo, Router, Routes, serve_one};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::SetOnce;

use crate::client::{Answer, Server, request, within};
use crate::support::memory::{Memory, lock};

#[tokio::test]
async fn probes_are_answered_beyond_every_limit_of_connections() {
    for (max_connections, max_connections_per_address) in [(1, 0), (10, 1)] {
        let config = GatewayConfig {
            max_connections,
            max_connections_per_address,
            ..GatewayConfig::default()
        };
        let server = Server::with(Memory::recording(), config).await;
        let call =
            "POST /gateway/echo/action/slow?rvt-namespace=default&rvt-method=getOrCreate&rvt-runner=default";
        let mut busy = server.connect().await;
        busy.write_all(&request(call, &[], br#"{"args":[60000,1]}"#))
            .await
            .unwrap();
        within(async {
            while lock(&server.memory.calls).is_empty() {
                tokio::task::yield_now().await;
            }
        })
        .await;
        // More than the gateway keeps open to look for probes.
        let mut silent = Vec::new();
        for _ in 0..200 {
            silent.push(server.connect().await);
        }
        for probe in ["/health", "/ready"] {
            assert_eq!(server.get(probe).await.status, 200, "{probe}");
        }
        server
            .send(call, &[], b"{}")
            .await
            .is_error(503, "guard/overloaded");
        let as_probe = [("x-rivet-target", "actor")];
        server
            .send("GET /health", &as_probe, b"")
            .await
            .is_error(503, "guard/overloaded");
        for stream in &mut silent {
            within(Answer::read(stream))
                .await
                .is_error(503, "guard/overloaded");
        }
    }
}

/// Whether a hundred requests in a row are within the rate of their addresses.
async fn all_pass(server: &Server, path: &str, forwarded: impl Fn(u8) -> String) -> bool {
    for number in 0..100 {
        let headers = [("x-forwarded-for", &*forwarded(number))];
        match server.send(&format!("GET {path}"), &headers, b"").await.status {
            200 => {}
            429 => return false,
            other => panic!("status {other}"),
        }
    }
    true
}

#[tokio::test]
async fn the_client_that_a_trusted_proxy_names_counts_for_the_limits() {
    let config = GatewayConfig {
        max_requests_per_second_per_address: 1,
        ..GatewayConfig::default()
    };
    let many = |number| format!("192.0.2.{number}");
    let direct = Server::serving(OpenTo::Anybody, Memory::default(), config.clone()).await;
    assert!(
        !all_pass(&direct, "/metadata", many).await,
        "anyone may write the header"
    );
    assert!(all_pass(&direct, "/ready", many).await);

    let proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let behind = Server::behind(proxies, Memory::guarded(), config).await;
    assert!(all_pass(&behind, "/metadata", many).await);
    let disguised = |number| format!("203.0.113.{number}, 198.51.100.1");
    assert!(!all_pass(&behind, "/metadata", disguised).await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_outlasts_that_of_a_load_balancer() {
    let (mut client, stream) = tokio::io::duplex(4096);
    let config = GatewayConfig::default();
    let routes = Routes::new(Arc::new(Memory::default()), config.clone());
    let served = serve_one(stream, routes, &config, Default::default(), Default::default());
    let asking = async {
        for _ in 0..2 {
            tokio::time::sleep(Duration::from_secs(65)).await;
            client
                .write_all(&request("HEAD /health", &[], b""))
                .await
                .unwrap();
            let mut answer = Vec::new();
            client.read_buf(&mut answer).await.unwrap();
            assert!(answer.starts_with(b"HTTP/1.1 200"));
            while !answer.ends_with(b"\r\n\r\n") {
                assert!(client.read_buf(&mut answer).await.unwrap() > 0);
            }
        }
    };
    tokio::select! {
        () = served => panic!("the gateway has closed the connection"),
        () = asking => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_a_moment_for_a_node_that_starts_and_a_probe_does_not() {
    let saying = |text: &'static str| Routes::from(Router::new().fallback(move || async move { text }));
    let later = Arc::new(SetOnce::new());
    let routes = saying("starting").until(later.clone());
    let ask = async |path: &str| {
        let (mut client, stream) = tokio::io::duplex(4096);
        let bytes = request(&format!("GET {path}"), &[("connection", "close")], b"");
        client.write_all(&bytes).await.unwrap();
        let config = GatewayConfig::default();
        serve_one(
            stream,
            routes.clone(),
            &config,
            Default::default(),
            Default::default(),
        )
        .await;
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        answer
    };
    assert!(ask("/actors").await.ends_with("starting"));
    let start = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(later.set(saying("running")).is_ok());
    };
    let (probe, other, ()) = tokio::join!(ask("/ready"), ask("/actors"), start);
    assert!(
        probe.ends_with("starting") && other.ends_with("running"),
        "{probe} {other}"
    );
}
