//! Decodes the frames that clients send over an actor connection, and encodes those that they receive, in three
//! encodings.
//!
//! Invariant: arbitrary bytes end in a frame or an error, in bounded time. Each value is one CBOR item, as actors read
//! and write it.
//! Not here: sockets, and the effect of a frame (`socket`).

use std::borrow::Cow;

use clinch_types::ActorError;

use super::bare::{self, BareError, Malformed};
use super::cbor::rewrite::{arguments, inbound, outbound};
use super::cbor::{self, CborError, Head, NULL, TAG, TEXT, UNSIGNED, Writer, from_json, tag};

/// The encoding of a request or of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Json,
    Cbor,
    Bare,
}

/// A frame that a client sends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Incoming {
    Action {
        id: u64,
        name: String,
        /// CBOR array.
        args: Vec<u8>,
    },
    Subscribe {
        event: String,
        on: bool,
    },
}

/// A frame that a client receives.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outgoing<'a> {
    Init {
        actor: &'a str,
        conn: &'a str,
    },
    Error {
        error: &'a ActorError,
        /// The failed action; `None` when the error concerns the connection.
        action: Option<u64>,
    },
    Response {
        id: u64,
        /// CBOR; empty for no output.
        output: &'a [u8],
    },
    Event {
        name: &'a str,
        /// CBOR array.
        args: &'a [u8],
    },
}

/// Why bytes cannot be decoded as a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    #[error(transparent)]
    Bare(#[from] BareError),
    #[error(transparent)]
    Cbor(#[from] CborError),
    #[error("not JSON: {0}")]
    Json(String),
    #[error("the frame has no {what}")]
    Missing { what: &'static str },
}

/// The encoding of a connection, with all that depends on the client.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Dialect {
    pub(crate) encoding: Encoding,
    /// The protocol version of BARE frames: that of the last frame of the client.
    pub(crate) version: u16,
    /// Whether the client undoes markers in CBOR.
    pub(crate) modern: bool,
    /// The kind of client that writes its JSON.
    pub(crate) writer: Writer,
}

impl Dialect {
    /// The dialect before the first frame of the client.
    pub(crate) fn new(encoding: Encoding, modern: bool, writer: Writer) -> Self {
        Self {
            encoding,
            version: bare::VERSION_MIN,
            modern,
            writer,
        }
    }

    /// Decodes a frame, and notes the protocol version of the client.
    pub(crate) fn read(&mut self, frame: &[u8]) -> Result<Incoming, FrameError> {
        match self.encoding {
            Encoding::Json => {
                let converted =
                    from_json::convert(frame, self.writer).map_err(|e| FrameError::Json(e.to_string()))?;
                let frame = inbound(&converted, true)?;
                read_map(&frame, true)
            }
            Encoding::Cbor => {
                cbor::whole(frame)?;
                read_map(frame, false)
            }
            Encoding::Bare => {
                let (version, frame) = read_bare(frame)?;
                self.version = version;
                Ok(frame)
            }
        }
    }

    /// Encodes a frame.
    ///
    /// # Errors
    /// When a value of the actor is not CBOR.
    pub(crate) fn write(&self, frame: Outgoing<'_>) -> Result<Vec<u8>, CborError> {
        match self.encoding {
            Encoding::Json => write_json(frame),
            Encoding::Cbor => write_cbor(frame, self.modern),
            Encoding::Bare => write_bare(frame, self.version),
        }
    }
}

impl From<Malformed> for FrameError {
    fn from(error: Malformed) -> Self {
        Self::Bare(error.into())
    }
}

fn read_bare(frame: &[u8]) -> Result<(u16, Incoming), FrameError> {
    let (version, mut reader) = bare::reader(frame)?;
    let frame = match reader.uint()? {
        0 => {
            let (id, name, args) = (reader.uint()?, reader.str()?, reader.slice()?);
            let args = inbound(args, version >= bare::VERSION_MARKERS_READ)?;
            let args = arguments(args).into_owned();
            let name = name.to_owned();
            Incoming::Action { id, name, args }
        }
        1 => Incoming::Subscribe {
            event: reader.str()?.to_owned(),
            on: reader.bool()?,
        },
        tag => return Err(BareError::Tag { tag }.into()),
    };
    reader.end()?;
    Ok((version, frame))
}

/// The value of a member of a map.
pub(crate) fn member<'a>(map: &'a [u8], name: &'static str) -> Result<&'a [u8], FrameError> {
    let range = cbor::field(map, name)?.ok_or(FrameError::Missing { what: name })?;
    Ok(&map[range])
}

/// Reads `{body:{tag,val:{..}}}`. `converted`: the values have been converted for the actor.
fn read_map(frame: &[u8], converted: bool) -> Result<Incoming, FrameError> {
    let body = member(frame, "body")?;
    let value = member(body, "val")?;
    match text_of(member(body, "tag")?, "tag")? {
        "ActionRequest" => {
            let id = number_of(member(value, "id")?).ok_or(FrameError::Missing { what: "id" })?;
            let name = text_of(member(value, "name")?, "name")?.to_owned();
            let args = cbor::field(value, "args")?.map_or(&[][..], |range| &value[range]);
            let args = if converted || args.is_empty() {
                Cow::Borrowed(args)
            } else {
                inbound(args, false)?
            };
            let args = arguments(args).into_owned();
            Ok(Incoming::Action { id, name, args })
        }
        "SubscriptionRequest" => {
            let on = match member(value, "subscribe")? {
                [cbor::TRUE] => true,
                [cbor::FALSE] => false,
                _ => return Err(FrameError::Missing { what: "subscribe" }),
            };
            let event = text_of(member(value, "eventName")?, "eventName")?.to_owned();
            Ok(Incoming::Subscribe { event, on })
        }
        _ => Err(FrameError::Missing { what: "known tag" }),
    }
}

/// The text in an item.
pub(crate) fn text_of<'a>(item: &'a [u8], what: &'static str) -> Result<&'a str, FrameError> {
    let head = Head::read(item, 0)?;
    if head.major != TEXT || head.indefinite() {
        return Err(FrameError::Missing { what });
    }
    std::str::from_utf8(head.content(item)).map_err(|_| CborError::Utf8 { at: 0 }.into())
}

/// The number in an item: an integer of any width, or a bignum within 64 bits.
pub(crate) fn number_of(item: &[u8]) -> Option<u64> {
    let head = Head::read(item, 0).ok()?;
    match head.major {
        UNSIGNED => Some(head.argument),
        TAG if head.argument == tag::BIGNUM => {
            let inner = Head::read(item, head.next).ok()?;
            let bytes = inner.content(item);
            let first = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len());
            let digits = &bytes[first..];
            (digits.len() <= 8).then(|| digits.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)))
        }
        _ => None,
    }
}

