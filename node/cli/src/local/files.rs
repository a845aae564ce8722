//! The folder of a local cluster: certificates, and for each node a configuration, data and a log.
//!
//! Invariant: existing files are kept. The authority and the certificates are created once. The ports of a node never
//! change.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clinch_types::{NodeId, RegionId};
use toml::Table;

use super::ports::Place;
use super::{CLIENT, LocalOptions, Regions, token};
use crate::deploy::folder::ADMIN_TOKEN;
use clinch_server::NodeConfig;
use clinch_server::internal::certificates::{ensure_authority, ensure_client, ensure_node};
use clinch_server::internal::file::{Settings, merge, parse};
use clinch_server::internal::file_owner::Folder;

/// The name of the cluster in its certificates.
const NAME: &str = "local";

pub(super) fn cert_dir(dir: &Path) -> PathBuf {
    dir.join("certs")
}

fn node_dir(dir: &Path, node: NodeId) -> PathBuf {
    dir.join(format!("node-{node}"))
}

pub(super) fn config(dir: &Path, node: NodeId) -> PathBuf {
    node_dir(dir, node).join("clinch.toml")
}

pub(super) fn data(dir: &Path, node: NodeId) -> PathBuf {
    node_dir(dir, node).join("data")
}

pub(super) fn log(dir: &Path, node: NodeId) -> PathBuf {
    node_dir(dir, node).join("node.log")
}

/// The kind of cluster that a folder belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// One node in this process: `clinch dev`.
    Dev,
    /// A local cluster: `clinch up`.
    Local,
}

/// Creates the folder if it does not exist. Refuses a folder that is in use for something else.
pub(crate) fn claim(dir: &Path, kind: Kind) -> anyhow::Result<()> {
    let what = || format!("folder {}", dir.display());
    std::fs::create_dir_all(dir).with_context(what)?;
    Folder::Local.check_access(dir).with_context(what)?;
    let (own, other, made_by) = match kind {
        Kind::Dev => ("data", "node-1", "`clinch up`"),
        Kind::Local => ("node-1", "data", "`clinch dev`"),
    };
    let mut names = std::fs::read_dir(dir)
        .with_context(what)?
        .map(|entry| Ok(entry?.file_name()));
    let names: Vec<_> = names
        .by_ref()
        .collect::<std::io::Result<_>>()
        .with_context(what)?;
    let has = |name: &str| names.iter().any(|n| n == name);
    ensure!(
        !has(other),
        "folder {} belongs to {made_by}: give another one with --dir",
        dir.display()
    );
    ensure!(
        names.is_empty() || has("certs") || has(own) || has(ADMIN_TOKEN),
        "folder {} is not empty and was not created by clinch: give another one with --dir",
        dir.display()
    );
    Ok(())
}

