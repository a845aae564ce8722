//! Findings about this machine: the build of the program, the system, its limits, and the disk of the data directory.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use clinch_storage::Engine;
use clinch_transport::UdpSockets;
use serde_json::json;
use tokio::time::Instant;

use super::Finding;
use clinch_server::NodeConfig;
use clinch_server::internal::{cgroup_limits, open_files};

const MIB: u64 = 1 << 20;
/// Free memory below which the finding is a warning, and below which it is bad.
const MEMORY: (u64, u64) = (512 * MIB, 128 * MIB);
/// The same for free disk space. The log keeps segments of 64 MiB.
const DISK: (u64, u64) = (4096 * MIB, 512 * MIB);
/// How many times a block is written and synced.
const SYNCS: usize = 9;
/// Size of that block, in bytes.
const BLOCK: usize = 4096;
/// Duration of a sync above which the finding is a warning, and above which it is bad. Every response waits for a sync.
const SYNC: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));

/// The program itself.
pub(super) fn build() -> Vec<Finding> {
    let profile = if cfg!(debug_assertions) {
        "debug"
    } else {
        "release"
    };
    let allocator = if cfg!(feature = "mimalloc") {
        "mimalloc"
    } else {
        "system allocator"
    };
    let version = env!("CARGO_PKG_VERSION");
    let found = format!("{version}, {profile} build, {allocator}");
    let finding = if cfg!(debug_assertions) {
        Finding::warn(
            "program",
            found,
            "build the program with --release: a debug build is slower",
        )
    } else {
        Finding::ok("program", found)
    };
    vec![finding.with(json!({ "version": version, "profile": profile, "allocator": allocator }))]
}

/// The system: kernel, processors, memory, clock.
pub(super) fn system() -> Vec<Finding> {
    let kernel = read("/proc/sys/kernel/osrelease").unwrap_or_else(|| "unknown".into());
    let release = read("/etc/os-release").unwrap_or_default();
    let name = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    let name = name.map_or(std::env::consts::OS, |name| name.trim_matches('"'));
    let arch = std::env::consts::ARCH;
    let found = format!("{name}, kernel {kernel}, {arch}");
    let system = Finding::ok("system", found).with(json!({ "name": name, "kernel": kernel, "arch": arch }));
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    let processors = match cpus {
        0 => Finding::ok("processors", "unknown number"),
        1 => Finding::warn(
            "processors",
            "1",
            "use at least two processors: log, network and actors share one now",
        ),
        _ => Finding::ok("processors", cpus.to_string()),
    };
    vec![system, processors.with(json!(cpus)), memory(), clock()]
}

fn read(path: &str) -> Option<String> {
    Some(std::fs::read_to_string(path).ok()?.trim().to_owned())
}

/// A size in MiB, or in GiB with one decimal.
fn size(bytes: u64) -> String {
    if bytes < 10 * 1024 * MIB {
        format!("{} MiB", bytes / MIB)
    } else {
        format!("{:.1} GiB", bytes as f64 / (1024.0 * MIB as f64))
    }
}

fn memory() -> Finding {
    const ABOUT: &str = "memory";
    let table = read("/proc/meminfo").unwrap_or_default();
    let (Some(total), Some(free)) = (meminfo(&table, "MemTotal:"), meminfo(&table, "MemAvailable:")) else {
        return Finding::ok(ABOUT, "unknown");
    };
    // The limit of the container, if it is lower than the memory of the machine.
    let (limit, room) = of_cgroups(total, |path| std::fs::read_to_string(path).ok());
    let free = free.min(room);
    let found = match limit {
        Some(limit) => format!("{} free, this process may use {}", size(free), size(limit)),
        None => format!("{} free of {}", size(free), size(total)),
    };
    let advice = "a node needs a few hundred MiB and the memory of its awake actors: with a shorter `sleep_after` fewer are awake";
    grade(ABOUT, free, MEMORY, found, advice).with(json!({ "free": free, "total": total, "limit": limit }))
}

