//! `gate`: everything that a change must pass. This file selects the suites and decides which run at the same time.
//!
//! Invariant: each selected suite has a line in the totals, whatever has happened to the suites before it.
//!
//! Not here: what a suite runs ([`suites`]), time limits and signals ([`process`]), reading logs ([`tally`]). `.ci/run` installs the tools
//! and sets the environment of the build.

mod process;
mod session;
mod suites;
mod tally;

use std::path::Path;
use std::process::{Command, ExitCode};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};

use self::session::{Session, Settings, say};
use self::suites::{BUILD, Lane, SUITES, Suite};
use self::tally::{Row, Tally};
use crate::run;

/// The options of `gate`.
#[derive(Debug, Default)]
pub(crate) struct Options {
    only: Vec<&'static str>,
    skip: Vec<&'static str>,
    /// The part of the budget that the caller has used.
    spent: Duration,
}

impl Options {
    pub(crate) fn parse(args: &[String]) -> Result<Self> {
        let mut options = Self::default();
        for pair in args.chunks(2) {
            let value = || pair.get(1).with_context(|| format!("{} needs a value", pair[0]));
            match pair[0].as_str() {
                "--only" => options.only.push(suite_named(value()?)?),
                "--skip" => options.skip.push(suite_named(value()?)?),
                "--spent" => {
                    let seconds = value()?.parse().context("--spent takes a number of seconds")?;
                    options.spent = Duration::from_secs(seconds);
                }
                other => bail!(
                    "gate takes --only SUITE, --skip SUITE and --spent SECONDS, not {other:?}; `cargo xtask --help` lists the suites"
                ),
            }
        }
        ensure!(!options.suites().is_empty(), "nothing is left to run");
        Ok(options)
    }

    /// The selected suites. A suite that runs what the build has made brings the build with it, so that it tests the present code.
    fn suites(&self) -> Vec<&'static Suite> {
        let is_allowed = |suite: &&Suite| !self.skip.contains(&suite.name);
        let is_wanted = |suite: &Suite| self.only.is_empty() || self.only.contains(&suite.name);
        let allowed = SUITES.iter().filter(is_allowed);
        let builds = allowed.clone().any(|suite| is_wanted(suite) && suite.uses_build);
        allowed
            .filter(|suite| is_wanted(suite) || (builds && suite.name == BUILD))
            .collect()
    }
}

fn suite_named(name: &str) -> Result<&'static str> {
    let names = SUITES.each_ref().map(|suite| suite.name);
    let found = names.into_iter().find(|known| *known == name);
    found.with_context(|| format!("no suite {name:?}; there are {}", names.join(", ")))
}

/// Whether the gate has a suite of this name.
pub(crate) fn has_suite(name: &str) -> bool {
    suite_named(name).is_ok()
}

/// A line for each suite, for `--help`.
pub(crate) fn help() -> String {
    let line = |suite: &Suite| format!("  {:<13} {}", suite.name, suite.about);
    SUITES.each_ref().map(line).join("\n")
}

/// Runs the selected suites and prints their totals.
pub(crate) fn run(root: &Path, options: &Options) -> Result<ExitCode> {
    let settings = Settings::from_variables(|name| std::env::var(name).ok())?;
    process::catch_signals();
    let session = Session::begin(root, settings, options.spent)?;
    let rows = run_lanes(&session, &options.suites());

    let passed = rows.iter().all(|row| row.tally.failed == 0);
    if process::signal().is_none() {
        show_disk_usage(&session);
    }
    if passed {
        // A folder that stays is no reason to refuse a change.
        let _harmless = std::fs::remove_dir_all(&session.work);
    } else {
        say(&format!("logs and data are in {}\n", session.work.display()));
    }
    say(&session.heading("totals"));
    say(&tally::report(&rows));
    Ok(match process::signal() {
        Some(signal) => ExitCode::from(128 + signal),
        None => ExitCode::from(u8::from(!passed)),
    })
}

