//! Reports a turn whose code ends the process, before the process ends: by a crash (`abort`, an invalid pointer, endless
//! recursion) or by `exit`.
//!
//! Invariant: the thread that has crashed waits, for [`WAIT`] at most, while another thread reports what it ran. Crashes of
//! other code, and signals from which another handler recovers, proceed as they would without this module.
//! Not here: the content of the report (`notes`). A process that the system kills cannot report anything.

#![expect(
    unsafe_code,
    reason = "signals have no safe interface in the standard library"
)]

use std::cell::Cell;
use std::io::{PipeReader, Read as _};
use std::os::fd::IntoRawFd as _;
use std::ptr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicPtr, Ordering};
use std::time::Duration;

/// Longest time for which a crash waits for its report.
const WAIT: Duration = Duration::from_millis(700);
/// How often the crashed thread checks whether the report is done.
const LOOK: Duration = Duration::from_millis(1);
/// Signals of code that cannot continue.
const FAULTS: [libc::c_int; 5] = [
    libc::SIGABRT,
    libc::SIGSEGV,
    libc::SIGBUS,
    libc::SIGILL,
    libc::SIGFPE,
];

/// The code that runs on a thread, and how to report that it ends the process.
pub(crate) trait CrashReporter: Sync {
    /// Reports it. Runs on a different thread than the code that crashed.
    fn report(&self);
    /// The turn that the code belongs to.
    fn turn(&self) -> &clinch_actor::Turn;
}

thread_local! {
    /// Points to the `&dyn CrashReporter` of the code that runs on this thread.
    static RUNNING: Cell<*const ()> = const { Cell::new(ptr::null()) };
}

/// The `CrashReporter` of the thread that crashed first.
static CRASHED: AtomicPtr<()> = AtomicPtr::new(ptr::null_mut());
static IS_REPORTED: AtomicBool = AtomicBool::new(false);
/// The pipe that wakes the reporting thread.
static BELL: AtomicI32 = AtomicI32::new(-1);
static BEFORE: [OnceLock<libc::sigaction>; FAULTS.len()] = [const { OnceLock::new() }; FAULTS.len()];

/// Runs code, and reports with `reporter` if it ends the process.
pub(crate) fn with<T>(reporter: &dyn CrashReporter, run: impl FnOnce() -> T) -> T {
    struct Restore(*const ());
    impl Drop for Restore {
        fn drop(&mut self) {
            RUNNING.set(self.0);
        }
    }
    let _restore = Restore(RUNNING.replace(ptr::from_ref(&reporter).cast()));
    run()
}

/// Looks at the code that runs on this thread, inside [`with`].
pub(crate) fn running<T>(look: impl FnOnce(&dyn CrashReporter) -> T) -> Option<T> {
    // SAFETY: it is null, or points into a call of `with` on this thread that has not returned.
    let reporter = unsafe { RUNNING.get().cast::<&dyn CrashReporter>().as_ref() };
    reporter.map(|reporter| look(*reporter))
}

/// Installs the handlers for crashes, once in a process.
///
/// # Errors
/// When the system provides no thread or pipe, or refuses a handler.
pub fn listen() -> std::io::Result<()> {
    static LISTENS: parking_lot::Mutex<bool> = parking_lot::Mutex::new(false);
    let mut listens = LISTENS.lock();
    if *listens {
        return Ok(());
    }
    let (calls, bell) = std::io::pipe()?;
    std::thread::Builder::new()
        .name("clinch-crash".into())
        .spawn(move || report_crash(calls))?;
    // The pipe stays open until the process ends.
    BELL.store(bell.into_raw_fd(), Ordering::Release);
    for (signal, before) in FAULTS.iter().zip(&BEFORE) {
        let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) = on_fault;
        // SAFETY: all zeroes is a valid `sigaction`; both structures live through the call.
        let old = unsafe {
            let mut new: libc::sigaction = std::mem::zeroed();
            let mut old: libc::sigaction = std::mem::zeroed();
            new.sa_sigaction = handler as libc::sighandler_t;
            // Use the separate stack for signals: the stack of the thread may be full.
            new.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
            if libc::sigaction(*signal, &raw const new, &raw mut old) != 0 {
                return Err(std::io::Error::last_os_error());
            }
            old
        };
        // Set only once, because `listens` is locked.
        let _set_before = before.set(old);
    }
    // SAFETY: `on_exit` takes and returns nothing, as it must.
    if unsafe { libc::atexit(on_exit) } != 0 {
        return Err(std::io::Error::other("the process takes no further exit handler"));
    }
    *listens = true;
    Ok(())
}

