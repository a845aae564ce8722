//! What a new user writes gives the right result, or an error with the remedy.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Voucher {
    value: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Index(Vec<(String, u64)>);

#[clinch::actor(name = "voucher")]
impl Voucher {
    #[hook]
    fn on_create(&mut self) {
        self.value = 55;
    }

    #[hook]
    fn on_state_change(&self, c: &Ctx<Self>) -> Result<()> {
        let key = c.key().to_string();
        c.get::<Index>(&key).note(key, self.value).send()
    }

    #[action]
    fn spend_some(&mut self, amount: u64) {
        self.value -= amount;
    }

    #[action]
    async fn spend_twice(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().spend_some(1).await
    }
}

#[clinch::actor(name = "index")]
impl Index {
    #[action]
    fn note(&mut self, key: String, value: u64) {
        self.0.push((key, value));
    }

    #[action]
    fn noted(&self) -> Vec<(String, u64)> {
        self.0.clone()
    }
}

fn both() -> Registry {
    Registry::new().actor::<Voucher>().actor::<Index>()
}

#[tokio::test(start_paused = true)]
async fn on_state_change_sees_the_creation_once_and_the_text_of_a_key_reaches_its_actor() {
    let engine = Engine::start(both());
    for key in ["ann", r"CORP\sam", "acme/eu", ""] {
        engine.get::<Voucher>(key).resolve().await.unwrap();
        engine.restart(both()).await;
        engine.get::<Voucher>(key).spend_some(10).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        let noted = engine.get::<Index>(key).noted().await.unwrap();
        assert_eq!(noted, [(key.to_owned(), 55), (key.to_owned(), 45)]);
    }
}

#[tokio::test(start_paused = true)]
async fn errors_of_a_call_to_oneself_and_of_a_snake_case_name_have_the_remedy() {
    let engine = Engine::start(both());
    let error = engine.get::<Voucher>("ann").spend_twice().await.unwrap_err();
    assert!(error.is("actor", "deadlock"), "{error}");
    let parts = ["default/voucher/ann calls itself", "`.send()`"];
    assert!(parts.iter().all(|part| error.message().contains(part)), "{error}");
    let error = engine
        .raw("voucher", "ann")
        .action::<()>("spend_some", (1,))
        .await
        .unwrap_err();
    assert!(
        error.message().ends_with("its name on the wire is \"spendSome\""),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn type_that_stored_actors_or_sends_need_is_reported_while_it_is_missing() {
    let engine = Engine::start(both());
    let reported = async || {
        tokio::time::sleep(Duration::from_secs(70)).await;
        let failing = engine.troubles().report(Default::default()).failing.into_iter();
        let mut found = Vec::from_iter(failing.map(|found| format!("{} {}", found.kind, found.actor.name)));
        found.sort();
        found
    };
    let id = engine.get::<Index>("old").resolve().await.unwrap();
    assert_eq!(reported().await, [""; 0]);
    engine.restart(Registry::new().actor::<Voucher>()).await;
    engine.get::<Voucher>("ann").resolve().await.unwrap();
    assert_eq!(reported().await, ["no-code index", "no-target index"]);
    engine.get_by_id::<Index>(id).destroy().await.unwrap();
    assert!(!reported().await.contains(&"no-code index".to_owned()));
    engine.restart(both()).await;
    assert!(!reported().await.iter().any(|found| found.starts_with("no-")));
}

/// Larger than what a debug build always reads back.
#[derive(Serialize, Deserialize)]
struct Basket {
    padding: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    items: Vec<u32>,
}

#[clinch::actor(name = "basket")]
impl Basket {
    #[hook]
    fn create() -> Self {
        let (padding, items) = ("x".repeat(100_000), vec![1, 2]);
        Self {
            padding,
            note: None,
            items,
        }
    }

    #[action]
    fn pop(&mut self) -> Option<u32> {
        self.items.pop()
    }
}

#[derive(Serialize, Deserialize)]
struct NeverRead {
    padding: String,
    #[serde(rename(serialize = "other"))]
    count: u32,
}

#[clinch::actor(name = "neverRead")]
impl NeverRead {
    #[hook]
    fn create() -> Self {
        let padding = "x".repeat(100_000);
        Self { padding, count: 0 }
    }
}

#[tokio::test(start_paused = true)]
async fn state_that_could_not_wake_fails_the_turn_that_makes_it() {
    let registry = || Registry::new().actor::<Basket>().actor::<NeverRead>();
    let engine = Engine::start_with(registry(), true);
    let basket = engine.get::<Basket>("a");
    assert_eq!(basket.pop().await.unwrap(), Some(2));
    for _ in 0..2 {
        let error = basket.pop().await.unwrap_err();
        let parts = ["missing field `items`", "#[serde(default)]"];
        assert!(parts.iter().all(|part| error.message().contains(part)), "{error}");
        engine.restart(registry()).await;
    }
    let error = engine.get::<NeverRead>("a").resolve().await.unwrap_err();
    assert!(error.message().contains("missing field `count`"), "{error}");
}
