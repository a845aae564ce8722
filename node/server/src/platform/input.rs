//! Reads the files that users name, up to a limit, so that a wrong file cannot take all memory.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The limit for settings and certificates.
pub const SETTINGS_MIB: u64 = 64;

/// Reads a whole file.
pub fn read(path: &Path, mib_max: u64) -> io::Result<Vec<u8>> {
    let file = File::open(path)?;
    check(file.metadata()?.len(), mib_max)?;
    read_from(file, mib_max)
}

/// As [`read`], where `-` is standard input.
pub fn read_or_stdin(path: &Path, mib_max: u64) -> io::Result<Vec<u8>> {
    match path == "-" {
        true => read_from(io::stdin(), mib_max),
        false => read(path, mib_max),
    }
}

fn read_from(input: impl Read, mib_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    input.take((mib_max << 20) + 1).read_to_end(&mut bytes)?;
    check(bytes.len() as u64, mib_max).map(|()| bytes)
}

fn check(bytes: u64, mib_max: u64) -> io::Result<()> {
    if bytes <= mib_max << 20 {
        return Ok(());
    }
    let text = format!(
        "it has at least {bytes} bytes, and the limit is {mib_max} MiB: check that it is the right file"
    );
    Err(io::Error::new(io::ErrorKind::FileTooLarge, text))
}
