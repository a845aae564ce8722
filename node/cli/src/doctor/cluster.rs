//! Findings about a running node, its cluster and its clock.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::json;

use super::Finding;
use crate::ask::{Answer, Reach, get};
use crate::commands::status_notes;
use crate::typed::read;
use clinch_server::internal::model::{ClusterStatus, NodeStatus, Probe, SeenState, ShardStatus};

/// Difference of two clocks above which `doctor` warns, in ms. Gateways report their time in whole seconds.
const CLOCKS_APART_MS: i64 = 2_000;

/// The findings about a node.
pub(super) struct Examined {
    pub(super) findings: Vec<Finding>,
    /// Whether the gateway answered.
    pub(super) answers: bool,
}

impl Examined {
    /// For a node whose gateway accepts only TLS, even from this machine. Its certificate has a name that is not known here.
    pub(super) fn unasked(gateway: SocketAddr) -> Self {
        let found = format!(
            "not examined: its gateway at {gateway} accepts only TLS. Give its name with --gateway https://HOST:PORT"
        );
        Self {
            findings: vec![Finding::ok("node", found)],
            answers: false,
        }
    }
}

/// Examines the node behind a gateway. A gateway that does not answer is bad only if the user gave its address.
pub(super) async fn examine(
    gateway: &str,
    token: Option<&str>,
    reach: &Reach,
    is_asked_for: bool,
) -> Examined {
    let health = match get(gateway, "/health", None, reach).await {
        Ok(answer) if answer.read::<Probe>().runtime == "clinch" => answer,
        other => {
            let reason = other
                .err()
                .unwrap_or_else(|| "the server at this address is not a Clinch gateway".into());
            let found = format!("no node answers at {gateway}: {reason}");
            let finding = if is_asked_for {
                Finding::bad(
                    "node",
                    found,
                    "start the node, or give the address of its gateway with --gateway",
                )
            } else {
                Finding::ok("node", found)
            };
            return Examined {
                findings: vec![finding],
                answers: false,
            };
        }
    };
    let mut findings = vec![version(gateway, &health), clock("clock", gateway, &health)];
    findings.push(match get(gateway, "/ready?shards=all", None, reach).await {
        Ok(answer) if answer.status == 200 => Finding::ok("ready", "the node serves every shard"),
        Ok(answer) => Finding::bad(
            "ready",
            format!(
                "the node is not ready: {}",
                answer.read::<Probe>().reason.unwrap_or_default()
            ),
            "if this lasts, check the other findings and the log of this node",
        ),
        Err(reason) => Finding::bad("ready", reason, "check the log of the node"),
    });
    match get(gateway, "/cluster", token, reach).await {
        Ok(answer) if answer.status == 200 => {
            match read(&answer.body) {
                Ok(cluster) => {
                    findings.extend(of_status(&cluster));
                    findings.extend(clocks(gateway, &cluster, reach).await);
                }
                Err(error) => findings.push(Finding::bad("cluster", "not examined", error.message)),
            }
            findings.extend(super::runners::examine(gateway, token, reach).await);
            findings.extend(super::types::examine(gateway, token, reach).await);
        }
        Ok(answer) if matches!(answer.status, 401 | 403) => findings.push(Finding::warn(
            "cluster",
            "not examined: the node requires an admin token",
            "give a token of kind admin with --token or CLINCH_TOKEN",
        )),
        Ok(answer) => findings.push(Finding::bad(
            "cluster",
            format!("the gateway answers {}", answer.status),
            "check the log of the node",
        )),
        Err(reason) => findings.push(Finding::bad("cluster", reason, "check the log of the node")),
    }
    findings.extend(super::examples::of_node(gateway, reach).await);
    Examined {
        findings,
        answers: true,
    }
}

