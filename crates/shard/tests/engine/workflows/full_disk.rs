//! A run whose actor falls asleep while the disk is full.

use std::time::Duration;

use clinch::{Flow, Registry, Result};
use clinch_engine_tests::Engine;
use clinch_types::CallOp;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

#[derive(Default, Serialize, Deserialize)]
struct Parcel {
    is_shipped: bool,
}

#[clinch::actor(name = "parcel")]
impl Parcel {
    #[action]
    fn is_shipped(&self) -> bool {
        self.is_shipped
    }

    #[workflow]
    async fn ship(w: Flow<Self>) -> Result<()> {
        w.receive::<()>("go").await?;
        w.update("ship", |parcel, _| {
            Ok(std::mem::replace(&mut parcel.is_shipped, true))
        })
        .await
        .map(drop)
    }
}

#[tokio::test(start_paused = true)]
async fn run_with_a_message_continues_although_a_full_disk_has_refused_its_schedule() {
    let (engine, second) = (
        Engine::start(Registry::new().actor::<Parcel>()),
        Duration::from_secs(1),
    );
    let parcel = engine.get::<Parcel>("a");
    parcel.ship().launch().await.unwrap();
    let id = parcel.resolve().await.unwrap();
    sleep(second).await;
    engine.let_commit(false);
    let (pushed, asked, ()) = tokio::join!(
        parcel.queue("go").push(()).into_future(),
        async {
            sleep(second).await;
            engine.set_full(true);
            engine.ask(id, CallOp::Sleep).await
        },
        async {
            sleep(2 * second).await;
            engine.let_commit(true);
        }
    );
    pushed.and(asked).unwrap();
    sleep(second).await;
    assert!(!engine.awake(id).await);
    engine.set_full(false);
    sleep(10 * second).await;
    assert!(engine.awake(id).await && parcel.is_shipped().await.unwrap());
}
