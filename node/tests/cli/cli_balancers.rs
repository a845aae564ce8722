//! Runs nginx and haproxy with the configurations of `docs/guide/balancers.md`, in front of three nodes.

use std::path::PathBuf;
use std::process::Command;

use crate::cli_support::nodes::{MAKE, Nodes, curl};
use crate::cli_support::{Running, lives, wait_until};

const PAGE: &str = include_str!("../../../docs/guide/balancers.md");
/// The ports of the balancers, counted like those of nodes.
const NGINX: u16 = 4;
const HAPROXY: u16 = 5;

/// The first block of the page in this language, with the addresses of this machine. Only the way to the nodes has TLS here.
fn block(nodes: &Nodes, language: &str, port: u16) -> String {
    let (_, rest) = PAGE.split_once(&format!("```{language}\n")).unwrap();
    let mut text = rest.split("```").next().unwrap().replace("10.0.0.9", "127.0.0.1");
    for node in 1..=3 {
        text = text.replace(
            &format!("10.0.0.{node}:6420"),
            &format!("127.0.0.1:{}", nodes.port(node)),
        );
    }
    let (front, certs) = (
        format!("127.0.0.1:{}", nodes.port(port)),
        nodes.dir.path().join("certs"),
    );
    text.replace(":443 ssl crt /etc/ssl/clinch/public.pem", &front)
        .replace("443 ssl;", &format!("{front};"))
        .replace(" ssl_certificate", " #")
        .replace("/etc/ssl/clinch", certs.to_str().unwrap())
}

fn installed(name: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = std::env::split_paths(&path).chain(["/usr/sbin".into()]);
    folders
        .map(|folder| folder.join(name))
        .find(|file| file.is_file())
        .unwrap_or_else(|| panic!("{name} is not installed"))
}

fn start_balancers(nodes: &Nodes, nginx: PathBuf, haproxy: PathBuf) -> [Running; 2] {
    let dir = nodes.dir.path();
    let folders =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path temp;"));
    let whole = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}\nhttp {{ access_log off; {}\n{}}}",
        folders.concat(),
        block(nodes, "nginx", NGINX)
    );
    std::fs::write(dir.join("nginx.conf"), whole).unwrap();
    std::fs::write(dir.join("haproxy.cfg"), block(nodes, "haproxy", HAPROXY)).unwrap();
    let (mut nginx, mut haproxy) = (Command::new(nginx), Command::new(haproxy));
    nginx.arg("-p").arg(dir).args(["-c", "nginx.conf"]);
    haproxy.args(["-db", "-f"]).arg(dir.join("haproxy.cfg"));
    [(nginx, "nginx.log"), (haproxy, "haproxy.log")]
        .map(|(command, log)| Running::start_command(command, dir.join(log)))
}

/// Starts `curl` for a response that does not end, from this client address.
fn stream(nodes: &Nodes, client: &str, args: &[&str]) -> Running {
    let mut command = Command::new("curl");
    command
        .args(["-sN", "--noproxy", "*", "--interface", client])
        .args(args);
    Running::start_command(command, nodes.dir.path().join("curl.log"))
}

#[test]
#[ignore = "needs nginx and haproxy"]
fn the_configurations_of_the_guide_pass_streams_and_lose_no_call_at_a_stop() {
    let [nginx, haproxy] = ["nginx", "haproxy"].map(installed);
    let nodes = Nodes::new();
    let settings = format!(
        "cluster.expect-nodes = 3\n{}max-in-flight-per-actor = 1",
        block(&nodes, "toml", 0)
    );
    let [_first, _second, mut third] = [1, 2, 3].map(|node| {
        nodes.start(
            node,
            &format!("{settings}\ncert = 'certs/node-{node}.pem'\nkey = 'certs/node-{node}.key'"),
        )
    });
    (1..=3).for_each(|node| nodes.wait_for(node, "/ready", 200, ""));
    let balancers = start_balancers(&nodes, nginx, haproxy);

    for balancer in [NGINX, HAPROXY] {
        nodes.wait_for(balancer, "/ready", 200, "");
        let at = |path: &str| format!("{}/gateway/{path}?{MAKE}={balancer}", nodes.gateway(balancer));
        for node in 1..=3 {
            // From its first answer on, a gateway counts the requests for an actor under one name.
            let hits = format!("/gateway/rawHttp/request/hits?{MAKE}={balancer}");
            assert_eq!(nodes.get(node, &hits).0, 200);
        }
        let events = stream(&nodes, "127.0.0.2", &[&at("rawHttp/request/ticks")]);
        while events.line() != "data: 0" {}
        let hits = |client: &str| curl(&["--interface", client, &at("rawHttp/request/hits")]).0;
        wait_until("the client is at its limit", || {
            (hits("127.0.0.2") == 429).then_some(())
        });
        assert_eq!(
            [(); 6].map(|()| hits("127.0.0.3")),
            [200; 6],
            "another client is not"
        );

        let upgrade = [
            "Connection: Upgrade",
            "Upgrade: websocket",
            "Sec-WebSocket-Version: 13",
            "Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==",
        ];
        let (headers, url) = (
            upgrade.map(|header| ["-H", header]).concat(),
            at("counter/connect"),
        );
        let socket = stream(&nodes, "127.0.0.4", &[&headers[..], &["-D", "-", &url]].concat());
        assert!(socket.line().starts_with("HTTP/1.1 101"));
    }
    let ticks = format!("{}/gateway/rawHttp/request/ticks?{MAKE}=direct", nodes.gateway(1));
    let direct = stream(&nodes, "127.0.0.2", &["-i", &ticks]);
    let mut head = std::iter::repeat_with(|| direct.line()).take_while(|line| !line.is_empty());
    assert!(head.any(|line| line == "x-accel-buffering: no"));

    third.signal(libc::SIGTERM);
    let (mut count, mut rounds_left) = (0, 6);
    while rounds_left > 0 {
        rounds_left -= usize::from(!lives(third.pid()));
        for balancer in [NGINX, HAPROXY] {
            count += 1;
            let logs = balancers.each_ref().map(Running::stderr);
            assert_eq!(
                nodes.increment(balancer, "a"),
                (200, format!("{{\"output\":{count}}}")),
                "{logs:?}"
            );
        }
    }
    assert_eq!(third.wait(), Some(0));
}
