//! Tests of the `clinch` program as real processes. They are one test binary, because each binary links the whole
//! product.

mod cli_support;

mod cli_access;
mod cli_addresses;
mod cli_backups;
mod cli_balancers;
mod cli_check;
mod cli_cluster;
mod cli_commands;
mod cli_commands_page;
mod cli_damage;
mod cli_demo;
mod cli_dev;
mod cli_disk_space;
mod cli_doctor;
mod cli_embedded;
mod cli_failures;
mod cli_file_owner;
mod cli_find;
mod cli_growth;
mod cli_guides;
mod cli_hosts;
mod cli_http;
mod cli_https;
mod cli_idempotency;
#[cfg(feature = "sql")]
mod cli_images;
mod cli_last_release;
mod cli_layouts;
mod cli_losses;
mod cli_machines;
#[cfg(feature = "sql")]
mod cli_migrations;
mod cli_monitoring;
mod cli_new;
#[cfg(feature = "otlp")]
mod cli_otlp;
mod cli_outcomes;
#[cfg(feature = "sql")]
mod cli_past;
mod cli_probes;
mod cli_quorum;
mod cli_reference;
mod cli_refusals;
mod cli_released;
mod cli_rolling;
#[cfg(feature = "s3")]
mod cli_s3;
#[cfg(feature = "s3")]
mod cli_s3_stores;
mod cli_setup;
#[cfg(feature = "sql")]
mod cli_sick_machines;
mod cli_sql;
mod cli_storage;
#[cfg(feature = "sql")]
mod cli_stored_forms;
mod cli_stuck;
mod cli_test;
mod cli_tools;
mod cli_tools_embedded;
mod cli_tutorial;
#[cfg(feature = "sql")]
mod cli_views;
#[cfg(feature = "sql")]
mod cli_views_in_rust;

/// The program that `clinch new` writes, with its test.
#[cfg(feature = "mimalloc")]
#[expect(dead_code, reason = "its `main` does not run here")]
#[path = "../../cli/src/new/rust/main.rs"]
mod new_project;
