//! Keeps a backup in a folder from taking the disk space that its node needs.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use clinch_backup::target::{Listed, Target};
use clinch_storage::DiskCondition;
use futures_util::future::BoxFuture;

/// So many reserves stay free: the reserve itself, and room for the data to grow until an operator acts.
const RESERVES: u64 = 2;

/// A target on the file system of the data directory.
struct SharedDisk(Box<dyn Target>, Arc<DiskCondition>);

/// Limits the target with this name if it shares the file system of the data directory.
pub(super) async fn limited(
    target: Box<dyn Target>,
    name: &str,
    data_dir: &Path,
    disk: &Arc<DiskCondition>,
) -> Box<dyn Target> {
    if is_shared(name, data_dir).await {
        return Box::new(SharedDisk(target, disk.clone()));
    }
    target
}

/// Whether the target with this name is on the file system of the data directory.
pub(super) async fn is_shared(name: &str, data_dir: &Path) -> bool {
    name.starts_with('/') && device(name.as_ref()).await == device(data_dir).await
}

/// The file system of a folder that may not exist yet.
async fn device(folder: &Path) -> Option<u64> {
    for path in folder.ancestors() {
        if let Ok(found) = tokio::fs::metadata(path).await {
            return Some(found.dev());
        }
    }
    None
}

impl fmt::Display for SharedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Target for SharedDisk {
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        let (left, needed) = (
            self.1.volume().free.saturating_sub(bytes.len() as u64),
            RESERVES * self.1.reserve(),
        );
        if left >= needed {
            return self.0.create(name, bytes);
        }
        let text = format!(
            "the backup shares the disk of the data directory, and would leave {} MiB free, where the node needs {} MiB. Give it another \
             disk or a bucket, or keep fewer cuts with `clinch set backup TARGET --keep DURATION`",
            left >> 20,
            needed >> 20
        );
        Box::pin(async { Err(io::Error::new(io::ErrorKind::StorageFull, text)) })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.0.get(name)
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>> {
        self.0.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.0.delete(name)
    }
}
