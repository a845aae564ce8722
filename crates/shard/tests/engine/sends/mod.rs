//! Accounts that pay each other by sends: at the limits (`waiting`), and with payments that fail (`failing`).
//! `batches` has sends that share a call.

mod batches;
mod failing;
mod keys;
mod waiting;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clinch::{FailedSend, Flow};
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_types::sends::{SendStatus, SendsChange, SendsPage, SendsQuery, UndeliveredSend};
use clinch_types::{ActorId, CallOp};
use serde::{Deserialize, Serialize};

thread_local! {
    /// The request id of each attempt of `ring`.
    static RUNG: std::cell::RefCell<Vec<clinch_types::RequestId>> = std::cell::RefCell::default();
}

/// While it is set, the account `sick` cannot wake.
#[derive(Clone, Default)]
struct Outage(Arc<AtomicBool>);

#[derive(Default, Serialize, Deserialize)]
struct Account {
    balance: i64,
    is_closed: bool,
    heard: Vec<String>,
}

#[clinch::actor(name = "account")]
impl Account {
    #[hook]
    fn on_create(&mut self, c: &Ctx<Self>) -> Result<()> {
        check(c.key().to_string() != "invalid")
    }

    #[hook]
    fn on_wake(&mut self, c: &Ctx<Self>) -> Result<()> {
        check(c.key().to_string() != "sick" || !c.data::<Outage>()?.0.load(Ordering::Relaxed))
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.get::<Self>("heir").deposit(Vec::new()).send()
    }

    /// Only the account `careful` takes its money back. The hook of `deaf` fails.
    #[hook]
    fn on_send_failed(&mut self, c: &Ctx<Self>, send: FailedSend) -> Result<()> {
        let ((name, key), (route,)) = (send.target_key().unwrap(), send.args::<(Vec<String>,)>()?);
        check(c.key().to_string() != "deaf")?;
        self.heard.push(format!(
            "{name} {key} {} {route:?} {} {}",
            send.action(),
            send.error().code(),
            send.may_have_run()
        ));
        if c.key().to_string() == "careful" {
            self.balance += 1;
            send.dismiss();
        }
        Ok(())
    }

    /// Sends `count` coins to the first account of the route, with the rest of it.
    #[action]
    fn pay(&mut self, c: &Ctx<Self>, action: String, route: Vec<String>, count: i64) -> Result<()> {
        self.balance -= count;
        let next = c.get::<Self>(route[0].as_str());
        (0..count).try_for_each(|_| match action.as_str() {
            "push" => next.queue("coins").push(&route[1..]).send(),
            "start" => next.forward(route[1..].to_vec()).start(),
            _ => next.action::<()>(&action, (&route[1..],)).send(),
        })
    }

    #[action]
    fn deposit(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        check(!self.is_closed)?;
        self.take(c, "deposit", route)
    }

    /// Sends a coin to the shop, and schedules one for itself.
    #[action]
    fn keyed(&mut self, c: &Ctx<Self>, key: String) -> Result<()> {
        c.me()
            .deposit(Vec::new())
            .idempotency_key(&key)
            .after(Duration::from_secs(5))?;
        c.get::<Self>("shop")
            .deposit(Vec::new())
            .idempotency_key(key)
            .send()
    }

    /// Calls an actor before it sends.
    #[action]
    async fn audited(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        c.get::<Self>("auditor").deposit(Vec::new()).await?;
        self.deposit(c, route)
    }

    /// Commits before it sends.
    #[action]
    async fn beside(c: Ctx<Self>, route: Vec<String>) -> Result<()> {
        c.update(|this| this.balance += 1).await?;
        c.try_update(|this, c| this.pay(c, "deposit".into(), route, 1))
            .await
    }

    /// Calls each account of the route.
    #[action]
    async fn call_all(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        for key in route {
            c.get::<Self>(key).deposit(Vec::new()).await?;
        }
        Ok(())
    }

    #[action]
    fn later(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        c.me().deposit(route).after(Duration::from_secs(1)).map(drop)
    }

    /// Schedules a `ring`, which refuses, or panics while the account is closed.
    #[action]
    fn set_alarm(&mut self, c: &Ctx<Self>, is_refusal: bool, repeats: bool) -> Result<()> {
        let (ring, delay) = (c.me().ring(is_refusal), Duration::from_secs(1));
        if repeats {
            ring.every("alarm", delay)
        } else {
            ring.after(delay)
        }
        .map(drop)
    }

