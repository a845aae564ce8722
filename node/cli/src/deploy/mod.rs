//! `clinch init` writes the folder of a cluster with a bundle for each machine, and `clinch setup` installs one.
//!
//! Invariant: a bundle has neither the key of the CA nor the admin token.

mod bundle;
pub(super) mod folder;
pub(super) mod init;
mod machine;
mod merge;
mod peers;
mod record;
mod recover;
pub(super) mod setup;
mod sites;
mod unit;

pub(crate) use self::bundle::sha256;
pub(crate) use self::sites::WITNESS;

use std::io::Write as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use anyhow::Context as _;
use clinch_server::internal::input;

const GATEWAY_PORT: u16 = 6420;
const NODE_PORT: u16 = 7420;
const SECRET: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// `HOST:PORT`.
fn address(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Replaces a file whole or not at all. One that exists keeps its link, its group and its mode, unless that shows a secret to all users.
fn write(path: &Path, bytes: impl AsRef<[u8]>, mode: u32, owner: Option<u32>) -> anyhow::Result<()> {
    let write = || {
        // A link may lead into a read-only store of secrets.
        if path.is_symlink() && std::fs::read(path).is_ok_and(|old| old == bytes.as_ref()) {
            return Ok(());
        }
        let path = &path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let old = path.metadata().ok();
        let mode = old.as_ref().map_or(mode, |old| old.mode() & (0o770 | mode));
        let folder = path.parent().unwrap_or(path);
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        file.write_all(bytes.as_ref())?;
        file.as_file()
            .set_permissions(std::fs::Permissions::from_mode(mode))?;
        if let Some(old) = old {
            // Only root may give a file away. Others become its owner, as with an editor.
            let _ = std::os::unix::fs::fchown(file.as_file(), None, Some(old.gid()));
            let _ = std::os::unix::fs::fchown(file.as_file(), Some(old.uid()), None);
        }
        std::os::unix::fs::fchown(file.as_file(), owner, None)?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        std::fs::File::open(folder)?.sync_all()
    };
    write().with_context(|| format!("writing {}", path.display()))
}

/// The text of a file. `None` if it does not exist.
fn read(path: &Path) -> anyhow::Result<Option<String>> {
    let text = match input::read(path, input::SETTINGS_MIB) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.and_then(|bytes| clinch_types::text::decode(&bytes)),
    };
    text.map(Some).with_context(|| path.display().to_string())
}
