//! The settings of a node, with defaults and units. They are validated once, when they are read.
//!
//! Programs build [`NodeConfig`] by its fields, so it gets no new ones: a new setting goes to `tuning`. `file` reads both from TOML and
//! from variables.

pub mod addresses;
pub mod file;
mod origins;
pub(crate) mod tokens;
pub(crate) mod tuning;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use clinch_raft::RaftConfig;
use clinch_shard::ProposerConfig;
use clinch_types::{NodeId, RegionId};
use serde::{Deserialize, Serialize};

pub use tokens::TokenConfig;

/// The configuration of a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct NodeConfig {
    /// The id of this node. Its certificate must have the same id, and no other node may ever have used it.
    pub node: NodeId,
    /// The folder for the data of this node. Nothing else may use it.
    pub data_dir: PathBuf,
    /// The folder with the certificates `ca.pem`, `node-<id>.pem` and `node-<id>.key`.
    pub cert_dir: PathBuf,
    /// The address on which the node listens for other nodes and Rust clients (QUIC, UDP).
    #[serde(deserialize_with = "addresses::one")]
    pub listen: SocketAddr,
    /// The address that other nodes and clients dial, as `host:port`. Default: `listen`.
    #[serde(default)]
    pub advertise: Option<String>,
    /// The addresses on which the gateway listens (HTTP). Default: none, so the node has no gateway.
    #[serde(default, deserialize_with = "addresses::several")]
    pub gateway: Vec<SocketAddr>,
    /// A label for nodes that may fail together, like a data centre. Replicas of a shard are placed in different zones
    /// where possible.
    #[serde(default)]
    pub zone: String,
    /// The region of the node. Default: 0.
    #[serde(default)]
    pub region: RegionId,
    /// The share of replicas relative to other nodes. A node with 2 gets twice as many as a node with 1; a node with 0
    /// holds no shards. Default: 1.
    #[serde(default = "default_capacity")]
    pub capacity: u32,
    /// The version of the application's code. A shard never moves from a node with a newer to one with an older
    /// version. Default: 0.
    #[serde(default)]
    pub code_version: u32,
    /// How the node creates or joins a cluster.
    #[serde(default)]
    pub cluster: ClusterConfig,
    /// Raft timings.
    #[serde(default)]
    pub raft: RaftConfig,
    /// How the effects of turns are batched into log entries.
    #[serde(default)]
    pub proposer: Arc<ProposerConfig>,
    /// The store of this node.
    #[serde(default)]
    pub storage: StorageConfig,
    /// The tokens that the gateway accepts. Without tokens it accepts every request, and may listen on loopback only.
    #[serde(default)]
    pub tokens: Vec<TokenConfig>,
    /// Limits and timeouts of the gateway.
    #[serde(default)]
    pub http: clinch_gateway::GatewayConfig,
    /// Let a gateway without tokens serve anybody: on addresses other than loopback, behind a proxy, or mounted in another server.
    /// Default: false.
    #[serde(default)]
    pub insecure: bool,
    /// Include the causes of internal errors in responses, for development. Otherwise only the log has them. Default:
    /// false.
    #[serde(default)]
    pub expose_errors: bool,
}

fn default_capacity() -> u32 {
    1
}

/// How a node creates or joins its cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct ClusterConfig {
    /// Create a new cluster if this node has no data, and its `backup.target` no backup. Set it on exactly one node.
    /// [`ClusterTuning::bootstrap_until`](crate::ClusterTuning::bootstrap_until) lets that expire. Default: false.
    pub bootstrap: bool,
    /// The name of a new cluster. Default: `clinch`.
    pub name: String,
    /// Number of nodes to wait for before the shards of a new cluster are placed (only read with `bootstrap`). Default:
    /// 1.
    pub expect_nodes: u32,
    /// Number of shards of a new cluster (only read with `bootstrap`). Each shard runs its actors on one processor at a time, and
    /// has its own batches, so few shards are faster until a processor is busy. `clinch shards split` makes more of them at any time,
    /// and the cluster does so for load or size. 0: one for each node of `expect-nodes`, at least 2, and more as nodes join. Default: 0.
    pub shards: u32,
    /// Number of replicas of each shard (only read with `bootstrap`). With fewer nodes there are fewer replicas, until further
    /// nodes join. If 1 is set and the first node is alone, the second node that joins changes this to 3. Default: 3.
    pub replicas: u8,
    /// Nodes through which to join an existing cluster, as `host:port`.
    pub join: Vec<String>,
}

