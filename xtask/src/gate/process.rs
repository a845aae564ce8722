//! Runs a command until it ends, its time is up, or the gate gets a signal.
//!
//! Invariant: when [`run()`] returns, the processes that the command has started have ended too. No other process gets a signal.
//!
//! The command has a process group of its own. Test runners and browsers start further groups, so its descendants are also followed
//! through `/proc`. A system without `/proc` has only the group.

use std::collections::BTreeSet;
use std::fmt;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};

use crate::run;

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(20);
/// The time between two looks at the command.
const PAUSE: Duration = Duration::from_millis(100);
/// The time between two looks at its descendants.
const CENSUS: Duration = Duration::from_secs(1);

/// The signal that has asked the gate to end, or 0.
static SIGNAL: AtomicI32 = AtomicI32::new(0);

/// From now on SIGINT, SIGTERM and SIGHUP end the commands, instead of this process.
#[expect(unsafe_code, reason = "the standard library cannot catch signals")]
pub(super) fn catch_signals() {
    extern "C" fn remember(signal: libc::c_int) {
        SIGNAL.store(signal, Ordering::Relaxed);
    }
    let handler = remember as extern "C" fn(libc::c_int) as libc::sighandler_t;
    // SAFETY: the handler only stores to an atomic integer, which is allowed at any moment.
    unsafe {
        libc::signal(libc::SIGINT, handler);
        libc::signal(libc::SIGTERM, handler);
        // `nohup` keeps its effect.
        if libc::signal(libc::SIGHUP, handler) == libc::SIG_IGN {
            libc::signal(libc::SIGHUP, libc::SIG_IGN);
        }
    }
}

/// The signal that has asked the gate to end.
pub(super) fn signal() -> Option<u8> {
    let signal = u8::try_from(SIGNAL.load(Ordering::Relaxed));
    signal.ok().filter(|signal| *signal != 0)
}

/// How a command has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Exited(ExitStatus),
    TimedOut(Duration),
    Interrupted,
}

impl End {
    pub(super) fn is_success(self) -> bool {
        matches!(self, Self::Exited(status) if status.success())
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited(status) => write!(f, "ended with {status}"),
            Self::TimedOut(limit) => write!(f, "timed out after {} s", limit.as_secs()),
            Self::Interrupted => f.write_str("the gate was interrupted"),
        }
    }
}

/// Runs a command. Calls `meanwhile` several times a second, and once after the end.
///
/// Also returns the CPU time of the command and its descendants, except for those that their parents did not wait for.
pub(super) fn run(
    command: &mut Command,
    limit: Duration,
    mut meanwhile: impl FnMut(),
) -> Result<(End, Duration)> {
    let child = command.stdin(Stdio::null()).process_group(0).spawn();
    let child = child.with_context(|| format!("cannot start {}", command.get_program().display()))?;
    let mut family = Family {
        group: child.id().cast_signed(),
        exit: None,
        members: BTreeSet::new(),
    };
    let began = run::now();
    let mut counted = began;
    let end = loop {
        if let Some((status, _)) = family.try_wait()? {
            break End::Exited(status);
        } else if signal().is_some() {
            break End::Interrupted;
        } else if began.elapsed() >= limit {
            break End::TimedOut(limit);
        }
        if counted.elapsed() >= CENSUS {
            family.count();
            counted = run::now();
        }
        meanwhile();
        std::thread::sleep(PAUSE);
    };
    family.end_all();
    meanwhile();
    Ok((end, family.exit.map_or(Duration::ZERO, |(_, cpu)| cpu)))
}

/// A command and its descendants. They are ended if this is dropped while the command runs.
struct Family {
    /// Also the pid of the command.
    group: i32,
    /// The status and the CPU time of the command, once it has exited.
    exit: Option<(ExitStatus, Duration)>,
    /// Those that lived at the last count. They stay members when their parent ends.
    members: BTreeSet<i32>,
}

impl Family {
    #[expect(
        unsafe_code,
        reason = "the standard library does not report the CPU time of a child"
    )]
    fn try_wait(&mut self) -> std::io::Result<Option<(ExitStatus, Duration)>> {
        if self.exit.is_none() {
            let mut status = 0;
            // SAFETY: `rusage` has only numbers, and both pointers are valid during the call.
            let (pid, usage) = unsafe {
                let mut usage: libc::rusage = std::mem::zeroed();
                (
                    libc::wait4(self.group, &raw mut status, libc::WNOHANG, &raw mut usage),
                    usage,
                )
            };
            if pid < 0 {
                return Err(std::io::Error::last_os_error());
            }
            let time = |time: libc::timeval| Duration::new(time.tv_sec as u64, time.tv_usec as u32 * 1000);
            let cpu = time(usage.ru_utime) + time(usage.ru_stime);
            self.exit = (pid > 0).then_some((ExitStatus::from_raw(status), cpu));
        }
        Ok(self.exit)
    }

    fn end_all(&mut self) {
        if !self.end(libc::SIGTERM) {
            self.end(libc::SIGKILL);
        }
    }

    fn count(&mut self) {
        self.members = members(&processes(), self.group, &self.members);
    }

    /// Sends a signal to all, and waits for their end. Returns whether they have ended in time.
    fn end(&mut self, signal: libc::c_int) -> bool {
        self.count();
        let members = processes()
            .into_iter()
            .filter(|one| self.members.contains(&one.pid));
        // Each gets it once: to a node, a second SIGTERM means that it must not wait.
        for outsider in members.filter(|one| one.group != self.group) {
            send(outsider.pid, signal);
        }
        send(-self.group, signal);
        let began = run::now();
        while began.elapsed() < GRACE {
            self.count();
            if self.members.is_empty() && !matches!(self.try_wait(), Ok(None)) {
                return true;
            }
            std::thread::sleep(PAUSE);
        }
        false
    }
}