/// The lowest limit of a cgroup below `total`, and the least room. The page cache counts as room, because the kernel reclaims it.
fn of_cgroups(total: u64, read: impl Fn(&Path) -> Option<String>) -> (Option<u64>, u64) {
    let mut groups = cgroup_limits(&read);
    groups.retain(|(_, limit)| *limit < total);
    let used = |folder: &Path| {
        let (used, prefix) = [("memory.current", ""), ("memory.usage_in_bytes", "total_")]
            .into_iter()
            .find_map(|(file, prefix)| Some((read(&folder.join(file))?, prefix)))?;
        let table = read(&folder.join("memory.stat")).unwrap_or_default();
        let cache = table
            .lines()
            .filter_map(|line| match line.strip_prefix(prefix)?.split_once(' ')? {
                ("active_file" | "inactive_file", bytes) => bytes.parse::<u64>().ok(),
                _ => None,
            });
        Some(used.trim().parse::<u64>().ok()?.saturating_sub(cache.sum()))
    };
    let rooms = groups
        .iter()
        .map(|(folder, limit)| limit.saturating_sub(used(folder).unwrap_or(0)));
    (
        groups.iter().map(|(_, limit)| *limit).min(),
        rooms.fold(total, u64::min),
    )
}

/// A line of `/proc/meminfo`, in bytes.
fn meminfo(table: &str, name: &str) -> Option<u64> {
    let line = table.lines().find_map(|line| line.strip_prefix(name))?;
    Some(line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()? * 1024)
}

/// A finding about an amount: a warning below the first limit, bad below the second.
fn grade(
    about: &'static str,
    have: u64,
    (enough, least): (u64, u64),
    found: String,
    advice: &str,
) -> Finding {
    if have >= enough {
        Finding::ok(about, found)
    } else if have >= least {
        Finding::warn(about, found, advice)
    } else {
        Finding::bad(about, found, advice)
    }
}

/// Whether the kernel's clock is synchronised.
#[cfg(not(target_os = "linux"))]
fn clock() -> Finding {
    Finding::ok("clock", "unknown whether it is synchronised")
}

/// Whether the kernel's clock is synchronised.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the kernel's clock has no safe interface")]
fn clock() -> Finding {
    const ABOUT: &str = "clock";
    let mut clock = std::mem::MaybeUninit::<libc::timex>::zeroed();
    // SAFETY: all zeroes is a valid `timex` and asks for nothing to be changed; the kernel fills in the one it is given.
    let state = unsafe { libc::adjtimex(clock.as_mut_ptr()) };
    let finding = match state {
        -1 => Finding::ok(ABOUT, "unknown whether it is synchronised"),
        libc::TIME_ERROR => Finding::warn(
            ABOUT,
            "the clock is not synchronised",
            "run chrony or systemd-timesyncd: schedules fire by this clock, and `raft.leases` depends on its rate",
        ),
        _ => Finding::ok(ABOUT, "synchronised"),
    };
    let synchronised = (state != -1).then_some(state != libc::TIME_ERROR);
    finding.with(json!({ "synchronised": synchronised }))
}

/// The limits that the system sets for the program.
pub(super) fn limits(config: Option<&NodeConfig>) -> Vec<Finding> {
    vec![
        files(config),
        udp("rmem_max", "receiving"),
        udp("wmem_max", "sending"),
    ]
}

fn files(config: Option<&NodeConfig>) -> Finding {
    const ABOUT: &str = "open files";
    let http = config.map(|config| config.http.clone()).unwrap_or_default();
    let needed = open_files::needed_for((http.max_connections + http.max_sockets) as u64);
    match open_files::limits() {
        Ok((now, most)) => {
            let found =
                format!("limit {now}, which the program may raise to {most}; a full gateway needs {needed}");
            let finding = if most >= needed {
                Finding::ok(ABOUT, found)
            } else {
                Finding::warn(
                    ABOUT,
                    found,
                    "raise the hard limit (`ulimit -Hn`, `LimitNOFILE=`), or lower http.max-connections and http.max-sockets",
                )
            };
            finding.with(json!({ "now": now, "most": most, "needed": needed }))
        }
        Err(error) => Finding::warn(
            ABOUT,
            format!("the limit cannot be read: {error}"),
            "ask the administrator of this machine",
        ),
    }
}

