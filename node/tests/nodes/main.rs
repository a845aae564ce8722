//! Tests with whole nodes in one process. They are one test binary, because each binary links the whole product.

/// As in the `clinch` program, for the tests of memory. The allocator of glibc keeps freed memory for each of its arenas.
#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

mod actors;
mod cluster;
mod common;
mod http;
mod regions;
