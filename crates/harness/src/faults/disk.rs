//! Builds the library that makes the disk or the clock of a node faulty (`disk.c`). It needs no permission to mount file systems.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

/// Compiles the library into a folder.
///
/// # Errors
/// When this machine has no C compiler, or this program would ignore `LD_PRELOAD`.
pub fn build(dir: &Path) -> anyhow::Result<PathBuf> {
    ensure!(
        cfg!(all(target_os = "linux", not(target_feature = "crt-static"))),
        "faults of disks and clocks need a dynamically linked program on Linux, as `cargo build` makes it"
    );
    let (source, library) = (dir.join("disk.c"), dir.join("disk.so"));
    ensure!(
        !library.to_string_lossy().contains([' ', ':']),
        "faults of disks need a --dir without blanks and colons"
    );
    std::fs::write(&source, include_str!("disk.c"))?;
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-O1", "-o"])
        .args([&library, &source])
        .arg("-ldl");
    let output = cc.output();
    std::fs::remove_file(&source)?;
    let output = output.context("faults of disks need the C compiler `cc`")?;
    ensure!(
        output.status.success(),
        "`cc` fails: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(library)
}