/// Compares the largest UDP buffer that the system grants with the size that the transport requests.
fn udp(name: &str, what: &str) -> Finding {
    const ABOUT: &str = "UDP buffers";
    let wanted = UdpSockets::default().buffer_bytes as u64;
    let Some(granted) = read(&format!("/proc/sys/net/core/{name}")).and_then(|text| text.parse::<u64>().ok())
    else {
        return Finding::ok(ABOUT, format!("net.core.{name} is unknown"));
    };
    let found = format!("net.core.{name} = {granted} for {what}; the transport requests {wanted}");
    let finding = if granted >= wanted {
        Finding::ok(ABOUT, found)
    } else {
        let advice = format!(
            "sysctl -w net.core.{name}={wanted}: smaller buffers drop packets in bursts, which are then sent again"
        );
        Finding::warn(ABOUT, found, advice)
    };
    finding.with(json!({ "name": name, "granted": granted, "wanted": wanted }))
}

/// The disk of the data directory, or of the working directory when there is no configuration.
pub(super) fn disk(data: Option<&Path>, engine: Option<Engine>) -> Vec<Finding> {
    const ABOUT: &str = "data directory";
    let wanted = data.unwrap_or_else(|| Path::new("."));
    // A node creates its data directory at its first start. Until then the nearest existing parent folder is examined.
    let Some(folder) = wanted.ancestors().find(|folder| folder.is_dir()) else {
        let found = format!("{} does not exist", wanted.display());
        return vec![Finding::bad(
            ABOUT,
            found,
            "create the folder, or change data-dir",
        )];
    };
    let found = data.and_then(Engine::found_in);
    let engine = self::engine(found, engine, Engine::check_sled(folder));
    vec![room(folder), syncs(folder), engine]
}

/// The engine that a node has after its next start. `sled` says whether sled is safe on the disk.
fn engine(found: Option<Engine>, wanted: Option<Engine>, sled: std::io::Result<()>) -> Finding {
    const ABOUT: &str = "storage engine";
    let (engine, reason) = match (found, wanted, sled) {
        (Some(Engine::Redb), Some(Engine::Sled), _) => {
            let found = "redb, although `storage.engine` is \"sled\": data in redb stay there";
            let finding = Finding::warn(
                ABOUT,
                found,
                "remove the setting, or replace the disk of the node",
            );
            return finding.with(json!({ "engine": "redb" }));
        }
        (Some(Engine::Redb), ..) | (_, Some(Engine::Redb), _) => (Engine::Redb, String::new()),
        (_, _, Ok(())) => (Engine::Sled, String::new()),
        (_, None, Err(reason)) => (Engine::Redb, format!(", because {reason}")),
        (_, Some(_), Err(reason)) => {
            let found = format!("`storage.engine` is \"sled\", but {reason}");
            return Finding::bad(ABOUT, found, "set it to \"auto\" or \"redb\"");
        }
    };
    let migration = match found {
        Some(found) if found != engine => format!("; the next start copies the data from {found}"),
        _ => String::new(),
    };
    Finding::ok(ABOUT, format!("{engine}{reason}{migration}")).with(json!({ "engine": engine.to_string() }))
}

fn room(folder: &Path) -> Finding {
    const ABOUT: &str = "free disk";
    let shown = folder.display();
    let stat = match rustix::fs::statvfs(folder) {
        Ok(stat) => stat,
        Err(error) => {
            let found = format!("{shown}: {error}");
            return Finding::warn(ABOUT, found, "make the folder readable for this user");
        }
    };
    let (free, total) = (stat.f_bavail * stat.f_frsize, stat.f_blocks * stat.f_frsize);
    let found = format!("{} of {} at {shown}", size(free), size(total));
    let advice = "free some disk space: a node with a full disk stops, and the others continue without it";
    grade(ABOUT, free, DISK, found, advice).with(json!({ "free": free, "total": total }))
}

