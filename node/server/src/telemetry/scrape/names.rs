//! The conventional name and the help text of each metric.

/// A metric of a crate of this workspace, and the name that it has beside its own.
pub(super) struct Twin {
    /// The name in the `metric_names.rs` of its crate, with `_` for `.`.
    pub(super) of: &'static str,
    pub(super) name: &'static str,
    pub(super) help: &'static str,
    /// The upper bounds of its buckets, if it is a histogram.
    pub(super) bounds: &'static [f64],
}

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

const fn twin(of: &'static str, name: &'static str, help: &'static str) -> Twin {
    histogram(of, name, help, &[])
}

const fn histogram(of: &'static str, name: &'static str, help: &'static str, bounds: &'static [f64]) -> Twin {
    Twin {
        of,
        name,
        help,
        bounds,
    }
}

/// The twin of the metric with this name.
pub(super) fn twin_of(name: &str) -> Option<&'static Twin> {
    let plain = || name.bytes().map(|byte| if byte == b'.' { b'_' } else { byte });
    TWINS
        .iter()
        .find(|twin| twin.of.len() == name.len() && plain().eq(twin.of.bytes()))
}

#[rustfmt::skip]
const TWINS: &[Twin] = &[
    twin("client_call_retries", "clinch_call_retries_total", "Calls that were sent again, by reason."),
    histogram("gateway_action_seconds", "clinch_gateway_action_duration_seconds", "Time from the end of the body of an action to its answer.", SECONDS),
    twin("gateway_connections_count", "clinch_gateway_connections", "Open HTTP connections."),
    twin("gateway_connections_refused_count", "clinch_gateway_connections_refused_total", "HTTP connections beyond a limit."),
    twin("gateway_connections_unread_count", "clinch_gateway_connections_unread_total", "Connections that were closed because of http.max-unread-bytes."),
    twin("gateway_requests_count", "clinch_gateway_requests_total", "Answered HTTP requests, by class of their status."),
    twin("gateway_requests_shed_count", "clinch_gateway_requests_shed_total", "Requests that were refused because of a limit."),
    twin("gateway_sockets_count", "clinch_gateway_sockets", "Open WebSockets."),
    twin("node_copy_age_seconds", "clinch_copy_age_seconds", "Time since the copy of a shard of another region last had every acknowledged write."),
    twin("node_memory_budget_bytes", "clinch_memory_budget_bytes", "The memory budget of this node."),
    twin("node_memory_used_bytes", "clinch_memory_used_bytes", "The memory that counts against the budget."),
    twin("node_replicas_count", "clinch_replicas", "Replicas that this node has or should have."),
    twin("node_scrub_passes", "clinch_scrub_passes_total", "Completed passes of the scrub over all replicas of this node."),
    twin("node_sends_undelivered_count", "clinch_sends_undelivered", "Sends that wait after an error or have failed, by status, target, action and cause."),
    histogram("node_shard_batch_turns", "clinch_shard_batch_turns", "Turns in one entry of the log.", TURNS),
    twin("node_shard_leader_swaps", "clinch_shard_leader_swaps_total", "Swaps of the leaders of two shards because of their load."),
    twin("node_shard_owner_changes", "clinch_shard_owner_changes_total", "Shards that this node has taken over."),
    twin("node_spans_dropped_count", "clinch_spans_dropped_total", "Spans that did not reach the collector."),
    twin("node_turns_blocking_count", "clinch_turns_blocking_total", "Turns that blocked their thread."),
    twin("storage_checkpoint_keys", "clinch_storage_checkpoint_keys_total", "Keys that checkpoints have written to the state store."),
    histogram("storage_log_batch_bytes", "clinch_storage_log_batch_bytes", "Size of one write of the log.", BYTES),
    histogram("storage_log_sync_seconds", "clinch_storage_log_sync_duration_seconds", "Time of one write and sync of the log.", SECONDS),
    twin("storage_poisoned_count", "clinch_storage_failures_total", "Failures of the disk, after which the node ends."),
    twin("storage_repairs_count", "clinch_storage_repairs_total", "Damaged state stores and logs that were set aside at the start."),
    twin("storage_snapshot_installs", "clinch_storage_snapshot_installs_total", "Snapshots that were installed."),
    twin("transport_accept_connections_count", "clinch_transport_accepts_total", "Incoming QUIC connections, by result."),
    twin("transport_call_ended_count", "clinch_transport_calls_total", "Completed requests to other nodes, by result."),
    twin("transport_connection_malformed_count", "clinch_transport_connections_malformed_total", "QUIC connections whose peer broke the protocol."),
    twin("transport_connection_up_gauge", "clinch_transport_connections", "Open QUIC connections, by the side that dialled."),
    twin("transport_dial_attempts_count", "clinch_transport_dials_total", "Attempts to connect to other nodes, by result."),
    twin("transport_request_received_count", "clinch_transport_requests_total", "Requests from other nodes and Rust clients, by class."),
];

/// The name and the help text of a gauge that is computed for each request of `/metrics`.
pub(crate) type Computed = (&'static str, &'static str);

pub(crate) const READY: Computed = ("clinch_ready", "1 if /ready answers 200, otherwise 0.");
pub(crate) const LOG_LINES_DROPPED: Computed = (
    "clinch_log_lines_dropped_total",
    "Lines of the log that were dropped, because its reader was too slow.",
);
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
pub(crate) const RUNNERS: Computed = (
    "clinch_runners",
    "Runners of TypeScript actors that are connected to this node.",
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
