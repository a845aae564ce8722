//! An order ends shipped or wholly undone, whatever happens to its actor.

use std::time::Duration;

use clinch::{Caller as _, FlowStatus};
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{outgoing, target};
use clinch_engine_tests::{Engine, eventually};
use clinch_shard::{CopyFilter, CopyMark, CopyPart, Wanted};
use clinch_types::{CallOp, RegionHint, RegionId, ShardId, Target, wire};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CALLS, FAILING, HOUR, SECOND, called, code_of, effects, history, rows_of};

mod shop {
    use super::super::outside;
    use super::Result;

    pub(super) async fn reserve(key: String) -> Result<()> {
        outside("reserve", key).await
    }
    pub(super) async fn release(key: String) -> Result<()> {
        outside("release", key).await
    }
    pub(super) async fn charge(key: String) -> Result<()> {
        outside("charge", key).await
    }
    pub(super) async fn refund(key: String) -> Result<()> {
        outside("refund", key).await
    }
    pub(super) async fn ship(key: String) -> Result<()> {
        outside("ship", key).await
    }
}

const SHIPPED: [&str; 3] = ["reserve", "charge", "ship"];
const UNDONE: [&str; 4] = ["reserve", "charge", "refund", "release"];

#[derive(Default, Serialize, Deserialize)]
struct Order {
    shipments: u32,
}

#[clinch::actor(name = "order")]
impl Order {
    #[action]
    fn place(&mut self, c: &Ctx<Self>, wait: Duration) -> Result<()> {
        c.me().fulfil(wait).start()?;
        Ok(())
    }

    #[action]
    fn place_and_fail(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().fulfil(HOUR).start()?;
        Err(Error::user("changed_my_mind", ""))
    }

    #[action]
    fn approve_and_sleep(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.sleep();
        c.queue("approval").push(&true)
    }

    #[action]
    fn give_up(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().fulfil_run().cancel().send()
    }

    #[action]
    fn shipments(&self) -> u32 {
        self.shipments
    }

