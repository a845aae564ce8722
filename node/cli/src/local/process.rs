//! One process of a local cluster.
//!
//! Invariants: a signal never reaches another process that reuses the id, because signals and reaping share a lock. The
//! process ends together with its parent, even after `kill -9` of the parent, because the kernel ends it.

use std::collections::BTreeMap;
use std::fs::File;
use std::future::{Future, poll_fn};
use std::io;
use std::path::Path;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use parking_lot::Mutex;
use tokio::process::{Child, Command};
use tokio::sync::watch;

/// How long to wait for the other processes of a killed group. The wait needs a limit: a dead process stays in its group until it is reaped.
const KILL_MAX: Duration = Duration::from_secs(2);

/// The signals that a process can receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Signal {
    Kill,
    Terminate,
    Pause,
    Resume,
}

/// A started process, which may have ended.
pub struct Process {
    pid: u32,
    child: Arc<Mutex<Child>>,
    exit: watch::Receiver<Option<ExitStatus>>,
}

impl Process {
    /// Runs the command of a node. Its output is appended to `log`.
    pub(super) fn start(
        mut command: Command,
        log: &Path,
        environment: &BTreeMap<String, String>,
    ) -> anyhow::Result<Self> {
        let open = File::options().create(true).append(true).open(log);
        let log = open.with_context(|| format!("log file {}", log.display()))?;
        let program = command.as_std().get_program().to_owned();
        command.stdout(log.try_clone()?).stderr(log);
        // `CLINCH_*` variables of the parent are not meant for its nodes.
        for (name, _) in std::env::vars_os() {
            if name
                .to_str()
                .is_some_and(|n| n.starts_with("CLINCH_") && n != "CLINCH_LOG")
            {
                command.env_remove(name);
            }
        }
        command.envs(environment);
        Self::spawn(command).with_context(|| format!("running {}", program.display()))
    }

    /// Starts a command without standard input.
    pub fn spawn(mut command: Command) -> io::Result<Self> {
        command.stdin(Stdio::null()).kill_on_drop(true);
        // In its own process group it does not receive Ctrl-C of the terminal: the parent stops it gracefully.
        command.process_group(0);
        end_with_parent(&mut command);
        let child = command.spawn()?;
        let pid = child
            .id()
            .ok_or_else(|| io::Error::other("the process has ended at once"))?;
        let child = Arc::new(Mutex::new(child));
        let (ended, exit) = watch::channel(None);
        let watched = Arc::downgrade(&child);
        tokio::spawn(async move {
            let end = poll_fn(|cx| match watched.upgrade() {
                Some(child) => pin!(child.lock().wait()).poll(cx).map(Result::ok),
                // The `Process` was dropped, so nothing waits for the status.
                None => std::task::Poll::Ready(None),
            });
            if let Some(status) = end.await {
                ended.send_replace(Some(status));
            }
        });
        Ok(Self { pid, child, exit })
    }

    /// Its id, which is also that of its group.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// Its exit status, or `None` while it runs.
    pub fn exited(&self) -> Option<ExitStatus> {
        *self.exit.borrow()
    }

