//! Findings about the runners of TypeScript actors. A cluster that never had one has none.

use std::collections::{BTreeMap, BTreeSet};

use clinch_client::percent_encode;

use super::Finding;
use crate::ask::{Reach, get};
use crate::typed::read;
use clinch_server::internal::model::{
    NamespaceList, PoolDetails, PoolList, PoolView, RunnerList, RunnerView,
};

const ABOUT: &str = "runners";

/// Examines the runners of all namespaces, and the pools of the namespace `default`.
pub(super) async fn examine(gateway: &str, token: Option<&str>, reach: &Reach) -> Vec<Finding> {
    let body = async |path| {
        get(gateway, path, token, reach)
            .await
            .map(|answer| answer.body)
            .unwrap_or_default()
    };
    let (runners, pools, default, namespaces) = tokio::join!(
        body("/runners"),
        body("/pools"),
        body("/pools/default"),
        body("/namespaces")
    );
    let has_actors = read::<PoolDetails>(&default).is_ok_and(|pool| !pool.names.is_empty());
    let (runners, pools): (RunnerList, PoolList) = (
        read(&runners).unwrap_or_default(),
        read(&pools).unwrap_or_default(),
    );
    let mut all = findings(&runners.runners, if has_actors { &pools.pools } else { &[] });
    all.extend(outside_of_home(
        &runners.runners,
        &read(&namespaces).unwrap_or_default(),
    ));
    all.extend(allowed_at_upgrade("default", &pools.pools));
    let plain = runners
        .runners
        .iter()
        .filter(|runner| !runner.durable && runner.namespace_id != "default");
    for namespace in BTreeSet::from_iter(plain.map(|runner| runner.namespace_id.clone())) {
        let path = format!("/pools?namespace={}", percent_encode(&namespace));
        let answer = get(gateway, &path, token, reach).await.map(|answer| answer.body);
        let list: PoolList = read(&answer.unwrap_or_default()).unwrap_or_default();
        all.extend(allowed_at_upgrade(&namespace, &list.pools));
    }
    all
}

/// The pools that admit plain runners although no operator has said so.
fn allowed_at_upgrade(namespace: &str, pools: &[PoolView]) -> Vec<Finding> {
    let findings = pools.iter().filter(|pool| pool.allowed_at_upgrade).map(|pool| {
        let name = &pool.name;
        let found = format!(
            "pool {name:?} of namespace {namespace:?} allows plain runners, because it had one at the upgrade: they can lose answered writes"
        );
        let advice = format!(
            "start its runners with `clinch runner -- COMMAND`, then run `clinch pools set {name} --namespace {namespace} --no-allow-plain`; \
             --allow-plain keeps them"
        );
        Finding::warn(ABOUT, found, advice)
    });
    findings.collect()
}

/// The pools of pinned namespaces in which all runners of some actor type are in other regions.
fn outside_of_home(runners: &[RunnerView], list: &NamespaceList) -> Vec<Finding> {
    let mut pools = BTreeMap::<_, BTreeMap<_, bool>>::new();
    for runner in runners {
        let namespace = list
            .namespaces
            .iter()
            .find(|namespace| namespace.name == runner.namespace_id);
        if let Some(home) = namespace.and_then(|namespace| namespace.region.as_ref()) {
            let types = pools
                .entry((&runner.namespace_id, &runner.pool_name, home))
                .or_default();
            for name in &runner.actor_names {
                *types.entry(name).or_default() |= runner.datacenter == *home;
            }
        }
    }
    let findings = pools.into_iter().filter_map(|((namespace, pool, home), types)| {
        let (name, _) = types.into_iter().find(|(_, is_at_home)| !is_at_home)?;
        let found = format!(
            "namespace {namespace:?} is pinned to region {home}, but its pool {pool:?} has runners only in other regions for {name:?}: the \
             data of these actors leave {home}, or the actors wait if they have had a runner there"
        );
        Some(Finding::warn(ABOUT, found, format!("connect a runner of the pool to a node in {home}")))
    });
    findings.collect()
}

