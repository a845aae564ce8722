//! The inode flag `FS_SYNC_FL` (`chattr +S`), which makes sled safe against power cuts.
//!
//! sled reuses a part of its file as soon as the data that replace it are written, without a sync. With the flag, the kernel syncs each
//! write before it returns. A new file inherits the flag from its folder. Errors of the kind `Unsupported` mean that the flag does not
//! work in this place.

use std::fs::{self, File};
use std::io;
use std::path::Path;

use clinch_types::planted;

pub(super) use self::system::is_needed;
use self::system::{has, set};
use crate::disk::sync_path;

const PROBE: &str = "probe";

/// Creates a folder and its subfolders, if they are missing. Makes everything in them durable, and every later write synchronous.
/// Proves that new files inherit the flag.
pub(super) fn make_synchronous(dir: &Path, subfolders: &[&str], files: &[&str]) -> io::Result<()> {
    let subfolders = subfolders.iter().map(|name| dir.join(name));
    let folders: Vec<_> = subfolders.chain([dir.to_owned()]).collect();
    folders.iter().try_for_each(fs::create_dir_all)?;
    if !is_needed(dir)? || planted!("sled-without-flag") {
        return Ok(());
    }
    for path in files
        .iter()
        .map(|name| dir.join(name))
        .filter(|path| path.exists())
    {
        let file = File::open(path)?;
        set(&file, true)?;
        // A killed process may have ended between a write and its sync.
        file.sync_all()?;
    }
    for path in &folders {
        let folder = File::open(path)?;
        // An earlier release has written the folder, or it is a copy: `cp` and `tar` drop the flag.
        if !has(&folder)? {
            for entry in fs::read_dir(path)? {
                sync_path(&entry?.path())?;
            }
            set(&folder, true)?;
        }
    }
    prove_inherited(dir)?;
    sync_path(dir)
}

fn prove_inherited(dir: &Path) -> io::Result<()> {
    let path = dir.join(PROBE);
    // One that a killed process has left would prove nothing about the folder as it is now.
    super::folder::remove(&path)?;
    let is_inherited = has(&File::create_new(&path)?);
    fs::remove_file(&path)?;
    if is_inherited? {
        Ok(())
    } else {
        Err(unsupported(
            "new files do not inherit the flag FS_SYNC_FL from their folder",
        ))
    }
}

/// Removes the flag from a file whose writer syncs it. Where that fails, the file has no flag or is only slower.
pub(super) fn clear(file: &File) {
    let _harmless = set(file, false);
}

fn unsupported(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, reason.into())
}

#[cfg(target_os = "linux")]
mod system {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags, statfs};
    use rustix::io::Errno;

    use super::unsupported;

    /// Whether the files in a folder need the flag. They do not if the folder is in memory.
    pub(in super::super) fn is_needed(dir: &Path) -> io::Result<bool> {
        // The numbers of `linux/magic.h`. Only ext4 and XFS are known to honour the flag.
        let name = match statfs(dir)?.f_type as u32 {
            0xEF53 | 0x5846_5342 => return Ok(true),
            0x0102_1994 => return Ok(false),
            0x9123_683E => "btrfs".to_owned(),
            0x2FC1_2FC1 => "ZFS".to_owned(),
            0x794C_7630 => "overlayfs".to_owned(),
            other => format!("of type {other:#x}"),
        };
        Err(unsupported(format!("the file system is {name}, not ext4 or XFS")))
    }

    pub(super) fn has(file: &File) -> io::Result<bool> {
        Ok(ioctl_getflags(file).map_err(refused)?.contains(IFlags::SYNC))
    }

    pub(super) fn set(file: &File, is_on: bool) -> io::Result<()> {
        let mut flags = ioctl_getflags(file).map_err(refused)?;
        // Only the owner of a file may set its flags, even to the same value.
        if flags.contains(IFlags::SYNC) == is_on {
            return Ok(());
        }
        flags.set(IFlags::SYNC, is_on);
        ioctl_setflags(file, flags).map_err(refused)
    }

    /// Distinguishes a refusal from a failure of the disk, which must not change the engine.
    fn refused(error: Errno) -> io::Error {
        match error {
            Errno::NOTTY | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM | Errno::ACCESS => {
                unsupported(format!("the system refuses the flag FS_SYNC_FL: {error}"))
            }
            other => other.into(),
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    fn refused() -> io::Error {
        super::unsupported("only Linux has the flag FS_SYNC_FL")
    }

    pub(in super::super) fn is_needed(_dir: &Path) -> io::Result<bool> {
        Err(refused())
    }

    pub(super) fn has(_file: &File) -> io::Result<bool> {
        Err(refused())
    }

    pub(super) fn set(_file: &File, _is_on: bool) -> io::Result<()> {
        Err(refused())
    }
}
