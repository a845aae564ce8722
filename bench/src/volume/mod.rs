//! The disk of a node: a folder, or ext4 on a model of a cloud volume. Each volume is a process, `clinch-bench volume`, which unmounts it
//! when its standard input ends.

#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod later;

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, ensure};

#[cfg(target_os = "linux")]
pub(crate) use self::device::serve;

/// What the results say about volumes.
pub(crate) const DESCRIPTION: &str = "ext4 on modelled volumes (1 ms, 3,000 IOPS, 125 MiB/s)";

/// Dropping it unmounts the volume, so end its users first.
pub(crate) struct Disk {
    pub(crate) path: PathBuf,
    volume: Option<Child>,
}

impl Disk {
    /// Creates the folder, and with `is_volume` mounts a volume on it.
    ///
    /// # Errors
    /// When the volume cannot be mounted.
    pub(crate) fn at(path: PathBuf, is_volume: bool) -> anyhow::Result<Self> {
        std::fs::create_dir_all(&path).with_context(|| format!("creating {}", path.display()))?;
        Ok(Self {
            volume: is_volume.then(|| mount(&path)).transpose()?,
            path,
        })
    }

    /// A disk for each of so many nodes.
    ///
    /// # Errors
    /// As [`Disk::at`].
    pub(crate) fn for_nodes(dir: &Path, nodes: u32, are_volumes: bool) -> anyhow::Result<Vec<Self>> {
        (1..=nodes)
            .map(|node| Self::at(dir.join(format!("node-{node}/data")), are_volumes))
            .collect()
    }
}

fn mount(path: &Path) -> anyhow::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    // In its own group, it outlives Ctrl-C and can clean up.
    let mut child = command
        .arg("volume")
        .arg(path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .spawn()?;
    let said = child
        .stdout
        .take()
        .and_then(|output| BufReader::new(output).lines().next());
    ensure!(
        said.is_some(),
        "--volumes needs Linux, root, /dev/fuse, losetup and mkfs.ext4 ({})",
        child.wait()?
    );
    Ok(child)
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Waiting closes its standard input. It prints its own errors.
        drop(self.volume.as_mut().map(Child::wait));
    }
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn serve(_: &Path) -> anyhow::Result<()> {
    anyhow::bail!("volumes exist only on Linux")
}
