//! More awake actors than the memory budget of the nodes holds, with turns that are offloaded.

use std::cell::Cell;

use futures_util::future::try_join_all;
use serde_json::json;

use super::{Fault, Nemesis};
use crate::real::finding::{Finding, INTACT, RECOVERS, REPORTS};
use crate::real::site::{Site, until};

const BUDGET_MIB: u64 = 256;
const CALLERS: usize = 6;
/// The actors of each caller, for each node. Together they take more than the budgets.
const ACTORS: usize = 3;

/// Calls an actor until it answers, and checks its count against the last one. Returns whether it had slept since.
async fn work(site: &Site, key: &str, count: &Cell<u64>) -> anyhow::Result<bool> {
    let (nodes, attempts) = (site.region(false), Cell::new(0));
    let answer = until(RECOVERS, async || {
        let through = nodes[attempts.replace(attempts.get() + 1) % nodes.len()];
        site.call(through, ("heavy", key), "work", json!([]))
            .await
            .map_err(|error| error.to_string())
    });
    let (now, has_woken): (u64, bool) = serde_json::from_value(answer.await?)?;
    let (before, attempts) = (count.replace(now), attempts.get() as u64);
    // A failed attempt may take effect at any later time.
    if now <= before || attempts == 1 && before == 0 && now != 1 {
        return Err(Finding::new(
            INTACT,
            format!("{key} has gone from {before} to {now} in {attempts} calls"),
        )
        .into());
    }
    Ok(has_woken && before > 0)
}

pub(super) async fn low(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let (site, run) = (nemesis.site, nemesis.calls.number());
    let restart = async |mib| {
        *site.memory_mib.lock() = mib;
        site.kill(&site.nodes()).await?;
        site.run_all()?;
        site.ready().await
    };
    let each = ACTORS * site.region(false).len();
    let actors = Vec::from_iter((0..CALLERS * each).map(|number| (format!("{run}-{number}"), Cell::new(0))));
    let has_slept = Cell::new(false);
    let pass = || {
        try_join_all(actors.chunks(each).map(async |own| {
            for (key, count) in own {
                if work(site, key, count).await? {
                    has_slept.set(true);
                }
            }
            anyhow::Ok(())
        }))
    };
    let low = async {
        restart(BUDGET_MIB).await?;
        pass().await?;
        pass().await?;
        if !has_slept.get() {
            return Err(
                Finding::new(REPORTS, "no actor has slept to keep the memory budget".to_owned()).into(),
            );
        }
        nemesis.disturbed(site.nodes(), 500, pass()).await?;
        pass().await?;
        restart(0).await
    };
    nemesis
        .during(Fault::LowMemory, format!("each node has {BUDGET_MIB} MiB"), low)
        .await
}
