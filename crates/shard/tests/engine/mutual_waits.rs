//! Actors that call each other in turns that began independently.

use std::time::Duration;

use clinch_engine_tests::Engine;
use clinch_engine_tests::prelude::*;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Payer {
    coins: i64,
}

/// Lets all turns of a test begin before the first one calls.
async fn pause() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

#[clinch::actor(name = "payer")]
impl Payer {
    /// Gives a coin to the last actor of `way`, through the others.
    #[action]
    async fn pay(&mut self, c: &Ctx<Self>, way: String) -> Result<()> {
        self.coins -= 1;
        pause().await;
        let (next, rest) = way.split_at(1);
        c.get::<Payer>(next).pass_on(rest.to_owned()).await
    }

    #[action]
    async fn pass_on(&mut self, c: &Ctx<Self>, way: String) -> Result<()> {
        if way.is_empty() {
            self.coins += 1;
            return Ok(());
        }
        let (next, rest) = way.split_at(1);
        c.get::<Payer>(next).pass_on(rest.to_owned()).await
    }

    #[action]
    async fn ask(&self, c: &Ctx<Self>, other: String) -> Result<()> {
        pause().await;
        c.get::<Payer>(other).linger(0).await
    }

    #[action]
    async fn linger(&mut self, seconds: u64) {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
    }

    #[action]
    fn held(&self) -> i64 {
        self.coins
    }
}

async fn start() -> Engine {
    let engine = Engine::start(Registry::new().actor::<Payer>());
    assert_eq!(total(&engine).await, 0);
    engine
}

async fn total(engine: &Engine) -> i64 {
    let mut total = 0;
    for key in ["a", "b", "c"] {
        total += engine.get::<Payer>(key).held().await.unwrap();
    }
    total
}

fn assert_one_refused(results: Vec<Result<()>>) {
    let errors: Vec<Error> = results.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors.len(), 1, "{errors:?}");
    let error = &errors[0];
    assert!(error.is("actor", "deadlock"), "{error}");
    let parts = ["default/payer/", "`.send()`"];
    assert!(parts.iter().all(|part| error.message().contains(part)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn g10_one_call_of_a_cycle_of_independent_turns_is_refused() {
    // The first letter is the payer, and the others are its way.
    for payments in ["ab ba", "ab bc ca", "abc ca", "ac cba"] {
        let engine = start().await;
        let calls = payments.split(' ').map(|payment| {
            let (payer, way) = payment.split_at(1);
            engine.get::<Payer>(payer).pay(way.to_owned()).into_future()
        });
        assert_one_refused(join_all(calls).await);
        assert_eq!(total(&engine).await, 0, "{payments}");
    }
}

#[tokio::test(start_paused = true)]
async fn g10_a_read_that_calls_is_part_of_a_cycle() {
    let engine = start().await;
    let calls = [("a", "b"), ("b", "a")]
        .map(|(key, other)| engine.get::<Payer>(key).ask(other.to_owned()).into_future());
    assert_one_refused(join_all(calls).await);
}

#[tokio::test(start_paused = true)]
async fn long_wait_without_a_cycle_is_not_refused() {
    let engine = start().await;
    let calls = [
        engine.get::<Payer>("c").linger(5).into_future(),
        engine.get::<Payer>("b").pay("c".to_owned()).into_future(),
        engine.get::<Payer>("a").pay("b".to_owned()).into_future(),
    ];
    for result in join_all(calls).await {
        result.unwrap();
    }
    assert_eq!(engine.get::<Payer>("c").held().await.unwrap(), 1);
}
