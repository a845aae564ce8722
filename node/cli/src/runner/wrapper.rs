//! Keeps the preload where a script or `.npmrc` replaces `NODE_OPTIONS`: the first `node` of the PATH adds it again.
//!
//! Where that cannot be done, such a program fails (`tripwire`).

use std::fs::{DirBuilder, Permissions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

const SCRIPT: &str = include_str!("node.sh");

/// Makes each `node` that the command starts by its name have `option`.
pub(super) fn add(command: &mut Command, option: &str) {
    let is_direct =
        Path::new(command.get_program()).ends_with("node") && command.get_args().all(|word| word != "--run");
    let folders = Vec::from_iter(std::env::split_paths(
        &std::env::var_os("PATH").unwrap_or_default(),
    ));
    // Bun stands in for Node.js only if the PATH has none.
    if is_direct || !folders.iter().any(|folder| folder.join("node").is_file()) {
        return;
    }
    let Some(own) = std::env::var_os("HOME").and_then(|home| write_below(Path::new(&home))) else {
        return;
    };
    // The script goes on after the last place of its folder, which another `clinch runner` may have added.
    let others = folders.iter().filter(|folder| **folder != own);
    if let Ok(path) = std::env::join_paths(std::iter::once(&own).chain(others)) {
        command.env("PATH", path).env("CLINCH_PRELOAD_OPTION", option);
    }
}

/// Returns the folder of the script. No other user may be able to put a program there, so `/tmp` would not do.
fn write_below(home: &Path) -> Option<PathBuf> {
    let about = home.metadata().ok()?;
    if !home.is_absolute() || about.uid() != rustix::process::geteuid().as_raw() || about.mode() & 0o002 != 0
    {
        return None;
    }
    let folder = home.join(".cache/clinch/bin");
    if std::fs::read(folder.join("node")).is_ok_and(|written| written == SCRIPT.as_bytes()) {
        return Some(folder);
    }
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(&folder)
        .ok()?;
    let mut file = tempfile::NamedTempFile::new_in(&folder).ok()?;
    file.write_all(SCRIPT.as_bytes()).ok()?;
    file.as_file()
        .set_permissions(Permissions::from_mode(0o700))
        .ok()?;
    file.into_temp_path().persist(folder.join("node")).ok()?;
    Some(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_is_written_only_below_a_home_that_others_cannot_change() {
        let home = tempfile::tempdir().unwrap();
        for (mode, is_written) in [(0o777, false), (0o755, true)] {
            std::fs::set_permissions(home.path(), Permissions::from_mode(mode)).unwrap();
            assert_eq!(write_below(home.path()).is_some(), is_written);
            assert_eq!(home.path().join(".cache/clinch/bin/node").exists(), is_written);
        }
    }
}
