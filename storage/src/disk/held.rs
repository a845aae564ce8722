//! A disk that tells when nothing in this process uses it any more, so that another process may open the directory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use super::{Disk, DiskFile};

/// The disk of an open storage.
#[derive(Debug)]
pub(crate) struct HeldDisk {
    disk: Arc<dyn Disk>,
    /// Dropped after the disk.
    _held: watch::Receiver<()>,
}

impl HeldDisk {
    /// Returns the disk, and a sender that is closed when the disk is released.
    pub(crate) fn hold(disk: Arc<dyn Disk>) -> (Arc<dyn Disk>, watch::Sender<()>) {
        let (released, _held) = watch::channel(());
        (Arc::new(Self { disk, _held }), released)
    }
}

impl Disk for HeldDisk {
    fn list(&self, dir: &str) -> io::Result<Vec<String>> {
        self.disk.list(dir)
    }

    fn open(&self, name: &str, create: bool) -> io::Result<Arc<dyn DiskFile>> {
        self.disk.open(name, create)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.sync_dir(dir)
    }

    fn sync_latency(&self) -> Duration {
        self.disk.sync_latency()
    }

    fn is_hung(&self) -> bool {
        self.disk.is_hung()
    }

    fn volume(&self) -> Option<crate::Volume> {
        self.disk.volume()
    }

    fn boot(&self) -> Option<u128> {
        self.disk.boot()
    }
}
