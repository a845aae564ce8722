//! What `clinch actors check` and `clinch status` say about SQL migrations. The cluster runs other releases of the example actor `tenant`.

use clinch::Settings;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::cli_check::start;
use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{PATIENCE, clinch, run, run_command, stdout_of, text, wait_until};

const TABLE: &str = "CREATE TABLE invoices (id INTEGER PRIMARY KEY, city TEXT, status TEXT)";
const INDEX: &str = "CREATE INDEX by_city ON invoices (city, status)";
/// More pages than one answer has.
const FILL: &str = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1500) \
                    INSERT INTO invoices (city) SELECT printf('%.900c', 'a') FROM n";

macro_rules! release {
    ($name:ident, $($attribute:tt)*) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $name {
            added: u64,
        }

        #[clinch::actor(name = "tenant", $($attribute)*)]
        impl $name {
            #[action]
            fn write(&mut self, c: &Ctx<Self>, sql: String) -> Result<u64> {
                c.sql().batch(&sql)
            }
        }
    };
}

release!(Older, sql = [TABLE]);
release!(
    Newer,
    sql = [TABLE, INDEX, "ALTER TABLE invoices ADD COLUMN note"]
);
release!(
    Marked,
    sql = [
        TABLE,
        INDEX,
        "/* clinch:backward-compatible */ ALTER TABLE invoices ADD COLUMN note"
    ]
);
release!(Edited, sql = [TABLE, "CREATE INDEX by_city ON invoices (city)"]);

release!(
    Shouting,
    sql = [TABLE, INDEX, "UPDATE invoices SET city = upper(city)"]
);

