//! Certificates are replaced and revoked while the nodes run.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use clinch::cli::actors::Counter;
use clinch::{CertBundle, Client, ClientConfig, PeerId};
use tokio::runtime::Runtime;

use super::{THREE, User, path, start};
use crate::cli_https::{TLS, self_signed};
use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{run, stdout_of, text, wait_until};

fn issue(authority: &Path, out: &Path, who: &str) {
    let folders = [
        "cert",
        "issue",
        "--dir",
        authority.to_str().unwrap(),
        "--out",
        out.to_str().unwrap(),
    ];
    stdout_of(&folders.into_iter().chain(who.split(' ')).collect::<Vec<_>>());
}

fn connect(runtime: &Runtime, nodes: &Nodes, dir: &Path, name: &str) -> Result<Client, String> {
    let identity = CertBundle::load(dir, &PeerId::Client(name.into())).unwrap();
    let config = ClientConfig::new(identity, vec![nodes.address(1)]);
    runtime
        .block_on(Client::connect(config))
        .map_err(|error| error.to_string())
}

fn increment(runtime: &Runtime, client: &Client) -> i64 {
    let called = async { client.cluster().get::<Counter>("quic").increment(Some(1)).await };
    runtime.block_on(called).unwrap()
}

/// Ends the load also when the test fails.
struct Ends<'a>(&'a AtomicBool);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn certificates_and_their_authority_are_replaced_under_load_without_a_failed_call_or_a_dropped_socket() {
    let (nodes, runtime) = (Nodes::new(), Runtime::new().unwrap());
    let dir = nodes.dir.path();
    let [certs, next, web] = ["certs", "next", "web"].map(|name| dir.join(name));
    let pems = ["http", "new"].map(|name| std::fs::read_to_string(self_signed(dir, name, 2200)).unwrap());
    let both = dir.join("both.pem");
    std::fs::write(&both, pems.concat()).unwrap();
    let settings = format!("{THREE}\n{TLS}");
    let mut running = start(&nodes, 3, &settings);
    let users = [1, 2, 3].map(|node| User::new(nodes.gateway(node), ""));
    issue(&certs, &web, "--client web");
    let client = connect(&runtime, &nodes, &web, "web").unwrap();
    let mut sockets = users
        .clone()
        .map(|user| user.socket("default", "rawSocket/websocket/"));
    let by_https = |node: u16, trusted: &Path| {
        let url = format!(
            "https://localhost:{}{}",
            nodes.port(node),
            path("default", "counter/action/increment", "https")
        );
        curl(&["--cacert", trusted.to_str().unwrap(), "-d", "{}", &url])
    };

    let (has_ended, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _ends = Ends(&has_ended);
        let load = scope.spawn(|| {
            while !has_ended.load(Ordering::Relaxed) {
                let round = rounds.fetch_add(1, Ordering::Relaxed) + 1;
                assert_eq!(
                    by_https(round as u16 % 3 + 1, &both),
                    (200, format!("{{\"output\":{round}}}"))
                );
                assert_eq!(increment(&runtime, &client), round as i64);
                sockets.iter_mut().for_each(super::Socket::ping);
            }
        });
        let reload_all = |applied: &str| {
            for user in &users {
                assert!(user.run("reload").ends_with(&format!("applied: {applied}\n")));
                let enough = rounds.load(Ordering::Relaxed) + 3;
                wait_until("calls go on", || {
                    (load.is_finished() || rounds.load(Ordering::Relaxed) >= enough).then_some(())
                });
            }
        };
        // The nodes trust both authorities, then have certificates of the new one, and then trust only that.
        stdout_of(&[
            "cert",
            "init",
            "--dir",
            next.to_str().unwrap(),
            "--cluster",
            "shop",
        ]);
        let authorities = [&certs, &next].map(|dir| std::fs::read_to_string(dir.join("ca.pem")).unwrap());
        std::fs::write(certs.join("ca.pem"), authorities.concat()).unwrap();
        issue(&certs, &web, "--client web");
        reload_all("node certificate");
        (1..=3).for_each(|node| issue(&next, &certs, &format!("--node {node}")));
        std::fs::rename(dir.join("new.pem"), dir.join("http.pem")).unwrap();
        assert!(
            users[0]
                .fails("reload", 1)
                .contains("not that of the first certificate")
        );
        std::fs::rename(dir.join("new.key"), dir.join("http.key")).unwrap();
        reload_all("node certificate, gateway certificate");
        connect(&runtime, &nodes, &web, "web").unwrap();
        std::fs::write(certs.join("ca.pem"), &authorities[1]).unwrap();
        reload_all("node certificate");
    });

    assert!((1..=3).all(|node| by_https(node, &dir.join("http.pem")).0 == 200));
    assert!(
        connect(&runtime, &nodes, &web, "web").is_err(),
        "the old authority counts"
    );
    issue(&next, &next, "--client web");
    connect(&runtime, &nodes, &next, "web").unwrap();
    // A node that starts knows only the new authority, and dials and accepts the two that have reloaded.
    drop(running.pop());
    let _third = nodes.start(3, &settings);
    nodes.wait_for(3, "/ready?shards=all", 200, "ready");
}

