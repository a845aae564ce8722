//! What an operator should know about a cluster, as sentences: what is under way, what is missing, and the remedy.
//!
//! The input is the response of `GET /cluster`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use clinch_actor::trouble::{Kind, Who};
use clinch_shard::overview::CannotWake;
use clinch_types::text::visible;
use clinch_types::{NodeId, ShardId};
use serde_json::Value;

pub use super::actor_notes::of_actors;
pub use super::layout::of_layout;
pub use super::views::sum_of_views;
use crate::api::access::certificates::WARNING_DAYS;
use crate::api::model::{ClusterStatus, NodeStatus, RegionStatus, SeenStage, SeenState, ShardStatus};
use crate::control::{REACH_ADVICE, majority_advice, nodes_that};

/// Number of replicas from which a shard survives the loss of one.
const REPLICAS_SAFE: usize = 3;
/// Actors that a note about several names.
const NAMED_MAX: usize = 3;

/// How soon an operator must act on a note.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Level {
    /// Calls fail.
    Critical,
    Warning,
    /// Something is under way, or is so by choice.
    Notice,
}

/// A fact about the cluster, and what it means for the operator.
pub struct Note {
    pub found: String,
    pub advice: String,
    pub(crate) level: Level,
    /// Those that it names.
    pub(crate) actors: Vec<Subject>,
}

/// An actor that a note names.
#[derive(serde::Serialize)]
pub(crate) struct Subject {
    #[serde(flatten)]
    actor: Who,
    /// The kind of its failure. Empty if it has not failed.
    kind: String,
    /// What has failed. Empty if that is not known.
    action: String,
}

impl Note {
    pub(crate) fn new(found: String, advice: impl Into<String>) -> Self {
        let advice = advice.into();
        Self {
            found,
            advice,
            level: Level::Warning,
            actors: Vec::new(),
        }
    }

    /// Names an actor. `kind` and `action` are as in [`Subject`].
    pub(super) fn about(mut self, actor: Who, kind: &str, action: &str) -> Self {
        let (kind, action) = (kind.to_owned(), action.to_owned());
        self.actors.push(Subject { actor, kind, action });
        self
    }

    fn about_first(self, all: &CannotWake, kind: &str) -> Self {
        all.actors.iter().take(NAMED_MAX).fold(self, |note, named| {
            let actor = Who {
                id: named.id,
                namespace: named.namespace.clone(),
                name: named.name.clone(),
                key: named.key.clone(),
            };
            note.about(actor, kind, "")
        })
    }

    pub(crate) fn notice(self) -> Self {
        Self {
            level: Level::Notice,
            ..self
        }
    }

