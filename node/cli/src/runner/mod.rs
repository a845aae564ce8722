//! Programs with TypeScript actors as child processes: `clinch runner`, and the command after `--` of `dev`, `up` and `test`.

mod check;
mod supervisor;
mod tripwire;
mod trust;
mod variables;
mod warnings;
mod wrapper;

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use clinch_types::text;

pub(super) use self::supervisor::Supervisor;
use super::deploy::folder::RUNNER_TOKEN;
use super::exit::{Failure, Outcome};
use super::local::process::Process;
use super::remote;
use super::terminal::{print, say};

/// Run a program with TypeScript actors as a runner of a cluster
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  clinch runner -- node server.mjs\n  \
                        CLINCH_TOKEN=… clinch runner --endpoint https://actors.example --namespace shop -- node server.mjs\n\n\
                        It says whether the gateway takes the token. Then it sets RivetKit's variables, adds the preload that makes answers wait for their saves, and becomes the command.")]
pub(crate) struct Args {
    /// Gateway of a node, or of a load balancer [default: RIVET_ENDPOINT, or else http://127.0.0.1:6420]
    #[arg(
        long,
        visible_alias = "gateway",
        value_name = "URL",
        env = "CLINCH_ENDPOINT",
        hide_env_values = true
    )]
    endpoint: Option<String>,
    /// Token of the kind `runner`, if the gateway requires one
    #[arg(long, value_name = "TOKEN", env = "CLINCH_TOKEN", hide_env_values = true)]
    token: Option<String>,
    #[command(flatten)]
    authority: remote::Authority,
    /// Namespace of its actors
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Its pool
    #[arg(long, value_name = "NAME")]
    pool: Option<String>,
    /// Print the preload, for `node --import FILE`
    #[arg(long, conflicts_with = "command")]
    print_preload: bool,
    #[command(flatten)]
    program: Program,
}

/// The program of a runner.
#[derive(Debug, Clone, clap::Args)]
pub(super) struct Program {
    /// Disable the preload; a crash may then lose the last second of `c.state`
    #[arg(long, requires = "command")]
    no_preload: bool,
    /// Program with TypeScript actors, as in `-- node server.mjs`
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Program {
    pub(super) fn is_given(&self) -> bool {
        !self.command.is_empty()
    }

    /// The command, with the variables that lead RivetKit to a gateway.
    fn command(&self, endpoint: &str) -> Outcome<Command> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Err(Failure::usage(
                "the command is missing: write `clinch runner -- node server.mjs`",
            ));
        };
        if let Some(refusal) = warnings::wrong_version(|name| std::env::var(name).ok()) {
            return Err(Failure::usage(refusal));
        }
        let mut command = Command::new(program);
        command.args(arguments).env("RIVET_ENDPOINT", endpoint);
        variables::forbid_other_engine(&mut command);
        variables::bypass_proxy(&mut command, endpoint);
        if std::env::var_os("RIVET_PUBLIC_ENDPOINT").is_none() {
            // Browsers get this one, so it has no token.
            let (scheme, rest) = endpoint.split_once("://").unwrap_or(("http", endpoint));
            let rest = rest.rsplit_once('@').map_or(rest, |(_, host)| host);
            command.env("RIVET_PUBLIC_ENDPOINT", format!("{scheme}://{rest}"));
        }
        let module = match self.no_preload {
            true => include_str!("no-preload.mjs"),
            false => clinch_runner::PRELOAD,
        };
        variables::add_preload(&mut command, module);
        wrapper::add(&mut command, &variables::node_option());
        tripwire::add(&mut command, !self.no_preload);
        Ok(command)
    }

    /// Starts it as the command of `clinch test`. Call it on the main thread.
    pub(super) fn start_tests(&self, endpoint: &str) -> Outcome<Process> {
        let mut command = self.command(endpoint)?;
        variables::replace_local_engine(&mut command, endpoint);
        variables::isolate_tests(&mut command, endpoint);
        Process::spawn(command.into()).map_err(|error| self.cannot_run(&error))
    }

    fn cannot_run(&self, error: &std::io::Error) -> Failure {
        let program = self.command.first().cloned().unwrap_or_default();
        Failure::usage(format!(
            "{program:?} cannot be run: {error}. Check that it is installed and on the PATH"
        ))
    }
}

pub(crate) async fn run(args: &Args) -> Outcome {
    if args.print_preload {
        return print(clinch_runner::PRELOAD.trim_end());
    }
    let aim = args
        .authority
        .aim(args.endpoint.as_deref(), args.token.as_deref(), RUNNER_TOKEN)?;
    let endpoint = aim
        .gateways
        .first()
        .cloned()
        .or_else(|| std::env::var("RIVET_ENDPOINT").ok());
    let endpoint = text::setting(endpoint.as_deref().unwrap_or("127.0.0.1:6420")).trim_end_matches('/');
    let endpoint = if endpoint.contains("://") {
        endpoint.to_owned()
    } else {
        format!("http://{endpoint}")
    };
    if !endpoint
        .parse::<http::Uri>()
        .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")))
    {
        let shown = text::without_credentials(&endpoint);
        return Err(Failure::usage(format!(
            "--endpoint {shown}: must be like http://127.0.0.1:6420"
        )));
    }
    let mut command = args.program.command(&endpoint)?;
    if let Some(ca) = &aim.cluster_ca {
        trust::add(&mut command, ca, ca.parent());
    }
    // A pipe cannot be read again.
    if let Some(ca) = aim.given_ca.as_ref().filter(|ca| ca.is_file()) {
        trust::add(&mut command, ca, None);
    }
    let token = aim.token;
    for (names, value) in [
        (&["RIVET_TOKEN"][..], &token),
        (&["RIVET_NAMESPACE"], &args.namespace),
        (&["RIVET_POOL", "RIVET_RUNNER"], &args.pool),
    ] {
        command.envs(
            value
                .iter()
                .flat_map(|value| names.iter().map(move |name| (name, value))),
        );
    }
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let namespace = args.namespace.clone().or_else(|| variable("RIVET_NAMESPACE"));
    if let Some(warning) = warnings::of_program(command.get_program()) {
        say(&format!("warning: {warning}"));
    }
    say(&check::gateway(
        &endpoint,
        &aim.trust,
        namespace,
        token.or_else(|| variable("RIVET_TOKEN")),
    )
    .await);
    Err(args.program.cannot_run(&command.exec()))
}
