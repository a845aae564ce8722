//! A node that a program starts from a file, without the commands: its settings, its reloads, and the program's routes.

use std::net::SocketAddr;

use axum::Router;
use axum::extract::ConnectInfo;
use axum::routing::get;
use clinch::cli::load_config;
use clinch::prelude::*;
use clinch::{Settings, Sha256, TokenConfig, TokenKind, Tuning};
use tokio::runtime::Runtime;

use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{PATIENCE, stdout_of};

const ALONE: &str = "cluster.replicas = 1\ncluster.shards = 1\n";

#[test]
fn embedded_node_obeys_its_whole_file_however_it_is_loaded() {
    let runtime = Runtime::new().unwrap();
    for way in ["settings", "other folder", "other proposer", "tuning"] {
        let nodes = Nodes::new();
        // `load_config` has always accepted values outside their range.
        let invalid = if way == "settings" {
            ""
        } else {
            "storage.log-mib = 8\n"
        };
        let file = nodes.configure(
            1,
            &format!("{ALONE}{invalid}auth = 'tokens'\nstorage.engine = 'redb'"),
        );
        let changed = |change: fn(&mut NodeConfig)| {
            let mut config = load_config(&file).unwrap();
            change(&mut config);
            Registry::new().node(config)
        };
        let builder = match way {
            "settings" => Registry::new().node_from(Settings::load(&file).unwrap()),
            "other folder" => changed(|config| config.data_dir.set_file_name("other")),
            "other proposer" => changed(|config| config.proposer = Default::default()),
            _ => {
                let mut tuning = Tuning::default();
                tuning.http.stop_delay_ms = 0;
                changed(|_| {}).tuning(tuning)
            }
        };
        let node = runtime.block_on(builder.start()).unwrap();
        assert_eq!(nodes.increment(1, "a").0, 401, "{way}");
        assert_eq!(node.status()["engine"], "redb", "{way}");
        runtime.block_on(node.stop());
    }
}

#[test]
fn embedded_node_reloads_its_file_and_keeps_the_changes_of_its_program() {
    let (runtime, nodes) = (Runtime::new().unwrap(), Nodes::new());
    let token = |text: &str| {
        let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
        TokenConfig {
            kind: TokenKind::Admin,
            namespace: None,
            sha256: Sha256(hash.as_ref().try_into().unwrap()),
        }
    };
    let configure = |text| {
        nodes.configure(
            1,
            &format!("{ALONE}[[tokens]]\n{}", toml::to_string(&token(text)).unwrap()),
        )
    };
    let mut settings = Settings::load(configure("old")).unwrap();
    settings.node.tokens.push(token("program"));
    settings.node.zone = "here".into();
    let node = runtime
        .block_on(Registry::new().node_from(settings).start())
        .unwrap();
    runtime.block_on(node.ready(PATIENCE)).unwrap();
    let gateway = nodes.gateway(1);
    let works = |token| curl(&[&format!("{gateway}/cluster"), "--oauth2-bearer", token]).0 == 200;
    assert_eq!(["old", "new", "program"].map(works), [true, false, true]);
    configure("new");
    let said = stdout_of(&["reload", "--gateway", &gateway, "--token", "program"]);
    assert!(said.contains("tokens") && !said.contains("zone"), "{said}");
    assert_eq!(["old", "new", "program"].map(works), [false, true, true]);
    runtime.block_on(node.stop());
}

#[test]
fn embedded_routes_get_only_the_paths_that_the_gateway_does_not_use() {
    async fn fails() {
        panic!("on purpose")
    }
    let (runtime, nodes) = (Runtime::new().unwrap(), Nodes::new());
    let settings = Settings::load(nodes.configure(1, &format!("{ALONE}auth = 'tokens'"))).unwrap();
    let from = async |ConnectInfo(from): ConnectInfo<SocketAddr>| from.ip().to_string();
    let builder = Registry::new()
        .node_from(settings)
        .routes(move |_| {
            Router::new()
                .route("/from", get(from))
                .route("/fails", get(fails))
                .route("/auth/tokens/inspect", get(async || "mine"))
        })
        .routes(|node| {
            Router::new()
                .nest_service("/api", node.router())
                .fallback(async || "mine")
        });
    let node = runtime.block_on(builder.start()).unwrap();
    assert_eq!(nodes.get(1, "/fails").0, 500);
    assert_eq!(nodes.get(1, "/from").1, "127.0.0.1");
    for path in [
        "/",
        "/clusters",
        "/a/cluster",
        "/auth/login",
        "/auth/tokens/inspect",
    ] {
        assert_eq!(nodes.get(1, path), (200, "mine".into()), "{path}");
    }
    for path in [
        "/cluster",
        "/api/cluster",
        "/actors",
        "/metrics",
        "/runners",
        "/auth/tokens",
    ] {
        assert_eq!(nodes.get(1, path).0, 401, "{path}");
    }
    assert_eq!(curl(&[&nodes.gateway(1), "-H", "x-rivet-target: actor"]).0, 401);
    runtime.block_on(node.stop());
}

#[test]
fn embedded_routes_answer_503_while_the_node_starts() {
    let (runtime, nodes) = (Runtime::new().unwrap(), Nodes::new());
    let joining = Registry::new().node_from(Settings::load(nodes.configure(2, "")).unwrap());
    runtime.spawn(joining.routes(|_| Router::new()).start());
    nodes.wait_for(2, "/mine", 503, "this node is starting");
}
