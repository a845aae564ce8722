//! The keys for side effects across restores: work that repeats has the same one, and other work has another.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex};

use clinch::Flow;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The requests that a payment provider has got: for whom, and with which key.
#[derive(Clone, Default)]
struct Provider(Arc<Mutex<Vec<(String, String)>>>);

impl Provider {
    /// The numbers of requests, of payers and of keys. No key may stand for two payers.
    fn counts(&self) -> [usize; 3] {
        let all = self.0.lock().unwrap().clone();
        let (payers, keys): (BTreeSet<_>, BTreeSet<_>) = all.iter().cloned().unzip();
        assert_eq!(BTreeSet::from_iter(&all).len(), keys.len(), "{all:#?}");
        [all.len(), payers.len(), keys.len()]
    }
}

fn charge(c: &Ctx<Till>, payer: &str, key: impl ToString) -> Result<()> {
    c.data::<Provider>()?
        .0
        .lock()
        .unwrap()
        .push((payer.to_owned(), key.to_string()));
    Ok(())
}

async fn step(w: &Flow<Till>, name: &str, payer: &str) -> Result<()> {
    w.step(name, |s| async move { charge(&s, payer, s.key()) }).await
}

#[derive(Default, Serialize, Deserialize)]
struct Till {
    jobs: Vec<String>,
}

#[clinch::actor(name = "till")]
impl Till {
    #[action]
    fn plan(&mut self, c: &Ctx<Self>, payer: String) -> Result<()> {
        c.me().spread(payer, true).after(10 * SECOND).map(drop)
    }

    #[action]
    fn idle(&self) {}

    /// Starts each kind of work.
    #[action]
    fn spread(&mut self, c: &Ctx<Self>, payer: String, goes_on: bool) -> Result<()> {
        charge(c, &payer, c.request_id())?;
        c.me().once(format!("{payer} run")).id(&payer).again().start()?;
        c.queue("jobs").push(&format!("{payer} job"))?;
        if goes_on {
            c.me().spread(format!("{payer} later"), false).after(SECOND)?;
            c.get::<Till>("other")
                .spread(format!("{payer} sent"), false)
                .send()?;
        }
        Ok(())
    }

    #[action]
    fn plan_order(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().order().after(10 * SECOND).map(drop)
    }

    #[action]
    async fn order(&mut self, c: &Ctx<Self>) -> Result<()> {
        let cart = HashMap::from_iter((0..20).map(|item| (item.to_string(), item)));
        c.me().buy("at".into(), cart.clone()).at(c.now().after(SECOND))?;
        c.get::<Till>("other").buy("awaited".into(), cart).await
    }

    #[action]
    fn buy(&mut self, c: &Ctx<Self>, payer: String, _cart: HashMap<String, u32>) -> Result<()> {
        charge(c, &payer, c.request_id())
    }

    #[action]
    fn add_job(&mut self, payer: String) {
        self.jobs.push(payer);
    }

    #[workflow]
    async fn work_off(w: Flow<Self>) -> Result<()> {
        w.receive::<()>("go").await?;
        w.repeat("jobs", (), |w, ()| async move {
            match w.update("next", |till, _| Ok(till.jobs.pop())).await? {
                Some(payer) => step(&w, "charge", &payer).await.map(ControlFlow::Continue),
                None => Ok(ControlFlow::Break(())),
            }
        })
        .await
    }

    /// Takes all jobs at once, and carries them beside the time. The fee does not depend on them.
    #[workflow]
    async fn work_off_batch(w: Flow<Self>) -> Result<()> {
        w.receive::<()>("go").await?;
        w.repeat("jobs", (Vec::<String>::new(), 0), |w, (mut left, _)| async move {
            if left.is_empty() {
                left = w
                    .update("all", |till, _| Ok(std::mem::take(&mut till.jobs)))
                    .await?;
            }
            let Some(payer) = left.pop() else {
                return Ok(ControlFlow::Break(()));
            };
            step(&w, "charge", &payer).await?;
            let paid = w.update("paid", |_, c| Ok(c.now().0)).await?;
            Ok(ControlFlow::Continue((left, paid)))
        })
        .await?;
        step(&w, "fee", "fee").await
    }

    #[workflow]
    async fn subscribe(w: Flow<Self>, nests: bool) -> Result<()> {
        w.repeat("months", (), |w, ()| async move {
            w.on_failure("refund", |s| async move { charge(&s, "refund", s.key()) });
            match nests {
                true => {
                    w.deadline("in time", 60 * SECOND, step(&w, "charge", "charge"))
                        .await?
                }
                false => step(&w, "charge", "charge").await?,
            }
            Err::<std::ops::ControlFlow<()>, _>(clinch::Error::user(
                "closed",
                w.receive::<String>("why").await?,
            ))
        })
        .await
    }

