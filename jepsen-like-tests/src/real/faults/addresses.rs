//! New addresses, sick name servers, and a member that stays dead. The cluster has five nodes, and must heal without an operator.
//!
//! Each fault ends with a restart of all nodes at their usual addresses.

use std::net::{SocketAddr, UdpSocket};

use clinch_types::NodeId;

use super::{Fault, Nemesis, members, named};
use crate::real::finding::{RECOVERS, TRUTH};
use crate::real::net::second_address;
use crate::real::site::{Site, Start, items, until};

/// The C library waits five seconds for a silent name server on the switch, and then reads the node's own list of hosts.
const SLOW_LOOKUPS: [(&str, &str); 2] = [
    ("nsswitch.conf", "hosts: dns files\n"),
    ("resolv.conf", "nameserver 10.0.0.254\noptions attempts:1\n"),
];
const MOUNT: &str = r#"for file in hosts nsswitch.conf resolv.conf; do mount --bind "$0/$file" /etc/$file || exit; done; exec "$@""#;

pub(super) async fn strike(nemesis: &Nemesis<'_>, fault: Fault) -> anyhow::Result<()> {
    let site = nemesis.site;
    while site.region(false).len() < members::NODES_MAX {
        site.run(site.add(false).await?, Start::Join)?;
    }
    heals(site).await?;
    let usual = site.members.lock().clone();
    let nodes = nemesis.shuffled(site.region(false));
    let (one, some) = (nodes[0], &nodes[2..nemesis.number(3..6) as usize]);
    let text = match fault {
        Fault::NewAddresses => "is down",
        Fault::SickNames => "has stale name lookups, and all have slow ones",
        _ => "is dead, and its replicas are rebuilt",
    };
    let work = async {
        match fault {
            Fault::NewAddresses => move_together(site, one, some).await?,
            Fault::SickNames => move_with_sick_names(site, one, nodes[1], some).await?,
            _ => move_beside_dead(nemesis, one, some).await?,
        }
        site.kill(&site.nodes()).await?;
        *site.members.lock() = usual;
        site.run_all()?;
        heals(site).await
    };
    let text = format!("new addresses for {}, while node {one} {text}", named(some));
    nemesis.during(fault, text, work).await
}

/// Puts words before the command of a node, from its next start on.
fn prefix(site: &Site, node: NodeId, words: &[&str]) {
    if let Some(member) = site.members.lock().get_mut(&node) {
        member.place.enter.extend(words.iter().map(ToString::to_string));
    }
}

fn give_new_address(site: &Site, node: NodeId) {
    if let Some(member) = site.members.lock().get_mut(&node) {
        let address = SocketAddr::from((second_address(node), member.place.listen.port()));
        (member.place.listen, member.place.advertise) = (address, address);
    }
}

/// Waits until each node serves every shard, and allows the next stop.
async fn heals(site: &Site) -> anyhow::Result<()> {
    site.ready().await?;
    for node in site.region(false) {
        until(RECOVERS, async || site.get(node, "/ready?replicas=all").await).await?;
    }
    Ok(())
}

async fn move_together(site: &Site, down: NodeId, moved: &[NodeId]) -> anyhow::Result<()> {
    site.kill(&[moved, &[down]].concat()).await?;
    let seed = site.region(false).into_iter().find(|node| site.is_running(*node));
    for node in moved {
        give_new_address(site, *node);
        site.run(*node, seed.map_or(Start::Join, Start::JoinAt))?;
    }
    for node in site.region(false).into_iter().filter(|node| *node != down) {
        until(TRUTH, async || is_true(site, node).await).await?;
    }
    site.run_all()?;
    heals(site).await
}

/// Whether a node says which others run, and advises removing none of those.
async fn is_true(site: &Site, node: NodeId) -> Result<(), String> {
    let runs = |id: &serde_json::Value| id.as_u64().is_some_and(|id| site.is_running(NodeId(id)));
    let status = site.get(node, "/cluster").await?;
    let plan = site.get(node, "/cluster/recovery").await.unwrap_or_default();
    let serves = items(&status["shards"])
        .iter()
        .any(|shard| shard["available"] == true);
    if let Some(seen) = items(&status["nodes"])
        .iter()
        .find(|seen| (seen["state"] == "up") != runs(&seen["id"]))
    {
        Err(format!("the status of node {node} has {seen}"))
    } else if items(&plan["lost"]).iter().any(runs) {
        Err(format!("node {node} advises {plan}"))
    } else if !serves && site.get(node, "/ready").await.is_ok() {
        Err(format!("node {node} is ready without any shard"))
    } else {
        Ok(())
    }
}

/// Restarts these nodes in turn with new addresses. `announce` runs before each start.
async fn roll(
    site: &Site,
    moved: &[NodeId],
    announce: impl Fn() -> std::io::Result<()>,
) -> anyhow::Result<()> {
    for node in moved {
        heals(site).await?;
        site.cluster.stop(*node).await?;
        give_new_address(site, *node);
        announce()?;
        site.run(*node, Start::Join)?;
    }
    heals(site).await
}

/// Only the nodes can resolve the names. So `unnamed` keeps its address: the seeds of the clients may all have been removed.
async fn move_with_sick_names(
    site: &Site,
    stale: NodeId,
    unnamed: NodeId,
    moved: &[NodeId],
) -> anyhow::Result<()> {
    let _silent = UdpSocket::bind("10.0.0.254:53")?;
    let write_hosts = |of: NodeId| {
        let members = site.members.lock().clone().into_iter();
        let lines = Vec::from_iter(
            members.map(|(node, member)| format!("{} node-{node}.test\n", member.place.listen.ip())),
        );
        std::fs::write(site.folder(of).join("hosts"), lines.concat())
    };
    for node in site.nodes() {
        let folder = site.folder(node).canonicalize()?;
        write_hosts(node)?;
        SLOW_LOOKUPS
            .iter()
            .try_for_each(|(file, text)| std::fs::write(folder.join(file), text))?;
        prefix(
            site,
            node,
            &["unshare", "--mount", "sh", "-c", MOUNT, &folder.to_string_lossy()],
        );
        if node != unnamed {
            let advertise = format!("CLINCH_ADVERTISE=node-{node}.test:7420");
            prefix(site, node, &["env", &advertise]);
        }
    }
    site.kill(&site.nodes()).await?;
    site.run_all()?;
    roll(site, moved, || {
        site.nodes()
            .into_iter()
            .filter(|node| *node != stale)
            .try_for_each(write_hosts)
    })
    .await
}

async fn move_beside_dead(nemesis: &Nemesis<'_>, dead: NodeId, moved: &[NodeId]) -> anyhow::Result<()> {
    let site = nemesis.site;
    site.kill(&site.nodes()).await?;
    site.members.lock().remove(&dead);
    for node in site.nodes() {
        prefix(site, node, &["env", "CLINCH_CLUSTER_REPLACE_AFTER_S=15"]);
    }
    site.run_all()?;
    members::settled(nemesis).await?;
    roll(site, moved, || Ok(())).await
}
