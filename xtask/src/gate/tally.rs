//! Reads the results of suites from their output, and writes the totals. Only pure functions.
//!
//! Invariant: a suite passes only if its command has succeeded and has reported a passed test. A skipped test never counts as passed.
//!
//! Every suite reports a skipped test with a line `SKIP name: reason`.

use std::time::Duration;

use super::process::End;

/// The number of failures of one suite that are repeated above the totals.
const NAMED_MAX: usize = 40;

/// The result of a suite.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) passed: usize,
    pub(super) failed: usize,
    /// The names of failed tests, as far as the output has them, or what else went wrong.
    pub(super) failures: Vec<String>,
    /// `name: reason` of each skipped test.
    pub(super) skips: Vec<String>,
}

impl Tally {
    pub(super) fn passed(passed: usize) -> Self {
        Self {
            passed,
            ..Self::default()
        }
    }

    pub(super) fn failure(why: impl Into<String>) -> Self {
        Self::default().with_failure(why)
    }

    pub(super) fn skip(why: &str) -> Self {
        Self {
            skips: vec![why.to_owned()],
            ..Self::default()
        }
    }

    /// Counts as a failure only if no test has failed.
    fn with_failure(mut self, why: impl Into<String>) -> Self {
        self.failed = self.failed.max(1);
        self.failures.insert(0, why.into());
        self
    }

    /// Adds what the end of the command says: a crash or a timeout is a failure, even if all tests before it have passed.
    pub(super) fn after(self, end: End) -> Self {
        let is_explained = matches!(end, End::Exited(_)) && self.failed > 0 && !self.failures.is_empty();
        if !end.is_success() && !is_explained {
            self.with_failure(end.to_string())
        } else if self.passed + self.failed == 0 {
            self.with_failure("no test has run")
        } else {
            self
        }
    }
}

/// The rest of each line that starts with `word`.
fn after_word(log: &str, word: &str) -> Vec<String> {
    let rests = log.lines().filter_map(|line| line.strip_prefix(word));
    rests.map(|rest| rest.trim().to_owned()).collect()
}

/// The sum of all `N` in front of one of the `words`, as in `3 passed (1 slow), 2 timed out`.
fn sum(lines: &[&str], words: &[&str]) -> usize {
    let parts = lines
        .iter()
        .flat_map(|line| line.split([',', ';', ':', '.', '(']));
    let counts = parts.filter_map(|part| part.trim().split_once(' '));
    counts
        .filter(|(_, word)| words.contains(word))
        .filter_map(|(number, _)| number.parse::<usize>().ok())
        .sum()
}

/// The output of `check --only test`, with nextest or with `cargo test`.
pub(super) fn rust_tests(log: &str) -> Tally {
    // nextest indents the output of tests, which has such lines too.
    let is_summary =
        |line: &&str| line.starts_with("test result: ") || line.trim_start().starts_with("Summary [");
    let summaries: Vec<&str> = log.lines().filter(is_summary).collect();
    let mut failures: Vec<String> = log.lines().filter_map(failed_rust_test).collect();
    failures.sort();
    failures.dedup();
    let mut skips = after_word(log, "SKIP ");
    let left_out = sum(&summaries, &["skipped", "ignored", "filtered out"]);
    skips.resize(
        left_out.max(skips.len()),
        "a test that the runner has left out: no reason is known".to_owned(),
    );
    Tally {
        passed: sum(&summaries, &["passed"]),
        failed: sum(&summaries, &["failed", "exec failed", "timed out"]),
        failures,
        skips,
    }
}

/// The name in `test NAME ... FAILED`, or in `FAIL [ 0.1s] (1/9) PROGRAM NAME`.
fn failed_rust_test(line: &str) -> Option<String> {
    if let Some(rest) = line.strip_prefix("test ") {
        return rest.strip_suffix(" ... FAILED").map(str::to_owned);
    }
    let (status, rest) = line.trim_start().split_once(" [")?;
    let (_time, rest) = rest.split_once("s] ")?;
    let is_failure = ["FAIL", "XFAIL", "LEAK-FAIL", "TIMEOUT", "ABORT", "SIG"]
        .iter()
        .any(|word| status.starts_with(word));
    let name = rest.split_once(") ").map_or(rest, |(_count, name)| name);
    is_failure.then(|| name.to_owned())
}

/// The output of a script that prints `FAIL name` for each failure, and `N passed, N failed` at its end.
pub(super) fn script(log: &str) -> Tally {
    let totals = |line: &str| {
        let (passed, failed) = line.strip_suffix(" failed")?.split_once(" passed, ")?;
        Some((passed.parse().ok()?, failed.parse().ok()?))
    };
    let (passed, failed) = log.lines().rev().find_map(totals).unwrap_or_default();
    Tally {
        passed,
        failed,
        failures: after_word(log, "FAIL "),
        skips: after_word(log, "SKIP "),
    }
}

