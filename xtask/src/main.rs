//! The checks of the repository: `cargo xtask check`, `gate`, `fix`, `tidy`, `fuzz`; and `docs` and `package`. Developers and CI run the same commands.
//!
//! Invariant: `check`, `gate` and `tidy` change no tracked file. Only `fix` and `preload` change files, and fuzzing adds to the corpus.

mod book;
mod check;
mod fuzz;
mod gate;
mod needs;
mod package;
mod packages;
mod pins;
mod preload;
mod run;
mod rust_tests;
mod tidy;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

fn help() -> String {
    format!(
        "\
Usage: cargo xtask <command>

  check [--only STEP]... [--skip STEP]...   run the checks that need only Rust, and print the time of each step
  gate [--only SUITE]... [--skip SUITE]...  run all that a change must pass, and print the totals; also needs Node.js, Python,
       [--spent SECONDS]                    Chromium, and what .ci/tools installs. --spent shortens the budget of time
  fix                                       format the code, and apply clippy's automatic fixes
  preload [--check]                         bundle crates/runner/preload/src into durable.mjs, or fail if that is stale; needs npm
  tidy                                      check only the repository rules: crate dependencies, file lengths, methods, words
  fuzz [PART] [--seconds N] [--keep]        fuzz each decoder whose name contains PART for N seconds (default 10); failing
                                            inputs are added to crates/fuzz/corpus, with --keep also inputs with new branches
  docs                                      build the manual into target/book/html and check its links; needs mdBook
  package [--program FILE] [--out DIR]      build the program with the profile production, and write npm archives to DIR (default
          [--version VERSION] [--static]    target/dist), on Linux also a Debian package and an archive. --program takes one
                                            that is already built; --static links it with musl

Steps of check, in order: fmt, tidy, clippy, test, sim, doctest, doc, deny (licences, pinned versions), advisories, soak.
The last two run only when named with --only: advisories needs the network and cargo-deny, and soak runs the slow tests.
test runs `cargo test` and then all other tests. It skips the slow ones and those whose needs are not met, and lists them with the reason.

Suites of gate (--only adds build where a suite needs it; .ci/run takes the same options, and installs the tools first):
{}

Variables of gate:
  CLINCH_CI_PORT   first port of the clusters, which use ports up to 3,100 above it (default 16420)
  CLINCH_CI_FUZZ   seconds for which each decoder is fuzzed; needs a C++ compiler (default 0: skipped)
  CHROMIUM         name or path of the browser (default chromium)

Examples:
  cargo xtask check
  cargo xtask check --only fmt --only clippy
  cargo xtask check --skip test
  cargo xtask gate --only browser",
        gate::help()
    )
}

fn main() -> ExitCode {
    match try_main() {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

/// Runs the command. An error means that a check could not run.
fn try_main() -> Result<ExitCode> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let Some((command, rest)) = args.split_first() else {
        bail!("which command?\n\n{}", help());
    };
    let root = root()?;
    let wants_help = command == "help" || args.iter().any(|arg| arg == "--help" || arg == "-h");
    let passed = match (command.as_str(), rest) {
        _ if wants_help => {
            println!("{}", help());
            true
        }
        ("check", _) => check::run(&root, &check::Selection::parse(rest)?)?,
        ("gate", _) => return gate::run(&root, &gate::Options::parse(rest)?),
        ("fix", []) => fix(&root)?,
        ("preload", []) => preload::update(&root, false).map(|()| true)?,
        ("preload", [flag]) if flag == "--check" => preload::update(&root, true).map(|()| true)?,
        ("tidy", []) => tidy::run(&root)?,
        ("fuzz", _) => fuzz::run(&root, &fuzz::Options::parse(rest)?)?,
        ("docs", []) => {
            let html = book::build(&root, &run::target(&root).join("book"))?;
            println!("{}", html.join("index.html").display());
            true
        }
        ("package", _) => package::run(&root, &package::Options::parse(rest)?)?,
        (other, _) => bail!(
            "not a command: {other:?} with {} arguments\n\n{}",
            rest.len(),
            help()
        ),
    };
    Ok(ExitCode::from(u8::from(!passed)))
}

/// Fixes what can be fixed automatically.
fn fix(root: &Path) -> Result<bool> {
    let fixed = check::clippy(root, &["--fix", "--allow-dirty", "--allow-staged"])?;
    // Formatting comes last, since clippy's changes are not formatted.
    Ok(run::cargo(root, &["fmt", "--all"], &[])? && fixed)
}

/// The root of the workspace, independent of the current folder.
fn root() -> Result<PathBuf> {
    // Uses cargo's variable at run time, since two clones with a shared target folder share this program.
    let here = std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let root = Path::new(&here)
        .parent()
        .context("xtask lies in a folder of the workspace")?;
    Ok(root.to_path_buf())
}
