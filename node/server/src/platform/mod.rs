//! The platform of a node: time, randomness, sockets and disks. In production they come from the operating system; a
//! simulation provides its own.
//!
//! Invariant: a node on the [`Platform`] of a simulation starts no thread and makes no system call.

#[cfg(feature = "mimalloc")]
pub(crate) mod allocator;
pub mod file_owner;
pub mod input;
pub mod open_files;
pub mod release;
pub mod signals;
pub mod usage;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clinch_storage::{Disk, StateStore, StorageOptions};
use clinch_transport::{CertBundle, Sockets, UdpSockets};
use clinch_types::{Clock, WallMs};

/// The platform for one start of a node.
pub struct Platform {
    /// Wall and monotonic time. Default: the clocks of the system.
    pub clock: Arc<dyn Clock>,
    /// UDP sockets and name resolution. Default: those of the system.
    pub sockets: Arc<dyn Sockets>,
    /// Seed of the node's random numbers. It must differ at each start. Default: a random number of the system.
    pub seed: Option<u64>,
    /// The certificate of the node. Default: the one in `cert-dir`.
    pub identity: Option<CertBundle>,
    /// The storage of the node. Default: files in `data-dir`.
    pub store: Option<PlatformStore>,
}

/// A disk and a state store that replace the data directory of a node.
#[derive(Debug)]
pub struct PlatformStore {
    /// Stores the log and the snapshots.
    pub disk: Arc<dyn Disk>,
    /// Stores the checkpoints.
    pub state: Arc<dyn StateStore>,
    /// Options of the storage. With [`clinch_storage::Driver::Task`], the log and the checkpoints run as tasks, without
    /// threads.
    pub options: StorageOptions,
}

impl Platform {
    /// The same platform, for another start in this process.
    pub(crate) fn again(&self) -> Self {
        Self {
            clock: self.clock.clone(),
            sockets: self.sockets.clone(),
            seed: self.seed.map(|seed| !seed),
            identity: self.identity.clone(),
            store: self.store.as_ref().map(|store| PlatformStore {
                disk: store.disk.clone(),
                state: store.state.clone(),
                options: store.options.clone(),
            }),
        }
    }
}

impl Default for Platform {
    fn default() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            sockets: Arc::new(UdpSockets::default()),
            seed: None,
            identity: None,
            store: None,
        }
    }
}

impl fmt::Debug for Platform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Platform")
            .field("seed", &self.seed)
            .finish_non_exhaustive()
    }
}

/// Monotonic time from tokio (which a test can pause), wall time from the system.
#[derive(Debug, Default, Clone, Copy)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn mono(&self) -> Instant {
        tokio::time::Instant::now().into_std()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the production implementation of the clock"
    )]
    fn wall(&self) -> WallMs {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A time before 1970 counts as 1970: schedules then fire late, never early.
        WallMs(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }

    /// How long the machine was suspended: the difference between two clocks of Linux, of which one stops meanwhile.
    #[cfg(target_os = "linux")]
    fn suspended(&self) -> Duration {
        since_boot(libc::CLOCK_BOOTTIME).saturating_sub(since_boot(libc::CLOCK_MONOTONIC))
    }

    #[cfg(target_os = "macos")]
    fn suspended(&self) -> Duration {
        since_boot(libc::CLOCK_MONOTONIC_RAW).saturating_sub(since_boot(libc::CLOCK_UPTIME_RAW))
    }
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
#[expect(
    unsafe_code,
    reason = "the standard library can read only one of these clocks"
)]
fn since_boot(clock: libc::clockid_t) -> Duration {
    let mut time = libc::timespec {
        tv_sec: 0,
        tv_nsec: 0,
    };
    // SAFETY: `time` is valid for writes for the whole call.
    let failed = unsafe { libc::clock_gettime(clock, &raw mut time) } != 0;
    // The clocks exist since Linux 2.6.39 and macOS 10.12, and none is ever negative.
    if failed {
        Duration::ZERO
    } else {
        Duration::new(time.tv_sec as u64, time.tv_nsec as u32)
    }
}
