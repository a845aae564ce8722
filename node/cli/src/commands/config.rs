//! `clinch config check`: reads a configuration the way `clinch start` does, and prints what is wrong with it.

use std::path::PathBuf;

use anyhow::Context;
use clap::Subcommand;
use clinch_types::Clock as _;

use super::config_check::{doubts, problems};
use crate::exit::{Failure, Outcome, ResultExt as _};
use crate::terminal::{print, say};
use clinch_server::SystemClock;
use clinch_server::internal::file::{self as config_file, Settings};

/// Check a configuration file
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Check a node's configuration file the way `clinch start` reads it
    #[command(after_help = "Example:\n  clinch config check /etc/clinch/clinch.toml")]
    Check {
        /// The configuration file
        #[arg(value_parser = config_file::path_argument())]
        file: PathBuf,
        /// Print the effective configuration as JSON, defaults and variables included
        #[arg(long)]
        json: bool,
        /// Exit with status 0 if a node would only warn about the problems
        #[arg(long)]
        allow_warnings: bool,
    },
}

pub(crate) fn run(args: &Args) -> Outcome {
    let ConfigCommand::Check {
        file,
        json,
        allow_warnings,
    } = &args.command;
    let settings = config_file::read(file).and_then(Settings::validate);
    let settings = settings.with_context(|| file.display().to_string()).usage()?;
    let config = &settings.node;
    let mut problems = problems(config, &settings.tuning, SystemClock.wall());
    for warning in doubts(config).iter().filter(|_| *allow_warnings) {
        say(&format!("warning: {warning}"));
        problems.retain(|problem| problem != warning);
    }
    if *json {
        let all = settings.to_json().map_err(anyhow::Error::new)?;
        print(&serde_json::to_string_pretty(&all).map_err(anyhow::Error::new)?)?;
    }
    match problems.is_empty() {
        false => Err(Failure::usage(format!(
            "{}: {}",
            file.display(),
            problems.join("; ")
        ))),
        true if *json => Ok(()),
        true => print(&format!("{}: sound (node {})", file.display(), config.node)),
    }
}