fn report_crash(mut calls: PipeReader) {
    let mut byte = [0];
    if calls.read_exact(&mut byte).is_err() {
        return;
    }
    let reporter = CRASHED.load(Ordering::Acquire).cast::<&dyn CrashReporter>();
    if !reporter.is_null() {
        // SAFETY: it points into the stack of the crashed thread, which waits in `tell` and never returns to that code.
        unsafe { *reporter }.report();
    }
    IS_REPORTED.store(true, Ordering::Release);
}

/// Wakes the reporting thread and waits for the report, if the code on this thread has one. Safe in a signal handler: it takes
/// no lock and allocates no memory.
fn tell() {
    let running = RUNNING.get();
    if running.is_null() {
        return;
    }
    let first = CRASHED.compare_exchange(
        ptr::null_mut(),
        running.cast_mut(),
        Ordering::AcqRel,
        Ordering::Acquire,
    );
    let mut left = WAIT;
    if first.is_ok() {
        // SAFETY: one byte that lives through the call, to a descriptor that stays open.
        let rung = unsafe { libc::write(BELL.load(Ordering::Acquire), ptr::from_ref(&1u8).cast(), 1) };
        if rung != 1 {
            return;
        }
    }
    while !IS_REPORTED.load(Ordering::Acquire) && !left.is_zero() {
        let pause = libc::timespec {
            tv_sec: 0,
            tv_nsec: LOOK.subsec_nanos().into(),
        };
        // SAFETY: `pause` lives through the call, and a null pointer means that the remaining time is not returned.
        unsafe { libc::nanosleep(&raw const pause, ptr::null_mut()) };
        left = left.saturating_sub(LOOK);
    }
}

extern "C" fn on_exit() {
    tell();
}

extern "C" fn on_fault(signal: libc::c_int, info: *mut libc::siginfo_t, context: *mut libc::c_void) {
    // SAFETY: the system passes a valid `siginfo_t`. On Linux it has the id of the sender if its code is not positive.
    let (may_be_sent, is_foreign) = unsafe {
        if cfg!(target_os = "linux") {
            let is_sent = (*info).si_code <= 0;
            (is_sent, is_sent && (*info).si_pid() != libc::getpid())
        } else {
            // On macOS the code does not tell a sent signal from a fault. A sender that is not known is 0.
            (true, ![0, libc::getpid()].contains(&(*info).si_pid()))
        }
    };
    // The code on this thread is not to blame for a signal of another process.
    if signal == libc::SIGABRT && !is_foreign {
        tell();
    }
    let place = FAULTS.iter().position(|fault| *fault == signal);
    let before = place.and_then(|place| BEFORE[place].get());
    let before = before.filter(|before| !matches!(before.sa_sigaction, libc::SIG_DFL | libc::SIG_IGN));
    if let Some(before) = before {
        // SAFETY: this is the previous handler, called as the system would call it.
        unsafe {
            if before.sa_flags & libc::SA_SIGINFO == 0 {
                let handler: extern "C" fn(libc::c_int) = std::mem::transmute(before.sa_sigaction);
                handler(signal);
            } else {
                let handler: extern "C" fn(libc::c_int, *mut libc::siginfo_t, *mut libc::c_void) =
                    std::mem::transmute(before.sa_sigaction);
                handler(signal, info, context);
            }
        }
    }
    if before.is_some() && !is_default(signal) {
        // The previous handler has dealt with the signal. `abort` ends the process all the same.
        return;
    }
    if signal != libc::SIGABRT && !is_foreign {
        tell();
    }
    // SAFETY: all zeroes is the default action, and nothing is written.
    unsafe {
        let default: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, &raw const default, ptr::null_mut());
    }
    // Otherwise the failed code runs again, fails again, and ends the process.
    if may_be_sent {
        end_by(signal);
    }
}

/// Ends the process by a signal that has its default action, from the handler of that signal.
fn end_by(signal: libc::c_int) -> ! {
    // SAFETY: these functions are safe in a signal handler, and `only` lives through their calls.
    unsafe {
        let mut only: libc::sigset_t = std::mem::zeroed();
        libc::sigemptyset(&raw mut only);
        libc::sigaddset(&raw mut only, signal);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const only, ptr::null_mut());
        libc::raise(signal);
        // The kernel drops the signal for process 1 of a container.
        libc::_exit(128 + signal)
    }
}

/// Whether the signal now has its default action, which ends the process.
fn is_default(signal: libc::c_int) -> bool {
    // SAFETY: nothing is changed, and `now` lives through the call; all zeroes is a valid `sigaction`.
    unsafe {
        let mut now: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut now) == 0 && now.sa_sigaction == libc::SIG_DFL
    }
}