    #[workflow]
    async fn dispute(w: Flow<Self>) -> Result<()> {
        w.on_failure("refund", |s| async move { charge(&s, "refund", s.key()) });
        step(&w, "charge", "charge").await?;
        let verdict = w.receive::<bool>("verdict").await?;
        step(&w, "settle", &verdict.to_string()).await?;
        Err(clinch::Error::user("closed", w.receive::<String>("why").await?))
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        while let Some(job) = c.queue::<String>("jobs").next().await? {
            charge(&c, &job, job.key())?;
            c.try_update(move |_, c| {
                c.me().once(format!("{} run", *job)).id(&*job).again().start()?;
                job.ack_in(c)
            })
            .await?;
        }
        Ok(())
    }

    #[workflow]
    async fn once(w: Flow<Self>, payer: String) -> Result<()> {
        step(&w, "charge", &payer).await
    }

    /// Takes each sale in an inner loop, which must pass its cause on: when it breaks (1), fails (2), or fails a round later (3).
    #[workflow]
    async fn serve(w: Flow<Self>, nests: u8) -> Result<()> {
        w.repeat("day", (), |w, ()| async move {
            let take = |w: Flow<Self>, taken: Option<String>| async move {
                let payer = match taken.clone() {
                    Some(payer) => payer,
                    None => w.receive("sales").await?,
                };
                match (nests, taken) {
                    (1, _) => Ok(ControlFlow::Break(payer)),
                    (3, None) => Ok(ControlFlow::Continue(Some(payer))),
                    _ => Err(clinch::Error::user("declined", payer)),
                }
            };
            let payer: String = match nests {
                0 => w.receive("sales").await?,
                _ => w
                    .repeat("basket", None, take)
                    .await
                    .unwrap_or_else(|error| error.message().to_owned()),
            };
            step(&w, "charge", &payer).await?;
            Ok(ControlFlow::Continue(()))
        })
        .await
    }

    #[workflow]
    async fn beside(w: Flow<Self>) -> Result<()> {
        let slow = w.step("charge", |s| async move {
            charge(&s, "slow", s.key())?;
            sleep(60 * SECOND).await;
            Ok(())
        });
        let (sale, charged) = tokio::join!(w.receive::<String>("sales").into_future(), slow.into_future());
        sale.and(charged)?;
        w.step("name", |s| async move { charge(&s, "slow", s.key_of("charge")) })
            .await?;
        w.receive::<bool>("approval").await?;
        step(&w, "ship", "ship").await?;
        w.step("call", |s| s.get::<Till>("other").idle()).await
    }
}

fn registry(provider: &Provider) -> Registry {
    Registry::new().actor::<Till>().data(provider.clone())
}

fn start() -> (Engine, TillHandle, Provider) {
    let provider = Provider::default();
    let engine = Engine::start_in(registry(&provider), RegionId(0));
    let till = engine.get::<Till>("a");
    (engine, till, provider)
}

async fn export(engine: &Engine) -> Image {
    sleep(SECOND).await;
    Image::export(engine, name("till", "a"), async || {}).await
}

