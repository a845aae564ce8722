//! Where the machines of a cluster are: in regions with shards of their own, or in the sites of a stretch cluster.
//!
//! Invariant: a node never changes its place, and the number of a region is never used again.

use anyhow::{bail, ensure};
use clinch_types::NodeId;
use toml::Value;

use super::folder::{self, Cluster, Member};

/// The name for machines that only vote, and the number of their region.
pub(crate) const WITNESS: &str = "witness";
const WITNESS_REGION: u16 = 1000;
/// The name of the first region, unless the operator gives one.
const FIRST: &str = "first";
const NAME_MAX: usize = 32;

/// One argument of `clinch init`: machines, and perhaps the name of their place.
#[derive(Debug, Clone)]
pub(super) struct Group {
    name: Option<String>,
    hosts: Vec<String>,
}

/// Reads `HOST,HOST` or `NAME=HOST,HOST`.
pub(super) fn group(text: &str) -> Result<Group, String> {
    let (name, hosts) = text
        .split_once('=')
        .map_or((None, text), |(name, hosts)| (Some(name), hosts));
    let is_name = |name: &str| {
        name.len() <= NAME_MAX
            && name.starts_with(|c: char| c.is_ascii_lowercase())
            && name
                .chars()
                .all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
    };
    if !name.is_none_or(is_name) || hosts.contains('=') {
        return Err(format!(
            "write eu=10.0.0.1,10.0.0.2 us=10.1.0.1: a name begins with a letter, and has at most {NAME_MAX} of a-z, 0-9 and -"
        ));
    }
    let hosts = hosts.trim_end_matches(',').split(',').map(folder::host);
    Ok(Group {
        name: name.map(str::to_owned),
        hosts: hosts.collect::<Result<_, _>>()?,
    })
}

/// Makes each unknown machine a node. `living` are the regions that had nodes before this command.
pub(super) fn add(cluster: &mut Cluster, groups: &[Group], living: &[u16]) -> anyhow::Result<()> {
    let (is_new, mut given) = (cluster.nodes.is_empty(), Vec::new());
    let has_names = !cluster.regions.is_empty() || groups.iter().any(|group| group.name.is_some());
    for Group { name, hosts } in groups {
        let (region, site) = match (name.as_deref(), cluster.stretch_ms) {
            (Some(WITNESS), Some(_)) => {
                bail!("a stretch cluster has no witness: give the third site another name")
            }
            (Some(name), Some(_)) => (0, name),
            (Some(name), None) => (region_named(cluster, name, hosts, living), ""),
            (None, _) => (0, ""),
        };
        for host in hosts {
            ensure!(
                !given.contains(&host),
                "{host} is given twice: each node needs a machine of its own"
            );
            given.push(host);
            if let Some(known) = cluster.members().find(|member| member.host == *host) {
                ensure!(
                    name.is_none() || (known.region, &*known.site) == (region, site),
                    "{host} is node {0} in another place, and a node cannot move: remove it, and give --retire {0}",
                    known.id
                );
                continue;
            }
            ensure!(
                name.is_some() || !has_names && cluster.stretch_ms.is_none(),
                "{host} needs the name of its region or site, as in NAME={host}. Separate the machines of one place by commas"
            );
            let last = cluster.nodes.iter().map(|member| member.id.0).max().unwrap_or(0);
            cluster.nodes.push(Member {
                id: NodeId(last + 1),
                host: host.clone(),
                region,
                site: site.to_owned(),
                retired: false,
                keeps_certificate: false,
            });
        }
    }
    if is_new {
        cluster.first_nodes = cluster.members_in(0).count() as u64;
        ensure!(
            cluster.first_nodes > 0 || groups.is_empty(),
            "a witness needs regions, as in eu=10.0.0.1 us=10.1.0.1"
        );
        let sites = std::collections::BTreeSet::from_iter(cluster.members().map(|member| &member.site)).len();
        ensure!(
            cluster.stretch_ms.is_none() || sites >= 3,
            "--stretch needs three sites to survive the loss of one, and has {sites}: add a site, or leave it out to get regions"
        );
    }
    Ok(())
}

/// The number of a region. A new name gets the next one, unless it is given to the machines of a cluster without names.
fn region_named(cluster: &mut Cluster, name: &str, hosts: &[String], living: &[u16]) -> u16 {
    if name == WITNESS {
        return WITNESS_REGION;
    }
    let lives = |region: u16| living.contains(&region) || cluster.members_in(region).next().is_some();
    if let Some((region, _)) = (0..)
        .zip(&cluster.regions)
        .find(|(region, known)| *known == name && lives(*region))
    {
        return region;
    }
    let names_first = name == FIRST || cluster.members_in(0).any(|member| hosts.contains(&member.host));
    if cluster.regions.is_empty() && lives(0) && !names_first {
        cluster.regions.push(FIRST.to_owned());
    }
    cluster.regions.push(name.to_owned());
    cluster.regions.len() as u16 - 1
}

/// What the operator should know about this shape.
pub(super) fn notes(cluster: &Cluster) -> Vec<String> {
    let size = |region| cluster.members_in(region).count();
    let regions = Vec::from_iter(
        (0..)
            .zip(&cluster.regions)
            .filter(|(region, _)| size(*region) > 0),
    );
    let small = regions.iter().filter(|(region, _)| size(*region) < 3);
    let mut notes =
        Vec::from_iter(small.map(|(_, name)| {
            format!("with fewer than three machines, region {name} tolerates no loss of one")
        }));
    if regions.is_empty() && size(0) < 3 {
        notes.push("with fewer than three machines, the cluster tolerates no loss of one".to_owned());
    }
    if regions.len() == 2 && size(WITNESS_REGION) == 0 {
        notes.push("one of two regions has the majority of the votes. To fail over from either, add witness=HOST in a third place".to_owned());
    }
    notes
}

/// The settings that a node needs because of its place: the lines at the top of its file, and those that end the section `cluster`.
pub(super) fn settings(cluster: &Cluster, member: &Member) -> (String, String) {
    match (member.region, cluster.stretch_ms) {
        (0, None) => Default::default(),
        (0, Some(round_trip)) => {
            // An election takes two round trips, and must end well before the next one begins.
            let heartbeat = round_trip.max(80);
            let election = (4 * round_trip).max(200);
            (
                format!("zone = {}\n", Value::from(&*member.site)),
                format!(
                    "\n[raft]\nheartbeat-ms = {heartbeat}\nelection-min-ms = {election}\nelection-max-ms = {}\n",
                    2 * election
                ),
            )
        }
        (WITNESS_REGION, _) => (
            format!("region = {WITNESS_REGION}\ncapacity = 0\n"),
            String::new(),
        ),
        (region, _) => {
            let names = Vec::from_iter(cluster.regions.iter().take(usize::from(region) + 1).cloned());
            (
                format!("region = {region}\n"),
                format!("regions = {}\n", Value::from(names)),
            )
        }
    }
}
