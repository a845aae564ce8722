//! The `clinch` program, with the example actors. The documentation of the crate shows how to serve your own actors.

mod tools;

use std::process::ExitCode;

#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

fn main() -> ExitCode {
    tools::EXTENSION.main()
}