impl ClusterConfig {
    /// The number of shards of a new cluster.
    pub(crate) fn shard_count(&self) -> u32 {
        match self.shards {
            0 => self.expect_nodes.max(2),
            chosen => chosen,
        }
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self {
            bootstrap: false,
            name: "clinch".into(),
            expect_nodes: 1,
            shards: 0,
            replicas: 3,
            join: Vec::new(),
        }
    }
}

/// The store of one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
pub struct StorageConfig {
    /// Time between two checkpoints, in ms. It is up to six times as long while many small keys are written, and
    /// shorter when much data waits. Each checkpoint writes a changed actor once. A restart replays the log since the last checkpoint. Default: 5,000.
    pub checkpoint_ms: u64,
    /// Cache of the state store, in MiB; either engine uses about three times as much memory. Other
    /// states of sleeping actors are read from disk or from the kernel's cache. Default: 0, which means a share of `memory-mib`.
    pub cache_mib: u64,
    /// Log that each shard keeps for replicas that lag behind, in MiB. Default: 16.
    pub retain_mib: u64,
}

impl Default for StorageConfig {
    fn default() -> Self {
        Self {
            checkpoint_ms: 5000,
            cache_mib: 0,
            retain_mib: 16,
        }
    }
}

/// An error in a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The heartbeat interval is too long: two lost heartbeats would start an election.
    #[error(
        "raft.election-min-ms ({election_min_ms}) must be at least twice raft.heartbeat-ms ({heartbeat_ms}), which must not be 0"
    )]
    Heartbeat {
        /// The configured value.
        heartbeat_ms: u64,
        /// The configured value.
        election_min_ms: u64,
    },
    /// The range of the random timeout must not be empty.
    #[error(
        "raft.election-max-ms ({election_max_ms}) must be greater than raft.election-min-ms ({election_min_ms})"
    )]
    Election {
        /// The configured value.
        election_min_ms: u64,
        /// The configured value.
        election_max_ms: u64,
    },
    /// A number outside its range.
    #[error("{name} is {value}, it must be between {min} and {max}")]
    Range {
        /// The name of the setting.
        name: &'static str,
        /// The configured value.
        value: u64,
        /// The lowest allowed value.
        min: u64,
        /// The highest allowed value.
        max: u64,
    },
    /// An open gateway without tokens: every client that reaches the port would have full access.
    #[error(
        "gateway address {address} is not loopback and there are no tokens: add [[tokens]], use 127.0.0.1, or set insecure = true. If the cluster has tokens, set auth = \"tokens\""
    )]
    OpenGateway {
        /// The address.
        address: SocketAddr,
    },
    /// A wildcard address without `advertise`: other nodes cannot dial it.
    #[error(
        "listen is {listen}, which other nodes cannot dial: set advertise = \"HOST:PORT\" to an address of this machine"
    )]
    NoAddress {
        /// The configured value.
        listen: SocketAddr,
    },
    /// The advertised address cannot be dialled.
    #[error("advertise is {value:?}, it must be HOST:PORT")]
    Advertised {
        /// The configured value.
        value: String,
    },
    /// A gateway setting.
    #[error("http: {0}")]
    Gateway(clinch_gateway::ConfigError),
    /// The node neither creates nor joins a cluster.
    #[error(
        "a node needs either cluster.bootstrap = true (the first node) or cluster.join = [\"host:port\"] (every other node)"
    )]
    NoWayIn,
    /// The node would both create and join a cluster.
    #[error(
        "cluster.bootstrap and cluster.join exclude each other: only the first node of a cluster bootstraps it"
    )]
    TwoWaysIn,
}