    #[action(internal)]
    fn ring(&mut self, c: &Ctx<Self>, is_refusal: bool) -> Result<()> {
        RUNG.with_borrow_mut(|keys| keys.push(c.request_id()));
        check(!is_refusal)?;
        assert!(!self.is_closed, "a bug");
        self.balance += 1;
        Ok(())
    }

    #[action]
    fn tick(&mut self, c: &Ctx<Self>, copies: u32, again: bool) -> Result<()> {
        self.balance += 1;
        (0..copies).try_for_each(|_| {
            c.me()
                .tick(again.into(), false)
                .after(Duration::from_secs(9))
                .map(drop)
        })
    }

    #[action]
    fn spin(&mut self, c: &Ctx<Self>, route: Vec<String>) -> Result<()> {
        c.me()
            .pay("spin".into(), [route.clone(), route].concat(), 1)
            .after(Duration::from_secs(1))
            .map(drop)
    }

    #[action]
    fn close(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    #[action]
    fn get(&self) -> (i64, Vec<String>) {
        (self.balance, self.heard.clone())
    }

    /// Processes the queue of coins from now on.
    #[action]
    fn work(&mut self, c: &Ctx<Self>, most: usize) {
        c.spawn(move |c| async move {
            let mut coins = c.queue::<Vec<String>>("coins");
            while let batch = coins.next_batch(most).await.unwrap()
                && !batch.is_empty()
            {
                let update = c.try_update(move |this, c| {
                    batch.iter().try_for_each(|coin| {
                        this.take(c, "push", coin.to_vec()).and_then(|()| coin.ack_in(c))
                    })
                });
                update.await.unwrap();
            }
        });
    }

    #[workflow]
    async fn forward(w: Flow<Self>, route: Vec<String>) -> Result<()> {
        w.sleep("wait", Duration::from_secs(1)).await?;
        w.update("deposit", |this, c| this.deposit(c, route)).await
    }

    #[workflow]
    async fn fill(w: Flow<Self>) -> Result<()> {
        let coin = Vec::<String>::new;
        w.step("other", |s| {
            s.get::<Self>("other").queue("coins").push(coin()).into_future()
        })
        .attempts(2)
        .await?;
        w.update("own", move |_, c| c.queue("coins").push(&coin())).await
    }
}

impl Account {
    fn take(&mut self, c: &Ctx<Self>, action: &str, route: Vec<String>) -> Result<()> {
        self.balance += 1;
        if route.is_empty() {
            Ok(())
        } else {
            self.pay(c, action.into(), route, 1)
        }
    }
}

fn check(is_fine: bool) -> Result<()> {
    is_fine.then_some(()).ok_or_else(|| Error::user("no", "not now"))
}

fn registry() -> Registry {
    Registry::new().actor::<Account>().data(Outage::default())
}

async fn pay(engine: &Engine, from: &str, action: &str, route: &str, count: i64) {
    let route = route.split(' ').map(str::to_owned).collect();
    engine
        .get::<Account>(from)
        .pay(action.into(), route, count)
        .await
        .unwrap();
}

async fn balance(engine: &Engine, key: &str) -> i64 {
    engine.get::<Account>(key).get().await.unwrap().0
}

async fn id_of(engine: &Engine, key: &str) -> ActorId {
    engine.get::<Account>(key).resolve().await.unwrap()
}

async fn pause(engine: &Engine, key: &str) -> ActorId {
    let id = id_of(engine, key).await;
    engine.ask(id, CallOp::Pause { on: true }).await.unwrap();
    id
}

async fn resume(engine: &Engine, id: ActorId) {
    engine.ask(id, CallOp::Pause { on: false }).await.unwrap();
}

/// Lets virtual time pass.
async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

/// All pages of the sends with a status.
pub(crate) async fn sends(
    engine: &Engine,
    status: SendStatus,
    change: Option<SendsChange>,
) -> Vec<UndeliveredSend> {
    let (mut query, mut all) = (
        SendsQuery {
            status: Some(status),
            change,
            ..SendsQuery::default()
        },
        Vec::new(),
    );
    loop {
        let request = clinch_shard::stored::to_cbor(&query);
        let page = engine
            .ask(ActorId::default(), CallOp::Sends { request })
            .await
            .unwrap();
        let page: SendsPage = ciborium::from_reader(&page[..]).unwrap();
        all.extend(page.sends);
        query.cursor = page.cursor;
        if query.cursor.is_none() {
            return all;
        }
    }
}