    #[workflow]
    async fn fulfil(w: Flow<Self>, wait: Duration) -> Result<()> {
        w.on_failure("release", |s| shop::release(s.key()));
        w.step("reserve", |s| shop::reserve(s.key())).await?;
        w.on_failure("refund", |s| shop::refund(s.key()));
        w.step("charge", |s| shop::charge(s.key())).attempts(4).await?;
        if w.receive::<bool>("approval").within(wait).await? != Some(true) {
            return Err(Error::user("not_approved", "nobody approved the order"));
        }
        w.step("ship", |s| shop::ship(s.key())).await?;
        w.update("shipped", |order, _| {
            order.shipments += 1;
            Ok(())
        })
        .await
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Order>()
}

/// An order that waits for its approval, and sleeps.
async fn waiting_order(engine: &Engine, wait: Duration) -> (OrderHandle, clinch_types::ActorId) {
    let order = engine.get::<Order>("a");
    order.place(wait).await.unwrap();
    let id = order.resolve().await.unwrap();
    sleep(40 * SECOND).await;
    assert!(!engine.awake(id).await);
    assert_eq!(called(), ["reserve", "charge"]);
    (order, id)
}

/// Plays the story with the power cut at each commit, with the batch lost and kept. Nobody calls the order after the story, so it must
/// continue by itself.
async fn cut_at_each_commit(failing: &[&'static str], story: impl AsyncFn(&OrderHandle), expected: &[&str]) {
    for cut in 0.. {
        let (batch, is_kept) = (cut / 2, cut % 2 == 1);
        CALLS.take();
        FAILING.set(failing.to_vec());
        let engine = Engine::start(registry());
        engine.cut_power_at(batch, is_kept);
        let order = engine.get::<Order>("a");
        order.place(100 * SECOND).await.unwrap();
        story(&order).await;
        sleep(10 * SECOND).await;
        let what = format!("batch {batch}, kept: {is_kept}");
        assert_eq!(effects(), expected, "{what}");
        assert!(
            called().len() <= expected.len() + failing.len() + 1,
            "{what}: {:?}",
            called()
        );
        let is_last = engine.committed().0 < batch;
        let (result, shipments) = (
            order.fulfil_run().result().await,
            order.shipments().await.unwrap(),
        );
        assert_eq!(
            (result.is_ok(), shipments),
            (expected == SHIPPED, u32::from(expected == SHIPPED)),
            "{what}"
        );
        engine.stop().await;
        if is_last {
            return assert!(batch > 6);
        }
    }
}

#[tokio::test(start_paused = true)]
pub(super) async fn order_ends_shipped_with_the_power_cut_at_each_commit() {
    for pause in [Duration::ZERO, 50 * SECOND] {
        let approve = async |order: &OrderHandle| {
            sleep(pause).await;
            order.queue("approval").push(true).await.unwrap();
        };
        cut_at_each_commit(&["charge"], approve, &SHIPPED).await;
    }
}

#[tokio::test(start_paused = true)]
async fn order_ends_wholly_undone_with_the_power_cut_at_each_commit() {
    cut_at_each_commit(&["refund"], async |_| sleep(100 * SECOND).await, &UNDONE).await;
    cut_at_each_commit(&["charge"; 5], async |_| (), &UNDONE).await;
    let cancel = async |order: &OrderHandle| {
        sleep(SECOND).await;
        order.give_up().await.unwrap();
    };
    cut_at_each_commit(&[], cancel, &UNDONE).await;
}

#[tokio::test(start_paused = true)]
pub(super) async fn order_that_waits_sleeps_and_a_message_wakes_it() {
    let engine = Engine::start(registry());
    let (order, id) = waiting_order(&engine, HOUR).await;
    // Neither a wake nor the sleep after it is the timeout.
    assert_eq!(order.shipments().await.unwrap(), 0);
    sleep(40 * SECOND).await;
    for _ in 0..20 {
        assert!(!engine.awake(id).await);
        sleep(10 * SECOND).await;
    }
    order.queue("approval").push("no bool").await.map(drop).unwrap();
    order.approve_and_sleep().await.unwrap();
    sleep(3 * SECOND).await;
    assert_eq!(called(), SHIPPED);
    assert_eq!(
        history(&engine, id, "fulfil")
            .await
            .finished_steps()
            .collect::<Vec<_>>(),
        SHIPPED
    );
}

#[tokio::test(start_paused = true)]
async fn order_that_sleeps_is_woken_for_its_timeout_and_leaves_a_late_approval() {
    let engine = Engine::start(registry());
    let (order, id) = waiting_order(&engine, 100 * SECOND).await;
    sleep(59 * SECOND).await;
    assert_eq!(called().len(), 2);
    sleep(2 * SECOND).await;
    assert_eq!(called(), UNDONE);
    assert_eq!(code_of(order.fulfil_run().result().await), "user.not_approved");
    order.queue("approval").push(true).await.unwrap();
    sleep(40 * SECOND).await;
    assert!(
        !engine.awake(id).await,
        "a message without a receiver keeps nothing awake"
    );
    assert!(order.fulfil_run().retry().await.unwrap());
    order.fulfil_run().result().await.unwrap();
    assert_eq!(effects()[4..], SHIPPED, "a new run has new keys");
    assert_eq!(
        history(&engine, id, "fulfil").await.entries.len(),
        5,
        "the old records are gone"
    );
}

#[tokio::test(start_paused = true)]
async fn order_has_one_run_at_a_time_and_none_after_a_failed_turn() {
    let engine = Engine::start(registry());
    let order = engine.get::<Order>("a");
    assert_eq!(code_of(order.place_and_fail().await), "user.changed_my_mind");
    assert_eq!(code_of(order.fulfil_run().result().await), "workflow.not_started");
    assert_eq!(code_of(order.fulfil(HOUR).start()), "actor.no_turn");
    let (order, id) = waiting_order(&engine, HOUR).await;
    assert_eq!(code_of(order.place(HOUR).await), "workflow.already_running");
    assert!(!order.fulfil_run().retry().await.unwrap());
    assert!(order.fulfil_run().cancel().await.unwrap());
    assert_eq!(code_of(order.fulfil_run().result().await), "workflow.cancelled");
    assert!(!order.fulfil_run().cancel().await.unwrap());
    assert_eq!(called(), UNDONE);
    assert_eq!(history(&engine, id, "fulfil").await.status, FlowStatus::Cancelled);
    order.destroy().await.unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(rows_of(&engine, id), []);
}

#[tokio::test(start_paused = true)]
async fn workflow_cannot_be_reached_by_clients_of_the_gateway() {
    let engine = Engine::start(registry());
    waiting_order(&engine, HOUR).await;
    let (name, args) = ("$workflow".into(), clinch::encode(&("fulfil", "cancel")).unwrap());
    let mut call = outgoing(target("order", "a"), CallOp::Action { name, args });
    call.client = Some(Box::default());
    assert_eq!(code_of(engine.call(call.clone()).await), "actor.action_not_found");
    call.client = None;
    engine.call(call).await.unwrap();
    eventually("it is undone", || async { called() == UNDONE }).await;
}

#[tokio::test(start_paused = true)]
async fn order_continues_in_the_region_to_which_it_has_moved() {
    let (old, new) = (
        Engine::start_in(registry(), RegionId(0)),
        Engine::start_in(registry(), RegionId(1)),
    );
    old.send_moves_to(&new);
    let (_, id) = waiting_order(&old, 100 * SECOND).await;
    let call = |op| outgoing(Target::Id(id), op);
    old.call(call(CallOp::Move { region: RegionId(1) }))
        .await
        .unwrap();
    let region_hint = |grant| RegionHint::Spread {
        directory: RegionId(0),
        caller: None,
        grant,
    };
    let moved = old
        .call_with_region_hint(call(CallOp::Look), region_hint(None))
        .await
        .unwrap_err();
    let grant = wire::redirect_in(&moved).unwrap().generation;
    new.call_with_region_hint(call(CallOp::Look), region_hint(Some(grant)))
        .await
        .unwrap();
    sleep(70 * SECOND).await;
    assert_eq!(called(), UNDONE);
    assert_eq!(rows_of(&old, id), []);
}

#[tokio::test(start_paused = true)]
async fn order_does_not_continue_in_the_shard_that_a_split_has_taken_it_from() {
    let engine = Engine::start(registry());
    let (_, id) = waiting_order(&engine, 50 * SECOND).await;
    engine.give_away(id.slot()).await;
    engine.begin(registry());
    sleep(60 * SECOND).await;
    assert_eq!((called().len(), rows_of(&engine, id).len()), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn order_continues_with_its_keys_in_a_promoted_copy() {
    let (home, copy) = (
        Engine::start_in(registry(), RegionId(1)),
        Engine::start_in(registry(), RegionId(0)),
    );
    // The home is lost in the pause after the first attempt to charge.
    FAILING.set(vec!["charge"]);
    let placed = home.get::<Order>("a").place(5 * SECOND).meta().await;
    let id = placed.unwrap().1.actor;
    sleep(SECOND / 10).await;
    home.stop().await;
    let wanted = Wanted {
        namespaces: ["default".to_owned()].into(),
        slots: [id.slot()].into_iter().collect(),
    };
    let mut after = Some(Vec::new());
    while let Some(key) = after {
        let page = CopyFilter::new(&home.reader(), &wanted)
            .page(key, 16, usize::MAX)
            .unwrap();
        after = page.upto.clone();
        let part = CopyPart {
            source: ShardId(1 << 16),
            rows: Vec::new(),
            page: Some(page),
            mark: CopyMark::new(wanted.namespaces.clone(), 0, copy.now()),
        };
        let (done, stored) = tokio::sync::oneshot::channel();
        copy.with_shard(|shard| shard.store_copy(part, done)).await;
        stored.await.unwrap().unwrap();
    }
    sleep(2 * SECOND).await;
    assert_eq!(called(), ["reserve", "charge"], "a copy runs nothing");
    copy.change_homes(|homes| homes.pinned.extend([("default".into(), RegionId(0))]));
    eventually("the copy is promoted", || {
        copy.with_shard(|shard| shard.must_begin_again())
    })
    .await;
    copy.take_over_again();
    sleep(10 * SECOND).await;
    assert_eq!(
        (effects(), called().len()),
        (UNDONE.map(String::from).to_vec(), 5)
    );
}
