//! The suites of the gate: what each runs, for how long at most, and in which lane.
//!
//! Invariant: nothing that `build` has compiled is compiled again. The other suites run the programs that it has made, or call cargo with
//! the same features.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::session::{BUDGET, Job};
use super::tally::{self, Tally};
use crate::{book, needs, run, rust_tests};

// Time limits, in seconds.
const BUILD_MAX: u64 = 2400;
const TESTS_MAX: u64 = 2400;
const SIM_MAX: u64 = 3600;
const CHECKS_MAX: u64 = 900;
const NPM_MAX: u64 = 1500;
const BROWSER_MAX: u64 = 600;
const OPENAPI_MAX: u64 = 700;
const DEMO_MAX: u64 = 360;
const REAL_MAX: u64 = 600;

/// The suites of a lane run one after the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    /// Before all others. A failure here ends the gate.
    First,
    /// After `First`.
    Tests,
    /// After `Tests`.
    Clients,
    /// Beside `Clients`.
    Pages,
    /// After `Clients` and `Pages`.
    Last,
    /// After `First` and beside all others, at the lowest priority.
    Idle,
}

impl Lane {
    /// Whether its output is printed while it runs. That of the other lanes follows afterwards.
    pub(super) fn is_shown(self) -> bool {
        !matches!(self, Self::Pages | Self::Idle)
    }
}

/// A part of the gate, with a line in its totals.
pub(super) struct Suite {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) lane: Lane,
    /// Whether it needs what the suite `build` leaves.
    pub(super) uses_build: bool,
    /// An error counts as one failure.
    pub(super) run: fn(&Job<'_>) -> Result<Tally>,
}

pub(super) const BUILD: &str = "build";

pub(super) static SUITES: [Suite; 20] = [
    Suite {
        name: "rules",
        about: "format, rules of the repository, licences, the bundle of the preload",
        lane: Lane::First,
        uses_build: false,
        run: rules,
    },
    Suite {
        name: "balancers",
        about: "nginx and haproxy are installed, so that their test is not skipped",
        lane: Lane::First,
        uses_build: false,
        run: balancers,
    },
    Suite {
        name: "promtool",
        about: "promtool is installed, so that the tests of alerts and dashboard are not skipped",
        lane: Lane::First,
        uses_build: false,
        run: promtool,
    },
    Suite {
        name: "seaweedfs",
        about: "SeaweedFS is installed, so that the tests of backups in S3 are not skipped",
        lane: Lane::First,
        uses_build: false,
        run: seaweedfs,
    },
    Suite {
        name: BUILD,
        about: "all tests and programs, so that nothing is compiled while they run",
        lane: Lane::First,
        uses_build: false,
        run: build,
    },
    Suite {
        name: "lints",
        about: "neither the compiler nor clippy warns",
        lane: Lane::First,
        uses_build: true,
        run: lints,
    },
    Suite {
        name: "test",
        about: "cargo test, and then all other Rust tests",
        lane: Lane::Tests,
        uses_build: true,
        run: rust_tests,
    },
    Suite {
        name: "conformance",
        about: "npm clients against one node, three nodes, and a node that is killed",
        lane: Lane::Clients,
        uses_build: true,
        run: conformance,
    },
    Suite {
        name: "typescript",
        about: "the TypeScript types of actors, with the types of the npm client",
        lane: Lane::Pages,
        uses_build: false,
        run: typescript,
    },
    Suite {
        name: "browser",
        about: "the React example in Chromium, while the owner of its room is killed",
        lane: Lane::Pages,
        uses_build: true,
        run: browser,
    },
    Suite {
        name: "inspector",
        about: "the pages of the inspector in Chromium, with axe-core, eslint and tsc",
        lane: Lane::Pages,
        uses_build: true,
        run: inspector,
    },
    Suite {
        name: "manual",
        about: "the book builds without a broken link; its search and its diagrams work in Chromium",
        lane: Lane::Pages,
        uses_build: false,
        run: manual,
    },
    Suite {
        name: "openapi",
        about: "a generated Python client calls actors",
        lane: Lane::Clients,
        uses_build: true,
        run: openapi,
    },
    Suite {
        name: "demo",
        about: "clinch demo: 20,000 increments, one kill -9 under load",
        lane: Lane::Pages,
        uses_build: true,
        run: demo,
    },
    Suite {
        name: "packages",
        about: "the Debian package and the archives, and the projects of clinch new, outside the repository",
        lane: Lane::Clients,
        uses_build: true,
        run: packages,
    },
    Suite {
        name: "real",
        about: "one minute of faults on real processes",
        lane: Lane::Clients,
        uses_build: true,
        run: real_minute,
    },
    Suite {
        name: "sim",
        about: "the simulator: seeds from a hash of the sources, a part of the corpus, two planted bugs",
        lane: Lane::Idle,
        uses_build: true,
        run: simulator,
    },
    Suite {
        name: "fuzz",
        about: "every decoder under libFuzzer, if CLINCH_CI_FUZZ is set",
        lane: Lane::Idle,
        uses_build: false,
        run: fuzz,
    },
    Suite {
        name: "checks",
        about: "doc tests, and the links of the documentation",
        lane: Lane::Idle,
        uses_build: true,
        run: checks,
    },
    // Beside no other suite of normal priority, because it demands that no call fails.
    Suite {
        name: "runners",
        about: "TypeScript actors in RivetKit's runners, of each version and runtime",
        lane: Lane::Last,
        uses_build: true,
        run: runners,
    },
];

