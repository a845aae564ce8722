//! A node with an empty disk creates a cluster only in the time that it was given, and only if there is no backup.

use std::path::Path;
use std::time::Duration;

use crate::common::Probe;
use clinch::prelude::*;
use clinch::{Node, Settings};

use crate::common::TestCluster;

/// Starts the first node of a cluster from a file with this value of `cluster.bootstrap`.
async fn start(cluster: &TestCluster, bootstrap: &str, backups: Option<&Path>) -> Result<Node, String> {
    let (config, file) = (&cluster.configs[0], cluster.dir.path().join("founder.toml"));
    let text = format!(
        "node = 1\ndata-dir = {:?}\ncert-dir = {:?}\nlisten = '{}'\ncluster = {{ bootstrap = {bootstrap}, replicas = 1 }}\nbackup.target = {:?}\n",
        config.data_dir,
        config.cert_dir,
        config.listen,
        backups.unwrap_or(Path::new(""))
    );
    std::fs::write(&file, text).expect("a file");
    let settings = Settings::load(&file).map_err(|error| format!("{error:#}"))?;
    // A program's own tuning must not make the node forget the time.
    let mut tuning = clinch::Tuning::default();
    tuning.http.stop_delay_ms = 0;
    let builder = Registry::new()
        .actor::<Probe>()
        .node_from(settings)
        .tuning(tuning);
    builder.start().await.map_err(|error| format!("{error:#}"))
}

async fn add(node: Result<Node, String>) -> i64 {
    let node = node.expect("it starts");
    let count = node.cluster().get::<Probe>("founded").add(1).await;
    node.stop().await;
    count.expect("an answer")
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_refuses_an_empty_disk_after_its_time_and_starts_with_data() {
    let cluster = TestCluster::prepare(1, Registry::new());
    for past in ["'2020-03-01T12:00:00Z'", "2020-03-01T13:00:00+01:00"] {
        let error = start(&cluster, past, None).await.err().expect("a refusal");
        assert!(error.contains("only until 2020-03-01T12:00:00"), "{error}");
    }
    let error = start(&cluster, "'soon'", None).await.err().expect("a refusal");
    assert!(
        error.contains("cluster.bootstrap") && error.contains("a time"),
        "{error}"
    );
    assert_eq!(add(start(&cluster, "'2099-01-01T00:00Z'", None).await).await, 1);
    assert_eq!(add(start(&cluster, "'2020-03-01T12:00Z'", None).await).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn founder_needs_a_backup_target_without_cuts_only_on_an_empty_disk() {
    let cluster = TestCluster::prepare(1, Registry::new());
    let [used, fresh, broken] = ["used", "fresh", "broken"].map(|name| cluster.dir.path().join(name));
    std::fs::create_dir_all(used.join("cuts")).expect("a folder");
    std::fs::write(used.join("cuts/1.json"), "{}").expect("a file");
    let error = start(&cluster, "true", Some(&used))
        .await
        .err()
        .expect("a refusal");
    assert!(
        error.contains("has the backup of a cluster") && error.contains("await-restore"),
        "{error}"
    );

    std::fs::write(&broken, "no folder").expect("a file");
    let other = TestCluster::prepare(1, Registry::new());
    let waiting = tokio::time::timeout(Duration::from_secs(1), start(&other, "true", Some(&broken)));
    assert!(waiting.await.is_err(), "it has not waited for its target");

    assert_eq!(add(start(&cluster, "true", Some(&fresh)).await).await, 1);
    assert_eq!(add(start(&cluster, "true", Some(&used)).await).await, 2);
}
