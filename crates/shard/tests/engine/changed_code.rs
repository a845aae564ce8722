//! New code meets what older code has stored: skipped fields, renamed actions, other arguments.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Stores any state, and has schedules.
#[derive(Default, Serialize, Deserialize)]
struct Old(Value);

#[clinch::actor(name = "user")]
impl Old {
    #[action]
    fn set(&mut self, state: Value) {
        self.0 = state;
    }

    #[action]
    fn plan(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().send_mail(5).after(Duration::from_secs(1)).map(drop)
    }

    #[action]
    fn send_mail(&mut self, count: u32) {
        self.0 = json!({ "sent": count });
    }

    #[action]
    fn get(&self) -> Value {
        self.0.clone()
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct New {
    email: Option<String>,
    #[serde(alias = "houses")]
    homes: BTreeMap<String, Vec<Home>>,
    history: HashMap<String, Entry>,
    #[serde(skip_serializing)]
    dropped: IgnoredAny,
    sent: u32,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Home {
    city: String,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Entry {
    Said {
        #[serde(default, alias = "words", skip_serializing_if = "String::is_empty")]
        text: String,
        #[serde(flatten)]
        home: Home,
    },
}

#[clinch::actor(name = "user")]
impl New {
    #[action(alias = "send_mail")]
    fn notify(&mut self, count: u32) {
        self.sent += count;
    }

    #[action]
    fn sent(&self) -> u32 {
        self.sent
    }
}

#[derive(Serialize, Deserialize, Default)]
struct MoreArguments(Value);

#[clinch::actor(name = "user")]
impl MoreArguments {
    #[action]
    fn send_mail(&mut self, count: u32, subject: String) {
        self.0 = json!([count, subject]);
    }
}

#[derive(Serialize, Deserialize, Default)]
struct NoAction(Value);

#[clinch::actor(name = "user")]
impl NoAction {}

fn with<A: Actor>() -> Registry {
    Registry::new().actor::<A>()
}

#[tokio::test(start_paused = true)]
async fn skipped_fields_are_warned_of_at_any_depth_and_nothing_else_is() {
    let said =
        |more: Value| json!({ "history": { "monday": more, "friday": { "kind": "Said", "city": "" } } });
    let cases = [
        (json!({ "mail": "a@b.c" }), Some("`mail`")),
        (
            json!({ "houses": { "ann": [{ "city": "Ulm" }, { "zip": [{ "a": 1 }] }] } }),
            Some("`houses.zip`"),
        ),
        (
            said(json!({ "kind": "Said", "mood": "fine" })),
            Some("`history.mood`"),
        ),
        (said(json!({ "kind": "Said", "words": "hi" })), None),
        (said(json!({ "kind": "Said", "text": "" })), None),
        (json!({ "dropped": { "a": [1] }, "email": null }), None),
    ];
    let engine = Engine::start(with::<Old>());
    for (key, (state, _)) in cases.iter().enumerate() {
        engine
            .get::<Old>(key.to_string())
            .set(state.clone())
            .await
            .unwrap();
    }
    engine.restart(with::<New>()).await;
    for (key, (state, skipped)) in cases.iter().enumerate() {
        let id = engine.raw("user", key.to_string()).resolve().await.unwrap();
        engine.get_by_id::<New>(id).sent().await.unwrap();
        let warnings = engine.warnings(id).await.join("\n");
        match skipped {
            Some(field) => assert!(
                warnings.starts_with("skipped-fields") && warnings.contains(&format!("know: {field}. ")),
                "{state}: {warnings}"
            ),
            None => assert_eq!(warnings, "", "{state}"),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn schedule_that_does_not_fit_waits_with_a_warning_for_code_that_runs_it() {
    for (registry, cause) in [
        (with::<MoreArguments>(), "argument 2 `subject`"),
        (with::<NoAction>(), "alias = \"sendMail\""),
    ] {
        let engine = Engine::start(with::<Old>());
        engine.get::<Old>("a").plan().await.unwrap();
        let id = engine.raw("user", "a").resolve().await.unwrap();
        engine.restart(registry).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        let warnings = engine.warnings(id).await.join("\n");
        assert!(
            warnings.starts_with("schedule-waits") && warnings.contains(cause),
            "{warnings}"
        );
        engine.restart(with::<Old>()).await;
        let old = engine.get::<Old>("a");
        eventually("it fires", || async {
            old.get().await.unwrap() == json!({ "sent": 5 })
        })
        .await;
        assert_eq!(engine.warnings(id).await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn alias_serves_the_schedules_and_callers_of_the_old_name() {
    let engine = Engine::start(with::<Old>());
    let old = engine.get::<Old>("a");
    old.set(json!({})).await.unwrap();
    old.plan().await.unwrap();
    engine.restart(with::<New>()).await;
    old.send_mail(2).await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(engine.get::<New>("a").sent().await.unwrap(), 7);
}
