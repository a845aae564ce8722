//! What the status and the metrics say about views.

use std::collections::BTreeMap;

use clinch_types::text::visible;
use clinch_types::view::ViewStatus;

use super::notes::{Note, counted};
use crate::api::NodeBackend;
use crate::api::model::ClusterStatus;
use crate::telemetry::scrape;

/// The lag from which a view gets a note.
const LAG_MS_MAX: u64 = 30_000;
const NOTES_MAX: usize = 4;

/// Asks all nodes, and keeps the answers for the next status.
pub(in crate::api) async fn learn(backend: &NodeBackend) {
    let views = backend.views.all_statuses().await;
    backend.others.lock().views = views;
}

/// The size of the files. Each view names that of its file.
fn bytes(views: &[ViewStatus]) -> u64 {
    let files = views
        .iter()
        .map(|view| ((view.node, &view.namespace), view.bytes));
    BTreeMap::from_iter(files).values().sum()
}

fn lag_ms(views: &[ViewStatus]) -> u64 {
    views.iter().map(|view| view.lag_ms).max().unwrap_or_default()
}

/// The metrics of the views of one node.
pub(super) fn gauges(views: &[ViewStatus]) -> String {
    let unreadable: u64 = views.iter().map(|view| view.unreadable).sum();
    scrape::gauge(scrape::VIEW_LAG, (lag_ms(views) / 1000) as usize)
        + &scrape::gauge(scrape::VIEW_UNREADABLE, unreadable as usize)
        + &scrape::gauge(scrape::VIEW_BYTES, bytes(views) as usize)
}

/// A line about all views, if there are any.
pub fn sum_of_views(cluster: &ClusterStatus) -> Option<String> {
    let views = &cluster.views;
    let count = BTreeMap::from_iter(views.iter().map(|view| ((&view.namespace, &view.name), view))).len();
    let (mib, lag) = (bytes(views).div_ceil(1 << 20), lag_ms(views).div_ceil(1000));
    let named = counted(count, "view");
    (count > 0).then(|| format!("{named}: {mib} MiB on all nodes, at most {lag} s behind"))
}

fn note(view: &ViewStatus) -> Option<Note> {
    let (namespace, is_late) = (visible(&view.namespace), view.lag_ms >= LAG_MS_MAX);
    let subject = format!("view {namespace}/{} on node {}", visible(&view.name), view.node);
    Some(match &view.problem {
        Some(problem) => Note::new(format!("{subject} has stopped"), visible(problem)),
        None if view.building && is_late => Note::new(
            format!("{subject} is being built, and has read {} actors", view.read),
            "",
        )
        .notice(),
        None if is_late => Note::new(
            format!("{subject} is {} s behind", view.lag_ms / 1000),
            "give it fewer indexes or fields, or its node more CPU",
        ),
        None if view.unreadable > 0 => Note::new(
            format!("{subject} lacks {} unreadable actors", view.unreadable),
            format!("`clinch views sql 'SELECT * FROM _unreadable' --namespace {namespace}` says why"),
        ),
        None => return None,
    })
}

/// At most one for each view.
pub(super) fn of_views(cluster: &ClusterStatus) -> Vec<Note> {
    let views = cluster.views.iter();
    let notes =
        BTreeMap::from_iter(views.filter_map(|view| Some(((&view.namespace, &view.name), note(view)?))));
    notes.into_values().take(NOTES_MAX).collect()
}
