//! The notes: small values by name. A new field of the state gets a note, and needs no new format.

use std::collections::BTreeMap;

use clinch_types::codec::{self, CodecError};
use clinch_types::{RegionId, ShardId, Version};

use crate::{ClusterState, Import};

const CHOSEN_SHARDS: &str = "chosen-shards";
const SCOPED_SECRET: &str = "scoped-secret";
const BACKUP_SETTING: &str = "backup/setting";
const BACKUP_FAILURE: &str = "backup/failure";
/// A slash and the id of a shard follow.
const SPLIT_OFF: &str = "split-off";
/// A slash and the name of a namespace follow these four.
const LIMIT: &str = "limit";
const IMPORT: &str = "import";
const COPY_AFTER_IMPORT: &str = "copy-after-import";
const SWITCH: &str = "switch";

pub(super) type Notes = BTreeMap<String, Vec<u8>>;

pub(super) fn pack(state: &ClusterState) -> Result<Notes, CodecError> {
    let single = [
        (CHOSEN_SHARDS, state.keeps_shard_count.then(Vec::new)),
        (SCOPED_SECRET, state.scoped_secret.map(Vec::from)),
        (
            BACKUP_SETTING,
            state.backup_setting.as_ref().map(codec::encode).transpose()?,
        ),
        (BACKUP_FAILURE, state.backup_failure.clone().map(Vec::from)),
    ];
    let single = single
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    let mut notes: Notes = single.collect();
    for shard in &state.split_offs {
        notes.insert(format!("{SPLIT_OFF}/{}", shard.0), Vec::new());
    }
    for (name, bytes) in &state.namespace_limits {
        notes.insert(format!("{LIMIT}/{name}"), bytes.to_be_bytes().into());
    }
    for (name, Import { image, version }) in &state.imports {
        let value = [&image.to_le_bytes()[..], &version.0.to_le_bytes()].concat();
        notes.insert(format!("{IMPORT}/{name}"), value);
    }
    for (name, region) in &state.copies_after_import {
        notes.insert(
            format!("{COPY_AFTER_IMPORT}/{name}"),
            region.0.to_le_bytes().into(),
        );
    }
    for (name, switch) in &state.switches {
        notes.insert(format!("{SWITCH}/{name}"), codec::encode(switch)?);
    }
    Ok(notes)
}

/// `None` if no release writes such a note.
pub(super) fn unpack(name: &str, value: &[u8], state: &mut ClusterState) -> Option<()> {
    match (name, name.split_once('/')) {
        (CHOSEN_SHARDS, _) => state.keeps_shard_count = true,
        (SCOPED_SECRET, _) => state.scoped_secret = Some(value.try_into().ok()?),
        (BACKUP_SETTING, _) => state.backup_setting = Some(codec::decode(value).ok()?),
        (BACKUP_FAILURE, _) => state.backup_failure = Some(str::from_utf8(value).ok()?.to_owned()),
        (_, Some((SPLIT_OFF, shard))) => _ = state.split_offs.insert(ShardId(shard.parse().ok()?)),
        (_, Some((LIMIT, name))) => {
            let bytes = u64::from_be_bytes(value.try_into().ok()?);
            state.namespace_limits.insert(name.to_owned(), bytes);
        }
        (_, Some((IMPORT, name))) => {
            let image = u128::from_le_bytes(*value.first_chunk()?);
            let version = Version(u64::from_le_bytes(*value.last_chunk()?));
            state.imports.insert(name.to_owned(), Import { image, version });
        }
        (_, Some((COPY_AFTER_IMPORT, name))) => {
            let region = RegionId(u16::from_le_bytes(value.try_into().ok()?));
            state.copies_after_import.insert(name.to_owned(), region);
        }
        (_, Some((SWITCH, name))) => _ = state.switches.insert(name.to_owned(), codec::decode(value).ok()?),
        _ => return None,
    }
    Some(())
}
