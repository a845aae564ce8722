//! Processes of other systems: installing, starting and waiting for them.

use std::fs::File;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

/// Timeout for a system to answer after its start.
const READY_MAX: Duration = Duration::from_secs(90);
/// Lines of a log in an error.
const LOG_LINES: usize = 20;

/// A running process. Dropping it kills the process.
pub(super) struct Process(Child);

impl Process {
    pub(super) fn pid(&self) -> u32 {
        self.0.id()
    }

    /// Starts a program whose output goes to the file `log`.
    ///
    /// # Errors
    /// When the program or its log cannot be opened.
    pub(super) fn start(command: &mut Command, log: &Path) -> anyhow::Result<Self> {
        let file = File::create(log).with_context(|| format!("creating {}", log.display()))?;
        command
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file);
        let child = command.spawn();
        Ok(Self(child.with_context(|| {
            format!("starting {}", command.get_program().display())
        })?))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a program to its end.
///
/// # Errors
/// When it cannot be started, or fails.
pub(super) fn run(command: &mut Command) -> anyhow::Result<()> {
    let name = command.get_program().display().to_string();
    let status = command
        .stdin(Stdio::null())
        .status()
        .with_context(|| format!("starting {name}"))?;
    ensure!(status.success(), "{name} failed: {status}");
    Ok(())
}

/// This program.
///
/// # Errors
/// When its file is not known.
pub(super) fn this_program() -> anyhow::Result<Command> {
    Ok(Command::new(
        std::env::current_exe().context("finding this program")?,
    ))
}

/// The results that a program prints, one line of JSON each. A program that measured errors fails, and its results count.
///
/// # Errors
/// When it cannot be started, prints no result, or prints something else.
pub(super) fn lines<T: DeserializeOwned>(command: &mut Command) -> anyhow::Result<Vec<T>> {
    let name = command.get_program().display().to_string();
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("starting {name}"))?;
    let said = String::from_utf8_lossy(&output.stderr);
    eprint!("{said}");
    ensure!(
        !output.stdout.is_empty(),
        "{}",
        said.lines().last().unwrap_or("no call was answered")
    );
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| serde_json::from_str(line).with_context(|| format!("{name} printed {line:?}")))
        .collect()
}

/// The first output line of a program that is asked for its version. `None` if it is not installed.
pub(super) fn version(program: &str) -> Option<String> {
    let output = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    Some(text.lines().next().unwrap_or_default().to_owned())
}

/// Free TCP ports on loopback, all different.
///
/// # Errors
/// When the system has none left.
pub(crate) fn ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    // All stay open until the last one is found.
    let mut open = Vec::with_capacity(N);
    for _ in 0..N {
        open.push(TcpListener::bind(("127.0.0.1", 0)).context("looking for a free port")?);
    }
    let mut ports = [0; N];
    for (port, socket) in ports.iter_mut().zip(&open) {
        *port = socket.local_addr()?.port();
    }
    Ok(ports)
}

/// Asks until a system answers as expected.
///
/// # Errors
/// After the timeout, with the end of the log.
pub(crate) async fn answers(
    name: &str,
    log: &Path,
    mut ask: impl AsyncFnMut() -> bool,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_MAX;
    while !ask().await {
        if Instant::now() > deadline {
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            let end = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
            anyhow::bail!("{name} did not answer within {READY_MAX:?}. Its log ends with:\n{end}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}
