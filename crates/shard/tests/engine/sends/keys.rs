//! Work that commits equal sends more than once, with a power cut at each commit: each committed send has a key of its own,
//! unless an awaited call has repeated it.

use std::collections::BTreeSet;

use super::*;

#[derive(Default, Serialize, Deserialize)]
struct Wallet {
    sent: usize,
    keys: BTreeSet<String>,
}

#[clinch::actor(name = "wallet")]
impl Wallet {
    #[action]
    fn begin(&mut self, c: &Ctx<Self>, how: String) -> Result<()> {
        match how.as_str() {
            "message" => c.queue("jobs").push(&()),
            "updates" => c.me().pay_twice().send(),
            "step" => c.me().pay_in_step().start(),
            _ => c.get::<Self>("other").call_back().send(),
        }
    }

    #[action]
    fn pay(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.sent += 1;
        c.me().paid().send()
    }

    #[action]
    fn paid(&mut self, c: &Ctx<Self>) {
        self.keys.insert(c.request_id().to_string());
    }

    #[action(repeatable)]
    async fn pay_twice(c: Ctx<Self>) -> Result<()> {
        c.try_update(Self::pay).await?;
        c.try_update(Self::pay).await
    }

    #[action]
    async fn call_back(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.sent += 1;
        c.get::<Self>("a").pay().await
    }

    #[workflow]
    async fn pay_in_step(w: Flow<Self>) -> Result<()> {
        w.step("pay", |s| async move { s.try_update(Self::pay).await })
            .await
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        while let Some(job) = c.queue::<()>("jobs").next().await? {
            c.try_update(Self::pay).await?;
            match job.retries() {
                0 => job.retry(Duration::ZERO).await?,
                _ => {
                    c.try_update(move |this, c| this.pay(c).and(job.ack_in(c)))
                        .await?
                }
            }
        }
        Ok(())
    }

    #[action]
    fn books(&self, c: &Ctx<Self>) -> Result<(usize, BTreeSet<String>)> {
        assert!(c.kv().list(b"\xffu")?.is_empty(), "counts are left");
        Ok((self.sent, self.keys.clone()))
    }
}

#[tokio::test(start_paused = true)]
async fn keys_of_equal_sends_differ_if_their_work_commits_again_and_survive_a_restore() {
    for (how, is_repeated) in [
        ("message", false),
        ("updates", false),
        ("step", false),
        ("call", true),
    ] {
        let mut first = None;
        for batch in 1.. {
            let engine = Engine::start(Registry::new().actor::<Wallet>());
            engine.cut_power_at(batch, false);
            let wallet = engine.get::<Wallet>("a");
            wallet.begin(how.into()).idempotency_key("begin").await.unwrap();
            pass(5).await;
            let (sent, keys) = wallet.books().await.unwrap();
            assert_eq!(
                keys.len(),
                if is_repeated { 1 } else { sent },
                "{how}, batch {batch}"
            );
            assert!(
                keys.is_superset(first.get_or_insert(keys.clone())),
                "{how}, batch {batch}"
            );
            engine.stop().await;
            if engine.awaits_power_cut() {
                break;
            }
        }
    }
}
