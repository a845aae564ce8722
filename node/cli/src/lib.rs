//! The `clinch` program: arguments in, exit code out.
//!
//! Exit codes: 0 success, 1 failure (also of a verification), 2 wrong usage or configuration, 3 the cluster cannot be
//! reached and nothing was changed, 4 the node was removed from its cluster. Results go to stdout; progress, warnings and errors go to stderr.
//! Not here: the node (`clinch-server`), the client (`clinch-client`).

// `println!` and `eprintln!` panic when the reader of the output has ended: use `terminal` instead.
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod actors;
mod address;
mod app;
mod ask;
mod backup;
mod check;
mod commands;
mod demo;
mod deploy;
mod doctor;
mod duration;
mod exit;
#[doc(hidden)]
pub mod extension;
mod find;
mod help;
mod images;
pub mod local;
mod new;
mod observe;
mod remote;
mod runner;
mod terminal;
mod typed;

use std::process::ExitCode;

use clap::{ArgMatches, FromArgMatches as _, Parser, Subcommand};
use clinch_actor::Registry;

pub use app::App;
pub use clinch_server::internal::file::load as load_config;
use commands::{cert, config, dev, namespaces, nodes, regions, runners, set, shard, start, status, up};
use exit::{Outcome, ResultExt as _};
use extension::Extension;

use clinch_server::internal::file_owner::Folder;
use clinch_server::internal::log_filter;
use clinch_server::internal::signals::asked_to_end;

/// Durable, addressable actors: your binary is the cluster.
#[derive(Debug, Parser)]
#[command(
    name = "clinch",
    version = clinch_server::internal::release::VERSION,
    propagate_version = true,
    after_help = "Examples:\n  \
                  clinch demo              kill nodes under load, and verify that no write is lost\n  \
                  clinch dev               run one node with example actors on http://127.0.0.1:6420\n  \
                  clinch dev -- node a.js  the same with the TypeScript actors of a program\n  \
                  clinch up --nodes 3      run a local cluster of three processes\n  \
                  clinch help actors call  explain one command\n\n\
                  Durations are written as in 500ms, 5s, 1h30m or 7d.\n\
                  Exit codes: 0 success, 1 failure, 2 wrong usage or configuration, 3 cluster not reachable (nothing was \
                  changed), 4 this node was removed.\n\
                  CLINCH_LOG sets the log level: error, warn, info, debug or trace; also for a single part, as in \
                  info,openraft=debug."
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    New(new::Args),
    Dev(dev::Args),
    Test(commands::test::Args),
    Up(up::Args),
    Demo(demo::Args),
    Init(deploy::init::Args),
    Setup(deploy::setup::Args),
    Start(start::Args),
    Config(config::Args),
    Status(status::StatusArgs),
    Nodes(nodes::Args),
    Shards(status::ShardsArgs),
    Actors(commands::actors::Args),
    Workflows(find::workflows::Args),
    Views(commands::views::Args),
    Sends(commands::sends::Args),
    Namespaces(namespaces::Args),
    Tokens(commands::tokens::Args),
    Runner(runner::Args),
    Runners(runners::RunnersArgs),
    Pools(runners::PoolsArgs),
    Regions(regions::Args),
    #[command(hide = true)]
    Drain(nodes::DrainArgs),
    #[command(hide = true)]
    Remove(nodes::RemoveArgs),
    #[command(hide = true)]
    ReplaceDisk(nodes::ReplaceDiskArgs),
    Set(set::Args),
    Reload(commands::reload::Args),
    #[command(hide = true)]
    Shard(shard::Args),
    Verify(commands::verify::Args),
    Backup(backup::Args),
    Restore(backup::restore::RestoreArgs),
    Resume(backup::restore::ResumeArgs),
    Cert(cert::Args),
    Doctor(doctor::Args),
    Completions(commands::completions::Args),
    #[cfg(feature = "openapi")]
    Openapi(commands::openapi::Args),
    #[cfg(feature = "typescript")]
    Typescript(commands::typescript::Args),
}

/// Runs the program with the arguments of this process and the example actors.
pub fn main() -> ExitCode {
    main_with(actors::registry())
}

/// Runs the commands of `clinch`, except `bench` and `faults`, in your own program.
/// `dev`, `up` and `start` serve the actors of `registry`; `demo`
/// uses its own counter. An invalid registry ends the program with exit code 2. [`App`] also takes a set-up and HTTP routes.
///
/// ```no_run
/// # use clinch::prelude::*;
/// # #[derive(Default, serde::Serialize, serde::Deserialize)]
/// # struct Counter(i64);
/// # #[clinch::actor]
/// # impl Counter {}
/// fn main() -> std::process::ExitCode {
///     clinch::cli::main_with(Registry::new().actor::<Counter>())
/// }
/// ```
pub fn main_with(registry: Registry) -> ExitCode {
    App::new(registry).main()
}