    pub(super) fn critical(self) -> Self {
        Self {
            level: Level::Critical,
            ..self
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.advice.as_str() {
            "" => f.write_str(&self.found),
            advice => write!(f, "{}: {advice}", self.found),
        }
    }
}

/// All notes, one for each line.
pub fn all(cluster: &ClusterStatus) -> Vec<String> {
    listed(cluster).iter().map(ToString::to_string).collect()
}

/// All notes.
pub(crate) fn listed(cluster: &ClusterStatus) -> Vec<Note> {
    let mut notes = Vec::from_iter(no_majority(cluster));
    notes.extend(of_layout(cluster));
    notes.extend(of_restore(cluster));
    notes.extend(of_regions(cluster));
    if cluster.regions.len() < 2 {
        notes.extend(no_loss(cluster, "the cluster", |_| true));
    }
    notes.extend(of_nodes(cluster).into_values());
    notes.extend(of_machines(cluster));
    notes.extend(lacking(cluster));
    notes.extend(split(cluster));
    notes.extend(super::switches::of_switches(cluster));
    notes.extend(of_certificates(cluster));
    notes.extend(cannot_wake(cluster));
    notes.extend(unserved(cluster));
    notes.extend(of_actors(cluster));
    notes.extend(super::views::of_views(cluster));
    notes.extend(paused(cluster));
    notes.extend(
        cluster
            .automatic_backup
            .iter()
            .flat_map(|backup| &backup.failure)
            .map(|failure| {
                Note::new(
                    format!("the backup fails on {}", cell(failure)),
                    "repair the target, or give another one with `clinch set backup`",
                )
            }),
    );
    notes.extend(cluster.importing.iter().map(|name| {
        Note::new(
            format!("namespace {} is closed for its import", cell(name)),
            "if `clinch namespaces import` was interrupted, run it again",
        )
        .notice()
    }));
    notes.extend(cluster.removing.iter().map(|name| {
        Note::new(
            format!("namespace {} is being removed", cell(name)),
            "that ends when every shard has an owner and has deleted its part",
        )
        .notice()
    }));
    notes.extend(copies(cluster).map(|found| Note::new(found, "").notice()));
    notes.extend(cluster.problem.clone().map(|found| Note::new(found, "")));
    notes
}

/// The notes about disks, clocks and links.
pub fn of_machines(cluster: &ClusterStatus) -> impl Iterator<Item = Note> {
    let problems = cluster.nodes.iter().flat_map(|node| &node.problems);
    problems.map(|problem| Note::new(cell(&problem.found), cell(&problem.advice)))
}

/// The note about work that finds no runner. It names the first three types.
fn unserved(cluster: &ClusterStatus) -> Option<Note> {
    let count = Some(cluster.unserved.len()).filter(|count| *count > 0)?;
    let mut named = Vec::from_iter(cluster.unserved.iter().take(NAMED_MAX).map(|work| {
        let [name, pool, namespace] = [&work.name, &work.pool, &work.namespace].map(cell);
        format!("{name} in pool {pool} of namespace {namespace}")
    }));
    named.extend((count > named.len()).then(|| format!("{} more", count - named.len())));
    Some(Note::new(
        format!("TypeScript actors have work and no runner ({})", named.join("; ")),
        "start one that has their type with `clinch runner`. `clinch runners ls` lists those that are connected",
    ))
}

/// The note about paused actors. It names the first three.
fn paused(cluster: &ClusterStatus) -> Option<Note> {
    let count = Some(cluster.paused.count).filter(|count| *count > 0)? as usize;
    let mut named = Vec::from_iter(cluster.paused.actors.iter().take(NAMED_MAX).map(|actor| {
        let [name, key, namespace] = [&actor.name, &actor.key, &actor.namespace].map(cell);
        format!("{name} {key} in namespace {namespace}, id {}", actor.id)
    }));
    named.extend((count > named.len()).then(|| format!("{} more", count - named.len())));
    Some(
        Note::new(
            format!("{} paused ({})", counted(count, "actor"), named.join("; ")),
            "`clinch actors resume ID` or `clinch namespaces resume NAME` ends a pause",
        )
        .about_first(&cluster.paused, ""),
    )
}

/// The note about actors that cannot wake. It names the first three.
pub fn cannot_wake(cluster: &ClusterStatus) -> Option<Note> {
    let count = Some(cluster.cannot_wake.count).filter(|count| *count > 0)? as usize;
    let named = cluster.cannot_wake.actors.iter().take(NAMED_MAX).map(|actor| {
        let [name, key, namespace, error] =
            [&actor.name, &actor.key, &actor.namespace, &actor.error].map(cell);
        format!("{name} {key} in namespace {namespace} with {error}")
    });
    let mut named: Vec<String> = named.collect();
    if count > named.len() {
        named.push(format!("{} more", count - named.len()));
    }
    Some(Note::new(
        format!("{} cannot wake ({})", counted(count, "actor"), named.join("; ")),
        "a call of the actor or the log shows the cause. `actors check` of your Rust program finds all whose data do not fit its code",
    ).about_first(&cluster.cannot_wake, Kind::Start.name()))
}

/// The notes about certificates that expire soon.
pub fn of_certificates(cluster: &ClusterStatus) -> Vec<Note> {
    let notes = cluster.certificates.iter().filter_map(|one| {
        let when = match Some(one.days_left).filter(|days| *days < WARNING_DAYS)? {
            ..0 => "has expired".to_owned(),
            0 => "expires within a day".to_owned(),
            days => format!("expires in {}", counted(days as usize, "day")),
        };
        let node = one.node;
        Some(match one.certificate == "node" {
            true => Note::new(
                format!("the certificate of node {node} {when}"),
                format!(
                    "run `clinch init DIR --renew`, and `clinch setup` with the new bundle. Without a folder of `init`, install one from \
                     `clinch cert issue --node {node} --dir DIR --host HOST`, and run `clinch reload` there"
                ),
            ),
            false => Note::new(
                format!("the certificate of the gateway of node {node} {when}"),
                "replace the files of `http.cert` and `http.key`, and run `clinch reload` there",
            ),
        })
    });
    notes.collect()
}

/// The note about a cluster that waits for a restore, is being filled, or is quiet.
pub fn of_restore(cluster: &ClusterStatus) -> Option<Note> {
    let restore = cluster.restore.as_ref()?;
    if let Some(progress) = &restore.progress {
        let (found, advice) = progress.split_once(": ").unwrap_or((progress, ""));
        return Some(Note::new(found.to_owned(), advice).critical());
    }
    (restore.stage == SeenStage::Quiet).then(|| {
        Note::new(
            "the cluster is restored from a backup, and quiet".to_owned(),
            "schedules, one-way sends, `run` hooks and workflows wait until `clinch resume`",
        )
    })
}

/// The notes about the regions of a cluster that has several.
pub fn of_regions(cluster: &ClusterStatus) -> Vec<Note> {
    let regions = &cluster.regions;
    if regions.len() < 2 {
        return Vec::new();
    }
    let name = |region: &RegionStatus| format!("region {}", cell(&region.name));
    let silent = cluster.silent_regions().map(|region| {
        if cluster.control.cannot_lose.contains(&region.name) {
            return Note::new(
                format!("{} does not answer", name(region)),
                "it is cut off and serves its own actors, or it is lost. It has most votes, so no copy can take over while the cluster \
                 runs. If it is lost for good, switch its machines off, and run `clinch shards recover-quorum` with `--lose-region`",
            );
        }
        Note::new(
            format!("{} does not answer", name(region)),
            "it is cut off and serves its own actors, or it is lost. If it is lost for good, `clinch regions promote` lets the copies \
             of its namespaces take over, if there are any, and `clinch regions remove` gives it up",
        )
    });
    let small = regions
        .iter()
        .filter_map(|region| no_loss(cluster, &name(region), |id| region.shards.contains(id)));
    silent
        .map(Note::critical)
        .chain(small)
        .chain(votes(cluster))
        .collect()
}

/// Says that the loss of one node stops some of the shards for whose id `has` is true.
fn no_loss(cluster: &ClusterStatus, name: &str, has: impl Fn(&ShardId) -> bool) -> Option<Note> {
    let shards = cluster.shards.iter().filter(|shard| has(&shard.id));
    let fewest = shards.map(|shard| shard.replicas.len()).min()?;
    // The setting of a cluster with one node is raised when a second one joins.
    let is_set = cluster.replicas? < REPLICAS_SAFE && cluster.nodes.len() > 1;
    let remedy = match is_set {
        true => "With three nodes, `clinch set replicas 3` gives them three",
        false => "They get three when it has three nodes",
    };
    (fewest < REPLICAS_SAFE).then(|| {
        Note::new(
            format!("{name} tolerates no loss of a node"),
            format!("its shards have {}. {remedy}", counted(fewest, "replica")),
        )
        .notice()
    })
}

/// The voters that do not answer, if the others are no majority.
fn missing_of(cluster: &ClusterStatus, voters: &[NodeId]) -> BTreeSet<NodeId> {
    let missing = cluster
        .nodes
        .iter()
        .filter(|node| voters.contains(&node.id) && !node.is_there());
    let missing: BTreeSet<NodeId> = missing.map(|node| node.id).collect();
    if missing.len() * 2 >= voters.len() {
        missing
    } else {
        BTreeSet::new()
    }
}

/// The shards without a majority, each with its missing voters. Those of regions that do not answer are not known here.
fn stuck_shards(cluster: &ClusterStatus) -> Vec<(String, BTreeSet<NodeId>)> {
    let shards = cluster
        .known_shards()
        .map(|shard| (cell(&shard.id), missing_of(cluster, &shard.voters)));
    shards.filter(|(_, missing)| !missing.is_empty()).collect()
}

/// Says that the control group or some shards have no majority.
pub fn no_majority(cluster: &ClusterStatus) -> Option<Note> {
    let control = missing_of(cluster, &cluster.control.voters);
    let (shards, nodes): (Vec<String>, Vec<BTreeSet<NodeId>>) = stuck_shards(cluster).into_iter().unzip();
    let what = match (control.is_empty(), &shards[..]) {
        (false, _) => "the cluster has no majority and cannot be changed".to_owned(),
        (true, []) => return None,
        (true, [shard]) => format!("shard {shard} has no majority of its replicas"),
        (true, _) => format!("shards {} have no majority of their replicas", shards.join(", ")),
    };
    let missing: BTreeSet<NodeId> = nodes.into_iter().flatten().chain(control).collect();
    let mut advice = majority_advice(cluster.node, cluster.regions.len() > 1);
    advice[..1].make_ascii_lowercase();
    if let Some(node) = cluster
        .nodes
        .iter()
        .find(|node| node.runs && missing.contains(&node.id))
    {
        advice = not_reached(node).to_string();
    }
    let cause = nodes_that(missing, "does not answer", "do not answer");
    Some(Note::new(format!("{what}, because {cause}"), advice).critical())
}

fn not_reached(node: &NodeStatus) -> Note {
    Note::new(
        format!(
            "node {} runs, but is not reached at {}",
            node.id,
            cell(&node.address)
        ),
        REACH_ADVICE,
    )
}

/// Whether too few nodes are up to take the replicas of this one.
pub fn lacks_room(cluster: &ClusterStatus, node: &NodeStatus) -> bool {
    let can_hold = |other: &&NodeStatus| {
        other.state == SeenState::Up && other.has_capacity() && other.region == node.region
    };
    let room = cluster.nodes.iter().filter(can_hold).count();
    cluster.shards.iter().any(|shard| shard.voters.contains(&node.id))
        && cluster.replicas.is_some_and(|replicas| replicas > room)
}

/// The nodes that join, are being drained, or are down with replicas.
pub fn of_nodes(cluster: &ClusterStatus) -> BTreeMap<NodeId, Note> {
    // No command helps then, and another note says what does.
    if !missing_of(cluster, &cluster.control.voters).is_empty() {
        return BTreeMap::new();
    }
    let needed: BTreeSet<NodeId> = stuck_shards(cluster)
        .into_iter()
        .flat_map(|(_, nodes)| nodes)
        .collect();
    let is_cut_off = |id| cluster.silent_regions().any(|region| region.nodes.contains(&id));
    let note = |node: &NodeStatus| {
        let (id, count) = (node.id, node.replicas);
        let replicas = counted(count, "replica");
        if needed.contains(&id) {
            return None;
        }
        Some(match (&node.state, count) {
            (SeenState::Draining, 0) => Note::new(
                format!("node {id} is drained"),
                format!("`clinch nodes remove {id}` takes it out of the cluster"),
            ),
            _ if node.runs => not_reached(node),
            (SeenState::Draining, _) if !node.is_there() => Note::new(
                format!("node {id} is being drained and does not answer"),
                format!(
                    "{replicas} left. Start it, or run `clinch nodes remove {id} --dead` if it will never return"
                ),
            ),
            (SeenState::Draining, _) if lacks_room(cluster, node) => Note::new(
                format!("node {id} is being drained, but too few other nodes are up"),
                format!("{replicas} left. Start another node, or run `clinch nodes drain {id} --undo`"),
            ),
            (SeenState::Down, _) if node.disk_given_up => Note::new(
                format!("node {id} is down, and its disk is given up"),
                format!(
                    "start it with an empty data directory, or run `clinch nodes remove {id} --dead` if it will never return"
                ),
            ),
            (SeenState::Joining, _) if node.is_there() => Note::new(
                format!("node {id} is getting its data"),
                "stop no other node until it is up",
            ),
            (SeenState::Down, 0) if !is_cut_off(id) => Note::new(
                format!("node {id} is down without replicas"),
                format!("start it, or run `clinch nodes remove {id} --dead` if it will never return"),
            ),
            (SeenState::Draining, _) => {
                Note::new(format!("node {id} is being drained"), format!("{replicas} left"))
            }
            (SeenState::Down, 1..) if !is_cut_off(id) => Note::new(
                format!("node {id} is down with {replicas}"),
                format!(
                    "start it. If it stays down, its replicas move to a spare node after `cluster.replace-after-s`, or after `clinch nodes remove {id} --dead`"
                ),
            ),
            _ => return None,
        })
    };
    cluster
        .nodes
        .iter()
        .filter_map(|node| Some((node.id, note(node)?)))
        .collect()
}

/// How many shards lack replicas because nodes were removed.
fn lacking(cluster: &ClusterStatus) -> Option<Note> {
    let lacks = |shard: &&ShardStatus| shard.voters.iter().any(|voter| cluster.is_removed(*voter));
    let lacking = cluster.shards.iter().filter(lacks).count();
    (lacking > 0).then(|| {
        Note::new(
            match lacking {
                1 => "1 shard has a replica on a node that was removed".to_owned(),
                _ => format!("{lacking} shards have a replica on a node that was removed"),
            },
            "another node gets it. Start one if all nodes have a replica already",
        )
    })
}

fn split(cluster: &ClusterStatus) -> Option<Note> {
    cluster.split.map(|split| {
        Note::new(
            format!("shard {} is being split", split.from),
            format!("half of its slots go to shard {}", split.to),
        )
        .notice()
    })
}

/// The regions without which the cluster cannot change.
fn votes(cluster: &ClusterStatus) -> Option<Note> {
    let needed = &cluster.control.cannot_lose;
    (!needed.is_empty()).then(|| {
        Note::new(
            format!(
                "without region {}, calls go on, but no node, namespace or region can be added or replaced",
                cell(needed)
            ),
            "start a node in a third region, `capacity = 0` is enough",
        )
        .notice()
    })
}

/// Which replicas are being made.
fn copies(cluster: &ClusterStatus) -> Option<String> {
    let receivers = |shard: &ShardStatus| {
        // A removed node stays among the wanted replicas until another one can take its place.
        let receives = |node: &NodeId| !shard.voters.contains(node) && !cluster.is_removed(*node);
        shard.replicas.iter().copied().filter(receives).collect()
    };
    // Before the group of a shard has formed, nothing is copied.
    let formed = cluster.shards.iter().filter(|shard| !shard.voters.is_empty());
    let new: Vec<BTreeSet<NodeId>> = formed.map(receivers).collect();
    let count = new.iter().filter(|nodes| !nodes.is_empty()).count();
    let nodes: BTreeSet<NodeId> = new.into_iter().flatten().collect();
    let names: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let (shards, nodes) = (
        counted(count, "shard"),
        if names.len() == 1 { "node" } else { "nodes" },
    );
    (count > 0).then(|| format!("{shards} being copied to {nodes} {}", names.join(", ")))
}

/// A value for a table: strings without quotes, lists separated by commas, a dash for a missing value.
pub fn cell(value: &impl serde::Serialize) -> String {
    match &serde_json::json!(value) {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => visible(text).into_owned(),
        Value::Array(items) if items.is_empty() => "-".into(),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}

/// A number with its noun: `1 shard`, `2 shards`.
pub fn counted(count: usize, noun: &str) -> String {
    match count {
        1 => format!("1 {noun}"),
        _ => format!("{count} {noun}s"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn all(cluster: &Value) -> Vec<String> {
        super::all(&serde_json::from_value(cluster.clone()).unwrap())
    }

    fn copies(shards: &[Value]) -> Option<String> {
        all(&json!({ "shards": shards })).pop()
    }

    #[test]
    fn a_drain_to_a_removed_node_says_that_it_has_nowhere_to_go() {
        let notes = all(&json!({
                    "replicas": 3, "shards": [{"id": 0, "replicas": [1, 2, 4], "voters": [1, 2, 3]}],
                    "nodes": [node(1, "up", 1), node(2, "up", 1), node(3, "draining", 1), node(4, "replaced", 1)],
        }));
        assert!(
            matches!(&notes[..], [note] if note.ends_with("Start another node, or run `clinch nodes drain 3 --undo`")),
            "{notes:?}"
        );
    }

    #[test]
    fn pools_with_work_and_no_runner_are_named() {
        let work =
            ["a", "b", "c", "d"].map(|pool| json!({"namespace": "shop", "pool": pool, "name": "cart"}));
        let notes = all(&json!({ "unserved": work }));
        assert!(
            matches!(&notes[..], [note] if note.contains("cart in pool c of namespace shop; 1 more): start one")),
            "{notes:?}"
        );
    }

    #[test]
    fn shards_that_get_further_replicas_are_counted() {
        let shard =
            |replicas: &[u64], voters: &[u64]| json!({"id": 0, "replicas": replicas, "voters": voters});
        assert_eq!(
            copies(&[shard(&[1, 2], &[]), shard(&[1, 2, 3], &[1, 2, 3])]),
            None
        );
        assert_eq!(
            copies(&[shard(&[1, 2, 3], &[1]), shard(&[1, 2, 3], &[1, 2, 3])]).as_deref(),
            Some("1 shard being copied to nodes 2, 3")
        );
        assert_eq!(
            copies(&[shard(&[1, 3, 4], &[1, 2, 3]), shard(&[1, 3, 4], &[1, 2, 3])]).as_deref(),
            Some("2 shards being copied to node 4")
        );
    }

    fn node(id: u64, state: &str, replicas: u64) -> Value {
        json!({ "id": id, "state": state, "replicas": replicas })
    }

    #[test]
    fn a_cluster_or_a_region_with_one_replica_says_that_it_tolerates_no_loss() {
        let mut cluster = json!({
            "replicas": 1, "nodes": [node(1, "up", 1)], "shards": [{"id": 0, "replicas": [1]}],
        });
        let alone = "the cluster tolerates no loss of a node: its shards have 1 replica. They get three when it has three nodes";
        assert_eq!(all(&cluster), [alone]);
        cluster["nodes"] = (1..=4).map(|id| node(id, "up", 1)).collect();
        assert!(all(&cluster)[0].contains("`clinch set replicas 3`"));
        cluster["replicas"] = json!(3);
        cluster["shards"] = json!([{"id": 0, "replicas": [1, 2, 3]}, {"id": 7, "replicas": [4]}]);
        cluster["regions"] = json!([{"name": "eu", "nodes": [1, 2, 3], "shards": [0]},
                                    {"name": "ap", "nodes": [4], "shards": [7]}]);
        assert_eq!(all(&cluster), [alone.replace("the cluster", "region ap")]);
    }

    #[test]
    fn nodes_that_are_drained_or_down_are_named_with_the_next_step() {
        let nodes = [
            (1, "draining", 2),
            (2, "draining", 0),
            (3, "down", 1),
            (4, "down", 0),
        ];
        let nodes = nodes.map(|(id, state, replicas)| node(id, state, replicas));
        let notes = all(&json!({ "nodes": nodes }));
        assert_eq!(notes.len(), 4, "{notes:?}");
        assert_eq!(notes[0], "node 1 is being drained: 2 replicas left");
        assert!(notes[1].contains("`clinch nodes remove 2`"), "{notes:?}");
        assert!(notes[2].contains("`clinch nodes remove 3 --dead`"), "{notes:?}");
    }

    #[test]
    fn no_removal_is_advised_for_a_node_that_runs() {
        for voters in [&[1][..], &[1, 2]] {
            let running = json!({ "id": 2, "state": "down", "runs": true, "address": "b:1" });
            let notes =
                all(&json!({ "control": { "voters": voters }, "nodes": [node(1, "up", 1), running] }))
                    .concat();
            assert!(
                notes.contains("node 2 runs, but is not reached at b:1") && !notes.contains("`clinch"),
                "{notes}"
            );
        }
    }

    #[test]
    fn no_command_is_advised_that_needs_a_missing_majority() {
        let mut cluster = json!({
            "node": 1, "control": {"voters": [1, 2, 3, 4, 5]},
            "nodes": [node(1, "up", 1), node(2, "up", 0), node(3, "up", 0), node(4, "down", 1), node(5, "draining", 1)],
            "shards": [{"id": 7, "replicas": [1, 4, 5], "voters": [1, 4, 5]}],
        });
        assert!(all(&cluster)[0].contains("`clinch nodes remove 4 --dead`"));
        cluster["nodes"][4]["answers"] = json!(false);
        let only_note = |cluster: &Value, begins: &str| {
            let notes = all(cluster);
            assert!(
                matches!(&notes[..], [note] if note.starts_with(begins) && note.contains("shards recover")),
                "{notes:?}"
            );
        };
        only_note(
            &cluster,
            "shard 7 has no majority of its replicas, because nodes 4, 5 do not answer",
        );
        cluster["nodes"][2]["state"] = json!("unreachable");
        only_note(
            &cluster,
            "the cluster has no majority and cannot be changed, because nodes 3, 4, 5",
        );
    }
}
