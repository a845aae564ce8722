//! Steps that run again after their actors have forgotten their calls.

use std::cell::Cell;

use clinch::{Flow, FlowStatus, Step};
use clinch_types::CallOp;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::*;

thread_local! {
    /// Whether the steps can end.
    static IS_READY: Cell<bool> = Cell::default();
}

#[derive(Default, Serialize, Deserialize)]
struct Bank {
    debits: u32,
}

#[derive(Default, Serialize, Deserialize)]
struct Tally(u32);

#[clinch::actor(name = "tally", durability = "may lose 10s")]
impl Tally {
    #[action]
    fn add(&mut self) {
        self.0 += 1;
    }

    #[action]
    fn get(&self) -> u32 {
        self.0
    }
}

async fn write(s: &Step<Bank>, how: &str) -> Result<u32> {
    let bank = s.get::<Bank>("bank");
    match how {
        "debit" => bank.debit(0).await.map(|reply| reply.0),
        "keyed" => bank.debit(0).idempotency_key(s.key()).await.map(|reply| reply.0),
        "large" => bank.debit(70_000).await.map(|reply| reply.0),
        "refused" => Ok(bank.debit_and_refuse().await.is_err().into()),
        "child" => bank.child().await,
        "slow" => bank.debit_slowly().timeout(SECOND).await.or(Ok(1)),
        "lossy write" => s.get::<Tally>("a").add().await.map(|()| 1),
        "lossy read" => s.get::<Tally>("a").get().await,
        "many" => {
            let debits = (0..1100).map(|_| bank.debit(0).into_future());
            futures_util::future::try_join_all(debits).await.map(|_| 1)
        }
        _ => bank.debits().await,
    }
}

#[clinch::actor(name = "bank", queue_max = 2000)]
impl Bank {
    #[action]
    fn debit(&mut self, bytes: usize) -> (u32, String) {
        self.debits += 1;
        (self.debits, "x".repeat(bytes))
    }

    #[action]
    async fn debit_slowly(&mut self) -> u32 {
        sleep(2 * SECOND * (self.debits == 0).into()).await;
        self.debit(0).0
    }

    #[action]
    async fn debit_and_refuse(c: Ctx<Self>) -> Result<()> {
        c.update(|this| this.debits += 1).await?;
        Err(Error::user("no", ""))
    }

    #[action]
    fn debits(&self) -> u32 {
        self.debits
    }

    #[workflow]
    async fn child(w: Flow<Self>) -> Result<u32> {
        w.update("debit", |this, _| Ok(this.debit(0).0)).await
    }

    #[workflow]
    async fn waits(w: Flow<Self>) -> Result<u32> {
        w.update("debit", |this, _| Ok(this.debit(0).0)).await?;
        w.receive("go").await
    }

    #[workflow]
    async fn awaits_child(w: Flow<Self>) -> Result<u32> {
        w.step("child", |s| s.get::<Self>("bank").waits()).await
    }

    /// After its write, the step fails for good, calls an actor that is paused, or hangs.
    #[workflow]
    async fn pay(w: Flow<Self>, how: String, then: String) -> Result<u32> {
        let (how, then) = (&*how, &*then);
        let step = w.step("pay", |s| async move {
            let answer = write(&s, how).await?;
            match then {
                "calls" => drop(s.get::<Self>("other").debit(0).await?),
                _ if IS_READY.get() => {}
                "fails" => return Err(Error::internal("not yet")),
                _ => std::future::pending().await,
            }
            Ok(answer)
        });
        step.attempts(1).await
    }
}

fn registry() -> Registry {
    Registry::new().actor::<Bank>().actor::<Tally>()
}

fn start() -> (Engine, BankHandle, BankHandle) {
    IS_READY.set(false);
    let engine = Engine::start(registry());
    let (shop, bank) = (engine.get::<Bank>("shop"), engine.get::<Bank>("bank"));
    (engine, shop, bank)
}

/// A week passes, in which the actors forget all calls. A step that runs is not interrupted.
async fn pass_a_week(engine: &Engine) {
    engine.jump_clock(7 * 24 * HOUR);
    engine.with_shard(|_| ()).await;
    sleep(SECOND).await;
    // Only a new owner sweeps by the new time.
    engine.restart(registry()).await;
    sleep(22 * 60 * SECOND).await;
}