    /// Sends `Terminate` to the process alone, and other signals to its whole group, because the node may be the child of a script.
    ///
    /// # Errors
    /// When the process has ended.
    #[expect(unsafe_code, reason = "the standard library only knows SIGKILL")]
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        let number = match signal {
            Signal::Kill => libc::SIGKILL,
            Signal::Terminate => libc::SIGTERM,
            Signal::Pause => libc::SIGSTOP,
            Signal::Resume => libc::SIGCONT,
        };
        let child = self.child.lock();
        let pid = child.id().and_then(|pid| libc::pid_t::try_from(pid).ok());
        let pid = pid.ok_or_else(|| io::Error::other("the process has ended"))?;
        let target = if signal == Signal::Terminate { pid } else { -pid };
        // SAFETY: `kill` takes two integers and touches no memory. The process is not reaped while the lock is held, so
        // no other process can have this id.
        match unsafe { libc::kill(target, number) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error()),
        }
    }

    /// Waits for its end.
    pub async fn wait(&self) -> ExitStatus {
        let mut exit = self.exit.clone();
        match exit.wait_for(Option::is_some).await.map(|status| *status) {
            Ok(Some(status)) => status,
            // The watching task ends without a status only when the runtime stops, which also ends this future.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// After [`Signal::Kill`], waits until the process and the others of its group have ended.
    pub(super) async fn wait_killed(&self) {
        self.wait().await;
        let _unless_unreaped = tokio::time::timeout(KILL_MAX, self.wait_group()).await;
    }

    async fn wait_group(&self) {
        while self.signal_group(rustix::process::Signal::CONT) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Signals the processes of its group, such as the child of `npm` or of `node --watch`. Returns whether there was one. The id of a
    /// group is not reused while it has a process.
    pub fn signal_group(&self, signal: rustix::process::Signal) -> bool {
        let group = i32::try_from(self.pid)
            .ok()
            .and_then(rustix::process::Pid::from_raw);
        group.is_some_and(|group| rustix::process::kill_process_group(group, signal).is_ok())
    }

    /// Sends `SIGTERM` to the processes that are left in its group. Call it as soon as the process has ended: later its id may be reused.
    pub fn end_group(&self) {
        self.signal_group(rustix::process::Signal::TERM);
    }

    /// Kills all processes of its group.
    pub fn kill_group(&self) {
        self.signal_group(rustix::process::Signal::KILL);
    }

    /// Stops all processes of its group with `SIGTERM`, and kills them when `patience` ends.
    pub async fn stop_group(&self, patience: impl Future<Output = ()>) {
        use rustix::process::Signal;
        if self.exited().is_some() {
            return;
        }
        // At first only the process itself gets `SIGTERM`. It may pass that on to its children, and RivetKit exits without saving at a second one.
        self.signal_group(Signal::CONT);
        let _has_ended = self.signal(self::Signal::Terminate);
        let ended = async {
            self.wait().await;
            self.end_group();
            self.wait_group().await;
        };
        tokio::select! {
            biased;
            () = ended => {}
            () = patience => {
                clinch_server::warn!(pid = self.pid, "a process did not stop in time: killing it");
                self.signal_group(Signal::KILL);
            }
        }
    }

    /// As [`Process::stop_group`], and waits for the end of the process.
    pub(super) async fn stop(&self, patience: Duration) {
        self.stop_group(tokio::time::sleep(patience)).await;
        self.wait().await;
    }
}

/// Makes the kernel end the child when the thread that starts it ends.
#[cfg(target_os = "linux")]
#[expect(
    unsafe_code,
    reason = "there is no safe way to run code between fork and exec"
)]
fn end_with_parent(command: &mut Command) {
    let parent = std::process::id();
    // SAFETY: between fork and exec only async-signal-safe calls are allowed. These system calls are safe, nothing
    // is allocated, and the errors have no text.
    unsafe {
        command.pre_exec(move || {
            // Root may have taken another user's ids to create files. Reset them first: if `exec` did that, it would clear the parent-death signal.
            if libc::geteuid() == 0 {
                libc::setfsuid(0);
                libc::setfsgid(libc::getegid());
            }
            if libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM) != 0 {
                return Err(io::Error::last_os_error());
            }
            // The parent may have ended before this call.
            if u32::try_from(libc::getppid()) == Ok(parent) {
                Ok(())
            } else {
                Err(io::Error::from_raw_os_error(libc::ESRCH))
            }
        });
    }
}

/// On other systems the children of a killed parent continue to run until the user stops them.
#[cfg(not(target_os = "linux"))]
fn end_with_parent(_command: &mut Command) {}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[tokio::test]
    async fn child_of_a_script_ends_with_a_kill_and_with_a_stop() {
        for is_killed in [true, false] {
            let (mut output, theirs) = UnixStream::pair().unwrap();
            output.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
            let mut command = Command::new("sh");
            command
                .args(["-c", "sh -c 'echo; exec sleep 120'; true"])
                .stdout(OwnedFd::from(theirs));
            let process = Process::spawn(command).unwrap();
            output.read_exact(&mut [0]).unwrap();
            if is_killed {
                process.signal(Signal::Kill).unwrap();
                process.wait_killed().await;
            } else {
                process.stop(Duration::from_secs(5)).await;
            }
            // The output ends only with the child.
            assert_eq!(output.read(&mut [0]).unwrap(), 0);
        }
    }
}
