//! The record that every turn of an actor writes: its version, and its state or the latest patch of it.
//!
//! All numbers are little-endian. Both formats begin with the format (1 byte), the version of the actor (8) and the code version that
//! wrote the state (4). Format 1 goes on with the whole state. Format 2 goes on with the fields of [`Patches`].
//!
//! Not here: the base and the sealed patches (`super`).

use bytes::{Buf as _, BufMut as _, Bytes};
use clinch_types::Version;
use clinch_types::codec::CodecError;

const WHOLE: u8 = 1;
const PATCHED: u8 = 2;
const COMMON_LEN: usize = 13;
const PATCHES_LEN: usize = 14;

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) version: Version,
    /// The code version that wrote the state.
    pub(crate) code: u32,
    pub(crate) body: Body,
}

/// What the head has of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Body {
    Whole(Bytes),
    Patched(Patches),
}

/// Describes a state that is a base, the sealed patches, and the open patch.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Patches {
    /// Number of sealed patches.
    pub(crate) sealed: u16,
    /// Bytes of the base and the sealed patches.
    pub(super) stored: u32,
    /// Length of the state.
    pub(super) len: u32,
    /// CRC32C of the state.
    pub(super) crc: u32,
    /// Turns the sealed state into the state. Empty if they are equal.
    pub(super) open: Bytes,
}

impl Head {
    /// A head with the whole state.
    pub(crate) fn whole(version: Version, code: u32, state: impl Into<Bytes>) -> Self {
        let body = Body::Whole(state.into());
        Self { version, code, body }
    }

    /// A head whose state cannot be read: it counts more patches than a state ever has.
    pub(crate) fn incomplete(version: Version) -> Self {
        let body = Body::Patched(Patches {
            sealed: u16::MAX,
            ..Patches::default()
        });
        Self {
            version,
            code: 0,
            body,
        }
    }

    pub(crate) fn write(&self) -> Vec<u8> {
        let (format, rest) = match &self.body {
            Body::Whole(state) => (WHOLE, state.len()),
            Body::Patched(patches) => (PATCHED, PATCHES_LEN + patches.open.len()),
        };
        let mut out = Vec::with_capacity(COMMON_LEN + rest);
        out.put_u8(format);
        out.put_u64_le(self.version.0);
        out.put_u32_le(self.code);
        match &self.body {
            Body::Whole(state) => out.extend_from_slice(state),
            Body::Patched(patches) => {
                out.put_u16_le(patches.sealed);
                for number in [patches.stored, patches.len, patches.crc] {
                    out.put_u32_le(number);
                }
                out.extend_from_slice(&patches.open);
            }
        }
        out
    }

    /// Reads the output of [`Head::write`], of this or an earlier release.
    pub(crate) fn read(record: &Bytes) -> Result<Self, CodecError> {
        let least = match record.first() {
            None => return Err(CodecError::Empty),
            Some(&WHOLE) => COMMON_LEN,
            Some(&PATCHED) => COMMON_LEN + PATCHES_LEN,
            Some(&format) => return Err(CodecError::Format { format }),
        };
        let Some(mut fields) = record.get(..least) else {
            let reason = format!("state record of {} bytes", record.len());
            return Err(CodecError::Malformed { reason });
        };
        let (format, version, code) = (fields.get_u8(), Version(fields.get_u64_le()), fields.get_u32_le());
        let body = match format {
            WHOLE => Body::Whole(record.slice(least..)),
            _ => Body::Patched(Patches {
                sealed: fields.get_u16_le(),
                stored: fields.get_u32_le(),
                len: fields.get_u32_le(),
                crc: fields.get_u32_le(),
                // A copy, because an awake actor keeps it, and the record may be part of a large batch.
                open: Bytes::copy_from_slice(&record[least..]),
            }),
        };
        Ok(Self { version, code, body })
    }

    /// The version in a record.
    pub(crate) fn version_in(record: &Bytes) -> std::io::Result<Version> {
        Ok(Self::read(record).map_err(std::io::Error::other)?.version)
    }
}
