//! The cluster state as bytes.
//!
//! Invariant: with one region, the bytes are those of format 1, which every release reads. With several, they have format 3, and with
//! copies of namespaces format 4. With tokens of the cluster or a restore they have format 5, which needs layout 6. Releases that do not
//! know a format refuse it by its number. Golden bytes in the tests hold all of them.

use std::collections::BTreeMap;

use clinch_types::codec::{self, CodecError};
use clinch_types::{ClusterId, NodeId, RegionId, ShardId};

use crate::access::Access;
use crate::copies::Copies;
use crate::node::NodeRecord;
use crate::regions::Regions;
use crate::restore::Restore;
use crate::state::{ClusterState, NamespaceRecord, Settings, ShardPlacement, TokenRecord};

/// The format of a state with several regions.
const REGIONS: u8 = 3;
/// The format of a state with copies of namespaces.
const COPIES: u8 = 4;
/// The format of a state with [`Access`] or [`Restore`].
const ALL: u8 = 5;
/// The format of the state in a backup with layout 7. It has the fields of [`ALL`]. Its number keeps earlier releases from restoring it.
const SAVED_WITH_LAYOUT_7: u8 = 6;
/// The format of a state with notes. They follow the fields of [`ALL`].
const NOTES: u8 = 7;
/// The format of the state in a backup with layout 8. It has the fields of [`NOTES`].
const SAVED_WITH_LAYOUT_8: u8 = 8;
/// The same with layout 9.
const SAVED_WITH_LAYOUT_9: u8 = 9;

/// The fields of format 1, in their order.
type Fields = (
    ClusterId,
    String,
    RegionId,
    u64,
    Settings,
    BTreeMap<NodeId, NodeRecord>,
    Vec<ShardId>,
    BTreeMap<ShardId, ShardPlacement>,
    BTreeMap<String, NamespaceRecord>,
    BTreeMap<String, TokenRecord>,
);

impl ClusterState {
    /// The state after its format byte.
    ///
    /// # Errors
    /// Only when it is larger than a frame, which [`limits`](crate::limits) prevent.
    pub fn encode(&self) -> Result<Vec<u8>, CodecError> {
        let fields = (
            &self.cluster,
            &self.name,
            &self.region,
            &self.version,
            &self.settings,
            &self.nodes,
            &self.slots,
            &self.shards,
            &self.namespaces,
            &self.tokens,
        );
        // Only the state in a backup has no nodes.
        let is_saved = self.layout() >= 7 && self.nodes.is_empty();
        if is_saved || !self.notes.is_empty() || self.needs_format_5() {
            let mut bytes = vec![if is_saved { SAVED_WITH_LAYOUT_7 } else { ALL }];
            let all = (fields, &self.regions, &self.copies, &self.access, &self.restore);
            codec::encode_into(&all, &mut bytes)?;
            let with_notes = match self.layout() {
                8 if is_saved => Some(SAVED_WITH_LAYOUT_8),
                9.. if is_saved => Some(SAVED_WITH_LAYOUT_9),
                _ => (!self.notes.is_empty()).then_some(NOTES),
            };
            if let Some(format) = with_notes {
                bytes[0] = format;
                codec::encode_into(&self.notes, &mut bytes)?;
            }
            return Ok(bytes);
        }
        if !self.has_regions() {
            return codec::encode(&fields);
        }
        if self.copies.is_empty() {
            let mut bytes = vec![REGIONS];
            codec::encode_into(&(fields, &self.regions), &mut bytes)?;
            return Ok(bytes);
        }
        let mut bytes = vec![COPIES];
        codec::encode_into(&(fields, &self.regions, &self.copies), &mut bytes)?;
        Ok(bytes)
    }

    /// Reads what [`ClusterState::encode`] wrote.
    ///
    /// # Errors
    /// See [`CodecError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let (mut access, mut restore): (Access, Option<Restore>) = Default::default();
        let mut notes = BTreeMap::new();
        let (fields, regions, copies): (Fields, Regions, Copies) = match bytes.split_first() {
            Some((&(ALL | SAVED_WITH_LAYOUT_7), body)) => {
                let (fields, regions, copies);
                (fields, regions, copies, access, restore) = codec::decode_body(body)?;
                (fields, regions, copies)
            }
            Some((&(NOTES | SAVED_WITH_LAYOUT_8 | SAVED_WITH_LAYOUT_9), body)) => {
                let (fields, regions, copies);
                (fields, regions, copies, access, restore, notes) = codec::decode_body(body)?;
                (fields, regions, copies)
            }
            Some((&COPIES, body)) => codec::decode_body(body)?,
            Some((&REGIONS, body)) => {
                let (fields, regions) = codec::decode_body(body)?;
                (fields, regions, Copies::default())
            }
            _ => (codec::decode(bytes)?, Regions::default(), Copies::default()),
        };
        if let Some(format @ (&REGIONS | &COPIES)) = bytes.first()
            && regions.others.is_empty()
        {
            return Err(CodecError::Malformed {
                reason: format!("format {format} with one region"),
            });
        }
        let (cluster, name, region, version, settings, nodes, slots, shards, namespaces, tokens) = fields;
        Ok(Self {
            cluster,
            name,
            region,
            version,
            settings,
            nodes,
            slots,
            shards,
            namespaces,
            tokens,
            regions,
            copies,
            access,
            notes,
            restore,
        })
    }

    pub(crate) fn needs_format_5(&self) -> bool {
        self.access != Access::default() || self.restore.is_some()
    }
}
