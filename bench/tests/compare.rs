//! `clinch-bench compare` prints earlier results without measuring anything.

use std::process::Command;

const RESULTS: &str = r#"{ "date": "1 May 2026", "machine": "2 × test, ext4", "left_out": [], "samples": [
    { "system": "etcd 3", "what": "puts", "durable": "synced", "callers": 64, "rate": 1000, "p50_us": 900, "errors": 0 },
    { "system": "Clinch 1", "what": "increments", "durable": "synced", "callers": 64, "rate": 4000, "p50_us": 500,
      "errors": 0, "lost": 0 }
] }"#;

#[test]
fn earlier_results_are_printed_as_a_table_and_drawn() {
    let folder = tempfile::tempdir().unwrap();
    let (file, chart) = (
        folder.path().join("results.json"),
        folder.path().join("chart.svg"),
    );
    let compare = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_clinch-bench"));
        command
            .args(["compare", "--from"])
            .arg(&file)
            .arg("--chart")
            .arg(&chart);
        let output = command.output().unwrap();
        let texts = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        (output.status.success(), texts.concat())
    };

    let (passed, table) = compare(RESULTS);
    assert!(
        passed && table.contains("| Clinch 1: increments | 4,000/s, 4.0x, 0.5 ms |"),
        "{table}"
    );
    let svg = std::fs::read_to_string(&chart).unwrap();
    assert!(svg.starts_with("<svg") && svg.contains("64 callers"), "{svg}");

    let (passed, table) = compare(&RESULTS.replace("\"lost\": 0", "\"lost\": 2"));
    assert!(
        !passed && table.contains("LOST or doubled by Clinch 1, increments: 2."),
        "{table}"
    );

    let rooms = r#""rooms": [
        { "system": "Bun 1", "size": { "rooms": 1000, "sockets": 10 }, "figures": { "Ok": { "rate": 9000, "cpu_us": 4, "kib": 1 } } },
        { "system": "Clinch 1", "size": { "rooms": 1000, "sockets": 10 }, "figures": { "Err": "a gap" } },
        { "system": "Clinch 1", "size": { "rooms": 1000, "sockets": 10 },
          "figures": { "Ok": { "rate": 8000, "cpu_us": 6, "kib": 9, "recovery_s": 2 } } }
    ], "samples""#;
    let (passed, table) = compare(&RESULTS.replace("\"samples\"", rooms));
    for part in [
        "| 1,000 × 10 | Clinch 1 | 8,000 | 6.0 | 1.5 | 9.0 | 2.0 |",
        "store and replicate nothing",
        "failed: a gap",
    ] {
        assert!(!passed && table.contains(part), "{table}");
    }

    let (passed, error) = compare("{}");
    assert!(
        !passed && error.contains("has no results of `clinch-bench compare`"),
        "{error}"
    );
}

#[test]
fn a_peer_that_fails_stays_in_the_table_with_its_reason() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_clinch-bench"));
    command.args("compare --with valkey --callers 2 --rounds 1 --seconds 0.2 --actors 10 --dir".split(' '));
    let output = command.arg(folder.path()).env("PATH", "").output().unwrap();
    let table = String::from_utf8(output.stdout).unwrap();
    for part in [
        "| Valkey | failed |",
        "1 of 1 runs of Valkey failed: the program `valkey-server` is not installed",
        "10 actors, HTTP",
    ] {
        assert!(
            table.contains(part),
            "{table}{}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    assert!(!output.status.success());
}
