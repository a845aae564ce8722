//! The table of one consumer, and the laws of a page.
//!
//! A62: a `put` is a committed state of a wanted actor, and no older than the one before. No page removes a living match. A current page
//! has every write and destruction that was acknowledged before it was asked for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{bail, ensure};
use clinch::{ActorId, Change, Cluster, Error, Place};
use clinch_client::Feed;
use clinch_types::find::Query;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::PREFIX;
use crate::sim::run::RECOVERY_MAX;

const CALL_MAX: Duration = Duration::from_secs(20);

/// What the writers know, by the keys of the counters.
#[derive(Default, Clone)]
pub(super) struct Facts {
    /// The increments that have begun.
    tried: BTreeMap<String, i64>,
    /// The highest count in an answer.
    acknowledged: BTreeMap<String, i64>,
    /// Their destruction has begun.
    pub(super) doomed: BTreeSet<String>,
    /// It is acknowledged.
    pub(super) destroyed: BTreeSet<String>,
    /// What pages have broken.
    pub(super) problems: Vec<String>,
    /// What queries of views have broken.
    pub(super) of_views: Vec<String>,
}

impl Facts {
    /// `earlier` is what was known when a view was asked for these counts.
    pub(super) fn check_query(&self, earlier: &Self, counts: &BTreeMap<String, i64>) -> anyhow::Result<()> {
        for (key, count) in counts {
            ensure!(
                Some(count) <= self.tried.get(key),
                "{key} has never had the count {count}"
            );
            ensure!(
                !earlier.destroyed.contains(key),
                "{key} was destroyed before a query, which finds it"
            );
        }
        for (key, count) in &earlier.acknowledged {
            let has = counts.get(key);
            ensure!(
                has >= Some(count) || self.doomed.contains(key),
                "{key} has answered {count} before a query, which finds {has:?}"
            );
        }
        Ok(())
    }
}

pub(super) async fn increment(cluster: &Cluster, facts: &Mutex<Facts>, key: &str) -> Result<(), Error> {
    *facts.lock().tried.entry(key.to_owned()).or_default() += 1;
    let counter = cluster.raw("counter", key);
    let count = counter.action::<i64>("increment", (1,)).timeout(CALL_MAX).await?;
    let mut facts = facts.lock();
    let known = facts.acknowledged.entry(key.to_owned()).or_default();
    *known = count.max(*known);
    Ok(())
}

/// The id, the key and the count. An unreadable actor has no count.
type Row = (ActorId, String, Option<i64>);

/// What a consumer has stored.
#[derive(Clone)]
pub(super) struct Table {
    namespace: &'static str,
    query: Query,
    rows: BTreeMap<Place, Row>,
    pub(super) cursor: Option<String>,
}

impl Table {
    pub(super) fn new(namespace: &'static str, query: Query) -> Self {
        Self {
            namespace,
            query,
            rows: BTreeMap::new(),
            cursor: None,
        }
    }

    /// Applies one page, and returns whether it is current.
    pub(super) async fn follow(
        &mut self,
        cluster: &Cluster,
        facts: &Mutex<Facts>,
        limit: u32,
    ) -> anyhow::Result<bool> {
        let query = Query {
            limit: Some(limit),
            ..self.query.clone()
        };
        let feed = Feed::new(cluster.router().clone(), self.namespace, query)?;
        let (earlier, before) = (facts.lock().clone(), self.counts());
        let page = Box::pin(feed.round(self.cursor.as_deref())).await?;
        let mut facts = facts.lock();
        for change in page.changes {
            match change {
                Change::Clear { first, last } => {
                    self.rows.retain(|place, _| !(&first..=&last).contains(&place))
                }
                Change::Put { place, actor, .. } => {
                    let count = actor.fields.get("count").and_then(serde_json::Value::as_i64);
                    let is_wanted =
                        actor.namespace == self.namespace && actor.key.starts_with(&self.query.key_prefix);
                    if !is_wanted || count.is_none() {
                        facts
                            .problems
                            .push(format!("a feed of {} puts {actor:?}", self.namespace));
                    }
                    self.rows.insert(place, (actor.actor_id, actor.key, count));
                }
            }
        }
        self.cursor = Some(page.cursor);
        if self.query.key_prefix == PREFIX {
            let checked = self.check(&before, page.current.then_some(&earlier), &facts);
            facts
                .problems
                .extend(checked.err().map(|error| error.to_string()));
        }
        Ok(page.current)
    }

