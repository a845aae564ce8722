//! A value inside a state, read in place. A decoded state could take thirty times its bytes.
//!
//! Invariant: the bytes may be a tenant's input. None of them causes a panic, or a recursion beyond [`DEPTH_MAX`].

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciborium_ll::{Decoder, Header, simple, tag};

const DEPTH_MAX: usize = 2 * clinch_actor::CBOR_DEPTH_MAX;
const NULL: &[u8] = &[0xf6];
const BREAK: u8 = 0xff;
/// The tag of a time in seconds since 1970: a `Date` of JavaScript.
const DATE: u64 = 1;

/// The bytes are not CBOR, or too deep.
#[derive(Debug)]
pub(super) struct Malformed;

/// The bytes of one value.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    bytes: &'a [u8],
    /// Whether RivetKit wrote it. That stores some types as a pair of a marker and a value, as in `["$BigInt", "7"]`.
    has_markers: bool,
    /// Whether it is the user's own text in the place of a marker, before which RivetKit has put another `$`.
    is_escaped: bool,
}

/// What a value is, without its tags and markers.
pub(super) enum Shape<'a> {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    /// Also a date, as ISO 8601, and bytes, as base64.
    Text(Cow<'a, str>),
    List(Items<'a>),
    /// Names and values, in turns.
    Map(Items<'a>),
}

/// The values that are left of a list or map.
#[derive(Clone, Copy)]
pub(super) struct Items<'a>(Item<'a>);

impl<'a> Items<'a> {
    pub(super) fn pop(&mut self) -> Result<Option<Item<'a>>, Malformed> {
        let all = self.0;
        if matches!(all.bytes, [] | [BREAK]) {
            return Ok(None);
        }
        (self.0.bytes, self.0.is_escaped) = (skip(all.bytes, DEPTH_MAX)?, false);
        Ok(Some(all.with(&all.bytes[..all.bytes.len() - self.0.bytes.len()])))
    }

    /// The name and the value of the next member of a map.
    pub(super) fn pop_member(&mut self) -> Result<Option<(Item<'a>, Item<'a>)>, Malformed> {
        Ok(self.pop()?.zip(self.pop()?))
    }
}

/// The first header, and the bytes after it.
fn header(bytes: &[u8]) -> Result<(Header, &[u8]), Malformed> {
    let mut decoder = Decoder::from(bytes);
    let header = decoder.pull().map_err(|_| Malformed)?;
    Ok((header, &bytes[decoder.offset()..]))
}

/// The bytes after the first value.
fn skip(bytes: &[u8], depth: usize) -> Result<&[u8], Malformed> {
    let ((header, mut rest), depth) = (header(bytes)?, depth.checked_sub(1).ok_or(Malformed)?);
    let inside = match header {
        Header::Positive(_) | Header::Negative(_) | Header::Float(_) | Header::Simple(_) => 0,
        Header::Bytes(Some(len)) | Header::Text(Some(len)) => return rest.get(len..).ok_or(Malformed),
        Header::Tag(_) => 1,
        Header::Array(Some(len)) => len,
        Header::Map(Some(len)) => len.saturating_mul(2),
        Header::Array(None) | Header::Map(None) => {
            while rest.first() != Some(&BREAK) {
                rest = skip(rest, depth)?;
            }
            return Ok(&rest[1..]);
        }
        // Neither language writes a text in pieces.
        Header::Bytes(None) | Header::Text(None) | Header::Break => return Err(Malformed),
    };
    (0..inside).try_fold(rest, |rest, _| skip(rest, depth))
}

impl<'a> Item<'a> {
    /// A whole state. An actor without one has null.
    pub(super) fn of_state(bytes: &'a [u8], has_markers: bool) -> Result<Self, Malformed> {
        let bytes = if bytes.is_empty() { NULL } else { bytes };
        let item = Self {
            bytes,
            has_markers,
            is_escaped: false,
        };
        skip(bytes, DEPTH_MAX)?
            .is_empty()
            .then_some(item)
            .ok_or(Malformed)
    }

