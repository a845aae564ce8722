//! `clinch actors sql` with the example actor `tenant`, in a real node: there statements run on the pool of threads.

use serde_json::{Value, json};

use crate::cli_dev::dev;
use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{Running, clinch, failure_of, free_base, stdout_of, wait_until};

const ENDLESS: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n";

fn sql<'a>(gateway: &'a str, key: &'a str, rest: &[&'a str]) -> Vec<&'a str> {
    [&["actors", "sql", "--gateway", gateway, "tenant", key], rest].concat()
}

#[test]
fn sql_command_writes_only_with_its_flag_and_its_rows_survive_a_kill() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let gateway = format!("http://127.0.0.1:{port}");
    let acme = |rest: &[&str]| stdout_of(&sql(&gateway, "acme", rest));
    let refusal = |rest: &[&str]| failure_of(&sql(&gateway, "acme", rest), 1);
    let (mut node, _) = dev(dir.path(), port, Some("first.log"));
    assert!(refusal(&["SELECT 1"]).contains("there is no actor"));

    let insert = "INSERT INTO invoices (city) VALUES (?)";
    assert_eq!(
        acme(&["--write", insert, "--args", r#"["a'; --\u001b"]"#]),
        "1 row changed\n"
    );
    assert!(refusal(&["DELETE FROM invoices"]).contains("add --write"));
    assert!(refusal(&["SELECT 1 IN (?)", "--args", "[[1,2]]"]).contains("json_each"));
    assert!(acme(&["SELECT ? AS b", "--args", r#"[["$Uint8Array","AP8="]]"#]).contains("x'00ff'"));
    assert!(
        refusal(&["--write", "DELETE FROM invoices; SELECT * FROM missing"])
            .contains("no such table: missing")
    );
    node.signal(9);
    node.wait();

    let (_node, _) = dev(dir.path(), port, Some("second.log"));
    let shown = acme(&["SELECT city, status, x'00ff' AS b, 9007199254740993 AS b FROM invoices"]);
    assert!(
        shown.contains("b:4") && shown.contains("NULL    x'00ff'  9007199254740993"),
        "{shown}"
    );
    assert!(acme(&["SELECT -9e999 AS least"]).contains("-inf"));
    assert!(shown.contains("a'; --") && !shown.contains('\u{1b}'), "{shown}");
    let url = format!(
        "{gateway}/gateway/tenant/inspector/database/execute?rvt-namespace=default&rvt-method=get&rvt-key=acme"
    );
    let (status, body) = curl(&[
        "-d",
        r#"{"sql":"SELECT id FROM invoices WHERE id = :id","properties":{"id":1}}"#,
        &url,
    ]);
    let body: Value = serde_json::from_str(&body).unwrap();
    assert_eq!((status, &body["rows"]), (200, &json!([{ "id": 1 }])));
}

#[test]
fn sql_error_names_its_table_to_a_server_and_in_the_log_but_not_to_a_browser() {
    let nodes = Nodes::new();
    let (node, gateway) = (nodes.start(1, "cluster.replicas = 1"), nodes.gateway(1));
    nodes.wait_for(1, "/ready", 200, "");
    let unique = "CREATE UNIQUE INDEX one ON invoices (city)";
    let add = [
        "actors",
        "call",
        "--gateway",
        &gateway,
        "tenant",
        "acme",
        "add",
        r#"["Oslo"]"#,
    ];
    stdout_of(&add);
    stdout_of(&sql(&gateway, "acme", &["--write", unique]));
    let create = ["tokens", "create", "--gateway", &gateway, "--kind"];
    let admin = stdout_of(&[&create[..], &["admin"]].concat());
    for (kind, has_names) in [("secret", true), ("publishable", false)] {
        let token = stdout_of(&[&create[..], &[kind, "--token", admin.trim()]].concat());
        let said = failure_of(&[&add[..], &["--token", token.trim()]].concat(), 1);
        assert!(said.contains("sql.constraint"), "{said}");
        assert_eq!(said.contains("invoices.city"), has_names, "{said}");
    }
    wait_until("the log has the cause", || {
        node.stderr().contains("invoices.city").then_some(())
    });
}

#[test]
fn sql_statement_fails_at_its_memory_limit_and_its_actor_goes_on() {
    let nodes = Nodes::new();
    let start = |mib: u32| {
        let node = nodes.start(1, &format!("cluster.replicas = 1\nmemory-mib = {mib}"));
        nodes.wait_for(1, "/ready", 200, "");
        node
    };
    let (node, gateway) = (start(1024), nodes.gateway(1));
    let insert = ["--write", "INSERT INTO invoices (city) VALUES ('a')"];
    stdout_of(&sql(&gateway, "acme", &insert));
    // Each value is within its limit, and all are in memory at once.
    let values = (0..20).map(|n| format!("zeroblob({}) || city", 15_000_000 + n));
    let query = format!(
        "SELECT length(max({})) FROM invoices",
        Vec::from_iter(values).join(", ")
    );
    let said = failure_of(&sql(&gateway, "acme", &[&query]), 1);
    assert!(said.contains("more than 256 MiB of memory"), "{said}");
    assert_eq!(stdout_of(&sql(&gateway, "acme", &insert)), "1 row changed\n");
    drop(node);
    let _node = start(4096);
    stdout_of(&sql(&gateway, "acme", &[&query]));
}

#[test]
fn sql_statements_share_a_quarter_of_the_memory_budget_and_give_it_back() {
    let nodes = Nodes::new();
    let (_node, gateway) = (
        nodes.start(1, "cluster.replicas = 1\nmemory-mib = 256"),
        nodes.gateway(1),
    );
    nodes.wait_for(1, "/ready", 200, "");
    stdout_of(&sql(
        &gateway,
        "acme",
        &["--write", "INSERT INTO invoices (city) VALUES ('a')"],
    ));
    let query = |count| {
        format!(
            "SELECT length(max({})) FROM invoices",
            Vec::from_iter((0..count).map(|n| format!("zeroblob({}) || city", 10_000_000 + n))).join(", ")
        )
    };
    for _ in 0..2 {
        let said = failure_of(&sql(&gateway, "acme", &[&query(10)]), 1);
        assert!(said.contains("more than 64 MiB"), "{said}");
        stdout_of(&sql(&gateway, "acme", &[&query(2)]));
    }
}

#[test]
fn sql_export_of_a_busy_actor_is_a_sound_database() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let gateway = format!("http://127.0.0.1:{port}");
    let acme = |rest: &[&str]| stdout_of(&sql(&gateway, "acme", rest));
    let (_node, _) = dev(dir.path(), port, Some("node.log"));
    let fill = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 3000) \
                INSERT INTO invoices (city, status) SELECT hex(randomblob(200)), 'open' FROM n";
    acme(&["--write", fill]);

    let file = dir.path().join("acme.db");
    let change = "UPDATE invoices SET city = hex(randomblob(200)) WHERE id IN (1 + abs(random()) % 3000, 1 + abs(random()) % 3000)";
    let url = format!(
        "{gateway}/gateway/tenant/inspector/database/execute?rvt-namespace=default&rvt-method=get&rvt-key=acme"
    );
    std::thread::scope(|scope| {
        let export = scope.spawn(|| acme(&["--export", file.to_str().unwrap()]));
        while !export.is_finished() {
            assert_eq!(curl(&["-d", &json!({ "sql": change }).to_string(), &url]).0, 200);
        }
    });
    let refusal = |target: &std::path::Path| {
        failure_of(&sql(&gateway, "acme", &["--export", target.to_str().unwrap()]), 2)
    };
    assert!(refusal(dir.path()).contains("regular file"));
    std::fs::write(dir.path().join("used.db-wal"), "").unwrap();
    assert!(refusal(&dir.path().join("used.db")).contains("used.db-wal"));
    let copy = rusqlite::Connection::open(file).unwrap();
    let check = "SELECT integrity_check, (SELECT count(*) FROM invoices) FROM pragma_integrity_check";
    let found: (String, i64) = copy.query_row(check, [], |row| row.try_into()).unwrap();
    assert_eq!(found, ("ok".into(), 3000));
}

#[test]
#[ignore = "a soak"]
fn sql_query_without_an_end_holds_up_neither_other_actors_nor_the_stop() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let gateway = format!("http://127.0.0.1:{port}");
    let (mut node, _) = dev(dir.path(), port, Some("node.log"));
    stdout_of(&sql(&gateway, "slow", &["--write", "SELECT 1"]));
    let mut endless = Running::start(&sql(&gateway, "slow", &[ENDLESS]), dir.path().join("endless.log"));
    wait_until("the query runs", || {
        let short = crate::cli_support::run(&sql(&gateway, "slow", &["--timeout", "1", "SELECT 1"]));
        (!short.status.success()).then_some(())
    });
    // Some of them share the shard of the slow actor.
    for key in 0..24 {
        let add = [
            "actors",
            "call",
            "--gateway",
            &gateway,
            "--timeout",
            "30",
            "tenant",
            &key.to_string(),
            "add",
            r#"["Oslo"]"#,
        ];
        assert_eq!(stdout_of(&add), "1\n");
    }
    node.signal(2);
    assert_eq!(node.wait(), Some(0));
    assert_ne!(endless.wait(), Some(0));
}

#[test]
fn large_statements_need_no_folder_but_the_data_directory() {
    let nodes = Nodes::new();
    let (config, gateway) = (nodes.configure(1, "cluster.replicas = 1"), nodes.gateway(1));
    let mut start = clinch(&["start", "--config", config.to_str().unwrap()]);
    start.env("TMPDIR", nodes.dir.path().join("missing"));
    let _node = Running::start_command(start, nodes.dir.path().join("log"));
    nodes.wait_for(1, "/ready", 200, "ready");
    let fill = "CREATE TABLE wide AS WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 777) \
                SELECT i || hex(zeroblob(4000)) AS text FROM n";
    for statement in [fill, "CREATE INDEX by_text ON wide (text)"] {
        stdout_of(&sql(&gateway, "a", &["--write", statement]));
    }
    let count = stdout_of(&sql(
        &gateway,
        "a",
        &["SELECT count(DISTINCT lower(text)) FROM wide"],
    ));
    assert!(count.contains("777"), "{count}");
}