fn write_json(frame: Outgoing<'_>) -> Result<Vec<u8>, CborError> {
    let mut out = Vec::with_capacity(96);
    let begin = |out: &mut Vec<u8>, tag: &str| {
        out.extend_from_slice(b"{\"body\":{\"tag\":\"");
        out.extend_from_slice(tag.as_bytes());
        out.extend_from_slice(b"\",\"val\":{");
    };
    let number = |out: &mut Vec<u8>, id: u64| {
        out.extend_from_slice(format!("[\"$BigInt\",\"{id}\"]").as_bytes());
    };
    let member = |out: &mut Vec<u8>, name: &str, text: &str| {
        out.extend_from_slice(format!("\"{name}\":").as_bytes());
        cbor::json::string(text, out);
        out.push(b',');
    };
    match frame {
        Outgoing::Init { actor, conn } => {
            begin(&mut out, "Init");
            member(&mut out, "actorId", actor);
            member(&mut out, "connectionId", conn);
            out.pop();
        }
        Outgoing::Error { error, action } => {
            begin(&mut out, "Error");
            member(&mut out, "group", &error.group);
            member(&mut out, "code", &error.code);
            member(&mut out, "message", &error.message);
            if let Some(metadata) = &error.metadata {
                out.extend_from_slice(b"\"metadata\":");
                cbor::json::write(metadata, &mut out)?;
                out.push(b',');
            }
            out.extend_from_slice(b"\"actionId\":");
            match action {
                Some(id) => number(&mut out, id),
                None => out.extend_from_slice(b"null"),
            }
        }
        Outgoing::Response { id, output } => {
            begin(&mut out, "ActionResponse");
            out.extend_from_slice(b"\"id\":");
            number(&mut out, id);
            out.extend_from_slice(b",\"output\":");
            cbor::json::write(cbor::or_undefined(output), &mut out)?;
        }
        Outgoing::Event { name, args } => {
            begin(&mut out, "Event");
            member(&mut out, "name", name);
            out.extend_from_slice(b"\"args\":");
            cbor::json::write(args, &mut out)?;
        }
    }
    out.extend_from_slice(b"}}}");
    Ok(out)
}

