//! A list in a temporary file, so that memory does not grow with the number of actors.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Seek as _, SeekFrom, Write as _};
use std::marker::PhantomData;
use std::ops::Range;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// All items are pushed before the first is read.
pub(super) struct Spool<T>(File, PhantomData<T>);

impl<T: Serialize + DeserializeOwned> Spool<T> {
    pub(super) fn new() -> anyhow::Result<Self> {
        let file =
            anyhow::Context::context(tempfile::tempfile(), "no temporary file can be made: set TMPDIR")?;
        Ok(Self(file, PhantomData))
    }

    /// The position after the last item.
    pub(super) fn end(&mut self) -> io::Result<u64> {
        self.0.stream_position()
    }

    pub(super) fn push(&mut self, item: &T) -> io::Result<()> {
        self.0.write_all((serde_json::to_string(item)? + "\n").as_bytes())
    }

    /// The items between two positions.
    pub(super) fn read(&mut self, part: &Range<u64>) -> io::Result<impl Iterator<Item = io::Result<T>>> {
        self.0.seek(SeekFrom::Start(part.start))?;
        let lines = BufReader::new(io::Read::take(&self.0, part.end - part.start)).lines();
        Ok(lines.map(|line| Ok(serde_json::from_str(&line?)?)))
    }
}