#[tokio::test(start_paused = true)]
async fn key_of_work_that_a_restore_repeats_is_the_same_and_that_of_a_fork_is_not() {
    let (engine, till, provider) = start();
    till.plan("ada".into()).await.unwrap();
    let mut image = export(&engine).await;
    sleep(20 * SECOND).await;
    assert_eq!(provider.counts(), [12, 12, 12]);
    engine.raw("till", "other").destroy().await.unwrap();
    image.import(&engine, 1).await.unwrap();
    till.plan("bob".into()).await.unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(provider.counts(), [36, 24, 24]);
    (image.name, image.plan.keeps) = (name("till", "fork"), None);
    image.import(&engine, 2).await.unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(provider.counts(), [48, 24, 36]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_round_comes_from_its_message_also_in_a_run_from_before_layout_8() {
    for log in crate::old_work::logs("waiting-loops") {
        let provider = Provider::default();
        let engine = log.open(registry(&provider)).await;
        let (till, image) = (engine.get::<Till>("a"), export(&engine).await);
        for (ticket, payers) in [(1, ["ada", "bob"]), (2, ["bob", "cyd"])] {
            for payer in payers {
                till.queue("sales")
                    .push(payer)
                    .idempotency_key(payer)
                    .await
                    .unwrap();
            }
            sleep(SECOND).await;
            image.import(&engine, ticket).await.unwrap();
        }
        assert_eq!(provider.counts(), [4, 3, 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn key_of_a_repeated_sale_is_the_same_in_another_round_and_that_of_an_equal_sale_is_not() {
    for nests in 0..4 {
        let (engine, till, provider) = start();
        till.serve(nests).launch().await.unwrap();
        let image = export(&engine).await;
        for (ticket, sales) in [(1, ["ada 1", "bob 1"]), (2, ["bob 1", "ada 2"])] {
            for sale in sales {
                let push = till.queue("sales").push(&sale[..3]);
                push.idempotency_key(sale).await.unwrap();
            }
            sleep(SECOND).await;
            image.import(&engine, ticket).await.unwrap();
        }
        assert_eq!(provider.counts(), [4, 2, 3], "{nests}");
    }
}

#[tokio::test(start_paused = true)]
async fn key_of_a_step_is_not_changed_by_a_message_beside_it_nor_by_a_second_approval() {
    let (engine, till, provider) = start();
    till.beside().launch().await.unwrap();
    sleep(SECOND).await;
    till.queue("sales").push("ada").await.unwrap();
    let image = export(&engine).await;
    for ticket in [1, 2] {
        image.import(&engine, ticket).await.unwrap();
        till.queue("approval").push(true).await.unwrap();
        till.beside_run().result().await.unwrap();
    }
    assert_eq!(provider.counts(), [7, 2, 2]);
}

/// A loop has taken three messages without causes, each after a restore.
#[tokio::test(start_paused = true)]
async fn key_of_a_message_from_layout_7_stays_the_same_wherever_the_upgrade_comes() {
    let (log, mut repeated) = (&crate::old_work::logs("restored-loop")[0], 0);
    let old = log.calls_until(usize::MAX);
    assert_eq!(Provider(Arc::new(Mutex::new(old.clone()))).counts(), [3, 3, 3]);
    for end in 0..=log.batches.len() {
        let provider = Provider::default();
        let engine = Engine::start_on(&log.batches[..end], registry(&provider)).await;
        engine.jump_clock(1001 * HOUR);
        sleep(60 * SECOND).await;
        engine.stop().await;
        for call in provider.0.lock().unwrap().iter() {
            assert!(old.contains(call), "{call:?} after {end} batches");
            repeated += 1;
        }
    }
    assert!(repeated >= 6, "{repeated}");
}

#[tokio::test(start_paused = true)]
async fn key_passes_through_an_awaited_call_and_ignores_due_times_and_the_order_of_maps() {
    let (engine, till, provider) = start();
    till.plan_order().await.unwrap();
    let image = export(&engine).await;
    sleep(20 * SECOND).await;
    image.import(&engine, 1).await.unwrap();
    sleep(20 * SECOND).await;
    assert_eq!(provider.counts(), [4, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_round_without_a_message_comes_from_the_job_that_it_reads() {
    let (engine, till, provider) = start();
    till.work_off().launch().await.unwrap();
    let image = export(&engine).await;
    for (ticket, payer) in [(1, "ada"), (2, "bob"), (3, "ada")] {
        image.import(&engine, ticket).await.unwrap();
        till.add_job(payer.into()).await.unwrap();
        till.queue("go").push(()).await.unwrap();
        till.work_off_run().result().await.unwrap();
    }
    assert_eq!(provider.counts(), [3, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_round_at_layout_9_comes_from_the_jobs_that_an_earlier_round_has_read_for_it() {
    let (engine, till, provider) = start();
    engine.set_newest_layout(false);
    till.work_off_batch().launch().await.unwrap();
    let image = export(&engine).await;
    for (ticket, batch) in [(1, "old"), (2, "new"), (3, "old")] {
        sleep(SECOND).await;
        image.import(&engine, ticket).await.unwrap();
        for job in 0..3 {
            till.add_job(format!("{batch} {job}")).await.unwrap();
        }
        till.queue("go").push(()).await.unwrap();
        till.work_off_batch_run().result().await.unwrap();
    }
    assert_eq!(provider.counts(), [12, 7, 7]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_refund_follows_its_charge_and_a_rejection_has_other_keys_than_an_approval() {
    let (engine, till, provider) = start();
    till.dispute().launch().await.unwrap();
    let image = export(&engine).await;
    for (ticket, verdict) in [(1, true), (2, false), (3, false)] {
        image.import(&engine, ticket).await.unwrap();
        till.queue("verdict").push(verdict).await.unwrap();
        till.queue("why").push("late").await.unwrap();
        till.dispute_run().result().await.unwrap_err();
    }
    assert_eq!(provider.counts(), [7, 4, 4]);
}

#[tokio::test(start_paused = true)]
async fn key_of_a_refund_follows_a_charge_in_a_round_or_under_a_deadline() {
    for nests in [false, true] {
        let (engine, till, provider) = start();
        till.subscribe(nests).launch().await.unwrap();
        let image = export(&engine).await;
        for ticket in 1..=2 {
            image.import(&engine, ticket).await.unwrap();
            till.queue("why").push("late").await.unwrap();
            till.subscribe_run().result().await.unwrap_err();
        }
        assert_eq!(provider.counts(), [3, 2, 2]);
    }
}
