//! Records of connections and of their events: keys (see [`crate::store::keys`]) and formats.
//!
//! Invariant: everything that may have to be delivered again after a change of owner is in these records, in the order of the
//! actor's versions.
//! Not here: when records are written and deleted (`connections`).

use bincode::{Decode, Encode};
use bytes::Bytes;
use clinch_actor::{Audience, ConnSeat};
use clinch_types::codec::CodecError;
use clinch_types::{ActorId, ConnId, ConnItem, ConnKind, Trailing, codec};

use super::delivery::{AGAIN, EVENTS_LOST};
use crate::store::keys::with_id;
use crate::store::kinds::RecordKind;

pub(crate) fn conn(id: ActorId, conn: ConnId) -> Vec<u8> {
    with_id(RecordKind::Connection, id, &conn.0.to_be_bytes())
}

/// Key of the mark that the turn which ends a connection has run. No owner runs it again, but the gateway still gets the
/// pending events.
pub(crate) fn disconnect_mark(id: ActorId, conn: ConnId) -> Vec<u8> {
    with_id(RecordKind::DisconnectMark, id, &conn.0.to_be_bytes())
}

pub(crate) fn events(id: ActorId, version: u64) -> Vec<u8> {
    with_id(RecordKind::Events, id, &version.to_be_bytes())
}

/// The actor in a key of a connection or of its events, and the rest of the key.
fn parse<const N: usize>(key: &[u8]) -> Option<(ActorId, [u8; N])> {
    let (id, rest) = key.get(1..)?.split_first_chunk::<16>()?;
    Some((ActorId::from_bytes(*id).ok()?, rest.try_into().ok()?))
}

pub(crate) fn parse_conn(key: &[u8]) -> Option<(ActorId, ConnId)> {
    let (id, conn) = parse::<16>(key)?;
    Some((id, ConnId(u128::from_be_bytes(conn))))
}

pub(crate) fn parse_events(key: &[u8]) -> Option<(ActorId, u64)> {
    let (id, version) = parse::<8>(key)?;
    Some((id, u64::from_be_bytes(version)))
}

/// A connection, until its gateway has acknowledged everything.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct ConnRecord {
    pub(crate) kind: ConnKind,
    pub(crate) path: String,
    pub(crate) params: Option<Vec<u8>>,
    pub(crate) state: Vec<u8>,
    /// The version of the actor when the connection was opened.
    pub(crate) opened: u64,
    /// Names of events, with the versions of the actor after which the client subscribed, unsubscribed, subscribed again, and
    /// so on.
    pub(crate) subscriptions: Vec<(String, u64)>,
    /// Code and reason of the close, while the connection is closing.
    pub(crate) closing: Option<(u16, String)>,
    /// The subject of its scoped token. Only with the newest layout.
    pub(crate) subject: Trailing<String>,
}

impl ConnRecord {
    /// The shortest record of a connection for which no hook will run. A later owner delivers only its close.
    pub(super) fn ended(kind: ConnKind) -> Self {
        Self {
            kind,
            path: String::new(),
            params: None,
            state: Vec::new(),
            opened: 0,
            subscriptions: Vec::new(),
            closing: Some((AGAIN, EVENTS_LOST.to_owned())),
            subject: Trailing(None),
        }
    }

    /// Closes it, because its client may have seen events, or made subscriptions, that the shard has lost.
    pub(crate) fn after_loss(mut self) -> Self {
        let reason = "the shard of the actor was recovered without its last writes";
        self.closing.get_or_insert((AGAIN, reason.to_owned()));
        self
    }

    pub(crate) fn seat(&self, id: ConnId) -> ConnSeat {
        ConnSeat {
            id,
            kind: self.kind,
            path: self.path.clone(),
            params: self.params.clone().map(Bytes::from),
            state: self.state.clone().into(),
            subject: self.subject.0.clone(),
        }
    }
}

/// The events and messages of one turn for connections.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct EventsRecord {
    pub(crate) items: Vec<EventItem>,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(crate) struct EventItem {
    to: ToldTo,
    pub(crate) item: ConnItem,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
enum ToldTo {
    Everyone,
    EveryoneBut(ConnId),
    One(ConnId),
}

impl EventItem {
    pub(crate) fn new(to: Audience, item: ConnItem) -> Self {
        let to = match to {
            Audience::Everyone => ToldTo::Everyone,
            Audience::EveryoneBut(conn) => ToldTo::EveryoneBut(conn),
            Audience::One(conn) => ToldTo::One(conn),
        };
        Self { to, item }
    }

    pub(crate) fn to(&self) -> Audience {
        match self.to {
            ToldTo::Everyone => Audience::Everyone,
            ToldTo::EveryoneBut(conn) => Audience::EveryoneBut(conn),
            ToldTo::One(conn) => Audience::One(conn),
        }
    }
}

pub(crate) fn read_events(bytes: &[u8]) -> Result<Vec<EventItem>, CodecError> {
    codec::decode::<EventsRecord>(bytes).map(|record| record.items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clinch_types::{RegionId, Slot};

    #[test]
    fn records_of_connections_read_back_and_keep_their_bytes() {
        let actor = ActorId::new(RegionId(0), Slot(3), 9);
        assert_eq!(parse_conn(&conn(actor, ConnId(7))), Some((actor, ConnId(7))));
        assert_eq!(parse_events(&events(actor, 300)), Some((actor, 300)));
        assert!(events(actor, 255) < events(actor, 256));
        assert_eq!(parse_events(b"E"), None);
        let record = ConnRecord {
            kind: ConnKind::Raw,
            path: "/p".into(),
            params: Some(vec![0xa0]),
            state: vec![0xf6],
            opened: 4,
            subscriptions: vec![("e".into(), 5)],
            closing: Some((1000, "r".into())),
            subject: Trailing(None),
        };
        let bytes = codec::encode(&record).unwrap();
        assert_eq!(
            bytes,
            b"\x01\x01\x02/p\x01\x01\xa0\x01\xf6\x04\x01\x01e\x05\x01\xfb\xe8\x03\x01r"
        );
        let named = ConnRecord {
            subject: Trailing(Some("ada".into())),
            ..record.clone()
        };
        assert_eq!(codec::decode::<ConnRecord>(&bytes), Ok(record));
        let bytes = [&bytes[..], &b"\x01\x03ada"[..]].concat();
        assert_eq!(codec::encode(&named).unwrap(), bytes);
        assert_eq!(named.seat(ConnId(7)).subject.as_deref(), Some("ada"));
        assert_eq!(codec::decode::<ConnRecord>(&bytes), Ok(named));
        let item = EventItem::new(
            Audience::EveryoneBut(ConnId(2)),
            ConnItem::Message {
                text: true,
                data: vec![b'x'],
            },
        );
        let bytes = codec::encode(&EventsRecord {
            items: vec![item.clone()],
        })
        .unwrap();
        assert_eq!(bytes, b"\x01\x01\x01\x02\x01\x01\x01x");
        assert_eq!(read_events(&bytes), Ok(vec![item]));
    }
}
