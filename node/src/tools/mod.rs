//! The commands that only the program `clinch` has. This folder is not part of the library.

#![warn(clippy::print_stdout, clippy::print_stderr)]

mod bench;
mod faults;
mod import;

use clap::{FromArgMatches as _, Subcommand};
use clinch::cli::extension::{Extension, ResultExt as _, duration, input};

#[derive(Debug, Subcommand)]
enum Tool {
    Bench(bench::Args),
    Faults(faults::Args),
    Import(import::Args),
}

pub(crate) const EXTENSION: Extension = Extension {
    add: Tool::augment_subcommands,
    run: |arguments| {
        Box::pin(async {
            match Tool::from_arg_matches(arguments).usage()? {
                Tool::Bench(args) => Box::pin(bench::run(&args)).await,
                Tool::Import(args) => Box::pin(import::run(&args)).await,
                Tool::Faults(args) => Box::pin(faults::run(&args)).await,
            }
        })
    },
};

/// Parses a number that may have a fraction.
fn between(least: f64, most: f64) -> impl Fn(&str) -> Result<f64, String> + Clone + Send + Sync + 'static {
    move |text| {
        text.trim()
            .parse()
            .ok()
            .filter(|number| (least..=most).contains(number))
            .ok_or_else(|| format!("write a number from {least} to {most}"))
    }
}
