//! The warning about example actors in production. An open gateway that only this machine reaches is taken for development.

use std::net::IpAddr;

use clinch_actor::Registry;

use super::Finding;
use crate::ask::{Reach, get};
use clinch_server::Settings;
use clinch_server::internal::model::ActorNames;
use clinch_server::internal::runners::ExampleActors;

pub(super) const ABOUT: &str = "examples";
/// Examples of every release, which no program has together by chance.
const NAMES: [&str; 2] = ["kvStore", "badOnConnect"];

fn warning() -> Finding {
    Finding::warn(
        ABOUT,
        "the node serves the example actors to every client, and `kvStore` stores any data",
        "set `example-actors = false` (CLINCH_EXAMPLE_ACTORS) on each node, and restart it",
    )
}

/// Asks a running node. That needs no token.
pub(super) async fn of_node(gateway: &str, reach: &Reach) -> Option<Finding> {
    let served: ActorNames = get(gateway, "/metadata", None, reach).await.ok()?.read();
    let uri: http::Uri = gateway.parse().ok()?;
    let host = uri.host()?.trim_matches(['[', ']']);
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let is_closed = get(gateway, "/namespaces", None, reach).await.ok()?.status == 401;
    let has_examples = NAMES.iter().all(|name| served.names.contains_key(*name));
    (has_examples && (is_closed || !is_local)).then(warning)
}

/// Says what this program would serve with these settings.
pub(super) fn of_settings(Settings { node, tuning, .. }: &Settings, registry: &Registry) -> Option<Finding> {
    let is_local = node.gateway.iter().all(|address| address.ip().is_loopback());
    let has_examples = tuning.example_actors && ExampleActors::of(registry).is_some();
    (has_examples && (node.requires_tokens(tuning) || !is_local)).then(warning)
}
