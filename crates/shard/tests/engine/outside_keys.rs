//! The idempotency keys for effects outside: different for different work, and the same when work is repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_engine_tests::prelude::*;
use clinch_engine_tests::{Engine, eventually};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// The time in which a change of owner interrupts a turn.
const PAYING: Duration = Duration::from_millis(100);

/// What a service outside has seen: the kind of work, and its key.
#[derive(Default)]
struct Service(Mutex<Vec<(&'static str, String)>>);

#[derive(Default, Serialize, Deserialize)]
struct Payer {
    turns: u32,
}

fn pay(c: &Ctx<Payer>, what: &'static str) {
    pay_with(c, what, c.request_id().to_string());
}

fn pay_with(c: &Ctx<Payer>, what: &'static str, key: String) {
    c.data::<&Service>().unwrap().0.lock().push((what, key));
}

#[clinch::actor(name = "payer")]
impl Payer {
    #[hook]
    async fn on_create(&mut self, c: &Ctx<Self>) {
        pay(c, "create");
        tokio::time::sleep(PAYING).await;
    }

    #[hook]
    fn on_sleep(&mut self, c: &Ctx<Self>) {
        pay(c, "sleep");
    }

    #[hook]
    fn on_destroy(&mut self, c: &Ctx<Self>) {
        pay(c, "destroy");
    }

    #[hook]
    async fn run(c: Ctx<Self>) -> Result<()> {
        for _ in 0..2 {
            assert_eq!(c.request_id(), c.request_id());
            pay(&c, "run");
            c.update(|_| ()).await?;
        }
        let mut orders = c.queue::<u32>("orders").or("returns");
        while let Some(order) = orders.next().await? {
            pay(&c, "received");
            pay_with(&c, "message", order.key());
            order.ack().await?;
        }
        Ok(())
    }

    #[action]
    fn begin(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.spawn(|c| async move { pay(&c, "spawned") });
        c.me().tick().every("tick", Duration::from_secs(1)).map(drop)
    }

    #[action]
    async fn tick(&mut self, c: &Ctx<Self>) {
        self.turns += 1;
        pay(c, "tick");
        tokio::time::sleep(PAYING).await;
    }
}

fn start() -> (Engine, Registry, &'static Service) {
    let service: &Service = Box::leak(Box::default());
    let registry = Registry::new().actor::<Payer>().data(service);
    (Engine::start(registry.clone()), registry, service)
}

impl Service {
    fn keys(&self, what: &str) -> Vec<String> {
        let seen = self.0.lock();
        seen.iter()
            .filter(|one| one.0 == what)
            .map(|one| one.1.clone())
            .collect()
    }
}

#[tokio::test(start_paused = true)]
async fn keys_differ_between_actors_and_all_kinds_of_work() {
    let (engine, registry, service) = start();
    for key in ["a", "b"] {
        engine.get::<Payer>(key).begin().await.unwrap();
        for queue in ["orders", "orders", "returns"] {
            engine.raw("payer", key).queue(queue).push(7).await.unwrap();
        }
    }
    tokio::time::sleep(Duration::from_millis(2500)).await;
    engine.restart(registry).await;
    for key in ["a", "b"] {
        engine.raw("payer", key).destroy().await.unwrap();
    }
    let least = [
        ("create", 2),
        ("run", 4),
        ("spawned", 2),
        ("tick", 4),
        ("message", 6),
        ("sleep", 2),
        ("destroy", 2),
    ];
    for (what, least) in least {
        assert!(service.keys(what).len() >= least, "{what}");
    }
    let seen = service.0.lock();
    let keys: BTreeSet<&String> = seen.iter().map(|(_, key)| key).collect();
    assert_eq!(keys.len(), seen.len(), "{seen:#?}");
}

#[tokio::test(start_paused = true)]
async fn keys_stay_when_a_creation_or_a_firing_is_repeated() {
    let (engine, _, service) = start();
    let repeated = async |what: &'static str| {
        eventually(what, || async { service.keys(what).len() == 1 }).await;
        engine.take_over_again();
        eventually(what, || async { service.keys(what).len() == 2 }).await;
        assert_eq!(service.keys(what)[0], service.keys(what)[1], "{what}");
    };
    let payer = engine.get::<Payer>("a");
    let (begun, ()) = tokio::join!(payer.begin().into_future(), repeated("create"));
    begun.unwrap();
    repeated("tick").await;
}
