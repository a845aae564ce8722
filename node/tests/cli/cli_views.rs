//! Views on real processes: the commands, the routes, kills, damaged files and limits.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{failure_of, stdout_of, wait_until};

/// The words of a line, and a statement that has blanks.
fn words<'a>(gateway: &'a str, line: &'a str, sql: Option<&'a str>) -> Vec<&'a str> {
    Vec::from_iter(line.split(' ').chain(sql).chain(["--gateway", gateway]))
}

fn send(nodes: &Nodes, node: u16, method: &str, path: &str, body: &Value) -> (u16, Value) {
    let url = format!("{}{path}", nodes.gateway(node));
    let (status, text) = curl(&["-X", method, &url, "-d", &body.to_string()]);
    (status, serde_json::from_str(&text).unwrap_or_default())
}

/// The sum of the view `counts`. An answer is whole, or an error says to try again.
fn sum(nodes: &Nodes, node: u16) -> Value {
    let body = json!({ "sql": "SELECT sum(count) AS n FROM counts" });
    wait_until("the view answers", || {
        let (status, mut answer) = send(nodes, node, "POST", "/views/query", &body);
        assert!(matches!(status, 0 | 200 | 503 | 504), "{status} {answer}");
        (status == 200).then(|| answer["rows"][0]["n"].take())
    })
}

fn files(nodes: &Nodes, node: u16) -> Vec<PathBuf> {
    let folder = nodes.dir.path().join(format!("data-{node}/views"));
    let files = folder.read_dir().into_iter().flatten();
    files.map(|file| file.unwrap().path()).collect()
}

/// Needs the view `counts`.
fn mistakes_are_named(nodes: &Nodes) {
    let gateway = nodes.gateway(1);
    for (line, sql, code, said) in [
        ("views create counts counter", None, 1, "clinch views rm counts"),
        ("views create other counter --index cuont", None, 2, "choose from"),
        ("views rm other", None, 1, "view.not_found"),
        (
            "views sql",
            Some("SELECT \"cuont\" FROM counts"),
            1,
            "no such column",
        ),
        ("views sql", Some("SELECT * FROM cuonts"), 1, "no such table"),
        ("views sql", Some("DELETE FROM counts"), 1, "not a SELECT"),
        ("views sql", Some("SELECT zeroblob(2000000)"), 1, "LIMIT"),
    ] {
        let error = failure_of(&words(&gateway, line, sql), code);
        assert!(error.contains(said), "{line}: {error}");
    }
    let unknown = json!({ "name": "counter", "index": ["count"] });
    assert_eq!(send(nodes, 1, "PUT", "/views/other", &unknown).0, 400);

    let misspelt = json!({ "name": "counter", "where": ["cuont>1"] });
    let (status, answer) = send(nodes, 1, "PUT", "/views/other", &misspelt);
    assert!(
        status == 400 && answer.to_string().contains("`cuont>1`"),
        "{answer}"
    );
}

