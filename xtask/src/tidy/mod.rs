//! Repository rules that no compiler checks: allowed dependencies between crates and between the folders of a node, the length of files,
//! the number of methods, forbidden words, past releases in the manual, the build context of the image.
//!
//! Each rule is a pure function from content to findings. Only [`run()`] reads files.

mod arrows;
mod formats;
mod image;
mod layers;
mod methods;
mod releases;
mod sources;
mod words;

use std::fmt;
use std::path::Path;

use anyhow::{Context, Result};

use crate::run;

const CHANGELOG: &str = "CHANGELOG.md";

/// A violation of a rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Finding {
    path: String,
    /// The line, from 1. 0 means the whole file.
    line: usize,
    message: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => write!(f, "{}: {}", self.path, self.message),
            line => write!(f, "{}:{line}: {}", self.path, self.message),
        }
    }
}

/// Prints every finding. Returns whether there was none. Notes are printed, but do not count.
pub(crate) fn run(root: &Path) -> Result<bool> {
    let files = run::files(root)?;
    let mut findings = Vec::new();
    let mut notes = Vec::new();
    let mut methods = methods::Counts::default();
    let changelog = std::fs::read_to_string(root.join(CHANGELOG)).context("cannot read the changelog")?;
    let released = releases::names(&changelog);
    for path in &files {
        let bytes = std::fs::read(root.join(path)).with_context(|| format!("cannot read {path}"))?;
        // Binary files have no words and no lines.
        let Ok(text) = String::from_utf8(bytes) else {
            continue;
        };
        findings.extend(words::check(path, &text));
        findings.extend(releases::check(path, &text, &released));
        findings.extend(sources::check(path, &text));
        findings.extend(formats::check(path, &text));
        findings.extend(layers::check(path, &text));
        findings.extend(layers::check_log_targets(path, &text));
        notes.extend(sources::note(path, &text));
        methods.add(path, &text);
    }
    findings.extend(methods.check());
    findings.extend(check_manifests(root)?);
    let ignored = std::fs::read_to_string(root.join(image::IGNORE_FILE)).context(image::IGNORE_FILE)?;
    findings.extend(image::check(&ignored, &files));
    findings.extend(check_changelog(&changelog));
    findings.sort();
    for note in &notes {
        println!("note: {note}");
    }
    for finding in &findings {
        println!("error: {finding}");
    }
    println!(
        "tidy: {} files, {} errors, {} notes",
        files.len(),
        findings.len(),
        notes.len()
    );
    Ok(findings.is_empty())
}

fn check_manifests(root: &Path) -> Result<Vec<Finding>> {
    let read = |path: &str| -> Result<toml::Table> {
        let text = std::fs::read_to_string(root.join(path)).with_context(|| format!("cannot read {path}"))?;
        text.parse().with_context(|| format!("{path} is not TOML"))
    };
    let workspace = read("Cargo.toml")?;
    let mut manifests = Vec::new();
    for member in arrows::members(&workspace)? {
        let path = format!("{member}/Cargo.toml");
        let manifest = read(&path)?;
        manifests.push((path, manifest));
    }
    Ok(arrows::check(&workspace, &manifests))
}

fn check_changelog(text: &str) -> Option<Finding> {
    let has_section = text.lines().any(|line| line.trim() == "## [Unreleased]");
    (!has_section).then(|| Finding {
        path: CHANGELOG.to_owned(),
        line: 0,
        message: "has no section \"## [Unreleased]\" for the next change to go into".to_owned(),
    })
}