/// The table at the end of `check`. Each step counts as one test.
pub(super) fn check_steps(log: &str) -> Tally {
    let mut tally = Tally::default();
    for line in log.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["total", ..] => {}
            [_, _, "s", "ok"] => tally.passed += 1,
            [step, _, "s", "FAILED"] => {
                tally.failed += 1;
                tally.failures.push(step.to_owned());
            }
            _ => {}
        }
    }
    tally
}

/// The output of `fuzz`. Each decoder counts as one test.
pub(super) fn fuzz(log: &str) -> Tally {
    let broken = log.lines().filter_map(|line| line.strip_suffix(": BROKEN"));
    let failures: Vec<String> = broken.map(str::to_owned).collect();
    let is_sound = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        matches!(words[..], [_, tried, "inputs,", ..] if tried.parse::<u64>().is_ok())
    };
    Tally {
        passed: log.lines().filter(is_sound).count(),
        failed: failures.len(),
        failures,
        skips: Vec::new(),
    }
}

/// The output of a build that has checked the lints. Each crate with warnings is a failure.
pub(super) fn lints(build: &str) -> Tally {
    let mut failures = after_word(build, "warning: ");
    failures.retain(|line| line.starts_with('`') && line.contains(" generated "));
    // Each call of cargo repeats them.
    failures.sort();
    failures.dedup();
    if !build
        .lines()
        .any(|line| line.trim_start().starts_with("Finished `"))
    {
        failures.push("not checked: there is no complete build".to_owned());
    }
    Tally {
        passed: usize::from(failures.is_empty()),
        failed: failures.len(),
        failures,
        skips: Vec::new(),
    }
}

/// The output of `check --only sim`, which counts as one test. The failures name the seeds, which are new in each run.
pub(super) fn simulator(log: &str) -> Tally {
    let Tally { passed, failed, .. } = check_steps(log);
    Tally {
        passed,
        failed,
        failures: after_word(log, "FAIL "),
        skips: Vec::new(),
    }
}

/// A suite that has ended.
pub(super) struct Row {
    pub(super) name: &'static str,
    pub(super) tally: Tally,
    pub(super) took: Duration,
    pub(super) cpu: Duration,
}

