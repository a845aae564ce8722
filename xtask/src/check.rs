//! `check`: its steps, their selection and their results.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, bail, ensure};

use crate::needs::Ignored;
use crate::{gate, needs, packages, run, rust_tests, tidy};

/// The steps, fast ones first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Step {
    Fmt,
    Tidy,
    Clippy,
    Test,
    Sim,
    Doctest,
    Doc,
    Deny,
    Advisories,
    Soak,
}

impl Step {
    const ALL: [Self; 10] = [
        Self::Fmt,
        Self::Tidy,
        Self::Clippy,
        Self::Test,
        Self::Sim,
        Self::Doctest,
        Self::Doc,
        Self::Deny,
        Self::Advisories,
        Self::Soak,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::Fmt => "fmt",
            Self::Tidy => "tidy",
            Self::Clippy => "clippy",
            Self::Test => "test",
            Self::Sim => "sim",
            Self::Doctest => "doctest",
            Self::Doc => "doc",
            Self::Deny => "deny",
            Self::Advisories => "advisories",
            Self::Soak => "soak",
        }
    }

    fn parse(name: &str) -> Result<Self> {
        let found = Self::ALL.into_iter().find(|step| step.name() == name);
        let Some(step) = found else {
            ensure!(
                !gate::has_suite(name),
                "{name} is a suite of the gate: run `cargo xtask gate --only {name}`"
            );
            let names = Self::ALL.map(Self::name).join(", ");
            bail!("no step {name:?}; there are {names}");
        };
        Ok(step)
    }

    /// Runs the step. Always with `--locked`: a check that changes the lock file would not have checked the committed
    /// one.
    fn run(self, root: &Path) -> Result<Outcome> {
        let passed = match self {
            Self::Fmt => run::cargo(root, &["fmt", "--all", "--check"], &[])?,
            Self::Tidy => tidy::run(root)?,
            Self::Clippy => clippy(root, &["--locked", "--", "-D", "warnings"])?,
            Self::Test => return test(root),
            Self::Soak => return soak(root),
            // The same arguments as the test build, so that nothing is compiled again.
            Self::Sim => {
                run::cargo(root, &tested(&["test"], &["--no-run"]), &[])?
                    && run::built(root, "jepsen-like-tests", &["check"])?
            }
            Self::Doctest => run::cargo(root, &tested(&["test"], &["--doc"]), &[])?,
            Self::Doc => {
                let args = with(&["doc"], &["--no-deps"]);
                run::cargo(root, &args, &[("RUSTDOCFLAGS", "-D warnings")])?
            }
            Self::Deny => packages::run(root)?,
            Self::Advisories if !run::has_cargo(root, "deny") => {
                return Ok(Outcome::NotRun("cargo-deny is not installed"));
            }
            Self::Advisories => run::cargo(root, &["deny", "--locked", "check", "advisories"], &[])?,
        };
        Ok(if passed { Outcome::Passed } else { Outcome::Failed })
    }
}