#[test]
fn import_migrates_older_data_and_refuses_newer_ones() {
    let (runtime, dirs) = (
        Runtime::new().unwrap(),
        [(); 2].map(|()| tempfile::tempdir().unwrap()),
    );
    let (older, old) = runtime.block_on(start(Registry::new().actor::<Older>(), dirs[0].path()));
    let (newer, new) = runtime.block_on(start(Registry::new().actor::<Shouting>(), dirs[1].path()));
    let ask = |gateway: &str, line: &str, code| {
        let mut command = clinch(&["actors"]);
        command
            .args(line.split('|'))
            .args(["--gateway", gateway])
            .current_dir(&dirs[0]);
        let output = run_command(command, PATIENCE);
        let said = text(&output.stdout) + &text(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{line}: {said}");
        said
    };
    for (gateway, name) in [(&old, "old"), (&new, "new")] {
        ask(
            gateway,
            "sql|tenant|a|--write|INSERT INTO invoices (city) VALUES ('Oslo')",
            0,
        );
        ask(gateway, &format!("sql|tenant|a|--export|{name}.db"), 0);
        ask(gateway, &format!("export|tenant|a|--to|{name}.image"), 0);
    }
    for import in [
        "sql|tenant|a|--replace|--import|old.db",
        "import|--replace|old.image",
    ] {
        ask(&new, import, 0);
        assert!(ask(&new, "sql|tenant|a|SELECT city FROM invoices", 0).contains("OSLO"));
        assert!(ask(&old, &import.replace("old", "new"), 1).contains("migration"));
    }
    assert!(ask(&old, "import|new.image|--as|b", 0).contains("would not wake"));
    runtime.block_on(async { tokio::join!(older.stop(), newer.stop()) });
}

#[test]
fn check_names_the_tenants_that_a_build_would_lock_out() {
    let (runtime, dir) = (Runtime::new().unwrap(), tempfile::tempdir().unwrap());
    for (key, registry) in [
        ("newer", Registry::new().actor::<Newer>()),
        ("marked", Registry::new().actor::<Marked>()),
        ("edited", Registry::new().actor::<Edited>()),
    ] {
        let (node, _) = runtime.block_on(start(registry, dir.path()));
        runtime
            .block_on(node.cluster().get::<Older>(key).resolve())
            .unwrap();
        runtime.block_on(node.stop());
    }
    let (node, gateway) = runtime.block_on(start(Registry::new().actor::<Older>(), dir.path()));
    for (key, sql) in [("large", FILL), ("busy", FILL), ("failing", INDEX)] {
        runtime
            .block_on(node.cluster().get::<Older>(key).write(sql.into()).into_future())
            .unwrap();
    }
    let busy = node.cluster().get::<Older>("busy");
    let id = runtime.block_on(busy.resolve()).unwrap();
    let writer = runtime.spawn(async move {
        while busy
            .write("UPDATE invoices SET status = random() WHERE id = 1".into())
            .await
            .is_ok()
        {}
    });
    let output = run(&["actors", "check", "--json", "--gateway", &gateway]);
    writer.abort();
    assert_eq!(output.status.code(), Some(1));
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = report["findings"].as_array().unwrap();
    assert_eq!(findings.len(), 3, "{report}");
    for (key, cause) in [
        ("newer", "Migration 3 is not marked"),
        ("edited", "differs"),
        ("failing", "already exists"),
    ] {
        let finding = findings
            .iter()
            .find(|finding| finding["examples"][0]["key"] == key)
            .expect(key);
        assert_eq!(
            (&finding["code"], &finding["actors"]),
            (&json!("sql-migration"), &json!(1))
        );
        assert!(finding["found"].as_str().unwrap().contains(cause), "{finding}");
    }
    let status = stdout_of(&["status", "--gateway", &gateway]);
    assert!(
        !status.contains("cannot wake"),
        "the check has tried to wake none: {status}"
    );
    // The trial has left no index.
    runtime
        .block_on(
            node.cluster()
                .get::<Older>("large")
                .write(INDEX.into())
                .into_future(),
        )
        .unwrap();

    stdout_of(&["namespaces", "create", "other", "--gateway", &gateway]);
    let has_pages = |namespace| {
        curl(&[&format!(
            "http://{gateway}/actors/stored?namespace={namespace}&cursor=sql.{id}.1"
        )])
        .1
        .contains("\"pages\":[\"")
    };
    assert_eq!(["default", "other"].map(has_pages), [true, false]);
    runtime.block_on(node.stop());
}

#[test]
fn status_of_each_node_names_an_actor_that_cannot_wake_until_it_is_repaired() {
    const ALONE: &str = "cluster.replicas = 1\ncluster.shards = 1";
    let (runtime, nodes) = (Runtime::new().unwrap(), Nodes::new());
    runtime.block_on(async {
        let settings = Settings::load(nodes.configure(1, ALONE)).unwrap();
        let node = Registry::new()
            .actor::<Older>()
            .node_from(settings)
            .start()
            .await
            .unwrap();
        node.ready(PATIENCE).await.unwrap();
        node.cluster()
            .get::<Older>("acme")
            .write(INDEX.into())
            .await
            .unwrap();
        node.stop().await;
    });
    drop(runtime);
    let _running = [nodes.start(1, ALONE), nodes.start(2, "capacity = 0")];
    for node in [1, 2] {
        nodes.wait_for(node, "/ready", 200, "");
    }
    let gateway = nodes.gateway(1);
    let call = || {
        run(&[
            "actors",
            "call",
            "tenant",
            "acme",
            "pay",
            "[1]",
            "--gateway",
            &gateway,
        ])
        .status
        .success()
    };
    let status = |node| stdout_of(&["status", "--gateway", &nodes.gateway(node)]);
    assert!(!call());
    for node in [1, 2] {
        let line = "1 actor cannot wake (tenant acme in namespace default with sql.migration)";
        wait_until(line, || status(node).contains(line).then_some(()));
    }
    stdout_of(&[
        "actors",
        "sql",
        "tenant",
        "acme",
        "--write",
        "DROP INDEX by_city",
        "--gateway",
        &gateway,
    ]);
    assert!(call());
    assert!(!status(2).contains("cannot wake"));
}