    fn counts(&self) -> BTreeMap<String, i64> {
        let rows = self.rows.values();
        rows.filter_map(|(_, key, count)| Some((key.clone(), (*count)?)))
            .collect()
    }

    /// `earlier` is what was known when a current page was asked for.
    fn check(
        &self,
        before: &BTreeMap<String, i64>,
        earlier: Option<&Facts>,
        facts: &Facts,
    ) -> anyhow::Result<()> {
        let counts = self.counts();
        for (key, count) in &counts {
            ensure!(
                Some(count) <= facts.tried.get(key),
                "{key} has never had the count {count}"
            );
            ensure!(Some(count) >= before.get(key), "{key} goes back to {count}");
        }
        for key in earlier.iter().flat_map(|earlier| &earlier.destroyed) {
            ensure!(
                !counts.contains_key(key),
                "{key} was destroyed before a current page, and stays"
            );
        }
        if !self.query.conditions.is_empty() {
            return Ok(());
        }
        for key in before.keys().filter(|key| !facts.doomed.contains(*key)) {
            ensure!(counts.contains_key(key), "a page removes {key}, which lives");
        }
        for (key, count) in earlier.iter().flat_map(|earlier| &earlier.acknowledged) {
            let has = counts.get(key);
            ensure!(
                has >= Some(count) || facts.doomed.contains(key),
                "{key} has answered {count} before a current page, which leaves {has:?}"
            );
        }
        Ok(())
    }

    /// Applies pages until one is current.
    pub(super) async fn catch_up(&mut self, cluster: &Cluster, facts: &Mutex<Facts>) -> anyhow::Result<()> {
        let until = Instant::now() + RECOVERY_MAX / 2;
        loop {
            match self.follow(cluster, facts, 1000).await {
                Ok(true) => return Ok(()),
                last if Instant::now() >= until => {
                    bail!("a feed of {} does not get current: {last:?}", self.namespace)
                }
                _ => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    }

    async fn search(&self, cluster: &Cluster) -> anyhow::Result<Vec<Row>> {
        let find = cluster.in_namespace(self.namespace).find_by_name("counter");
        let mut find = find.key_prefix(self.query.key_prefix.clone()).fields(["count"]);
        for condition in &self.query.conditions {
            find = find.matching(condition.clone());
        }
        let found = find.all().await?;
        let rows = found
            .iter()
            .map(|actor| (actor.id, actor.key.escaped(), actor.field::<i64>("count").ok()));
        Ok(rows.collect())
    }
}

/// A61. A search has the order of the places.
pub(super) async fn compare(
    cluster: &Cluster,
    table: &Mutex<Table>,
    facts: &Mutex<Facts>,
) -> anyhow::Result<()> {
    let mut next = table.lock().clone();
    next.catch_up(cluster, facts).await?;
    // A call whose answer was lost may still take effect.
    for _ in 0..3 {
        let found = next.search(cluster).await?;
        if next.rows.values().eq(&found) {
            *table.lock() = next;
            return Ok(());
        }
        next.catch_up(cluster, facts).await?;
    }
    let (found, rows) = (next.search(cluster).await?, Vec::from_iter(next.rows.values()));
    let only_found = Vec::from_iter(found.iter().filter(|row| !rows.contains(row)));
    let only_rows = Vec::from_iter(rows.iter().filter(|row| !found.contains(row)));
    bail!(
        "a search of {} finds {} actors, and a consumer has {}. Only the search has {only_found:?}, and only the consumer {only_rows:?}",
        next.namespace,
        found.len(),
        rows.len()
    )
}
