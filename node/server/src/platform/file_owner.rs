//! Refuses a data directory that belongs to another user, as under `sudo`. New files are readable only by the user who created them, so
//! the node could not open them at its next start.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Fails if the data in `dir` belong to another user. `marker` is the file or folder in it that shows whose they are.
pub fn check(dir: &Path, marker: &str) -> anyhow::Result<()> {
    let user = rustix::process::geteuid().as_raw();
    let owner = match (dir.join(marker).metadata(), dir.metadata()) {
        // Kubernetes gives a volume to a group, and may run the pod as another member of it.
        (Ok(marker), _) if user != 0 && marker.mode() & 0o020 != 0 => return Ok(()),
        (Ok(marker), _) => marker.uid(),
        // Without data, only a private folder is meant for its owner. An open one may be a volume for a container.
        (Err(_), Ok(dir)) if dir.mode() & 0o027 == 0 => dir.uid(),
        (Err(_), _) => return Ok(()),
    };
    // Network file systems may give all files to one user, whoever writes them.
    let of_new_file = || Some(tempfile::tempfile_in(dir).ok()?.metadata().ok()?.uid());
    anyhow::ensure!(
        owner == user || of_new_file() == Some(owner),
        "its files belong to user {owner}, and this command runs as user {user}. Run it with `sudo -u '#{owner}'`, or change the owner \
         for good with `sudo chown -R {user} {dir:?}`"
    );
    Ok(())
}
