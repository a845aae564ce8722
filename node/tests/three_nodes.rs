//! Three real processes under load, one of which is killed. It is apart from the other tests of the program, so that plain `cargo test`
//! runs it.

use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;

#[tokio::test]
async fn nothing_acknowledged_is_lost_when_an_owner_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let folder = dir.path().join("d");
    let mut demo = Command::new(env!("CARGO_BIN_EXE_clinch"));
    demo.args("demo --increments 5000 --actors 50 --kills 1 --timeout 500 --dir".split(' '));
    demo.arg(&folder).env_clear().kill_on_drop(true);
    let ended = tokio::time::timeout(Duration::from_secs(600), demo.output()).await;
    let output = ended.expect("the demo keeps its timeout").unwrap();
    assert!(output.status.success(), "{output:?}");
    assert!(!folder.exists(), "only the folder of a failed run is kept");

    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(result["acknowledged"].as_u64().unwrap() >= 5000, "{result}");
    assert_eq!(
        (&result["lost"], &result["wrong"], &result["kills"]),
        (&0.into(), &0.into(), &1.into())
    );
    assert!(result["failover_samples"].as_u64().unwrap() > 0, "{result}");
    assert!(result["failover_ms_p99"].as_u64().unwrap() > 0, "{result}");
}
