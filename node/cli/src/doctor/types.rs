//! The finding about stored actors whose type the running program has no code for.

use std::collections::BTreeMap;

use clinch_client::HttpClient;
use serde_json::json;
use tokio::time::Instant;

use super::Finding;
use crate::ask::Reach;
use crate::check::pages::Pages;

const ABOUT: &str = "actor types";

/// Searches the actors of all namespaces for as long as one response may take.
pub(super) async fn examine(gateway: &str, token: Option<&str>, reach: &Reach) -> Option<Finding> {
    let client = HttpClient::trusting(&reach.trust, gateway, token.map(str::to_owned), reach.timeout);
    let (mut pages, until) = (Pages::without_code(&client), Instant::now() + reach.timeout);
    let mut found = BTreeMap::<String, u64>::new();
    let is_complete = loop {
        match tokio::time::timeout_at(until, pages.next()).await {
            Ok(Ok(Some(page))) => page
                .into_iter()
                .for_each(|actor| *found.entry(actor.name).or_default() += 1),
            Ok(Ok(None)) => break true,
            // Other findings say why a shard does not answer.
            Ok(Err(_)) | Err(_) => break false,
        }
    };
    let part = if is_complete {
        ""
    } else {
        " (not all were examined: `clinch actors check` does that)"
    };
    if found.is_empty() {
        return Some(Finding::ok(
            ABOUT,
            format!("no stored actor lacks the code of its type{part}"),
        ));
    }
    let types: Vec<String> = found
        .iter()
        .map(|(name, actors)| format!("{actors} of {name:?}"))
        .collect();
    let finding = Finding::warn(
        ABOUT,
        format!(
            "the nodes have no code for stored actors: {}{part}",
            types.join(", ")
        ),
        "if the type was renamed, give it its old name with `#[clinch::actor(name = \"..\")]`; if it is gone, destroy its actors",
    );
    Some(finding.with(json!({ "without_code": found })))
}