fn rules(job: &Job<'_>) -> Result<Tally> {
    whole(job, CHECKS_MAX, &mut xtask(job, "preload --check")).context("the bundle of the preload")?;
    let mut check = xtask(job, "check --only fmt --only tidy --only deny");
    counted(job, CHECKS_MAX, &mut check, tally::check_steps)
}

fn balancers(job: &Job<'_>) -> Result<Tally> {
    let is_met = needs::is_met(&job.session.root, needs::BALANCERS);
    ensure!(is_met, "nginx or haproxy is not installed");
    Ok(Tally::passed(1))
}

fn promtool(job: &Job<'_>) -> Result<Tally> {
    let is_met = needs::is_met(&job.session.root, needs::PROMTOOL);
    ensure!(is_met, "promtool is not installed");
    Ok(Tally::passed(1))
}

fn seaweedfs(job: &Job<'_>) -> Result<Tally> {
    let is_met = needs::is_met(&job.session.root, needs::SEAWEED);
    ensure!(is_met, "SeaweedFS (`weed`) is not installed");
    Ok(Tally::passed(1))
}

fn build(job: &Job<'_>) -> Result<Tally> {
    for args in rust_tests::builds() {
        whole(job, BUILD_MAX, job.command(run::cargo_path()).args(args))?;
    }
    Ok(Tally::passed(1))
}

/// With `.ci/rustc`, the build has checked the lints. Without it, clippy has to read every crate once more.
fn lints(job: &Job<'_>) -> Result<Tally> {
    let wrapper = std::env::var_os("RUSTC_WORKSPACE_WRAPPER").map(PathBuf::from);
    if wrapper.is_some_and(|wrapper| wrapper.ends_with(".ci/rustc")) {
        Ok(tally::lints(&job.session.read_log(BUILD)))
    } else {
        whole(job, BUILD_MAX, &mut xtask(job, "check --only clippy"))
    }
}

fn rust_tests(job: &Job<'_>) -> Result<Tally> {
    counted(
        job,
        TESTS_MAX,
        &mut xtask(job, "check --only test"),
        tally::rust_tests,
    )
}

fn conformance(job: &Job<'_>) -> Result<Tally> {
    let mut script = script(job, "conformance");
    script.args([
        "--clinch",
        &program(job, "clinch"),
        "--port",
        &port(job, 0),
        "--jobs",
        "4",
    ]);
    counted(job, NPM_MAX, &mut script, tally::script)
}

fn typescript(job: &Job<'_>) -> Result<Tally> {
    counted(job, NPM_MAX, &mut script(job, "typescript"), tally::script)
}

fn browser(job: &Job<'_>) -> Result<Tally> {
    let env = [
        ("PROGRAM", program(job, "examples/react_chat")),
        ("PORT", port(job, 40)),
    ];
    in_chromium(job, "examples/react-chat", "test/browser.mjs", &["2"], env)
}

fn inspector(job: &Job<'_>) -> Result<Tally> {
    let (root, work) = (&job.session.root, &job.session.work);
    let pages = root.join("crates/gateway/src/routes/inspector/pages");
    let env = [
        ("PROGRAM", program(job, "clinch")),
        ("PORT", port(job, 60)),
        ("PAGES", pages.display().to_string()),
        ("SHOTS", work.join("inspector-shots").display().to_string()),
    ];
    in_chromium(job, "crates/gateway/tests/inspector-pages", "run.mjs", &[], env)
}

/// It shares the npm package of the inspector's tests, which has the browser driver and the linters.
fn manual(job: &Job<'_>) -> Result<Tally> {
    let html = book::build(&job.session.root, &job.session.work.join("book"))?;
    let env = [("BOOK", html.display().to_string())];
    in_chromium(
        job,
        "crates/gateway/tests/inspector-pages",
        "manual.mjs",
        &[],
        env,
    )
}

fn openapi(job: &Job<'_>) -> Result<Tally> {
    let mut client = script(job, "openapi-client");
    client.args(["--program", &program(job, "examples/shop")]);
    whole(job, OPENAPI_MAX, client.env("CLINCH_CI_PORT", port(job, 81)))
}

fn packages(job: &Job<'_>) -> Result<Tally> {
    let mut script = script(job, "packages");
    script.args(["--clinch", &program(job, "clinch"), "--port", &port(job, 90)]);
    counted(job, NPM_MAX, &mut script, tally::script)
}