/// The findings that follow from `GET /cluster` alone.
fn of_status(cluster: &ClusterStatus) -> Vec<Finding> {
    let warn = |about| move |note: status_notes::Note| Finding::warn(about, note.found, note.advice);
    let mut findings = Vec::from_iter(cluster.engine.as_ref().map(|engine| {
        let found = format!("the running node keeps its state in {engine}");
        Finding::ok("node", found).with(json!({ "engine": engine }))
    }));
    let majority = status_notes::no_majority(cluster);
    findings.extend(majority.map(|note| Finding::bad("majority", note.found, note.advice)));
    findings.extend(members(cluster));
    let problem = cluster.problem.as_ref();
    findings.extend(problem.map(|problem| Finding::warn("data", problem, "stop no other node meanwhile")));
    findings.extend(status_notes::of_layout(cluster).map(|note| {
        match cluster.layout < Some(clinch_types::LAYOUT_OLDEST) {
            true => Finding::bad("layout", note.found, note.advice),
            false => Finding::ok("layout", note.to_string()),
        }
    }));
    let is_restoring = cluster.restore.iter().any(|restore| restore.progress.is_some());
    findings.extend(status_notes::of_restore(cluster).map(|note| match is_restoring {
        true => Finding::bad("restore", note.found, note.advice),
        false => Finding::warn("restore", note.found, note.advice),
    }));
    findings.extend((!is_restoring).then(|| shards(cluster)));
    findings.extend(status_notes::of_regions(cluster).into_iter().map(warn("regions")));
    findings.extend(
        status_notes::of_certificates(cluster)
            .into_iter()
            .map(warn("certificates")),
    );
    findings.extend(status_notes::of_machines(cluster).map(warn("machines")));
    findings.extend(status_notes::cannot_wake(cluster).map(warn("actors")));
    findings.extend(status_notes::of_actors(cluster).into_iter().map(warn("actors")));
    findings
}

fn version(gateway: &str, health: &Answer) -> Finding {
    let (mine, theirs) = (env!("CARGO_PKG_VERSION"), health.read::<Probe>().version);
    let found = format!("answers at {gateway}, version {theirs}");
    let finding = if theirs == mine {
        Finding::ok("node", found)
    } else {
        Finding::warn(
            "node",
            format!("{found}; this program has version {mine}"),
            "run `doctor` with the program that the node runs",
        )
    };
    finding.with(json!({ "gateway": gateway, "version": theirs }))
}

fn clock(about: &'static str, whose: &str, answer: &Answer) -> Finding {
    let Some(ahead) = answer.ahead_ms else {
        return Finding::ok(about, format!("unknown: {whose} reports no time"));
    };
    let value = json!({ "gateway": whose, "ahead_ms": ahead });
    let finding = if ahead.abs() <= CLOCKS_APART_MS {
        Finding::ok(
            about,
            format!("the clocks of {whose} and this machine agree to within 2 s"),
        )
    } else {
        Finding::warn(
            about,
            format!(
                "the clock of {whose} is {} s {} this machine",
                ahead.abs() / 1000,
                side(ahead)
            ),
            "synchronise both clocks: schedules fire by the clock of the node that owns the actor",
        )
    };
    finding.with(value)
}

fn side(ahead: i64) -> &'static str {
    if ahead > 0 { "ahead of" } else { "behind" }
}

fn members(cluster: &ClusterStatus) -> Vec<Finding> {
    const ABOUT: &str = "nodes";
    let nodes = Vec::from_iter(cluster.nodes.iter().filter(|node| !node.is_removed()));
    let mut findings = Vec::new();
    let notes = status_notes::of_nodes(cluster);
    for node in &nodes {
        let found = format!(
            "node {} is {}: code version {}, start {}, owns {} of {} replicas",
            node.id, node.state, node.code_version, node.incarnation, node.owned, node.replicas
        );
        let finding = match (&node.state, notes.get(&node.id)) {
            (SeenState::Up, _) => Finding::ok(ABOUT, found),
            (_, Some(note)) => Finding::warn(ABOUT, found, note.to_string()),
            _ if node.is_there() => {
                Finding::warn(ABOUT, found, "this goes on when the cluster has a majority")
            }
            _ => Finding::warn(
                ABOUT,
                found,
                "start the node, or check its log: until it is up, the cluster tolerates one fault less",
            ),
        };
        findings.push(finding.with(json!(node)));
    }
    let versions: BTreeSet<u32> = nodes.iter().map(|node| node.code_version).collect();
    if versions.len() > 1 {
        let found = format!("the nodes run different code versions: {versions:?}");
        let advice = "finish the upgrade: until then the nodes with the newest version own most shards";
        findings.push(Finding::warn(ABOUT, found, advice));
    }
    findings
}

