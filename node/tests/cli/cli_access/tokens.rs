//! The tokens of a cluster, and the audit log.

use std::io::Read as _;
use std::process::{Command, Stdio};

use base64::Engine as _;
use serde_json::json;

use super::{THREE, User, file_token, path, start};
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, clinch, text, wait_until};

const REFUSED: &str = "1008 auth.invalid_token";

#[test]
fn token_works_at_all_gateways_until_it_is_revoked_and_then_its_sockets_close() {
    let nodes = Nodes::new();
    let mut running = start(&nodes, 3, THREE);
    let at = |node, token: &str| User::new(nodes.gateway(node), token);
    let mut open_socket = at(3, "").socket("default", "rawSocket/websocket/");
    let admin = at(1, &at(1, "").run("tokens create --kind admin"));
    assert_eq!(open_socket.next(), Err(REFUSED.into()));
    assert!((1..=3).all(|node| at(node, "").increment("default").0 == 401));

    // A program sets up a tenant.
    assert_eq!(admin.request("PUT", "/namespaces", r#"{"name":"shop"}"#).0, 200);
    let new = json!({ "kind": "secret", "namespace": "shop", "expires": "90d", "note": "web\u{1b}servers" });
    let (_, made) = admin.request("POST", "/cluster/tokens", &new.to_string());
    let (id, shop) = (
        made["id"].as_str().unwrap(),
        at(2, made["token"].as_str().unwrap()),
    );
    assert_eq!(shop.increment("shop").0, 200);
    assert_eq!(shop.increment("default").0, 403);
    assert!(shop.fails("tokens create --kind admin", 1).contains("forbidden"));
    assert_eq!(
        at(2, &format!("clinch_{id}_{}", "0".repeat(64)))
            .increment("shop")
            .0,
        401
    );
    assert_unknown_parameters_change_nothing(&admin, &shop);
    let listed = admin.run("tokens ls");
    assert!(
        listed.lines().count() == 3 && listed.contains(id) && !listed.contains('\u{1b}'),
        "{listed}"
    );
    let mut unwritten = clinch(&admin.args("tokens create --kind metrics"));
    let full = std::fs::File::create("/dev/full").unwrap();
    let said = text(&unwritten.stdout(full).output().unwrap().stderr);
    let advice = said
        .split("`clinch ")
        .nth(1)
        .and_then(|rest| rest.split('`').next());
    assert!(admin.run(advice.expect(&said)).contains("revoked"));

    let mut sockets = ["counter/connect", "rawSocket/websocket/"].map(|below| shop.socket("shop", below));
    let mut other = at(2, &admin.token).socket("shop", "rawSocket/websocket/");
    let url = format!(
        "{}{}&rvt-token={}",
        shop.gateway,
        path("shop", "rawHttp/request/ticks", "a"),
        shop.token
    );
    let mut events = Command::new("curl");
    let mut events = events
        .args(["-sN", "--noproxy", "*", &url])
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    events.stdout.as_mut().unwrap().read_exact(&mut [0; 7]).unwrap();
    drop(running.pop());
    let revoked = admin.json(&format!("tokens revoke {}", shop.token));
    assert_eq!(
        (&revoked["revoked"], &revoked["unreached"]),
        (&json!(id), &json!([3]))
    );
    assert_eq!(shop.increment("shop").0, 401);
    sockets
        .iter_mut()
        .for_each(|socket| assert_eq!(socket.next(), Err(REFUSED.into())));
    let ended = wait_until("the events end", || events.try_wait().unwrap());
    assert!(!ended.success(), "the stream looks complete");
    other.ping();

    assert_audited(&running, &admin, &shop);
    assert!(!listed.contains(&shop.token[24..]), "{listed}");

    // Node 3 has missed the revocation.
    running.push(nodes.start(3, THREE));
    wait_until("node 3 refuses the token", || {
        let status = at(3, &shop.token).increment("shop").0;
        assert!(matches!(status, 0 | 401 | 503), "{status}");
        (status == 401).then_some(())
    });
    assert!(
        admin
            .fails("tokens create --kind metrics --namespace shop", 1)
            .contains("all namespaces")
    );
    assert!(
        admin
            .fails("tokens create --kind secret --namespace none", 1)
            .contains("clinch namespaces")
    );

    running.clear();
    assert_closed_after_restart(&nodes, &admin, &shop);
}

/// Without its parameter, each of these requests does more than its sender wants.
fn assert_unknown_parameters_change_nothing(admin: &User, shop: &User) {
    let token = format!("/cluster/tokens/{}", &shop.token[7..23]);
    for (method, path, name, value) in [
        ("POST", "/cluster/tokens", "namespace", "shop"),
        ("DELETE", &token, "dry-run", "true"),
        ("DELETE", "/cluster/tokens/inspectors", "namespace", "shop"),
        ("PUT", "/cluster/revoked-clients/web", "namespace", "shop"),
        ("POST", "/cluster/reload", "node", "2"),
        ("POST", "/cluster/resume", "namespace", "shop"),
        ("DELETE", "/namespaces/shop", "dry-run", "true"),
        ("DELETE", "/cluster/regions", "dry_run", "true&name=us"),
    ] {
        let (status, answer) =
            admin.request(method, &format!("{path}?{name}={value}"), r#"{"kind":"secret"}"#);
        let said = answer["message"].as_str().unwrap_or_default();
        assert!(
            status == 400 && said.contains(&format!("no parameter {name:?}")),
            "{method} {path}: {status} {answer}"
        );
    }
    assert_eq!(shop.increment("shop").0, 200);
}

/// Node 2 restarts without a majority, and its checkpoint may be from before all tokens. The token of `shop` is revoked.
fn assert_closed_after_restart(nodes: &Nodes, admin: &User, shop: &User) {
    let at = |node, token: &str| User::new(nodes.gateway(node), token);
    let alone = nodes.start(2, THREE);
    wait_until("node 2 has started", || {
        let has_started = alone.stderr().contains("node started");
        let statuses = [shop.increment("shop").0, at(2, "").increment("default").0];
        assert!(
            statuses.iter().all(|status| matches!(status, 0 | 401 | 503)),
            "{statuses:?}"
        );
        assert_ne!(nodes.get(2, "/metrics").0, 200);
        has_started.then_some(())
    });
    let _first = nodes.start(1, THREE);
    wait_until("the cluster serves", || {
        (at(2, &admin.token).increment("shop").0 == 200).then_some(())
    });
    assert_eq!(shop.increment("shop").0, 401);
}

/// Checks the audit lines about a token that `admin` has created and revoked.
fn assert_audited(running: &[Running], admin: &User, shop: &User) {
    admin.run("actors fork counter a --as b --namespace shop");
    let id = &shop.token[7..23];
    let log = running[0].stderr() + &running[1].stderr();
    let by_admin = format!("who=\"token {}\" from=127.0.0.1", &admin.token[7..23]);
    for line in [
        format!("{by_admin} what=\"POST /cluster/images/import\" details=\"actor=shop/counter/b\""),
        format!("{by_admin} what=\"PUT /namespaces\" details=\"namespace=shop\" outcome=\"ok\""),
        format!(
            "{by_admin} what=\"POST /cluster/tokens\" details=\"id={id} kind=secret namespace=shop note=web"
        ),
        format!("{by_admin} what=\"DELETE /cluster/tokens/{id}\""),
        format!(
            "who=\"token {id}\" from=127.0.0.1 what=\"POST /cluster/tokens\" details=\"\" outcome=\"api.forbidden\""
        ),
    ] {
        assert!(log.contains(&line), "{line} is not in\n{log}");
    }
    assert_eq!(
        admin
            .request("DELETE", &format!("/cluster/tokens/{}", shop.token), "")
            .0,
        404
    );
    admin.request("DELETE", &format!("/namespaces/{}", shop.token), "");
    let log = running[0].stderr();
    assert!(
        [admin, shop].iter().all(|user| !log.contains(&user.token[24..])),
        "{log}"
    );
}

/// The status of a call without a token, after the only token has expired.
fn status_after_the_last_token(bug: &str) -> (Nodes, Running, u16) {
    let nodes = Nodes::new();
    let mut command = clinch(&["start", "--config", nodes.configure(1, "").to_str().unwrap()]);
    command.env("PLANTED_BUG", bug);
    let node = Running::start_command(command, nodes.dir.path().join("1.log"));
    nodes.wait_for(1, "/ready", 200, "ready");
    let nobody = User::new(nodes.gateway(1), "");
    let made = nobody.json("tokens create --kind secret --expires 1s");
    assert_eq!(
        (&made["first"], &made["lacksAdmin"]),
        (&json!(true), &json!(true))
    );
    let end = clinch::WallMs(made["expires"].as_u64().unwrap());
    wait_until("the token has expired", || {
        (clinch_types::Clock::wall(&clinch::SystemClock) > end).then_some(())
    });
    let status = nobody.increment("default").0;
    (nodes, node, status)
}

#[test]
fn gateway_stays_closed_after_the_last_token_and_a_token_of_the_file_leads_back_in() {
    let (nodes, node, status) = status_after_the_last_token("");
    assert_eq!(status, 401);
    nodes.configure(1, &file_token("admin", "way-back"));
    node.signal(libc::SIGUSR1);
    let admin = User::new(nodes.gateway(1), "way-back");
    wait_until("the node has reloaded", || {
        (admin.increment("default").0 == 200).then_some(())
    });
    let listed = admin.json("tokens ls");
    assert_eq!(listed["tokens"][0]["expired"], true);
    admin.run(&format!(
        "tokens revoke {}",
        listed["tokens"][0]["id"].as_str().unwrap()
    ));
    assert!(node.stderr().contains("who=\"token 1 of the file\"") && node.stderr().contains("SIGUSR1"));

    let short = User::new(
        nodes.gateway(1),
        &admin.run("tokens create --kind publishable --expires 5s"),
    );
    assert_eq!(
        short.socket("default", "counter/connect").next(),
        Err(REFUSED.into())
    );
    assert_eq!(short.increment("default").1["message"], "the token has expired");

    drop(node);
    let _node = start(&nodes, 1, "");
    assert_eq!(User::new(nodes.gateway(1), "").increment("default").0, 401);
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn token_bug_last_token_opens_is_caught() {
    assert_eq!(status_after_the_last_token("last-token-opens").2, 200);
}

#[test]
fn token_is_for_the_default_namespace_unless_it_asks_for_all() {
    let nodes = Nodes::new();
    let _node = start(&nodes, 1, &file_token("admin", "sesame"));
    let admin = User::new(nodes.gateway(1), "sesame");
    admin.run("namespaces create shop");
    for (kind, at_shop) in [
        ("publishable", 403),
        ("secret", 403),
        ("runner", 403),
        ("admin", 200),
    ] {
        let (_, made) = admin.request("POST", "/cluster/tokens", &json!({ "kind": kind }).to_string());
        for (token, at_shop) in [
            (made["token"].as_str().unwrap().to_owned(), at_shop),
            (admin.run(&format!("tokens create --kind {kind}")), at_shop),
            (
                admin.run(&format!("tokens create --kind {kind} --all-namespaces")),
                200,
            ),
        ] {
            let holder = User::new(nodes.gateway(1), &token);
            let statuses = ["default", "shop"].map(|namespace| holder.increment(namespace).0);
            assert_eq!(statuses, [200, at_shop], "{kind}");
        }
    }
    let both = r#"{"kind":"secret","namespace":"shop","allNamespaces":true}"#;
    assert_eq!(admin.request("POST", "/cluster/tokens", both).0, 400);
}

#[test]
fn inspector_tokens_end_with_their_fetcher_or_together_and_are_not_listed() {
    let nodes = Nodes::new();
    let node = start(&nodes, 1, &file_token("admin", "sesame"));
    let admin = User::new(nodes.gateway(1), "sesame");
    admin.increment("default");
    let (_, found) = admin.request("GET", "/actors?namespace=default&name=counter", "");
    let id = found["actors"][0]["actor_id"].as_str().unwrap();
    let inspector = |by: &User| {
        let (_, token) = by.request("GET", &format!("/actors/{id}/kv/keys/Aw==?namespace=default"), "");
        let token = base64::prelude::BASE64_STANDARD.decode(token["value"].as_str().unwrap());
        User::new(nodes.gateway(1), &String::from_utf8(token.unwrap()).unwrap())
    };
    let act = |user: &User| {
        user.request(
            "POST",
            &format!("/gateway/{id}/inspector/action/increment"),
            r#"{"args":[1]}"#,
        )
        .0
    };
    let old = inspector(&admin);
    assert_eq!(act(&old), 200);
    wait_until("the call is in the log", || {
        node[0].stderr().contains("who=\"inspector token\"").then_some(())
    });
    assert_eq!(admin.json("tokens ls"), json!({ "tokens": [], "closed": false }));
    assert!(
        admin
            .fails("tokens revoke inspector-secret", 2)
            .contains("16 hexadecimal digits")
    );
    admin.run("tokens revoke --inspectors");
    let new = inspector(&admin);
    assert_eq!((act(&old), act(&new)), (401, 200));

    let create = |options: &str| User::new(nodes.gateway(1), &admin.run(&format!("tokens create {options}")));
    let (leaked, operator) = (create("--kind secret"), create("--kind admin"));
    let fetched = [inspector(&leaked), new, inspector(&operator)];
    assert_eq!(fetched.each_ref().map(act), [200, 200, 200]);
    operator.run(&format!("tokens revoke {}", leaked.token));
    assert_eq!(fetched.each_ref().map(act), [401, 200, 200]);
    nodes.configure(1, &file_token("admin", "another"));
    operator.run("reload");
    assert_eq!(fetched.each_ref().map(act), [401, 401, 200]);
}

#[test]
fn auth_tokens_closes_a_gateway_of_a_cluster_that_never_had_a_token() {
    let nodes = Nodes::new();
    let public = format!("gateway = [\"0.0.0.0:{}\"]\nauth = \"tokens\"", nodes.port(1));
    crate::cli_support::stdout_of(&["config", "check", nodes.configure(1, &public).to_str().unwrap()]);
    let _node = start(&nodes, 1, "auth = \"tokens\"");
    assert_eq!(nodes.increment(1, "a").0, 401);
    assert!(
        User::new(nodes.gateway(1), "")
            .fails("tokens create --kind admin", 1)
            .contains("unauthorized")
    );
}

#[test]
fn node_that_has_missed_the_first_token_is_closed_after_its_restart() {
    let nodes = Nodes::new();
    let mut running = start(&nodes, 3, THREE);
    drop(running.pop());
    let anybody = |node| User::new(nodes.gateway(node), "");
    anybody(1).run("tokens create --kind admin");
    let _restarted = nodes.start(3, THREE);
    wait_until("node 3 is closed", || {
        let status = anybody(3).increment("default").0;
        assert!(matches!(status, 0 | 401 | 503), "{status}");
        (status == 401).then_some(())
    });
}

#[test]
#[cfg(target_os = "linux")]
fn sighup_reloads_a_node_without_a_terminal() {
    let (nodes, mut start) = (Nodes::new(), std::process::Command::new("setsid"));
    start
        .arg(crate::cli_support::clinch(&[]).get_program())
        .env_clear();
    start
        .args(["start", "--config"])
        .arg(nodes.configure(1, "cluster.replicas = 1"));
    let node = Running::start_command(start, nodes.dir.path().join("1.log"));
    nodes.wait_for(1, "/ready", 200, "ready");
    nodes.configure(
        1,
        &format!("cluster.replicas = 1\n{}", file_token("admin", "new")),
    );
    node.signal(libc::SIGHUP);
    nodes.wait_for(1, "/cluster", 401, "unauthorized");
    assert_eq!(User::new(nodes.gateway(1), "new").increment("default").0, 200);
}
