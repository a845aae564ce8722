//! `clinch bench` and `clinch faults` for a program with its own `main` and its own web server: the example `axum_app`.

use std::process::Command;

use serde_json::Value;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{Running, program, stdout_of};
use crate::cli_tools::{faults, run_in};

fn app() -> String {
    let path = program().with_file_name("examples").join("axum_app");
    path.to_str().unwrap().to_owned()
}

#[test]
#[ignore = "a soak"]
fn faults_pass_a_deploy_with_only_own_routes_and_catch_an_item_that_is_added_twice() {
    let app = app();
    let run = |load: &str, more: &[&str]| {
        let flags = ["--program", &app, "--minutes", "0.05", "--only", "lost-answers"];
        faults("tests/cli/carts", load, &[&flags[..], more].concat())
    };
    let (code, report, page) = run(
        "sh load.sh",
        &["--args", "{{config}} {{address}}", "--next", &app],
    );
    assert!(code == 0 && page.contains("POST /carts/*/items/*"), "{report}");
    assert!(
        report["faults"][0]["counts"]["answers lost"].as_u64() > Some(0),
        "{report}"
    );
    for version in 0..3 {
        let adds = &report["requests"][version]["POST /carts/*/items/*"];
        assert!(adds["succeeded"].as_u64() > Some(0), "{report}");
    }

    // `Settings::load` reads the file of the node, whatever file the program names.
    let (code, report, page) = run(
        "sh load.sh --repeat",
        &["--args", "its-own.toml 127.0.0.1:{{port}}"],
    );
    assert!(code == 1 && page.contains("but the ledger says"), "{report}");
}

#[test]
fn program_with_a_data_directory_of_its_own_starts_no_node_under_faults() {
    let dir = tempfile::tempdir().unwrap();
    let output = Command::new(app())
        .env("TMPDIR", dir.path())
        .env("CLINCH_FAULTS_CONFIG", dir.path().join("node-1/clinch.toml"))
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && said.contains("may have real data"),
        "{said}"
    );
}

#[test]
fn bench_creates_actors_with_their_input_and_gives_a_url_no_token() {
    let nodes = Nodes::new();
    let _node = nodes.start(1, "cluster.replicas = 1");
    nodes.wait_for(1, "/ready", 200, "");
    let gateway = nodes.gateway(1);
    let token = stdout_of(&["tokens", "create", "--kind", "admin", "--gateway", &gateway]);
    let run = |line: &str| {
        let line = format!("{line} --json --token {token} --gateway {gateway}");
        run_in(nodes.dir.path(), &Vec::from_iter(line.split_whitespace()))
    };
    let (_, report, said) = run(
        r#"bench counter increment [{{seq}}] --input {"start":100} --keys 1 --callers 3 --rate 3 --seconds 1"#,
    );
    assert_eq!(report["answered"], 4, "{said}");
    assert_eq!(run("actors call counter bench-0 getCount").1, 100 + 1 + 2 + 3 + 4);

    let (code, _, said) = run("bench --url /cluster");
    assert!(code == 1 && said.contains("unauthorized"), "{said}");
}

#[test]
fn bench_calls_a_url_with_rising_numbers() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(app());
    command.env("TMPDIR", dir.path());
    let server = Running::start_command(command, dir.path().join("stderr"));
    let origin = server.line().replace("listening on ", "http://");
    let run = |line: &str| run_in(dir.path(), &Vec::from_iter(line.split(' ')));
    let bench = |flags: &str| {
        run(&format!(
            "bench --json --keys 1 --callers 5 --rate 5 --seconds 1 {flags}"
        ))
    };

    let (code, _, said) = bench(&format!("--url {origin}/nothing"));
    assert!(
        code == 1 && said.contains("no load was started") && said.contains("404"),
        "{said}"
    );

    let gateway = format!("--gateway {origin}/api/actors");
    for (flags, first) in [
        (format!("--url {origin}/carts/{{{{key}}}}/items/{{{{seq}}}}"), 1),
        (
            format!("--url /carts/{{{{key}}}}/items/{{{{seq\t7}}}} {gateway}"),
            7,
        ),
    ] {
        let (code, report, said) = bench(&format!("--method POST {flags}"));
        assert!(code == 0 && report["answered"] == 6, "{said}{report}");
        let items = Value::from_iter((1..first + 6).map(|item| (item.to_string(), 1)));
        assert_eq!(
            run(&format!("actors call cart bench-0 items --json {gateway}")).1,
            items
        );
    }
}