#[tokio::test(start_paused = true)]
pub(super) async fn failed_step_that_is_continued_after_a_week_repeats_no_answered_write() {
    for how in ["debit", "keyed", "refused", "child"] {
        let (engine, shop, bank) = start();
        shop.pay(how.into(), "fails".into()).await.unwrap_err();
        pass_a_week(&engine).await;
        IS_READY.set(true);
        assert!(shop.pay_run().resume().await.unwrap());
        assert_eq!(shop.pay_run().result().await.unwrap(), 1, "{how}");
        assert_eq!(bank.debits().await.unwrap(), 1, "{how}");
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn owner_that_has_not_yet_learnt_of_layout_10_uses_the_stored_answers() {
    let (engine, shop, bank) = start();
    shop.pay("debit".into(), "fails".into()).await.unwrap_err();
    pass_a_week(&engine).await;
    engine.set_newest_layout(false);
    IS_READY.set(true);
    assert!(shop.pay_run().resume().await.unwrap());
    assert_eq!(shop.pay_run().result().await.unwrap(), 1);
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn step_reads_again_after_a_week() {
    for how in ["read", "lossy read"] {
        let (engine, shop, bank) = start();
        shop.pay(how.into(), "fails".into()).await.unwrap_err();
        pass_a_week(&engine).await;
        bank.debit(0).await.unwrap();
        engine.get::<Tally>("a").add().await.unwrap();
        IS_READY.set(true);
        shop.pay_run().resume().await.unwrap();
        assert_eq!(shop.pay_run().result().await.unwrap(), 1, "{how}");
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn step_that_waits_a_week_for_a_paused_actor_debits_once() {
    let (engine, shop, bank) = start();
    let other = engine.get::<Bank>("other").resolve().await.unwrap();
    engine.ask(other, CallOp::Pause { on: true }).await.unwrap();
    shop.pay("debit".into(), "calls".into()).launch().await.unwrap();
    sleep(10 * SECOND).await;
    pass_a_week(&engine).await;
    engine.ask(other, CallOp::Pause { on: false }).await.unwrap();
    assert_eq!(shop.pay_run().result().await.unwrap(), 1);
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn step_that_awaits_a_child_for_a_week_finds_its_start_after_crashes_and_deploys() {
    let (engine, shop, bank) = start();
    shop.awaits_child().launch().await.unwrap();
    sleep(70 * SECOND).await;
    engine.take_over_again();
    pass_a_week(&engine).await;
    engine.take_over_again();
    sleep(10 * SECOND).await;
    bank.queue("go").push(7).await.unwrap();
    assert_eq!(shop.awaits_child_run().result().await.unwrap(), 7);
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn step_that_was_cancelled_in_its_first_minute_and_is_continued_after_a_week_debits_once() {
    let (engine, shop, bank) = start();
    shop.pay("debit".into(), "hangs".into()).launch().await.unwrap();
    sleep(SECOND).await;
    assert!(shop.pay_run().cancel().await.unwrap());
    sleep(SECOND).await;
    pass_a_week(&engine).await;
    IS_READY.set(true);
    shop.pay_run().resume().await.unwrap();
    assert_eq!(shop.pay_run().result().await.unwrap(), 1);
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn step_whose_actor_was_paused_for_a_week_does_not_repeat_its_last_call() {
    let (engine, shop, bank) = start();
    let id = shop.resolve().await.unwrap();
    shop.pay("debit".into(), "hangs".into()).launch().await.unwrap();
    sleep(SECOND).await;
    engine.ask(id, CallOp::Pause { on: true }).await.unwrap();
    sleep(SECOND).await;
    pass_a_week(&engine).await;
    engine.ask(id, CallOp::Pause { on: false }).await.unwrap();
    assert_eq!(code_of(shop.pay_run().result().await), "workflow.parked");
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
pub(super) async fn step_without_an_answer_parks_only_after_a_day_and_until_it_is_retried() {
    for (how, has_newest_layout, debits) in [
        ("slow", true, 1),
        ("large", true, 1),
        ("lossy write", true, 0),
        ("many", true, 1100),
        ("debit", false, 1),
    ] {
        let (engine, shop, bank) = start();
        let run = || shop.pay_run();
        engine.set_newest_layout(has_newest_layout);
        shop.pay(how.into(), "fails".into()).await.unwrap_err();
        engine.set_newest_layout(true);
        if how != "slow" && has_newest_layout {
            run().resume().await.unwrap();
            assert_eq!(code_of(run().result().await), "rivetkit.internal_error", "{how}");
        }
        sleep(5 * SECOND).await;
        pass_a_week(&engine).await;
        IS_READY.set(true);
        run().resume().await.unwrap();
        for _ in 0..2 {
            let error = run().result().await.unwrap_err();
            assert!(
                error.message().contains("more than 24 hours ago"),
                "{how}: {error}"
            );
            engine.restart(registry()).await;
        }
        assert_eq!(run().history().await.unwrap().unwrap().status, FlowStatus::Parked);
        assert_eq!(bank.debits().await.unwrap(), debits, "{how}");
        assert!(run().resume().await.unwrap());
        run().result().await.unwrap();
        assert_eq!(bank.debits().await.unwrap() > debits, debits > 0, "{how}");
        engine.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn step_without_an_answer_is_not_parked_by_the_restore_of_an_old_backup() {
    let (engine, shop, bank) = start();
    shop.pay("slow".into(), "fails".into()).await.unwrap_err();
    sleep(5 * SECOND).await;
    engine.jump_clock(7 * 24 * HOUR);
    engine.set_quiet(false);
    engine.restart(registry()).await;
    IS_READY.set(true);
    shop.pay_run().resume().await.unwrap();
    assert_eq!(shop.pay_run().result().await.unwrap(), 1);
    assert_eq!(bank.debits().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn answers_of_a_step_keep_their_bytes_and_need_layout_10() {
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    let (mut records, mut salts) = (Vec::new(), Vec::new());
    for has_newest_layout in [false, true] {
        let (engine, shop, bank) = start();
        engine.set_newest_layout(has_newest_layout);
        let start = shop.pay("debit".into(), "fails".into()).launch();
        start.idempotency_key("start").await.unwrap();
        shop.pay_run().result().await.unwrap_err();
        let [_, head, record]: [clinch::KvEntry; 3] = rows_of(&engine, shop.resolve().await.unwrap())
            .try_into()
            .unwrap();
        salts.push(format!("01{}01", hex(&head.value[1..10])));
        let bank = hex(bank.resolve().await.unwrap().as_bytes());
        let record = hex(&record.value).replace(&bank, " bank ");
        records.push(record.split_once(&hex(b"not yet")).unwrap().1.to_owned());
    }
    let stored = "01fe89375e6a8aaf50acbb7bb807dc1d04da01\
                  0101fe9ace4f0d2b079cad60126568632b6b02fd00a8da769b0100000001 bank 0001020100038201600000";
    // At layout 9 the record ends with its salt, which is the number of the run.
    assert_eq!(records, [salts[0].as_str(), stored]);
}
