//! Calls with an idempotency key: what a repetition gets, and what becomes of the records.

use std::ops::Bound;
use std::time::Duration;

use clinch::Caller as _;
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::{outgoing, target};
use clinch_types::keyed::{self, CallKey, Idempotency};
use clinch_types::{CallOp, Dedup, RegionId};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::record_kinds::move_actor;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3600);
/// More than one step of a walk reads.
const MANY: u32 = 1100;

#[derive(Default, Serialize, Deserialize)]
struct Till(u32);

#[clinch::actor(name = "till")]
impl Till {
    #[action]
    fn add(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }

    #[action]
    async fn add_slowly(&mut self) -> u32 {
        sleep(SECOND).await;
        self.0 += 1;
        self.0
    }

    #[action]
    fn take(&mut self, c: &Ctx<Self>) -> Result<String> {
        let request = c.request_id().to_string();
        self.0 = self
            .0
            .checked_sub(1)
            .ok_or_else(|| Error::user("empty", &request))?;
        Ok(request)
    }

    #[action]
    async fn fail(c: &Ctx<Self>, adds: bool) -> Result<()> {
        if adds {
            c.update(|till| till.0 += 1).await?;
        }
        Err(Error::user("late", "it fails"))
    }

    #[action]
    async fn work(c: &Ctx<Self>) -> Result<bool> {
        match c.queue::<u32>("jobs").try_next().await? {
            Some(job) => job.complete(42).await.map(|()| true),
            None => Ok(false),
        }
    }