/// The end of the gate's output: skipped tests, failed tests, a line for each suite, and `N passed, N failed`.
pub(super) fn report(rows: &[Row]) -> String {
    let mut lines = Vec::new();
    for Row { name, tally, .. } in rows {
        lines.extend(tally.skips.iter().map(|skip| format!("SKIP {name}: {skip}")));
    }
    for Row { name, tally, .. } in rows {
        let named = tally.failures.iter().take(NAMED_MAX);
        lines.extend(named.map(|failure| format!("FAIL {name}: {failure}")));
        if tally.failures.len() > NAMED_MAX {
            lines.push(format!(
                "FAIL {name}: and {} more",
                tally.failures.len() - NAMED_MAX
            ));
        }
    }
    for Row {
        name,
        tally,
        took,
        cpu,
    } in rows
    {
        let skipped = match tally.skips.len() {
            0 => String::new(),
            count => format!(", {count} skipped"),
        };
        let (passed, failed, seconds) = (tally.passed, tally.failed, took.as_secs());
        lines.push(format!(
            "{name}: {passed} passed, {failed} failed{skipped} ({seconds} s, CPU {} s)",
            cpu.as_secs()
        ));
    }
    let total = |count: fn(&Tally) -> usize| rows.iter().map(|row| count(&row.tally)).sum::<usize>();
    lines.push(format!("{} skipped", total(|tally| tally.skips.len())));
    lines.push(format!(
        "{} passed, {} failed\n",
        total(|tally| tally.passed),
        total(|tally| tally.failed)
    ));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::ExitStatus;

    use super::*;

    fn tally(passed: usize, failed: usize, failures: &[&str], skips: &[&str]) -> Tally {
        let owned = |texts: &[&str]| texts.iter().map(|&text| text.to_owned()).collect();
        Tally {
            passed,
            failed,
            failures: owned(failures),
            skips: owned(skips),
        }
    }

    fn exited(code: i32) -> End {
        End::Exited(ExitStatus::from_raw(code << 8))
    }

    #[test]
    fn nextest_is_counted_by_its_summary_and_names_each_failure_once() {
        let log = "
        PASS [   0.015s] (1/6) clinch a::passes
        SLOW [> 60.000s] (───) clinch::cli b::hangs
        FAIL [   0.020s] (2/6) clinch a::fails
    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 65 filtered out; finished in 0.02s
     Summary [ 913.666s] 6 tests run: 3 passed (1 slow, 1 leaky), 2 failed, 1 timed out, 1 skipped
        FAIL [   0.020s] (2/6) clinch a::fails
     SIGABRT [   0.020s] (3/6) clinch a::aborts
     TIMEOUT [ 600.001s] (6/6) clinch::cli b::hangs
SKIP listens: needs IPv6";
        let failures = ["clinch a::aborts", "clinch a::fails", "clinch::cli b::hangs"];
        assert_eq!(rust_tests(log), tally(3, 3, &failures, &["listens: needs IPv6"]));
    }

    #[test]
    fn cargo_test_is_summed_and_a_skip_without_a_reason_is_counted() {
        let log = "
test a::fails ... FAILED
test result: FAILED. 4 passed; 1 failed; 0 ignored; 0 measured; 1 filtered out; finished in 0.70s
test result: ok. 15 passed; 0 failed; 1 ignored; 0 measured; 0 filtered out; finished in 1.09s
SKIP listens: needs IPv6";
        let skips = [
            "listens: needs IPv6",
            "a test that the runner has left out: no reason is known",
        ];
        assert_eq!(rust_tests(log), tally(19, 1, &["a::fails"], &skips));
    }

    #[test]
    fn script_is_counted_by_its_last_totals() {
        let log = "1 passed, 0 failed\nSKIP dates: a quirk\nFAIL  parts › alarm\n     408\n\
                   687 passed, 1 failed\nscenarios: 36 passed, 1 failed\nlogs and data are in a folder";
        assert_eq!(
            script(log),
            tally(687, 1, &["parts › alarm"], &["dates: a quirk"])
        );
    }

    #[test]
    fn check_steps_count_without_their_total() {
        let log = "test a ... ok\nfmt       1.8 s  ok\ntidy      0.6 s  FAILED\ndeny  0.4 s  ok\ntotal  2.8 s  FAILED";
        assert_eq!(check_steps(log), tally(2, 1, &["tidy"], &[]));
    }

    #[test]
    fn fuzz_counts_decoders() {
        let log = "frame: 900 inputs, 3 took new branches\nbare-request: BROKEN\nkey: ? inputs, ? took new branches";
        assert_eq!(fuzz(log), tally(1, 1, &["bare-request"], &[]));
    }

    #[test]
    fn lints_fail_with_a_warning_or_without_a_build() {
        let finished = "    Finished `test` profile [optimized] target(s) in 5m 29s";
        assert_eq!(lints(finished), Tally::passed(1));
        let warned =
            format!("warning: unused import\nwarning: `clinch` (lib) generated 1 warning\n{finished}");
        assert_eq!(
            lints(&warned),
            Tally::failure("`clinch` (lib) generated 1 warning")
        );
        assert_eq!(lints("error: could not compile `clinch`").failed, 1);
    }

    #[test]
    fn simulator_counts_once_and_names_its_failures() {
        assert_eq!(simulator("sim  9.0 s  ok\ntotal  9.0 s  ok"), Tally::passed(1));
        let log = "FAIL seed 7 is red: A3\nFAIL two runs of seed 8 differ\nsim  9.0 s  FAILED\ntotal  9.0 s  FAILED";
        assert_eq!(
            simulator(log).after(exited(1)),
            tally(0, 1, &["seed 7 is red: A3", "two runs of seed 8 differ"], &[])
        );
    }

    #[test]
    fn suite_fails_after_a_crash_or_a_timeout_and_without_a_test() {
        let late = End::TimedOut(Duration::from_secs(9));
        assert_eq!(Tally::passed(5).after(exited(0)), Tally::passed(5));
        assert_eq!(
            Tally::passed(5).after(exited(2)),
            tally(5, 1, &["ended with exit status: 2"], &[])
        );
        assert_eq!(
            tally(5, 2, &["a"], &[]).after(exited(1)),
            tally(5, 2, &["a"], &[])
        );
        assert_eq!(
            tally(0, 0, &["a"], &[]).after(late),
            tally(0, 1, &["timed out after 9 s", "a"], &[])
        );
        assert_eq!(
            script("nothing").after(exited(0)),
            Tally::failure("no test has run")
        );
        assert_eq!(Tally::skip("a: b").after(exited(0)).failed, 1);
    }

    #[test]
    fn report_ends_with_the_suites_and_the_totals() {
        let row = |name, tally| Row {
            name,
            tally,
            took: Duration::from_millis(2900),
            cpu: Duration::from_secs(5),
        };
        let rows = [
            row("test", tally(7, 1, &["a::fails"], &["listens: needs IPv6"])),
            row("demo", Tally::passed(1)),
        ];
        let expected = "\
SKIP test: listens: needs IPv6
FAIL test: a::fails
test: 7 passed, 1 failed, 1 skipped (2 s, CPU 5 s)
demo: 1 passed, 0 failed (2 s, CPU 5 s)
1 skipped
8 passed, 1 failed
";
        assert_eq!(report(&rows), expected);
        let many = report(&[row("test", tally(0, 45, &["a"; 45], &[]))]);
        assert!(many.contains("FAIL test: and 5 more\n"), "{many}");
    }
}