fn demo(job: &Job<'_>) -> Result<Tally> {
    let mut clinch = job.command(program(job, "clinch"));
    clinch.args("demo --increments 20000 --actors 200 --kills 1 --timeout 300 --dir".split(' '));
    whole(job, DEMO_MAX, clinch.arg(job.session.work.join("demo")))
}

/// The seed is fixed, so that each change meets the same faults.
fn real_minute(job: &Job<'_>) -> Result<Tally> {
    let mut faults = job.command(program(job, "jepsen-like-tests"));
    faults.args("real --minutes 1 --seed 1 --dir".split(' '));
    whole(job, REAL_MAX, faults.arg(job.session.work.join("real")))
}

fn simulator(job: &Job<'_>) -> Result<Tally> {
    counted(
        job,
        SIM_MAX,
        &mut xtask(job, "check --only sim"),
        tally::simulator,
    )
}

fn fuzz(job: &Job<'_>) -> Result<Tally> {
    match job.session.settings.fuzz {
        0 => Ok(Tally::skip(
            "all decoders: a soak, which runs with CLINCH_CI_FUZZ=SECONDS",
        )),
        seconds => counted(
            job,
            BUDGET,
            &mut xtask(job, &format!("fuzz --seconds {seconds}")),
            tally::fuzz,
        ),
    }
}

/// `.ci/rustdoc` builds the documentation along with the doc tests.
fn checks(job: &Job<'_>) -> Result<Tally> {
    let root = &job.session.root;
    let mut check = xtask(job, "check --only doctest");
    check.env("RUSTDOC", root.join(".ci/rustdoc"));
    check.env("CARGO_TARGET_DIR", run::target(root));
    counted(job, CHECKS_MAX, &mut check, tally::check_steps)
}

/// The npm packages stay in the target folder: deleting their gigabytes can take minutes.
fn runners(job: &Job<'_>) -> Result<Tally> {
    let mut script = script(job, "runners");
    script.args(["--clinch", &program(job, "clinch"), "--port", &port(job, 2000)]);
    let packages = run::target(&job.session.root).join("runner-packages");
    script.arg("--packages").arg(packages);
    counted(job, NPM_MAX, &mut script, tally::script)
}

/// Runs a command that counts as one test.
fn whole(job: &Job<'_>, limit: u64, command: &mut Command) -> Result<Tally> {
    let end = job.run(limit, command)?;
    ensure!(end.is_success(), "{end}");
    Ok(Tally::passed(1))
}

/// Runs a command whose output says how many tests have passed.
fn counted(job: &Job<'_>, limit: u64, command: &mut Command, read: fn(&str) -> Tally) -> Result<Tally> {
    let end = job.run(limit, command)?;
    Ok(read(&job.output()).after(end))
}

/// Runs a script of an npm package that drives Chromium. Its dependencies are installed in a copy, outside the repository.
fn in_chromium(
    job: &Job<'_>,
    package: &str,
    script: &str,
    args: &[&str],
    env: impl IntoIterator<Item = (&'static str, String)>,
) -> Result<Tally> {
    let chromium = chromium()?;
    let copy = job.session.work.join(package.replace('/', "-"));
    whole(job, NPM_MAX, job.command("cp").args(["-r", package]).arg(&copy))
        .context("cannot copy the package")?;
    let _absent = std::fs::remove_dir_all(copy.join("node_modules"));
    let mut npm = job.command("npm");
    npm.arg("--prefix").arg(&copy);
    npm.args("install --ignore-scripts --no-audit --no-fund --loglevel=error".split(' '));
    whole(job, NPM_MAX, &mut npm).context("the npm packages could not be installed")?;
    let mut node = job.command("node");
    node.arg(copy.join(script))
        .args(args)
        .envs(env)
        .env("CHROMIUM", chromium);
    let tally = counted(job, BROWSER_MAX, &mut node, tally::script);
    let _harmless = std::fs::remove_dir_all(copy);
    tally
}

/// The path of the browser: `CHROMIUM` may be a path or a name.
fn chromium() -> Result<PathBuf> {
    let name = std::env::var_os("CHROMIUM").filter(|name| !name.is_empty());
    let name = name.unwrap_or_else(|| "chromium".into());
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let mut paths = std::env::split_paths(&folders).map(|folder| folder.join(&name));
    let found = paths.find(|path| path.is_file());
    found.with_context(|| format!("{} is not installed: install it, or set CHROMIUM", name.display()))
}

/// Another command of this program. Through cargo, because a build may have replaced the file that is running.
fn xtask(job: &Job<'_>, args: &str) -> Command {
    let mut cargo = job.command(run::cargo_path());
    cargo.arg("xtask").args(args.split(' '));
    cargo
}

fn script(job: &Job<'_>, name: &str) -> Command {
    job.command(job.session.root.join(".ci").join(name))
}

fn program(job: &Job<'_>, name: &str) -> String {
    run::program(&job.session.root, name)
}

/// Suites that run at the same time have different offsets.
fn port(job: &Job<'_>, offset: u16) -> String {
    (job.session.settings.port + offset).to_string()
}
