//! `clinch bench`: loads any action of a running cluster, or any URL of its program.
//!
//! Invariant: the result counts every call that was answered.

mod caller;
mod limit;
mod listeners;
mod mix;
mod report;
mod request;
mod search;
mod steps;
mod template;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use clinch::cli::extension::{
    Failure, Outcome, Remote, ResultExt as _, asked_to_end, print, raise_open_files, say,
};

use self::caller::Target;
use self::listeners::Listeners;
use self::report::Report;
use self::request::Server;
use self::steps::Run;
use super::between;

/// Load an action or a URL of a running cluster, and write a page with the result
#[derive(Debug, clap::Args)]
#[command(
    after_help = "It changes the actors that it calls, and creates those that are missing. Arguments, input, URL, headers and body may have the \
                  placeholders {{key}}, {{random-key}}, {{seq}}, {{int 1 100}}, {{text 20}} and {{uuid}}.\n\nExamples:\n  clinch bench counter increment '[1]'\n  \
                  clinch bench cart add '[\"{{uuid}}\", {{int 1 9}}]' --rate 2000\n  \
                  clinch bench auction bid '[{{seq}}]' --input '{\"title\": \"Lamp\"}'\n  \
                  clinch bench --url 'http://localhost:3000/carts/{{key}}' --method PUT --body '[\"apple\"]'\n  clinch bench --mix mix.toml --find-limit 50ms"
)]
pub(crate) struct Args {
    /// Type of the actors
    #[arg(value_name = "TYPE", required_unless_present_any = ["mix", "url"])]
    actor: Option<String>,
    /// The action
    #[arg(required_unless_present_any = ["mix", "url"])]
    action: Option<String>,
    /// Its arguments, as a JSON array
    args: Option<String>,
    /// Input for the actors that are created
    #[arg(long, value_name = "JSON", allow_negative_numbers = true, conflicts_with_all = ["mix", "url"])]
    input: Option<String>,
    /// Call this URL instead of an action, or this path at the gateways. It gets no token
    #[arg(long, conflicts_with_all = ["actor", "mix"])]
    url: Option<String>,
    /// Method for the URL; default: GET, and POST with a body
    #[arg(long, conflicts_with_all = ["actor", "mix"])]
    method: Option<String>,
    /// Header for the URL, as in `Authorization: Bearer abc`; may be repeated
    #[arg(long = "header", value_name = "HEADER", conflicts_with_all = ["actor", "mix"])]
    headers: Vec<String>,
    /// Body for the URL: JSON, unless a header names another type
    #[arg(long, allow_hyphen_values = true, conflicts_with_all = ["actor", "mix"])]
    body: Option<String>,
    /// File with several calls and listeners (TOML)
    #[arg(long, value_name = "FILE", conflicts_with = "actor")]
    mix: Option<PathBuf>,
    /// Number of actors; each call goes to a random one
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
    /// The keys are PREFIX-0, PREFIX-1 and so on
    #[arg(long, default_value = "bench", value_parser = prefix)]
    prefix: String,
    /// Connections, each with one call at a time; default: 64, and 256 with --rate or --find-limit
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    callers: Option<u32>,
    /// Calls per second; default: as many as are answered
    #[arg(long, value_parser = between(1.0, 1e6))]
    rate: Option<f64>,
    /// Duration of the load; default: 10, and 5 for each step of --find-limit
    #[arg(long, value_name = "DURATION", value_parser = super::duration::count("s", "1s", "1d"))]
    seconds: Option<f64>,
    /// Find the highest rate whose p99 is within this time, as in 50ms
    #[arg(long, value_name = "P99", conflicts_with = "rate", value_parser = milliseconds)]
    find_limit: Option<f64>,
    /// Namespace of the actors
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
    /// Pool of new TypeScript actors
    #[arg(long, value_name = "NAME", default_value = "default")]
    pool: String,
    /// File for the page
    #[arg(long, value_name = "FILE", default_value = "clinch-bench.html")]
    out: PathBuf,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    remote: Remote,
}

fn prefix(text: &str) -> Result<String, &'static str> {
    let is_plain = (1..=64).contains(&text.len())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_plain
        .then(|| text.to_owned())
        .ok_or("use 1 to 64 letters, digits, `-`, `_` and `.`")
}

fn milliseconds(text: &str) -> Result<f64, String> {
    super::duration::within(text, "", "1us", "60s").map(|time| time.as_micros() as f64 / 1000.0)
}

/// Checks that this machine allows the connections and the page.
fn check_machine(args: &Args, connections: u64) -> anyhow::Result<()> {
    let allowed = raise_open_files(connections + 64)?;
    anyhow::ensure!(
        allowed >= connections + 64,
        "{connections} connections need more than the {allowed} open files that are allowed: raise `ulimit -Hn`, or use fewer"
    );
    let out = std::path::absolute(&args.out)?;
    let writable = if out.exists() {
        std::fs::File::options().append(true).open(&out)
    } else {
        tempfile::tempfile_in(out.parent().unwrap_or(&out))
    };
    writable.map(drop).with_context(|| {
        format!(
            "the page {} cannot be written: give another file with --out",
            args.out.display()
        )
    })
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let target = Target::new(args)?;
    let callers = args
        .callers
        .unwrap_or(if args.rate.or(args.find_limit).is_some() {
            256
        } else {
            64
        });
    let sockets: u64 = target
        .mix
        .listens
        .iter()
        .map(|listen| u64::from(listen.connections))
        .sum();
    check_machine(
        args,
        u64::from(callers) * target.mix.servers.len() as u64 + sockets,
    )
    .usage()?;
    say("This changes the actors that it calls:");
    for call in &target.mix.calls {
        let gateways = target.gateways.join(", ");
        let place = match call.request.server {
            Server::Gateway => format!(" in namespace {:?} at {gateways}", target.namespace),
            Server::Routes => format!(" at {gateways}"),
            Server::Origin(_) => String::new(),
        };
        say(&format!(
            "  {}{place}, with the keys {1}-0 to {1}-{2}",
            call.name,
            args.prefix,
            call.keys.count - 1
        ));
    }
    target.try_calls().await?;
    let listeners = Listeners::connect(&target, args.remote.timeout()).await?;

    let seconds = args
        .seconds
        .unwrap_or(if args.find_limit.is_some() { 5.0 } else { 10.0 });
    let mut run = Run::new(target, callers, Duration::from_secs_f64(seconds));
    let watch = run.watch.clone();
    let load = async {
        match args.find_limit {
            Some(limit) => run.find_limit(limit).await,
            None => run.step(args.rate).await.map(drop),
        }
    };
    let signals = async {
        asked_to_end().await?;
        say("waiting for the calls under way; a second signal ends the command at once");
        watch.stop();
        asked_to_end().await
    };
    tokio::select! {
        done = Box::pin(load) => done?,
        _ = signals => return Err(Failure::failed("interrupted")),
    }

    let report = Report {
        run,
        heard: listeners.finish().await,
    };
    print(&if args.json {
        report.json().to_string()
    } else {
        report.text()
    })?;
    std::fs::write(&args.out, report.page()).with_context(|| args.out.display().to_string())?;
    say(&format!("the page is {}", args.out.display()));
    report
        .result()
        .map(drop)
        .ok_or_else(|| Failure::failed(report.title()))
}