fn main_of(app: App, extension: Extension) -> ExitCode {
    let arguments = match extension.commands().try_get_matches() {
        Ok(arguments) => arguments,
        Err(error) => {
            // Help and version arrive here, too. clap knows the right stream and exit code for each of them.
            let code = u8::try_from(error.exit_code()).unwrap_or(2);
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    // For the migrations that commands try. A node replaces this limit by that of its settings.
    clinch_server::internal::limit_statements(&clinch_server::Tuning::default());
    match app
        .registry
        .check()
        .map_err(anyhow::Error::new)
        .usage()
        .and_then(|()| run(&arguments, app, extension))
    {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            terminal::say(&format!("clinch: {:#}", failure.error));
            failure.kind.into()
        }
    }
}

fn run(arguments: &ArgMatches, app: App, extension: Extension) -> Outcome {
    let is_own = arguments.subcommand_name().is_some_and(Command::has_subcommand);
    let command = is_own
        .then(|| Command::from_arg_matches(arguments))
        .transpose()
        .usage()?;
    command.iter().for_each(keep_file_owner);
    let filter = match &command {
        Some(Command::Start(_)) => log_filter::DEFAULT,
        Some(Command::Dev(args)) if args.verbose => log_filter::DEFAULT,
        _ => "warn,openraft=error",
    };
    let spans = observe::begin(
        filter,
        matches!(command, Some(Command::Start(_) | Command::Dev(_))),
    )?;
    clinch_server::internal::file::warn_of_unread();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    // The future runs on the main thread, because child processes end together with the thread that started them.
    let outcome = runtime.block_on(spans.around(async {
        let Some(command) = command else {
            return (extension.run)(arguments).await;
        };
        match command {
            Command::New(args) => new::run(&args),
            Command::Dev(args) => Box::pin(dev::run(args, app)).await,
            Command::Test(args) => Box::pin(commands::test::run(args, app)).await,
            Command::Up(args) => Box::pin(up::run(args)).await,
            Command::Demo(args) => Box::pin(demo::run(args)).await,
            Command::Start(args) => Box::pin(start::run(args, app)).await,
            Command::Init(args) => deploy::init::run(&args),
            Command::Setup(args) => deploy::setup::run(&args).await,
            Command::Config(args) => config::run(&args),
            Command::Status(args) => status::status(&args).await,
            Command::Verify(args) => commands::verify::run(&args).await,
            Command::Workflows(args) => find::workflows::run(&args).await,
            Command::Views(args) => Box::pin(commands::views::run(&args)).await,
            Command::Sends(args) => commands::sends::run(&args).await,
            Command::Shards(args) => status::shards(&args).await,
            Command::Actors(args) => commands::actors::run(&args, &app.registry).await,
            Command::Namespaces(args) => namespaces::run(&args).await,
            Command::Tokens(args) => commands::tokens::run(&args).await,
            Command::Runner(args) => runner::run(&args).await,
            Command::Runners(args) => runners::runners(&args).await,
            Command::Pools(args) => runners::pools(&args).await,
            Command::Regions(args) => regions::run(&args).await,
            Command::Nodes(args) => nodes::run(&args).await,
            Command::Drain(args) => nodes::drain(&args).await,
            Command::Remove(args) => nodes::remove(&args).await,
            Command::ReplaceDisk(args) => nodes::replace_disk(&args).await,
            Command::Set(args) => set::run(&args).await,
            Command::Reload(args) => commands::reload::run(&args).await,
            Command::Shard(args) => shard::run(&args.command).await,
            Command::Backup(args) => backup::run(&args).await,
            Command::Restore(args) => backup::restore::restore(&args).await,
            Command::Resume(args) => backup::restore::resume(&args).await,
            Command::Cert(args) => cert::run(&args).await,
            Command::Doctor(args) => doctor::run(args, &app.registry).await,
            Command::Completions(args) => commands::completions::run(&args, extension.commands()),
            #[cfg(feature = "openapi")]
            Command::Openapi(commands::openapi::Args {}) => commands::openapi::run(&app.registry),
            #[cfg(feature = "typescript")]
            Command::Typescript(args) => commands::typescript::run(&args, &app.registry),
        }
    }));
    // Remaining tasks, like a DNS lookup or the closing of a connection, must not delay the exit.
    runtime.shutdown_background();
    outcome
}

/// Call it before any thread starts: threads inherit the user for whom they create files.
fn keep_file_owner(command: &Command) {
    let config = match command {
        Command::Dev(dev::Args { dir, .. }) | Command::Up(up::Args { dir, .. }) => {
            return Folder::Local.create_files_for_owner(dir);
        }
        Command::Start(args) => Some(&args.config),
        Command::Shard(args) => args.command.config(),
        Command::Shards(args) => args.command.as_ref().and_then(shard::Command::config),
        _ => None,
    };
    // A pipe can be read only once. The command itself reports a wrong file.
    if let Some(Ok(settings)) = config
        .filter(|file| file.is_file())
        .map(clinch_server::Settings::load)
    {
        Folder::Data.create_files_for_owner(&settings.node.data_dir);
    }
}

/// The name under which this program was started: `clinch`, or that of a program that calls [`main_with`]. It is safe in scripts.
fn program_name() -> Outcome<String> {
    let path = std::path::PathBuf::from(std::env::args_os().next().unwrap_or_default());
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.is_empty() || !name.chars().all(|c| c.is_alphanumeric() || "._-".contains(c)) {
        return Err(exit::Failure::usage(format!(
            "the name of this program, {name:?}, does not fit into a script: rename it, with letters, digits, `.`, `_` and `-`"
        )));
    }
    Ok(name.into_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_commands_are_well_formed() {
        super::Cli::command().debug_assert();
    }
}