#[test]
fn certificate_that_expires_soon_is_named_everywhere_until_it_is_replaced() {
    let nodes = Nodes::new();
    let certs = nodes.dir.path().join("certs");
    issue(&certs, &certs, "--node 2 --days 10");
    let running = start(&nodes, 2, "");
    let [first, second] = [1, 2].map(|node| User::new(nodes.gateway(node), ""));
    let warning = "the certificate of node 2 expires in 9 days";
    assert!(first.run("status").contains(warning));
    assert!(text(&run(&first.args("doctor")).stdout).contains(warning));
    assert!(running[1].stderr().contains("expires soon") && !running[0].stderr().contains("expires soon"));
    let end = first.json("status")["certificates"][1]["expires"]
        .as_u64()
        .unwrap()
        / 1000;
    let metric = format!("clinch_certificate_expiry_timestamp_seconds{{certificate=\"node\"}} {end}\n");
    assert!(nodes.get(2, "/metrics").1.contains(&metric));

    issue(&certs, &certs, "--node 2 --days 31");
    second.run("reload");
    assert!(!first.run("status").contains("certificate") && !nodes.get(2, "/metrics").1.contains(&metric));
}

#[test]
fn revoked_client_is_disconnected_and_stays_refused_after_a_restart() {
    let (nodes, runtime) = (Nodes::new(), Runtime::new().unwrap());
    let (certs, admin) = (nodes.dir.path().join("certs"), User::new(nodes.gateway(1), ""));
    let node = start(&nodes, 1, "");
    let [web, other] = ["web", "other"].map(|name| {
        issue(&certs, &certs, &format!("--client {name}"));
        connect(&runtime, &nodes, &certs, name).unwrap()
    });
    assert_eq!(increment(&runtime, &web), 1);
    admin.run("cert revoke --client web");
    let refused = async { web.cluster().get::<Counter>("quic").increment(Some(1)).await };
    let refused =
        runtime.block_on(async { tokio::time::timeout(std::time::Duration::from_secs(1), refused).await });
    assert!(!matches!(refused, Ok(Ok(_))));
    drop(web);
    assert_eq!(increment(&runtime, &other), 2);

    drop(node);
    let _node = start(&nodes, 1, "");
    let said = connect(&runtime, &nodes, &certs, "web").err().unwrap();
    assert!(said.contains("is revoked"), "{said}");
    admin.run("cert revoke --client web --undo");
    connect(&runtime, &nodes, &certs, "web").unwrap();
}

#[test]
#[ignore = "a soak: waits a minute"]
fn certificate_files_are_noticed_without_a_reload() {
    let nodes = Nodes::new();
    let (dir, certs) = (nodes.dir.path(), nodes.dir.path().join("certs"));
    self_signed(dir, "http", 2200);
    let node = start(&nodes, 1, TLS).remove(0);
    issue(&certs, &certs, "--node 1");
    let new = self_signed(dir, "http", 2200);
    let health = format!("https://localhost:{}/health", nodes.port(1));
    wait_until("the gateway has a new certificate", || {
        node.stderr().contains("of the gateway is replaced").then_some(())
    });
    assert!(node.stderr().contains("of the node is replaced"));
    assert_eq!(curl(&["--cacert", &new, &health]).0, 200);
}
