//! Keeps connections from taking the last file descriptors of the process. A node that cannot open a file of its store must exit.
//!
//! The system always gives out the lowest free number. So the number of a new socket says whether all lower ones are in use, whichever
//! part of the program has them.

use std::os::fd::{AsFd as _, AsRawFd as _};
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use tokio::net::TcpStream;

use super::connection_limit::ConnectionLimit;

pub(crate) const TOO_MANY_FILES: &str =
    "Too many connections are open on this node for its limit of open files (ulimit -n, LimitNOFILE)";
/// For so many milliseconds, a new connection waits until an idle one has closed.
const CLOSE_MS: u32 = 20;

/// What a descriptor may be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Use {
    Anything,
    /// One short request, which is refused unless it is a probe.
    Probe,
    /// The node's own files.
    Files,
}

impl Use {
    pub(crate) fn of(stream: &TcpStream) -> Self {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let reserve = (limit / 8).clamp(32, 512);
        match limit.saturating_sub(stream.as_raw_fd().unsigned_abs().into()) {
            left if left > reserve => Self::Anything,
            left if left > reserve / 4 * 3 => Self::Probe,
            _ => Self::Files,
        }
    }
}

/// Gives a socket with a reserved descriptor that of an idle connection, if there is one.
pub(crate) async fn make_room(stream: TcpStream, limit: &ConnectionLimit) -> TcpStream {
    if Use::of(&stream) == Use::Anything || limit.evict_idlest().is_none() {
        return stream;
    }
    for _ in 0..CLOSE_MS {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let copy = stream
            .as_fd()
            .try_clone_to_owned()
            .and_then(|copy| TcpStream::from_std(copy.into()));
        if let Some(copy) = copy.ok().filter(|copy| Use::of(copy) == Use::Anything) {
            return copy;
        }
    }
    stream
}
