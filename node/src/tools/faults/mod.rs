//! `clinch faults`: injects faults into a cluster of its own while the user's load runs, and then runs the user's check.
//!
//! Invariant: exit status 0 means that the check holds, that a fault has had an effect, and that calls have succeeded after each one.

mod balancer;
mod calls;
mod exchange;
mod kinds;
mod launch;
mod overview;
mod regressions;
mod report;
mod requests;
mod routes;
mod run;
mod site;
mod strike;

use std::ffi::OsString;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::ValueEnum as _;
use clinch::cli::extension::{
    Failure, Outcome, ResultExt as _, asked_to_end, print, raise_open_files, say, setting,
};
use clinch_harness::faults::disk;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::Instant;

use self::kinds::Fault;
use self::launch::Launch;
use self::report::{INTERRUPTED, PAGE, Report};
use self::run::Run;
use self::site::{Code, NODES, Site};

/// Inject faults into a new local cluster while your load runs, then run your check
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Load and check are shell commands. They get CLINCH_ENDPOINT, and a folder for their files in CLINCH_FAULTS_DIR. The load \
                  must go on after errors until it gets SIGTERM. The check must exit with 0. No root is needed.\n\nExamples:\n  \
                  clinch faults --minutes 2 --load ./load.sh --check ./check.sh --program target/release/shop\n  \
                  clinch faults --load ./load.sh --check ./check.sh --program target/release/shop --args 'serve {{config}} {{address}}'\n  \
                  clinch faults --minutes 2 --load ./load.sh --check ./check.sh --next 'node new.mjs' -- node server.mjs"
)]
pub(crate) struct Args {
    /// Duration of the faults
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = super::duration::count("m", "3s", "1w"))]
    minutes: f64,
    /// Command that calls your actors, and notes what they have answered
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    load: String,
    /// Command that compares the actors with those notes
    #[arg(long, value_name = "COMMAND", value_parser = command)]
    check: String,
    /// Your program with Rust actors; default: this one
    #[arg(long, value_name = "PATH")]
    program: Option<PathBuf>,
    /// Its arguments, with `{{address}}` or `{{port}}` for a server of its own; default: `start --config {{config}}`
    #[arg(
        long = "args",
        value_name = "WORDS",
        default_value = "start --config {{config}}"
    )]
    #[arg(hide_default_value = true, allow_hyphen_values = true, requires = "program", value_parser = Launch::parse)]
    launch: Launch,
    /// Next version to deploy and roll back: a program, or with runners their command
    #[arg(long, value_parser = command)]
    next: Option<String>,
    /// Only these faults
    #[arg(long, value_name = "FAULT,..", value_delimiter = ',')]
    only: Vec<Fault>,
    /// Decides the order of the faults; default: a random one
    #[arg(long)]
    seed: Option<u64>,
    /// Longest wait for the cluster to come to rest before the check
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = super::duration::whole("s", "0s", "1d"))]
    rest: u64,
    /// New or empty folder for the page and the logs; default: a new ./clinch-faults-N
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Setting for all nodes, as in storage.engine=redb; may be repeated
    #[arg(long = "set", value_name = "SETTING=VALUE", value_parser = setting)]
    settings: Vec<toml::Table>,
    /// Print as JSON
    #[arg(long)]
    json: bool,
    /// Program with TypeScript actors, as in `-- node server.mjs`
    #[arg(last = true, value_name = "COMMAND")]
    runner: Vec<OsString>,
}

/// What a run is going to do.
struct Plan {
    code: Code,
    next: Option<Code>,
    seed: u64,
    faults: Vec<Fault>,
    /// Faults with the reason.
    left_out: Vec<String>,
}

fn command(line: &str) -> Result<String, &'static str> {
    if line.trim().is_empty() {
        Err("the command is empty")
    } else {
        Ok(line.to_owned())
    }
}

/// Finds a program in this folder or on the `PATH`.
fn program(flag: &str, path: &Path) -> anyhow::Result<PathBuf> {
    let folders = std::env::var_os("PATH")
        .filter(|_| path.components().count() == 1)
        .unwrap_or_default();
    let mut places = std::env::current_dir()
        .into_iter()
        .chain(std::env::split_paths(&folders))
        .map(|folder| folder.join(path));
    places
        .find(|path| {
            path.metadata()
                .is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
        })
        .with_context(|| {
            format!(
                "{flag} {} is no program: build it, and give its path",
                path.display()
            )
        })
}

