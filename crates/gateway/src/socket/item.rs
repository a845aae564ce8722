//! An item of an actor as all its clients at this gateway share it. It is encoded once for each encoding.

use std::sync::Arc;

use clinch_types::ConnItem;
use parking_lot::Mutex;
use tokio_tungstenite::tungstenite::Message;

use super::client_socket::ClientSocket;
use super::frame_writer::Load;
use super::handshake::Ending;
use crate::codec::frames::{Dialect, Encoding, Outgoing};

/// What an item counts besides its content, as at its owner.
const ITEM_BYTES: usize = 64;

/// All of a dialect that decides the bytes of a frame.
type Format = (Encoding, u16);

pub(super) struct Item {
    /// The actor's version after its turn.
    pub(super) version: u64,
    content: Content,
}

enum Content {
    Event {
        name: String,
        args: Vec<u8>,
        frames: Mutex<Vec<(Format, Option<Message>)>>,
    },
    Message(Message),
    Close(Ending),
}

impl Item {
    pub(super) fn new(version: u64, item: ConnItem) -> Arc<Self> {
        let content = match item {
            ConnItem::Event { name, args } => Content::Event {
                name,
                args,
                frames: Mutex::default(),
            },
            ConnItem::Message { text, data } => Content::Message(message_of(data.into(), text)),
            ConnItem::Close { code, reason } => Content::Close(Ending::new(code, reason)),
        };
        Arc::new(Self { version, content })
    }
}

/// Passes items on to a client. That of a raw WebSocket has no dialect. Returns how the connection ends, if it does.
pub(super) fn pass_on(
    items: &[Arc<Item>],
    client: &mut ClientSocket,
    dialect: Option<&Dialect>,
) -> Option<Ending> {
    let is_too_slow = client.is_too_slow();
    let load = |bytes: usize, answers| Load {
        item_bytes: (ITEM_BYTES + bytes) as u64,
        answers,
    };
    for item in items {
        match (&item.content, dialect) {
            (Content::Close(ending), _) => return Some(ending.clone()),
            _ if is_too_slow => {
                tracing::info!("a connection reads too slowly and is ended");
                return Some(Ending::new(1013, "too slow: too many events were waiting"));
            }
            (Content::Event { name, args, frames }, Some(dialect)) => {
                let format = match dialect.encoding {
                    Encoding::Json => (Encoding::Json, 0),
                    Encoding::Cbor => (Encoding::Cbor, dialect.modern.into()),
                    Encoding::Bare => (Encoding::Bare, dialect.version),
                };
                let mut frames = frames.lock();
                let at = frames
                    .iter()
                    .position(|(known, _)| *known == format)
                    .unwrap_or_else(|| {
                        frames.push((format, encode(dialect, Outgoing::Event { name, args })));
                        frames.len() - 1
                    });
                if let Some(frame) = frames[at].1.clone() {
                    drop(frames);
                    client.send_with(frame, load(name.len() + args.len(), 0));
                }
            }
            (Content::Message(message), None) => client.send_with(message.clone(), load(message.len(), 1)),
            (Content::Event { .. } | Content::Message(_), _) => {}
        }
    }
    client.write_now();
    None
}

/// Encodes a frame. One with a value that is not CBOR, which is a bug of the server, is left out.
pub(super) fn encode(dialect: &Dialect, frame: Outgoing<'_>) -> Option<Message> {
    let bytes = dialect
        .write(frame)
        .inspect_err(|error| tracing::error!(%error, "a frame cannot be encoded"));
    Some(message_of(bytes.ok()?.into(), dialect.encoding == Encoding::Json))
}

/// The bytes are copied only if they should be text and are not.
pub(super) fn message_of(bytes: bytes::Bytes, is_text: bool) -> Message {
    match is_text {
        true => Message::Text(
            bytes
                .clone()
                .try_into()
                .unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned().into()),
        ),
        false => Message::Binary(bytes),
    }
}
