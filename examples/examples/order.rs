//! An order as a workflow: it ends shipped or wholly undone, whichever node fails when.

use std::time::Duration;

use clinch::Step;
use clinch::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Order {
    is_shipped: bool,
}

#[clinch::actor(name = "order")]
impl Order {
    #[action]
    fn place(&mut self, c: &Ctx<Self>, wait: Duration) -> Result<()> {
        c.me().fulfil(wait).start()
    }

    #[action]
    fn approve(&mut self, c: &Ctx<Self>) -> Result<()> {
        c.queue("approval").push(&true)
    }

    #[workflow]
    async fn fulfil(w: Flow<Self>, wait: Duration) -> Result<()> {
        // Each undoing is declared before its step, because the step may fail after its effect.
        w.on_failure("release", |s| shop("release", s));
        w.step("reserve", |s| shop("reserve", s)).await?;
        w.on_failure("refund", |s| shop("refund", s));
        w.step("charge", |s| shop("charge", s)).attempts(4).await?;
        // The actor sleeps if this takes long.
        if w.receive::<bool>("approval").within(wait).await? != Some(true) {
            return Err(Error::user("not_approved", "nobody approved the order"));
        }
        w.step("ship", |s| shop("ship", s)).await?;
        w.update("shipped", |order, _| {
            order.is_shipped = true;
            Ok(())
        })
        .await
    }
}

/// Stands for a request to another service. The first charge fails.
async fn shop(request: &str, step: Step<Order>) -> Result<()> {
    // The idempotency key names the job by the id that the client has chosen, so it holds across a restore, too.
    let key = format!("{request}-{}", step.key_as::<String>()?);
    if request == "charge" && step.attempt() == 1 {
        return Err(Error::internal("the bank does not answer"));
    }
    println!("{key}");
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let node = Registry::new().actor::<Order>().start_local().await?;
    let approved = node.cluster().get::<Order>("7f3a");
    approved.place(Duration::from_secs(3600)).await?;
    approved.approve().await?;
    approved.fulfil_run().result().await?;

    let forgotten = node.cluster().get::<Order>("c91e");
    forgotten.place(Duration::from_millis(100)).await?;
    if let Err(error) = forgotten.fulfil_run().result().await {
        println!("{error}");
    }
    node.stop().await;
    Ok(())
}