fn write_cbor(frame: Outgoing<'_>, escape: bool) -> Result<Vec<u8>, CborError> {
    let mut out = Vec::with_capacity(96);
    let begin = |out: &mut Vec<u8>, tag: &str, members: u64| {
        cbor::head(out, cbor::MAP, 1);
        cbor::text(out, "body");
        cbor::head(out, cbor::MAP, 2);
        cbor::text(out, "tag");
        cbor::text(out, tag);
        cbor::text(out, "val");
        cbor::head(out, cbor::MAP, members);
    };
    // Always in the 8-byte form, because the client expects a BigInt and would read a shorter form as a number.
    let number = |out: &mut Vec<u8>, id: u64| {
        out.push(0x1b);
        out.extend_from_slice(&id.to_be_bytes());
    };
    let member = |out: &mut Vec<u8>, name: &str, text: &str| {
        cbor::text(out, name);
        cbor::text(out, text);
    };
    match frame {
        Outgoing::Init { actor, conn } => {
            begin(&mut out, "Init", 2);
            member(&mut out, "actorId", actor);
            member(&mut out, "connectionId", conn);
        }
        Outgoing::Error { error, action } => {
            begin(&mut out, "Error", 4 + u64::from(error.metadata.is_some()));
            member(&mut out, "group", &error.group);
            member(&mut out, "code", &error.code);
            member(&mut out, "message", &error.message);
            if let Some(metadata) = &error.metadata {
                cbor::text(&mut out, "metadata");
                out.extend_from_slice(&outbound(metadata, escape)?);
            }
            cbor::text(&mut out, "actionId");
            match action {
                Some(id) => number(&mut out, id),
                None => out.push(NULL),
            }
        }
        Outgoing::Response { id, output } => {
            begin(&mut out, "ActionResponse", 2);
            cbor::text(&mut out, "id");
            number(&mut out, id);
            cbor::text(&mut out, "output");
            out.extend_from_slice(&outbound(cbor::or_undefined(output), escape)?);
        }
        Outgoing::Event { name, args } => {
            begin(&mut out, "Event", 2);
            member(&mut out, "name", name);
            cbor::text(&mut out, "args");
            out.extend_from_slice(&outbound(args, escape)?);
        }
    }
    Ok(out)
}

