//! Two builds take turns on the same actors: neither deletes what the other has stored.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use clinch_types::CallOp;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The newer build. It stores whatever it is given.
#[derive(Default, Serialize, Deserialize)]
struct New(Value);

#[clinch::actor(name = "cart")]
impl New {
    #[action]
    fn set(&mut self, state: Value) {
        self.0 = state;
    }

    #[action]
    fn get(&self) -> Value {
        self.0.clone()
    }

    #[action]
    fn add(&mut self, name: String) {
        self.0["items"]
            .as_array_mut()
            .unwrap()
            .push(json!({ "name": name }));
    }

    #[action]
    fn store(&mut self, c: &Ctx<Self>, value: Value) -> Result<()> {
        c.kv().put("a", &value)?;
        c.kv().put("b", &value)?;
        c.map::<u8, Value>("map").insert(1, &value)?;
        c.list("list").push(&value).map(drop)
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Item {
    name: String,
    #[serde(skip_serializing_if = "HashSet::is_empty")]
    tags: HashSet<u32>,
    #[serde(skip_serializing)]
    removed: IgnoredAny,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Payment {
    Card {
        number: u32,
        #[serde(default, skip_serializing)]
        removed: IgnoredAny,
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        notes: BTreeMap<String, Value>,
    },
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Old {
    count: u64,
    #[serde(alias = "things")]
    items: Vec<Item>,
    mail: Option<String>,
    payment: Option<Payment>,
}

#[clinch::actor(name = "cart")]
impl Old {
    #[action]
    fn count(&mut self, by: u64) {
        self.count += by;
    }

    #[action]
    fn add(&mut self, name: String) {
        self.items.push(Item {
            name,
            ..Item::default()
        });
    }

    #[action]
    fn add_later(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().add("sent".into()).send()?;
        c.me()
            .add("scheduled".into())
            .after(Duration::from_secs(2))
            .map(drop)
    }

    #[action]
    fn pay(&mut self, number: u32) {
        let (removed, notes) = Default::default();
        self.payment = Some(Payment::Card {
            number,
            removed,
            notes,
        });
    }

    /// Reads a stored item, and writes it again.
    #[action]
    fn rewrite(&mut self, c: &Ctx<Self>, way: String) -> Result<()> {
        let (kv, map, list) = (c.kv(), c.map::<u8, Item>("map"), c.list::<Item>("list"));
        match way.as_str() {
            "get" => kv.put("a", &kv.get::<Item>("a")?),
            "list" => kv.put("a", &kv.list("a")?[0].decode::<Item>()?),
            "iter" => kv.put("a", &kv.iter("a").next().unwrap()?.decode::<Item>()?),
            "map" => map.insert(1, &map.get(1)?.unwrap()),
            "map iter" => map.insert(1, &map.iter().next().unwrap()?.1),
            "item" => list.set(0, &list.get(0)?.unwrap()),
            "items" => list.set(0, &list.iter().next().unwrap()?),
            "other key" => kv.put("b", &kv.get::<Item>("a")?),
            _ => map.insert(1, &Item::default()),
        }
    }

    #[action]
    fn clear_notes(&mut self, c: &Ctx<Self>) -> Result<()> {
        let mut payment: Payment = c.kv().get("a")?.unwrap();
        let Payment::Card { notes, .. } = &mut payment;
        notes.remove("one");
        c.kv().put("a", &payment)
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        let left = std::mem::take(&mut self.items).len() as u64;
        c.get::<Old>("heir").count(left).send()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Raised {
    count: u64,
}

#[clinch::actor(name = "cart", version = 2)]
impl Raised {
    #[action]
    fn count(&mut self, by: u64) {
        self.count += by;
    }
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "is")]
enum Door {
    Open { by: u32 },
    Closed { by: u32 },
}

#[clinch::actor(name = "cart")]
impl Door {
    #[hook]
    fn create() -> Self {
        Self::Open { by: 0 }
    }

    #[action]
    fn close(&mut self) {
        *self = Self::Closed { by: 0 };
    }
}

/// Has a field that serde writes and never reads.
#[derive(Default, Serialize, Deserialize)]
struct Line {
    count: u64,
    #[serde(skip_deserializing)]
    shown: u64,
}

#[derive(Default, Serialize, Deserialize)]
struct Flat {
    #[serde(flatten)]
    lines: HashMap<String, Line>,
}

#[clinch::actor(name = "cart")]
impl Flat {
    #[action]
    fn count(&mut self, name: String) {
        self.lines.entry(name).or_default().count += 1;
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Lines(Vec<Line>);

#[clinch::actor(name = "cart")]
impl Lines {
    #[action]
    fn push(&mut self) {
        self.0.push(Line::default());
    }
}

fn with<A: Actor>() -> Registry {
    Registry::new().actor::<A>()
}

/// A state that has all fields of [`Old`], and these.
fn cart(more: Value) -> Value {
    let mut state = json!({ "count": 0, "items": [], "mail": null, "payment": null });
    let Value::Object(more) = more else {
        panic!("{more} is no object")
    };
    state.as_object_mut().unwrap().extend(more);
    state
}

fn without(mut state: Value, name: &str) -> Value {
    state.as_object_mut().unwrap().remove(name);
    state
}

/// A shard whose actor `a` has this state, after a roll-back to that build.
async fn rolled_back(state: &Value, to: Registry) -> Engine {
    let engine = Engine::start(with::<New>());
    engine.get::<New>("a").set(state.clone()).await.unwrap();
    engine.restart(to).await;
    engine
}

async fn rolled_forward(engine: &Engine) -> Value {
    engine.restart(with::<New>()).await;
    engine.get::<New>("a").get().await.unwrap()
}

#[track_caller]
fn assert_refused(result: Result<()>, field: &str) {
    let error = result.expect_err(field);
    assert!(error.is("actor", "state_too_new"), "{error}");
    let parts = [&format!("{field}`, which"), "IgnoredAny", "drop-unknown-fields"];
    assert!(parts.iter().all(|part| error.message().contains(part)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_survive_writes_and_only_a_change_around_them_fails() {
    let tags = Vec::from_iter(0..20);
    let mut state = cart(json!({
        "savings": 40, "long": "x".repeat(100_000),
        "items": [{ "name": "pear", "color": "green", "tags": tags }],
        "payment": { "kind": "Card", "number": 1, "expiry": 2031 },
    }));
    let engine = rolled_back(&state, with::<Old>()).await;
    let old = engine.get::<Old>("a");
    let before = engine.committed();
    old.count(0).await.unwrap();
    assert_eq!(engine.committed(), before, "a turn without a change is a read");
    old.count(1).await.unwrap();
    assert_refused(old.add("plum".into()).await, "items.color");
    assert_refused(old.pay(2).await, "payment.expiry");
    old.count(1).await.unwrap();
    state["count"] = json!(2);
    assert_eq!(rolled_forward(&engine).await, state);
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_are_kept_however_many_a_buffered_type_hides() {
    let mut state = json!({ "a": { "count": 0, "shown": 0 } });
    for line in 0..100 {
        state[line.to_string()] = json!({ "count": 0, "shown": 0, format!("new{line:02}"): 1 });
    }
    let engine = rolled_back(&state, with::<Flat>()).await;
    let old = engine.get::<Flat>("a");
    old.count("a".into()).await.unwrap();
    old.count("b".into()).await.unwrap();
    assert_refused(old.count("99".into()).await, "new99");
    state["a"]["count"] = json!(1);
    state["b"] = json!({ "count": 1, "shown": 0 });
    assert_eq!(rolled_forward(&engine).await, state);
}

#[tokio::test(start_paused = true)]
async fn unknown_field_beside_an_added_name_refuses_each_change() {
    let state = without(cart(json!({ "email": "a@b.c" })), "mail");
    let engine = rolled_back(&state, with::<Old>()).await;
    engine.get::<Old>("a").count(0).await.unwrap();
    assert_refused(engine.get::<Old>("a").count(1).await, "email");
    assert_eq!(rolled_forward(&engine).await, state);
}

#[tokio::test(start_paused = true)]
async fn unknown_field_below_an_alias_is_kept_under_one_name() {
    let mut state = without(
        cart(json!({ "things": [{ "color": "green" }], "savings": 1 })),
        "items",
    );
    let engine = rolled_back(&state, with::<Old>()).await;
    engine.get::<Old>("a").count(1).await.unwrap();
    assert_refused(engine.get::<Old>("a").add("plum".into()).await, "things.color");
    state["count"] = json!(1);
    assert_eq!(rolled_forward(&engine).await, state);
}

#[tokio::test(start_paused = true)]
async fn unknown_field_of_an_enum_is_not_carried_into_another_variant() {
    let engine = rolled_back(&json!({ "is": "Open", "by": 0, "since": 7 }), with::<Door>()).await;
    assert_refused(engine.get::<Door>("a").close().await, "since");
}

#[tokio::test(start_paused = true)]
async fn fields_that_are_declared_or_only_written_refuse_nothing() {
    let state = cart(json!({
        "items": [{ "name": "pear", "removed": 1 }], "payment": { "kind": "Card", "number": 1, "removed": 1 },
    }));
    let engine = rolled_back(&state, with::<Old>()).await;
    engine.get::<Old>("a").add("plum".into()).await.unwrap();
    engine.get::<Old>("a").pay(2).await.unwrap();
    let engine = rolled_back(&json!([{ "count": 1, "shown": 5 }]), with::<Lines>()).await;
    engine.get::<Lines>("a").push().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_go_with_a_higher_version() {
    let engine = rolled_back(&cart(json!({})), with::<Raised>()).await;
    engine.get::<Raised>("a").count(1).await.unwrap();
    let id = engine.raw("cart", "a").resolve().await.unwrap();
    engine.restart(with::<Raised>()).await;
    engine.get::<Raised>("a").count(1).await.unwrap();
    assert_eq!(engine.warnings(id).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn operator_lets_go_only_of_the_unknown_fields_that_block_a_write() {
    let mut registry = with::<Old>();
    assert!(registry.drop_unknown_fields("cart"));
    let state = cart(json!({ "savings": 40, "items": [{ "name": "pear", "color": "green" }] }));
    let engine = rolled_back(&state, registry).await;
    engine.get::<Old>("a").add("plum".into()).await.unwrap();
    let left = cart(json!({ "savings": 40, "items": [{ "name": "pear" }, { "name": "plum" }] }));
    assert_eq!(rolled_forward(&engine).await, left);
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_survive_a_replaced_state_also_in_a_pause() {
    for is_paused in [false, true] {
        let engine = rolled_back(&cart(json!({ "savings": 40 })), with::<Old>()).await;
        let id = engine.raw("cart", "a").resolve().await.unwrap();
        let state = clinch::encode(&json!({ "count": 5 })).unwrap();
        engine.ask(id, CallOp::Pause { on: is_paused }).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;
        engine.ask(id, CallOp::ReplaceState { state }).await.unwrap();
        engine.ask(id, CallOp::Pause { on: false }).await.unwrap();
        assert_eq!(
            rolled_forward(&engine).await,
            cart(json!({ "savings": 40, "count": 5 }))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn refused_sends_and_schedules_wait_for_the_newer_build() {
    let engine = rolled_back(&cart(json!({ "items": [{ "color": "green" }] })), with::<Old>()).await;
    engine.get::<Old>("a").add_later().await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    engine.restart(with::<New>()).await;
    eventually("both arrive", || async {
        let state = engine.get::<New>("a").get().await.unwrap();
        state["items"].as_array().unwrap().len() == 3
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn unknown_fields_do_not_fail_the_hook_of_a_destruction() {
    let engine = rolled_back(&cart(json!({ "items": [{ "color": "green" }] })), with::<Old>()).await;
    engine.get::<Old>("a").destroy().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    engine.restart(with::<New>()).await;
    assert_eq!(engine.get::<New>("heir").get().await.unwrap()["count"], 1);
}

async fn storing(value: Value) -> Engine {
    let engine = Engine::start(with::<New>());
    engine.get::<New>("a").set(cart(json!({}))).await.unwrap();
    engine.get::<New>("a").store(value).await.unwrap();
    engine.restart(with::<Old>()).await;
    engine
}

#[tokio::test(start_paused = true)]
async fn value_that_was_read_without_a_field_is_not_written_back() {
    let ways = ["get", "list", "iter", "map", "map iter", "item", "items"];
    let engine = storing(json!({ "name": "pear", "color": "green" })).await;
    for way in ways {
        assert_refused(engine.get::<Old>("a").rewrite(way.into()).await, "color");
    }
    for way in ["other key", "unread"] {
        engine.get::<Old>("a").rewrite(way.into()).await.expect(way);
    }
    for way in ways {
        let engine = storing(json!({ "name": "pear", "removed": 1, "tags": [] })).await;
        engine.get::<Old>("a").rewrite(way.into()).await.expect(way);
    }
}

#[tokio::test(start_paused = true)]
async fn value_of_a_tagged_type_may_lose_data_but_no_unknown_field() {
    let mut card =
        json!({ "kind": "Card", "number": 1, "removed": 1, "notes": { "one": { "a": 1 }, "two": 2 } });
    storing(card.clone())
        .await
        .get::<Old>("a")
        .clear_notes()
        .await
        .unwrap();
    card["expiry"] = json!(2031);
    assert_refused(storing(card).await.get::<Old>("a").clear_notes().await, "expiry");
}

/// The law. The model is the state with all fields: each acknowledged change is applied to it, and nothing else.
#[tokio::test(start_paused = true)]
async fn builds_that_alternate_at_random_lose_no_field() {
    let (mut model, mut random) = (cart(json!({})), 1_u64);
    let engine = rolled_back(&model, with::<New>()).await;
    let mut draw = |below: u64| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (random >> 33) % below
    };
    for round in 0..150 {
        match draw(5) {
            0 => model[format!("new{}", draw(4))] = json!({ "round": round }),
            1 => model["items"] = json!([{ "name": "pear", "color": round }]),
            2 => model["items"] = json!([{ "name": "pear" }]),
            3 => model["payment"] = json!({ "kind": "Card", "number": 0, "expiry": round }),
            _ => model["payment"] = Value::Null,
        }
        engine.get::<New>("a").set(model.clone()).await.unwrap();
        engine.restart(with::<Old>()).await;
        let old = engine.get::<Old>("a");
        for number in 1..=3 {
            let (field, is_known, result, new) = match draw(3) {
                0 => (
                    "count",
                    true,
                    old.count(1).await,
                    json!(model["count"].as_u64().unwrap() + 1),
                ),
                1 => {
                    let items = [
                        &model["items"].as_array().unwrap()[..],
                        &[json!({ "name": "plum" })],
                    ]
                    .concat();
                    (
                        "items",
                        items[0].get("color").is_none(),
                        old.add("plum".into()).await,
                        json!(items),
                    )
                }
                _ => {
                    let is_known = model["payment"].get("expiry").is_none();
                    (
                        "payment",
                        is_known,
                        old.pay(number).await,
                        json!({ "kind": "Card", "number": number }),
                    )
                }
            };
            assert_eq!(
                result.is_ok(),
                is_known,
                "round {round}: {field} of {model}: {result:?}"
            );
            if is_known {
                model[field] = new;
            }
        }
        assert_eq!(rolled_forward(&engine).await, model, "round {round}");
    }
}