    fn with(self, bytes: &'a [u8]) -> Self {
        Self { bytes, ..self }
    }

    pub(super) fn size(self) -> usize {
        self.bytes.len()
    }

    pub(super) fn shape(self) -> Result<Shape<'a>, Malformed> {
        let (header, rest) = header(self.bytes)?;
        let inside = self.with(rest);
        Ok(match header {
            Header::Positive(number) => Shape::Integer(number.into()),
            Header::Negative(number) => Shape::Integer(-1 - i128::from(number)),
            Header::Float(number) => Shape::Float(number),
            Header::Simple(value @ (simple::FALSE | simple::TRUE)) => Shape::Bool(value == simple::TRUE),
            Header::Simple(_) => Shape::Null,
            Header::Bytes(_) => Shape::Text(STANDARD.encode(rest).into()),
            Header::Text(_) => Shape::Text(String::from_utf8_lossy(
                rest.strip_prefix(b"$")
                    .filter(|_| self.is_escaped)
                    .unwrap_or(rest),
            )),
            Header::Tag(tag) => inside.tagged(tag)?,
            Header::Array(Some(2)) if self.has_markers => inside.pair()?,
            Header::Array(_) => Shape::List(Items(inside)),
            Header::Map(_) => Shape::Map(Items(inside)),
            Header::Break => return Err(Malformed),
        })
    }

    fn tagged(self, tag: u64) -> Result<Shape<'a>, Malformed> {
        Ok(match (tag, header(self.bytes)?) {
            (tag::BIGPOS | tag::BIGNEG, (Header::Bytes(Some(..=16)), digits)) => {
                let number = digits
                    .iter()
                    .fold(0, |number: u128, digit| (number << 8) | u128::from(*digit));
                match (i128::try_from(number), tag) {
                    (Ok(number), tag::BIGPOS) => Shape::Integer(number),
                    (Ok(number), _) => Shape::Integer(-1 - number),
                    (Err(_), tag::BIGPOS) => Shape::Text(number.to_string().into()),
                    (Err(_), _) => Shape::Float(-(number as f64)),
                }
            }
            (DATE, _) => match self.shape()? {
                Shape::Integer(seconds) => date(seconds as f64),
                Shape::Float(seconds) => date(seconds),
                other => other,
            },
            _ => self.shape()?,
        })
    }

    /// The two values of a list, of which the first may be a marker.
    fn pair(self) -> Result<Shape<'a>, Malformed> {
        let (Header::Text(Some(len)), rest) = header(self.bytes)? else {
            return Ok(Shape::List(Items(self)));
        };
        let (marker, value) = rest.split_at_checked(len).ok_or(Malformed)?;
        Ok(match marker {
            b"$Undefined" => Shape::Null,
            b"$BigInt" => match self.with(value).shape()? {
                Shape::Text(digits) => digits.parse().map_or(Shape::Text(digits), Shape::Integer),
                other => other,
            },
            // The items of a set are never a marker and its value.
            b"$Set" => match header(value)? {
                (Header::Array(_), items) => Shape::List(Items(self.with(items))),
                _ => Shape::List(Items(self)),
            },
            b"$Uint8Array" | b"$ArrayBuffer" => self.with(value).shape()?,
            _ => Shape::List(Items(Self {
                is_escaped: marker.starts_with(b"$$"),
                ..self
            })),
        })
    }

    /// The value as the name of a member. `None` for a list or map.
    pub(super) fn name(self) -> Result<Option<Cow<'a, str>>, Malformed> {
        Ok(match self.shape()? {
            Shape::Text(text) => Some(text),
            Shape::Integer(number) => Some(number.to_string().into()),
            Shape::Float(number) => Some(number.to_string().into()),
            Shape::Bool(value) => Some(value.to_string().into()),
            Shape::Null => Some("null".into()),
            Shape::List(_) | Shape::Map(_) => None,
        })
    }
}

fn date(seconds: f64) -> Shape<'static> {
    clinch_actor::stored::date_text(seconds).map_or(Shape::Null, |text| Shape::Text(text.into()))
}
