//! The step `test`: first `cargo test`, as in the README, and then all other Rust tests but the slow ones, which the step `soak` runs.
//!
//! Invariant: each test runs once, and both parts use one build. For that, `cargo test` gets `--all-features` here.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Result;
use serde_json::Value as Json;

use crate::check::tested;
use crate::needs::Ignored;
use crate::run;

/// Selects every test program. `--tests` and `--all-targets` leave out those with `test = false`.
pub(crate) const EVERY_TEST: &[&str] = &["--lib", "--bins", "--test", "*"];

/// The arguments of the calls of cargo that build everything. Only the first builds the examples, which some tests run as programs.
pub(crate) fn builds() -> [Vec<&'static str>; 2] {
    [&[], EVERY_TEST].map(|targets| tested(&["test", "--no-run"], targets))
}

/// Runs all tests but the skipped ones. Returns whether they passed.
pub(crate) fn run(root: &Path, skipped: &BTreeSet<Ignored>) -> Result<bool> {
    if !build(root)? {
        return Ok(false);
    }
    let filters: Vec<&str> = skipped.iter().flat_map(|test| ["--skip", &test.name]).collect();
    let test = |command: &[&str]| run_filtered(root, command, &filters);
    if !run::has_cargo(root, "nextest") {
        // Cargo alone cannot leave out a test program, so one call runs both parts.
        return test(&tested(&["test"], EVERY_TEST));
    }
    let others = format!("not ({})", default_tests(&run::metadata(root)?).join(" | "));
    let passed = test(&["test", "--all-features", "--locked"])?;
    Ok(test(&tested(&["nextest", "run", "-E", &others], EVERY_TEST))? && passed)
}

/// Runs only these tests. Returns whether they passed.
pub(crate) fn run_only(root: &Path, tests: &BTreeSet<Ignored>) -> Result<bool> {
    let names: Vec<&str> = tests.iter().map(|test| test.name.as_str()).collect();
    let command: &[&str] = if run::has_cargo(root, "nextest") {
        &["nextest", "run"]
    } else {
        &["test"]
    };
    Ok(build(root)? && run_filtered(root, &tested(command, EVERY_TEST), &names)?)
}

fn build(root: &Path) -> Result<bool> {
    for build in builds() {
        if !run::cargo(root, &build, &[])? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn run_filtered(root: &Path, command: &[&str], filters: &[&str]) -> Result<bool> {
    let args = [command, &["--no-fail-fast", "--", "--include-ignored"], filters].concat();
    // Some tests start the program. Without its path cargo would build it once more, with fewer features.
    run::cargo(root, &args, &[("TESTED_PROGRAM", &run::program(root, "clinch"))])
}

/// A filter of nextest for each test program that `cargo test` runs.
fn default_tests(metadata: &Json) -> Vec<String> {
    fn list(json: &Json) -> &[Json] {
        json.as_array().map_or(&[], Vec::as_slice)
    }
    let mut filters = Vec::new();
    for package in list(&metadata["packages"]) {
        let is_default = list(&metadata["workspace_default_members"]).contains(&package["id"]);
        for target in list(&package["targets"]) {
            if is_default && target["test"] == true {
                let names = [&package["name"], &target["kind"][0], &target["name"]];
                let [package, kind, name] = names.map(|name| name.as_str().unwrap_or_default());
                filters.push(format!("package(={package}) & kind(={kind}) & binary(={name})"));
            }
        }
    }
    filters
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The packages of a selection, with their features.
    fn features(selection: &[&str]) -> BTreeSet<(String, String)> {
        let args = [&["tree", "--prefix=none", "--format={p}|{f}"], selection].concat();
        let tree = run::cargo_output(&crate::root().unwrap(), &args).unwrap();
        let pairs = tree
            .lines()
            .filter_map(|line| line.trim_end_matches(" (*)").split_once('|'));
        pairs
            .map(|(package, features)| (package.to_owned(), features.to_owned()))
            .collect()
    }

    fn assert_same_features(part: &[&str], whole: &[&str]) {
        let (part, mut whole) = (features(part), features(whole));
        assert!(!part.is_empty());
        whole.retain(|(package, _)| part.iter().any(|(known, _)| known == package));
        let different: Vec<_> = part.symmetric_difference(&whole).collect();
        assert!(different.is_empty(), "{different:#?}");
    }

    /// If this fails, add the missing feature to `fuzzing` in `node/Cargo.toml`.
    #[test]
    fn default_members_reuse_the_build_of_the_workspace() {
        assert_same_features(&["--locked", "--all-features"], &tested(&[], &[]));
    }

    #[test]
    fn default_members_add_no_feature_to_the_program() {
        assert_same_features(
            &["--locked", "--edges=no-dev", "--package=clinch"],
            &["--locked", "--edges=no-dev"],
        );
    }

    #[test]
    fn default_tests_cover_turns_recovery_placement_and_a_cluster_but_no_slow_program() {
        let filters = default_tests(&run::metadata(&crate::root().unwrap()).unwrap()).concat();
        let runs = |name| filters.contains(&format!("kind(=test) & binary(={name})"));
        assert_eq!(
            ["engine", "storage", "kill", "placement", "three_nodes"].map(runs),
            [true; 5]
        );
        assert_eq!(["cli", "simulate", "nodes"].map(runs), [false; 3]);
    }
}
