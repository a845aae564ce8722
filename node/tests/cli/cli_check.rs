//! `clinch actors check` and `clinch actors state`. The cluster runs older versions of the example actors, so `clinch` is the new build.

use std::time::Duration;

use clinch::prelude::*;
use clinch::{Node, NodeConfig};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::cli_support::{PATIENCE, failure_of, run, stdout_of, text};

/// A counter with any state.
#[derive(Default, Serialize, Deserialize)]
struct Counter(Value);

#[clinch::actor(name = "counter")]
impl Counter {
    #[action]
    fn set(&mut self, state: Value) {
        self.0 = state;
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Reminder {
    fired: Vec<Value>,
}

#[clinch::actor(name = "reminder")]
impl Reminder {
    #[action]
    fn plan(&mut self, c: &Ctx<Self>, action: String, args: Vec<Value>) -> Result<()> {
        c.me()
            .action::<()>(action, args)
            .after(Duration::from_secs(3600))
            .map(drop)
    }

    #[action]
    fn fire(&mut self) {}

    #[action]
    fn ring(&mut self) {}
}

#[derive(Default, Serialize, Deserialize)]
struct Gone {
    left: u32,
}

#[clinch::actor(name = "gone")]
impl Gone {}

pub(crate) async fn start(registry: Registry, dir: &std::path::Path) -> (Node, String) {
    let mut config = NodeConfig::embedded(dir).unwrap();
    config.gateway = vec!["127.0.0.1:0".parse().unwrap()];
    let node = registry.node(config).start().await.unwrap();
    node.ready(PATIENCE).await.unwrap();
    let gateway = node.gateways()[0].to_string();
    (node, gateway)
}

/// A purchase of a release that had a further step.
#[derive(Default, Serialize, Deserialize)]
struct Purchase {
    is_shipped: bool,
}

#[clinch::actor(name = "purchase")]
impl Purchase {
    #[workflow]
    async fn fulfil(w: Flow<Self>, wait: Duration) -> Result<()> {
        w.step("reserve", |_| async { Ok(()) }).await?;
        // The longer wait stands for a run that has taken the further step.
        let name = if wait.as_secs() > 3600 { "fraud" } else { "charge" };
        w.step(name, |_| async { Ok(()) }).await?;
        w.receive::<bool>("approval").within(wait).await.map(drop)
    }
}

#[test]
fn check_replays_workflows_and_names_the_step_that_would_park_a_run() {
    let (runtime, dir) = (
        tokio::runtime::Runtime::new().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (node, gateway) = runtime.block_on(start(Registry::new().actor::<Purchase>(), dir.path()));
    let begin = |key: &str, wait_s| {
        let purchase = node.cluster().get::<Purchase>(key);
        let waits = async {
            purchase
                .fulfil(Duration::from_secs(wait_s))
                .launch()
                .await
                .unwrap();
            while purchase
                .fulfil_run()
                .history()
                .await
                .unwrap()
                .unwrap()
                .entries
                .len()
                < 3
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        runtime
            .block_on(async { tokio::time::timeout(PATIENCE, waits).await })
            .unwrap();
    };
    let check = ["actors", "check", "--gateway", &gateway];
    begin("fits", 3600);
    assert!(stdout_of(&check).contains("this program reads all"));
    begin("changed", 7200);
    let output = run(&check);
    let shown = text(&output.stdout);
    let sentence = r#"purchase, 1 actor: a run would be parked: fulfil has recorded "fraud", but now asks for "charge" first"#;
    assert!(
        shown.contains(sentence) && shown.contains("key changed"),
        "{shown}"
    );
    assert_eq!(output.status.code(), Some(1));
    runtime.block_on(node.stop());
}

#[test]
fn check_names_what_a_new_build_would_misread_and_state_repairs_it() {
    let (runtime, dir) = (
        tokio::runtime::Runtime::new().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let old = Registry::new()
        .actor::<Counter>()
        .actor::<Reminder>()
        .actor::<Gone>();
    let (node, gateway) = runtime.block_on(start(old, dir.path()));
    let ask = |args: &[&str]| stdout_of(&[args, &["--gateway", &gateway]].concat());
    let call = |name, key, action, args| ask(&["actors", "call", name, key, action, args]);
    call("counter", "fine", "set", r#"[{"count":1}]"#);
    call("reminder", "fine", "plan", r#"["fire",["hi","after"]]"#);
    assert!(ask(&["actors", "check"]).contains("checked 2 actors and 1 schedule: this program reads all"));

    call("counter", "a", "set", r#"[{"count":"one"}]"#);
    call("counter", "b", "set", r#"[{"count":"two"}]"#);
    call("reminder", "c", "plan", r#"["ring",[]]"#);
    call("reminder", "d", "plan", r#"["fire",["hi"]]"#);
    call("reminder", "e", "plan", r#"["fire",["hi","after",3]]"#);
    ask(&["namespaces", "create", "shop"]);
    ask(&[
        "actors",
        "call",
        "counter",
        "f",
        "set",
        r#"[{"count":1,"label":"x"}]"#,
        "--namespace",
        "shop",
    ]);
    let gone = runtime
        .block_on(node.cluster().get::<Gone>("g").resolve())
        .unwrap();

    let found = |more: &[&str]| {
        let output = run(&[&["actors", "check", "--json", "--gateway", &gateway], more].concat());
        assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        Value::from_iter(findings.map(|finding| json!([finding["name"], finding["code"], finding["actors"]])))
    };
    let expected = json!([
        ["counter", "skipped-fields", 1],
        ["counter", "unreadable-state", 2],
        ["gone", "no-code", 1],
        ["reminder", "skipped-arguments", 1],
        ["reminder", "unknown-action", 1],
        ["reminder", "unreadable-arguments", 1],
    ]);
    assert_eq!(found(&[]), expected);
    assert_eq!(found(&["--namespace", "shop"]), json!([expected[0]]));
    let shown = text(&run(&["actors", "check", "--gateway", &gateway]).stdout);
    for part in [
        "key f in namespace shop",
        "#[serde(alias = \"label\")]",
        "in `count`",
    ] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    failure_of(
        &["actors", "check", "--namespace", "none", "--gateway", &gateway],
        1,
    );
    runtime.block_on(node.stop());

    repair(&runtime, dir.path(), gone);
}

/// The new build is deployed all the same.
fn repair(runtime: &tokio::runtime::Runtime, dir: &std::path::Path, gone: clinch::ActorId) {
    let (node, gateway) = runtime.block_on(start(clinch::cli::actors::registry(), dir));
    let ask = |args: &[&str]| stdout_of(&[args, &["--gateway", &gateway]].concat());
    let doctor = || text(&run(&["doctor", "--gateway", &gateway, "--timeout", "60"]).stdout);
    assert!(doctor().contains("1 of \"gone\""), "{}", doctor());
    let state = |name, key| serde_json::from_str::<Value>(&ask(&["actors", "state", name, key])).unwrap();
    assert_eq!(
        (state("gone", "g"), state("counter", "a")),
        (json!({ "left": 0 }), json!({ "count": "one" }))
    );
    for shown in [
        ask(&["actors", "get", "counter", "a"]),
        ask(&["actors", "ls", "counter"]),
    ] {
        assert!(
            shown.contains("crashed") && shown.contains("its state cannot be read"),
            "{shown}"
        );
    }
    let file = dir.join("state.json");
    std::fs::write(&file, r#"{"count":41}"#).unwrap();
    ask(&[
        "actors",
        "state",
        "counter",
        "a",
        "--undo-to",
        file.with_extension("undo-0").to_str().unwrap(),
        "--replace",
        file.to_str().unwrap(),
    ]);
    assert_eq!(ask(&["actors", "call", "counter", "a", "increment"]).trim(), "42");
    ask(&["actors", "destroy", &gone.to_string()]);
    assert!(doctor().contains("no stored actor lacks the code of its type"));
    runtime.block_on(node.stop());
}

#[test]
fn state_of_megabytes_is_replaced_from_a_file_with_a_byte_order_mark_and_shown() {
    let (dir, port) = (tempfile::tempdir().unwrap(), crate::cli_support::free_base(1));
    let gateway = format!("http://127.0.0.1:{port}");
    let (_node, _) = crate::cli_dev::dev(dir.path(), port, Some("node.log"));
    let room = |command, rest: &[&str]| {
        let words = [
            &["actors", command, "--gateway", &gateway, "chatRoom", "large"],
            rest,
        ]
        .concat();
        crate::cli_support::stdout_of(&words)
    };
    room("call", &["whoAmI"]);
    let messages = json!([{ "from": "a", "text": "x".repeat(2 << 20) }]);
    let file = dir.path().join("state.json");
    std::fs::write(
        &file,
        format!("\u{feff}{}", json!({ "log": [], "messages": messages })),
    )
    .unwrap();
    room(
        "state",
        &[
            "--undo-to",
            file.with_extension("undo-1").to_str().unwrap(),
            "--replace",
            file.to_str().unwrap(),
        ],
    );
    let shown: Value = serde_json::from_str(&room("state", &[])).unwrap();
    assert!(shown["messages"] == messages);
}

#[derive(Default, Serialize, Deserialize)]
struct Wide(u128);

#[clinch::actor(name = "wide")]
impl Wide {}

#[test]
fn state_replace_keeps_every_digit_of_an_integer() {
    let (runtime, dir) = (
        tokio::runtime::Runtime::new().unwrap(),
        tempfile::tempdir().unwrap(),
    );
    let (node, gateway) = runtime.block_on(start(Registry::new().actor::<Wide>(), dir.path()));
    runtime
        .block_on(node.cluster().get::<Wide>("a").resolve())
        .unwrap();
    let (file, digits) = (dir.path().join("state.json"), "123456789012345678901234567891");
    std::fs::write(&file, digits).unwrap();
    let state = ["actors", "state", "wide", "a", "--gateway", &gateway];
    stdout_of(
        &[
            &state[..],
            &[
                "--undo-to",
                file.with_extension("undo-2").to_str().unwrap(),
                "--replace",
                file.to_str().unwrap(),
            ],
        ]
        .concat(),
    );
    assert!(stdout_of(&state).contains(digits));
    runtime.block_on(node.stop());
}
