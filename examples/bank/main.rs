//! A bank as a node of a cluster.

mod account;

#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

fn main() -> std::process::ExitCode {
    clinch::cli::main_with(account::registry())
}
