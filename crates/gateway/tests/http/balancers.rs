//! A gateway behind a load balancer: its probes, and the addresses of its clients.

use clinch_gateway::GatewayConfig;
use tokio::io::AsyncWriteExt;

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
    let direct = Server::with(Memory::default(), config.clone()).await;
    assert!(
        !all_pass(&direct, "/metadata", many).await,
        "anyone may write the header"
    );
    assert!(all_pass(&direct, "/ready", many).await);

    let proxies = vec!["127.0.0.0/8".parse().unwrap()];
    let behind = Server::behind(proxies, Memory::default(), config).await;
    assert!(all_pass(&behind, "/metadata", many).await);
    let disguised = |number| format!("203.0.113.{number}, 198.51.100.1");
    assert!(!all_pass(&behind, "/metadata", disguised).await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_connection_outlasts_that_of_a_load_balancer() {
    use tokio::io::AsyncReadExt as _;
    let (mut client, stream) = tokio::io::duplex(4096);
    let config = GatewayConfig::default();
    let routes = clinch_gateway::Routes::new(std::sync::Arc::new(Memory::default()), config.clone());
    let served = clinch_gateway::serve_one(stream, routes, &config, Default::default(), Default::default());
    let asking = async {
        for _ in 0..2 {
            tokio::time::sleep(std::time::Duration::from_secs(65)).await;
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
