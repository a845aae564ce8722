//! The command line of the tests: real runs, simulations, planted bugs, power cuts and the report.

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use jepsen_like_tests::actors::{Account, Crasher, Heavy, Subject};
use jepsen_like_tests::bank::{self, Release};
use jepsen_like_tests::power::PowerArgs;
use jepsen_like_tests::real::{RealArgs, SERVE};
use jepsen_like_tests::sim::check::CheckArgs;
use jepsen_like_tests::sim::cli::{CorpusArgs, HistoryArgs, SimArgs};
use jepsen_like_tests::sim::planted::PlantedArgs;
use jepsen_like_tests::sim::report::ReportArgs;

/// Tests of Clinch's guarantees, which a seed repeats
#[derive(Debug, Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Inject faults into a cluster of real processes, and check what its clients saw
    Real(RealArgs),
    /// Simulate whole clusters in virtual time, with faults
    Sim(SimArgs),
    /// Measure the tests: they must detect bugs that are planted in the product
    Planted(PlantedArgs),
    /// Run the simulations and the planted bugs, and write REPORT.md
    Report(ReportArgs),
    /// Run the short check that every change must pass
    Check(CheckArgs),
    /// Check the saved history of a simulated or a real run
    History(HistoryArgs),
    /// Run the seeds that broke a law in the past
    Corpus(CorpusArgs),
    /// Test power cuts with the real log and the real store
    PowerCuts(PowerArgs),
}

fn main() -> ExitCode {
    if let Some(file) = std::env::var_os(bank::DEPLOYED) {
        let release = if std::path::Path::new(&file).exists() {
            Release::New
        } else {
            Release::Old
        };
        return clinch::cli::main_with(release.registry());
    }
    if std::env::var_os(SERVE).is_some() {
        let registry = clinch::cli::actors::registry()
            .actor::<Crasher>()
            .actor::<Heavy>();
        return clinch::cli::main_with(registry.actor::<Subject>().actor::<Account>());
    }
    let result = match Cli::parse().command {
        Command::Real(args) => args.run(),
        Command::Sim(args) => args.run(),
        Command::Planted(args) => args.run().map(|scores| {
            if scores.iter().all(|s| s.caught > 0) {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }),
        Command::Report(args) => args.run(),
        // The gate repeats lines that begin with this word.
        Command::Check(args) => args.run().map_err(|error| anyhow::anyhow!("FAIL {error:#}")),
        Command::History(args) => args.run(),
        Command::Corpus(args) => args.run(),
        Command::PowerCuts(args) => args.run(),
    };
    result.unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::from(2)
    })
}
