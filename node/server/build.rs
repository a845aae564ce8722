//! Finds the commit of Clinch that is being built, for `--version` and `clinch status`.
//!
//! Invariant: it never takes the commit of a user's repository that contains a copy of this crate, and it never fails a build.

use std::path::Path;
use std::process::Command;

/// Names the commit where the sources have no repository, as in the build of a container image.
const VARIABLE: &str = "BUILD_CLINCH_COMMIT";
const DIGITS: usize = 12;

fn main() {
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let given = std::env::var(VARIABLE).ok().filter(|commit| !commit.is_empty());
    let commit = given.or_else(of_package).or_else(of_clone);
    let commit = commit.filter(|commit| commit.bytes().all(|digit| digit.is_ascii_hexdigit()));
    let commit = commit.as_deref().unwrap_or("unknown");
    println!("cargo::rustc-env=RELEASE_COMMIT={commit:.DIGITS$}");
}

/// The commit that `cargo package` has noted.
fn of_package() -> Option<String> {
    let file = ".cargo_vcs_info.json";
    let text = std::fs::read_to_string(file).ok()?;
    println!("cargo::rerun-if-changed={file}");
    let (_, after) = text.split_once("\"sha1\"")?;
    after.split('"').nth(1).map(str::to_owned)
}

/// The commit of a clone, which may be Cargo's checkout of a git dependency.
fn of_clone() -> Option<String> {
    if !Path::new("../../jepsen-like-tests").is_dir() {
        return None;
    }
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        // A commit alone must not compile the server again, so a development build may name an earlier one.
        println!("cargo::rerun-if-changed=src");
    } else {
        // A commit changes the log of `HEAD`. Cargo would take a file that is missing for one that always changes.
        for name in ["HEAD", "logs/HEAD"] {
            if let Some(file) = rev_parse(&["--git-path", name]).filter(|file| Path::new(file).exists()) {
                println!("cargo::rerun-if-changed={file}");
            }
        }
    }
    rev_parse(&["HEAD"]).or_else(without_git)
}

/// Cargo can check out a dependency on a machine that does not have the program `git`.
fn without_git() -> Option<String> {
    let read = |name: &str| {
        Some(
            std::fs::read_to_string(format!("../../.git/{name}"))
                .ok()?
                .trim()
                .to_owned(),
        )
    };
    let head = read("HEAD")?;
    head.strip_prefix("ref: ").map_or(Some(head.clone()), read)
}

fn rev_parse(args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    let output = git
        .args(["--git-dir=../../.git", "rev-parse"])
        .args(args)
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
