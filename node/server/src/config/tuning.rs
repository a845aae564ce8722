//! Settings that are not part of [`NodeConfig`](crate::NodeConfig).
//!
//! Programs construct `NodeConfig` field by field, so a new field would break them. New settings therefore go here.
//! They are in the same configuration file, and programs start from [`Tuning::default`].

use std::path::PathBuf;
use std::time::Duration;

use clinch_gateway::Network;
use clinch_storage::Engine;
use clinch_types::WallMs;
use serde::{Deserialize, Serialize};

use super::ConfigError;

/// The smallest memory budget.
pub(crate) const MEMORY_MIB_MIN: u64 = 128;

/// Additional settings of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct Tuning {
    /// The name of the node's region, instead of its number in `NodeConfig::region`. In the file, both are the setting `region`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
    /// When the gateway requires tokens. Default: [`Auth::Auto`].
    pub auth: Auth,
    /// The filter of the log, as in `info,openraft=debug`. A program with its own subscriber of `tracing` keeps its own filter.
    /// Default: empty, which means `info`.
    pub log: String,
    /// Whether spans have the keys of actors, besides their ids. Default: false.
    pub trace_keys: bool,
    /// Whether the node serves the example actors, if its program has them. Default: true.
    pub example_actors: bool,
    /// Actor types whose writes may delete stored fields that the code does not know, for emergencies. Default: none.
    pub drop_unknown_fields: Vec<String>,
    /// The memory budget of the process, in MiB. Default: 0, which means three quarters of the machine or of its container.
    pub memory_mib: u64,
    /// Settings of the section `backup`.
    pub backup: BackupTuning,
    /// Additional settings of the section `cluster`.
    pub cluster: ClusterTuning,
    /// Additional settings of the section `http`.
    pub http: HttpTuning,
    /// Settings of the section `moves`.
    pub moves: MovesTuning,
    /// Additional settings of the section `raft`.
    pub raft: RaftTuning,
    /// Settings of the section `runners`.
    pub runners: RunnersTuning,
    /// Additional settings of the section `storage`.
    pub storage: StorageTuning,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            region: None,
            auth: Auth::default(),
            log: String::new(),
            trace_keys: false,
            example_actors: true,
            drop_unknown_fields: Vec::new(),
            memory_mib: 0,
            backup: BackupTuning::default(),
            cluster: ClusterTuning::default(),
            http: HttpTuning::default(),
            moves: MovesTuning::default(),
            raft: RaftTuning::default(),
            runners: RunnersTuning::default(),
            storage: StorageTuning::default(),
        }
    }
}

/// Settings of the section `backup`: the backups that the cluster takes itself.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct BackupTuning {
    /// A folder or `s3://bucket/prefix`, until `clinch set backup` replaces it. Default: empty, which means no backups.
    pub target: String,
    /// A file with the `AWS_*` variables for a bucket, as lines `NAME=value`. It is read at each attempt, if it exists. Default: none.
    pub keys: Option<PathBuf>,
}

/// The values of `auth`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum Auth {
    /// If the configuration has tokens, or the cluster has ever had one.
    #[default]
    Auto,
    /// Always. The gateway may listen on any address, although its configuration has no tokens.
    Tokens,
}

/// Additional settings of the section `cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct ClusterTuning {
    /// Time in seconds after which a node that does not answer is replaced: other nodes get its replicas, if there are any
    /// without. Default: 300.
    pub replace_after_s: u64,
    /// Time in seconds for which all nodes must have run this release before the cluster gets the newest data layout. Until then a
    /// downgrade works. Default: 86,400.
    pub raise_layout_after_s: u64,
    /// MiB of data above which a shard is split, if the data are spread over many actors. Default: 4,096.
    pub split_above_mib: u64,
    /// Until when `ClusterConfig::bootstrap` may create a cluster. In the file, both are the setting `cluster.bootstrap`. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap_until: Option<WallMs>,
    /// Whether the cluster that this node creates places no shards, and waits for `clinch restore`. Default: false.
    pub await_restore: bool,
    /// The names of the regions, from number 0 on. If this node's region is among them and has no shards, it gets them as soon as
    /// `cluster.expect-nodes` of its nodes are up. Default: none.
    pub regions: Vec<String>,
    /// Whether this node votes at once after its address has changed. Unsafe if a clone of it can run. Default: false.
    pub trust_new_address: bool,
    /// Time over which the loads of shards are averaged, before their leaderships follow them. Their sizes are asked for six times in this
    /// time. Not a setting: tests shorten it.
    #[doc(hidden)]
    #[serde(skip)]
    pub load_average: Duration,
}

/// Additional settings of the section `http`, for a gateway behind a load balancer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct HttpTuning {
    /// Addresses and networks of proxies whose `X-Forwarded-For` names the client, for the limits of an address. Default: none.
    pub trusted_proxies: Vec<Network>,
    /// Time in ms for which a node answers `/ready` with 503 and still serves, before it stops on SIGTERM. Default: 5,000.
    pub stop_delay_ms: u64,
}

/// Settings of the section `moves`: how replicas are copied to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct MovesTuning {
    /// MiB per second of snapshots that this node sends at most, and as many that it receives. Default: 32.
    pub bandwidth_mib: u64,
}

/// Additional settings of the section `raft`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct RaftTuning {
    /// Whether an owner may answer reads without asking the other replicas, for 320 ms after a majority confirmed it.
    /// Turn it on only if no host pauses a machine without its clock noticing, as for snapshots and live migration.
    /// Default: false, so a majority confirms each read.
    pub leases: bool,
}

