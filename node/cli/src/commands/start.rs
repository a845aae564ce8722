//! `clinch start`: runs one node from a configuration file until a signal stops it.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use clinch_transport::DelayedSockets;
use clinch_types::text;

use crate::commands::config_check;
use crate::exit::{Failure, Kind, Outcome, ResultExt as _};
use crate::{App, actors};
use clinch_server::Platform;
use clinch_server::internal::Barred;
use clinch_server::internal::file::{self as config_file, Settings};
use clinch_server::internal::log_filter;
use clinch_server::internal::signals::Signals;

/// The flag for nodes of `clinch demo`: the demo calls an example actor, not the actors of the program.
pub(crate) const EXAMPLE_ACTORS: &str = "--example-actors";

/// The flag for nodes of `clinch up -- COMMAND`, which serve no example actors.
pub(crate) const WITH_RUNNERS: &str = "--with-runners";

/// Run one node from a configuration file
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Example:\n  clinch start --config /etc/clinch/clinch.toml --join 10.0.0.1:7420",
    after_long_help = format!(
        "Example:\n  clinch start --config /etc/clinch/clinch.toml --join 10.0.0.1:7420\n\n{}",
        config_file::variables_help()
    )
)]
pub(crate) struct Args {
    /// Configuration file (TOML); relative paths in it are relative to its folder
    #[arg(long, value_name = "FILE", value_parser = config_file::path_argument())]
    pub(crate) config: PathBuf,
    /// Node through which to join the cluster, instead of those in the file; may be repeated
    #[arg(long, value_name = "HOST:PORT")]
    join: Vec<String>,
    /// Exit code of a node that its cluster refuses for good, so that a supervisor does not start it again
    #[arg(long, value_name = "CODE", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    refused_exit_code: u8,
    /// Serve the example actors instead of the program's own
    #[arg(long, hide = true)]
    example_actors: bool,
    /// Serve no example actors
    #[arg(long, hide = true)]
    with_runners: bool,
    /// Address of a node in another region, to which packets are delayed; may be repeated
    #[arg(long, hide = true)]
    far: Vec<SocketAddr>,
    /// Round trip to these addresses in ms
    #[arg(long, hide = true, default_value_t = 0)]
    far_ms: u64,
}

pub(crate) async fn run(args: Args, mut app: App) -> Outcome {
    let mut signals = Signals::of_server()?;
    let (file, join) = (args.config, args.join);
    let read = move || {
        let mut settings = Settings::load(&file)?;
        if !join.is_empty() {
            settings.node.cluster.join = join
                .iter()
                .map(|address| text::setting(address).to_owned())
                .collect();
        }
        settings
            .clone()
            .validate()
            .with_context(|| file.display().to_string())?;
        anyhow::Ok(settings)
    };
    let Some(loaded) = signals.unless_stopped(async { read() }).await? else {
        return Ok(());
    };
    let mut settings = loaded.usage()?;
    settings.tuning.example_actors |= args.example_actors;
    let (config, tuning) = (&settings.node, &settings.tuning);
    // Before the filter is replaced, because it would hide this warning.
    if let Some(doubt) = log_filter::doubt(&tuning.log) {
        clinch_server::warn!("log: {doubt}");
    }
    log_filter::replace(log_filter::parse(&tuning.log).usage()?);
    for doubt in config_check::doubts(config) {
        clinch_server::warn!("{doubt}");
    }
    if args.example_actors {
        app = App::new(actors::registry());
    } else if args.with_runners {
        app.registry = actors::without_examples(app.registry);
    }
    let mut platform = Platform::default();
    if !args.far.is_empty() {
        let (far, round_trip) = (args.far.into_iter().collect(), Duration::from_millis(args.far_ms));
        platform.sockets = Arc::new(DelayedSockets::new(
            platform.sockets,
            far,
            round_trip,
            config.node.0,
        ));
    }
    let Some(node) = signals.unless_stopped(app.node(settings)).await?.transpose()? else {
        return Ok(());
    };
    node.platform(platform).run_until(signals).await.map_err(|error| {
        let kind = match Barred::of(&error) {
            Barred::Removed => Kind::Removed,
            Barred::Refused => Kind::Refused(args.refused_exit_code),
            Barred::No => Kind::Failed,
        };
        Failure { kind, error }
    })
}
