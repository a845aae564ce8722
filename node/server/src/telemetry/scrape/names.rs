//! The help text of each metric, and the buckets of histograms. The crate that records a metric has its name in `metric_names.rs`.

const SECONDS: &[f64] = &[
    0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0,
];
const BYTES: &[f64] = &[
    256.0,
    1024.0,
    4096.0,
    16_384.0,
    65_536.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
];
const TURNS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 1024.0, 4096.0];

#[rustfmt::skip]
pub(super) const COUNTERS: &[(&str, &str)] = &[
    ("clinch_call_retries_total", "Calls that were sent again, by reason."),
    ("clinch_gateway_connections_refused_total", "HTTP connections beyond a limit."),
    ("clinch_gateway_connections_unread_total", "Connections that were closed because of http.max-unread-bytes."),
    ("clinch_gateway_requests_shed_total", "Requests that were refused because of a limit."),
    ("clinch_gateway_requests_total", "Answered HTTP requests, by class of their status."),
    ("clinch_log_lines_dropped_total", "Lines of the log that were dropped, because its reader was too slow."),
    ("clinch_scrub_passes_total", "Completed passes of the scrub over all replicas of this node."),
    ("clinch_shard_leader_swaps_total", "Swaps of the leaders of two shards because of their load."),
    ("clinch_shard_owner_changes_total", "Shards that this node has taken over."),
    ("clinch_spans_dropped_total", "Spans that did not reach the collector."),
    ("clinch_storage_checkpoint_keys_total", "Keys that checkpoints have written to the state store."),
    ("clinch_storage_failures_total", "Failures of the disk, after which the node ends."),
    ("clinch_storage_repairs_total", "Damaged state stores and logs that were set aside at the start."),
    ("clinch_storage_snapshot_installs_total", "Snapshots that were installed."),
    ("clinch_transport_accepts_total", "Incoming QUIC connections, by result."),
    ("clinch_transport_calls_total", "Completed requests to other nodes, by result."),
    ("clinch_transport_connections_malformed_total", "QUIC connections whose peer broke the protocol."),
    ("clinch_transport_dials_total", "Attempts to connect to other nodes, by result."),
    ("clinch_transport_requests_total", "Requests from other nodes and Rust clients, by class."),
    ("clinch_turns_blocking_total", "Turns that blocked their thread."),
];

#[rustfmt::skip]
pub(super) const GAUGES: &[(&str, &str)] = &[
    ("clinch_copy_age_seconds", "Time since the copy of a shard of another region last had every acknowledged write."),
    ("clinch_gateway_connections", "Open HTTP connections."),
    ("clinch_gateway_sockets", "Open WebSockets."),
    ("clinch_memory_budget_bytes", "The memory budget of this node."),
    ("clinch_memory_used_bytes", "The memory that counts against the budget."),
    ("clinch_replicas", "Replicas that this node has or should have."),
    ("clinch_sends_undelivered", "Sends that wait after an error or have failed, by status, target, action and cause."),
    ("clinch_transport_connections", "Open QUIC connections, by the side that dialled."),
];

/// With the upper bounds of their buckets.
#[rustfmt::skip]
pub(super) const HISTOGRAMS: &[(&str, &str, &[f64])] = &[
    ("clinch_gateway_action_duration_seconds", "Time from the end of the body of an action to its answer.", SECONDS),
    ("clinch_shard_batch_turns", "Turns in one entry of the log.", TURNS),
    ("clinch_storage_log_batch_bytes", "Size of one write of the log.", BYTES),
    ("clinch_storage_log_sync_duration_seconds", "Time of one write and sync of the log.", SECONDS),
];

/// The name and the help text of a gauge that is computed for each request of `/metrics`.
pub(crate) type Computed = (&'static str, &'static str);

pub(crate) const READY: Computed = ("clinch_ready", "1 if /ready answers 200, otherwise 0.");
pub(crate) const NODE_PROBLEM: Computed = (
    "clinch_node_problem",
    "1 while this node has a problem of this kind, otherwise 0.",
);
pub(crate) const DISK_FREE: Computed = (
    "clinch_disk_free_bytes",
    "Free space on the file system of the data directory.",
);
pub(crate) const DISK_SIZE: Computed = (
    "clinch_disk_size_bytes",
    "Size of the file system of the data directory.",
);
pub(crate) const CERTIFICATE_END: Computed = (
    "clinch_certificate_expiry_timestamp_seconds",
    "When a certificate that this node uses expires, in seconds since 1970.",
);
pub(crate) const AUTOMATIC_BACKUPS: Computed = (
    "clinch_automatic_backups",
    "1 if automatic backups are turned on.",
);
pub(crate) const LAST_BACKUP: Computed = (
    "clinch_last_backup_timestamp_seconds",
    "Time of the newest cut that a backup has stored, in seconds since 1970. 0 if there is none.",
);
pub(crate) const QUIET: Computed = (
    "clinch_quiet",
    "1 from the start of a cluster that is to be restored until `clinch resume`, otherwise 0.",
);
pub(crate) const NODES: Computed = ("clinch_nodes", "Members of the cluster.");
pub(crate) const NODES_DOWN: Computed = ("clinch_nodes_down", "Members of the cluster that do not answer.");
pub(crate) const VIEW_LAG: Computed = (
    "clinch_view_lag_seconds",
    "The longest time since a view on this node was current.",
);
pub(crate) const VIEW_UNREADABLE: Computed = (
    "clinch_view_unreadable_actors",
    "Actors that the views on this node lack, because they cannot be read.",
);
pub(crate) const VIEW_BYTES: Computed = (
    "clinch_view_bytes",
    "Size of the files of the views on this node.",
);
pub(crate) const RUNNERS: Computed = (
    "clinch_runners",
    "Runners of TypeScript actors that are connected to this node.",
);
pub(super) const RUNNER_MISSING: Computed = (
    "clinch_runner_missing",
    "1 if actors of this type have work, and their pool has no runner for them.",
);
pub(crate) const HOSTED_ACTORS: Computed = (
    "clinch_hosted_actors",
    "Actors that the runners of this node run.",
);
pub(super) const ACTOR_CALLS: Computed = ("clinch_actor_calls_total", "Answered calls, by actor type.");
pub(super) const ACTOR_CALL_ERRORS: Computed = (
    "clinch_actor_call_errors_total",
    "Calls that were answered with any error, by actor type.",
);
pub(super) const ACTOR_CALL_DURATION: Computed = (
    "clinch_actor_call_duration_seconds",
    "Time from the arrival of a call to its answer, by actor type.",
);
pub(super) const ACTOR_FAILURES: Computed = (
    "clinch_actor_failures_total",
    "Failures of the code of actors, by actor type and kind.",
);
pub(super) const ACTOR_STUCK_TURNS: Computed = (
    "clinch_actor_stuck_turns",
    "Turns that have run for more than 10 seconds, by actor type.",
);
pub(super) const SENDS_PENDING: Computed = (
    "clinch_sends_pending",
    "Sends that have neither arrived nor failed, by the type of their target.",
);
pub(super) const SENDS_OLDEST_AGE: Computed = (
    "clinch_sends_oldest_age_seconds",
    "Age of the oldest pending send, by the type of its target.",
);
pub(crate) const SHARDS: Computed = ("clinch_shards", "Shards of the cluster.");
pub(crate) const SHARDS_WITHOUT_OWNER: Computed = (
    "clinch_shards_without_owner",
    "Shards that have no owner, or no majority of replicas, as this node sees it.",
);
