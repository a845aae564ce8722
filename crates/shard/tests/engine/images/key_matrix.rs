//! Each way to start a payment from each kind of turn. A restore repeats it with another actor id and order, and the same keys.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};

use clinch::Flow;

use super::*;

type Cart = HashMap<u32, u32>;

/// The case, and the payments with their keys.
#[derive(Clone, Default)]
struct Case {
    from: &'static str,
    how: &'static str,
    is_repeat: bool,
    paid: BTreeSet<(u32, String)>,
}

type Shared = Arc<Mutex<Case>>;

fn case(c: &Ctx<Firm>) -> Case {
    c.data::<Shared>().unwrap().lock().unwrap().clone()
}

impl Case {
    /// Two of them are equal. Those of sends are enough to collide in a short hash.
    fn wages(&self) -> Vec<u32> {
        let mut wages = Vec::from_iter(0..if self.how == "send" { 60 } else { 2 });
        if self.how.contains("await") || self.how == "send" || !["turn", "pop", "free"].contains(&self.from) {
            wages.push(0);
        }
        if self.is_repeat {
            wages.reverse();
        }
        wages
    }
}

fn note(c: &Ctx<Firm>, wage: u32) -> Result<()> {
    let key = c.request_id().to_string();
    c.data::<Shared>()?.lock().unwrap().paid.insert((wage, key));
    Ok(())
}

fn begin(c: &Ctx<Firm>, wage: u32) -> Result<()> {
    let Case { from, how, .. } = case(c);
    // The updates of a keyed action keep the keys of earlier releases, which count the order of maps.
    let cart = Cart::from_iter((0..if from == "updates" { 0 } else { 9 }).map(|item| (item, item)));
    match how {
        "send" => c.get::<Firm>("bank").pay(wage, cart).send(),
        "start" => c.get::<Firm>("bank").payout(wage, cart).id(wage).again().start(),
        _ => c.me().payout(wage, cart).id(wage).again().start(),
    }
}

async fn pay_all(c: &Ctx<Firm>) -> Result<()> {
    let case = case(c);
    for wage in case.wages() {
        match (case.how, case.from) {
            ("await", _) => c.get::<Firm>("bank").pay(wage, Cart::new()).await?,
            ("await own", _) => c.me().pay(wage, Cart::new()).await?,
            ("await own run", _) => c.me().payout(wage, Cart::new()).await?,
            (_, "turn" | "pop" | "free") => begin(c, wage)?,
            _ => {
                if case.is_repeat {
                    let refuse = Err::<(), _>(clinch::Error::user("no", "no"));
                    c.try_update(move |_, c| begin(c, wage).and(refuse))
                        .await
                        .unwrap_err();
                }
                c.try_update(move |_, c| begin(c, wage)).await?;
                if case.how != "send" {
                    sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }
    Ok(())
}

#[derive(Default, Serialize, Deserialize)]
struct Firm {}

#[clinch::actor(name = "firm")]
impl Firm {
    #[action]
    fn pay(&mut self, c: &Ctx<Self>, wage: u32, _cart: Cart) -> Result<()> {
        note(c, wage)
    }

    #[workflow]
    async fn payout(w: Flow<Self>, wage: u32, _cart: Cart) -> Result<()> {
        w.step("pay", |s| async move { note(&s, wage) }).await
    }

    #[action]
    async fn turn(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.queue::<()>("pop").pop()?;
        pay_all(c).await
    }

    #[action]
    async fn flush(&mut self, c: &Ctx<Self>) -> Result<()> {
        self.turn(c).await
    }

    #[action]
    async fn free(c: Ctx<Self>) -> Result<()> {
        pay_all(&c).await
    }

    #[action]
    async fn take(c: Ctx<Self>) -> Result<()> {
        let job = c.queue::<()>("take").next().await?.unwrap();
        pay_all(&c).await?;
        job.ack().await
    }

    #[workflow]
    async fn in_step(w: Flow<Self>) -> Result<()> {
        w.step("all", |s| async move { pay_all(&s).await }).await
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        while let Some(job) = c.queue::<()>("consumer").next().await? {
            pay_all(&c).await?;
            job.ack().await?;
        }
        Ok(())
    }
}

/// Runs a case on an empty store, as after a restore to a cut before its actors.
async fn payments(case: Case) -> BTreeSet<(u32, String)> {
    let shared = Arc::new(Mutex::new(case.clone()));
    let engine = Engine::start(Registry::new().actor::<Firm>().data(shared.clone()));
    if case.is_repeat {
        engine.raw("firm", "a").create().await.unwrap();
        engine.raw("firm", "a").destroy().await.unwrap();
    }
    let firm = engine.get::<Firm>("a");
    firm.queue(case.from)
        .push(())
        .idempotency_key("job")
        .await
        .unwrap();
    match case.from {
        "turn" => firm.turn().idempotency_key("go").await,
        "pop" if case.is_repeat => firm.flush().await,
        "pop" => firm.turn().await,
        "free" | "updates" => firm.free().idempotency_key("go").await,
        "take" => firm.take().await,
        "step" => firm.in_step().launch().idempotency_key("go").await.map(drop),
        _ => Ok(()),
    }
    .unwrap();
    sleep(Duration::from_secs(10)).await;
    engine.stop().await;
    shared.lock().unwrap().paid.clone()
}

#[tokio::test(start_paused = true)]
async fn each_payment_has_its_own_key_and_keeps_it_when_it_is_repeated() {
    let ways = [
        "send",
        "start",
        "own start",
        "await",
        "await own",
        "await own run",
    ];
    let mut wrong = Vec::new();
    for (from, possible) in [
        ("consumer", 3),
        ("take", 3),
        ("updates", 3),
        ("turn", 4),
        ("pop", 4),
        ("free", 6),
        ("step", 6),
    ] {
        for how in ways.into_iter().take(possible) {
            let case = Case {
                from,
                how,
                ..Case::default()
            };
            let first = payments(case.clone()).await;
            let keys = BTreeSet::from_iter(first.iter().map(|(_, key)| key));
            if keys.len() != case.wages().len() {
                wrong.push(format!("{from}, {how}: {} keys", keys.len()));
            }
            if payments(Case {
                is_repeat: true,
                ..case
            })
            .await
                != first
            {
                wrong.push(format!("{from}, {how}: other keys"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