fn write_bare(frame: Outgoing<'_>, version: u16) -> Result<Vec<u8>, CborError> {
    let escape = version >= bare::VERSION_MARKERS_WRITTEN;
    let mut out = bare::writer(version);
    match frame {
        Outgoing::Init { actor, conn } => {
            out.tag(0).data(actor).data(conn);
        }
        Outgoing::Error { error, action } => {
            out.tag(1);
            for text in [&error.group, &error.code, &error.message] {
                out.data(text.as_bytes());
            }
            let metadata = error.metadata.as_ref().map(|metadata| outbound(metadata, escape));
            out.optional(metadata.transpose()?, bare::Writer::data)
                .optional(action, bare::Writer::uint);
            if version >= bare::VERSION_ACTOR_IN_ERRORS {
                out.bool(false);
            }
        }
        Outgoing::Response { id, output } => {
            out.tag(2)
                .uint(id)
                .data(outbound(cbor::or_undefined(output), escape)?);
        }
        Outgoing::Event { name, args } => {
            out.tag(3).data(name).data(outbound(args, escape)?);
        }
    }
    Ok(out.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn read(encoding: Encoding, frame: &[u8]) -> Result<Incoming, FrameError> {
        Dialect::new(encoding, true, Writer::Any).read(frame)
    }

    fn hex(text: &str) -> Vec<u8> {
        let digits: Vec<u8> = text
            .bytes()
            .filter_map(|b| char::from(b).to_digit(16).map(|digit| digit as u8))
            .collect();
        digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
    }

    fn action(id: u64, name: &str, args: &[u8]) -> Incoming {
        Incoming::Action {
            id,
            name: name.into(),
            args: args.to_vec(),
        }
    }

    fn subscribe(event: &str, on: bool) -> Incoming {
        Incoming::Subscribe {
            event: event.into(),
            on,
        }
    }

    #[test]
    fn recorded_bare_frames_are_read() {
        let frame = hex("0200 01 08 6e6577436f756e74 01");
        assert_eq!(read(Encoding::Bare, &frame), Ok(subscribe("newCount", true)));
        let frame = hex("0200 00 00 09 696e6372656d656e74 02 8105");
        assert_eq!(
            read(Encoding::Bare, &frame),
            Ok(action(0, "increment", &[0x81, 5]))
        );
        let frame = hex("0400 00 ac02 08 616e6e6f756e6365 09 826161b90001616201");
        assert_eq!(
            read(Encoding::Bare, &frame),
            Ok(action(300, "announce", &hex("826161b90001616201")))
        );
        let mut dialect = Dialect::new(Encoding::Bare, true, Writer::Any);
        dialect.read(&frame).unwrap();
        assert_eq!(dialect.version, 4, "the client's version is answered in");
    }

    #[test]
    fn recorded_json_and_cbor_frames_are_read() {
        let json =
            br#"{"body":{"tag":"SubscriptionRequest","val":{"eventName":"newCount","subscribe":false}}}"#;
        assert_eq!(read(Encoding::Json, json), Ok(subscribe("newCount", false)));
        let json =
            br#"{"body":{"tag":"ActionRequest","val":{"id":["$BigInt","7"],"name":"increment","args":[5]}}}"#;
        assert_eq!(read(Encoding::Json, json), Ok(action(7, "increment", &[0x81, 5])));
        let request = |id: &str| {
            hex(&format!(
                "b90001 64626f6479 b90002 63746167 6d416374696f6e52657175657374 6376616c \
                 b90003 626964 {id} 646e616d65 69696e6372656d656e74 6461726773 8105"
            ))
        };
        for (id, number) in [("1b0000000000000003", 3), ("03", 3), ("c240", 0), ("c24101", 1)] {
            assert_eq!(
                read(Encoding::Cbor, &request(id)),
                Ok(action(number, "increment", &[0x81, 5])),
                "{id}"
            );
        }
        assert!(read(Encoding::Cbor, &request("20")).is_err(), "a negative id");
    }

    #[test]
    fn frames_are_written_as_they_were_recorded() {
        let bare = |version| Dialect {
            encoding: Encoding::Bare,
            version,
            modern: true,
            writer: Writer::Any,
        };
        let response = Outgoing::Response {
            id: 0,
            output: b"\x64fine",
        };
        assert_eq!(bare(4).write(response).unwrap(), hex("0400 02 00 05 6466696e65"));
        let event = Outgoing::Event {
            name: "newCount",
            args: &[0x81, 5],
        };
        assert_eq!(
            bare(2).write(event).unwrap(),
            hex("0200 03 08 6e6577436f756e74 02 8105")
        );
        let mut error = ActorError::new("user", "forbidden", "Forbidden");
        error.metadata = Some(hex("a166726561736f6e6962616420746f6b656e"));
        let rejected = Outgoing::Error {
            error: &error,
            action: None,
        };
        assert_eq!(
            bare(4).write(rejected).unwrap(),
            hex("0400 01 0475736572 09666f7262696464656e 09466f7262696464656e \
                 01 12 a166726561736f6e6962616420746f6b656e 00 00")
        );
        let json = Dialect::new(Encoding::Json, true, Writer::Any);
        assert_eq!(
            String::from_utf8(json.write(event).unwrap()).unwrap(),
            r#"{"body":{"tag":"Event","val":{"name":"newCount","args":[5]}}}"#
        );
        assert_eq!(
            String::from_utf8(json.write(rejected).unwrap()).unwrap(),
            r#"{"body":{"tag":"Error","val":{"group":"user","code":"forbidden","message":"Forbidden","metadata":{"reason":"bad token"},"actionId":null}}}"#
        );
        let nothing = Outgoing::Response { id: 2, output: &[] };
        assert_eq!(
            String::from_utf8(json.write(nothing).unwrap()).unwrap(),
            r#"{"body":{"tag":"ActionResponse","val":{"id":["$BigInt","2"],"output":null}}}"#
        );
        let cbor = Dialect::new(Encoding::Cbor, false, Writer::Any);
        let five = Outgoing::Response { id: 0, output: &[5] };
        assert_eq!(
            cbor.write(five).unwrap(),
            hex("a164626f6479a2637461676e416374696f6e526573706f6e73656376616c \
                 a26269641b0000000000000000666f757470757405")
        );
    }

    proptest! {
        #[test]
        fn arbitrary_frames_never_panic(frame in prop::collection::vec(any::<u8>(), 0..120), tag in 0u8..3) {
            for encoding in [Encoding::Json, Encoding::Cbor, Encoding::Bare] {
                let _ = read(encoding, &frame);
            }
            let _ = read(Encoding::Bare, &[&[2, 0, tag][..], &frame].concat());
        }

        #[test]
        fn events_read_back_in_every_encoding(name in "[a-z]{1,9}", count in any::<u32>()) {
            let mut args = vec![0x81];
            cbor::head(&mut args, cbor::UNSIGNED, u64::from(count));
            let event = Outgoing::Event { name: &name, args: &args };
            let json: serde_json::Value =
                serde_json::from_slice(&Dialect::new(Encoding::Json, true, Writer::Any).write(event).unwrap()).unwrap();
            prop_assert_eq!(&json["body"]["val"]["args"][0], &serde_json::json!(count));
            let frame = Dialect::new(Encoding::Cbor, true, Writer::Any).write(event).unwrap();
            prop_assert!(cbor::whole(&frame).is_ok());
        }
    }
}
