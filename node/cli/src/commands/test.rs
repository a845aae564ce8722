//! `clinch test`: runs a command once, beside a node that has a temporary folder and free ports.
//!
//! Invariant: neither the folder nor a process of the command's group outlasts it, unless it is killed.

use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use anyhow::{Context as _, anyhow};

use super::dev;
use crate::exit::{Failure, Kind, Outcome, ResultExt as _};
use crate::runner::Program;
use crate::{App, actors, local};
use clinch_server::Node;
use clinch_server::internal::exit_deadline::ExitDeadline;
use clinch_server::internal::signals::{AskedBy, Signals};

/// How long the command may take to end after a signal.
const STOP_MAX: Duration = Duration::from_secs(5);

/// Run a test command beside a temporary node
#[derive(Debug, clap::Args)]
#[command(
    mut_arg("command", |command| command.required(true).help("Command that runs the tests, as in `-- vitest run`")),
    after_help = "Examples:\n  clinch test -- vitest run\n  clinch test -- node --test\n\n\
                  The command finds the node in RIVET_ENDPOINT and CLINCH_ENDPOINT. It runs once, and gives the exit code. The data are \
                  then removed."
)]
pub(crate) struct Args {
    #[command(flatten)]
    program: Program,
}

pub(crate) async fn run(args: Args, mut app: App) -> Outcome {
    let mut signals = Signals::listen()?;
    let dir = tempfile::TempDir::with_prefix("clinch-test-")
        .context("there is no temporary folder: check TMPDIR")?;
    let port = local::free_port()?;
    let table = dev::prepare(dir.path(), port, port)?;
    let settings = clinch_server::Settings::of(table).context("configuration")?;
    app.registry = actors::without_examples(app.registry);
    let start = async { Outcome::Ok(app.node(settings).await?.start().await?) };
    let node = tokio::select! {
        node = start => node?,
        by = signals.next() => return Err(interrupted(by)),
    };
    let outcome = run_beside(&node, port, &args.program, &mut signals).await;
    let _deadline = ExitDeadline::of(&node);
    node.stop().await;
    outcome
}

async fn run_beside(node: &Node, port: u16, program: &Program, signals: &mut Signals) -> Outcome {
    tokio::select! {
        ready = node.ready(dev::READY_MAX) => ready.unavailable()?,
        by = signals.next() => return Err(interrupted(by)),
    }
    let process = program.start_tests(&format!("http://127.0.0.1:{port}"))?;
    let outcome = tokio::select! {
        status = process.wait() => match status.code().unwrap_or(128 + status.signal().unwrap_or(0)) {
            0 => Ok(()),
            code => Err(ended(code, anyhow!("the tests have failed ({status})"))),
        },
        reason = node.failed() => Err(anyhow!("the node of the tests has failed: {reason}").into()),
        by = signals.next() => Err(interrupted(by)),
    };
    let patience = async {
        let _timed_out = tokio::time::timeout(STOP_MAX, signals.next()).await;
    };
    process.stop_group(patience).await;
    process.kill_group();
    outcome
}

fn interrupted(by: AskedBy) -> Failure {
    let signal = match by {
        AskedBy::Supervisor => libc::SIGTERM,
        AskedBy::Terminal => libc::SIGINT,
    };
    ended(128 + signal, anyhow!("the tests were interrupted"))
}

fn ended(code: i32, error: anyhow::Error) -> Failure {
    let kind = u8::try_from(code).map_or(Kind::Failed, Kind::OfCommand);
    Failure { kind, error }
}