impl NodeConfig {
    /// The configuration of a node with these values, and the defaults of a configuration file for all others.
    pub fn new(
        node: NodeId,
        data_dir: impl Into<PathBuf>,
        cert_dir: impl Into<PathBuf>,
        listen: SocketAddr,
    ) -> Self {
        Self {
            node,
            data_dir: data_dir.into(),
            cert_dir: cert_dir.into(),
            listen,
            advertise: None,
            gateway: Vec::new(),
            zone: String::new(),
            region: RegionId::default(),
            capacity: default_capacity(),
            code_version: 0,
            cluster: ClusterConfig::default(),
            raft: RaftConfig::default(),
            proposer: Arc::default(),
            storage: StorageConfig::default(),
            tokens: Vec::new(),
            http: Default::default(),
            insecure: false,
            expose_errors: false,
        }
    }

    /// Returns the configuration if it is valid.
    ///
    /// # Errors
    /// Names the setting, its value and the rule that it breaks.
    pub fn validate(self) -> Result<Self, ConfigError> {
        self.validate_with(&tuning::Tuning::default())
    }

    /// Whether the gateway requires tokens, whatever the cluster has.
    #[doc(hidden)]
    pub fn requires_tokens(&self, tuning: &tuning::Tuning) -> bool {
        !self.tokens.is_empty() || tuning.auth == tuning::Auth::Tokens
    }

    /// As [`NodeConfig::validate`], for a node with these further settings.
    #[doc(hidden)]
    pub fn validate_with(self, tuning: &tuning::Tuning) -> Result<Self, ConfigError> {
        let RaftConfig {
            heartbeat_ms,
            election_min_ms,
            election_max_ms,
        } = self.raft;
        if heartbeat_ms == 0 || election_min_ms < 2 * heartbeat_ms {
            return Err(ConfigError::Heartbeat {
                heartbeat_ms,
                election_min_ms,
            });
        }
        if election_max_ms <= election_min_ms {
            return Err(ConfigError::Election {
                election_min_ms,
                election_max_ms,
            });
        }
        let proposer = &self.proposer;
        let ranges = [
            ("cluster.shards", u64::from(self.cluster.shards), 0, 1024),
            ("cluster.replicas", u64::from(self.cluster.replicas), 1, 7),
            (
                "cluster.expect-nodes",
                u64::from(self.cluster.expect_nodes),
                1,
                1000,
            ),
            ("capacity", u64::from(self.capacity), 0, 1_000),
            (
                "proposer.batch-turns-max",
                proposer.batch_turns_max as u64,
                1,
                65_536,
            ),
            (
                "proposer.batch-bytes-max",
                proposer.batch_bytes_max as u64,
                1024,
                4 << 20,
            ),
            ("proposer.queue-max", proposer.queue_max as u64, 1, 1 << 20),
            ("storage.checkpoint-ms", self.storage.checkpoint_ms, 10, 60_000),
            ("storage.cache-mib", self.storage.cache_mib, 0, 1 << 20),
            ("storage.retain-mib", self.storage.retain_mib, 1, 1 << 16),
        ];
        for (name, value, min, max) in ranges {
            if !(min..=max).contains(&value) {
                return Err(ConfigError::Range {
                    name,
                    value,
                    min,
                    max,
                });
            }
        }
        match &self.advertise {
            Some(value) => {
                let port = value.rsplit_once(':').filter(|(host, _)| !host.is_empty());
                if port.is_none_or(|(_, port)| port.parse::<u16>().is_err()) {
                    return Err(ConfigError::Advertised { value: value.clone() });
                }
            }
            None if self.listen.ip().is_unspecified() => {
                return Err(ConfigError::NoAddress { listen: self.listen });
            }
            None => {}
        }
        if let Some(&address) = self.gateway.iter().find(|a| !a.ip().is_loopback())
            && !self.insecure
            && !self.requires_tokens(tuning)
        {
            return Err(ConfigError::OpenGateway { address });
        }
        self.http.clone().validate().map_err(ConfigError::Gateway)?;
        match (self.cluster.bootstrap, self.cluster.join.is_empty()) {
            (false, true) => Err(ConfigError::NoWayIn),
            (true, false) => Err(ConfigError::TwoWaysIn),
            _ => Ok(self),
        }
    }

    /// The address that other nodes and clients dial.
    pub fn advertised(&self) -> String {
        self.advertise.clone().unwrap_or_else(|| self.listen.to_string())
    }

