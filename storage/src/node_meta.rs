//! The metadata of a node: its id, its cluster, its incarnation.
//!
//! Invariant: it is one small file that is replaced atomically. It is not in the state store, since that may be set
//! aside. A second file with the same bytes is written first, and stands in if this one is damaged or lost.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use clinch_types::{codec, fp};

use crate::OpenError;
use crate::disk::{self, Disk};

pub(crate) const NAME: &str = "node.meta";

const COPY: &str = "node.meta.copy";
/// The key of the number of writes that have included the copy.
const WRITES: &str = "writes";

type Values = BTreeMap<String, Vec<u8>>;

#[derive(Debug, Default)]
pub(crate) struct NodeMeta {
    values: Values,
    /// Whether the last run was of a release up to 0.1.1. Each of its starts changes the file, and not the copy.
    pub(crate) is_from_earlier_release: bool,
}

fn read(disk: &dyn Disk, name: &str) -> Result<Option<Values>, OpenError> {
    let Some(bytes) = disk::read_file(disk, name).map_err(OpenError::io(format!("read {name}")))? else {
        return Ok(None);
    };
    let damaged = |reason: String| OpenError::damaged(name, 0, reason);
    let (crc, body) = bytes
        .split_first_chunk::<4>()
        .ok_or_else(|| damaged("too short".into()))?;
    if u32::from_le_bytes(*crc) != crc32c::crc32c(body) {
        return Err(damaged("wrong checksum".into()));
    }
    codec::decode(body).map(Some).map_err(|e| damaged(e.to_string()))
}

fn writes(values: &Values) -> u64 {
    values
        .get(WRITES)
        .and_then(|bytes| bytes[..].try_into().ok())
        .map_or(0, u64::from_le_bytes)
}

impl NodeMeta {
    pub(crate) fn open(disk: &dyn Disk) -> Result<Self, OpenError> {
        let copy = read(disk, COPY).ok().flatten();
        // An interrupted write leaves the copy ahead by one.
        let is_current = |values: &Values| {
            copy.as_ref().map_or(0, writes) <= writes(values) + 1 || !values.contains_key(WRITES)
        };
        match (read(disk, NAME).map(|values| values.filter(is_current)), copy) {
            (Ok(None) | Err(OpenError::Damaged { .. }), Some(values)) => {
                tracing::warn!("{NAME} is damaged or missing: restoring it from {COPY}. Check the disk");
                let mut meta = Self {
                    values,
                    ..Self::default()
                };
                meta.put_all(disk, &[])
                    .map_err(OpenError::io(format!("write {NAME}")))?;
                Ok(meta)
            }
            (values, copy) => {
                let advice = "It has no intact copy. If other nodes have the data, move the data directory away, and start the node with an \
                              empty one. Otherwise restore a backup";
                let values = values
                    .map_err(|error| error.with_advice(advice))?
                    .unwrap_or_default();
                let is_from_earlier_release = copy
                    .map_or(!values.is_empty() && !values.contains_key(WRITES), |copy| {
                        copy != values && copy.get(WRITES) == values.get(WRITES)
                    });
                Ok(Self {
                    values,
                    is_from_earlier_release,
                })
            }
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Vec<u8>> {
        self.values.get(key).cloned()
    }

    /// Durable on return. After an error the value in memory is unchanged.
    pub(crate) fn put_all(&mut self, disk: &dyn Disk, pairs: &[(&str, &[u8])]) -> io::Result<()> {
        let mut values = self.values.clone();
        values.extend(
            pairs
                .iter()
                .map(|(key, value)| ((*key).to_owned(), value.to_vec())),
        );
        values.insert(
            WRITES.to_owned(),
            writes(&self.values).wrapping_add(1).to_le_bytes().to_vec(),
        );
        let body = codec::encode(&values).map_err(io::Error::other)?;
        let mut bytes = crc32c::crc32c(&body).to_le_bytes().to_vec();
        bytes.extend_from_slice(&body);
        fp!("meta.before_write");
        disk::replace(disk, COPY, &bytes)?;
        disk::replace(disk, NAME, &bytes)?;
        fp!("meta.after_write");
        self.values = values;
        Ok(())
    }
}

/// Reads a metadata value from a data directory that may be in use. `None` if there is none or the file cannot be read;
/// opening the folder reports such an error.
pub fn noted(dir: &Path, key: &str) -> Option<Vec<u8>> {
    let bytes = std::fs::read(dir.join(NAME)).ok()?;
    let mut values: BTreeMap<String, Vec<u8>> = codec::decode(bytes.get(4..)?).ok()?;
    values.remove(key)
}
