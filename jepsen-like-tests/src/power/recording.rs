//! Records the file operations of a program below one folder. The program runs with the preloaded library `recorder.c`;
//! this module reads the record.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, bail, ensure};

/// The variable with the path of the record.
pub(super) const RECORD: &str = "RECORD";

/// The preloaded library, built once from its source.
pub(super) struct Recorder {
    library: PathBuf,
}

impl Recorder {
    /// Builds the library in a folder, with the C compiler that Clinch itself needs.
    ///
    /// # Errors
    /// When there is no C compiler, or when it fails.
    pub(super) fn build(folder: &Path) -> anyhow::Result<Self> {
        let (source, library) = (folder.join("recorder.c"), folder.join("recorder.so"));
        std::fs::write(&source, include_str!("recorder.c"))?;
        let output = Command::new(std::env::var_os("CC").unwrap_or_else(|| "cc".into()))
            .args(["-shared", "-fPIC", "-O1", "-o"])
            .args([&library, &source])
            .args(["-ldl", "-lpthread"])
            .output()
            .context("running the C compiler `cc` (the variable CC names another one)")?;
        ensure!(
            output.status.success(),
            "the recorder does not compile: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(Self { library })
    }

    /// The environment variables for a recorded program. Its operations below `folder` are appended to `record`. With
    /// `events_max` above 0, the program is killed after this many events.
    ///
    /// # Errors
    /// When the folder does not exist.
    pub(super) fn environment(
        &self,
        folder: &Path,
        record: &Path,
        events_max: u64,
    ) -> anyhow::Result<BTreeMap<String, String>> {
        let text = |path: &Path| {
            path.to_str()
                .map(str::to_owned)
                .context("a path that is not UTF-8")
        };
        Ok(BTreeMap::from([
            ("LD_PRELOAD".to_owned(), text(&self.library)?),
            ("RECORDED_DIR".to_owned(), text(&folder.canonicalize()?)?),
            (RECORD.to_owned(), text(record)?),
            ("RECORD_MAX".to_owned(), events_max.to_string()),
        ]))
    }
}

/// A recorded event. Names are relative to the recorded folder. The inode of a removed file may be reused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event<'a> {
    /// A file was created.
    File { inode: u64, name: &'a str },
    /// A folder was created.
    Folder { inode: u64, name: &'a str },
    /// A file or a folder was renamed, and may have replaced another one.
    Rename { from: &'a str, to: &'a str },
    /// A name was removed.
    Remove { name: &'a str },
    /// Bytes were written.
    Write { inode: u64, at: u64, bytes: &'a [u8] },
    /// The length of a file was changed.
    Length { inode: u64, len: u64 },
    /// A sync has begun.
    SyncBegins { inode: u64, number: u64 },
    /// A sync has ended.
    SyncEnds { inode: u64, number: u64 },
    /// A write to a file with the flag `FS_SYNC_FL` has returned: its bytes are durable, and so is the name of the file.
    Durable { inode: u64, at: u64, len: u64 },
    /// The bytes of a range were sent to the device (`sync_file_range`), which may have them in a volatile cache.
    Sent { inode: u64, at: u64, len: u64 },
}

const HEAD: usize = 40;

/// Parses the events of a record, each with the position of its end.
///
/// # Errors
/// When the bytes are not a valid record.
pub(super) fn events(record: &[u8]) -> anyhow::Result<Vec<(u64, Event<'_>)>> {
    let mut events = Vec::new();
    let mut rest = record;
    while !rest.is_empty() {
        let (event, len) = event(rest).with_context(|| format!("event {}", events.len()))?;
        rest = &rest[len..];
        events.push(((record.len() - rest.len()) as u64, event));
    }
    Ok(events)
}

fn event(bytes: &[u8]) -> anyhow::Result<(Event<'_>, usize)> {
    let head = bytes.get(..HEAD).context("a truncated header")?;
    let number = |at: usize| u64::from_ne_bytes(head[8 * at..8 * at + 8].try_into().expect("eight bytes"));
    let (kind, inode, a, b) = (number(0) as u8, number(1), number(2), number(3));
    let len = HEAD + usize::try_from(number(4))?;
    let body = bytes.get(HEAD..len).context("truncated content")?;
    let names = || -> anyhow::Result<(&str, &str)> {
        let names = std::str::from_utf8(body).context("a name that is not UTF-8")?;
        names.split_once('\0').context("a name without its end")
    };
    let event = match kind {
        b'C' => Event::File {
            inode,
            name: names()?.0,
        },
        b'D' => Event::Folder {
            inode,
            name: names()?.0,
        },
        b'R' => {
            let (from, to) = names()?;
            Event::Rename { from, to }
        }
        b'U' => Event::Remove { name: names()?.0 },
        b'W' => Event::Write {
            inode,
            at: a,
            bytes: body,
        },
        b'T' => Event::Length { inode, len: a },
        b'B' => Event::SyncBegins { inode, number: a },
        b'S' => Event::SyncEnds { inode, number: a },
        b'Y' => Event::Durable { inode, at: a, len: b },
        b'F' => Event::Sent { inode, at: a, len: b },
        other => bail!("an unknown kind {other}"),
    };
    Ok((event, len))
}
