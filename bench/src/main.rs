//! The benchmark of Clinch: load in an open or closed loop, HDR histograms, and results as JSON.
//!
//! It measures from outside: nodes are processes of this same program (`clinch-bench start`), and callers use the Rust
//! client or a gateway. Invariant: every result says what an acknowledgement means for durability.
//! Not here: starting and killing processes (`clinch::cli::local`).

mod actors;
mod bed;
mod bench;
mod caller;
mod compare;
mod endpoint;
mod features;
mod floors;
mod link;
mod measure;
mod options;
mod report;
mod scrape;
mod seconds;
mod serve;
mod targets;
mod usage;
mod views;
mod volume;
mod workloads;

use std::process::ExitCode;

use clap::Parser;

use crate::bench::Bench;
use crate::options::{Cli, Command, Options, Workload};
use crate::workloads::failover::End;
use crate::workloads::{
    backups, budget, cold, data, failover, fanout, images, increments, joining, large, memory, neighbour,
    reads, restart, scale, sleeping, timers,
};

/// The same allocator as in the `clinch` program, whose nodes are measured.
#[cfg(feature = "mimalloc")]
#[global_allocator]
static ALLOCATOR: clinch::Allocator = clinch::Allocator;

fn main() -> ExitCode {
    if std::env::var_os(features::IS_CLINCH).is_some() {
        return clinch::cli::main();
    }
    // W13, W18, W19 and `views` measure these commands of the program `clinch`, as processes of their own.
    match std::env::args_os().nth(1) {
        Some(command)
            if ["backup", "restore", "actors", "namespaces"]
                .iter()
                .any(|known| command == *known) =>
        {
            clinch::cli::main_with(actors::registry())
        }
        _ => measure(),
    }
}

#[tokio::main]
async fn measure() -> ExitCode {
    let cli = Cli::parse();
    let result = match cli.command {
        Some(Command::Start {
            config,
            no_actors,
            delay_ms,
            far,
        }) => serve::run(&config, no_actors, delay_ms, far).await.map(|()| true),
        Some(Command::Volume { dir }) => volume::serve(&dir).map(|()| true),
        Some(Command::Endpoint(asked)) => endpoint::run(asked).await,
        Some(Command::Compare(asked)) => compare::run(asked).await,
        Some(Command::Features(asked)) => features::run(&asked),
        Some(Command::Calls(asked)) => Box::pin(features::call(asked)).await,
        Some(Command::Link(asked)) => link::run(asked).await.map(|()| true),
        Some(Command::Views(asked)) => Box::pin(views::run(asked)).await,
        None => measure_all(cli.options.resolved()).await,
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("clinch-bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs all workloads. Returns whether there was no problem.
async fn measure_all(options: Options) -> anyhow::Result<bool> {
    if cfg!(debug_assertions) && !options.smoke && options.program.is_none() {
        eprintln!("WARNING: this is a debug build, so its results are meaningless: build with --release");
    }
    let mut bench = Bench::new(options)?;
    for workload in bench.options.workloads.clone() {
        match workload {
            Workload::W1 => increments::run(&mut bench, "W1", 1).await?,
            Workload::W2 => increments::run(&mut bench, "W2", 3).await?,
            Workload::W3 => reads::run(&mut bench).await?,
            Workload::W4 => cold::run(&mut bench).await?,
            Workload::W5 => memory::run(&mut bench).await?,
            Workload::W6 => fanout::run(&mut bench).await?,
            Workload::W7 => timers::run(&mut bench).await?,
            Workload::W8 => failover::run(&mut bench, End::Kill).await?,
            Workload::W9 => failover::run(&mut bench, End::Stop).await?,
            Workload::W10 => joining::run(&mut bench).await?,
            Workload::W11 => scale::run(&mut bench).await?,
            Workload::W12 => data::run(&mut bench).await?,
            Workload::W13 => Box::pin(backups::run(&mut bench)).await?,
            Workload::W14 => restart::run(&mut bench).await?,
            Workload::W15 => sleeping::run(&mut bench).await?,
            Workload::W16 => budget::run(&mut bench).await?,
            Workload::W17 => neighbour::run(&mut bench).await?,
            Workload::W18 => Box::pin(images::run(&mut bench)).await?,
            Workload::W19 => Box::pin(large::run(&mut bench)).await?,
        }
    }
    for problem in bench.problems() {
        eprintln!("clinch-bench: {problem}");
    }
    Ok(bench.problems().is_empty())
}
