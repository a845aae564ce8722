//! `clinch actors find` and `clinch workflows ls`, with the example actors of a real node.

use serde_json::{Value, json};

use crate::cli_dev::dev;
use crate::cli_support::{failure_of, free_base, stdout_of, wait_until};

#[test]
fn find_and_workflows_ls_print_tables_lines_and_counts_and_name_mistakes() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_base(1));
    let gateway = format!("http://127.0.0.1:{port}");
    let (_node, _) = dev(dir.path(), port, Some("node.log"));
    let args = |line: &'static str| Vec::from_iter(line.split(' ').chain(["--gateway", &gateway]));
    let run = |line| stdout_of(&args(line));
    let only = |line| serde_json::from_str::<Value>(&run(line)).unwrap();
    run("actors call counter acme a increment [3]");
    run("actors call counter acme b increment [200]");
    run("actors call counter \u{1b}[2J increment [300]");

    let id = &only("actors get counter acme b --json")["actors"][0]["actor_id"];
    assert_eq!(
        only("actors find counter --where count>100 --key-prefix acme/ --fields count --json"),
        json!({ "actor_id": id, "namespace": "default", "name": "counter", "key": "acme/b", "fields": { "count": 200 } })
    );
    let table = run("actors find counter --where count>100 --fields count");
    assert!(
        table.lines().count() == 3 && table.contains("  300\n") && !table.contains('\u{1b}'),
        "{table}"
    );
    assert_eq!(run("actors find counter --count"), "3\n");
    assert_eq!(run("actors find counter --limit 2 --json").lines().count(), 2);
    assert_eq!(run("actors find purchase --json"), "");
    for (line, code, said) in [
        ("actors find countre", 1, "no actor type \"countre\""),
        ("actors find counter --namespace nowhere", 1, "nowhere"),
        ("actors find counter --where count", 2, "put it in quotes"),
        ("actors find counter --sql VACUUM", 2, "only reads"),
        ("actors find counter --follow --from backup", 2, "cannot be used"),
        ("actors find counter --into counts --count", 2, "cannot be used"),
        ("workflows ls --status broken", 2, "choose from running"),
    ] {
        let error = failure_of(&args(line), code);
        assert!(error.contains(said), "{line}: {error}");
    }

    run("actors call purchase patient start [3600000]");
    run("actors call purchase hasty start [1]");
    wait_until("a run has failed", || {
        (run("workflows ls --status failed --count") == "1\n").then_some(())
    });
    let failed = only("workflows ls --status failed,parked --json");
    assert_eq!([&failed["key"], &failed["workflow"]], ["hasty", "fulfil"]);
    assert!(run("workflows ls purchase --workflow fulfil").contains("nobody approved"));
    assert_eq!(
        only("workflows ls --status running --where is_shipped=false --json")["key"],
        "patient"
    );
    assert_eq!(run("workflows ls --workflow other --count"), "0\n");
}
