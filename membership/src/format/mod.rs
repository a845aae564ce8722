//! The cluster state as bytes. No other module knows them.
//!
//! Invariant: the bytes are those of the oldest format that has room for the state. Releases that do not know a format refuse it by its
//! number. Golden bytes in the tests hold all of them.
//! The fields that a format has no place for are packed into its tables: see [`tokens`], [`notes`] and [`node`].

mod node;
mod notes;
mod tokens;

use std::collections::BTreeMap;

use clinch_types::codec::{self, CodecError};
use clinch_types::{ClusterId, LAYOUT_NEWEST, NodeId, RegionId, ShardId};

use self::notes::Notes;
use self::tokens::Tokens;
use crate::access::Access;
use crate::copies::Copies;
use crate::node::NodeRecord;
use crate::regions::Regions;
use crate::restore::Restore;
use crate::state::{ClusterState, NamespaceRecord, Settings, ShardPlacement};

/// The format of a state with several regions.
const REGIONS: u8 = 3;
/// The format of a state with copies of namespaces.
const COPIES: u8 = 4;
/// The format of a state with [`Access`] or [`Restore`].
const ALL: u8 = 5;
/// The format of the state in a backup with layout 7. It has the fields of [`ALL`].
const SAVED_WITH_LAYOUT_7: u8 = 6;
/// The format of a state with notes. They follow the fields of [`ALL`]. From layout 8 on, the state in a backup has these fields, and
/// the layout as its format. That keeps earlier releases from restoring it.
const NOTES: u8 = 7;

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
    Tokens,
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
            tokens::pack(self),
        );
        let (regions, copies, notes) = (&self.regions, &self.copies, notes::pack(self)?);
        let all = (&fields, regions, copies, &self.access, &self.restore);
        // Only the state in a backup has no nodes.
        if self.layouts.is_served() && self.nodes.is_empty() {
            with_format(self.layouts.current(), &(all, notes))
        } else if !notes.is_empty() {
            with_format(NOTES, &(all, notes))
        } else if self.access != Access::default() || self.restore.is_some() {
            with_format(ALL, &all)
        } else if !self.has_regions() {
            codec::encode(&fields)
        } else if copies.is_empty() {
            with_format(REGIONS, &(&fields, regions))
        } else {
            with_format(COPIES, &(&fields, regions, copies))
        }
    }

    /// Reads what [`ClusterState::encode`] wrote, in any release.
    ///
    /// # Errors
    /// See [`CodecError`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let fields: Fields;
        let (mut regions, mut copies, mut notes): (Regions, Copies, Notes) = Default::default();
        let (mut access, mut restore): (Access, Option<Restore>) = Default::default();
        match bytes {
            [NOTES..=LAYOUT_NEWEST, body @ ..] => {
                (fields, regions, copies, access, restore, notes) = codec::decode_body(body)?;
            }
            [ALL | SAVED_WITH_LAYOUT_7, body @ ..] => {
                (fields, regions, copies, access, restore) = codec::decode_body(body)?;
            }
            [COPIES, body @ ..] => (fields, regions, copies) = codec::decode_body(body)?,
            [REGIONS, body @ ..] => (fields, regions) = codec::decode_body(body)?,
            _ => fields = codec::decode(bytes)?,
        }
        if let [format @ (REGIONS | COPIES), ..] = bytes
            && regions.others.is_empty()
        {
            return Err(CodecError::Malformed {
                reason: format!("format {format} with one region"),
            });
        }
        let (cluster, name, region, version, settings, nodes, slots, shards, namespaces, tokens) = fields;
        let mut state = Self {
            name,
            version,
            nodes,
            slots,
            shards,
            namespaces,
            regions,
            copies,
            access,
            restore,
            ..Self::empty(cluster, region, settings)
        };
        tokens::unpack(tokens, &mut state);
        for (name, value) in notes {
            notes::unpack(&name, &value, &mut state).ok_or_else(|| CodecError::Malformed {
                reason: format!("the note {name:?} of the cluster state"),
            })?;
        }
        Ok(state)
    }
}

fn with_format(format: u8, body: &impl bincode::Encode) -> Result<Vec<u8>, CodecError> {
    let mut bytes = vec![format];
    codec::encode_into(body, &mut bytes)?;
    Ok(bytes)
}
