//! Workflows in their shortest form: calls without keys, a deadline, and one run for each order.

use std::ops::ControlFlow;
use std::time::Duration;

use clinch::Flow;
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{FAILING, HOUR, SECOND, code_of, outside, rows_of};

#[derive(Default, Serialize, Deserialize)]
struct Shop(Vec<i32>);

/// Takes two seconds after its call.
async fn book(s: clinch::Step<Shop>, amount: i32) -> Result<()> {
    s.get::<Shop>("bank").book(amount).await?;
    sleep(2 * SECOND).await;
    Ok(())
}

async fn charge_and_ship(w: &Flow<Shop>, shipping: Duration) -> Result<()> {
    for amount in [1, 10] {
        w.on_failure(format!("refund {amount}"), move |s| book(s, -amount));
        w.step(format!("charge {amount}"), |s| book(s, amount)).await?;
    }
    w.sleep("ship", shipping).await
}

#[clinch::actor(name = "shop")]
impl Shop {
    #[action]
    fn book(&mut self, amount: i32) {
        self.0.push(amount);
    }

    #[action]
    fn booked(&self) -> Vec<i32> {
        self.0.clone()
    }

    #[action]
    fn take(&mut self) -> Option<i32> {
        self.0.pop()
    }

    #[action]
    async fn count(c: Ctx<Self>) -> Result<usize> {
        c.read(|this| this.0.len()).await
    }

    #[workflow]
    async fn pay(w: Flow<Self>) -> Result<()> {
        w.step("pay", |s| async move {
            for amount in [1, 1, 2] {
                s.get::<Shop>("bank").book(amount).await?;
                sleep(SECOND).await;
            }
            outside("mail", s.key()).await
        })
        .await
    }

    #[workflow]
    async fn poll(w: Flow<Self>) -> Result<(Vec<i32>, usize, i32)> {
        w.step("poll", |s| async move {
            let bank = s.get::<Shop>("bank");
            Ok((
                bank.booked().await?,
                bank.count().await?,
                bank.take().await?.ok_or(Error::internal("not yet"))?,
            ))
        })
        .await
    }

    /// Always fails in the end, with the code of its outer deadline's result.
    #[workflow]
    async fn order(w: Flow<Self>, shipping: Duration, outer: Duration) -> Result<()> {
        let inner = w.deadline("inner", 10 * SECOND, charge_and_ship(&w, shipping));
        let shipped = w.deadline("outer", outer, inner).await;
        w.step("after", |s| book(s, 0)).await?;
        shipped.and(Err(Error::user("returned", "")))
    }

    /// Its first branch loses. The other one ends after five seconds, or wins by a message and goes on for five.
    #[workflow]
    async fn outrun(w: Flow<Self>, by_message: bool, is_first: bool) -> Result<()> {
        let mut first: clinch::BoxFuture<'_, _> = Box::pin(charge_and_ship(&w, 60 * SECOND));
        let mut second: clinch::BoxFuture<'_, _> = Box::pin(async {
            w.on_failure("refund", |s| book(s, -100));
            if by_message {
                w.receive::<()>("stop").await?;
            }
            w.sleep("wait", 5 * SECOND).await
        });
        if !is_first {
            std::mem::swap(&mut first, &mut second);
        }
        w.race("race", first, second).await?;
        w.step("after", |s| book(s, 0)).await?;
        Err(Error::user("returned", ""))
    }

    #[workflow]
    async fn twice(w: Flow<Self>) -> Result<()> {
        w.repeat("tries", false, |w, is_last| async move {
            w.deadline("limit", 100 * SECOND, charge_and_ship(&w, 200 * SECOND))
                .await
                .unwrap_err();
            Ok(if is_last {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(true)
            })
        })
        .await
    }

    #[workflow]
    async fn approve(w: Flow<Self>, wait: Duration) -> Result<Option<i32>> {
        w.receive("approval")
            .from(w.id().unwrap_or("all"))
            .within(wait)
            .await
    }

    #[action]
    fn pay_here(&mut self, c: &Ctx<Self>, is_again: bool) -> Result<()> {
        let run = c.me().pay().id(1);
        if is_again { run.again() } else { run }.start()
    }

    #[action]
    fn approve_elsewhere(&mut self, c: &Ctx<Self>, ids: std::ops::Range<u32>) -> Result<()> {
        ids.into_iter()
            .try_for_each(|id| c.get::<Shop>("shop").approve(20 * SECOND).id(id).start())
    }
}

