//! What the suites of one run share: settings, the budget of time, and a folder with a log for each suite.
//!
//! Invariant: no command outlasts the budget, and none starts after a signal.

use std::cell::Cell;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::process::{self, End};
use super::suites::{Lane, Suite};
use crate::run;

/// Seconds for all suites together, on two cores with an empty cache.
pub(super) const BUDGET: u64 = 5200;
/// The suites use ports up to this far above the first one.
const PORTS: u16 = 3100;

/// What the variables `CLINCH_CI_…` say.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Settings {
    /// The first port of the clusters.
    pub(super) port: u16,
    /// Seconds of fuzzing for each decoder.
    pub(super) fuzz: u32,
}

impl Settings {
    pub(super) fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self> {
        let number = |name: &str, default: u32| match variable(name).filter(|text| !text.is_empty()) {
            Some(text) => text
                .parse()
                .with_context(|| format!("{name} takes a number, not {text:?}")),
            None => Ok(default),
        };
        let highest = u16::MAX - PORTS;
        let port = u16::try_from(number("CLINCH_CI_PORT", 16420)?).ok();
        let port = port.filter(|port| (1..=highest).contains(port));
        Ok(Self {
            port: port.with_context(|| format!("CLINCH_CI_PORT must be between 1 and {highest}"))?,
            fuzz: number("CLINCH_CI_FUZZ", 0)?,
        })
    }
}

/// Prints text as it is. A reader that has gone must not keep the gate from ending its processes, so errors are ignored.
pub(super) fn say(text: &str) {
    let _unread = std::io::stdout().write_all(text.as_bytes());
}

/// One run of the gate.
pub(super) struct Session {
    pub(super) root: PathBuf,
    /// A temporary folder for logs and data.
    pub(super) work: PathBuf,
    pub(super) settings: Settings,
    began: Instant,
    /// The time that was used before.
    spent: Duration,
}

impl Session {
    pub(super) fn begin(root: &Path, settings: Settings, spent: Duration) -> Result<Self> {
        let made = Command::new("mktemp")
            .arg("-d")
            .output()
            .context("cannot start mktemp")?;
        ensure!(
            made.status.success(),
            "{}",
            String::from_utf8_lossy(&made.stderr).trim()
        );
        Ok(Self {
            root: root.to_owned(),
            work: String::from_utf8(made.stdout)?.trim_end().into(),
            settings,
            began: run::now(),
            spent,
        })
    }

    fn seconds(&self) -> u64 {
        self.spent.saturating_add(self.began.elapsed()).as_secs()
    }

    pub(super) fn heading(&self, text: &str) -> String {
        format!("\n==== {text} (after {} s)\n", self.seconds())
    }

    fn log(&self, suite: &str) -> PathBuf {
        self.work.join(format!("{suite}.log"))
    }

    /// All that a suite has printed. Empty if it has not run.
    pub(super) fn read_log(&self, suite: &str) -> String {
        String::from_utf8_lossy(&std::fs::read(self.log(suite)).unwrap_or_default()).into_owned()
    }

    /// Begins a suite and its log.
    pub(super) fn job(&self, suite: &'static Suite) -> Result<Job<'_>> {
        ensure!(process::signal().is_none(), "not run: {}", End::Interrupted);
        let path = self.log(suite.name);
        let log = File::options().create(true).append(true).open(&path);
        let job = Job {
            session: self,
            suite,
            cpu: Cell::default(),
            log: log.with_context(|| format!("cannot create {}", path.display()))?,
        };
        job.note(&self.heading(&format!("{}: {}", suite.name, suite.about)))?;
        Ok(job)
    }
}

/// A suite while it runs.
pub(super) struct Job<'a> {
    pub(super) session: &'a Session,
    suite: &'static Suite,
    log: File,
    /// The CPU time of its commands so far.
    pub(super) cpu: Cell<Duration>,
}

impl Job<'_> {
    /// A command with the folder and the priority of this suite.
    pub(super) fn command(&self, program: impl AsRef<Path>) -> Command {
        let root = &self.session.root;
        if self.suite.lane == Lane::Idle {
            let mut nice = run::command(root, "nice");
            nice.args(["-n", "19"]).arg(program.as_ref());
            nice
        } else {
            run::command(root, program.as_ref())
        }
    }

    /// Runs a command for at most `limit` seconds, with its output in the log. An error means that it could not start.
    pub(super) fn run(&self, limit: u64, command: &mut Command) -> Result<End> {
        let limit = limit.min(BUDGET.saturating_sub(self.session.seconds()));
        ensure!(limit > 0, "not run: the budget of {BUDGET} s is used up");
        ensure!(process::signal().is_none(), "not run: {}", End::Interrupted);
        command
            .stdout(self.log.try_clone()?)
            .stderr(self.log.try_clone()?);
        // Through a file and not a pipe, which a process that is left behind could keep open.
        let mut unread = File::open(self.session.log(self.suite.name))?;
        unread.seek(SeekFrom::End(0))?;
        let (end, cpu) = process::run(command, Duration::from_secs(limit), || {
            if self.suite.lane.is_shown() {
                let mut bytes = Vec::new();
                let _read_later = unread.read_to_end(&mut bytes);
                let _unread = std::io::stdout().write_all(&bytes);
            }
        })?;
        self.cpu.update(|before| before + cpu);
        if !end.is_success() {
            self.note(&format!("{}: {end}\n", self.suite.name))?;
        }
        Ok(end)
    }

    /// All that this suite has printed.
    pub(super) fn output(&self) -> String {
        self.session.read_log(self.suite.name)
    }

    fn note(&self, text: &str) -> Result<()> {
        if self.suite.lane.is_shown() {
            say(text);
        }
        (&self.log)
            .write_all(text.as_bytes())
            .context("cannot write the log")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(port: &str, fuzz: &str) -> Result<Settings> {
        Settings::from_variables(|name| Some(if name == "CLINCH_CI_PORT" { port } else { fuzz }.to_owned()))
    }

    #[test]
    fn settings_have_defaults_and_refuse_other_values_by_name() {
        assert_eq!(settings("", "").unwrap(), Settings { port: 16420, fuzz: 0 });
        assert_eq!(
            settings("25000", "60").unwrap(),
            Settings {
                port: 25000,
                fuzz: 60
            }
        );
        for (port, fuzz, name) in [("65000", "", "PORT"), ("70000", "", "PORT"), ("", "yes", "FUZZ")] {
            let error = settings(port, fuzz).unwrap_err().to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}
