//! The regions of a local cluster: their names, their nodes, and the delay between them.
//!
//! The nodes know only the numbers of regions: the first one is 0, unless a backup says otherwise. Their ids follow the same order.
//! Not here: how packets are delayed (`clinch_transport::DelayedSockets`).

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use anyhow::Context as _;
use clinch_types::{NodeId, RegionId};
use http::Method;
use serde_json::json;

use super::ports::Place;
use super::{LocalCluster, NODES_MAX};
use crate::typed::Ask as _;

/// Maximum number of regions.
const REGIONS_MAX: usize = 16;
/// Maximum length of a region's name.
const NAME_MAX: usize = 32;
/// Maximum round trip between two regions, in ms. The longest on Earth take about 400 ms.
const ROUND_TRIP_MAX: u64 = 500;

/// The regions of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Regions {
    /// The name of each region and its number of nodes.
    all: Vec<(String, u32)>,
    /// The number of each one.
    numbers: Vec<RegionId>,
    round_trip: Duration,
}

impl Regions {
    /// Sets the round trip between two regions.
    #[must_use]
    pub fn with_round_trip(mut self, round_trip: Duration) -> Self {
        self.round_trip = round_trip;
        self
    }

    /// The regions of a backup. Each gets as many nodes as `given` says for its name, or else `nodes`.
    pub(crate) fn of_backup(
        backup: &[(&str, RegionId)],
        given: Option<&Self>,
        nodes: u32,
    ) -> Result<Self, String> {
        let names: Vec<&str> = backup.iter().map(|(name, _)| *name).collect();
        let given = given.map_or(&[][..], |given| &given.all);
        if let Some((name, _)) = given.iter().find(|(name, _)| !names.contains(&name.as_str())) {
            return Err(format!(
                "--regions names {name}, but the regions of the backup have these names: {}",
                names.join(", ")
            ));
        }
        let nodes_in = |name: &str| {
            given
                .iter()
                .find(|(other, _)| other == name)
                .map_or(nodes, |(_, nodes)| *nodes)
        };
        Ok(Self {
            all: names
                .iter()
                .map(|name| ((*name).to_owned(), nodes_in(name)))
                .collect(),
            numbers: backup.iter().map(|(_, number)| *number).collect(),
            round_trip: Duration::ZERO,
        })
    }

    /// The round trip between two regions.
    pub fn round_trip(&self) -> Duration {
        self.round_trip
    }

    /// The number of nodes in all regions.
    pub fn node_count(&self) -> u32 {
        self.all.iter().map(|(_, nodes)| nodes).sum()
    }

    /// The names of the regions, each with its nodes.
    pub fn nodes(&self) -> Vec<(&str, Vec<NodeId>)> {
        let mut ids = (1..).map(NodeId);
        self.all
            .iter()
            .map(|(name, nodes)| (name.as_str(), ids.by_ref().take(*nodes as usize).collect()))
            .collect()
    }

    /// The region of a node.
    pub(super) fn region_of(&self, node: NodeId) -> RegionId {
        let regions = self.nodes().into_iter().zip(&self.numbers);
        let mut found = regions.filter(|((_, nodes), _)| nodes.contains(&node));
        found.next().map_or_else(RegionId::default, |(_, number)| *number)
    }

    /// The arguments with which a node delays its packets to other regions.
    pub(super) fn arguments(&self, node: NodeId, places: &BTreeMap<NodeId, Place>) -> Vec<String> {
        if self.round_trip.is_zero() {
            return Vec::new();
        }
        let here = self.region_of(node);
        let far = places.iter().filter(|(other, _)| self.region_of(**other) != here);
        let far = far.flat_map(|(_, place)| ["--far".to_owned(), place.address.to_string()]);
        let delay = ["--far-ms".to_owned(), self.round_trip.as_millis().to_string()];
        delay.into_iter().chain(far).collect()
    }
}

impl LocalCluster {
    /// Gives each region shards on its nodes, if it has none yet. All nodes must be ready; the new shards get their owners a
    /// moment later, so ask [`LocalCluster::wait_ready`] again.
    ///
    /// # Errors
    /// When the cluster refuses a region, with the reason.
    pub async fn add_regions(&self, regions: &Regions) -> anyhow::Result<()> {
        let client = self.http(NodeId(1))?;
        let status = client.cluster().await?;
        let with_shards = status.regions.iter().filter(|region| !region.shards.is_empty());
        let known: Vec<&str> = with_shards.map(|region| region.name.as_str()).collect();
        let first = &regions.all[0].0;
        for ((name, _), number) in regions.all.iter().zip(0..).skip(1) {
            if known.contains(&name.as_str()) || name == crate::deploy::WITNESS {
                continue;
            }
            let body = json!({ "name": name, "number": number, "first": first });
            let added = client
                .request(Method::POST, "/cluster/regions", Some(&body))
                .await;
            added.with_context(|| format!("adding region {name}"))?;
        }
        Ok(())
    }
}

