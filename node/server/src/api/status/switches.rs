//! What the status says about namespaces that change their regions.

use std::collections::BTreeSet;
use std::time::Duration;

use clinch_membership::{ClusterState, Switches};
use futures_util::future::join_all;

use super::notes::{Note, cell};
use crate::api::NodeBackend;
use crate::api::copies::switch::name_of;
use crate::api::model::{ClusterStatus, SwitchUnderWay};

/// How long the status waits for a node to name its copies.
const ASK_MAX: Duration = Duration::from_millis(500);

/// Asks the new homes of namespaces which copies they still have, and keeps the answer for the next status.
pub(in crate::api) async fn learn(backend: &NodeBackend) {
    let Some(state) = backend.control.state() else {
        return;
    };
    // The old home has its data at least until the new one has taken everything over.
    let homes = BTreeSet::from_iter(state.copies.lost.keys().filter_map(|name| state.pinned_to(name)));
    let mut asked = Vec::new();
    for node in state.nodes.values() {
        if homes.contains(&node.region) && backend.lives(node) {
            asked.push(tokio::time::timeout(ASK_MAX, backend.ages_of(node.id)));
        }
    }
    let mut names = BTreeSet::new();
    for ages in join_all(asked).await {
        let Ok(Ok(ages)) = ages else { continue };
        for age in ages {
            let region = Some(state.region_of(age.shard));
            let copied = age.mark.namespaces.into_iter();
            names.extend(copied.filter(|name| state.pinned_to(name) == region));
        }
    }
    backend.others.lock().taking_over = names.into_iter().collect();
}

pub(super) fn under_way(state: &ClusterState) -> Option<SwitchUnderWay> {
    let (namespace, switch) = Switches(state).under_way()?;
    Some(SwitchUnderWay {
        namespace: namespace.to_owned(),
        from: state.name_of(switch.from),
        to: switch.to.map(|to| state.name_of(to)),
        stage: name_of(switch.stage).to_owned(),
    })
}

/// The notes about the switch under way, and about the copies that are being taken over.
pub(super) fn of_switches(cluster: &ClusterStatus) -> Vec<Note> {
    let switch = cluster.switch.iter().map(|switch| {
        let [name, from, stage] = [&switch.namespace, &switch.from, &switch.stage].map(cell);
        let change = match &switch.to {
            Some(to) => format!("switches from region {from} to {}", cell(to)),
            None => format!("is being unpinned from region {from}"),
        };
        Note::new(
            format!("namespace {name} {change}, in stage {stage}"),
            format!("`clinch regions switch --cancel --namespace {name}` ends that"),
        )
    });
    let copies = cluster.taking_over.iter().map(|name| {
        Note::new(
            format!("the copy of namespace {} is being taken over", cell(name)),
            "searches, feeds, exports and backups wait for that, and it needs free disk space",
        )
    });
    switch.chain(copies).map(Note::notice).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn status_names_the_switch_and_the_copies_that_are_taken_over() {
        let cluster = json!({
            "switch": {"namespace": "shop", "from": "eu", "to": "us", "stage": "clearing"},
            "takingOver": ["shop"],
        });
        let notes = of_switches(&serde_json::from_value(cluster).unwrap());
        assert_eq!(
            Vec::from_iter(notes.iter().map(|note| note.found.as_str())),
            [
                "namespace shop switches from region eu to us, in stage clearing",
                "the copy of namespace shop is being taken over"
            ]
        );
    }
}
