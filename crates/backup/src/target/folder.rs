//! A backup in a folder. Only its owner can read it.
//!
//! A file is written under another name, synced, and renamed unless its name is taken. Then its folder is synced.

use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use std::{fmt, io};

use bytes::Bytes;
use clinch_types::WallMs;
use futures_util::future::BoxFuture;
use tokio::fs;
use tokio::io::AsyncWriteExt as _;
use tokio::time::Instant;

use super::{FILE_MAX, Listed, Target};

/// A file is synced in pieces of this size, and the disk rests after each for as long as it took. A node may share the disk, and its
/// commits would wait for a whole file.
const PIECE: usize = 256 << 10;

/// A folder of this machine.
#[derive(Debug, Clone)]
pub struct Folder(PathBuf);

impl Folder {
    /// The folder is created with its first file.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self(path.into())
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.display().fmt(f)
    }
}

impl Target for Folder {
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let path = std::path::absolute(self.0.join(name))?;
            let folder = path.parent().unwrap_or(&path);
            make(folder).await?;
            let (file, temporary) = tempfile::NamedTempFile::new_in(folder)?.into_parts();
            let mut file = fs::File::from_std(file);
            for (number, piece) in bytes.chunks(PIECE).enumerate() {
                if number > 0 {
                    let began = Instant::now();
                    file.sync_data().await?;
                    tokio::time::sleep(began.elapsed()).await;
                }
                file.write_all(piece).await?;
                // A failed write is reported only here, and not by the sync.
                file.flush().await?;
            }
            file.sync_all().await?;
            temporary
                .persist_noclobber(&path)
                .map_err(|failed| failed.error)?;
            sync(folder).await
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let path = self.0.join(name);
            if fs::metadata(&path).await?.len() > FILE_MAX {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            Ok(fs::read(path).await?.into())
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>> {
        Box::pin(async move {
            let (mut files, mut folders) = (Vec::new(), vec![folder.to_owned()]);
            while let Some(folder) = folders.pop() {
                let Some(mut entries) = if_there(fs::read_dir(self.0.join(&folder)).await)? else {
                    continue;
                };
                while let Some(entry) = entries.next_entry().await? {
                    let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
                    match if_there(fs::metadata(entry.path()).await)? {
                        Some(found) if found.is_dir() => folders.push(name),
                        Some(found) => {
                            let written = found.modified()?.duration_since(UNIX_EPOCH);
                            let written = WallMs(0).after(written.unwrap_or_default());
                            let bytes = found.len();
                            files.push(Listed { name, bytes, written });
                        }
                        None => {}
                    }
                }
            }
            Ok(files)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move { if_there(fs::remove_file(self.0.join(name)).await).map(drop) })
    }
}

fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Creates a folder and those above it, so that they outlast a power failure.
async fn make(folder: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = folder.ancestors().take_while(|path| !path.exists()).collect();
    if missing.is_empty() {
        return Ok(());
    }
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(folder)
        .await?;
    for above in missing.into_iter().filter_map(Path::parent) {
        sync(above).await?;
    }
    Ok(())
}

async fn sync(folder: &Path) -> io::Result<()> {
    fs::File::open(folder).await?.sync_all().await
}