/// Reads a list as in `eu:3,us:1`.
impl FromStr for Regions {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all: Vec<(String, u32)> = Vec::new();
        for part in text.split(',').map(str::trim) {
            let (name, nodes) = part
                .split_once(':')
                .ok_or_else(|| format!("{part:?} is not NAME:NODES: write the regions as in eu:3,us:1"))?;
            let is_name = (1..=NAME_MAX).contains(&name.len())
                && name
                    .bytes()
                    .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
            if !is_name {
                return Err(format!(
                    "{name:?} is not a name of a region: use 1 to {NAME_MAX} lower-case letters, digits and hyphens"
                ));
            }
            if all.iter().any(|(known, _)| known == name) {
                return Err(format!("region {name} is given twice: add up its nodes"));
            }
            let nodes = nodes.parse().ok().filter(|nodes| (1..=NODES_MAX).contains(nodes));
            let nodes = nodes
                .ok_or_else(|| format!("region {name} must have 1 to {NODES_MAX} nodes, as in {name}:3"))?;
            all.push((name.to_owned(), nodes));
        }
        if all.len() > REGIONS_MAX {
            return Err(format!(
                "{} regions are given, at most {REGIONS_MAX} are possible",
                all.len()
            ));
        }
        let regions = Self {
            numbers: (0..).map(RegionId).take(all.len()).collect(),
            all,
            round_trip: Duration::ZERO,
        };
        match regions.node_count() {
            0..=NODES_MAX => Ok(regions),
            nodes => Err(format!(
                "the regions have {nodes} nodes together: a local cluster has at most {NODES_MAX}"
            )),
        }
    }
}

/// Reads a round trip between regions, as in `80ms`.
pub(crate) fn round_trip(text: &str) -> Result<Duration, String> {
    crate::duration::within(text, "", "0ms", &format!("{ROUND_TRIP_MAX}ms"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_numbered_region_by_region() {
        let regions: Regions = "eu:3, us:1,ap-2:2".parse().unwrap();
        assert_eq!(regions.node_count(), 6);
        let numbers = (1..=6).map(|node| regions.region_of(NodeId(node)).0);
        assert_eq!(numbers.collect::<Vec<_>>(), [0, 0, 0, 1, 2, 2]);
        assert_eq!(regions.nodes()[1], ("us", vec![NodeId(4)]));
    }

    #[test]
    fn a_node_delays_packets_to_other_regions_only() {
        let regions: Regions = "eu:2,us:1".parse().unwrap();
        let place = |port| Place {
            gateway: ([127, 0, 0, 1], port).into(),
            address: ([127, 0, 0, 1], port + 1000).into(),
        };
        let places = (1..=3).map(|n| (NodeId(n), place(n as u16))).collect();
        assert!(regions.arguments(NodeId(1), &places).is_empty());
        let delayed = regions.with_round_trip(Duration::from_millis(80));
        assert_eq!(
            delayed.arguments(NodeId(1), &places),
            ["--far-ms", "80", "--far", "127.0.0.1:1003"]
        );
    }

    #[test]
    fn mistakes_are_named_with_the_remedy() {
        for (text, said) in [
            ("", "eu:3,us:1"),
            ("eu", "\"eu\" is not NAME:NODES"),
            ("eu:3,", "eu:3,us:1"),
            ("EU:3", "lower-case"),
            (":3", "lower-case"),
            ("eu:0", "1 to 100 nodes"),
            ("eu:x", "as in eu:3"),
            ("eu:1,eu:2", "given twice"),
            ("eu:60,us:60", "120 nodes"),
        ] {
            let error = text.parse::<Regions>().unwrap_err();
            assert!(error.contains(said), "{text}: {error}");
        }
        let many: Vec<String> = (0..17).map(|n| format!("r{n}:1")).collect();
        let error = many.join(",").parse::<Regions>().unwrap_err();
        assert!(error.contains("at most 16"), "{error}");
        assert_eq!(round_trip("80ms"), Ok(Duration::from_millis(80)));
        for text in ["", "80", "ms", "-1ms", "501ms", "1s"] {
            let error = round_trip(text).unwrap_err();
            assert!(error.contains("0ms to 500ms"), "{text}: {error}");
        }
    }
}
