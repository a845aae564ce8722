//! The folder of a cluster, which stays with its operator.

use std::net::{IpAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_types::{NodeId, text};
use serde::{Deserialize, Serialize};

use super::{GATEWAY_PORT, address, read};

pub(super) const CLUSTER: &str = "cluster.toml";
pub(crate) const CA: &str = "ca.pem";
pub(crate) const ADMIN_TOKEN: &str = "admin-token";
pub(crate) const RUNNER_TOKEN: &str = "runner-token";
/// How long a command waits for a machine before it takes another one.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// The content of [`CLUSTER`]. Add only fields with a default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Cluster {
    pub(super) name: String,
    /// Tells it from other clusters of that name, also after its CA is replaced.
    pub(super) id: String,
    /// The number of nodes with which it is created.
    pub(super) first_nodes: u64,
    #[serde(default)]
    pub(super) await_restore: bool,
    #[serde(default)]
    pub(super) backup: String,
    pub(super) nodes: Vec<Member>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) host: String,
    /// It stays in the list, because an id is never reused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) retired: bool,
}

impl Member {
    pub(super) fn gateway(&self) -> String {
        format!("https://{}", address(&self.host, GATEWAY_PORT))
    }

    fn accepts_connections(&self) -> bool {
        let mut addresses = (self.host.as_str(), GATEWAY_PORT)
            .to_socket_addrs()
            .into_iter()
            .flatten();
        addresses.any(|address| TcpStream::connect_timeout(&address, CONNECT_MAX).is_ok())
    }
}

/// An IP address or a host name in its usual form.
pub(super) fn host(given: &str) -> Result<String, String> {
    let given = text::setting(given).trim_end_matches(',');
    let is_label = |label: &str| {
        (1..64).contains(&label.len())
            && label.trim_matches('-') == label
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    let ends_in_word = given
        .rsplit('.')
        .next()
        .is_some_and(|last| last.contains(char::is_alphabetic));
    match given.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if !ip.is_unspecified() && !ip.is_multicast() => Ok(ip.to_string()),
        Err(_) if given.len() <= 253 && ends_in_word && given.split('.').all(is_label) => {
            Ok(given.to_ascii_lowercase())
        }
        _ => Err(
            "write the IP address or the host name of one machine, without a port or a user, as in 10.0.0.1"
                .to_owned(),
        ),
    }
}

impl Cluster {
    pub(crate) fn read(dir: &Path) -> anyhow::Result<Self> {
        let path = dir.join(CLUSTER);
        let text = read(&path)?.with_context(|| format!("{} does not exist: --cluster and CLINCH_CLUSTER take the folder that `clinch init` has written", path.display()))?;
        let cluster: Self = toml::from_str(&text).with_context(|| path.display().to_string())?;
        cluster.check().with_context(|| path.display().to_string())?;
        Ok(cluster)
    }

    pub(super) fn check(&self) -> anyhow::Result<()> {
        ensure!(
            self.members().next().is_some(),
            "the cluster has no machine: give their addresses, as in `clinch init shop 10.0.0.1 10.0.0.2 10.0.0.3`"
        );
        for member in &self.nodes {
            ensure!(
                host(&member.host).as_ref() == Ok(&member.host),
                "{:?} is no IP address or host name",
                member.host
            );
        }
        Ok(())
    }

    pub(super) fn members(&self) -> impl Iterator<Item = &Member> {
        self.nodes.iter().filter(|member| !member.retired)
    }

    /// The URL of the gateway that a user means, if it is one of this cluster.
    pub(crate) fn gateway_named(&self, given: &str) -> Option<String> {
        let given = text::setting(given).trim_end_matches('/');
        let given = given.split_once("://").map_or(given, |(_, rest)| rest);
        self.members()
            .find(|member| member.host == given || address(&member.host, GATEWAY_PORT) == given)
            .map(Member::gateway)
    }

    /// If none is reachable, all of them: a request then says why.
    pub(crate) fn reachable_gateways(&self) -> Vec<String> {
        let reachable: Vec<String> = std::thread::scope(|scope| {
            let probes = Vec::from_iter(
                self.members()
                    .map(|member| scope.spawn(|| member.accepts_connections().then(|| member.gateway()))),
            );
            probes
                .into_iter()
                .filter_map(|probe| probe.join().ok()?)
                .collect()
        });
        if reachable.is_empty() {
            self.members().map(Member::gateway).collect()
        } else {
            reachable
        }
    }
}

pub(crate) fn read_token(dir: &Path, name: &str) -> anyhow::Result<String> {
    let path = dir.join(name);
    let text = read(&path)?.unwrap_or_default();
    let token = text::setting(&text);
    ensure!(
        !token.is_empty() && token.chars().all(|c| c.is_ascii_graphic()),
        "{} must have the token, and nothing else",
        path.display()
    );
    Ok(token.to_owned())
}
