//! Runs other programs and measures their time.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

/// The cargo that started this program, so that both use the same toolchain.
pub(crate) fn cargo_path() -> String {
    std::env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned())
}

/// What `cargo run` tells this program about its own package. Build scripts that read these variables would run again, and most of
/// the workspace would be built anew.
fn is_about_this_package(variable: &str) -> bool {
    variable.starts_with("CARGO_PKG_")
        || matches!(
            variable,
            "CARGO_MANIFEST_DIR"
                | "CARGO_MANIFEST_PATH"
                | "CARGO_MANIFEST_LINKS"
                | "CARGO_CRATE_NAME"
                | "CARGO_BIN_NAME"
        )
}

/// A command that runs in `root`, without the variables about this package.
pub(crate) fn command(root: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (variable, _) in std::env::vars_os() {
        if is_about_this_package(&variable.to_string_lossy()) {
            command.env_remove(variable);
        }
    }
    command.current_dir(root);
    command
}

/// Runs cargo in `root` with inherited output. Returns whether it succeeded.
pub(crate) fn cargo(root: &Path, args: &[&str], env: &[(&str, &str)]) -> Result<bool> {
    let status = command(root, cargo_path())
        .args(args)
        .envs(env.iter().copied())
        .status()
        .with_context(|| format!("cannot start cargo {}", args.join(" ")))?;
    Ok(status.success())
}

/// What cargo prints, if it succeeds.
pub(crate) fn cargo_output(root: &Path, args: &[&str]) -> Result<String> {
    output_of(command(root, cargo_path()).args(args))
}

/// What a command prints, if it succeeds.
pub(crate) fn output_of(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command
        .output()
        .with_context(|| format!("cannot start {program}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(output.status.success(), "{program}: {}", said.trim());
    Ok(String::from_utf8(output.stdout)?)
}

/// All packages of the workspace and of its dependencies.
pub(crate) fn metadata(root: &Path) -> Result<serde_json::Value> {
    let args = ["metadata", "--format-version", "1", "--locked", "--all-features"];
    serde_json::from_str(&cargo_output(root, &args)?).context("cargo metadata is not JSON")
}

/// The folder in which cargo builds.
pub(crate) fn target(root: &Path) -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |dir| root.join(dir))
}

/// The path of a workspace program that cargo builds for tests.
pub(crate) fn program(root: &Path, name: &str) -> String {
    target(root)
        .join("debug")
        .join(name)
        .to_string_lossy()
        .into_owned()
}

/// Runs a workspace program from the last test build, with inherited output. Returns whether it succeeded.
pub(crate) fn built(root: &Path, name: &str, args: &[&str]) -> Result<bool> {
    let path = program(root, name);
    let status = Command::new(&path)
        .args(args)
        .current_dir(root)
        .status()
        .with_context(|| format!("cannot start {path}"))?;
    Ok(status.success())
}

/// Whether a cargo subcommand is installed.
pub(crate) fn has_cargo(root: &Path, subcommand: &str) -> bool {
    Command::new(cargo_path())
        .args([subcommand, "--version"])
        .current_dir(root)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// The files that git tracks or would add, relative to `root`, in order. Without deleted files.
pub(crate) fn files(root: &Path) -> Result<Vec<String>> {
    let listed = Command::new("git")
        .args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"])
        .current_dir(root)
        .output()
        .context("cannot start git, which knows what belongs to the repository")?;
    anyhow::ensure!(
        listed.status.success(),
        "git ls-files: {}",
        String::from_utf8_lossy(&listed.stderr).trim()
    );
    let listed = String::from_utf8(listed.stdout).context("file names must be UTF-8")?;
    let mut files: Vec<String> = listed
        .split('\0')
        .filter(|path| !path.is_empty() && root.join(path).is_file())
        .map(str::to_owned)
        .collect();
    files.sort_unstable();
    files.dedup();
    Ok(files)
}

/// The present time.
#[expect(
    clippy::disallowed_methods,
    reason = "measures this program's own steps; nothing here is simulated"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

/// The result of `work`, and its duration.
pub(crate) fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let begin = now();
    let answer = work();
    (answer, begin.elapsed())
}
