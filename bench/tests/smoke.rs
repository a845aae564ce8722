//! Runs every workload at a small size against real processes, without an error.

use std::process::Command;

use serde_json::Value;

#[test]
#[ignore = "a soak: nineteen workloads"]
fn every_workload_gets_answers_without_errors_and_says_what_was_durable() {
    // In the target folder, because the system's temporary folder may be in memory.
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let out = folder.path().join("results").join("smoke.jsonl");
    let output = Command::new(env!("CARGO_BIN_EXE_clinch-bench"))
        .args(["--smoke", "--dir"])
        .arg(folder.path())
        .arg("--out")
        .arg(&out)
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{told}");
    let lines = String::from_utf8(output.stdout).unwrap();
    assert_eq!(
        std::fs::read_to_string(&out).unwrap(),
        lines,
        "the file has the same lines"
    );
    let records: Vec<Value> = lines
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    for workload in [
        "W1", "W2", "W3", "W4", "W5", "W6", "W7", "W8", "W9", "W10", "W11", "W12", "W13", "W14", "W15",
        "W16", "W17", "W18", "W19",
    ] {
        let runs: Vec<&Value> = records.iter().filter(|r| r["workload"] == workload).collect();
        assert!(!runs.is_empty(), "{workload} did not run\n{told}");
        for run in runs {
            assert!(
                run["ops"].as_u64().unwrap() > 0 && run["p50_us"].as_f64().unwrap() > 0.0,
                "{run}"
            );
            // Callers of a gateway that ends lose their connection.
            let loses = workload == "W8" || (workload == "W9" && run["via"] == "http");
            assert!(run["errors"] == 0 || loses, "{run}");
            let syncs = if ["W3", "W17"].contains(&workload) || run["what"] == "check" {
                "nothing is written"
            } else {
                "fsync at"
            };
            assert!(run["durable"].as_str().unwrap().starts_with(syncs), "{run}");
        }
    }
    let verified = records.iter().filter(|r| r.get("verified").is_some()).count();
    assert!(
        verified >= 10,
        "W1, W2, W8 and W9 read their counts back: {verified} did"
    );
    let memory = records.iter().find(|r| r["workload"] == "W5").unwrap();
    assert_eq!(memory["memory"]["awake"], memory["memory"]["sampled"], "{memory}");
    let check = &records.iter().find(|r| r["what"] == "check").unwrap()["verified"];
    assert!(
        check["found"].as_u64() > Some(500),
        "also the later writes: {check}"
    );
    let left = std::fs::read_dir(folder.path()).unwrap().count();
    assert_eq!(left, 1, "only the results file remains");
}
