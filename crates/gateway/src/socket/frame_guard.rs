//! Checks the frames that the holder of a narrowed token sends to a hosted actor. Pure.
//!
//! Invariant: the runner reads the same action in a frame as the gateway has checked. A frame that the gateway cannot read does not pass,
//! and one that it can read is valid in no other encoding. Of two members with one name in JSON, both take the last. CBOR has many
//! spellings on which readers differ, so it is written anew.

use clinch_types::{ActorError, code, group};
use tokio_tungstenite::tungstenite::Message;

use super::handshake::Ending;
use super::item::encode;
use crate::codec::cbor::{self, Writer};
use crate::codec::frames::{Dialect, Encoding, FrameError, Incoming, Outgoing, member};
use crate::hosted::counting::encoding_named;
use crate::scoped::narrowed::{Allowed, Narrowed, no_hosted_reads};

pub(super) struct FrameGuard {
    narrowed: Narrowed,
    dialect: Dialect,
}

/// Why a frame does not go to the runner.
pub(super) enum Stopped {
    /// Its action is refused with this answer. The connection stays open.
    Refused(Message),
    /// The connection ends.
    Unreadable(Ending),
}

impl FrameGuard {
    /// For a client that has named this encoding.
    pub(super) fn new(narrowed: Narrowed, encoding: Option<&str>) -> Self {
        let dialect = Dialect::new(encoding_named(encoding), true, Writer::JavaScript);
        Self { narrowed, dialect }
    }

    /// Makes a frame fit for the runner, if the token allows it.
    pub(super) fn check(&mut self, frame: &mut Vec<u8>) -> Result<(), Stopped> {
        let read = self.dialect.read(frame).map_err(|_| unreadable())?;
        if let Incoming::Action { id, name, .. } = &read {
            match self.narrowed.action(name) {
                Ok(Allowed::Fully) => {}
                Ok(Allowed::IfItReads) => return Err(self.refusal(*id, &no_hosted_reads())),
                Err(error) => return Err(self.refusal(*id, &error)),
            }
        }
        if self.dialect.encoding == Encoding::Cbor {
            *frame = plain_cbor(frame, &read).map_err(|_| unreadable())?;
        }
        Ok(())
    }

    fn refusal(&self, id: u64, error: &ActorError) -> Stopped {
        let action = Some(id);
        encode(&self.dialect, Outgoing::Error { error, action }).map_or_else(unreadable, Stopped::Refused)
    }
}

fn unreadable() -> Stopped {
    let error = ActorError::new(group::ACTOR, code::INVALID_REQUEST, "a frame cannot be decoded");
    Stopped::Unreadable(Ending::of(&error))
}

/// A frame with only what was `read` in it. Its arguments keep their bytes, and come last, so that they cannot pass for other members.
fn plain_cbor(frame: &[u8], read: &Incoming) -> Result<Vec<u8>, FrameError> {
    let mut out = Vec::with_capacity(frame.len());
    let mut begin = |tag: &str, members: u64| {
        cbor::head(&mut out, cbor::MAP, 1);
        cbor::text(&mut out, "body");
        cbor::head(&mut out, cbor::MAP, 2);
        for text in ["tag", tag, "val"] {
            cbor::text(&mut out, text);
        }
        cbor::head(&mut out, cbor::MAP, members);
    };
    match read {
        Incoming::Action { id, name, .. } => {
            begin("ActionRequest", 3);
            cbor::text(&mut out, "id");
            // In the 8-byte form, which RivetKit reads as a BigInt.
            out.push(0x1b);
            out.extend_from_slice(&id.to_be_bytes());
            for text in ["name", name.as_str(), "args"] {
                cbor::text(&mut out, text);
            }
            let value = member(member(frame, "body")?, "val")?;
            match cbor::field(value, "args")? {
                Some(args) => out.extend_from_slice(&value[args]),
                None => cbor::head(&mut out, cbor::ARRAY, 0),
            }
        }
        Incoming::Subscribe { event, on } => {
            begin("SubscriptionRequest", 2);
            for text in ["eventName", event.as_str(), "subscribe"] {
                cbor::text(&mut out, text);
            }
            out.push(if *on { cbor::TRUE } else { cbor::FALSE });
        }
    }
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cbor_loses_the_members_that_the_gateway_does_not_read() {
        let head = &b"\xa1\x64body\xa2\x63tag\x6dActionRequest\x63val"[..];
        // The key of the second name has an indefinite length.
        let value = b"\xa4\x64args\x81\x05\x62id\x07\x64name\x63pay\x7f\x64name\xff\x64book";
        let frame = [head, &value[..]].concat();
        let read = Dialect::new(Encoding::Cbor, true, Writer::Any)
            .read(&frame)
            .unwrap();
        let plain = b"\xa3\x62id\x1b\0\0\0\0\0\0\0\x07\x64name\x63pay\x64args\x81\x05";
        assert_eq!(plain_cbor(&frame, &read).unwrap(), [head, &plain[..]].concat());
    }
}
