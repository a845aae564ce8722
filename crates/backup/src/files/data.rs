//! A file with writes of one shard: `CLINCHBK`, the format, the length of its label (`u8`), the label, the length of the writes
//! (`u32`, little-endian), the writes as one `zstd` frame, and the SHA-256 of all that. The label is the id of the cluster and the name of
//! the file.

use std::io;

use super::{FORMAT, sha256, unknown_format};
use crate::rows;

const MAGIC: &[u8; 8] = b"CLINCHBK";
/// The fastest usual level of `zstd`: the command may run beside a node.
const LEVEL: i32 = 1;

fn label(cluster: &str, name: &str) -> String {
    format!("{cluster} {name}")
}

/// The file with these writes.
pub(crate) fn encode(cluster: &str, name: &str, rows: &[u8]) -> io::Result<Vec<u8>> {
    let label = label(cluster, name);
    let mut file = [&MAGIC[..], &[FORMAT, label.len() as u8], label.as_bytes()].concat();
    file.extend((rows.len() as u32).to_le_bytes());
    file.extend(zstd::bulk::compress(rows, LEVEL)?);
    file.extend(sha256(&file));
    Ok(file)
}

/// The writes of a file, or what is wrong with it.
pub(crate) fn decode(cluster: &str, name: &str, file: &[u8]) -> Result<Vec<u8>, String> {
    if !file.starts_with(MAGIC) && !MAGIC.starts_with(file) {
        return Err("is no file of a backup, or is damaged at its start".to_owned());
    }
    let content = file
        .split_last_chunk()
        .filter(|(content, hash)| sha256(content) == **hash);
    let (content, _) = content.ok_or("is damaged or cut off: its checksum is wrong")?;
    match unpack(content.get(MAGIC.len()..).unwrap_or_default())? {
        (found, rows) if found == label(cluster, name) => Ok(rows),
        (found, _) => Err(format!(
            "is another file, of this backup or of another one: it was written as {found:?}"
        )),
    }
}

/// The label and the writes, from the bytes between magic and checksum.
pub(crate) fn unpack(content: &[u8]) -> Result<(String, Vec<u8>), String> {
    const SHORT: &str = "is damaged: it is too short";
    let (&[format, label_len], rest) = content.split_first_chunk().ok_or(SHORT)?;
    if format != FORMAT {
        return Err(unknown_format(format.into()));
    }
    let (label, rest) = rest.split_at_checked(label_len.into()).ok_or(SHORT)?;
    let (len, frame) = rest.split_first_chunk().ok_or(SHORT)?;
    let len = rows::BYTES_MAX.min(u32::from_le_bytes(*len) as usize);
    let rows = zstd::bulk::decompress(frame, len).map_err(|error| format!("is damaged: {error}"))?;
    rows::check(&rows).map_err(|error| format!("is damaged: {error}"))?;
    Ok((String::from_utf8_lossy(label).into_owned(), rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_refused_after_any_change_and_under_any_other_name() {
        let mut rows = Vec::new();
        rows::push(&mut rows, (b"key", Some(&[7; 100])));
        let file = encode("c", "a.bin", &rows).unwrap();
        assert_eq!(decode("c", "a.bin", &file), Ok(rows));
        for at in 0..file.len() {
            let mut flipped = file.clone();
            flipped[at] ^= 1;
            assert!(decode("c", "a.bin", &flipped).is_err(), "byte {at}");
            assert!(decode("c", "a.bin", &file[..at]).unwrap_err().contains("cut off"));
        }
        for (cluster, name) in [("d", "a.bin"), ("c", "b.bin")] {
            assert!(decode(cluster, name, &file).unwrap_err().contains("another file"));
        }
    }
}
