//! This crate only has example programs: `cargo run -p clinch-examples --example counter`, and so on.
//!
//! | example | shows |
//! |---|---|
//! | `counter` | the smallest actor with a durable state |
//! | `reminder` | one-shot schedules, a cron schedule in a time zone, list and cancel |
//! | `rate_limiter` | an actor for each tenant, whose latest changes may be lost |
//! | `job_queue` | a durable queue, workers, retries, senders that wait |
//! | `order` | a workflow: steps with retries, a wait for an approval, and undoing |
//! | `fan_out` | distributing work over actors and combining the results |
//! | `game_room` | a tick loop, and players who receive only events near them |
//! | `tenant` | an SQLite database in each actor |
//! | `axum_app` | a node inside a web application |
//! | `own_routes` | all commands of `clinch`, with an asynchronous set-up and HTTP routes of the program |
//! | `chat` | a chat room in a browser page: raw HTTP and raw WebSockets of one actor |
//! | `shop` | actors with an OpenAPI description; `.ci/openapi-client` calls them from Python |
//! | `agent` | an agent that streams a model's answer piece by piece |
//!
//! `tests/examples.rs` runs the others as a program and checks its output.

/// The scenarios `guides` of `.ci/runners` run the TypeScript examples.
#[cfg(doctest)]
mod guides {
    /// `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/tutorial.md")]
    struct Tutorial;
    /// Has no Rust code: `.ci/soak tutorial` follows it.
    #[doc = include_str!("../../docs/guide/tutorial-typescript.md")]
    struct TypeScriptTutorial;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/concepts.md")]
    struct Concepts;
    #[doc = include_str!("../../docs/guide/actors.md")]
    struct Actors;
    #[doc = include_str!("../../docs/guide/state.md")]
    struct State;
    #[doc = include_str!("../../docs/guide/sql.md")]
    struct Sql;
    #[doc = include_str!("../../docs/guide/life.md")]
    struct Life;
    #[doc = include_str!("../../docs/guide/schedules.md")]
    struct Schedules;
    #[doc = include_str!("../../docs/guide/queues.md")]
    struct Queues;
    #[doc = include_str!("../../docs/guide/sends.md")]
    struct Sends;
    #[doc = include_str!("../../docs/guide/workflows.md")]
    struct Workflows;
    #[doc = include_str!("../../docs/reference/workflows.md")]
    struct WorkflowRules;
    #[doc = include_str!("../../docs/guide/payments.md")]
    struct Payments;
    #[doc = include_str!("../../docs/guide/presence.md")]
    struct Presence;
    #[doc = include_str!("../../docs/guide/databases.md")]
    struct Databases;
    #[doc = include_str!("../../docs/guide/raw.md")]
    struct Raw;
    #[doc = include_str!("../../docs/guide/find.md")]
    struct Find;
    #[doc = include_str!("../../docs/guide/views.md")]
    struct Views;
    #[doc = include_str!("../../docs/guide/changes.md")]
    struct Changes;
    #[doc = include_str!("../../docs/guide/connections.md")]
    struct Connections;
    #[doc = include_str!("../../docs/guide/errors.md")]
    struct Errors;
    /// Has no Rust code: `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/http.md")]
    struct Http;
    #[doc = include_str!("../../docs/guide/openapi.md")]
    struct OpenApi;
    /// `.ci/runners` runs its retry loops.
    #[doc = include_str!("../../docs/guide/idempotency.md")]
    struct Idempotency;
    #[doc = include_str!("../../docs/guide/typescript.md")]
    struct TypeScript;
    #[doc = include_str!("../../docs/guide/runners.md")]
    struct Runners;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/deploy-runners.md")]
    struct DeployRunners;
    /// Has no Rust code: `.ci/runners` runs its commands.
    #[doc = include_str!("../../docs/guide/import.md")]
    struct Import;
    #[doc = include_str!("../../docs/guide/developing.md")]
    struct Developing;
    #[doc = include_str!("../../docs/guide/workers.md")]
    struct Workers;
    #[doc = include_str!("../../docs/guide/support.md")]
    struct Support;
    /// Has no Rust code: `node/tests/cli` reads such files.
    #[doc = include_str!("../../docs/guide/settings.md")]
    struct Settings;
    #[doc = include_str!("../../docs/guide/embedding.md")]
    struct Embedding;
    /// `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/access.md")]
    struct Access;
    /// Has no Rust code: `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/machines.md")]
    struct Machines;
    /// Has no Rust code: `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/backups.md")]
    struct Backups;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/images.md")]
    struct Images;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/erasing.md")]
    struct Erasing;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/storage.md")]
    struct Storage;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/upgrading.md")]
    struct Upgrading;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/health.md")]
    struct Health;
    /// Has no Rust code: `node/tests/cli` runs its configurations.
    #[doc = include_str!("../../docs/guide/balancers.md")]
    struct Balancers;
    /// Has no Rust code: `.ci/packages` runs its commands.
    #[doc = include_str!("../../docs/guide/packages.md")]
    struct Packages;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/containers.md")]
    struct Containers;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/inspector.md")]
    struct Inspector;
    /// Has no Rust code: `node/tests/cli` checks the rules and the dashboard.
    #[doc = include_str!("../../docs/guide/monitoring.md")]
    struct Monitoring;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/runbook.md")]
    struct Runbook;
    #[doc = include_str!("../../docs/guide/regions.md")]
    struct Regions;
    #[doc = include_str!("../../docs/guide/region-partitions.md")]
    struct RegionPartitions;
    #[doc = include_str!("../../docs/guide/testing.md")]
    struct Testing;
    #[doc = include_str!("../../docs/guide/patterns.md")]
    struct Patterns;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/maintenance.md")]
    struct Maintenance;
    /// Has no Rust code: `node/tests/cli` runs its commands.
    #[doc = include_str!("../../docs/guide/setup.md")]
    struct Setup;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/checklist.md")]
    struct Checklist;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/scaling.md")]
    struct Scaling;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/bench.md")]
    struct Bench;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/faults.md")]
    struct Faults;
    /// Has no Rust code.
    #[doc = include_str!("../../docs/guide/bank.md")]
    struct Bank;
}
