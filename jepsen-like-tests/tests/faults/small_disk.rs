//! A real file system of a few MiB, for tests that fill it.
//!
//! It is a `tmpfs` in a separate mount namespace, which exists as long as a waiting process. So nothing has to be
//! unmounted, even if the test crashes. Other processes access it through `/proc/PID/root` of the waiting process.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};
use tempfile::TempDir;

/// The options of `unshare` that create a namespace: for root, and for other users if the kernel allows user
/// namespaces.
const WAYS: [&[&str]; 2] = [&["--mount"], &["--user", "--map-root-user", "--mount"]];

/// A small file system, which is removed when this value is dropped.
pub(crate) struct SmallDisk {
    holder: Child,
    inside: PathBuf,
    _mount_point: TempDir,
}

impl SmallDisk {
    /// Creates the file system. Fails if this machine does not allow it.
    pub(crate) fn new(mib: u32) -> anyhow::Result<Self> {
        let mount_point = tempfile::Builder::new().prefix("clinch-small-disk-").tempdir()?;
        let mut tried = Vec::new();
        for way in WAYS {
            match hold(way, mount_point.path(), mib) {
                Ok(holder) => {
                    let root = PathBuf::from(format!("/proc/{}/root", holder.id()));
                    let inside = root.join(mount_point.path().strip_prefix("/")?);
                    let disk = Self {
                        holder,
                        inside,
                        _mount_point: mount_point,
                    };
                    ensure!(
                        disk.free()? < u64::from(mib + 1) << 20,
                        "{} is not the small file system",
                        disk.path().display()
                    );
                    return Ok(disk);
                }
                Err(error) => tried.push(format!("unshare {}: {error:#}", way.join(" "))),
            }
        }
        anyhow::bail!(
            "the test needs permission to mount a tmpfs, as root or in a user namespace; {}",
            tried.join("; ")
        )
    }

    /// The path of the file system, for every process of this user.
    pub(crate) fn path(&self) -> &Path {
        &self.inside
    }

    /// Free bytes.
    pub(crate) fn free(&self) -> anyhow::Result<u64> {
        // Not `df`, because it resolves the path through the other process, and then reports the file system of this
        // process.
        let output = Command::new("stat")
            .args(["--file-system", "--format=%a %S"])
            .arg(&self.inside)
            .output()
            .context("running stat")?;
        let told = String::from_utf8_lossy(&output.stdout).into_owned();
        let mut numbers = told.split_whitespace().map(str::parse::<u64>);
        match (numbers.next(), numbers.next()) {
            (Some(Ok(blocks)), Some(Ok(size))) => Ok(blocks * size),
            _ => anyhow::bail!(
                "unexpected output of stat: {told:?} {}",
                String::from_utf8_lossy(&output.stderr)
            ),
        }
    }

    /// Creates a file that leaves about this many bytes free.
    pub(crate) fn leave(&self, bytes: u64) -> anyhow::Result<()> {
        let taken = self.free()?.saturating_sub(bytes);
        let file = File::create(self.ballast())?;
        std::io::copy(&mut std::io::repeat(1).take(taken), &mut &file)
            .context("writing the file that fills the disk")?;
        Ok(())
    }

    /// Removes that file.
    pub(crate) fn make_room(&self) -> anyhow::Result<()> {
        std::fs::remove_file(self.ballast()).context("removing the file that fills the disk")
    }

    fn ballast(&self) -> PathBuf {
        self.inside.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // If this process is killed, the other one ends with its input.
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Starts the process that holds the namespace, and waits until the file system is mounted.
fn hold(way: &[&str], mount_point: &Path, mib: u32) -> anyhow::Result<Child> {
    let script = format!(r#"mount -t tmpfs -o size={mib}m small "$1" && echo mounted && exec cat"#);
    let mut holder = Command::new("unshare")
        .args(way)
        .args(["sh", "-c", &script, "sh"])
        .arg(mount_point)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("it cannot be started")?;
    let mut said = [0; 8];
    let told = holder
        .stdout
        .as_mut()
        .context("it has an output")?
        .read_exact(&mut said);
    if told.is_err() || said != *b"mounted\n" {
        let output = holder.wait_with_output()?;
        anyhow::bail!(
            "{}, {}",
            output.status,
            String::from_utf8_lossy(&output.stderr).trim()
        );
    }
    // The input stays empty. The process ends when this end of the pipe is closed.
    holder.stdin.as_mut().context("it has an input")?.flush()?;
    Ok(holder)
}
