//! An action or a step that runs again gets the run that it has started before.

use clinch::Flow;
use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{CALLS, SECOND, effects, outside};

#[derive(Default, Serialize, Deserialize)]
struct Payer;

async fn pay_twice(c: &Ctx<Payer>) -> Result<()> {
    let bank = c.get::<Payer>("bank");
    bank.pay().launch().await?;
    sleep(4 * SECOND).await;
    bank.pay().await?;
    sleep(2 * SECOND).await;
    Ok(())
}

#[clinch::actor(name = "payer")]
impl Payer {
    #[workflow]
    async fn pay(w: Flow<Self>) -> Result<()> {
        w.step("pay", |s| outside("pay", s.key())).await?;
        w.sleep("wait", 2 * SECOND).await
    }

    #[action]
    async fn in_action(c: Ctx<Self>) -> Result<()> {
        pay_twice(&c).await
    }

    #[workflow]
    async fn in_step(w: Flow<Self>) -> Result<()> {
        w.step("both", |s| async move { pay_twice(&s).await }).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_start_that_is_repeated_after_a_change_of_the_owner_begins_no_second_run() {
    // While the first run waits, after it has ended, and the same for the second one.
    for (seconds, is_step) in [1, 3, 5, 7].into_iter().flat_map(|at| [(at, false), (at, true)]) {
        CALLS.take();
        let engine = Engine::start(Registry::new().actor::<Payer>());
        let payer = engine.get::<Payer>("a");
        let paid = async {
            if is_step {
                payer.in_step().await
            } else {
                payer.in_action().await
            }
        };
        let cut = async {
            sleep(seconds * SECOND).await;
            engine.take_over_again();
        };
        let (paid, ()) = tokio::join!(paid, cut);
        assert_eq!(
            (paid.map_err(|error| error.to_string()), effects().len()),
            (Ok(()), 2),
            "{seconds} {is_step}"
        );
    }
}
