//! The folder of a cluster, which stays with its operator.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clinch_client::Trust;
use clinch_types::{NodeId, WallMs, text};
use serde::{Deserialize, Serialize};

use super::{GATEWAY_PORT, address, read};
use crate::ask::{Reach, get};

pub(super) const CLUSTER: &str = "cluster.toml";
pub(crate) const CA: &str = "ca.pem";
pub(crate) const ADMIN_TOKEN: &str = "admin-token";
pub(crate) const RUNNER_TOKEN: &str = "runner-token";
/// How long a command waits for a machine before it takes another one.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The content of [`CLUSTER`]. Add only fields with a default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Cluster {
    pub(super) name: String,
    /// Tells it from other clusters of that name, also after its CA is replaced.
    pub(super) id: String,
    /// The time of the last `init`. It orders the bundles.
    #[serde(default)]
    pub(super) written: WallMs,
    /// The earlier values of `written`, oldest first. Releases before 0.1.2 do not keep them.
    #[serde(default)]
    pub(super) history: Vec<WallMs>,
    /// How long new certificates are valid, in seconds.
    pub(super) validity_s: Option<u64>,
    /// The number of nodes with which its first region is created.
    pub(super) first_nodes: u64,
    #[serde(default)]
    pub(super) await_restore: bool,
    /// Whether its runner token is only for the namespace `default`. In the folders of releases before 0.2.0, it is for all.
    #[serde(default)]
    pub(super) limits_runner_token: bool,
    #[serde(default)]
    pub(super) backup: String,
    /// The names of the regions, in the order of their numbers. Empty if it has one without a name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) regions: Vec<String>,
    /// The longest round trip between the sites of a stretch cluster.
    pub(super) stretch_ms: Option<u64>,
    pub(super) nodes: Vec<Member>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: NodeId,
    pub(super) host: String,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) region: u16,
    /// Its site in a stretch cluster.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) site: String,
    /// It stays in the list, because an id is never reused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) retired: bool,
    /// Its bundles have no certificate, from `--recover` until `--renew`.
    #[serde(
        default,
        rename = "keeps-certificate",
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub(super) keeps_certificate: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Member {
    pub(super) fn gateway(&self) -> String {
        format!("https://{}", address(&self.host, GATEWAY_PORT))
    }

    /// How fit its gateway is for a command; 0 is best.
    async fn rank(&self, reach: &Reach) -> u8 {
        match get(&self.gateway(), "/ready", None, reach).await {
            Ok(answer) if answer.status == 200 => 0,
            // A node that is in its cluster can say what that lacks.
            Ok(answer) if super::peers::has_entered(&answer) => 1,
            Ok(_) => 2,
            Err(_) => 3,
        }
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
        let text = read(&path)?.with_context(|| {
            format!(
                "{} does not exist: \
                 --cluster and CLINCH_CLUSTER take the folder that `clinch init` has written",
                path.display()
            )
        })?;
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

    pub(super) fn members_in(&self, region: u16) -> impl Iterator<Item = &Member> {
        self.members().filter(move |member| member.region == region)
    }

    /// The node that creates the cluster. Node 1 may be retired before that, because of a wrong address.
    pub(super) fn founder(&self) -> Option<NodeId> {
        self.members_in(0).map(|member| member.id).min()
    }

    /// Whether the folder may have written the bundles of that time. Another copy of it has a different history.
    pub(super) fn descends_from(&self, written: WallMs) -> bool {
        written == self.written
            || self.history.contains(&written)
            || self.history.first().is_none_or(|first| written < *first)
    }

    /// The URL of the gateway that a user means, if it is one of this cluster.
    pub(crate) fn gateway_named(&self, given: &str) -> Option<String> {
        let given = text::setting(given).trim_end_matches('/');
        let given = given.split_once("://").map_or(given, |(_, rest)| rest);
        self.members()
            .find(|member| member.host == given || address(&member.host, GATEWAY_PORT) == given)
            .map(Member::gateway)
    }

    /// The gateways that are ready, or else the next best ones.
    pub(crate) fn best_gateways(&self, trust: &Trust) -> Vec<String> {
        let reach = Reach {
            trust: trust.clone(),
            timeout: ANSWER_MAX,
        };
        let probes = futures_util::future::join_all(self.members().map(|member| member.rank(&reach)));
        let ranks = tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(probes));
        let best = self
            .members()
            .zip(&ranks)
            .filter(|(_, rank)| Some(*rank) == ranks.iter().min());
        best.map(|(member, _)| member.gateway()).collect()
    }
}

/// Reads a token. If its file is missing, it writes a new one that only the owner can read.
pub(crate) fn ensure_token(dir: &Path, name: &str) -> anyhow::Result<String> {
    if !dir.join(name).exists() {
        super::write(
            &dir.join(name),
            super::init::random()? + "\n",
            super::SECRET,
            None,
        )?;
    }
    read_token(dir, name)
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
