//! The record of a node. [`Reads`] follows its actor types, as names that no actor type can have.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use clinch_types::{WallMs, hosted};

use crate::{NodeRecord, Reads};

/// Precedes each layout from [`FIRST`] on that the node can read.
const LAYOUT: &str = "layout/";
/// Its release was also the first one with TypeScript actors, which [`hosted::PREFIX`] stands for.
const FIRST: u8 = 6;
/// Precedes [`Reads::since`].
const SINCE: &str = "since/";

impl Encode for NodeRecord {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let (mut names, Reads { layout, since }) = (self.actor_types.clone(), self.reads);
        names.extend((layout >= FIRST).then(|| hosted::PREFIX.to_owned()));
        names.extend((FIRST..=layout).map(|layout| format!("{LAYOUT}{layout}")));
        names.extend((since.0 > 0).then(|| format!("{SINCE}{}", since.0)));
        (
            self.id,
            self.storage_id,
            self.incarnation,
            &self.address,
            &self.gateway,
            &self.zone,
        )
            .encode(encoder)?;
        (self.region, self.code_version, self.capacity, self.state, names).encode(encoder)
    }
}

impl<C> Decode<C> for NodeRecord {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (id, storage_id, incarnation, address, gateway, zone) = Decode::decode(decoder)?;
        let (region, code_version, capacity, state) = Decode::decode(decoder)?;
        let (mut actor_types, mut reads) = (Vec::new(), Reads::default());
        for name in Vec::<String>::decode(decoder)? {
            if let Some(Ok(layout)) = name.strip_prefix(LAYOUT).map(str::parse) {
                reads.layout = reads.layout.max(layout);
            } else if let Some(Ok(since)) = name.strip_prefix(SINCE).map(str::parse) {
                reads.since = WallMs(since);
            } else if name != hosted::PREFIX {
                actor_types.push(name);
            }
        }
        Ok(Self {
            id,
            storage_id,
            incarnation,
            address,
            gateway,
            zone,
            region,
            code_version,
            capacity,
            state,
            actor_types,
            reads,
        })
    }
}
bincode::impl_borrow_decode!(NodeRecord);
