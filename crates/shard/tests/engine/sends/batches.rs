//! Sends share their rounds, and still arrive once and in order.

use clinch::{OutgoingCall, OwnRequest};
use clinch_types::{CallError, CallOp, Dedup, RequestId, SessionId};

use super::*;

#[derive(Default, Serialize, Deserialize)]
struct Log {
    got: Vec<u32>,
    failed: Vec<u32>,
}

#[clinch::actor(name = "log")]
impl Log {
    /// Makes a send for each letter, with its position and so many bytes.
    #[action]
    fn post(&mut self, c: &Ctx<Self>, kinds: String, bytes: usize) -> Result<()> {
        let to = c.get::<Self>("to");
        (0..).zip(kinds.chars()).try_for_each(|(n, kind)| {
            let add = to.add(n, "x".repeat(bytes));
            match kind {
                'a' => add.send(),
                'k' => add.idempotency_key(n.to_string()).send(),
                'q' => to.queue("numbers").push(n).send(),
                'f' => to.fail(n).send(),
                's' => to.slow(n).send(),
                't' => to.truncate(n).send(),
                _ => to.action::<()>("missing", ()).send(),
            }
        })
    }

    #[action]
    fn add(&mut self, n: u32, _text: String) {
        self.got.push(n);
    }

    #[action]
    fn fail(&mut self, _n: u32) -> Result<()> {
        check(false)
    }

    #[action]
    async fn slow(c: Ctx<Self>, n: u32) -> Result<()> {
        pass(40).await;
        c.update(move |this| this.got.push(n)).await
    }

    /// Changes nothing, unless it runs after a later send.
    #[action]
    fn truncate(&mut self, n: u32) {
        self.got.retain(|got| *got < n);
    }

    /// What has arrived, what has failed, and the length of the queue.
    #[action]
    fn get(&self, c: &Ctx<Self>) -> Result<(Vec<u32>, Vec<u32>, usize)> {
        Ok((
            self.got.clone(),
            self.failed.clone(),
            c.queue::<u32>("numbers").len()?,
        ))
    }

    #[hook]
    fn on_send_failed(&mut self, _c: &Ctx<Self>, send: FailedSend) -> Result<()> {
        self.failed.push(send.args::<(u32,)>()?.0);
        Ok(())
    }
}

fn start() -> Engine {
    Engine::start(Registry::new().actor::<Log>())
}

async fn post(engine: &Engine, kinds: &str, bytes: usize) {
    engine.get::<Log>("from").post(kinds.into(), bytes).await.unwrap();
}

async fn got(engine: &Engine) -> Vec<u32> {
    engine.get::<Log>("to").get().await.unwrap().0
}

#[tokio::test(start_paused = true)]
async fn sends_share_their_rounds() {
    for (kinds, bytes, rounds) in [
        ("a".repeat(1000), 0, 1..=6),
        ("akqt".repeat(25), 0, 1..=3),
        ("a".repeat(6), 400_000, 5..=5),
    ] {
        let engine = start();
        post(&engine, &kinds, bytes).await;
        pass(1).await;
        assert!(
            rounds.contains(&engine.committed().0),
            "{kinds}: {:?}",
            engine.committed()
        );
        assert_eq!(
            got(&engine).await,
            Vec::from_iter(kinds.match_indices(['a', 'k']).map(|(n, _)| n as u32))
        );
    }
}

#[tokio::test(start_paused = true)]
async fn steady_sends_take_no_round_for_their_deletion() {
    let engine = start();
    for _ in 0..100 {
        post(&engine, "a", 0).await;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!((engine.committed().0, got(&engine).await.len()), (200, 100));
}

#[tokio::test(start_paused = true)]
async fn g5_batch_arrives_once_and_in_order_after_a_kill_at_each_commit() {
    for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
        let engine = start();
        engine.cut_power_at(batch, is_kept);
        post(&engine, "tkaqtaffakqfta", 0).await;
        pass(10).await;
        assert_eq!(
            engine.get::<Log>("to").get().await.unwrap(),
            (vec![1, 2, 5, 8, 9, 13], vec![], 2),
            "{batch}"
        );
        let mut failed = engine.get::<Log>("from").get().await.unwrap().1;
        failed.sort_unstable();
        assert_eq!(failed, [6, 7, 11], "{batch}");
        if engine.awaits_power_cut() {
            return assert!(batch > 5);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_send_ends_its_batch() {
    let engine = start();
    post(&engine, "aa?aa", 0).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(
        (
            got(&engine).await,
            sends(&engine, SendStatus::Waiting, None).await.len()
        ),
        (vec![0, 1], 3)
    );
}

#[tokio::test(start_paused = true)]
async fn slow_send_is_not_overtaken_and_those_before_it_leave_the_outbox() {
    let engine = start();
    post(&engine, &("a".repeat(100) + "sasa"), 0).await;
    pass(2).await;
    post(&engine, &"q".repeat(996), 0).await;
    pass(100).await;
    assert_eq!(
        engine.get::<Log>("to").get().await.unwrap(),
        (Vec::from_iter(0..104), vec![], 996)
    );
}

#[tokio::test(start_paused = true)]
async fn sends_that_arrived_before_a_long_outage_do_not_expire() {
    let engine = start();
    post(&engine, "aakak", 0).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    engine.jump_clock(Duration::from_hours(23));
    engine.take_over_again();
    pass(10).await;
    assert_eq!(
        (
            got(&engine).await.len(),
            sends(&engine, SendStatus::Failed, None).await
        ),
        (5, vec![])
    );
}

/// One attempt of a send from another shard.
async fn attempt(engine: Engine, seq: u64, action: &str) -> Result<(), CallError> {
    let (name, args) = (action.into(), vec![0x82, seq as u8, 0x60]);
    let call = OutgoingCall::new(
        clinch_engine_tests::socket::target("log", "to"),
        CallOp::Action { name, args },
    );
    let id = RequestId {
        session: SessionId(77),
        seq,
    };
    let request = Some(OwnRequest {
        id,
        dedup: Dedup::Send,
    });
    engine.call_once(OutgoingCall { request, ..call }).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn g1_retry_of_a_send_is_not_answered_before_its_commit() {
    let engine = start();
    engine.let_commit(false);
    let attempts = [1, 2, 3, 1, 2].map(|seq| tokio::spawn(attempt(engine.clone(), seq, "add")));
    pass(1).await;
    assert!(!attempts.iter().any(|attempt| attempt.is_finished()));
}

#[tokio::test(start_paused = true)]
async fn g5_answer_of_a_send_settles_the_earlier_ones_without_a_floor() {
    let engine = start();
    attempt(engine.clone(), 2, "add").await.unwrap();
    let late = attempt(engine.clone(), 1, "add").await.unwrap_err();
    assert_eq!(late.into_actor_error().code, "request_settled");
}

#[tokio::test(start_paused = true)]
async fn g5_sends_before_a_waiting_one_are_remembered_for_hours() {
    let engine = start();
    for _ in 0..2 {
        for (seq, action) in [(1, "add"), (2, "add"), (3, "missing")] {
            let _lost = attempt(engine.clone(), seq, action).await;
        }
        pass(1200).await;
    }
    assert_eq!(got(&engine).await, [1, 2]);
}
