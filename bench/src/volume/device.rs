//! The model of a cloud volume: a file of FUSE under a loop device. Requests overlap, each takes a fixed time, and their number and bytes
//! per second are limited. The content is in memory, so only the timing is real.

use std::collections::HashMap;
use std::io::Read as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use fuser::{
    FileAttr, FileHandle, FileType, INodeNo, KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData,
    ReplyWrite, Request, WriteFlags,
};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::later::Later;

const LATENCY: Duration = Duration::from_millis(1);
const REQUEST: Duration = Duration::from_nanos(1_000_000_000 / 3000);
const BYTES_PER_SECOND: f64 = (125 << 20) as f64;
/// For how long an unused allowance is kept.
const BURST: Duration = Duration::from_millis(100);
const SIZE: u64 = 16 << 30;
const SECTOR: usize = 4096;

struct Device {
    sectors: Mutex<HashMap<usize, Vec<u8>>>,
    /// When the allowance is enough for the requests so far.
    free_at: Mutex<Instant>,
    answers: Later,
}

impl Device {
    fn answer(&self, bytes: usize, answer: impl FnOnce() + Send + 'static) {
        let now = Instant::now();
        let mut free_at = self.free_at.lock();
        *free_at = (*free_at).max(now - BURST)
            + REQUEST.max(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        self.answers.at((*free_at).max(now) + LATENCY, answer);
    }
}

impl fuser::Filesystem for Device {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        // So many requests may overlap.
        config
            .set_max_background(64)
            .map(drop)
            .map_err(|_| std::io::ErrorKind::Unsupported.into())
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let [atime, mtime, ctime, crtime] = [UNIX_EPOCH; 4];
        let file = FileAttr {
            ino,
            size: SIZE,
            blocks: 0,
            atime,
            mtime,
            ctime,
            crtime,
            kind: FileType::RegularFile,
            perm: 0o600,
            nlink: 1,
            uid: 0,
            gid: 0,
            rdev: 0,
            blksize: SECTOR as u32,
            flags: 0,
        };
        reply.attr(&Duration::from_secs(86_400), &file);
    }

    fn read(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        len: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let mut bytes = vec![0; len as usize];
        for (number, sector) in (at as usize / SECTOR..).zip(bytes.as_chunks_mut::<SECTOR>().0) {
            if let Some(stored) = self.sectors.lock().get(&number) {
                sector.copy_from_slice(stored);
            }
        }
        self.answer(bytes.len(), move || reply.data(&bytes));
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        at: u64,
        bytes: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        self.sectors
            .lock()
            .extend((at as usize / SECTOR..).zip(bytes.as_chunks::<SECTOR>().0.iter().map(Vec::from)));
        let len = bytes.len();
        self.answer(len, move || reply.written(len as u32));
    }
}

/// Mounts a volume, prints a line, and unmounts it when the standard input ends.
///
/// # Errors
/// When a step fails, as without root.
pub(crate) fn serve(dir: &Path) -> anyhow::Result<()> {
    // A real volume does not wait for a processor.
    rustix::process::nice(-15).context("raising the priority")?;
    let file = tempfile::NamedTempFile::new()?;
    let device = Device {
        sectors: Mutex::default(),
        free_at: Mutex::new(Instant::now()),
        answers: Later::start()?,
    };
    let _mounted =
        fuser::spawn_mount(device, file.path(), &fuser::Config::default()).context("mounting with FUSE")?;
    let device = run(
        "losetup --find --show --direct-io=on --sector-size 4096",
        file.path(),
    )?;
    let device = Path::new(device.trim());
    let cache = Path::new("/sys/block")
        .join(device.strip_prefix("/dev")?)
        .join("queue/write_cache");
    let used = (|| {
        // A write is durable when it returns.
        std::fs::write(&cache, "write through")?;
        run(
            "mkfs.ext4 -q -N 20000 -E nodiscard,assume_storage_prezeroed=1",
            device,
        )?;
        run(&format!("mount {}", device.display()), dir)?;
        println!("mounted");
        let ended = std::io::stdin().read(&mut [0]);
        // A node that was killed takes a moment to close its files.
        let is_gone = (0..100).any(|_| run("umount", dir).map_err(|_| std::thread::sleep(BURST)).is_ok());
        ensure!(is_gone, "{} is still in use", dir.display());
        Ok(ended.map(drop)?)
    })();
    run("losetup --detach", device)?;
    used.and(std::fs::write(&cache, "write back").context("restoring the loop device"))
}

fn run(words: &str, path: &Path) -> anyhow::Result<String> {
    let mut words = words.split(' ');
    let program = words.next().unwrap_or_default();
    let output = Command::new(program)
        .args(words)
        .arg(path)
        .output()
        .with_context(|| format!("starting {program}"))?;
    ensure!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
