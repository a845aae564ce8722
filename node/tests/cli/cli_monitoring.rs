//! Checks the files of `deploy/monitoring` with `promtool`, against the metrics of a real node, and against the runbook.

use std::fs::File;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{PATIENCE, Running, run_command, stdout_of, text, wait_until};

const ALERTS: &str = include_str!("../../../deploy/monitoring/alerts.yml");
const ALERT_TESTS: &str = include_str!("../../../deploy/monitoring/alerts.test.yml");
const DASHBOARD: &str = include_str!("../../../deploy/monitoring/dashboard.json");
const RUNBOOK: &str = include_str!("../../../docs/guide/runbook.md");
/// The labels that Prometheus adds to each sample.
const TARGET_LABELS: [&str; 3] = ["job", "cluster", "instance"];

/// Runs `promtool` in the folder of the files. It must succeed.
fn promtool(args: &[&str], input: Option<File>) {
    let mut command = Command::new("promtool");
    command.args(args);
    command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/monitoring"));
    if let Some(input) = input {
        command.stdin(input);
    }
    let output = run_command(command, PATIENCE);
    let said = text(&output.stdout) + text(&output.stderr).as_str();
    assert!(output.status.success(), "promtool {args:?}: {said}");
}

/// The name of each alert, and the rest of its rule.
fn alerts() -> Vec<(&'static str, &'static str)> {
    let rules = ALERTS.split("- alert: ").skip(1);
    rules.map(|rule| rule.split_once('\n').unwrap()).collect()
}

/// The queries of all panels, with a duration in place of Grafana's variable.
fn queries() -> Vec<String> {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            queries.push(target["expr"].as_str().unwrap().replace("$__rate_interval", "1m"));
        }
    }
    // A row that is collapsed has its panels inside.
    assert_eq!(queries.len(), DASHBOARD.matches("\"expr\"").count());
    queries
}

/// The metrics and labels of an expression that a scrape does not have.
fn missing(expression: &str, scrape: &str) -> Vec<String> {
    let mut missing = Vec::new();
    let mut samples: Vec<&str> = Vec::new();
    for (at, _) in expression.match_indices("clinch_") {
        let rest = &expression[at..];
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let (name, rest) = rest.split_at(end.unwrap_or(rest.len()));
        let own: Vec<&str> = scrape
            .lines()
            .filter(|line| line.split(['{', ' ']).next() == Some(name))
            .collect();
        if own.is_empty() {
            missing.push(name.to_owned());
        }
        if let Some(selector) = rest.strip_prefix('{') {
            for matcher in selector.split_once('}').unwrap().0.split(',') {
                let pair = matcher.trim().replace("!=", "=");
                let is_of_target = TARGET_LABELS.contains(&pair.split_once('=').unwrap().0);
                if !is_of_target && !own.iter().any(|line| line.contains(pair.as_str())) {
                    missing.push(format!("{pair} of {name}"));
                }
            }
        }
        samples.extend(own);
    }
    let groups = expression.split(" by (").skip(1);
    for group in groups.chain(expression.split(" on (").skip(1)) {
        for label in group.split_once(')').unwrap().0.split(',').map(str::trim) {
            let start = format!("{label}=\"");
            let is_exported = samples.iter().any(|line| line.contains(start.as_str()));
            if !is_exported && !TARGET_LABELS.contains(&label) {
                missing.push(format!("the label {label}"));
            }
        }
    }
    missing
}

#[test]
#[ignore = "needs promtool"]
fn alert_rules_pass_their_tests_and_the_scrape_configuration_is_valid() {
    promtool(&["check", "rules", "alerts.yml"], None);
    promtool(&["test", "rules", "alerts.test.yml"], None);
    // The file with the token is the user's.
    promtool(&["check", "config", "--syntax-only", "prometheus.yml"], None);
}

#[test]
#[ignore = "needs promtool"]
fn dashboard_queries_parse() {
    let mut rules = Vec::new();
    for (number, query) in queries().into_iter().enumerate() {
        let name = format!("query:{number}");
        rules.push(json!({ "record": name, "expr": query }));
    }
    // JSON is YAML.
    let groups = json!({ "groups": [{ "name": "dashboard", "rules": rules }] });
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("queries.yml");
    std::fs::write(&file, groups.to_string()).unwrap();
    promtool(&["check", "rules", file.to_str().unwrap()], None);
}

#[test]
#[ignore = "needs promtool"]
fn metrics_and_labels_of_alerts_and_dashboard_are_exported_by_a_node() {
    // Some metrics appear with their first event: a turn, a copy, and a call that is sent again.
    let nodes = Nodes::new();
    let _near = nodes.start(1, "cluster.replicas = 1");
    let far = nodes.start(2, "region = 1");
    (1..=2).for_each(|node| nodes.wait_for(node, "/ready", 200, "ready"));
    assert_eq!(nodes.increment(1, "a").0, 200);
    let gateway = nodes.gateway(1);
    for command in [
        "regions add us",
        "namespaces create shop --region us",
        "namespaces set shop --copy first",
    ] {
        let args: Vec<&str> = command
            .split(' ')
            .chain(["--gateway", gateway.as_str()])
            .collect();
        stdout_of(&args);
    }
    nodes.wait_for(1, "/metrics", 200, "clinch_copy_age_seconds");
    drop(far);
    let call = "actors call counter a increment --namespace shop --gateway";
    let args: Vec<&str> = call.split(' ').chain([gateway.as_str()]).collect();
    let _call = Running::start(&args, nodes.dir.path().join("call.log"));
    let scrape = wait_until("a call is sent again", || {
        let (_, scrape) = nodes.get(1, "/metrics");
        scrape.contains("clinch_call_retries_total").then_some(scrape)
    });

    let mut expressions = queries();
    for (_, rule) in alerts() {
        expressions.push(rule.split_once("labels:").unwrap().0.to_owned());
    }
    for expression in &expressions {
        let missing = missing(expression, &scrape);
        assert!(missing.is_empty(), "no node exports {missing:?}: {expression}");
    }
    let wrong = "sum by (kind) (clinch_gateway_requests_total{class=\"6xx\"}) / clinch_node";
    assert_eq!(missing(wrong, &scrape).len(), 3);

    let file = nodes.dir.path().join("metrics.txt");
    std::fs::write(&file, scrape).unwrap();
    promtool(&["check", "metrics"], Some(File::open(file).unwrap()));
}

#[test]
fn alerts_link_to_their_section_of_the_runbook_and_fire_in_a_test() {
    let mut names = Vec::new();
    for (name, rule) in alerts() {
        let link = format!("runbook: docs/guide/runbook.md#{}\n", name.to_lowercase());
        assert!(rule.contains(link.as_str()), "{name} lacks {link}");
        let fired = format!("alertname=\"{name}\"");
        assert!(ALERT_TESTS.contains(fired.as_str()), "{name} fires in no test");
        names.push(name);
    }
    let titles = RUNBOOK.lines().filter_map(|line| line.strip_prefix("## "));
    let sections: Vec<&str> = titles.filter(|title| title.starts_with("Clinch")).collect();
    assert!(!names.is_empty());
    assert_eq!(sections, names);
}
