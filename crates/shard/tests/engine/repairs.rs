//! An actor that cannot be woken is shown, replaced and destroyed.

use std::ops::Bound;
use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_types::{ActorId, CallOp};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

#[derive(Default, Serialize, Deserialize)]
struct Note {
    text: String,
}

#[clinch::actor(name = "note")]
impl Note {
    #[hook]
    async fn on_wake(&mut self) -> Result<()> {
        tokio::task::yield_now().await;
        match self.text.starts_with("poison") {
            true => Err(Error::user("poisoned", "this note cannot be shown")),
            false => Ok(()),
        }
    }

    #[action]
    fn add(&mut self, c: &Ctx<Self>, text: String) -> Result<()> {
        self.text += &text;
        c.kv().put("last", &text.len())?;
        c.me()
            .add(String::new())
            .after(Duration::from_secs(3600))
            .map(drop)
    }

    #[action]
    fn text(&self) -> String {
        self.text.clone()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Numbered {
    text: u32,
}

#[clinch::actor(name = "note")]
impl Numbered {
    #[action]
    fn number(&self) -> u32 {
        self.text
    }
}

fn notes() -> Registry {
    Registry::new().actor::<Note>()
}

/// A stopped shard with a note whose state is a base and a patch.
async fn stored(beginning: &str) -> (Engine, ActorId, String) {
    let engine = Engine::start(notes());
    let parts = [beginning.to_owned() + &"a".repeat(5000), "0123456789".repeat(70)];
    for part in parts.clone() {
        engine.get::<Note>("a").add(part).await.unwrap();
    }
    let id = engine.raw("note", "a").resolve().await.unwrap();
    engine.stop().await;
    assert!(!state_parts(&engine).is_empty());
    (engine, id, parts.concat())
}

fn state_parts(engine: &Engine) -> Vec<Vec<u8>> {
    let rows = engine
        .reader()
        .scan(Bound::Included(b"s"), Bound::Excluded(b"t"), 10, false);
    rows.unwrap().into_iter().map(|(key, _)| key.to_vec()).collect()
}

/// Begins an ownership in which the note does not wake, in one of four ways. Returns the state that can still be read.
async fn broken(way: &str) -> (Engine, ActorId, Value) {
    let (engine, id, text) = stored(if way == "poisoned" { "poison" } else { "" }).await;
    if way == "damaged" {
        engine.damage(&state_parts(&engine)[0], b"rubbish");
    }
    engine.begin(match way {
        "in `text`" => Registry::new().actor::<Numbered>(),
        "no actor type" => Registry::new(),
        _ => notes(),
    });
    engine.ask(id, CallOp::Resolve).await.unwrap_err();
    let state = if way == "damaged" {
        Value::Null
    } else {
        json!({ "text": text })
    };
    (engine, id, state)
}

const WAYS: [&str; 4] = ["in `text`", "no actor type", "damaged", "poisoned"];

fn replace(state: &Value) -> CallOp {
    let state = clinch::encode(state).unwrap();
    CallOp::ReplaceState { state }
}

#[tokio::test(start_paused = true)]
async fn actor_that_does_not_wake_is_shown_and_replaced() {
    for way in WAYS {
        let (engine, id, state) = broken(way).await;
        let shown: Value = clinch::decode("it", &engine.ask(id, CallOp::Inspect).await.unwrap()).unwrap();
        assert_eq!(shown["state"], state, "{way}");
        assert!(
            shown["notWoken"].as_str().unwrap().contains(way),
            "{}",
            shown["notWoken"]
        );
        if way != "no actor type" {
            let error = engine.ask(id, replace(&json!({ "text": [] }))).await.unwrap_err();
            assert!(error.is("actor", "invalid_request"), "{way}: {error}");
        }
        let text = if way == "in `text`" {
            json!(7)
        } else {
            json!("new")
        };
        engine.ask(id, replace(&json!({ "text": text }))).await.unwrap();
        assert_eq!(state_parts(&engine).len(), 0, "{way}");
        assert_eq!(engine.warnings(id).await, [""; 0], "{way}");
        if text.is_string() {
            engine.restart(notes()).await;
            assert_eq!(engine.get::<Note>("a").text().await.unwrap(), "new");
        } else {
            assert_eq!(engine.get::<Numbered>("a").number().await.unwrap(), 7);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn actor_that_does_not_wake_is_destroyed_with_all_its_records() {
    for way in WAYS {
        let (engine, id, _) = broken(way).await;
        engine.raw("note", "a").destroy().await.unwrap();
        assert_eq!(engine.records_of(id), 0, "{way}");
        engine.restart(notes()).await;
        assert_eq!(engine.get::<Note>("a").text().await.unwrap(), "");
    }
}

#[tokio::test(start_paused = true)]
async fn replaced_state_is_not_read_before_its_commit() {
    let (engine, id, _) = broken("in `text`").await;
    engine.let_commit(false);
    let replaced = engine.ask(id, replace(&json!({ "text": 7 })));
    let read = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut read = std::pin::pin!(engine.get::<Numbered>("a").number().into_future());
        tokio::time::timeout(Duration::from_secs(1), &mut read)
            .await
            .unwrap_err();
        engine.let_commit(true);
        read.await.unwrap()
    };
    let (replaced, read) = tokio::join!(replaced, read);
    assert_eq!((replaced.unwrap(), read), (Vec::new(), 7));
}
