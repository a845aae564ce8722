//! A turn that runs again does not repeat the calls that it has awaited, nor its updates.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::target;
use clinch_shard::images::{Fill, unused_version};
use clinch_shard::{Discard, DiscardStep};
use clinch_types::{CallNames, CallOp, CallRequest, RegionId, RequestId, SessionId, Version, codec};
use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::record_kinds::move_actor;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);

/// The amounts that it has been given. It is closed to negative ones until it has had a 7.
#[derive(Default, Serialize, Deserialize)]
struct Ledger(Vec<i64>);

#[clinch::actor(name = "ledger")]
impl Ledger {
    #[action]
    fn book(&mut self, amount: i64) -> Result<usize> {
        if amount < 0 && !self.0.contains(&7) {
            return Err(Error::user("closed", "it takes no negative amount"));
        }
        self.0.push(amount);
        Ok(self.0.len())
    }

    #[action]
    async fn book_slowly(&mut self, c: &Ctx<Self>, amount: i64) -> Result<usize> {
        let count = c.get::<Self>("next").book(amount).await?;
        sleep(SECOND).await;
        self.0.push(amount);
        Ok(count)
    }

    #[action]
    fn request(&self, c: &Ctx<Self>) -> String {
        c.request_id().to_string()
    }

    #[action]
    fn all(&self) -> Vec<i64> {
        self.0.clone()
    }
}

/// How often the actions of a shop have begun.
#[derive(Default)]
struct Attempts(AtomicU32);

#[derive(Default, Serialize, Deserialize)]
struct Shop(u32);

#[derive(Serialize, Deserialize, Event)]
struct Chunk;

fn ledger<A: Actor>(c: &Ctx<A>) -> LedgerHandle {
    c.get::<Ledger>("a")
}

fn attempt(c: &Ctx<Shop>) -> Result<i64> {
    Ok(c.data::<Attempts>()?.0.fetch_add(1, Ordering::Relaxed).into())
}

#[clinch::actor(name = "shop", events(Chunk))]
impl Shop {
    #[action]
    async fn sell(&mut self, c: &Ctx<Self>) -> Result<usize> {
        ledger(c).book(1).await?;
        let count = ledger(c).book(1).await?;
        try_join_all([2, 3].map(|amount| ledger(c).book(amount).into_future())).await?;
        c.get::<Ledger>("b").book_slowly(4).await?;
        ledger(c).queue::<u32>("notes").push(5).await?;
        sleep(SECOND).await;
        self.0 += 1;
        Ok(count)
    }

    #[action]
    fn sell_later(&mut self, c: &Ctx<Self>, is_sent: bool) -> Result<()> {
        match is_sent {
            true => c.me().sell().send(),
            false => c.me().sell().after(SECOND).map(drop),
        }
    }

    #[action]
    async fn pass_on(&self, c: &Ctx<Self>, amount: i64) -> Result<usize> {
        ledger(c).book(amount).await
    }

    #[action]
    async fn look(&self, c: &Ctx<Self>) -> Result<usize> {
        Ok(ledger(c).all().await?.len())
    }

    #[action]
    async fn stamp(&mut self, c: &Ctx<Self>) -> Result<()> {
        ledger(c).book(attempt(c)?).await?;
        sleep(2 * SECOND).await;
        Ok(())
    }

    #[action(repeatable)]
    async fn stamp_again(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.stamp(c).await
    }

    #[action]
    async fn shuffle(&mut self, c: &Ctx<Self>) -> Result<()> {
        let first = attempt(c)?;
        for amount in [first, 1 - first] {
            ledger(c).book(amount).await?;
        }
        sleep(2 * SECOND).await;
        Ok(())
    }

    /// Refunds if the second ledger refuses.
    #[action]
    async fn try_stock(&mut self, c: &Ctx<Self>) -> Result<bool> {
        ledger(c).book(1).await?;
        let has_stock = c.get::<Ledger>("stock").book(-1).await.is_ok();
        sleep(2 * SECOND).await;
        Ok(has_stock)
    }