fn syncs(folder: &Path) -> Finding {
    const ABOUT: &str = "fdatasync";
    match time_syncs(folder) {
        Ok(times) => {
            let (middle, most) = (times[times.len() / 2], times[times.len() - 1]);
            let found = format!(
                "median {middle:.1?} for 4 KiB, maximum {most:.1?} of {} syncs, at {}",
                times.len(),
                folder.display()
            );
            let advice = "use a faster or a separate disk: every response waits for a sync on a majority of the replicas";
            let finding = match middle {
                _ if middle > SYNC.1 => Finding::bad(ABOUT, found, advice),
                _ if middle > SYNC.0 => Finding::warn(ABOUT, found, advice),
                _ => Finding::ok(ABOUT, found),
            };
            finding
                .with(json!({ "median_us": middle.as_micros() as u64, "most_us": most.as_micros() as u64 }))
        }
        Err(error) => Finding::bad(
            ABOUT,
            format!("writing to {} fails: {error}", folder.display()),
            match error.kind() {
                std::io::ErrorKind::StorageFull => "free space on this disk, or enlarge it",
                _ => "give the user of the node write permission for this folder",
            },
        ),
    }
}

/// Writes to an unnamed temporary file and syncs it, several times. Returns the durations, sorted.
fn time_syncs(folder: &Path) -> std::io::Result<Vec<Duration>> {
    let mut file = tempfile::tempfile_in(folder)?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let begun = Instant::now();
        file.write_all(&[0x5a; BLOCK])?;
        file.sync_data()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    Ok(times)
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn cgroups_of_both_versions_limit_the_memory_and_their_cache_is_free() {
        for (own, limit, used, stat) in [
            (
                "0::/a/b",
                "a/memory.max",
                "a/memory.current",
                "anon 9\nactive_file 100\ninactive_file 600",
            ),
            (
                "4:memory:/a",
                "a/memory.limit_in_bytes",
                "a/memory.usage_in_bytes",
                "inactive_file 5\ntotal_inactive_file 700",
            ),
        ] {
            let files = [
                ("self/cgroup", own),
                (limit, "1000\n"),
                (used, "990\n"),
                ("a/memory.stat", stat),
            ];
            let read = |path: &Path| Some(files.iter().find(|(name, _)| path.ends_with(name))?.1.to_owned());
            assert_eq!(of_cgroups(8000, read), (Some(1000), 710));
            assert_eq!(of_cgroups(500, read), (None, 500));
        }
    }

    #[test]
    fn memory_and_disk_are_graded_by_free_space() {
        let level = |have| grade("x", have, (100, 10), String::new(), "").level;
        assert_eq!(
            [100, 99, 10, 9].map(level),
            [Level::Ok, Level::Warn, Level::Warn, Level::Bad]
        );
        assert_eq!(
            meminfo("MemTotal:  2048 kB\nMemFree: 1 kB", "MemTotal:"),
            Some(2 * MIB)
        );
        assert_eq!(meminfo("MemTotal:  2048 kB", "MemAvailable:"), None);
        assert_eq!([size(3 * MIB), size(20 * 1024 * MIB)], ["3 MiB", "20.0 GiB"]);
    }

    #[test]
    fn the_engine_is_the_one_that_the_next_start_chooses() {
        let (sled, redb) = (Some(Engine::Sled), Some(Engine::Redb));
        let on_ext4 = |found, wanted| engine(found, wanted, Ok(()));
        let on_zfs = |found, wanted| engine(found, wanted, Err(std::io::Error::other("it is ZFS")));
        for (finding, level, text) in [
            (on_ext4(None, None), Level::Ok, "sled"),
            (on_ext4(redb, None), Level::Ok, "redb"),
            (
                on_ext4(sled, redb),
                Level::Ok,
                "redb; the next start copies the data from sled",
            ),
            (on_zfs(None, None), Level::Ok, "redb, because it is ZFS"),
            (
                on_zfs(sled, sled),
                Level::Bad,
                "`storage.engine` is \"sled\", but it is ZFS",
            ),
        ] {
            assert_eq!((finding.level, finding.found.as_str()), (level, text));
        }
        assert_eq!(on_ext4(redb, sled).level, Level::Warn);
    }

    #[test]
    fn the_disk_is_measured_and_nothing_is_left_on_it() {
        let dir = tempfile::tempdir().unwrap();
        let found = disk(Some(&dir.path().join("not").join("there")), None);
        assert_eq!(found.len(), 3);
        assert!(found[0].value["free"].as_u64().unwrap() > 0, "{found:?}");
        assert!(found[1].value["median_us"].as_u64().unwrap() > 0, "{found:?}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
