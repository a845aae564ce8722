//! The limit of open files of the process. Every connection needs a file handle, and shells often set a limit of 1,024
//! where the system allows more.

/// Handles in addition to those of the gateway's connections: files of the store, sockets between nodes, and the
/// runtime.
const OTHERS: u64 = 512;
/// macOS may refuse a higher limit, whatever the hard one is.
const OPEN_MAX_OF_MACOS: u64 = 10_240;

/// Raises the limit of open files as far as needed for `connections`. Logs a warning when the system allows less.
///
/// The limit applies to the whole process, so it is never lowered.
pub(crate) fn make_room_for(connections: u64) {
    let needed = needed_for(connections);
    let allowed = match raise(needed) {
        Ok(allowed) => allowed,
        Err(error) => {
            crate::warn!(%error, "the limit of open files cannot be read");
            return;
        }
    };
    if allowed < needed {
        crate::warn!(
            "this process may open {allowed} files, but may need {needed}: http.max-connections, http.max-sockets and {OTHERS} \
             more; raise the hard limit (`ulimit -Hn`, `LimitNOFILE=`), or lower the settings"
        );
    }
}

/// Handles that a node with this many connections may need.
pub fn needed_for(connections: u64) -> u64 {
    connections.saturating_add(OTHERS)
}

/// The soft and the hard limit of open files.
///
/// # Errors
/// The error of the system.
pub fn limits() -> std::io::Result<(u64, u64)> {
    let limit = limit()?;
    Ok((limit.rlim_cur, limit.rlim_max))
}

#[expect(unsafe_code, reason = "limits have no safe interface in the standard library")]
fn limit() -> std::io::Result<libc::rlimit> {
    let mut limit = libc::rlimit {
        rlim_cur: 0,
        rlim_max: 0,
    };
    // SAFETY: the kernel writes one `rlimit` to the given pointer, which points to a local value of that type.
    match unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &raw mut limit) } {
        0 => Ok(limit),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Sets the soft limit of open files.
#[expect(unsafe_code, reason = "limits have no safe interface in the standard library")]
pub fn raise(needed: u64) -> std::io::Result<u64> {
    let mut limit = limit()?;
    if limit.rlim_cur >= needed || limit.rlim_cur >= limit.rlim_max {
        return Ok(limit.rlim_cur);
    }
    let before = limit.rlim_cur;
    limit.rlim_cur = needed.min(limit.rlim_max);
    // SAFETY: the kernel reads one `rlimit` from a valid pointer. The limit only rises, so other parts of the program
    // can continue to open files.
    match unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &raw const limit) } {
        0 => Ok(limit.rlim_cur),
        _ if cfg!(target_os = "macos") && needed > OPEN_MAX_OF_MACOS => raise(OPEN_MAX_OF_MACOS),
        _ => Ok(before),
    }
}
