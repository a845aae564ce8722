//! Queries of a view of the counters, while it is built, removed and built again, under all faults.
//!
//! A63: a query without `max_age` keeps the promises of a current page. So a view never answers with a part of its rows.
//! After healing, it equals a search.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use clinch::{Cluster, Error, Find};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::PREFIX;
use super::table::{self, Facts};
use crate::sim::run::RECOVERY_MAX;

pub(super) const LAW: &str = "A63 a query of a view sees every acknowledged write";
const VIEW: &str = "counts";

fn counters(cluster: &Cluster) -> Find {
    cluster
        .find_by_name("counter")
        .key_prefix(PREFIX)
        .fields(["count"])
}

pub(super) async fn create(cluster: &Cluster) -> Result<(), Error> {
    let view = cluster.views().create(VIEW, &counters(cluster));
    view.index(["count"]).search(["key"]).await
}

/// Queries the view, and notes what the answer breaks.
pub(super) async fn query(cluster: &Cluster, facts: &Mutex<Facts>) -> Result<BTreeMap<String, i64>, Error> {
    let earlier = facts.lock().clone();
    let rows = cluster
        .views()
        .query::<(String, i64)>("SELECT key, count FROM counts", ());
    let counts = BTreeMap::from_iter(rows.await?);
    let mut facts = facts.lock();
    let checked = facts.check_query(&earlier, &counts);
    facts
        .of_views
        .extend(checked.err().map(|error| error.to_string()));
    Ok(counts)
}

/// What one client does through one node. Its query follows its own write at once.
pub(super) async fn visit(cluster: Cluster, facts: Arc<Mutex<Facts>>, key: String, removes: bool) {
    if removes {
        let _perhaps = cluster.views().remove(VIEW).await;
    }
    let _perhaps = table::increment(&cluster, &facts, &key).await;
    if query(&cluster, &facts)
        .await
        .is_err_and(|error| error.is("view", "not_found"))
    {
        let _perhaps = tokio::time::timeout(Duration::from_secs(20), create(&cluster)).await;
    }
}

/// Needs a cluster without faults. Removes the view, so that the cluster comes to rest.
pub(super) async fn compare(cluster: &Cluster, facts: &Mutex<Facts>) -> anyhow::Result<()> {
    let until = Instant::now() + RECOVERY_MAX / 2;
    loop {
        // A call whose answer was lost may still take effect.
        match compare_once(cluster, facts).await {
            Err(_) if Instant::now() < until => sleep(Duration::from_millis(200)).await,
            last => break last?,
        }
    }
    let _perhaps = cluster.views().remove(VIEW).await;
    // The other replicas read the definitions every five seconds.
    sleep(Duration::from_secs(7)).await;
    Ok(())
}

async fn compare_once(cluster: &Cluster, facts: &Mutex<Facts>) -> anyhow::Result<()> {
    match tokio::time::timeout(RECOVERY_MAX / 2, create(cluster)).await? {
        // The cluster has the older layout.
        Err(error) if error.is("guard", "not_supported") => return Ok(()),
        created => created?,
    }
    let (counts, mut found) = (query(cluster, facts).await?, BTreeMap::new());
    for actor in counters(cluster).all().await? {
        found.insert(actor.key.escaped(), actor.field::<i64>("count")?);
    }
    ensure!(
        counts == found,
        "a search finds {found:?}, and a view has {counts:?}"
    );
    Ok(())
}