    #[action]
    fn close(&mut self, c: &Ctx<Self>) -> u32 {
        c.destroy();
        self.0
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Lossy(u32);

#[clinch::actor(name = "lossy", durability = "may lose 10s")]
impl Lossy {
    #[action]
    fn add(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }

    #[action]
    fn count(&self) -> String {
        self.0.to_string()
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Till>().actor::<Lossy>()
}

/// The number of records with this letter.
fn records(engine: &Engine, letter: u8) -> usize {
    let (start, end) = ([letter], [letter + 1]);
    let found = engine.reader().scan(
        Bound::Included(&start[..]),
        Bound::Excluded(&end[..]),
        usize::MAX,
        false,
    );
    found.unwrap().len()
}

/// Makes [`MANY`] calls, or repeats them.
async fn add_many(engine: &Engine) {
    for number in 1..=MANY {
        assert_eq!(
            engine
                .get::<Till>("a")
                .add()
                .idempotency_key(number.to_string())
                .await
                .unwrap(),
            number
        );
    }
}

fn add() -> CallOp {
    CallOp::Action {
        name: "add".into(),
        args: vec![0x80],
    }
}

/// Calls `add` as a gateway does. Returns the CBOR of its small result.
async fn add_over_http(engine: &Engine, name: &str, text: &str) -> Result<(u8, Idempotency)> {
    let key = CallKey {
        text: text.into(),
        fingerprint: 1,
        is_http: true,
    };
    engine.raw(name, "a").resolve().await?;
    let response = engine
        .response_to(outgoing(target(name, "a"), key.wrap(add())))
        .await;
    let idempotency = response.idempotency;
    Ok((response.into_result()?.output[0], idempotency.unwrap()))
}

#[tokio::test(start_paused = true)]
async fn key_joins_a_running_call_and_refuses_another_action() {
    let engine = Engine::start(registry());
    let till = engine.get::<Till>("a");
    let by_id = engine.get_by_id::<Till>(till.resolve().await.unwrap());
    let (first, second, other) = tokio::join!(
        till.add_slowly().idempotency_key("k").into_future(),
        by_id.add_slowly().idempotency_key("k").into_future(),
        till.add().idempotency_key("k").into_future(),
    );
    assert_eq!((first.unwrap(), second.unwrap()), (1, 1));
    assert!(other.unwrap_err().is("actor", "key_reused"));
    engine.take_over_again();
    assert!(
        till.add()
            .idempotency_key("k")
            .await
            .unwrap_err()
            .is("actor", "key_reused")
    );
    assert_eq!(by_id.add_slowly().idempotency_key("k").await.unwrap(), 1);
    assert_eq!(
        engine.get::<Till>("b").add().idempotency_key("k").await.unwrap(),
        1,
        "each actor has its own keys"
    );
}

#[tokio::test(start_paused = true)]
async fn key_of_a_failed_call_runs_again_unless_updates_stay() {
    let engine = Engine::start(registry());
    let till = engine.get::<Till>("a");
    let failed = till.take().idempotency_key("take").await.unwrap_err();
    for adds in [false, true, true] {
        assert!(
            till.fail(adds)
                .idempotency_key("fail")
                .await
                .unwrap_err()
                .is("user", "late")
        );
        engine.take_over_again();
    }
    let by_id = engine.get_by_id::<Till>(till.resolve().await.unwrap());
    assert_eq!(
        by_id.take().idempotency_key("take").await.unwrap(),
        failed.message(),
        "the same request id"
    );
    assert_eq!(till.add().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn key_outlives_its_actor_and_does_not_create_it_again() {
    let engine = Engine::start(registry());
    let till = engine.get::<Till>("a");
    let by_id = engine.get_by_id::<Till>(till.resolve().await.unwrap());
    for handle in [&till, &by_id, &till] {
        assert_eq!(handle.add().idempotency_key("add").await.unwrap(), 1);
        assert_eq!(handle.close().idempotency_key("close").await.unwrap(), 1);
        engine.take_over_again();
    }
    assert!(
        by_id
            .add()
            .idempotency_key("new")
            .await
            .unwrap_err()
            .is("actor", "not_found")
    );
    assert_eq!(records(&engine, b'A'), 0);
}

#[tokio::test(start_paused = true)]
async fn key_adds_a_message_once_and_keeps_its_result_for_a_sender_that_has_left() {
    let engine = Engine::start(registry());
    let (till, jobs) = (
        engine.get::<Till>("a"),
        engine.raw("till", "a").queue::<u32>("jobs"),
    );
    let wait = || {
        jobs.push_and_wait::<u32>(1)
            .idempotency_key("wait")
            .timeout(SECOND)
    };
    for _ in 0..2 {
        jobs.push(1).idempotency_key("push").await.unwrap();
        wait().await.unwrap_err();
        engine.take_over_again();
    }
    assert!(
        till.add()
            .idempotency_key("wait")
            .await
            .unwrap_err()
            .is("actor", "key_reused")
    );
    for expected in [true, true, false] {
        assert_eq!(till.work().await.unwrap(), expected);
    }
    engine.take_over_again();
    assert_eq!(wait().await.unwrap(), 42);
}

#[tokio::test(start_paused = true)]
async fn key_counts_that_was_answered_before_layout_7() {
    let engine = crate::old_work::logs("answered-key")[0].open(registry()).await;
    let till = engine.get::<Till>("a");
    assert_eq!(till.add().await.unwrap(), 2);
    assert_eq!(till.add().idempotency_key("old").await.unwrap(), 1);
    assert!(
        add_over_http(&engine, "till", "old")
            .await
            .unwrap_err()
            .is("actor", "key_reused")
    );
    for wrong in [String::new(), "k".repeat(256)] {
        assert!(
            add_over_http(&engine, "till", &wrong)
                .await
                .unwrap_err()
                .message()
                .contains("1 to 255")
        );
    }
    assert_eq!(
        add_over_http(&engine, "till", "http").await.unwrap(),
        (3, Idempotency::First)
    );
    assert_eq!(till.add().idempotency_key("new").await.unwrap(), 4);
    let mut of_earlier_release = outgoing(target("till", "a"), add());
    let id = keyed::request_id(&of_earlier_release.target, "new");
    of_earlier_release.request = Some(clinch::OwnRequest {
        id,
        dedup: Dedup::STANDALONE,
    });
    assert_eq!(engine.call(of_earlier_release).await.unwrap().output, [4]);

    engine.take_over_again();
    assert_eq!(
        add_over_http(&engine, "till", "http").await.unwrap(),
        (3, Idempotency::Replayed)
    );
}

#[tokio::test(start_paused = true)]
async fn key_with_a_lower_durability_counts_only_from_rust() {
    let engine = Engine::start(registry());
    let lossy = engine.get::<Lossy>("a");
    for _ in 0..2 {
        assert_eq!(lossy.add().idempotency_key("k").await.unwrap(), 1);
    }
    assert_eq!(lossy.count().idempotency_key("k").await.unwrap(), "1");
    for count in [2, 3] {
        assert_eq!(
            add_over_http(&engine, "lossy", "h").await.unwrap(),
            (count, Idempotency::Ignored)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn keys_follow_a_move_and_a_split() {
    let [old, home] = [0, 1].map(|region| Engine::start_in(registry(), RegionId(region)));
    old.send_moves_to(&home);
    home.send_moves_to(&old);
    add_many(&old).await;
    let id = old.get::<Till>("a").resolve().await.unwrap();
    move_actor(id, &old, &home, RegionId(1)).await;
    assert_eq!(records(&old, b'k'), 0);
    add_many(&home.split_off(id.slot(), registry()).await).await;
}

#[tokio::test(start_paused = true)]
async fn old_keys_are_deleted_faster_than_new_ones_are_written() {
    const OLD: usize = 3500;
    let engine = Engine::start(registry());
    for number in 0..OLD {
        engine
            .get::<Till>("old")
            .add()
            .idempotency_key(number.to_string())
            .await
            .unwrap();
    }
    engine.jump_clock(26 * HOUR);
    engine.take_over_again();
    sleep((20 * 60 - 1) * SECOND).await;
    while records(&engine, b'k') == OLD {
        sleep(SECOND / 10).await;
    }
    assert!(records(&engine, b'k') > OLD / 2, "a tick takes one step");
    // The clock stands still meanwhile, so there is no further tick.
    add_many(&engine).await;
    assert_eq!(records(&engine, b'k'), MANY as usize);
}

#[tokio::test(start_paused = true)]
async fn keys_are_deleted_after_25_hours_whoever_owns_them() {
    let engine = Engine::start(registry());
    add_many(&engine).await;
    assert_eq!(records(&engine, b'D'), 0, "each owner would load these");
    let later = async |by| {
        engine.jump_clock(by);
        engine.take_over_again();
        sleep(60 * SECOND).await;
        assert!(
            records(&engine, b'k') >= MANY as usize,
            "interrupted work comes first"
        );
        sleep(20 * 60 * SECOND).await;
        records(&engine, b'k')
    };
    assert_eq!(later(24 * HOUR).await, MANY as usize);
    engine
        .get::<Till>("a")
        .add()
        .idempotency_key("young")
        .await
        .unwrap();
    assert_eq!(later(HOUR).await, 1);
}
