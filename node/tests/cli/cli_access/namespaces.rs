//! A namespace is removed with all that it has, and the others keep theirs.

use std::process::Stdio;

use clinch::cli::actors::Counter;
use clinch::{CertBundle, Client, ClientConfig, PeerId};
use serde_json::{Value, json};

use super::{THREE, User, file_token, start};
use crate::cli_support::nodes::Nodes;
use crate::cli_support::{CALM, Running, clinch, free_base, stdout_of, wait_until};

/// Creates actors with state, KV entries, a schedule, a workflow and a database. Returns their number.
fn fill(user: &User, namespace: &str) -> usize {
    let entries: Vec<Value> = (0..1500)
        .map(|number| json!([format!("k{number}"), number]))
        .collect();
    let mut calls = vec![
        ("reminder/action/after", "a".to_owned(), "[3600000]".to_owned()),
        ("purchase/action/start", "a".to_owned(), "[3600000]".to_owned()),
    ];
    calls.extend((0..8).map(|key| ("counter/action/increment", key.to_string(), "[7]".to_owned())));
    for (action, key, args) in &calls {
        assert_eq!(user.call(namespace, action, key, args).0, 200, "{action}");
    }
    for part in entries.chunks(125) {
        assert_eq!(
            user.call(
                namespace,
                "kvStore/action/putBatch",
                "a",
                &json!([part]).to_string()
            )
            .0,
            200
        );
    }
    if cfg!(feature = "sql") {
        let path = super::path(namespace, "tenant/inspector/database/execute", "a");
        let (status, answer) = user.request(
            "POST",
            &path,
            r#"{"sql":"INSERT INTO invoices (city) VALUES ('Oslo')"}"#,
        );
        assert_eq!(status, 200, "{answer}");
    }
    calls.len() + 1 + usize::from(cfg!(feature = "sql"))
}

fn count_actors(admin: &User, namespace: &str) -> usize {
    let (_, shown) = admin.request("GET", &format!("/namespaces/{namespace}"), "");
    assert_eq!(shown["countedAll"], true, "{shown}");
    let counts = shown["actors"].as_object().unwrap().values();
    counts.map(|count| count.as_u64().unwrap() as usize).sum()
}

#[test]
fn namespace_is_removed_during_a_split_and_a_restart_and_can_be_created_again() {
    let (nodes, runtime) = (Nodes::new(), tokio::runtime::Runtime::new().unwrap());
    let settings = format!("{THREE}\n{}", file_token("admin", "sesame"));
    let mut running = start(&nodes, 3, &settings);
    let admin = User::new(nodes.gateway(2), "sesame");
    admin.run("namespaces create shop");
    let shop = User::new(
        nodes.gateway(2),
        &admin.run("tokens create --kind secret --namespace shop"),
    );
    let actors = fill(&shop, "shop");
    assert_eq!(fill(&admin, "default"), actors);
    assert_eq!(count_actors(&admin, "shop"), actors);

    assert!(
        admin
            .fails("namespaces rm default --yes", 1)
            .contains("every cluster has it")
    );
    assert!(
        admin
            .fails("namespaces rm nothing --yes", 1)
            .contains("there is no namespace")
    );
    let asked = admin.fails("namespaces rm shop", 1);
    assert!(
        asked.contains("8 counter") && asked.contains("1 token") && asked.contains("nothing was changed"),
        "{asked}"
    );
    let mut socket = admin.socket("shop", "rawSocket/websocket/");
    let mut other = admin.socket("default", "rawSocket/websocket/");

    // The cluster goes on without the command, and with another control leader.
    assert_eq!(admin.request("POST", "/cluster/shards/0/split", "").0, 200);
    let mut command = clinch(&admin.args("namespaces rm shop --yes"));
    let mut command = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    assert_eq!(socket.next(), Err("1011 namespace.not_found".into()));
    drop(running.remove(0));
    command.kill().unwrap();
    command.wait().unwrap();
    running.push(nodes.start(1, &settings));
    assert_eq!(admin.run("namespaces rm shop"), "shop removed\n");
    assert_eq!(admin.run("namespaces ls"), "default\n");
    assert_eq!(admin.json("tokens ls")["tokens"], json!([]));
    assert_eq!(admin.increment("shop").1["group"], "namespace");
    other.ping();

    // Programs may use a namespace without creating it, but not one that was removed.
    let certs = nodes.dir.path().join("certs");
    stdout_of(&[
        "cert",
        "issue",
        "--dir",
        certs.to_str().unwrap(),
        "--client",
        "web",
    ]);
    let identity = CertBundle::load(&certs, &PeerId::Client("web".into())).unwrap();
    let client = runtime
        .block_on(Client::connect(ClientConfig::new(
            identity,
            vec![nodes.address(2)],
        )))
        .unwrap();
    let increment = |namespace| {
        runtime.block_on(async {
            client
                .cluster()
                .in_namespace(namespace)
                .get::<Counter>("0")
                .increment(Some(1))
                .await
        })
    };
    assert!(increment("shop").unwrap_err().to_string().contains("was removed"));
    assert_eq!(increment("unknown").unwrap(), 1);

    wait_until("the split has ended", || {
        admin.json("status")["split"].is_null().then_some(())
    });
    assert_eq!(admin.run("namespaces create shop"), "shop created\n");
    assert_eq!(
        (count_actors(&admin, "shop"), count_actors(&admin, "default")),
        (0, actors + 1)
    );
    assert_eq!(
        (increment("shop").unwrap(), increment("default").unwrap()),
        (1, 8)
    );
    assert_eq!(shop.increment("shop").0, 401);
}

