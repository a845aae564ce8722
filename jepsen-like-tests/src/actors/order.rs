//! An actor with workflows, and the shop that their steps call. It tests automatic keys, and no restore sets it back.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use clinch::Step;
use clinch::prelude::*;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Rounds of packing in each order.
const PARCELS: u32 = 2;

/// The name of a request, and its idempotency key.
type Request = (&'static str, String);

/// A service outside the cluster. It keeps the requests of each order, once for each key.
#[derive(Default, Clone)]
pub struct Shop(pub Arc<Mutex<BTreeMap<u64, Vec<Request>>>>);

/// Calls the shop. Some first attempts fail after their effect.
async fn shop(name: &'static str, step: Step<Order>) -> Result<()> {
    let (number, request) = (step.key_as::<u64>()?, (name, step.key()));
    {
        let shop = step.data::<Shop>()?;
        let mut orders = shop.0.lock();
        let requests = orders.entry(number).or_default();
        if !requests.contains(&request) {
            requests.push(request);
        }
    }
    tokio::time::sleep(Duration::from_millis(step.random_below(40))).await;
    if step.attempt() == 1 && step.random_below(5) == 0 {
        return Err(Error::new("shop", "no_answer", "the answer of the shop was lost"));
    }
    Ok(())
}

/// One order. Its key is its number.
#[derive(Default, Serialize, Deserialize)]
pub struct Order {
    shipments: u32,
}

#[clinch::actor(name = "shopOrder", sleep_after = "1s")]
impl Order {
    /// Begins the order. It waits this long for its approval.
    #[action]
    fn place(&mut self, c: &Ctx<Self>, wait: Duration) -> Result<()> {
        c.me().fulfil(wait).start()
    }

    /// Returns the number of shipments, and that of the run's records.
    #[action]
    fn look(&self, c: &Ctx<Self>) -> Result<(u32, usize)> {
        Ok((
            self.shipments,
            c.workflow("fulfil")?.map_or(0, |run| run.entries.len()),
        ))
    }

    #[workflow]
    async fn fulfil(w: Flow<Self>, wait: Duration) -> Result<()> {
        w.on_failure("release", |s| shop("release", s));
        w.step("reserve", |s| shop("reserve", s)).await?;
        w.on_failure("refund", |s| shop("refund", s));
        w.step("charge", |s| shop("charge", s)).await?;
        if w.receive::<bool>("approval").within(wait).await? != Some(true) {
            return Err(Error::user("not_approved", "nobody approved the order"));
        }
        w.repeat("parcels", 1, |w, parcel| async move {
            w.step("pack", |s| shop("pack", s)).await?;
            Ok(if parcel < PARCELS {
                ControlFlow::Continue(parcel + 1)
            } else {
                ControlFlow::Break(())
            })
        })
        .await?;
        let count = w.update("shipped", |order, _| {
            order.shipments += 1;
            Ok(())
        });
        count.await?;
        w.step("ship", |s| shop("ship", s)).await
    }

    /// Has no compensation, and each failure of a step ends the run. One payment always fails at first, after its effect.
    #[workflow]
    async fn pay_out(w: Flow<Self>) -> Result<()> {
        let count = w.update("count", |order, _| {
            order.shipments += 1;
            Ok(())
        });
        count.await?;
        w.step("first", |s| shop("first", s)).attempts(1).await?;
        w.repeat("rounds", false, |w, is_last| async move {
            let right = w.step("right", move |s| async move {
                let fails = is_last && s.attempt() == 1;
                shop("right", s).await?;
                match fails {
                    true => Err(Error::new("shop", "down", "the shop is down")),
                    false => Ok(()),
                }
            });
            w.join(w.step("left", |s| shop("left", s)).attempts(1), right.attempts(1))
                .await?;
            Ok(match is_last {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(true),
            })
        })
        .await?;
        w.step("last", |s| shop("last", s)).attempts(1).await
    }
}