    #[action]
    async fn insist(&mut self, c: &Ctx<Self>) -> Result<()> {
        while ledger(c).book(-1).await.is_err() {
            sleep(SECOND / 5).await;
        }
        sleep(2 * SECOND).await;
        Ok(())
    }

    #[action]
    async fn requests(&self, c: &Ctx<Self>) -> Result<BTreeSet<String>> {
        let mut requests = BTreeSet::new();
        for _ in 0..3 {
            requests.insert(ledger(c).request().await?);
        }
        Ok(requests)
    }

    #[action]
    async fn then_miss(&mut self, c: &Ctx<Self>, writes: bool) -> Result<()> {
        match writes {
            true => drop(ledger(c).book(1).await?),
            false => drop(ledger(c).all().await?),
        }
        ledger(c).action("missing", ()).await
    }

    #[action]
    async fn one_key(&mut self, c: &Ctx<Self>, second: i64) -> Result<()> {
        for amount in [1, second] {
            ledger(c).book(amount).idempotency_key("key").await?;
        }
        Ok(())
    }

    #[action]
    async fn update_slowly(c: &Ctx<Self>) -> Result<u32> {
        c.update(|shop| shop.0 += 1).await?;
        sleep(2 * SECOND).await;
        c.read(|shop| shop.0).await
    }

    #[action]
    async fn stream(c: &Ctx<Self>) -> Result<()> {
        c.emit(Chunk).await?;
        sleep(2 * SECOND).await;
        c.update(|shop| shop.0 += 1).await
    }

    #[action]
    async fn call_update(&self, c: &Ctx<Self>) -> Result<u32> {
        c.get::<Self>("other").update_slowly().await
    }

