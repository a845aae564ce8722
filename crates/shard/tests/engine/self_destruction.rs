//! A turn that calls `c.destroy()` takes effect once, and its actor goes, although `on_destroy` outlasts the commit of that turn.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use clinch_engine_tests::socket::refusal;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Default, Serialize, Deserialize)]
struct Till(Vec<String>);

#[clinch::actor(name = "till")]
impl Till {
    #[action]
    fn note(&mut self, what: String) {
        self.0.push(what);
    }

    #[action]
    fn notes(&self) -> Vec<String> {
        self.0.clone()
    }

    #[action]
    async fn close_purse(&mut self, c: &Ctx<Self>) -> Result<u32> {
        c.get::<Purse>("p").pay_out().await
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Purse(u32);

#[clinch::actor(name = "purse")]
impl Purse {
    #[hook]
    async fn on_destroy(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.get::<Till>("t").note("gone".to_owned()).await?;
        sleep(SECOND).await;
        c.get::<Till>("t").note("gone".to_owned()).send()
    }

    #[action]
    fn fill(&mut self) {
        self.0 = 7;
    }

    #[action]
    fn coins(&self) -> u32 {
        self.0
    }

    #[action]
    fn pay_out(&mut self, c: &Ctx<Self>) -> Result<u32> {
        c.get::<Till>("t").note(format!("paid {}", self.0)).send()?;
        c.destroy();
        Ok(self.0)
    }

    #[action]
    fn expire(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.me().pay_out().after(SECOND)?;
        Ok(())
    }
}

async fn close(engine: &Engine, way: &str, when: &str) {
    let purse = engine.get::<Purse>("p");
    purse.fill().await.unwrap();
    let old = engine.get_by_id::<Purse>(purse.resolve().await.unwrap());
    let paid = match way {
        "call" => purse.pay_out().await,
        "key" => purse.pay_out().idempotency_key("once").await,
        "actor" => engine.get::<Till>("other").close_purse().await,
        _ => {
            purse.expire().await.unwrap();
            sleep(10 * SECOND).await;
            Ok(7)
        }
    };
    assert_eq!(paid.unwrap(), 7, "{when}");
    assert_eq!(refusal(old.coins().await), "actor.not_found", "{when}");
    sleep(10 * SECOND).await;
    let mut notes = engine.get::<Till>("t").notes().await.unwrap();
    notes.sort();
    assert_eq!(notes, ["gone", "gone", "paid 7"], "{when}");
}

#[tokio::test(start_paused = true)]
async fn g5_turn_that_destroys_its_actor_takes_effect_once_after_a_kill_at_each_commit() {
    for way in ["call", "key", "actor", "schedule"] {
        for (batch, is_kept) in (0..).flat_map(|batch| [(batch, false), (batch, true)]) {
            let engine = Engine::start(Registry::new().actor::<Till>().actor::<Purse>());
            engine.cut_power_at(batch, is_kept);
            close(&engine, way, &format!("{way}, batch {batch}, kept: {is_kept}")).await;
            if engine.awaits_power_cut() {
                assert!(batch > 3, "{way}");
                break;
            }
        }
    }
}