/// Tests of clusters wait more than they compute. The simulator and the other checks compute and wait for nothing, so they run beside the
/// tests. The suites of pages and documents run beside the npm clients.
fn run_lanes(session: &Session, suites: &[&'static Suite]) -> Vec<Row> {
    let lane = |lane: Lane| -> Vec<Row> {
        let suites = suites.iter().filter(|suite| suite.lane == lane);
        suites.map(|suite| run_suite(session, suite)).collect()
    };
    let mut rows = Vec::new();
    for suite in suites.iter().filter(|suite| suite.lane == Lane::First) {
        rows.push(run_suite(session, suite));
        if rows.iter().any(|row| row.tally.failed > 0) {
            return with_rest_not_run(rows, suites, suite.name);
        }
    }
    std::thread::scope(|scope| {
        let idle = scope.spawn(|| lane(Lane::Idle));
        rows.extend(lane(Lane::Tests));
        let pages = scope.spawn(|| lane(Lane::Pages));
        rows.extend(lane(Lane::Clients));
        rows.extend(wait_for(session, pages));
        rows.extend(lane(Lane::Last));
        rows.extend(wait_for(session, idle));
    });
    rows
}

/// Adds a line for each suite that has none.
fn with_rest_not_run(mut rows: Vec<Row>, suites: &[&'static Suite], failed: &str) -> Vec<Row> {
    for suite in suites {
        if rows.iter().all(|row| row.name != suite.name) {
            rows.push(Row {
                name: suite.name,
                tally: Tally::skip(&format!("not run, because the suite {failed} has failed")),
                took: Duration::ZERO,
                cpu: Duration::ZERO,
            });
        }
    }
    rows
}

/// Waits for a lane that runs in the background, and prints its logs.
fn wait_for(session: &Session, lane: ScopedJoinHandle<'_, Vec<Row>>) -> Vec<Row> {
    if !lane.is_finished() {
        say(&session.heading("waiting for the suites that run in the background"));
    }
    let rows = lane.join().expect("a lane does not panic");
    for row in &rows {
        say(&session.read_log(row.name));
    }
    rows
}

fn run_suite(session: &Session, suite: &'static Suite) -> Row {
    let mut cpu = Duration::ZERO;
    let (tally, took) = run::timed(|| {
        let job = session.job(suite)?;
        let tally = (suite.run)(&job);
        cpu = job.cpu.get();
        tally
    });
    Row {
        name: suite.name,
        tally: tally.unwrap_or_else(|error| Tally::failure(format!("{error:#}"))),
        took,
        cpu,
    }
}

fn show_disk_usage(session: &Session) {
    let mut du = Command::new("du");
    du.arg("-sh").arg(run::target(&session.root)).arg(&session.work);
    let sizes = du.output().map(|output| output.stdout).unwrap_or_default();
    for line in String::from_utf8_lossy(&sizes).lines() {
        say(&format!("disk: {line}\n"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn suites(args: &str) -> Result<Vec<&'static str>> {
        let args: Vec<String> = args.split_whitespace().map(str::to_owned).collect();
        let suites = Options::parse(&args)?.suites();
        Ok(suites.iter().map(|suite| suite.name).collect())
    }

    #[test]
    fn selection_is_every_suite_by_default() {
        assert_eq!(suites("--spent 7").unwrap().len(), SUITES.len());
        assert_eq!(suites("--skip sim").unwrap().len(), SUITES.len() - 1);
    }

    #[test]
    fn selection_adds_the_build_for_suites_that_use_it() {
        assert_eq!(suites("--only demo").unwrap(), ["build", "demo"]);
        assert_eq!(suites("--only demo --skip build").unwrap(), ["demo"]);
        assert_eq!(suites("--only typescript").unwrap(), ["typescript"]);
    }

    #[test]
    fn failure_in_the_first_lane_ends_the_gate_with_a_line_for_each_suite() {
        static FAILS: Suite = Suite {
            run: |_| bail!("wrong"),
            ..SUITES[0]
        };
        static LATER: Suite = Suite {
            name: "later",
            lane: Lane::Tests,
            run: |_| Ok(Tally::passed(1)),
            ..SUITES[0]
        };
        let settings = Settings::from_variables(|_| None).unwrap();
        let session = Session::begin(Path::new("."), settings, Duration::ZERO).unwrap();
        let report = tally::report(&run_lanes(&session, &[&FAILS, &LATER]));
        std::fs::remove_dir_all(&session.work).unwrap();
        assert!(
            report.contains("SKIP later: not run, because the suite rules has failed"),
            "{report}"
        );
        assert!(report.ends_with("0 passed, 1 failed\n"), "{report}");
    }

    #[test]
    fn options_that_are_wrong_are_named() {
        for (args, expected) in [
            ("--only tests", "no suite \"tests\"; there are rules, balancers"),
            ("--only", "--only needs a value"),
            ("--spent long", "number of seconds"),
            ("demo", "not \"demo\""),
            ("--only demo --skip demo", "nothing is left"),
        ] {
            let error = suites(args).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
