//! The stored forms that are new in layout 10 open whole. `.ci/fixture` has written them, and killed both nodes.
//!
//! The answer to an awaited call, and a failed send that its hook has seen, expire. So they only have to load.

use serde_json::{Value, json};

use crate::cli_released::unpack;
use crate::cli_support::nodes::{Nodes, curl};
use crate::cli_support::{program, stdout_of, wait_until};

#[test]
fn data_directories_with_the_forms_of_layout_10_open_whole() {
    let example = program().with_file_name("examples").join("stored_forms");
    assert!(
        example.is_file(),
        "run `cargo build --all-features --example stored_forms` first"
    );
    let nodes = Nodes::new();
    unpack("forms-10.tar.gz", nodes.dir.path());
    let _running = [1, 2].map(|node| {
        let settings = format!("region = {}\ncluster.trust-new-address = true", node - 1);
        nodes.start_program(&example, node, &settings)
    });
    for node in [1, 2] {
        nodes.wait_for(node, "/ready?shards=all", 200, "");
    }
    let gateway = nodes.gateway(1);
    let path = |name: &str| nodes.dir.path().join(name).display().to_string();
    let ask = |args: &[&str]| {
        stdout_of(&[args, &["--gateway", &gateway]].concat())
            .trim()
            .to_owned()
    };
    let line = |line: &str| ask(&Vec::from_iter(line.split(' ')));
    let post = |route: &str, body: Value| {
        let (status, answer) = curl(&[
            &format!("{gateway}{route}?namespace=default"),
            "-d",
            &body.to_string(),
        ]);
        assert_eq!(status, 200, "{answer}");
        serde_json::from_str::<Value>(&answer).unwrap()
    };

    // The copy that was being taken over.
    let entries = line("actors call kvStore k list [\"\"] --namespace shop");
    assert_eq!(serde_json::from_str::<Vec<Value>>(&entries).unwrap().len(), 5000);
    nodes.wait_for(2, "/cluster/switches/shop", 200, r#""stage":"done""#);

    for (pool, is_allowed) in [("plain", true), ("strict", false)] {
        let pool = nodes.get(1, &format!("/pools/{pool}")).1;
        assert!(pool.contains(&format!(r#""allow_plain":{is_allowed}"#)), "{pool}");
    }

    // The step gets its first answer, although the counter has forgotten the call after a day.
    assert!(line("sends ls").contains("internal_error"));
    line("workflows retry clerk a --continue-only");
    wait_until("the run has ended", || {
        (line("workflows ls --count --status done") == "1").then_some(())
    });
    for key in ["paid", "awaited"] {
        assert_eq!(line(&format!("actors call counter {key} getCount")), "1");
    }

    // The restore was killed when it had set some counters back to 1.
    let sql =
        "SELECT min(count) AS least, max(count) AS most, count(*) AS actors FROM counts WHERE key LIKE 'u%'";
    let counts = || post("/views/query", json!({ "sql": sql }))["rows"][0].clone();
    assert_eq!(counts(), json!({ "least": 1, "most": 11, "actors": 64 }));
    ask(&[
        "actors",
        "import",
        &path("undo.image"),
        "--replace",
        "--undo-to",
        &path("again.image"),
    ]);
    assert_eq!(counts(), json!({ "least": 11, "most": 11, "actors": 64 }));

    let page: Value = serde_json::from_slice(&std::fs::read(path("page.json")).unwrap()).unwrap();
    let next = post(
        "/actors/follow",
        json!({ "name": "counter", "cursor": page["cursor"] }),
    );
    assert!(next["changes"][0].is_object(), "{next}");

    stdout_of(&["backup", "verify", &path("backup")]);
    let saved = [
        "actors", "find", "counter", "--where", "count=1", "--count", "--from",
    ];
    assert_eq!(stdout_of(&[&saved[..], &[&path("backup")]].concat()).trim(), "65");

    wait_until("the hook of the lost connection has its subject", || {
        line("actors call clerk b notes")
            .contains("ada has left")
            .then_some(())
    });

    wait_until("the noted destruction has ended", || {
        (line("actors call counter gone getCount") == "1").then_some(())
    });
    assert!(!line("actors call clerk d notes").contains("has quit"));
}
