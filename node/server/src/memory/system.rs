//! What Linux says about memory. On other systems nothing is known.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The bytes that this process can have: those of the machine, of its container and of `ulimit`, whichever is least.
pub(super) fn available() -> Option<u64> {
    use rustix::process::{Resource, getrlimit};
    // Threads and allocators reserve far more addresses than they use.
    let of_process = [Resource::As, Resource::Data]
        .into_iter()
        .filter_map(|kind| Some(getrlimit(kind).current? / 2));
    least_limit(|path| std::fs::read_to_string(path).ok())
        .into_iter()
        .chain(of_process)
        .min()
}

/// The memory of the machine, or a lower limit of the process's cgroup or one above it.
fn least_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let machine = read(Path::new("/proc/meminfo"))?;
    let kib = machine
        .lines()
        .find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    let limits = cgroup_limits(&read).into_iter().map(|(_, limit)| limit);
    Some(limits.fold(kib.trim().parse::<u64>().ok()? << 10, u64::min))
}

/// The folders of the cgroups that limit the memory of this process, each with its limit in bytes.
pub fn cgroup_limits(read: impl Fn(&Path) -> Option<String>) -> Vec<(PathBuf, u64)> {
    let mut limits = Vec::new();
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, files, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..], group),
            [_, "memory", group] => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..], group),
            _ => continue,
        };
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let folder = Path::new(root).join(group);
            let limit = files
                .iter()
                .filter_map(|file| read(&folder.join(file))?.trim().parse::<u64>().ok())
                .min();
            limits.extend(limit.map(|limit| (folder, limit)));
        }
    }
    limits
}

/// Measures the resident memory of this process, without the pages of files.
pub(super) struct Resident(File);

impl Resident {
    pub(super) fn open() -> Option<Self> {
        File::open("/proc/self/statm").ok().map(Self)
    }

    pub(super) fn bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let len = self.0.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len])
            .ok()?
            .split(' ')
            .skip(1)
            .map(str::parse::<u64>);
        let (all, of_files) = (pages.next()?.ok()?, pages.next()?.ok()?);
        Some(all.saturating_sub(of_files) * rustix::param::page_size() as u64)
    }
}

/// Asks the allocators to return the memory that they keep for reuse. SQLite always uses that of the system.
#[allow(unsafe_code, reason = "allocators have no safe interface")]
pub(super) fn release_free_memory() {
    #[cfg(feature = "mimalloc")]
    {
        use std::alloc::{GlobalAlloc as _, Layout};
        unsafe extern "C" {
            safe fn mi_collect(force: bool);
        }
        // mimalloc ignores a thread that has never allocated.
        let (allocator, layout) = (crate::Allocator, Layout::new::<u8>());
        // SAFETY: the block is freed with its own layout, and mimalloc accepts a null pointer.
        unsafe { allocator.dealloc(allocator.alloc(layout), layout) };
        mi_collect(true);
    }
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    // SAFETY: the call may be made at any time, and leaves all allocations alone.
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Lets glibc keep at most about so many free bytes at the ends of its heaps. It has up to eight heaps for each processor, would keep up
/// to 64 MiB in each, and `malloc_trim` shortens only the first one.
#[allow(unsafe_code, reason = "allocators have no safe interface")]
#[allow(unused_variables, reason = "other C libraries need nothing")]
pub(super) fn limit_free_memory(bytes: u64) {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        // SAFETY: the call takes an integer, and touches no memory.
        let heaps = 8 * unsafe { libc::sysconf(libc::_SC_NPROCESSORS_ONLN) }.max(1) as u64;
        let each = (bytes / heaps).clamp(256 << 10, 64 << 20) as i32;
        // SAFETY: glibc changes both thresholds itself while threads allocate. They only choose between ways to get and return memory.
        unsafe {
            libc::mallopt(libc::M_TRIM_THRESHOLD, each);
            libc::mallopt(libc::M_MMAP_THRESHOLD, each / 2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn memory_that_many_threads_have_freed_is_returned() {
        const THREADS: usize = 16;
        let fill = || drop(std::hint::black_box(vec![1_u8; 24 << 20]));
        let (resident, all) = (Resident::open().unwrap(), std::sync::Barrier::new(THREADS));
        // From now on, glibc takes such blocks from its heaps.
        fill();
        limit_free_memory(16 << 20);
        let before = resident.bytes().unwrap();
        std::thread::scope(|scope| {
            for _ in 0..THREADS {
                scope.spawn(|| (fill(), all.wait()));
            }
        });
        release_free_memory();
        let kept_mib = resident.bytes().unwrap().saturating_sub(before) >> 20;
        assert!(kept_mib < 128, "{kept_mib} MiB");
    }

    #[test]
    fn the_least_limit_of_the_machine_and_the_cgroups_counts() {
        let with = |cgroups: &str, files: &[(&str, &str)]| {
            let usual = [
                ("/proc/meminfo", "MemTotal:    8 kB\nMemFree: 1 kB\n"),
                ("/proc/self/cgroup", cgroups),
            ];
            least_limit(|path| {
                Some(
                    usual
                        .iter()
                        .chain(files)
                        .find(|(name, _)| Path::new(name) == path)?
                        .1
                        .to_owned(),
                )
            })
        };
        assert_eq!(
            with("0::/\n", &[("/sys/fs/cgroup/memory.max", "max\n")]),
            Some(8192)
        );
        assert_eq!(
            with("0::/\n", &[("/sys/fs/cgroup/memory.max", "4096\n")]),
            Some(4096)
        );
        let nested = [
            ("/sys/fs/cgroup/a/memory.max", "1000\n"),
            ("/sys/fs/cgroup/a/b/memory.high", "2000\n"),
        ];
        assert_eq!(with("0::/a/b\n", &nested), Some(1000));
        // With version 1, a container sees the name of its group, and has it at the root.
        let root = [("/sys/fs/cgroup/memory/memory.limit_in_bytes", "512\n")];
        assert_eq!(with("3:cpu:/\n4:memory:/docker/abc\n", &root), Some(512));
    }
}