#[test]
fn views_are_created_joined_searched_and_removed_and_mistakes_are_named() {
    let nodes = Nodes::new();
    let (_node, gateway) = (nodes.start(1, "cluster.replicas = 1"), nodes.gateway(1));
    nodes.wait_for(1, "/ready?shards=all", 200, "ready");
    let run = |line: &str| stdout_of(&words(&gateway, line, None));
    let rows = |sql: &str, args: Value| {
        let (status, mut answer) = send(
            &nodes,
            1,
            "POST",
            "/views/query",
            &json!({ "sql": sql, "args": args }),
        );
        assert_eq!(status, 200, "{sql}: {answer}");
        answer["rows"].take()
    };
    // A counter has no database, so none can be read. A type without actors does not tell that.
    stdout_of(&words(
        &gateway,
        "views create rows counter --sql",
        Some("SELECT a FROM t"),
    ));
    run("actors call counter red-lamp increment [3]");
    run("actors call counter blue-lamp increment [200]");
    let reasons = stdout_of(&words(
        &gateway,
        "views sql",
        Some("SELECT error FROM _unreadable"),
    ));
    assert_eq!(reasons.matches("no such table").count(), 2, "{reasons}");
    let error = failure_of(&words(&gateway, "views sql", Some("SELECT a FROM \"rows\"")), 1);
    assert!(error.contains("2 of the actors cannot be read"), "{error}");
    run("views rm rows");
    for _ in 0..2 {
        run("views create counts counter --fields count --index count --search key");
    }
    run("views create large counter --where count>100 --fields amount=count");
    run("actors call counter red-chair increment [300]");
    let joined = "SELECT key, amount FROM counts JOIN large USING (key) ORDER BY count DESC LIMIT 1";
    assert_eq!(
        rows(joined, json!([])),
        json!([{ "key": "red-chair", "amount": 300 }])
    );
    let search = "SELECT key FROM counts WHERE rowid IN (SELECT rowid FROM counts_search(words(?)))";
    assert_eq!(
        rows(search, json!(["lamp \"red"])),
        json!([{ "key": "red-lamp" }])
    );
    assert_eq!(rows(search, json!(["lamp OR chair"])), json!([]));
    let plan = rows("SELECT count(*) AS n FROM pragma_index_list('counts')", json!([]));
    assert_eq!(plan, json!([{ "n": 2 }]));
    let table = stdout_of(&words(
        &gateway,
        "views sql --max-age 1h",
        Some("SELECT key FROM large"),
    ));
    assert!(
        table.contains("blue-lamp") && !table.contains("red-lamp"),
        "{table}"
    );
    assert!(run("views ls").contains("amount") && run("status").contains("2 views"));
    let (_, listed) = nodes.get(1, "/actors?all=true");
    assert!(
        listed.contains("red-lamp") && !listed.contains("@views"),
        "{listed}"
    );
    nodes.wait_for(1, "/metrics", 200, "clinch_view_unreadable_actors 0");

    mistakes_are_named(&nodes);

    run("views rm large");
    failure_of(&words(&gateway, "views sql", Some("SELECT * FROM large")), 1);
    run("views rm counts");
    wait_until("the file has gone with its last view", || {
        files(&nodes, 1).is_empty().then_some(())
    });
}

#[test]
fn a_view_has_every_write_after_each_node_was_killed_and_its_file_damaged() {
    let nodes = Nodes::new();
    let mut running = Vec::from_iter((1..=3).map(|node| Some(nodes.start(node, "cluster.expect-nodes = 3"))));
    (1..=3).for_each(|node| nodes.wait_for(node, "/ready?shards=all", 200, "ready"));
    let gateway = nodes.gateway(1);
    let mut count = 0;
    let mut write = |node: u16| {
        for key in ["a", "b", "c"] {
            let line = format!("actors call counter {key} increment [1]");
            stdout_of(&words(&nodes.gateway(node), &line, None));
        }
        count += 3;
        count
    };
    write(1);
    stdout_of(&words(
        &gateway,
        "views create counts counter --fields count",
        None,
    ));
    for node in 1..=3 {
        let has_file = || !files(&nodes, node).is_empty();
        wait_until("each replica has a file", || has_file().then_some(()));
    }
    for node in 1..=3_u16 {
        let (other, at) = (node % 3 + 1, usize::from(node - 1));
        let mut killed = running[at].take().unwrap();
        killed.signal(libc::SIGKILL);
        killed.wait();
        assert_eq!(json!(write(other)), sum(&nodes, other), "without node {node}");
        for file in files(&nodes, node) {
            std::fs::write(file, [0xab; 8192]).unwrap();
        }
        running[at] = Some(nodes.start(node, "cluster.expect-nodes = 3"));
        nodes.wait_for(node, "/ready?shards=all", 200, "ready");
        assert_eq!(json!(write(node)), sum(&nodes, node), "with node {node}");
    }
}
