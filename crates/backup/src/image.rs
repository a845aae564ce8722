//! The file of an image: `CLINCHIM`, the format (`u8`), and blocks. A block is a length (`u32`, little-endian), a `zstd` frame of that
//! length with [writes](crate::rows), and the SHA-256 of the checksum before it and the frame. The last block has no writes.
//!
//! Invariant: no row is returned before its block is checked, and the end is reported only for a whole file.
//! Not here: what the rows mean (`clinch`, `clinch-shard`).

use std::io::{self, Read, Write};

use clinch_types::limits::FRAME_MAX;

use crate::files::sha256;
use crate::rows;

const MAGIC: &[u8; 8] = b"CLINCHIM";
const FORMAT: u8 = 1;
/// A block ends with the row that gives it so many bytes.
const BLOCK_BYTES: usize = 1 << 20;

fn checksum(before: &[u8; 32], frame: &[u8]) -> [u8; 32] {
    sha256(&[before, frame].concat())
}

/// Writes an image.
pub struct Writer<W> {
    out: W,
    block: Vec<u8>,
    checksum: [u8; 32],
}

impl<W: Write> Writer<W> {
    /// Begins the file.
    ///
    /// # Errors
    /// Those of `out`, as in all methods.
    pub fn new(mut out: W) -> io::Result<Self> {
        out.write_all(MAGIC)?;
        out.write_all(&[FORMAT])?;
        Ok(Self {
            out,
            block: Vec::new(),
            checksum: [0; 32],
        })
    }

    /// Adds a row.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        rows::push(&mut self.block, (key, Some(value)));
        Ok(())
    }

    fn end_block(&mut self) -> io::Result<()> {
        let frame = zstd::bulk::compress(&self.block, 1)?;
        self.block.clear();
        self.checksum = checksum(&self.checksum, &frame);
        self.out.write_all(&(frame.len() as u32).to_le_bytes())?;
        self.out.write_all(&frame)?;
        self.out.write_all(&self.checksum)
    }

    /// Ends the file. Without this, it counts as cut off.
    pub fn finish(mut self) -> io::Result<()> {
        if !self.block.is_empty() {
            self.end_block()?;
        }
        self.end_block()?;
        self.out.flush()
    }
}

/// Reads an image.
pub struct Reader<R> {
    file: R,
    block: Vec<u8>,
    /// The bytes of the block that are returned.
    done: usize,
    checksum: [u8; 32],
}

fn damaged(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("it is damaged: {why}"))
}

impl<R: Read> Reader<R> {
    /// Reads the beginning of the file.
    ///
    /// # Errors
    /// When it is no image, or one of a later format.
    pub fn new(mut file: R) -> io::Result<Self> {
        let mut magic = Vec::new();
        file.by_ref().take(MAGIC.len() as u64).read_to_end(&mut magic)?;
        if !MAGIC.starts_with(&magic) {
            return Err(io::Error::other(
                "it is no image: `clinch actors export` writes one",
            ));
        }
        let mut reader = Self {
            file,
            block: Vec::new(),
            done: 0,
            checksum: [0; 32],
        };
        let mut format = [0];
        reader.fill(&mut format)?;
        match format {
            [FORMAT] => Ok(reader),
            [other] => Err(io::Error::other(format!(
                "it has format {other}, and this release reads format {FORMAT}: it is damaged, or needs a later release"
            ))),
        }
    }

    fn fill(&mut self, bytes: &mut [u8]) -> io::Result<()> {
        self.file.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::other("it is cut off"),
            _ => error,
        })
    }

    fn next_block(&mut self) -> io::Result<()> {
        let (mut len, mut found) = ([0; 4], [0; 32]);
        self.fill(&mut len)?;
        let len = u32::from_le_bytes(len) as usize;
        if len > FRAME_MAX {
            return Err(damaged("a block is too long"));
        }
        let mut frame = vec![0; len];
        self.fill(&mut frame)?;
        self.fill(&mut found)?;
        self.checksum = checksum(&self.checksum, &frame);
        if found != self.checksum {
            return Err(damaged("a checksum is wrong"));
        }
        (self.block, self.done) = (zstd::bulk::decompress(&frame, FRAME_MAX).map_err(damaged)?, 0);
        if self.block.is_empty() && self.file.read(&mut [0])? > 0 {
            return Err(damaged("it goes on after its end"));
        }
        Ok(())
    }

    /// Stands for all blocks that were read.
    pub fn checksum(&self) -> u128 {
        clinch_types::hash_128(&[&self.checksum])
    }

    /// The key and the value of the next row. `None` once, at the end.
    ///
    /// # Errors
    /// When the file is damaged or cut off.
    pub fn row(&mut self) -> io::Result<Option<(&[u8], &[u8])>> {
        if self.done == self.block.len() {
            self.next_block()?;
        }
        let mut rest = &self.block[self.done..];
        let row = rows::next(&mut rest).map_err(damaged)?;
        self.done = self.block.len() - rest.len();
        row.map(|(key, value)| Ok((key, value.ok_or_else(|| damaged("a row has no value"))?)))
            .transpose()
    }
}
