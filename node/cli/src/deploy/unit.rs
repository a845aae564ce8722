//! The systemd units of a node and its runner.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::{PUBLIC, read, write};

/// Runs a command, and returns its output.
pub(super) fn output(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let output = Command::new(program)
        .args(arguments)
        .output()
        .with_context(|| format!("running {program}"))?;
    ensure!(
        output.status.success(),
        "{program} {}: {}",
        arguments.join(" "),
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<()> {
    output("systemctl", arguments).map(drop)
}

/// Whether the unit does not start at a boot.
pub(super) fn is_disabled(name: &str) -> bool {
    let said = Command::new("systemctl").args(["is-enabled", name]).output();
    said.is_ok_and(|said| said.stdout.starts_with(b"disabled") || said.stdout.starts_with(b"masked"))
}

/// Lets the unit write to a folder of backups. Earlier folders stay: the cluster may still use them. Returns whether the unit has changed.
pub(super) fn allow_writes(name: &str, folder: &str) -> anyhow::Result<bool> {
    let dir = PathBuf::from(format!("/etc/systemd/system/{name}.service.d"));
    let quoted = folder
        .replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('%', "%%");
    // With the `-`, a missing mount stops only the backups, and not the node.
    let (path, line) = (dir.join("backup.conf"), format!("ReadWritePaths=\"-{quoted}\""));
    let old = read(&path)?.unwrap_or_else(|| "[Unit]\nAfter=remote-fs.target".to_owned());
    if old.contains(&line) {
        return Ok(false);
    }
    std::fs::create_dir_all(dir)?;
    write(
        &path,
        format!("{}\n[Service]\n{line}\n", old.trim_end()),
        PUBLIC,
        None,
    )?;
    Ok(true)
}
