//! What must hold after a fault, and while one lasts.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::site::{Site, View};

pub(crate) const READY: &str = "/ready";
const ALL_SHARDS: &str = "/ready?shards=all";
pub(crate) const MAY_STOP: &str = "/ready?replicas=all";
pub(crate) const STATUS: &str = "/cluster";
pub(crate) const RECOVERY: &str = "/cluster/recovery";

pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Once all members run and reach each other, each serves every shard, and one may be stopped.
pub(crate) fn heals(site: &mut Site) -> anyhow::Result<()> {
    let members = site.members.clone();
    site.until("the cluster heals", |site| {
        look(
            site,
            &[&members],
            &[READY, ALL_SHARDS, MAY_STOP, STATUS],
            |view| {
                view.get(MAY_STOP).and(view.get(READY))?;
                let problem = &view.get(STATUS)?["problem"];
                ensure!(problem.is_null(), "{problem}");
                Ok(())
            },
        )
    })
}

/// While a fault lasts, each node says what it can do. The machines of one side reach each other, and no other machine.
pub(crate) fn tells_the_truth(site: &mut Site, sides: &[&[usize]]) -> anyhow::Result<()> {
    site.sim.advance(Duration::from_secs(7));
    site.until("probes and status are true", |site| {
        look(
            site,
            sides,
            &[READY, ALL_SHARDS, MAY_STOP, STATUS, RECOVERY],
            |_| Ok(()),
        )
    })
}

fn look(
    site: &mut Site,
    sides: &[&[usize]],
    paths: &[&'static str],
    also: impl Fn(&View) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let views = site.views(&sides.concat(), paths);
    for side in sides {
        let reached = Vec::from_iter(side.iter().map(|machine| Value::from(site.id(*machine))));
        for (machine, id) in side.iter().zip(&reached) {
            let view = views.iter().find(|view| view.machine == *machine);
            let view =
                view.with_context(|| format!("node {id} does not run: {:?}", site.sim.failure(*machine)))?;
            let checked = also(view).and_then(|()| is_true(view, &reached));
            checked.with_context(|| format!("node {id} serves the shards {:?}", view.served))?;
        }
    }
    Ok(())
}

fn is_true(view: &View, reached: &[Value]) -> anyhow::Result<()> {
    ensure!(
        view.get(READY).is_err() || !view.served.is_empty(),
        "{READY} says yes"
    );
    for path in [ALL_SHARDS, MAY_STOP] {
        ensure!(view.get(path).is_err() || view.serves_all(), "{path} says yes");
    }
    let status = view.get(STATUS)?;
    for node in items(&status["nodes"]) {
        ensure!(
            (node["state"] == "up") == reached.contains(&node["id"]),
            "its status has {node}"
        );
    }
    for shard in items(&status["shards"]) {
        let is_served = view.served.iter().any(|served| shard["id"] == *served);
        ensure!(shard["available"] == is_served, "its status has {shard}");
    }
    if let Some(Ok(plan)) = view.answers.get(RECOVERY) {
        let removes = items(&plan["lost"]).iter().find(|node| reached.contains(node));
        ensure!(removes.is_none(), "it advises removing a node that runs: {plan}");
    }
    Ok(())
}
