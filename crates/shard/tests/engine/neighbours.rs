//! Actors share the memory and the outbox of their shard.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_shard::memory::Pressure;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Tenant(u32);

#[clinch::actor(name = "tenant", sleep_after = "1h")]
impl Tenant {
    #[action]
    async fn add(&mut self, seconds: u32) {
        sleep(SECOND * seconds).await;
        self.0 += 1;
    }

    #[action]
    fn count(&self) -> u32 {
        self.0
    }

    #[action]
    fn tell(&mut self, c: &Ctx<Self>, keys: Vec<String>, seconds: u32) -> Result<()> {
        keys.into_iter()
            .try_for_each(|key| c.get::<Self>(key).add(seconds).send())
    }

    #[action]
    fn plan(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().add(0).after(SECOND * 10).map(drop)
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Resident;

#[clinch::actor(name = "resident", sleep_after = "never")]
impl Resident {
    #[action]
    fn ping(&mut self) {}

    #[action]
    fn nap(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.sleep();
        c.me().ping().after(SECOND * 10).map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn one_sender_or_target_does_not_delay_the_sends_of_others() {
    let engine = Engine::start(Registry::new().actor::<Tenant>());
    let (tenant, keys) = (
        |key: &str| engine.get::<Tenant>(key),
        Vec::from_iter((0..700).map(|n| n.to_string())),
    );
    for key in &keys {
        tenant(key).tell(vec!["popular".into()], 1).await.unwrap();
    }
    tenant("loud").tell(keys.clone(), 20).await.unwrap();
    tenant("quiet").tell(vec!["friend".into()], 0).await.unwrap();
    sleep(SECOND / 2).await;
    assert_eq!(tenant("friend").count().await.unwrap(), 1);

    sleep(SECOND * 1000).await;
    assert_eq!(tenant("popular").count().await.unwrap(), 700);
    for key in &keys {
        assert_eq!(tenant(key).count().await.unwrap(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn short_of_memory_idle_actors_sleep_and_their_schedules_wait() {
    let engine = Engine::start(Registry::new().actor::<Tenant>().actor::<Resident>());
    let (tenant, residents) = (
        engine.get::<Tenant>("t"),
        ["a", "b"].map(|key| engine.get::<Resident>(key)),
    );
    for resident in &residents {
        resident.ping().await.unwrap();
    }
    tenant.plan().await.unwrap();
    engine.set_pressure(Pressure::High);
    sleep(SECOND * 5).await;
    assert!(
        tenant
            .count()
            .if_active()
            .await
            .unwrap_err()
            .is("actor", "not_active")
    );

    engine.set_pressure(Pressure::Exceeded);
    sleep(SECOND * 60).await;
    residents[0].ping().if_active().await.unwrap();
    engine.set_pressure(Pressure::Low);
    sleep(SECOND).await;
    // Only the schedule can have woken it, and only now.
    assert_eq!(tenant.count().if_active().await.unwrap(), 1);
}

#[tokio::test(start_paused = true)]
async fn within_the_budget_actors_that_never_sleep_keep_no_other_from_waking() {
    let engine = Engine::start(Registry::new().actor::<Resident>());
    for key in 0..20 {
        engine.get::<Resident>(key.to_string()).ping().await.unwrap();
    }
    let sleeper = engine.get::<Resident>("sleeper");
    sleeper.nap().await.unwrap();
    engine.set_pressure(Pressure::Full);
    sleep(SECOND).await;
    assert!(sleeper.ping().if_active().await.is_err());
    sleep(SECOND * 20).await;
    sleeper.ping().if_active().await.unwrap();
}