fn shards(cluster: &ClusterStatus) -> Finding {
    const ABOUT: &str = "shards";
    let shards = &cluster.shards;
    if !cluster.formed {
        let advice = "start as many nodes as cluster.expect-nodes requires";
        return Finding::bad(
            ABOUT,
            "the shards are not placed yet: the cluster waits for more nodes to join",
            advice,
        );
    }
    let ids = |wanted: &dyn Fn(&ShardStatus) -> bool| -> Vec<String> {
        let wanted = shards.iter().filter(|shard| wanted(shard));
        wanted.map(|shard| shard.id.to_string()).collect()
    };
    let orphans = ids(&ShardStatus::is_orphan);
    let elsewhere = ids(&|shard| shard.owner.is_some() && shard.owner != shard.preferred);
    let value = json!({ "count": shards.len(), "without_owner": orphans, "elsewhere": elsewhere });
    let finding = if !orphans.is_empty() {
        let found = format!(
            "{} shards, without an owner: {}",
            shards.len(),
            orphans.join(", ")
        );
        Finding::bad(
            ABOUT,
            found,
            "start the nodes that hold their replicas; `clinch shards` names them",
        )
    } else if !elsewhere.is_empty() {
        let found = format!(
            "{} of {} shards are not owned by their preferred node",
            elsewhere.len(),
            shards.len()
        );
        Finding::warn(
            ABOUT,
            found,
            "wait a moment for their owners to hand them over; if this lasts, a node lags behind: check the logs",
        )
    } else {
        let hint = fewer_shards(shards.len(), &cluster.nodes).unwrap_or_default();
        Finding::ok(
            ABOUT,
            format!("{} shards, each with an owner{hint}", shards.len()),
        )
    };
    finding.with(value)
}

/// How a cluster with many shards for each node can commit faster.
fn fewer_shards(shards: usize, nodes: &[NodeStatus]) -> Option<String> {
    let owners = nodes.iter().filter(|node| node.owned != 0).count();
    (shards > owners * 4).then(|| {
        format!(
            ". Short writes to many actors are faster with one or two shards for each node. Shards are not merged: grow to {} \
             nodes, or create a new cluster without the setting cluster.shards",
            shards.div_ceil(2)
        )
    })
}

/// Findings about the clocks of the other nodes whose gateways can be reached from this machine.
async fn clocks(asked: &str, cluster: &ClusterStatus, reach: &Reach) -> Vec<Finding> {
    let gateways = cluster.nodes.iter().filter_map(|node| {
        let up = node.state == SeenState::Up && node.id != cluster.node;
        node.gateway.as_deref().filter(|gateway| up && *gateway != asked)
    });
    let findings = gateways.map(|gateway| async move {
        match get(gateway, "/health", None, reach).await {
            Ok(answer) => clock("clock", gateway, &answer),
            // Not a warning: the gateway may listen on the loopback address of its machine only.
            Err(reason) => Finding::ok(
                "clock",
                format!("unknown: {gateway} cannot be reached from this machine: {reason}"),
            ),
        }
    });
    futures_util::future::join_all(findings).await
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::super::Level;
    use super::*;

    #[test]
    fn shards_without_an_owner_and_nodes_that_are_down_are_named() {
        let mut cluster = json!({
            "formed": true, "node": 1,
            "nodes": [
                {"id": 1, "state": "up", "codeVersion": 2, "incarnation": 1, "owned": 1, "replicas": 2},
                {"id": 2, "state": "down", "codeVersion": 1, "incarnation": 1, "owned": 0, "replicas": 2},
                {"id": 3, "state": "replaced", "codeVersion": 0, "incarnation": 1, "owned": 0, "replicas": 0},
            ],
            "shards": [{"id": 0, "owner": 1, "preferred": 1}, {"id": 1, "owner": null, "preferred": 2}],
        });
        let shards = |cluster: &Value| shards(&read(cluster).unwrap());
        let levels: Vec<Level> = members(&read(&cluster).unwrap())
            .iter()
            .map(|finding| finding.level)
            .collect();
        assert_eq!(
            levels,
            [Level::Ok, Level::Warn, Level::Warn],
            "the last finding is about two code versions"
        );
        let found = shards(&cluster);
        assert_eq!(
            (found.level, &found.value["without_owner"]),
            (Level::Bad, &json!(["1"]))
        );
        cluster["shards"][1]["owner"] = 1.into();
        assert_eq!(shards(&cluster).level, Level::Warn);
        cluster["shards"][1]["owner"] = 2.into();
        assert_eq!(shards(&cluster).level, Level::Ok);
        assert_eq!(shards(&cluster).found, "2 shards, each with an owner");
        cluster["shards"] = vec![cluster["shards"][0].clone(); 16].into();
        let found = shards(&cluster);
        assert!(found.level == Level::Ok && found.found.contains("grow to 8 nodes"));
        cluster["formed"] = false.into();
        assert_eq!(shards(&cluster).level, Level::Bad);
    }

    #[test]
    fn clock_offset_is_reported_with_its_direction() {
        let answer = |ahead_ms| Answer {
            status: 200,
            body: Value::Null,
            ahead_ms,
        };
        let found = clock("clock", "a", &answer(Some(-7_400)));
        assert!(
            found.level == Level::Warn && found.found.contains("7 s behind"),
            "{found:?}"
        );
        assert_eq!(clock("clock", "a", &answer(Some(900))).level, Level::Ok);
        assert_eq!(clock("clock", "a", &answer(None)).level, Level::Ok);
    }
}