impl Plan {
    fn new(args: &Args) -> anyhow::Result<Self> {
        let own = args
            .program
            .as_ref()
            .map(|path| program("--program", path))
            .transpose()?;
        let code = Code {
            program: own.map_or_else(std::env::current_exe, Ok)?,
            runner: args.runner.clone(),
        };
        let next = match &args.next {
            None => None,
            Some(path) if code.runner.is_empty() => Some(Code {
                program: program("--next", path.as_ref())?,
                ..code.clone()
            }),
            Some(line) => Some(Code {
                runner: ["sh", "-c", line].map(Into::into).into(),
                ..code.clone()
            }),
        };
        // A check that cannot run would show only at the end.
        if let Some(path) = args.check.split_whitespace().next().filter(|word| {
            word.contains('/') && word.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c))
        }) {
            program("--check", path.as_ref())
                .ok()
                .with_context(|| format!("--check: {path} does not exist, or is not executable"))?;
        }
        let mut left_out = vec!["power loss: only the simulator drops writes that are not synced".to_owned()];
        left_out.extend(
            next.is_none()
                .then(|| "deploy, roll-back: they need --next".to_owned()),
        );
        let faults = if args.only.is_empty() {
            Fault::value_variants()
        } else {
            &args.only
        }
        .to_vec();
        let mut plan = Self {
            code,
            next,
            seed: args
                .seed
                .unwrap_or_else(|| rand::make_rng::<StdRng>().random::<u32>().into()),
            faults,
            left_out,
        };
        if args.runner.is_empty() {
            plan.leave_out(args, &Fault::OF_RUNNERS, "they need a runner after `--`")?;
        } else if args.only.is_empty() {
            plan.faults
                .retain(|fault| *fault != Fault::WrongClock || args.program.is_some());
            plan.left_out.push(
                "wrong-clock in TypeScript: it needs --only, because it puts off schedules that use `Date`"
                    .to_owned(),
            );
        }
        Ok(plan)
    }

    fn leave_out(&mut self, args: &Args, faults: &[Fault], reason: &str) -> anyhow::Result<()> {
        let names = Vec::from_iter(
            self.faults
                .extract_if(.., |fault| faults.contains(fault))
                .map(|fault| fault.to_string()),
        )
        .join(", ");
        if !names.is_empty() {
            ensure!(args.only.is_empty(), "--only {names}: {reason}");
            self.left_out.push(format!("{names}: {reason}"));
        }
        Ok(())
    }
}

fn new_folder(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let unused = || {
        (1..=u32::MAX)
            .map(|number| PathBuf::from(format!("clinch-faults-{number}")))
            .find(|dir| !dir.exists())
    };
    let dir = given.map(Path::to_owned).or_else(unused).unwrap_or_default();
    std::fs::create_dir_all(&dir).with_context(|| format!("folder {}", dir.display()))?;
    ensure!(
        dir.read_dir()?.next().is_none(),
        "{} is not empty: give a new folder with --dir",
        dir.display()
    );
    Ok(dir.canonicalize()?)
}

pub(crate) async fn run(args: &Args) -> Outcome {
    let mut plan = Plan::new(args).usage()?;
    let dir = &new_folder(args.dir.as_deref()).usage()?;
    let library = disk::build(dir);
    if let Err(error) = &library {
        plan.leave_out(args, &Fault::OF_LIBRARY, &error.to_string())
            .usage()?;
    }
    // The balancer has two sockets for each connection of the load.
    raise_open_files(1 << 16)?;
    let site = &Site::prepare(args, dir, plan.code.clone(), library.ok())
        .await
        .usage()?;
    say(&format!(
        "three nodes at {}, with --seed {}. Left out:\n  {}",
        site.endpoint,
        plan.seed,
        plan.left_out.join("\n  ")
    ));
    let run = Run {
        args,
        plan: &plan,
        site,
        began: Instant::now(),
        calls: calls::Calls::default(),
        phases: Vec::new().into(),
        regressions: Default::default(),
    };
    let failure = tokio::select! {
        ended = Box::pin(run.all()) => ended.err().map(|error| format!("{error:#}")),
        () = Box::pin(run.calls.follow(site, run.began)) => unreachable!("it follows without end"),
        _ = asked_to_end() => Some(INTERRUPTED.to_owned()),
    };
    site.end().await;

    let report = Report { run, dir, failure };
    std::fs::write(dir.join("time-line.txt"), report.time_line())?;
    std::fs::write(dir.join(PAGE), report.page())?;
    print(&if args.json {
        report.json().to_string()
    } else {
        report.text()
    })?;
    match report.failure {
        Some(failure) => Err(Failure::failed(failure)),
        None => Ok(NODES
            .into_iter()
            .try_for_each(|node| std::fs::remove_dir_all(site.cluster.data_dir(node)))?),
    }
}