#[test]
fn namespace_is_removed_from_all_regions_after_its_copy_is_dropped() {
    let (dir, base) = (tempfile::tempdir().unwrap(), free_base(2));
    let (folder, port) = (dir.path().join("cluster"), base.to_string());
    let mut args = vec![
        "up",
        "--regions",
        "eu:1,us:1",
        "--dir",
        folder.to_str().unwrap(),
        "--base-port",
        &port,
    ];
    args.extend(CALM.iter().flat_map(|setting| ["--set", setting]));
    let mut up = Running::start(&args, dir.path().join("up.log"));
    while !up.line().starts_with("ready") {}
    let [eu, us] = [base, base + 1].map(|port| User::new(format!("http://127.0.0.1:{port}"), ""));
    eu.run("namespaces create shop");
    wait_until("us knows the namespace", || {
        us.run("namespaces ls").contains("shop").then_some(())
    });
    let increment =
        |user: &User, key| user.call("shop", "counter/action/increment", key, "[1]").1["output"].clone();
    for (user, key) in [(&eu, "a"), (&us, "b"), (&eu, "moves")] {
        assert_eq!(increment(user, key), 1);
    }
    let found = eu
        .request("GET", "/actors?namespace=shop&name=counter&key=moves", "")
        .1;
    let id = found["actors"][0]["actor_id"].as_str().unwrap();
    eu.run(&format!("actors move {id} --namespace shop --region us"));
    eu.run("namespaces set shop --copy us");
    wait_until("the copies are complete", || {
        (eu.run("namespaces copy shop").matches("has everything").count() == 2).then_some(())
    });
    assert!(us.fails("namespaces rm shop --yes", 1).contains("--no-copy"));
    eu.run("namespaces set shop --no-copy");
    assert_eq!(eu.run("namespaces rm shop --yes"), "shop removed\n");

    // Neither an old actor nor its copy comes back, wherever the new namespace lives.
    for region in [" --region us", ""] {
        us.run(&format!("namespaces create shop{region}"));
        assert_eq!(count_actors(&us, "shop"), 0);
        for key in ["a", "b", "moves"] {
            assert_eq!(
                (increment(&us, key), increment(&eu, key)),
                (json!(1), json!(2)),
                "{key}{region}"
            );
        }
        us.run("namespaces rm shop --yes");
    }
    up.signal(libc::SIGINT);
    up.wait();
}