fn start() -> (Engine, ShopHandle, ShopHandle) {
    let engine = Engine::start(Registry::new().actor::<Shop>());
    let (shop, bank) = (engine.get::<Shop>("shop"), engine.get::<Shop>("bank"));
    (engine, shop, bank)
}

#[tokio::test(start_paused = true)]
async fn calls_of_a_step_count_once_over_crashes_and_failed_attempts() {
    let (engine, shop, bank) = start();
    FAILING.set(vec!["mail"; 2]);
    shop.pay().launch().await.unwrap();
    sleep(SECOND * 3 / 2).await;
    engine.take_over_again();
    shop.pay_run().result().await.unwrap();
    assert_eq!(bank.booked().await.unwrap(), [1, 1, 2]);
    shop.pay().await.unwrap();
    assert_eq!(bank.booked().await.unwrap(), [1, 1, 2, 1, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_step_that_polls_gets_new_answers() {
    let (_engine, shop, bank) = start();
    shop.poll().launch().await.unwrap();
    sleep(3 * SECOND).await;
    bank.book(7).await.unwrap();
    assert_eq!(shop.poll_run().result().await.unwrap(), (vec![7], 1, 7));
}

#[tokio::test(start_paused = true)]
async fn a_deadline_undoes_its_branch_once_with_a_crash_at_any_time() {
    let late = ("workflow.deadline_exceeded", [1, 10, -10, -1, 0]);
    // In time; too late; and with the outer deadline before, and during, the undoing of the inner one.
    for (shipping, outer, (code, booked)) in [
        (1, 60, ("user.returned", [1, 10, 0, -10, -1])),
        (30, 60, late),
        (30, 8, late),
        (30, 11, late),
    ] {
        for crash in 0..18 {
            let (engine, shop, bank) = start();
            shop.order(shipping * SECOND, outer * SECOND)
                .launch()
                .await
                .unwrap();
            sleep(crash * SECOND + SECOND / 2).await;
            engine.take_over_again();
            assert_eq!(code_of(shop.order_run().result().await), code, "{outer} {crash}");
            assert_eq!(bank.booked().await.unwrap(), booked, "{outer} {crash}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_race_undoes_its_loser_once_with_the_power_cut_at_each_commit() {
    for [by_message, is_first, is_kept] in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit > 0)) {
        for batch in 1.. {
            let (engine, shop, bank) = start();
            engine.cut_power_at(batch, is_kept);
            shop.outrun(by_message, is_first).launch().await.unwrap();
            sleep(5 * SECOND).await;
            shop.queue("stop").push(()).await.unwrap();
            let case = format!("{by_message} {is_first} {is_kept} {batch}");
            assert_eq!(
                code_of(shop.outrun_run().result().await),
                "user.returned",
                "{case}"
            );
            assert_eq!(bank.booked().await.unwrap(), [1, 10, -10, -1, 0, -100], "{case}");
            let entries = shop.outrun_run().history().await.unwrap().unwrap().entries;
            assert!(entries.iter().all(|it| !it.name.contains("charge")), "{case}");
            engine.stop().await;
            if engine.awaits_power_cut() {
                break;
            }
        }
    }
}

/// The last release would go on past an unfinished race, and the next replay here would then park the run.
#[tokio::test(start_paused = true)]
async fn a_race_at_layout_9_is_decided_in_one_commit_and_undoes_nothing() {
    let (engine, shop, bank) = start();
    engine.set_newest_layout(false);
    shop.outrun(false, true).launch().await.unwrap();
    sleep(6 * SECOND).await;
    engine.set_newest_layout(true);
    engine.take_over_again();
    assert_eq!(code_of(shop.outrun_run().result().await), "user.returned");
    assert_eq!(bank.booked().await.unwrap(), [1, 10, 0, -100]);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_continues_to_undo_the_loser_of_a_race() {
    let (_engine, shop, bank) = start();
    shop.outrun(false, false).launch().await.unwrap();
    sleep(6 * SECOND).await;
    assert!(shop.outrun_run().cancel().await.unwrap());
    assert_eq!(code_of(shop.outrun_run().result().await), "workflow.cancelled");
    let mut booked = bank.booked().await.unwrap();
    booked.sort_unstable();
    assert_eq!(booked, [-100, -10, -1, 1, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_cancellation_continues_what_a_deadline_has_begun_to_undo() {
    for seconds in [5, 11, 13] {
        let (_engine, shop, bank) = start();
        shop.order(30 * SECOND, 60 * SECOND).launch().await.unwrap();
        sleep(seconds * SECOND).await;
        let entries = shop.order_run().history().await.unwrap().unwrap().entries;
        let ship = entries
            .iter()
            .find(|entry| entry.name == "outer/inner/ship")
            .unwrap();
        assert_eq!(ship.status == clinch::FlowStatus::Cancelled, seconds > 10);
        assert!(shop.order_run().cancel().await.unwrap());
        assert_eq!(code_of(shop.order_run().result().await), "workflow.cancelled");
        assert_eq!(bank.booked().await.unwrap(), [1, 10, -10, -1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_deadline_wakes_its_actor_and_undoes_each_round() {
    let (_engine, shop, bank) = start();
    shop.twice().launch().await.unwrap();
    sleep(220 * SECOND).await;
    assert_eq!(bank.booked().await.unwrap(), [1, 10, -10, -1].repeat(2));
}

#[tokio::test(start_paused = true)]
async fn runs_with_ids_are_independent() {
    let (engine, shop, _) = start();
    let order = || shop.approve(500 * SECOND);
    for run in [order(), order().id("a"), order().id("ab"), order().id(7)] {
        run.launch().await.unwrap();
    }
    assert_eq!(
        code_of(order().id("a").launch().await),
        "workflow.already_running"
    );
    for id in ["", "a\0b", &"x".repeat(65)] {
        assert_eq!(code_of(order().id(id).launch().await), "actor.invalid_request");
    }
    sleep(100 * SECOND).await;
    engine.take_over_again();
    shop.queue("ab").push(2).await.unwrap();
    assert_eq!(shop.approve_run().id("ab").result().await.unwrap(), Some(2));
    assert!(shop.approve_run().id("a").cancel().await.unwrap());
    shop.queue("all").push(1).await.unwrap();
    assert_eq!(
        code_of(shop.approve_run().id("a").result().await),
        "workflow.cancelled"
    );
    assert_eq!(shop.approve_run().result().await.unwrap(), Some(1));
    assert_eq!(shop.approve_run().id(7).result().await.unwrap(), None);
    assert_eq!(
        shop.approve_run().id("a").history().await.unwrap().unwrap().name,
        "approve#a"
    );
}

#[tokio::test(start_paused = true)]
async fn id_of_a_run_is_used_once_unless_its_start_says_again() {
    let (engine, shop, bank) = start();
    let runs = async || {
        sleep(10 * SECOND).await;
        bank.booked().await.unwrap().len() / 3
    };
    let keyed = || shop.pay().id(1).launch().idempotency_key("first");
    let first = keyed().await.unwrap();
    assert_eq!((runs().await, keyed().await.unwrap()), (1, first));
    assert_eq!(code_of(shop.pay().id(1).await), "workflow.already_finished");
    assert_eq!(code_of(shop.pay_here(false).await), "workflow.already_finished");
    engine.jump_clock(26 * HOUR);
    engine.take_over_again();
    sleep(HOUR / 2).await;
    assert_eq!(code_of(keyed().await), "workflow.already_finished");
    assert_eq!(runs().await, 1);

    shop.pay().id(1).again().await.unwrap();
    shop.pay_here(true).await.unwrap();
    assert_eq!(runs().await, 3);
    engine.set_newest_layout(false);
    shop.pay().id(1).await.unwrap();
    assert_eq!(runs().await, 4);
}

#[tokio::test(start_paused = true)]
async fn id_of_a_failed_run_is_used_again_only_by_a_retry() {
    let (_engine, shop, _) = start();
    let approve = || shop.approve(SECOND).id(1).launch();
    approve().await.unwrap();
    assert!(shop.approve_run().id(1).discard().await.unwrap());
    assert_eq!(code_of(approve().await), "workflow.already_finished");
    assert!(shop.approve_run().id(1).retry().await.unwrap());
    assert_eq!(shop.approve_run().id(1).result().await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn starts_above_the_limit_wait_and_ended_runs_do_not_pile_up() {
    let (engine, shop, bank) = start();
    for ids in [0..600, 600..1020] {
        bank.approve_elsewhere(ids).await.unwrap();
        sleep(5 * SECOND).await;
    }
    sleep(60 * SECOND).await;
    assert_eq!(shop.approve_run().id(1019).result().await.unwrap(), None);
    let id = shop.booked().meta().await.unwrap().1.actor;
    let before = rows_of(&engine, id).len();
    shop.approve(SECOND).id("later").await.unwrap();
    assert_eq!(rows_of(&engine, id).len(), before);
    assert_eq!(
        code_of(shop.approve_run().id(0).result().await),
        "workflow.not_started"
    );
}
