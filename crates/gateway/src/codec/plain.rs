//! The encoding `plain` of actions, for generated clients: JSON without markers, and arguments by name.
//!
//! Its header lists the names in the order of the arguments, as in `plain;to;amount;...notes`. So actors still get positional arguments.
//! Invariant: each member of a body is used, or the body is refused.
//! Not here: writing the answer (`cbor::json`), the description from which clients are generated (`clinch-actor`).

use std::collections::BTreeMap;

use super::cbor::rewrite::inbound;
use super::cbor::{self, ARRAY, CborError, Head, MAP, NULL, Writer, from_json};
use super::percent;

/// The member with the input of a new actor. No argument in Rust can have this name.
const INPUT: &str = "actor-input";
/// Marks the name of an array whose items are all further arguments.
const REST: &str = "...";

/// The header of a request in this encoding.
pub(crate) struct Plain(Box<str>);

/// What a body has, as CBOR.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Decoded {
    pub(crate) args: Vec<u8>,
    pub(crate) input: Option<Vec<u8>>,
}

/// Why a body is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PlainError {
    #[error("the body is not JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Cbor(#[from] CborError),
    #[error("the body is not an object with the arguments by name")]
    NoObject,
    #[error("the name {0:.64} in x-rivet-encoding is not percent-encoded UTF-8")]
    Name(String),
    #[error("the member `{0:.64}` has the further arguments, so it must be an array")]
    NoArray(String),
    #[error(
        "the body has the member `{0:.64}`, which x-rivet-encoding does not list: correct its name, or remove it"
    )]
    Unknown(String),
}

impl Plain {
    /// `None` if the header names another encoding.
    pub(crate) fn of(header: &str) -> Option<Self> {
        (header.split(';').next() == Some("plain")).then(|| Self(header.into()))
    }

    /// Reads a body. An empty one has no members, and a missing argument is null.
    pub(crate) fn decode(&self, body: &[u8]) -> Result<Decoded, PlainError> {
        let json: &[u8] = if body.is_empty() { b"{}" } else { body };
        let converted = from_json::convert(json, Writer::Any)?;
        let object = inbound(&converted, false)?;
        let mut members = members(&object)?;
        let (mut items, mut count) = (Vec::new(), 0);
        for listed in self.0.split(';').skip(1).map(str::trim) {
            let rest = listed.strip_prefix(REST);
            let name =
                percent::path(rest.unwrap_or(listed)).map_err(|_| PlainError::Name(listed.to_owned()))?;
            match (members.remove(name.as_bytes()), rest) {
                (value, None) => {
                    items.extend_from_slice(value.unwrap_or(&[NULL]));
                    count += 1;
                }
                (None, Some(_)) => {}
                (Some(value), Some(_)) => {
                    let head = Head::read(value, 0)?;
                    if head.major != ARRAY {
                        return Err(PlainError::NoArray(name.into_owned()));
                    }
                    items.extend_from_slice(&value[head.next..]);
                    count += head.argument;
                }
            }
        }
        let input = members.remove(INPUT.as_bytes()).map(<[u8]>::to_vec);
        if let Some((name, _)) = members.pop_first() {
            return Err(PlainError::Unknown(String::from_utf8_lossy(name).into_owned()));
        }
        let mut args = Vec::with_capacity(items.len() + 9);
        cbor::head(&mut args, ARRAY, count);
        args.extend_from_slice(&items);
        Ok(Decoded { args, input })
    }
}

/// The values of an object that `from_json` has converted, by name. It writes only definite lengths.
fn members(object: &[u8]) -> Result<BTreeMap<&[u8], &[u8]>, PlainError> {
    let head = Head::read(object, 0)?;
    if head.major != MAP {
        return Err(PlainError::NoObject);
    }
    let (mut members, mut at) = (BTreeMap::new(), head.next);
    for _ in 0..head.argument {
        let (value, _) = cbor::scan(object, at)?;
        let (end, _) = cbor::scan(object, value)?;
        members.insert(Head::read(object, at)?.content(object), &object[value..end]);
        at = end;
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::cbor::json::{self, Style};
    use super::*;

    fn decode(header: &str, body: &str) -> Result<Decoded, PlainError> {
        Plain::of(header).unwrap().decode(body.as_bytes())
    }

    fn args(header: &str, body: &str) -> String {
        let mut out = Vec::new();
        json::write_as(&decode(header, body).unwrap().args, Style::Plain, &mut out).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn header_orders_the_arguments() {
        assert_eq!(args("plain", ""), "[]");
        assert_eq!(args("plain;b;a;c", r#"{"a":1,"b":2}"#), "[2,1,null]");
        assert_eq!(args("plain;a;...b", r#"{"b":[2,[3]],"a":1}"#), "[1,2,[3]]");
        assert_eq!(args("plain;a;...b", r#"{"a":1}"#), "[1]");
        assert_eq!(args("plain;gr%C3%B6%C3%9Fe", r#"{"größe":1}"#), "[1]");
        assert!(Plain::of("plainly").is_none() && Plain::of("json").is_none());
    }

    #[test]
    fn values_have_no_markers_in_either_direction() {
        for value in [
            "18446744073709551615",
            "-170141183460469231731687303715884105728",
            r#"["$BigInt","1"]"#,
            r#"["$$5",1]"#,
        ] {
            assert_eq!(
                args("plain;a", &format!(r#"{{"a":{value}}}"#)),
                format!("[{value}]")
            );
        }
        assert_eq!(args("plain;a;b", r#"{"a":"$Set","b":[]}"#), r#"["$Set",[]]"#);
    }

    #[test]
    fn input_is_no_argument() {
        let expected = Decoded {
            args: vec![0x81, 1],
            input: Some(vec![7]),
        };
        assert_eq!(decode("plain;a", r#"{"actor-input":7,"a":1}"#).unwrap(), expected);
    }

    #[test]
    fn bodies_that_do_not_fit_the_header_are_refused() {
        for (header, body, why) in [
            ("plain;a", r#"{"args":[1]}"#, "the member `args`"),
            ("plain;a", "[1]", "not an object"),
            ("plain;a", "{", "not JSON"),
            ("plain;...a", r#"{"a":1}"#, "must be an array"),
            ("plain;%FF", "{}", "%FF"),
        ] {
            let error = decode(header, body).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_names_give_one_array_or_an_error(names in "(;(\\.\\.\\.)?[ab%]{0,2}){0,5}") {
            if let Ok(decoded) = decode(&format!("plain{names}"), r#"{"a":[1,{}],"b":[]}"#) {
                prop_assert!(cbor::whole(&decoded.args).is_ok());
            }
        }
    }
}
