//! Tests with whole nodes in one process. They are one test binary, because each binary links the whole product.

/// As in the `clinch` program, for the tests of memory. The allocator of glibc keeps freed memory for each of its arenas.
#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

mod common;

mod background;
mod bad_input;
mod balanced;
mod churn;
mod cluster;
mod connections;
mod copies;
mod copies_both;
mod copies_lost;
mod embedded;
mod endings;
mod far;
mod feeds;
mod followers;
mod growing;
mod guarantees;
mod homes;
mod inspector;
mod inspector_token;
mod items;
mod kv_limit;
mod lanes;
mod leaving;
mod loaded;
mod lost_disk;
mod lost_regions;
mod lost_state;
mod outbox;
mod queues;
mod raw_client;
mod raw_http;
mod regions;
mod removed;
mod repeated;
mod restored;
mod retries;
mod rules;
mod schedules;
mod shrinking;
mod splitting;
mod stale;
mod status;
mod streams;
mod survivors;
mod travelling;
mod turns;
mod upgrade;
mod warnings;
