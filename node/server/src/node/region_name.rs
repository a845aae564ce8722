//! The setting `region` as a name. The cluster knows its number.
//!
//! Invariant: the number of a name never changes. So a node keeps it beside its data, and starts again without the others.
//! Not here: giving a region its name (`control::regions`).

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use clinch_seams::Tasks;
use clinch_storage::Storage;
use clinch_transport::{Class, RefuseAll, Transport, TransportConfig};
use clinch_types::{Homes, RegionId, RouteMap, codec, kind};

use super::certificates;
use crate::NodeConfig;
use crate::control::Barred;
use crate::platform::Platform;

/// The file in the data directory with the name and the number.
const FILE: &str = "region";
/// Timeout of one question.
const ASK_MAX: Duration = Duration::from_secs(2);
/// Pause before all seeds are asked again.
const PAUSE: Duration = Duration::from_millis(500);

/// A region that was found by its name.
pub(crate) struct Named {
    pub(crate) number: RegionId,
    /// Whether the file has it already.
    is_kept: bool,
    text: String,
}

impl Named {
    /// Finds the number of a region: in the data directory, or by asking the seeds until one knows the regions.
    ///
    /// # Errors
    /// When the cluster has no region with this name, or there is no cluster to ask.
    pub(crate) async fn find(name: &str, config: &NodeConfig, platform: &Platform) -> anyhow::Result<Self> {
        let number = match kept(name, config) {
            Some(number) => number,
            None => ask(name, config, platform).await?,
        };
        let text = format!("{name} {number}\n");
        let is_kept = kept(name, config).is_some();
        Ok(Self {
            number,
            is_kept,
            text,
        })
    }

    /// Keeps the number for the next start. After a power cut, the file has the old or the new content.
    pub(crate) fn keep(&self, storage: &Storage) -> anyhow::Result<()> {
        if self.is_kept {
            return Ok(());
        }
        let written = storage.replace_file(FILE, self.text.as_bytes());
        written.with_context(|| format!("writing the file {FILE} in the data directory"))
    }
}

/// The number that the data directory has for this name.
fn kept(name: &str, config: &NodeConfig) -> Option<RegionId> {
    let file = std::fs::read_to_string(config.data_dir.join(FILE)).ok()?;
    let (known, number) = file.trim_end().rsplit_once(' ')?;
    number.parse().ok().filter(|_| known == name).map(RegionId)
}

/// Why a node cannot learn the number of its region, if it cannot.
pub fn problem(name: &str, config: &NodeConfig) -> Option<String> {
    (config.cluster.join.is_empty() && kept(name, config).is_none()).then(|| {
        format!("region = {name:?}: only a cluster that exists knows names of regions. Give the number, as in `region = 0`")
    })
}

async fn ask(name: &str, config: &NodeConfig, platform: &Platform) -> anyhow::Result<RegionId> {
    if let Some(problem) = problem(name, config) {
        anyhow::bail!(problem);
    }
    let identity = certificates::load(config, &*platform.clock)?;
    let tasks = Tasks::default();
    let transport = Transport::start(
        TransportConfig::default(),
        identity,
        platform.sockets.clone(),
        None,
        Arc::new(RefuseAll),
        tasks.tracker().clone(),
        tasks.stop().clone(),
    )?;
    let found = ask_seeds(name, &config.cluster.join, &transport).await;
    drop(transport);
    tasks.end().await;
    number_in(&found?, name)
}

/// Refuses the first join of a node whose `cluster.regions` takes the number of another region. It would get that region's data.
pub(super) async fn check_number(
    names: &[String],
    config: &NodeConfig,
    transport: &Transport,
) -> anyhow::Result<()> {
    let number = config.region;
    let Some(name) = names.get(usize::from(number.0)).filter(|_| number.0 > 0) else {
        return Ok(());
    };
    let homes = ask_seeds(name, &config.cluster.join, transport).await?;
    match homes.names.iter().find(|(other, known)| **known == number && *other != name) {
        Some((other, _)) => Err(Barred::Refused.because(format!(
            "cluster.regions calls region {number} {name:?}, but in the cluster that is {other:?}: list the regions in the order of \
             `clinch regions ls`, and set `region` to the position of {name:?}, from 0"
        ))),
        None => Ok(()),
    }
}

async fn ask_seeds(name: &str, seeds: &[String], transport: &Transport) -> anyhow::Result<Homes> {
    let mut logged = String::new();
    loop {
        for seed in &transport.each_address(seeds).await {
            let asked = transport.call_addr(seed, Class::Control, kind::REGIONS, Bytes::new(), ASK_MAX);
            let problem = match asked.await {
                Ok((_, answer)) => {
                    let (_, homes): (RouteMap, Homes) = codec::decode(&answer)?;
                    return Ok(homes);
                }
                Err(error) => error.to_string(),
            };
            if logged != problem {
                crate::warn!(
                    seed,
                    problem,
                    "the number of region {name} is not known yet; retrying"
                );
                logged = problem;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn number_in(homes: &Homes, name: &str) -> anyhow::Result<RegionId> {
    let known: Vec<&str> = homes.names.keys().map(String::as_str).collect();
    let known = if known.is_empty() {
        "none".to_owned()
    } else {
        known.join(", ")
    };
    homes.names.get(name).copied().with_context(|| {
        format!(
            "the cluster has no region {name:?} (it has {known}). Start the first nodes of a region with a number that \
             no region has, and run `clinch regions add {name}`"
        )
    })
}
