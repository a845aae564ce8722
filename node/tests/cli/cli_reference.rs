//! The pages of `docs/reference` list what the program has: nothing is missing, and nothing is invented.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::stdout_of;

const SETTINGS: &str = include_str!("../../../docs/reference/settings.md");
const METRICS: &str = include_str!("../../../docs/reference/metrics.md");
const ROUTES: &str = include_str!("../../../docs/reference/routes.md");

/// The table of all metrics. A node cannot be asked for it, because it serves most metrics only after their first event.
const METRIC_NAMES: &str = include_str!("../../server/src/telemetry/scrape/names.rs");

/// The settings without a default.
const REQUIRED: [&str; 4] = ["node", "data-dir", "cert-dir", "listen"];

/// The rows of all tables whose first column has this title. The cells are without backticks.
fn rows(page: &str, title: &str) -> Vec<Vec<String>> {
    let header = format!("| {title} |");
    let mut is_wanted = false;
    let mut rows = Vec::new();
    for line in page.lines() {
        if line.starts_with(&header) {
            is_wanted = true;
        } else if !line.starts_with('|') {
            is_wanted = false;
        } else if is_wanted && !line.starts_with("|---") {
            let cells = line.split('|').skip(1);
            rows.push(cells.map(|cell| cell.trim().replace('`', "")).collect());
        }
    }
    rows
}

/// Fails with every line that only the page or only the program has.
#[track_caller]
fn assert_same(page: &BTreeSet<String>, program: &BTreeSet<String>) {
    assert!(!program.is_empty(), "the list of the program is empty");
    let missing: Vec<&String> = program.difference(page).collect();
    let invented: Vec<&String> = page.difference(program).collect();
    assert!(
        missing.is_empty() && invented.is_empty(),
        "only the program has {missing:#?}\nonly the page has {invented:#?}"
    );
}

/// The effective settings of a file that has only the required ones and `line`, by their full names.
fn effective_settings(nodes: &Nodes, line: &str) -> BTreeMap<String, Value> {
    let file = nodes.dir.path().join("reference.toml");
    let listen = nodes.address(1);
    let text = format!("node = 1\ndata-dir = \"data\"\ncert-dir = \"certs\"\nlisten = \"{listen}\"\n{line}");
    std::fs::write(&file, text).unwrap();
    let json = stdout_of(&["config", "check", "--json", file.to_str().unwrap()]);
    let top: BTreeMap<String, Value> = serde_json::from_str(&json).unwrap();
    let mut settings = BTreeMap::new();
    for (name, value) in top {
        if let Value::Object(section) = value {
            for (key, value) in section {
                settings.insert(format!("{name}.{key}"), value);
            }
        } else {
            settings.insert(name, value);
        }
    }
    settings
}

#[test]
fn settings_page_has_every_setting_with_its_default() {
    let nodes = Nodes::new();
    // A file needs one of these two settings, so each shows its default in the file with the other one.
    let mut defaults = effective_settings(&nodes, "cluster.bootstrap = true");
    let joining = effective_settings(&nodes, &format!("cluster.join = [\"{}\"]", nodes.address(2)));
    defaults.insert(
        "cluster.bootstrap".to_owned(),
        joining["cluster.bootstrap"].clone(),
    );

    let program = defaults.iter().map(|(name, value)| match value {
        _ if REQUIRED.contains(&name.as_str()) => format!("{name} = required"),
        Value::Null => format!("{name} = none"),
        _ => format!("{name} = {value}"),
    });
    let rows = rows(SETTINGS, "setting");
    let page = rows.iter().map(|row| format!("{} = {}", row[0], row[1]));
    assert_same(&page.collect(), &program.collect());
}

#[test]
fn settings_page_has_every_variable_beside_its_setting() {
    let mut page = BTreeSet::new();
    for row in rows(SETTINGS, "setting").iter().filter(|row| row[2] != "none") {
        let variable = format!("CLINCH_{}", row[0].to_uppercase().replace(['.', '-'], "_"));
        assert_eq!(row[2], variable);
        page.insert(variable);
    }
    let help = stdout_of(&["start", "--help"]);
    let program = help.split_whitespace().filter(|word| word.starts_with("CLINCH_"));
    assert_same(&page, &program.map(str::to_owned).collect());
}

/// The body of a route of a new node that has answered one action.
fn served(path: &str) -> String {
    let nodes = Nodes::new();
    let _node = nodes.start(1, "cluster.replicas = 1");
    nodes.wait_for(1, "/ready", 200, "ready");
    assert_eq!(nodes.increment(1, "a").0, 200);
    let (status, body) = nodes.get(1, path);
    assert_eq!(status, 200, "{body}");
    body
}

#[test]
fn metrics_page_has_every_metric_with_its_type() {
    let mut types: BTreeMap<String, String> = BTreeMap::new();
    for row in rows(METRICS, "metric") {
        let (name, kind) = (row[0].as_str(), row[1].as_str());
        assert_eq!(name.ends_with("_total"), kind == "counter", "{name}");
        types.insert(name.to_owned(), kind.to_owned());
    }
    // The other strings of the source are help texts, which have blanks.
    let strings = METRIC_NAMES.split('"').skip(1).step_by(2);
    let program = strings.filter(|text| !text.contains(' ')).map(str::to_owned);
    assert_same(&types.keys().cloned().collect(), &program.collect());

    let text = served("/metrics");
    let mut checked = 0;
    for line in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")) {
        let (name, kind) = line.split_once(' ').unwrap();
        assert_eq!(types.get(name).map(String::as_str), Some(kind), "{name}");
        checked += 1;
    }
    assert!(checked > 20, "{checked} metrics");
}

#[test]
fn routes_page_has_every_route_of_the_openapi_document() {
    let document: Value = serde_json::from_str(&served("/openapi.json")).unwrap();
    let mut program = BTreeSet::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys() {
            if method != "parameters" {
                program.insert(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    let mut page = BTreeSet::new();
    for row in rows(ROUTES, "method") {
        for method in row[0].split(", ") {
            page.insert(format!("{method} {}", row[1]));
        }
    }
    assert_same(&page, &program);
}
