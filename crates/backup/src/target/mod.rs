//! The places that keep backups.
//!
//! Invariant: a file is there as a whole or not at all, and never changes.

mod folder;
#[cfg(feature = "s3")]
mod s3;
pub mod variables;

use std::io;
use std::path::Path;

use bytes::Bytes;
use clinch_types::{WallMs, text};
use futures_util::future::BoxFuture;

pub use self::folder::Folder;
#[cfg(feature = "s3")]
pub use self::s3::Bucket;

/// No file of a backup is longer.
pub const FILE_MAX: u64 = 64 << 20;

/// A place that keeps one backup. Names are relative to it, with `/` between their parts. It is shown as its user has named it.
pub trait Target: std::fmt::Display + Send + Sync {
    /// Stores a new file. It is durable on return. The error is [`io::ErrorKind::AlreadyExists`] if the name is taken.
    fn create<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>>;

    /// Prepares for [`Self::create`]. Returns a warning if two calls at the same moment can both succeed.
    fn check_creation(&self) -> BoxFuture<'_, io::Result<Option<String>>> {
        Box::pin(async { Ok(None) })
    }

    /// Reads a file. The error is [`io::ErrorKind::NotFound`] if it does not exist, and [`io::ErrorKind::FileTooLarge`] if it is longer
    /// than [`FILE_MAX`].
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>>;

    /// All files in a folder and below it, in any order. None if the folder does not exist.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<Listed>>>;

    /// Deletes a file, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;
}

/// A file of a target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its name, relative to the target.
    pub name: String,
    /// Its length.
    pub bytes: u64,
    /// When it was written.
    pub written: WallMs,
}

/// The target with this name: a folder, or `s3://bucket/prefix`. Nothing is read or written yet.
///
/// # Errors
/// When the name is no such thing, with the remedy.
pub fn open(name: &str) -> Result<Box<dyn Target>, String> {
    open_with(name, None)
}

/// As [`open`]. The lines `NAME=value` of the file `keys`, if it exists, override the variables of this process. Its keys are read again
/// for each request.
///
/// # Errors
/// As [`open`].
#[cfg_attr(
    not(feature = "s3"),
    expect(unused_variables, reason = "a folder has no keys")
)]
pub fn open_with(name: &str, keys: Option<&Path>) -> Result<Box<dyn Target>, String> {
    let name = text::setting(name);
    match name.split_once("://") {
        _ if name.is_empty() => Err("the target is empty: give a folder, or s3://bucket/prefix".to_owned()),
        None if is_mistyped(name) => Err(format!(
            "the target {name:?} is no bucket: write s3://bucket/prefix, or begin a folder with ./"
        )),
        None => Ok(Box::new(Folder::new(text::at_home(
            name.as_ref(),
            std::env::home_dir(),
        )))),
        #[cfg(feature = "s3")]
        Some((scheme, place)) if scheme.eq_ignore_ascii_case("s3") => {
            let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
            let variables = std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value)));
            Ok(Box::new(Bucket::with_keys(place, variables.collect(), keys)?))
        }
        #[cfg(not(feature = "s3"))]
        Some((scheme, _)) if scheme.eq_ignore_ascii_case("s3") => {
            Err("this program cannot use S3: build it with the feature `s3` of the crate clinch".to_owned())
        }
        Some((scheme, _)) => Err(format!(
            "a target cannot begin with {scheme}://: give a folder, or s3://bucket/prefix"
        )),
    }
}

/// Whether a name without `://` was meant as a bucket. As a folder it would leave the backup on this machine.
fn is_mistyped(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["s3:", "s3//", "s3;//"]
        .iter()
        .any(|start| name.starts_with(start))
}