fn findings(runners: &[RunnerView], pools: &[PoolView]) -> Vec<Finding> {
    let plain = runners.iter().filter(|runner| !runner.durable).count();
    let mut findings = Vec::new();
    if plain > 0 {
        let found = format!(
            "{plain} of {} runners have no preload: a crash may lose the last second of `c.state`",
            runners.len()
        );
        findings.push(Finding::warn(
            ABOUT,
            found,
            "start them with `clinch runner -- COMMAND`; `clinch runners ls` lists them",
        ));
    } else if !runners.is_empty() {
        findings.push(Finding::ok(
            ABOUT,
            format!("all {} runners are durable", runners.len()),
        ));
    }
    let is_empty = |pool: &&PoolView| pool.runners == 0 && pool.serverless.is_none();
    // The pool `default` is always listed, also where only others are used.
    let is_used = |pool: &&PoolView| pool.name != "default" || pools.len() == 1;
    findings.extend(pools.iter().filter(is_empty).filter(is_used).map(|pool| {
        let found = format!("pool {:?} has no runner, so its actors do not answer", pool.name);
        let advice = format!(
            "start one with `clinch runner -- COMMAND`. {}",
            clinch_runner::REFUSAL_HINT
        );
        Finding::warn(ABOUT, found, advice)
    }));
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::Level;
    use super::*;

    #[test]
    fn pool_of_a_pinned_namespace_is_named_if_all_its_runners_are_elsewhere() {
        let runners = [("shop", "a", "us"), ("shop", "a", "eu"), ("shop", "b", "us"), ("default", "c", "us")]
            .map(|(namespace, pool, region)| json!({"namespace_id": namespace, "pool_name": pool, "datacenter": region, "actor_names": ["cart"]}));
        let namespaces = json!({"namespaces": [{"name": "default"}, {"name": "shop", "region": "eu"}]});
        let found = outside_of_home(
            &read::<Vec<_>>(&json!(runners)).unwrap(),
            &read(&namespaces).unwrap(),
        );
        assert!(found.len() == 1 && found[0].found.contains("region eu, but its pool \"b\""));
    }

    #[test]
    fn only_a_pool_that_the_upgrade_has_allowed_is_named() {
        let pools = json!([{"name": "a", "allow_plain": true}, {"name": "b", "allow_plain": true, "allowed_at_upgrade": true}]);
        let found = allowed_at_upgrade("shop", &read::<Vec<_>>(&pools).unwrap());
        assert!(
            found.len() == 1
                && found[0]
                    .found
                    .starts_with("pool \"b\" of namespace \"shop\" allows plain")
        );
    }

    #[test]
    fn plain_runners_and_empty_pools_are_named() {
        let findings = |runners: &[Value], pools: &[Value]| {
            findings(
                &read::<Vec<_>>(&json!(runners)).unwrap(),
                &read::<Vec<_>>(&json!(pools)).unwrap(),
            )
        };
        assert!(findings(&[], &[]).is_empty());
        let (durable, plain) = (json!({"durable": true}), json!({"durable": false}));
        assert_eq!(findings(std::slice::from_ref(&durable), &[])[0].level, Level::Ok);
        let pools = [
            json!({"name": "default", "runners": 0}),
            json!({"name": "web", "runners": 0, "serverless": {"url": "http://127.0.0.1"}}),
            json!({"name": "jobs", "runners": 0}),
        ];
        let found = findings(&[durable, plain], &pools);
        assert!(found.iter().all(|finding| finding.level == Level::Warn));
        assert!(found[0].found.starts_with("1 of 2 runners have no preload"));
        assert!(found[1].found.starts_with("pool \"jobs\" has no runner") && found.len() == 2);
        assert_eq!(findings(&[], &pools[..1]).len(), 1);
    }
}