    #[action]
    fn sold(&self) -> u32 {
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Guest;

#[clinch::actor(name = "guest")]
impl Guest {
    #[hook]
    async fn on_create(&mut self, c: &Ctx<Self>) -> Result<()> {
        ledger(c).book(1).await.map(drop)
    }

    #[hook]
    async fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        ledger(c).book(2).await.map(drop)
    }

    #[action]
    fn leave(&mut self, c: &Ctx<Self>) {
        c.destroy();
    }
}

fn registry() -> Registry {
    let registry = Registry::new().data(Attempts::default());
    registry.actor::<Ledger>().actor::<Shop>().actor::<Guest>()
}

async fn booked(engine: &Engine, key: &str) -> Vec<i64> {
    engine.get::<Ledger>(key).all().await.unwrap()
}

/// The stored answers to named calls.
fn answers(engine: &Engine) -> usize {
    let (start, end) = (Bound::Included(&b"D"[..]), Bound::Excluded(&b"E"[..]));
    let rows = engine.reader().scan(start, end, usize::MAX, false).unwrap();
    rows.iter().filter(|(key, _)| key.ends_with(&[0xff; 8])).count()
}

/// Ends the ownership a second after the call began.
async fn interrupted<T>(engine: &Engine, call: impl IntoFuture<Output = T>) -> T {
    let interrupt = async {
        sleep(SECOND).await;
        engine.take_over_again();
    };
    tokio::join!(call.into_future(), interrupt).0
}

/// Runs the test on a new shard for each batch, once with that batch lost, and once with it kept.
async fn with_each_kill(test: impl AsyncFn(&Engine, String)) {
    for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
        let engine = Engine::start(registry());
        engine.cut_power_at(batch, is_kept);
        test(&engine, format!("batch {batch}, kept: {is_kept}")).await;
        if engine.awaits_power_cut() {
            return assert!(batch > 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g5_calls_of_a_turn_take_effect_once_after_a_kill_at_each_commit() {
    for way in ["call", "key", "send", "schedule"] {
        with_each_kill(async |engine, when| {
            let shop = engine.get::<Shop>("s");
            match way {
                "call" => assert_eq!(shop.sell().await.unwrap(), 2, "{when}"),
                "key" => assert_eq!(shop.sell().idempotency_key("k").await.unwrap(), 2, "{when}"),
                _ => shop.sell_later(way == "send").await.unwrap(),
            }
            sleep(20 * SECOND).await;
            let mut all = [booked(engine, "a").await, booked(engine, "b").await].concat();
            all.extend(booked(engine, "next").await);
            all.sort_unstable();
            assert_eq!(all, [1, 1, 2, 3, 4, 4], "{way}, {when}");
            assert_eq!(shop.sold().await.unwrap(), 1, "{way}, {when}");
            let messages = engine
                .reader()
                .scan(Bound::Included(b"Q"), Bound::Excluded(b"R"), 9, false);
            assert_eq!(messages.unwrap().len(), 1, "{way}, {when}");
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn g5_calls_of_hooks_take_effect_once_after_a_kill_at_each_commit() {
    with_each_kill(async |engine, when| {
        engine.get::<Guest>("g").leave().await.unwrap();
        assert_eq!(booked(engine, "a").await, [1, 2], "{when}");
        engine.get::<Guest>("g").leave().await.unwrap();
        assert_eq!(booked(engine, "a").await, [1, 2, 1, 2], "{when}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn action_that_only_passes_a_write_on_is_replayed_by_its_key() {
    let engine = Engine::start(registry());
    let shop = engine.get::<Shop>("s");
    for count in [1, 2] {
        assert_eq!(shop.pass_on(1).idempotency_key("first").await.unwrap(), 1);
        assert_eq!(shop.look().idempotency_key("read").await.unwrap(), count);
        // It acknowledges the calls before it.
        shop.pass_on(2).await.unwrap();
    }
    assert_eq!(booked(&engine, "a").await, [1, 2, 2]);
    let batches = engine.committed().0;
    shop.look().await.unwrap();
    assert_eq!(engine.committed().0, batches, "a read stores nothing");
}

#[tokio::test(start_paused = true)]
async fn refusal_is_replayed_only_after_a_write() {
    let engine = Engine::start(registry());
    let shop = engine.get::<Shop>("s");
    let pay = || shop.pass_on(-1).idempotency_key("key");
    assert_eq!(pay().await.unwrap_err().code(), "closed");
    shop.pass_on(7).await.unwrap();
    assert_eq!(pay().await.unwrap(), 2);

    let restock = async {
        sleep(SECOND / 2).await;
        engine.get::<Ledger>("stock").book(7).await.unwrap();
    };
    let (has_stock, ()) = tokio::join!(interrupted(&engine, shop.try_stock()), restock);
    assert_eq!(
        (has_stock.unwrap(), booked(&engine, "stock").await),
        (false, vec![7])
    );
}

#[tokio::test(start_paused = true)]
async fn g5_call_that_was_repeated_until_it_wrote_takes_effect_once() {
    let engine = Engine::start(registry());
    let shop = engine.get::<Shop>("s");
    let open = async {
        sleep(SECOND / 2).await;
        engine.get::<Ledger>("a").book(7).await.unwrap();
    };
    let (result, ()) = tokio::join!(interrupted(&engine, shop.insist()), open);
    result.unwrap();
    assert_eq!(booked(&engine, "a").await, [7, -1]);
    let requests = shop.requests().await.unwrap();
    assert_eq!(requests.len(), 3, "each try has its own key for side effects");
}

#[tokio::test(start_paused = true)]
async fn rerun_with_other_arguments_is_refused_unless_it_is_repeatable() {
    let engine = Engine::start(registry());
    let stamp = || engine.get::<Shop>("s").stamp().idempotency_key("key");
    let error = interrupted(&engine, stamp()).await.unwrap_err();
    assert!(
        error.is("actor", "partly_done") && error.message().contains("repeatable"),
        "{error}"
    );
    engine.get::<Shop>("s").look().await.unwrap();
    assert_eq!(stamp().await.unwrap_err().code(), "partly_done");
    assert_eq!(booked(&engine, "a").await, [0]);
    interrupted(&engine, engine.get::<Shop>("s").stamp_again())
        .await
        .unwrap();
    assert_eq!(booked(&engine, "a").await, [0, 2, 3]);
}

#[tokio::test(start_paused = true)]
async fn rerun_may_make_its_calls_in_another_order() {
    let engine = Engine::start(registry());
    interrupted(&engine, engine.get::<Shop>("s").shuffle())
        .await
        .unwrap();
    assert_eq!(booked(&engine, "a").await, [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn error_after_a_write_does_not_invite_a_retry() {
    let engine = Engine::start(registry());
    let miss = |writes| engine.get::<Shop>("s").then_miss(writes).idempotency_key("key");
    assert_eq!(miss(false).await.unwrap_err().code(), "action_not_found");
    for _again in 0..2 {
        assert_eq!(miss(true).await.unwrap_err().code(), "partly_done");
        engine.get::<Shop>("s").look().await.unwrap();
    }
    assert_eq!(booked(&engine, "a").await, [1]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_turn_is_refused_for_other_arguments() {
    let engine = Engine::start(registry());
    engine.get::<Shop>("s").one_key(1).await.unwrap();
    let error = engine.get::<Shop>("s").one_key(2).await.unwrap_err();
    assert_eq!(
        (error.code(), booked(&engine, "a").await),
        ("key_reused", vec![1])
    );
}

#[tokio::test(start_paused = true)]
async fn action_without_self_does_not_repeat_an_update() {
    for way in ["call", "key", "turn"] {
        let engine = Engine::start(registry());
        let shop = engine.get::<Shop>("other");
        let call = || match way {
            "call" => shop.update_slowly(),
            "key" => shop.update_slowly().idempotency_key("key"),
            _ => engine.get::<Shop>("s").call_update(),
        };
        assert_eq!(
            interrupted(&engine, call()).await.unwrap_err().code(),
            "partly_done",
            "{way}"
        );
        assert_eq!(shop.sold().await.unwrap(), 1, "{way}");
    }
    with_each_kill(async |engine, when| {
        let shop = engine.get::<Shop>("s");
        shop.sold().await.unwrap();
        let answer = shop
            .update_slowly()
            .await
            .map_err(|error| error.code().to_owned());
        assert_eq!(shop.sold().await.unwrap(), 1, "{when}");
        // Batch 1 has the update, and batch 2 the answer.
        let is_cut_between = ["batch 1, kept: true", "batch 2, kept: false"].contains(&&*when);
        let expected = if is_cut_between {
            Err("partly_done".to_owned())
        } else {
            Ok(1)
        };
        assert_eq!(answer, expected, "{when}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn action_that_has_only_streamed_begins_again() {
    let engine = Engine::start(registry());
    interrupted(&engine, engine.get::<Shop>("s").stream())
        .await
        .unwrap();
    assert_eq!(engine.get::<Shop>("s").sold().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn turns_repeat_their_calls_until_the_cluster_has_the_newest_layout() {
    let engine = Engine::start(registry());
    engine.set_newest_layout(false);
    interrupted(&engine, engine.get::<Shop>("s").stamp())
        .await
        .unwrap();
    assert_eq!((booked(&engine, "a").await, answers(&engine)), (vec![0, 1], 0));
    assert_eq!(
        interrupted(&engine, engine.get::<Shop>("s").update_slowly())
            .await
            .unwrap(),
        2
    );
}

#[tokio::test(start_paused = true)]
async fn answers_are_as_many_as_the_turns_in_flight_and_go_after_a_day() {
    let engine = Engine::start(registry());
    let rounds = (0..8).map(async |shop: u32| {
        for _ in 0..200 {
            engine.get::<Shop>(shop.to_string()).pass_on(1).await?;
        }
        Ok::<_, Error>(())
    });
    try_join_all(rounds).await.unwrap();
    assert!((1..=16).contains(&answers(&engine)), "{}", answers(&engine));
    let later = async |by| {
        engine.jump_clock(by);
        engine.take_over_again();
        sleep(12 * 60 * SECOND).await;
        engine.get::<Ledger>("b").book(1).await.unwrap();
        answers(&engine)
    };
    assert!(later(23 * HOUR).await > 0);
    assert_eq!(later(HOUR).await, 0);
}

/// A call of `book` from a turn of this ownership.
fn named(ownership: u64, (seq, acked_below): (u64, u64), content: u128) -> CallRequest {
    let (name, args) = ("book".to_owned(), vec![0x81, 1]);
    let mut request = CallRequest::new(target("ledger", "a"), CallOp::Action { name, args });
    let session = SessionId(100 + u128::from(ownership));
    request.set_id(RequestId { session, seq }, acked_below);
    request.names = Some(Box::new(CallNames {
        content,
        position: content + 1,
        namespace: CallNames::namespace_of("default"),
        fence: SessionId(99),
        ownership,
        stores_refusal: false,
    }));
    request
}

#[tokio::test(start_paused = true)]
async fn g5_late_call_is_refused_after_its_answer_is_dropped() {
    let engine = Engine::start(registry());
    engine.request(&named(2, (1, 1), 10)).await.unwrap();
    engine.request(&named(2, (2, 2), 20)).await.unwrap();
    assert_eq!(answers(&engine), 1);
    for _owner in 0..2 {
        for (late, why) in [(1, "changed its owner"), (2, "acknowledged before")] {
            let error = engine.request(&named(late, (1, 1), 10)).await.unwrap_err();
            assert!(error.to_string().contains(why), "{error}");
        }
        engine.restart(registry()).await;
    }
    assert_eq!(booked(&engine, "a").await, [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn answer_follows_its_actor_through_a_move_and_a_split() {
    let [old, home] = [0, 1].map(|region| Engine::start_in(registry(), RegionId(region)));
    old.send_moves_to(&home);
    let id = old.request(&named(1, (1, 1), 10)).await.unwrap().meta.actor;
    move_actor(id, &old, &home, RegionId(1)).await;
    let last = home.split_off(id.slot(), registry()).await;
    let by_id = |request| CallRequest {
        target: clinch_types::Target::Id(id),
        ..request
    };
    last.request(&by_id(named(2, (1, 1), 10))).await.unwrap();
    let other = CallNames {
        content: 12,
        ..*named(2, (2, 1), 10).names.unwrap()
    };
    let names = Some(Box::new(other));
    let error = last
        .request(&by_id(CallRequest {
            names,
            ..named(2, (2, 1), 10)
        }))
        .await;
    assert!(error.unwrap_err().to_string().contains("partly_done"));
    assert_eq!(last.get_by_id::<Ledger>(id).all().await.unwrap(), [1]);
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn planted_bugs_of_reruns_are_found() {
    let tests: [(&str, fn()); 4] = [
        (
            "calls-without-names",
            action_that_only_passes_a_write_on_is_replayed_by_its_key,
        ),
        (
            "calls-without-fence",
            g5_late_call_is_refused_after_its_answer_is_dropped,
        ),
        ("refusals-not-stored", refusal_is_replayed_only_after_a_write),
        ("updates-repeat", action_without_self_does_not_repeat_an_update),
    ];
    for (bug, test) in tests {
        let run = move || {
            clinch_types::probe::plant(Some(bug));
            test();
        };
        assert!(
            std::thread::scope(|scope| scope.spawn(run).join()).is_err(),
            "{bug}"
        );
    }
}

/// The image may have the actor, without the effect of the call.
#[tokio::test(start_paused = true)]
async fn import_of_a_namespace_drops_the_answer_of_a_destroyed_actor() {
    let engine = Engine::start(registry());
    let id = engine.request(&named(1, (1, 1), 10)).await.unwrap().meta.actor;
    engine.get::<Ledger>("a").destroy().await.unwrap();
    let version = unused_version(Version(9), engine.now());
    engine.know_import(2, version);
    engine.restart(registry()).await;
    assert_eq!(answers(&engine), 1);
    let step = DiscardStep {
        namespace: "default".into(),
        part: Discard::Answers,
        after: Vec::new(),
        is_done: false,
    };
    let request = codec::encode(&Fill::Clear(step, version)).unwrap();
    let clear = CallRequest::new(clinch_types::Target::Id(id), CallOp::Image { request });
    engine.request(&clear).await.unwrap();
    assert_eq!(answers(&engine), 0);
}
