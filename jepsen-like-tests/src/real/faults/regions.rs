//! The operator's commands for a second region, which has one node. The first of them in a round adds that region.

use std::time::Duration;

use clinch::SystemClock;
use clinch::cli::actors::Counter;
use clinch_types::{Clock as _, NodeId};
use serde_json::Value;

use super::{Fault, Nemesis, members};
use crate::bed::keys;
use crate::checkers::{self, Violation, bounds, wgl};
use crate::doors::Door;
use crate::history::{Operation, Recorder};
use crate::real::clients::read;
use crate::real::finding::{self, FORWARD, RECOVERS};
use crate::real::site::{Start, items, until};
use crate::workload::{Calls, ClientPlan, Load};

/// Number of actors that move at a time.
const MOVED: usize = 4;
/// Number of counters in a namespace with a copy.
const COPIED: usize = 60;

/// The node of the second region.
async fn far_node(nemesis: &Nemesis<'_>) -> anyhow::Result<NodeId> {
    let site = nemesis.site;
    if let [node] = site.region(true)[..] {
        return Ok(node);
    }
    let node = site.add(true).await?;
    site.run(node, Start::Join)?;
    site.ready().await?;
    // A command that has failed may have added the region.
    until(FORWARD, async || {
        let status = site.status().await?;
        if items(&status["regions"])
            .iter()
            .any(|region| region["name"] == "us")
        {
            return Ok(());
        }
        site.attempt(node, "regions add us --first eu").await.map(drop)
    })
    .await?;
    members::settled(nemesis).await?;
    site.ready().await?;
    Ok(node)
}

pub(super) async fn move_actors(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let site = nemesis.site;
    let keys = &nemesis.shuffled(nemesis.clients.counters.to_vec())[..MOVED];
    let moves = async {
        for region in ["us", "eu", "us"] {
            for key in keys {
                let id = until(RECOVERS, async || {
                    let counter = nemesis.clients.client.cluster().get::<Counter>(key.as_str());
                    let read = counter.get_count().meta().await;
                    read.map(|(_, meta)| meta.actor)
                        .map_err(|error| error.to_string())
                });
                site.command(&format!("actors move {} --region {region}", id.await?))
                    .await?;
            }
        }
        Ok(())
    };
    let text = format!("actors {} move between the regions", keys.join(", "));
    let work = async {
        far_node(nemesis).await?;
        nemesis.disturbed(site.nodes(), 1500, moves).await
    };
    nemesis.during(Fault::Move, text, work).await
}

/// A namespace of the second region whose copy has everything. Its counters have a history of their own.
pub(super) struct Copied {
    name: String,
    keys: Vec<String>,
    door: Door,
    calls: Calls,
}

impl Copied {
    /// Reads all counters, and checks their history.
    async fn judge(&self, check: impl Fn(&[Operation]) -> Vec<Violation>) -> anyhow::Result<()> {
        until(RECOVERS, async || {
            read(&self.calls, &self.door, self.keys.iter()).await
        })
        .await?;
        let operations = self.calls.recorder.operations();
        let findings = finding::smallest(&operations, &check(&operations), check);
        let smallest = findings.into_iter().min_by_key(|finding| finding.history.len());
        smallest.map_or(Ok(()), |finding| Err(finding.into()))
    }
}

/// Makes a copy while the namespace is written and one of its shards is split.
pub(super) async fn copy(nemesis: &Nemesis<'_>) -> anyhow::Result<Copied> {
    let (site, clock) = (nemesis.site, nemesis.calls.recorder.clone());
    let name = format!("copied-{}", nemesis.spans.borrow().len());
    let copied = Copied {
        keys: keys(&name, COPIED),
        door: Door::Roaming(nemesis.clients.client.cluster().in_namespace(&name)),
        calls: Calls::on(
            nemesis.number(0..u64::MAX),
            Recorder::on_clock(move || clock.now_ns()),
        ),
        name: name.clone(),
    };
    let copies = async {
        let node = far_node(nemesis).await?;
        site.command(&format!("namespaces create {name} --region us"))
            .await?;
        until(RECOVERS, async || {
            read(&copied.calls, &copied.door, copied.keys.iter()).await
        })
        .await?;
        let plan = ClientPlan {
            timeout: Duration::from_secs(3),
            pause: Duration::from_millis(20),
            ..ClientPlan::new(copied.door.clone(), &copied.keys)
        };
        let load = Load::start(&copied.calls, vec![plan; 4]);
        site.command(&format!("namespaces set {name} --copy eu")).await?;
        members::split(nemesis, Some(node)).await?;
        load.stop().await;
        copied
            .judge(|history| checkers::check(history).violations)
            .await?;
        let written = SystemClock.wall().0;
        until(FORWARD, async || {
            let copy = site
                .attempt(site.region(false)[0], &format!("namespaces copy {name} --json"))
                .await?;
            let complete = serde_json::from_str::<Value>(&copy)
                .ok()
                .and_then(|copy| copy["complete"].as_u64());
            (complete > Some(written))
                .then_some(())
                .ok_or(format!("the copy does not catch up: {copy}"))
        })
        .await
    };
    nemesis
        .during(Fault::Copy, format!("namespace {name} gets a copy"), copies)
        .await?;
    Ok(copied)
}

/// The copy has everything, so nothing may be lost.
pub(super) async fn promote(nemesis: &Nemesis<'_>) -> anyhow::Result<()> {
    let (site, copied) = (nemesis.site, copy(nemesis).await?);
    nemesis.recover().await?;
    let (name, far) = (&copied.name, site.region(true));
    let promotes = async {
        site.kill(&far).await?;
        site.command(&format!(
            "regions promote --from us --to eu --namespace {name} --region-is-off"
        ))
        .await?;
        // Versions jump with a take-over, so only the values are checked.
        let by_values =
            |history: &[Operation]| [bounds::check(history), wgl::check(history).violations].concat();
        copied.judge(by_values).await?;
        site.run_all()?;
        site.ready().await?;
        site.command(&format!(
            "regions discard --from us --namespace {name} --data-is-not-needed"
        ))
        .await?;
        copied.judge(by_values).await
    };
    nemesis
        .during(
            Fault::Promote,
            format!("region us is lost, and the copy of {name} takes over"),
            promotes,
        )
        .await
}