/// Settings of the section `runners`: the processes that run TypeScript actors.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct RunnersTuning {
    /// Whether this node refuses runners without the preload, which may lose the last second of an actor's state. Default: false.
    pub require_durable: bool,
}

/// Additional settings of the section `storage`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct StorageTuning {
    /// Maximum size of the log on disk, over all shards, in MiB. Near this limit, a replica that is too far behind gets
    /// a snapshot instead of the log. Default: 2,048.
    pub log_mib: u64,
    /// The database under the state store. Default: [`StorageEngine::Auto`].
    pub engine: StorageEngine,
    /// Free disk space below which no data are added, in MiB. At most a quarter of the disk is reserved. Default: 512.
    pub reserve_mib: u64,
    /// MiB per second that the scrub reads at most. 0 turns it off. Default: 4.
    pub scrub_mib: u64,
    /// Maximum size of the file with the views of one namespace, in MiB. Default: 4,096.
    pub views_mib: u64,
    /// Whether a start verifies the state store. Without that, a node serves damaged data. Default: true.
    pub verify: bool,
}

/// The values of `storage.engine`. A data directory that is in redb stays there, whatever the setting says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StorageEngine {
    /// sled on ext4, XFS and tmpfs; redb on all other file systems.
    Auto,
    /// sled. The node does not start where a power cut could damage it.
    Sled,
    /// redb. Data in sled are copied at the next start.
    Redb,
}

impl StorageEngine {
    /// The engine that the setting demands.
    #[doc(hidden)]
    pub fn wanted(self) -> Option<Engine> {
        match self {
            Self::Auto => None,
            Self::Sled => Some(Engine::Sled),
            Self::Redb => Some(Engine::Redb),
        }
    }
}

impl Default for ClusterTuning {
    fn default() -> Self {
        Self {
            replace_after_s: 300,
            raise_layout_after_s: 24 * 3600,
            split_above_mib: 4096,
            bootstrap_until: None,
            await_restore: false,
            regions: Vec::new(),
            trust_new_address: false,
            load_average: Duration::from_secs(60),
        }
    }
}

impl Default for HttpTuning {
    fn default() -> Self {
        Self {
            trusted_proxies: Vec::new(),
            stop_delay_ms: 5000,
        }
    }
}

impl Default for MovesTuning {
    fn default() -> Self {
        Self { bandwidth_mib: 32 }
    }
}

impl Default for StorageTuning {
    fn default() -> Self {
        Self {
            log_mib: 2048,
            engine: StorageEngine::Auto,
            reserve_mib: 512,
            scrub_mib: 4,
            views_mib: 4096,
            verify: true,
        }
    }
}

impl Tuning {
    /// Checks every value.
    ///
    /// # Errors
    /// Names the setting, its value and the allowed range.
    pub fn validate(mut self) -> Result<Self, ConfigError> {
        for (name, &mut value, min, max) in self.ranges() {
            if !(min..=max).contains(&value) {
                return Err(ConfigError::Range {
                    name,
                    value,
                    min,
                    max,
                });
            }
        }
        Ok(self)
    }

    /// Replaces each value that would fail the start by its default, with a warning.
    pub(crate) fn reset_invalid(&mut self) {
        let mut defaults = Self::default();
        for ((name, value, min, max), (_, default, ..)) in self.ranges().into_iter().zip(defaults.ranges()) {
            if !(min..=max).contains(value) {
                crate::warn!("`{name} = {value}` is ignored: choose a value from {min} to {max}");
                *value = *default;
            }
        }
        if let Err(error) = crate::telemetry::log_filter::parse(&self.log) {
            crate::warn!("`log` is ignored: {error:#}");
            self.log = defaults.log;
        }
    }

    /// The name, the value, the minimum and the maximum of each number.
    fn ranges(&mut self) -> Vec<(&'static str, &mut u64, u64, u64)> {
        let least = if self.memory_mib == 0 { 0 } else { MEMORY_MIB_MIN };
        vec![
            ("memory-mib", &mut self.memory_mib, least, 1 << 24),
            ("storage.log-mib", &mut self.storage.log_mib, 64, 1 << 20),
            ("storage.reserve-mib", &mut self.storage.reserve_mib, 0, 1 << 20),
            ("storage.scrub-mib", &mut self.storage.scrub_mib, 0, 1 << 20),
            ("storage.views-mib", &mut self.storage.views_mib, 1, 1 << 20),
            (
                "cluster.replace-after-s",
                &mut self.cluster.replace_after_s,
                1,
                30 * 24 * 3600,
            ),
            (
                "cluster.raise-layout-after-s",
                &mut self.cluster.raise_layout_after_s,
                0,
                365 * 24 * 3600,
            ),
            (
                "cluster.split-above-mib",
                &mut self.cluster.split_above_mib,
                1,
                1 << 20,
            ),
            ("http.stop-delay-ms", &mut self.http.stop_delay_ms, 0, 600_000),
            ("moves.bandwidth-mib", &mut self.moves.bandwidth_mib, 1, 1 << 20),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_cannot_hold_a_few_segments_is_refused_by_name() {
        let mut tuning = Tuning::default().validate().expect("the defaults are valid");
        tuning.storage.log_mib = 8;
        let error = tuning.validate().expect_err("too small").to_string();
        assert!(
            error.contains("storage.log-mib") && error.contains("64"),
            "{error}"
        );
    }

    #[test]
    fn a_file_with_settings_of_the_cluster_does_not_change_how_loads_are_averaged() {
        let tuning: Tuning = serde_json::from_str(r#"{"cluster": {"replace-after-s": 7}}"#).expect("valid");
        assert_eq!(tuning.cluster.replace_after_s, 7);
        assert_eq!(tuning.cluster.load_average, ClusterTuning::default().load_average);
    }
}
