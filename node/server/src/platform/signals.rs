//! The signals that stop the process, and those that reload a node.

use std::io;
use std::time::Duration;

use clinch_seams::Tasks;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How long a start may block its thread after a signal, as it does while it reads a long log.
const BLOCKED_MAX: Duration = Duration::from_secs(2);

/// Who has asked the process to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AskedBy {
    /// SIGTERM.
    Supervisor,
    /// Ctrl-C, or SIGHUP when the terminal closes.
    Terminal,
}

/// The handlers of the signals. Without a handler, the kernel drops a signal to process 1 of a container.
pub struct Signals {
    terminate: Signal,
    interrupt: Signal,
    /// `None` if the process was started with `nohup`, and the signal would stop it.
    hang_up: Option<Signal>,
    /// Whether SIGHUP means the same as SIGUSR1.
    hang_up_reloads: bool,
    /// SIGUSR1. Without a handler, it would end the process.
    reload: Signal,
}

impl Signals {
    /// Installs the handlers. No signal is lost from now on.
    ///
    /// # Errors
    /// The error of the system.
    pub fn listen() -> io::Result<Self> {
        Self::new(false)
    }

    /// As [`Signals::listen`]. Without a terminal that could close, SIGHUP asks for a reload, as it does with other servers.
    ///
    /// # Errors
    /// The error of the system.
    pub fn of_server() -> io::Result<Self> {
        Self::new(std::fs::File::open("/dev/tty").is_err())
    }

    fn new(hang_up_reloads: bool) -> io::Result<Self> {
        Ok(Self {
            hang_up_reloads,
            hang_up: (hang_up_reloads || !is_ignored(libc::SIGHUP))
                .then(|| signal(SignalKind::hangup()))
                .transpose()?,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            reload: signal(SignalKind::user_defined1())?,
        })
    }

    /// Waits for the next signal to stop.
    pub async fn next(&mut self) -> AskedBy {
        self.wait(None).await
    }

    /// As [`Signals::next`]. Meanwhile it calls `reload` with the name of each signal that asks for it, also for one that came before.
    pub(crate) async fn next_reloading(&mut self, reload: &(dyn Fn(&str) + Sync)) -> AskedBy {
        self.wait(Some(reload)).await
    }

    async fn wait(&mut self, reload: Option<&(dyn Fn(&str) + Sync)>) -> AskedBy {
        loop {
            let hang_up = async { self.hang_up.as_mut()?.recv().await };
            tokio::select! {
                _ = self.terminate.recv() => return AskedBy::Supervisor,
                _ = self.interrupt.recv() => return AskedBy::Terminal,
                Some(()) = hang_up, if reload.is_some() || !self.hang_up_reloads => match reload {
                    Some(reload) if self.hang_up_reloads => reload("SIGHUP"),
                    _ => return AskedBy::Terminal,
                },
                Some(()) = self.reload.recv(), if reload.is_some() => reload.iter().for_each(|reload| reload("SIGUSR1")),
            }
        }
    }

    /// Runs a part of the start of a node; `None` if a signal comes first. If the part blocks its thread, the process ends
    /// instead. A node recovers from an end at any moment.
    ///
    /// # Errors
    /// The system has refused to install a signal handler.
    pub async fn unless_stopped<T>(&mut self, part: impl Future<Output = T>) -> io::Result<Option<T>> {
        let (watcher, mut same) = (Tasks::default(), Self::new(self.hang_up_reloads)?);
        let _ends_watcher = watcher.stop().clone().drop_guard();
        watcher.spawn_until_stop(async move {
            same.next().await;
            tokio::time::sleep(BLOCKED_MAX).await;
            crate::info!("{STOPPED_EARLY}");
            std::process::exit(0);
        });
        tokio::select! {
            biased;
            _ = self.next() => crate::info!("{STOPPED_EARLY}"),
            done = part => return Ok(Some(done)),
        }
        Ok(None)
    }
}

const STOPPED_EARLY: &str = "a signal has stopped this node during its start";

/// Waits for a signal to stop.
///
/// # Errors
/// The system has refused to install a signal handler.
pub async fn asked_to_end() -> io::Result<()> {
    Signals::listen()?.next().await;
    Ok(())
}

/// Whether a signal was ignored at the start of this process, as `nohup` does with SIGHUP.
#[expect(
    unsafe_code,
    reason = "signals have no safe interface in the standard library"
)]
fn is_ignored(signal: libc::c_int) -> bool {
    let mut now = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: this changes nothing, and the kernel writes one `sigaction` to the given pointer.
    let asked = unsafe { libc::sigaction(signal, std::ptr::null(), now.as_mut_ptr()) };
    // SAFETY: the value is initialised: all zeroes is a valid `sigaction` (the default), even if the kernel wrote
    // nothing.
    asked == 0 && unsafe { now.assume_init() }.sa_sigaction == libc::SIG_IGN
}
