//! Reads CPU time and resident memory of a process from `/proc`.
//!
//! Not here: the metrics of a node (`scrape`).

use std::path::Path;
use std::time::Duration;

use anyhow::Context;

/// `/proc/PID/stat` counts in ticks of `USER_HZ`, which is 100 on every supported architecture.
const TICK: Duration = Duration::from_millis(10);

/// User and system time of a process since it started, in steps of 10 ms.
///
/// # Errors
/// When there is no such process.
pub(crate) fn cpu(pid: u32) -> anyhow::Result<Duration> {
    cpu_at(pid, 11)
}

/// The same for the children of a process that have ended.
///
/// # Errors
/// When there is no such process.
pub(crate) fn cpu_of_children(pid: u32) -> anyhow::Result<Duration> {
    cpu_at(pid, 13)
}

/// `field` counts from the one after the name.
fn cpu_at(pid: u32, field: usize) -> anyhow::Result<Duration> {
    let path = format!("/proc/{pid}/stat");
    let stat = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    ticks(&stat, field)
        .map(|ticks| TICK * ticks)
        .with_context(|| format!("{path} has an unknown form"))
}

fn ticks(stat: &str, field: usize) -> Option<u32> {
    // The second field is the program's name in parentheses, which may itself contain blanks and parentheses.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut times = fields
        .split_ascii_whitespace()
        .skip(field)
        .take(2)
        .map(str::parse::<u32>);
    Some(times.next()?.ok()?.saturating_add(times.next()?.ok()?))
}

/// Resident memory of a process, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub(crate) struct Resident {
    /// All resident memory.
    pub(crate) total: u64,
    /// Anonymous memory, without pages that are mapped from files (the program, the file of the store).
    pub(crate) own: u64,
}

/// The current resident memory of a process.
///
/// # Errors
/// When there is no such process.
pub(crate) fn resident(pid: u32) -> anyhow::Result<Resident> {
    let path = format!("/proc/{pid}/status");
    let status = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let field = |name: &str| kib(&status, name).map(|kib| kib << 10);
    let read = || {
        Some(Resident {
            total: field("VmRSS:")?,
            own: field("RssAnon:")?,
        })
    };
    read().with_context(|| format!("{path} names no resident memory"))
}

/// The most resident memory that a process has had, with the pages of its program.
///
/// # Errors
/// When there is no such process.
pub(crate) fn peak(pid: u32) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    Ok(kib(&status, "VmHWM:").context("the peak memory is unknown")? << 10)
}

fn kib(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.trim().strip_suffix("kB")?.trim().parse().ok()
}

/// The bytes that a process has written to disks, in whole pages.
///
/// # Errors
/// When there is no such process.
pub(crate) fn written(pid: u32) -> anyhow::Result<u64> {
    let path = format!("/proc/{pid}/io");
    let io = std::fs::read_to_string(&path).with_context(|| path.clone())?;
    let bytes = io
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes:")?.trim().parse().ok());
    bytes.with_context(|| format!("{path} names no written bytes"))
}

/// Load average of the machine over the last minute.
pub(crate) fn load_average() -> Option<f64> {
    std::fs::read_to_string("/proc/loadavg")
        .ok()?
        .split(' ')
        .next()?
        .parse()
        .ok()
}

/// The type of the file system of a folder. On a file system in memory, the latency of syncs is meaningless.
pub(crate) fn file_system(folder: &Path) -> Option<String> {
    let folder = folder.canonicalize().ok()?;
    let mounts = std::fs::read_to_string("/proc/self/mounts").ok()?;
    mount_of(&mounts, &folder).map(str::to_owned)
}

fn mount_of<'a>(mounts: &'a str, folder: &Path) -> Option<&'a str> {
    let mounted = |line: &'a str| {
        let mut fields = line.split(' ').skip(1);
        Some((Path::new(fields.next()?), fields.next()?))
    };
    let above = mounts
        .lines()
        .filter_map(mounted)
        .filter(|(at, _)| folder.starts_with(at));
    // If a path is mounted twice, the later mount is visible.
    above
        .max_by_key(|(at, _)| at.components().count())
        .map(|(_, kind)| kind)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_name_with_blanks_and_parentheses_does_not_shift_the_fields() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 1 2 3 4 250 50 0 0 20 0 1 0 9 10 11";
        assert_eq!(ticks(stat, 11), Some(300));
        assert_eq!(ticks("7 (x", 11), None);
    }

    #[test]
    fn this_process_uses_memory_and_lies_on_a_file_system() {
        let own = resident(std::process::id()).unwrap();
        assert!(own.own > 0 && own.own <= own.total, "{own:?}");
        assert!(cpu(std::process::id()).is_ok());
        assert!(file_system(Path::new(".")).is_some());
        assert!(cpu(u32::MAX).is_err());
    }

    #[test]
    fn the_deepest_mount_above_a_folder_counts() {
        let mounts = "d / ext4 rw\ntmp /tmp tmpfs rw\nx /tmp/deep xfs rw\n";
        assert_eq!(mount_of(mounts, Path::new("/tmp/a")), Some("tmpfs"));
        assert_eq!(mount_of(mounts, Path::new("/tmp/deep/a")), Some("xfs"));
        assert_eq!(mount_of(mounts, Path::new("/tmpfoo")), Some("ext4"));
    }
}
