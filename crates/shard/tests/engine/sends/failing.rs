//! A send that fails for good is kept, and its sender hears of it once.

use clinch_types::{CallOp, Dedup, RegionId};

use super::*;
use crate::record_kinds::move_actor;

async fn failed(engine: &Engine) -> Vec<UndeliveredSend> {
    sends(engine, SendStatus::Failed, None).await
}

async fn heard(engine: &Engine, key: &str) -> Vec<String> {
    engine.get::<Account>(key).get().await.unwrap().1
}

async fn close(engine: &Engine, is_closed: bool) {
    engine.get::<Account>("shop").close(is_closed).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failed_sends_are_kept_and_arrive_once_after_a_retry() {
    let engine = Engine::start(registry());
    close(&engine, true).await;
    pay(&engine, "payer", "deposit", "shop vault", 300).await;
    pass(1).await;
    engine.restart(registry()).await;
    let first = failed(&engine).await.remove(0);
    assert_eq!(
        [
            first.source,
            first.target,
            first.action,
            first.cause,
            first.message
        ],
        [
            "default/account/payer",
            "default/account/shop",
            "deposit",
            "user.no",
            "not now"
        ]
    );
    for is_closed in [true, false] {
        close(&engine, is_closed).await;
        assert_eq!(
            sends(&engine, SendStatus::Failed, Some(SendsChange::Retry))
                .await
                .len(),
            300
        );
        engine.take_over_again();
        pass(1).await;
    }
    assert_eq!(
        heard(&engine, "payer").await,
        ["account shop deposit [\"vault\"] no false"; 600]
    );
    assert_eq!(
        (balance(&engine, "vault").await, failed(&engine).await.len()),
        (300, 0)
    );
}

/// The shop opens right after the kill, so a payment that it has refused would be accepted if it were sent again.
#[tokio::test(start_paused = true)]
async fn g5_payment_is_delivered_or_refunded_after_a_kill_at_each_commit() {
    for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
        let engine = Engine::start(registry());
        close(&engine, true).await;
        engine.cut_power_at(engine.committed().0 + batch, is_kept);
        pay(&engine, "careful", "deposit", "shop", 3).await;
        pass(0).await;
        close(&engine, false).await;
        pass(60).await;
        let refunded = heard(&engine, "careful").await.len() as i64;
        assert_eq!(
            (balance(&engine, "careful").await, balance(&engine, "shop").await),
            (refunded - 3, 3 - refunded),
            "{batch}"
        );
        assert_eq!(failed(&engine).await, []);
        if engine.awaits_power_cut() {
            return assert!(batch > 3 && refunded > 0, "{batch} {refunded}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn g5_late_copy_of_a_failed_send_has_no_effect() {
    use clinch::{Caller as _, OutgoingCall, OwnRequest};
    let engine = Engine::start(registry());
    let send = async |seq| {
        let id = clinch_types::RequestId {
            session: clinch_types::SessionId(77),
            seq,
        };
        let op = CallOp::Action {
            name: "deposit".into(),
            args: vec![0x81, 0x80],
        };
        let call = OutgoingCall::new(clinch_engine_tests::socket::target("account", "shop"), op);
        let request = Some(OwnRequest {
            id,
            dedup: Dedup::Send,
        });
        engine
            .call(OutgoingCall { request, ..call })
            .await
            .map(drop)
            .map_err(|error| error.code().to_owned())
    };
    close(&engine, true).await;
    assert_eq!(send(1).await, Err("no".into()));
    close(&engine, false).await;
    assert_eq!((send(1).await, send(2).await), (Err("no".into()), Ok(())));
    pass(1).await;
    engine.restart(registry()).await;
    assert_eq!(send(1).await, Err("request_settled".into()));
}

#[tokio::test(start_paused = true)]
async fn send_fails_if_it_cannot_be_repeated_or_created_or_is_unanswered_for_a_day() {
    let engine = Engine::start(registry());
    let paused = pause(&engine, "paused").await;
    pay(&engine, "payer", "callAll", "a first paused", 1).await;
    pay(&engine, "payer", "callAll", "b paused second", 1).await;
    pass(10).await;
    pay(&engine, "payer", "deposit", "invalid", 1).await;
    resume(&engine, paused).await;
    pass(10).await;
    for key in ["first", "second", "paused"] {
        assert_eq!(balance(&engine, key).await, 1, "{key}");
    }
    pay(&engine, "payer", "missing", "a", 1).await;
    engine.stop().await;
    engine.jump_clock(Duration::from_hours(23));
    engine.begin(registry());
    pass(1).await;
    let expected = [
        "account a callAll [\"first\", \"paused\"] partly_done true",
        "account invalid deposit [] no false",
        "account a missing [] request_timeout true",
    ];
    assert_eq!(
        (heard(&engine, "payer").await, failed(&engine).await.len()),
        (expected.map(String::from).into(), 3)
    );
}

#[tokio::test(start_paused = true)]
async fn failed_send_is_not_retried_before_the_hook_has_run() {
    let engine = Engine::start(registry());
    close(&engine, true).await;
    let shop = pause(&engine, "shop").await;
    pay(&engine, "careful", "deposit", "shop", 1).await;
    let careful = pause(&engine, "careful").await;
    resume(&engine, shop).await;
    pass(10).await;
    assert_eq!(
        sends(&engine, SendStatus::Failed, Some(SendsChange::Retry)).await,
        []
    );
    assert_eq!(failed(&engine).await.len(), 1);
    resume(&engine, careful).await;
    pass(10).await;
    assert_eq!(
        (balance(&engine, "careful").await, failed(&engine).await.len()),
        (0, 0)
    );
}

#[tokio::test(start_paused = true)]
async fn failed_sends_and_a_pause_follow_their_actor_and_the_sends_outlive_it_for_30_days() {
    let (old, new) = (
        Engine::start_in(registry(), RegionId(0)),
        Engine::start_in(registry(), RegionId(1)),
    );
    old.send_moves_to(&new);
    pay(&old, "payer", "deposit", "invalid", 100).await;
    pass(1).await;
    let id = pause(&old, "payer").await;
    move_actor(id, &old, &new, RegionId(1)).await;
    assert_eq!(failed(&old).await, []);
    assert!(
        new.get_by_id::<Account>(id)
            .get()
            .await
            .unwrap_err()
            .is("actor", "paused")
    );
    let half = new.split_off(id.slot(), registry()).await;
    assert!(
        half.get_by_id::<Account>(id)
            .get()
            .await
            .unwrap_err()
            .is("actor", "paused")
    );
    half.get_by_id::<Account>(id).destroy().await.unwrap();
    for (days, kept) in [(29, 100), (2, 0)] {
        half.jump_clock(Duration::from_hours(24 * days));
        pass(70).await;
        assert_eq!((failed(&half).await.len(), half.records_of(id)), (kept, kept));
    }
}

#[tokio::test(start_paused = true)]
async fn g5_keys_count_for_sends_and_schedules_and_a_failure_does_not_use_one_up() {
    let engine = Engine::start(registry());
    for (from, key) in [("a", "1"), ("a", "1"), ("b", "1"), ("a", "2")] {
        engine.get::<Account>(from).keyed(key.into()).await.unwrap();
        engine.restart(registry()).await;
    }
    pass(10).await;
    assert_eq!(
        (balance(&engine, "shop").await, balance(&engine, "a").await),
        (2, 2)
    );
    close(&engine, true).await;
    engine.get::<Account>("a").keyed("3".into()).await.unwrap();
    pass(1).await;
    assert_eq!(heard(&engine, "a").await, ["account shop deposit [] no false"]);
    close(&engine, false).await;
    sends(&engine, SendStatus::Failed, Some(SendsChange::Retry)).await;
    pass(1).await;
    assert_eq!(balance(&engine, "shop").await, 3);
}

async fn failed_after_a_month(engine: &Engine) -> Vec<String> {
    engine.jump_clock(Duration::from_hours(24 * 31));
    pass(70).await;
    failed(engine).await.into_iter().map(|send| send.source).collect()
}

#[tokio::test(start_paused = true)]
async fn failed_send_expires_only_after_its_hook_has_committed() {
    for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
        let engine = Engine::start(registry());
        close(&engine, true).await;
        engine.cut_power_at(engine.committed().0 + batch, is_kept);
        for sender in ["payer", "deaf"] {
            pay(&engine, sender, "deposit", "shop", 1).await;
        }
        pass(10).await;
        let is_last = engine.awaits_power_cut();
        assert_eq!(failed(&engine).await.len(), 2);
        assert_eq!(
            failed_after_a_month(&engine).await,
            ["default/account/deaf"],
            "{batch}"
        );
        engine.stop().await;
        if is_last {
            return;
        }
    }
}

#[cfg(all(feature = "planted", debug_assertions))]
#[test]
fn planted_expiry_of_an_untold_send_is_found() {
    let run = || {
        clinch_types::probe::plant(Some("untold-send-expires"));
        failed_send_expires_only_after_its_hook_has_committed();
    };
    assert!(std::thread::scope(|scope| scope.spawn(run).join()).is_err());
}

#[tokio::test(start_paused = true)]
async fn failed_send_whose_retry_fails_must_be_told_again() {
    let engine = Engine::start(registry());
    close(&engine, true).await;
    pay(&engine, "payer", "deposit", "shop", 1).await;
    pass(1).await;
    engine.get::<Account>("payer").destroy().await.unwrap();
    assert_eq!(
        sends(&engine, SendStatus::Failed, Some(SendsChange::Retry))
            .await
            .len(),
        1
    );
    pass(1).await;
    assert_eq!(failed_after_a_month(&engine).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn failed_schedule_is_listed_until_a_retry_runs_it_with_its_key_and_no_hook_gets_it() {
    let engine = Engine::start(registry());
    let shop = engine.get::<Account>("shop");
    close(&engine, true).await;
    shop.set_alarm(false, false).await.unwrap();
    pass(2).await;
    assert_eq!(failed_after_a_month(&engine).await, ["default/account/shop"]);
    for is_closed in [true, false] {
        close(&engine, is_closed).await;
        let retried = sends(&engine, SendStatus::Failed, Some(SendsChange::Retry)).await;
        assert_eq!((retried.len(), &*retried[0].action), (1, "ring"));
        assert!(retried[0].message.starts_with("it was a schedule"));
        pass(1).await;
        engine.restart(registry()).await;
    }
    assert_eq!(
        (shop.get().await.unwrap(), failed(&engine).await),
        ((1, vec![]), vec![])
    );
    let keys = RUNG.take();
    assert_eq!(keys, [keys[0]; 3]);
}

#[tokio::test(start_paused = true)]
async fn failed_schedule_is_not_kept_if_it_refuses_or_repeats_and_expires_with_its_actor() {
    let engine = Engine::start(registry());
    let shop = engine.get::<Account>("shop");
    close(&engine, true).await;
    for (is_refusal, repeats, has_newest_layout, listed) in [
        (true, false, true, 0),
        (false, false, false, 0),
        (false, true, true, 0),
        (false, false, true, 1),
    ] {
        engine.set_newest_layout(has_newest_layout);
        shop.set_alarm(is_refusal, repeats).await.unwrap();
        pass(2).await;
        assert!(!RUNG.take().is_empty());
        assert_eq!(failed(&engine).await.len(), listed);
    }
    shop.destroy().await.unwrap();
    assert_eq!(failed_after_a_month(&engine).await, [""; 0]);
}
