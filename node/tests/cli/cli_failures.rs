//! What the log, `status` and `doctor` say about an actor whose code fails.

use serde_json::json;

use crate::cli_support::misbehaving::Misbehaving;
use crate::cli_support::{run, text, wait_until};

#[tokio::test(flavor = "multi_thread")]
async fn failures_name_their_actor_and_each_has_its_line() {
    const CRASHES: usize = 150;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("log");
    let node = Misbehaving::start(dir.path(), file.clone(), &[]);
    let call = async |key, action, args| node.send(Misbehaving::call(key, action, args)).await.0;
    assert_eq!(call("talks", "log", json!([1, 3])).await, 200);
    let mut references = Vec::new();
    for _ in 0..CRASHES {
        let (status, body) = node.send(Misbehaving::call("buggy", "crash", json!([]))).await;
        assert_eq!(status, 500);
        let (_, rest) = body.split_once("(reference ").expect("a reference");
        references.push(rest.split(')').next().unwrap().to_owned());
    }
    assert_ne!(call("hung", "hang", json!([])).await, 200);

    let log = wait_until("the timeout is logged", || {
        let log = std::fs::read_to_string(&file).unwrap();
        log.contains("kind=timeout type=hop key=hung action=hang")
            .then_some(log)
    });
    assert!(log.contains("xxx type=hop key=talks action=log"), "{log}");
    let lines = log
        .lines()
        .filter(|line| line.contains("kind=call type=hop key=buggy action=crash"));
    let lines = Vec::from_iter(lines);
    assert!(
        lines[0].ends_with(r#"cause="the turn panicked: a bug in the application""#),
        "{log}"
    );
    assert_eq!(lines.len(), CRASHES, "{log}");
    assert!(
        references.iter().all(|reference| log.contains(reference)),
        "{log}"
    );
    assert!(log.matches("panicked at").count() < CRASHES, "{log}");
    let counted = format!(r#"clinch_actor_failures_total{{type="hop",kind="call"}} {CRASHES}"#);
    node.until("/metrics", &counted).await;

    for command in ["status", "doctor"] {
        let said = text(&run(&[command, "--gateway", &format!("http://{}", node.address)]).stdout);
        for note in [
            format!("actor default/hop/buggy: `crash` has failed {CRASHES} times"),
            "actor default/hop/hung: `hang` has timed out".to_owned(),
        ] {
            assert!(said.contains(&note), "{command}: {said}");
        }
    }
}