/// The arguments of cargo for the whole workspace.
fn with<'a>(before: &[&'a str], after: &[&'a str]) -> Vec<&'a str> {
    [before, &["--workspace", "--all-features", "--locked"], after].concat()
}

/// The arguments of cargo for everything that is tested. The fuzzer needs a C++ compiler. What it runs is tested without it.
pub(crate) fn tested<'a>(before: &[&'a str], after: &[&'a str]) -> Vec<&'a str> {
    with(before, &[&["--exclude", "clinch-fuzzer"], after].concat())
}

/// Runs clippy on all targets of the workspace.
pub(crate) fn clippy(root: &Path, options: &[&str]) -> Result<bool> {
    let on = |targets: &[&str]| {
        let args = [&["clippy", "--workspace", "--all-features"], targets, options].concat();
        run::cargo(root, &args, &[])
    };
    Ok(on(&["--all-targets"])? && on(rust_tests::EVERY_TEST)?)
}

/// Runs every test that this machine can run, except the slow ones, and lists the others.
fn test(root: &Path) -> Result<Outcome> {
    needs::check_programs()?;
    let skipped = needs::unmet(root)?;
    Ok(list_skipped(rust_tests::run(root, &skipped)?, &skipped))
}

/// The same for the slow tests.
fn soak(root: &Path) -> Result<Outcome> {
    needs::check_programs()?;
    let (tests, skipped) = needs::soaks(root)?;
    Ok(list_skipped(rust_tests::run_only(root, &tests)?, &skipped))
}

fn list_skipped(passed: bool, skipped: &BTreeSet<Ignored>) -> Outcome {
    for test in skipped {
        println!("SKIP {}: {}", test.name, test.reason);
    }
    match (passed, skipped.len()) {
        (false, _) => Outcome::Failed,
        (true, 0) => Outcome::Passed,
        (true, count) => Outcome::PassedWithSkips(count),
    }
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    /// All tests that ran have passed, and this many were skipped.
    PassedWithSkips(usize),
    Failed,
    NotRun(&'static str),
}

/// The selected steps.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Selection {
    only: Vec<Step>,
    skip: Vec<Step>,
}

impl Selection {
    pub(crate) fn parse(args: &[String]) -> Result<Self> {
        let mut selection = Self::default();
        for pair in args.chunks(2) {
            let list = match pair[0].as_str() {
                "--only" => &mut selection.only,
                "--skip" => &mut selection.skip,
                other => bail!(
                    "check takes --only STEP and --skip STEP, not {other:?}; `cargo xtask --help` lists the steps"
                ),
            };
            let Some(name) = pair.get(1) else {
                bail!("{} needs the name of a step", pair[0]);
            };
            list.push(Step::parse(name)?);
        }
        ensure!(selection.steps().next().is_some(), "nothing is left to check");
        Ok(selection)
    }

    fn steps(&self) -> impl Iterator<Item = Step> {
        // Steps that need the network are off by default: they could fail for reasons outside the repository. So are the slow tests.
        let default = |step: &Step| self.only.is_empty() && !matches!(step, Step::Advisories | Step::Soak);
        Step::ALL
            .into_iter()
            .filter(move |step| default(step) || self.only.contains(step))
            .filter(|step| !self.skip.contains(step))
    }
}

/// Runs the selected steps, all of them even if one fails. Returns whether all passed.
pub(crate) fn run(root: &Path, selection: &Selection) -> Result<bool> {
    let mut lines = Vec::new();
    let mut all_passed = true;
    let mut total = Duration::ZERO;
    for step in selection.steps() {
        println!("== {}", step.name());
        let (outcome, took) = run::timed(|| step.run(root));
        let outcome = outcome?;
        all_passed &= outcome != Outcome::Failed;
        total += took;
        lines.push(line(step.name(), outcome, took));
    }
    let verdict = if all_passed {
        Outcome::Passed
    } else {
        Outcome::Failed
    };
    lines.push(line("total", verdict, total));
    println!("\n{}", lines.join("\n"));
    Ok(all_passed)
}

fn line(name: &str, outcome: Outcome, took: Duration) -> String {
    let seconds = took.as_secs_f64();
    match outcome {
        Outcome::Passed => format!("{name:<10} {seconds:>7.1} s  ok"),
        Outcome::PassedWithSkips(count) => format!("{name:<10} {seconds:>7.1} s  ok, {count} skipped"),
        Outcome::Failed => format!("{name:<10} {seconds:>7.1} s  FAILED"),
        Outcome::NotRun(why) => format!("{name:<10} {seconds:>7.1} s  not run: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(args: &[&str]) -> Result<Vec<&'static str>> {
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        Ok(Selection::parse(&args)?.steps().map(Step::name).collect())
    }

    #[test]
    fn steps_run_in_their_order_and_the_network_is_not_asked_unasked() {
        assert_eq!(
            steps(&[]).unwrap(),
            ["fmt", "tidy", "clippy", "test", "sim", "doctest", "doc", "deny"]
        );
        assert_eq!(
            steps(&["--only", "doc", "--only", "fmt"]).unwrap(),
            ["fmt", "doc"]
        );
        assert_eq!(steps(&["--only", "advisories"]).unwrap(), ["advisories"]);
        assert_eq!(
            steps(&["--skip", "test", "--skip", "deny"]).unwrap(),
            ["fmt", "tidy", "clippy", "sim", "doctest", "doc"]
        );
    }

    #[test]
    fn what_is_no_step_is_refused_by_name() {
        let refused = |args: &[&str]| steps(args).unwrap_err().to_string();
        assert!(refused(&["--only", "tests"]).contains("no step \"tests\"; there are fmt, tidy"));
        assert!(refused(&["--only", "browser"]).contains("cargo xtask gate --only browser"));
        assert!(refused(&["--only"]).contains("--only needs the name"));
        assert!(refused(&["fmt"]).contains("not \"fmt\""));
        assert!(refused(&["--only", "fmt", "--skip", "fmt"]).contains("nothing is left"));
    }

    #[test]
    fn a_line_tells_name_time_and_outcome() {
        let took = Duration::from_millis(12_340);
        assert_eq!(
            line("clippy", Outcome::Failed, took),
            "clippy        12.3 s  FAILED"
        );
        assert_eq!(line("doc", Outcome::Passed, took), "doc           12.3 s  ok");
        assert!(line("test", Outcome::PassedWithSkips(2), took).ends_with(" s  ok, 2 skipped"));
    }
}
