//! A workflow: a purchase ends shipped, or wholly undone.

use std::time::Duration;

use clinch_actor::{Ctx, Error, Flow, Result, Step};
use serde::{Deserialize, Serialize};

/// One purchase.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Purchase {
    is_shipped: bool,
}

#[clinch_actor::actor(name = "purchase", crate = "clinch_actor")]
impl Purchase {
    /// Reserves and charges, and then waits this long for the approval.
    #[action]
    fn start(&mut self, c: &Ctx<Self>, wait_ms: u64) -> Result<()> {
        if c.workflow("fulfil")?.is_some() {
            return Err(Error::user(
                "already_started",
                "this purchase has been started before",
            ));
        }
        c.me().fulfil(Duration::from_millis(wait_ms)).start()
    }

    /// Ships the goods, unless the wait has ended.
    #[action]
    fn approve(&mut self, c: &Ctx<Self>) -> Result<()> {
        let approvals = c.queue("approval");
        if approvals.is_empty()? {
            approvals.push(&true)?;
        }
        Ok(())
    }

    /// The finished steps: `reserve`, `charge`, and then `ship`, or `refund` and `release`.
    #[action]
    fn steps(&self, c: &Ctx<Self>) -> Result<Vec<String>> {
        let run = c.workflow("fulfil")?;
        Ok(run
            .iter()
            .flat_map(|run| run.finished_steps())
            .map(str::to_owned)
            .collect())
    }

    #[workflow]
    async fn fulfil(w: Flow<Self>, wait: Duration) -> Result<()> {
        w.on_failure("release", |s| shop("release", s));
        w.step("reserve", |s| shop("reserve", s)).await?;
        w.on_failure("refund", |s| shop("refund", s));
        w.step("charge", |s| shop("charge", s)).attempts(4).await?;
        if w.receive::<bool>("approval").within(wait).await? != Some(true) {
            return Err(Error::user("not_approved", "nobody approved the purchase"));
        }
        w.step("ship", |s| shop("ship", s)).await?;
        w.update("shipped", |purchase, _| {
            purchase.is_shipped = true;
            Ok(())
        })
        .await
    }
}

/// The example has no shop to call. It logs the request, with the idempotency key that names its job.
async fn shop(request: &'static str, step: Step<Purchase>) -> Result<()> {
    let key = format!("{request}-{}", (*step).key().escaped());
    tracing::debug!(target: "clinch::cli::actors::purchase", actor = %step.id(), request, key, "a purchase asks its shop");
    Ok(())
}
