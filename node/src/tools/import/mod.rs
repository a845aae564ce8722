//! `clinch import rivet`: brings all actors over from a Rivet engine.
//!
//! It lists the actors, reserves all their keys in the cluster, and then copies each. Invariant: only the cluster knows what has arrived,
//! so a run may end at any moment, and the next one needs nothing from it.
//! Not here: what the cluster does with the data (`clinch-runner`).

mod cluster;
mod copy;
mod problem;
mod report;
mod rivet;
mod run;
mod spool;

use std::path::PathBuf;

use clinch::cli::extension::{Outcome, Remote};

const EXAMPLES: &str = "Stop the application's runners at Rivet first. To resume, run the same command again.\n\nExamples:\n  \
    clinch import rivet --from http://rivet.internal:6420\n  \
    clinch import rivet --from https://rivet.example.com --namespace shop --names cart,order";

/// Bring actors over from another engine
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    #[command(subcommand)]
    source: Source,
}

#[derive(Debug, clap::Subcommand)]
enum Source {
    /// Copy all actors of a Rivet engine into a running cluster
    #[command(after_help = EXAMPLES)]
    Rivet(Options),
}

#[derive(Debug, clap::Args)]
struct Options {
    /// Endpoint of the Rivet engine
    #[arg(long, value_name = "URL")]
    from: String,
    /// Its token, if it requires one
    #[arg(long, value_name = "TOKEN", env = "RIVET_TOKEN", hide_env_values = true)]
    from_token: Option<String>,
    /// Authorities of its certificate (PEM), instead of those of the system
    #[arg(long, value_name = "FILE")]
    from_ca_cert: Option<PathBuf>,
    /// Only these namespaces; default: all
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    namespace: Vec<String>,
    /// Further actor names to look for; Rivet 3 lists only those of connected runners
    #[arg(long, value_name = "NAME,..", value_delimiter = ',')]
    names: Vec<String>,
    /// File for the old and new id of each actor, as lines of JSON
    #[arg(long, value_name = "FILE", default_value = "rivet-ids.jsonl")]
    ids: PathBuf,
    /// Import the actors with these old ids again, although they were destroyed in the cluster
    #[arg(long, value_name = "ID,..", value_delimiter = ',')]
    again: Vec<String>,
    /// Longest wait for the runners at Rivet to stop
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::duration::whole("s", "0s", "1d"))]
    wait: u64,
    /// Actors that are copied at the same time
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u8).range(1..=64))]
    jobs: u8,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: Remote,
}

pub(super) async fn run(args: &Args) -> Outcome {
    let Source::Rivet(options) = &args.source;
    Box::pin(run::run(options)).await
}

/// A random number that tells runs, attempts and runners apart.
fn draw() -> u64 {
    clinch_seams::NodeRng::new(None).u128() as u64
}