    /// The URL at which other machines reach the first gateway.
    pub(crate) fn gateway_url(&self) -> Option<String> {
        let first = *self.gateway.first()?;
        let url = addresses::gateway_url(first, &self.advertised());
        let needs_tls = self.http.cert.is_some() && !first.ip().is_loopback();
        Some(if needs_tls {
            url.replacen("http", "https", 1)
        } else {
            url
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sound() -> NodeConfig {
        let text = r#"
            node = 1
            data-dir = "d"
            cert-dir = "c"
            listen = "127.0.0.1:7420"
            [cluster]
            bootstrap = true
        "#;
        toml::from_str(text).unwrap()
    }

    #[test]
    fn relations_between_settings_are_checked_and_named() {
        assert!(sound().validate().is_ok());
        let mut config = sound();
        config.raft.election_min_ms = 100;
        assert_eq!(
            config.validate(),
            Err(ConfigError::Heartbeat {
                heartbeat_ms: 80,
                election_min_ms: 100
            })
        );
        let mut config = sound();
        config.cluster.join = vec!["a:1".into()];
        assert_eq!(config.validate(), Err(ConfigError::TwoWaysIn));
        let mut config = sound();
        config.listen = "0.0.0.0:7420".parse().unwrap();
        let error = config.clone().validate().unwrap_err().to_string();
        assert!(
            error.contains("0.0.0.0:7420") && error.contains("advertise"),
            "{error}"
        );
        for (advertise, sound) in [
            ("foo", false),
            (":1", false),
            ("a:70000", false),
            ("a.example:7420", true),
        ] {
            config.advertise = Some(advertise.into());
            assert_eq!(config.clone().validate().is_ok(), sound, "{advertise}");
        }
        config.gateway = vec!["0.0.0.0:6420".parse().unwrap()];
        assert!(matches!(config.validate(), Err(ConfigError::OpenGateway { .. })));
        let mut config = sound();
        config.cluster.shards = 2000;
        let error = config.validate().unwrap_err().to_string();
        assert_eq!(error, "cluster.shards is 2000, it must be between 0 and 1024");
    }

    #[test]
    fn every_number_is_checked_at_both_ends_and_named_with_its_limits() {
        for (name, min, max) in [
            ("cluster.shards", 0, 1024),
            ("cluster.replicas", 1, 7),
            ("cluster.expect-nodes", 1, 1000),
            ("capacity", 0, 1000),
            ("proposer.batch-turns-max", 1, 65_536),
            ("proposer.batch-bytes-max", 1024, 4 << 20),
            ("proposer.queue-max", 1, 1 << 20),
            ("storage.checkpoint-ms", 10, 60_000),
            ("storage.cache-mib", 0, 1 << 20),
            ("storage.retain-mib", 1, 1 << 16),
        ] {
            let with = |value: i64| {
                let mut table = toml::Table::try_from(sound()).unwrap();
                let mut place = &mut table;
                let (sections, setting) = name.rsplit_once('.').unwrap_or(("", name));
                if !sections.is_empty() {
                    place = place[sections].as_table_mut().unwrap();
                }
                assert!(place.insert(setting.to_owned(), value.into()).is_some(), "{name}");
                table.try_into::<NodeConfig>().unwrap().validate()
            };
            for value in [min, max] {
                assert!(with(value).is_ok(), "{name} = {value}");
            }
            for value in [min - 1, max + 1].into_iter().filter(|value| *value >= 0) {
                let error = with(value).unwrap_err().to_string();
                assert_eq!(
                    error,
                    format!("{name} is {value}, it must be between {min} and {max}")
                );
            }
        }
        let mut config = sound();
        config.raft.election_min_ms = 2 * config.raft.heartbeat_ms;
        config.raft.election_max_ms = config.raft.election_min_ms;
        let error = config.clone().validate().unwrap_err().to_string();
        assert_eq!(
            error,
            "raft.election-max-ms (160) must be greater than raft.election-min-ms (160)"
        );
        config.raft.election_max_ms += 1;
        assert!(config.validate().is_ok());
    }

    #[test]
    fn unknown_settings_are_refused() {
        let error = toml::from_str::<NodeConfig>("nod = 1").unwrap_err().to_string();
        assert!(error.contains("nod"), "{error}");
    }
}
