//! `clinch bench` and `clinch faults`, with the bank and with the scripts of `clinch new`.

use std::path::Path;

use serde_json::Value;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{CALM, PATIENCE, clinch, program, run_command, stdout_of, text};

/// The exit code, the JSON on stdout, and stderr.
pub(crate) fn run_in(dir: &Path, args: &[&str]) -> (i32, Value, String) {
    let mut command = clinch(args);
    command.current_dir(dir);
    let output = run_command(command, 3 * PATIENCE);
    (
        output.status.code().unwrap(),
        serde_json::from_slice(&output.stdout).unwrap_or_default(),
        text(&output.stderr),
    )
}

#[test]
fn bench_counts_each_answer_and_event_over_tls_and_refuses_mistakes() {
    let nodes = Nodes::new();
    let dir = nodes.dir.path();
    assert_eq!(
        run_in(
            dir,
            &[
                "cert",
                "issue",
                "--dir",
                "certs",
                "--node",
                "1",
                "--host",
                "127.0.0.1"
            ]
        )
        .0,
        0
    );
    let _node = nodes.start(
        1,
        "cluster.replicas = 1\nhttp = { cert = 'certs/node-1.pem', key = 'certs/node-1.key' }",
    );
    nodes.wait_for(1, "/ready", 200, "");
    let token = stdout_of(&[
        "tokens",
        "create",
        "--kind",
        "admin",
        "--gateway",
        &nodes.gateway(1),
    ]);
    let run_as = |token: &str, line: &str| {
        let line = format!(
            "{line} --json --token {token} --ca-cert certs/ca.pem --gateway https://127.0.0.1:{}",
            nodes.port(1)
        );
        run_in(dir, &Vec::from_iter(line.split_whitespace()))
    };
    let run = |line: &str| run_as(&token, line);
    let mix = "\u{feff}[[call]]\r\ntype = 'counter'\r\naction = 'increment'\r\nargs = ['{{int 1 1}}']\r\n[[listen]]\r\ntype = 'counter'\r\nevent = 'newCount'\r\nconnections = 4";
    std::fs::write(dir.join("mix.toml"), mix).unwrap();
    std::fs::write(dir.join("wrong.toml"), mix.replace("args", "arguments")).unwrap();
    for ((code, _, said), part) in [
        (run("bench counter nothing"), "action_not_found"),
        (run_as("wrong", "bench counter increment"), "token"),
        (run("bench --mix wrong.toml"), "arguments"),
        (run("bench counter increment --out none/page"), "--out"),
    ] {
        assert!(
            code != 0 && said.contains(part) && !said.contains("p99"),
            "{said}"
        );
    }

    let (_, paced, said) = run("bench --mix mix.toml --keys 2 --rate 20 --seconds 2 --callers 40");
    assert!(
        said.starts_with("This changes the actors") && paced["answered"] == 41,
        "{said}{paced}"
    );
    assert!(
        (1..=80).contains(&paced["listeners"][0]["events"].as_u64().unwrap()),
        "{paced}"
    );
    let (_, found, said) =
        run("bench counter increment [1] --keys 2 --callers 4 --seconds 1 --find-limit 10s");
    assert!(
        found["steps"][0]["resources"]["nodes"]["1"]["syncMs"].is_f64()
            && found["steps"][1]["offered"].is_f64(),
        "{said}{found}"
    );
    assert!(
        found["rate"].as_f64() >= found["steps"][0]["rate"].as_f64(),
        "{found}"
    );
    let counts = [0, 1].map(|key| {
        run(&format!("actors call counter bench-{key} getCount"))
            .1
            .as_u64()
            .unwrap()
    });
    assert_eq!(counts[0] + counts[1], 41 + found["answered"].as_u64().unwrap());
    assert!(
        std::fs::read_to_string(dir.join("clinch-bench.html"))
            .unwrap()
            .contains("Rate against latency")
    );
}

/// Runs `clinch faults` in a folder of the repository. Returns its exit code, its report and its page.
pub(crate) fn faults(folder: &str, load: &str, more: &[&str]) -> (i32, Value, String) {
    let dir = tempfile::tempdir().unwrap();
    let mut args = vec![
        "faults",
        "--json",
        "--seed",
        "1",
        "--load",
        load,
        "--check",
        "bash check.sh",
        "--dir",
        dir.path().to_str().unwrap(),
    ];
    args.extend(
        CALM.iter()
            .flat_map(|setting| ["--set", setting])
            .chain(more.iter().copied()),
    );
    let (code, report, said) = run_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &args);
    (
        code,
        report,
        std::fs::read_to_string(dir.path().join("report.html")).expect(&said),
    )
}

#[test]
#[ignore = "a soak"]
fn faults_pass_the_bank_and_catch_a_payment_that_is_repeated_without_its_key() {
    let bank = program().with_file_name("examples").join("bank");
    let bank = bank.to_str().unwrap();
    let (code, report, page) = faults(
        "../examples/bank",
        "./load.sh",
        &["--minutes", "0.5", "--program", bank, "--next", bank],
    );
    assert!(code == 0 && page.contains("gets the first code"), "{report}");
    let (code, report, page) = faults(
        "../examples/bank",
        "./load.sh --without-key",
        &["--minutes", "0.15", "--program", bank, "--only", "lost-answers"],
    );
    assert!(code == 1 && page.contains("but the ledger says"), "{report}");
}

#[test]
#[ignore = "a soak"]
fn faults_pass_a_new_project_but_not_a_load_that_does_little_or_nothing() {
    let run = |load, minutes| faults("cli/src/new/faults", load, &["--minutes", minutes]);
    let (code, report, _) = run("sh load.sh", "0.1");
    assert!(
        code == 0 && report["faults"][0]["counts"]["answers lost"].as_u64() > Some(0),
        "{report}"
    );
    let (code, report, page) = run("echo '<b>\u{202e}'", "0.1");
    assert!(
        code == 1 && page.contains("did nothing") && page.contains("&lt;b&gt;\\u202e"),
        "{report}"
    );
    let (code, report, page) = run("timeout 4 sh load.sh; true", "5");
    assert!(code == 1 && page.contains("was at work for only"), "{report}");
}