/// Creates missing files, and returns the addresses of each node.
pub(super) fn prepare(
    options: &LocalOptions,
    regions: Option<&Regions>,
) -> anyhow::Result<BTreeMap<NodeId, Place>> {
    let dir = &options.dir;
    claim(dir, Kind::Local)?;
    let nodes: Vec<NodeId> = (1..=u64::from(options.nodes)).map(NodeId).collect();
    let left_out = config(dir, NodeId(u64::from(options.nodes) + 1));
    ensure!(
        !left_out.exists(),
        "the cluster in {} has more than {} nodes: start all of them",
        dir.display(),
        options.nodes
    );
    let certs = cert_dir(dir);
    let ca = ensure_authority(&certs, NAME)?;
    ensure_client(&certs, &ca, CLIENT)?;
    let (mut places, mut old_regions) = (BTreeMap::new(), BTreeMap::new());
    for (index, &node) in (0u16..).zip(&nodes) {
        ensure_node(&certs, &ca, node)?;
        let old = old_config(&config(dir, node))?;
        old_regions.extend(old.as_ref().map(|old| (node, old.region)));
        places.insert(node, options.ports.place(index, old.as_ref().and_then(place_of))?);
    }
    let mut tables = Vec::new();
    for &node in &nodes {
        let (table, region) = node_config(options, regions, node, &places)?;
        // The cluster would refuse the node.
        ensure!(
            old_regions.get(&node).is_none_or(|old| *old == region),
            "node {node} of the cluster in {} cannot move to another region: give the --regions that the cluster was created \
             with, or another folder with --dir",
            dir.display()
        );
        tables.push((node, table));
    }
    for (node, table) in tables {
        let path = config(dir, node);
        let text = format!("# Written by `clinch up` at each start: changes made here are lost.\n{table}");
        std::fs::create_dir_all(node_dir(dir, node)).with_context(|| format!("folder of node {node}"))?;
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Folder::Local.give_back(dir);
    Ok(places)
}

/// The existing configuration of a node, if there is one.
fn old_config(path: &Path) -> anyhow::Result<Option<NodeConfig>> {
    let text = match std::fs::read(path).and_then(|bytes| clinch_types::text::decode(&bytes)) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| format!("reading {}", path.display())),
    };
    let settings = parse(&text).and_then(Settings::of);
    let settings = settings.with_context(|| format!("reading {}", path.display()))?;
    Ok(Some(settings.node))
}

fn place_of(config: &NodeConfig) -> Option<Place> {
    let gateway = config.gateway.first().copied();
    gateway.map(|gateway| Place {
        gateway,
        address: config.listen,
    })
}

/// The configuration of a node, and its region.
fn node_config(
    options: &LocalOptions,
    regions: Option<&Regions>,
    node: NodeId,
    places: &BTreeMap<NodeId, Place>,
) -> anyhow::Result<(Table, RegionId)> {
    let place = places[&node];
    let text = |value: String| toml::Value::String(value);
    let path = |path: PathBuf| match path.into_os_string().into_string() {
        Ok(path) => Ok(toml::Value::String(path)),
        Err(path) => Err(anyhow::anyhow!("the path {} is not UTF-8", path.display())),
    };
    let mut cluster = Table::new();
    if node == NodeId(1) {
        // Only the first region holds shards.
        let holders = regions.map_or(options.nodes, |regions| regions.nodes()[0].1.len() as u32);
        let replicas = options.replicas.unwrap_or(holders.min(3) as u8);
        cluster.insert("bootstrap".into(), true.into());
        cluster.insert("name".into(), text(NAME.into()));
        cluster.insert("expect-nodes".into(), i64::from(holders).into());
        cluster.insert("shards".into(), i64::from(options.shards).into());
        cluster.insert("replicas".into(), i64::from(replicas).into());
    } else {
        let others = places
            .iter()
            .filter(|(id, _)| **id != node)
            .map(|(_, place)| text(place.address.to_string()));
        cluster.insert("join".into(), others.collect::<Vec<_>>().into());
    }
    let mut table = Table::new();
    let id = i64::try_from(node.0).context("node id")?;
    table.insert("node".into(), id.into());
    table.insert("data-dir".into(), path(data(&options.dir, node))?);
    table.insert("cert-dir".into(), path(cert_dir(&options.dir))?);
    table.insert("listen".into(), text(place.address.to_string()));
    let gateways = place
        .gateways()
        .into_iter()
        .map(|gateway| text(gateway.to_string()));
    table.insert("gateway".into(), gateways.collect::<Vec<_>>().into());
    table.insert("cluster".into(), cluster.into());
    if let Some(regions) = regions {
        table.insert("region".into(), i64::from(regions.region_of(node).0).into());
    }
    merge(&mut table, &options.settings);
    if let Some(admin) = token::read(&options.dir)? {
        token::add(&mut table, &admin);
    }
    let settings = Settings::of(table.clone())
        .map_err(anyhow::Error::new)
        .and_then(Settings::validate)
        .with_context(|| format!("configuration of node {node}"))?;
    Ok((table, settings.node.region))
}