impl Drop for Family {
    fn drop(&mut self) {
        if self.exit.is_none() {
            self.end_all();
        }
    }
}

/// Sends a signal to a process, or to a group if the number is negative. An error means that it has ended.
#[expect(unsafe_code, reason = "the standard library can only kill a direct child")]
fn send(target: i32, signal: libc::c_int) {
    // SAFETY: `kill` takes two numbers and touches no memory.
    unsafe { libc::kill(target, signal) };
}

/// A process that has not ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Process {
    pid: i32,
    parent: i32,
    group: i32,
}

impl Process {
    /// Reads `/proc/PID/stat`. `None` for a zombie.
    fn parse(stat: &str) -> Option<Self> {
        // The name, in brackets, may contain anything.
        let (pid, rest) = stat.split_once(" (")?;
        let mut fields = rest.rsplit_once(") ")?.1.split(' ');
        fields.next().filter(|state| *state != "Z")?;
        Some(Self {
            pid: pid.parse().ok()?,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
        })
    }
}

fn processes() -> Vec<Process> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let stats = pids.filter_map(|pid| std::fs::read(format!("/proc/{pid}/stat")).ok());
    stats
        .filter_map(|stat| Process::parse(&String::from_utf8_lossy(&stat)))
        .collect()
}

/// The processes that are in the group or were members before, and all their descendants.
fn members(processes: &[Process], group: i32, before: &BTreeSet<i32>) -> BTreeSet<i32> {
    let mut members = BTreeSet::new();
    loop {
        let known = members.len();
        for one in processes {
            if one.group == group || before.contains(&one.pid) || members.contains(&one.parent) {
                members.insert(one.pid);
            }
        }
        if members.len() == known {
            return members;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(pid: i32, parent: i32, group: i32) -> Process {
        Process { pid, parent, group }
    }

    fn shell(line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", line]);
        command
    }

    #[test]
    fn stat_is_read_with_any_name_and_without_zombies() {
        assert_eq!(Process::parse("12 (a) Z (b) S 7 9 3 0"), Some(process(12, 7, 9)));
        assert_eq!(Process::parse("12 (node) Z 7 9 3 0"), None);
        assert_eq!(Process::parse(""), None);
    }

    #[test]
    fn members_are_the_group_known_orphans_and_their_descendants() {
        let (gate, stranger, command) = (process(5, 1, 5), process(6, 5, 6), process(10, 5, 10));
        let (grandchild, child) = (process(3, 20, 3), process(20, 10, 20));
        let (orphan, its_child) = (process(30, 1, 30), process(31, 30, 30));
        let all = [grandchild, gate, stranger, command, child, orphan, its_child];
        assert_eq!(members(&all, 10, &[30, 99].into()), [3, 10, 20, 30, 31].into());
    }

    #[test]
    fn command_ends_with_its_status_or_at_its_limit() {
        let (failed, _) = run(&mut shell("exit 3"), Duration::MAX, || {}).unwrap();
        assert_eq!(failed.to_string(), "ended with exit status: 3");
        let (late, _) = run(&mut shell("exec sleep 600"), PAUSE, || {}).unwrap();
        assert_eq!(late, End::TimedOut(PAUSE));
        assert!(!failed.is_success() && !late.is_success());
    }

    #[test]
    fn cpu_time_counts_descendants_and_not_waiting() {
        let cpu = |line| run(&mut shell(line), Duration::MAX, || {}).unwrap().1;
        let half = Duration::from_millis(500);
        assert!(cpu("(ulimit -t 1; while :; do :; done); true") > half);
        assert!(cpu("sleep 1") < half);
    }

    #[test]
    fn process_that_a_command_leaves_behind_is_ended() {
        let (reader, writer) = std::io::pipe().unwrap();
        let end = run(
            shell("sleep 6000 & echo left").stdout(writer),
            Duration::MAX,
            || {},
        );
        assert!(end.unwrap().0.is_success());
        // The pipe ends with the last process that has it.
        assert_eq!(std::io::read_to_string(reader).unwrap(), "left\n");
    }
}
