//! The table that format 1 has for tokens. No release has put a token of a user there, so it holds other fields of the state. The commands
//! that change those have the bytes of commands for that table.

use std::collections::BTreeMap;

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};
use clinch_types::{NodeId, ShardId, WallMs};

use crate::{ClusterState, Fact, InspectorSecret, Secret, Split};

const INSPECTOR_SECRET: &str = "inspector-secret";
const SPLIT: &str = "shard-split";
const RUNNERS: &str = "runners";
const LAST_BACKUP: &str = "last-backup";
/// These two precede a number.
const LAYOUT: &str = "layout-";
const BARRED: &str = "barred-";

pub(super) type Tokens = BTreeMap<String, Token>;

#[derive(Default, Encode, Decode)]
pub(super) struct Token {
    /// Always 0 and `None`.
    rights: (u32, Option<String>),
    bytes: [u8; 32],
    time: WallMs,
}

fn entry_of(fact: Fact) -> (String, Token) {
    let (id, time) = match fact {
        Fact::Layout(layout, since) => (format!("{LAYOUT}{layout}"), since),
        Fact::Runners(since) => (RUNNERS.to_owned(), since),
        Fact::Backup(cut) => (LAST_BACKUP.to_owned(), cut),
        Fact::Barred(node) => (format!("{BARRED}{}", node.0), WallMs(0)),
    };
    (
        id,
        Token {
            time,
            ..Token::default()
        },
    )
}

fn fact_in(id: &str, token: &Token) -> Option<Fact> {
    Some(match (id, id.strip_prefix(LAYOUT)) {
        (RUNNERS, _) => Fact::Runners(token.time),
        (LAST_BACKUP, _) => Fact::Backup(token.time),
        (_, Some(layout)) => Fact::Layout(layout.parse().ok()?, token.time),
        (_, None) => Fact::Barred(NodeId(id.strip_prefix(BARRED)?.parse().ok()?)),
    })
}

pub(super) fn pack(state: &ClusterState) -> Tokens {
    let facts = (state.layouts.0.iter())
        .map(|(layout, since)| Fact::Layout(*layout, *since))
        .chain(state.runners_since.map(Fact::Runners))
        .chain(state.last_backup.map(Fact::Backup))
        .chain(state.barred.iter().copied().map(Fact::Barred));
    let mut tokens: Tokens = facts.map(entry_of).collect();
    if let Some(InspectorSecret { secret, created }) = state.inspector_secret {
        let token = tokens.entry(INSPECTOR_SECRET.to_owned()).or_default();
        (token.bytes, token.time) = (secret, created);
    }
    if let Some(Split { from, to }) = state.split {
        let token = tokens.entry(SPLIT.to_owned()).or_default();
        token.bytes[..8].copy_from_slice([from.0.to_be_bytes(), to.0.to_be_bytes()].as_flattened());
    }
    tokens
}

pub(super) fn unpack(tokens: Tokens, state: &mut ClusterState) {
    for (id, token) in tokens {
        if let Some(fact) = fact_in(&id, &token) {
            fact.record(state);
        } else if id == INSPECTOR_SECRET {
            let (secret, created) = (token.bytes, token.time);
            state.inspector_secret = Some(InspectorSecret { secret, created });
        } else if id == SPLIT {
            let [from, to] = [0, 1].map(|at| ShardId(u32::from_be_bytes(token.bytes.as_chunks().0[at])));
            state.split = Some(Split { from, to });
        }
    }
}

impl Encode for Fact {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        entry_of(*self).encode(encoder)
    }
}

impl<C> Decode<C> for Fact {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let (id, token): (String, Token) = Decode::decode(decoder)?;
        fact_in(&id, &token).ok_or(DecodeError::Other("an unknown fact"))
    }
}
bincode::impl_borrow_decode!(Fact);

impl Encode for Secret {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let Self::Inspector = self;
        INSPECTOR_SECRET.encode(encoder)
    }
}

impl<C> Decode<C> for Secret {
    fn decode<D: Decoder<Context = C>>(decoder: &mut D) -> Result<Self, DecodeError> {
        let known = (String::decode(decoder)? == INSPECTOR_SECRET).then_some(Self::Inspector);
        known.ok_or(DecodeError::Other("an unknown secret"))
    }
}
bincode::impl_borrow_decode!(Secret);
