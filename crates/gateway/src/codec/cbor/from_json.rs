//! JSON text to CBOR, in one pass, without a tree in between. Markers are copied; `rewrite` converts them.
//! Not here: texts that the JSON library would refuse or change (`literal`).

use std::fmt;

use serde::de::{DeserializeOwned, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};

use super::literal::{Numbers, Writer, mending};
use super::{ARRAY, FALSE, MAP, NEGATIVE, NULL, SAFE_MAX, TRUE, UNSIGNED, head, number, text};

/// Reads JSON of a known shape.
///
/// # Errors
/// What `serde_json` says, with line and column.
pub(crate) fn read<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    mending(json, |json| serde_json::from_slice(json))
}

/// Converts one JSON value. `serde_json` bounds the depth.
///
/// # Errors
/// What `serde_json` says, with line and column.
pub(crate) fn convert(json: &[u8], writer: Writer) -> serde_json::Result<Vec<u8>> {
    mending(json, |json| {
        let mut out = Vec::with_capacity(json.len());
        let numbers = &mut Numbers::of(json, writer);
        let masked = numbers.masked(json);
        let mut deserializer = serde_json::Deserializer::from_slice(&masked);
        Item {
            out: &mut out,
            numbers,
        }
        .deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(out)
    })
}

/// Converts the member `name` of a JSON object, and skips all others.
///
/// # Errors
/// What `serde_json` says; also when the value is no object, or has the member twice.
pub(crate) fn convert_member(json: &[u8], name: &str, writer: Writer) -> serde_json::Result<Option<Vec<u8>>> {
    mending(json, |json| {
        let numbers = Numbers::of(json, writer);
        let masked = numbers.masked(json);
        let mut deserializer = serde_json::Deserializer::from_slice(&masked);
        let member = Member {
            name,
            len: json.len(),
            numbers,
        };
        let found = member.deserialize(&mut deserializer)?;
        deserializer.end()?;
        Ok(found)
    })
}

struct Member<'a> {
    name: &'a str,
    len: usize,
    numbers: Numbers<'a>,
}

impl<'de> DeserializeSeed<'de> for Member<'_> {
    type Value = Option<Vec<u8>>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Member<'_> {
    type Value = Option<Vec<u8>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an object with the member {:?}", self.name)
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        let numbers = &mut self.numbers;
        while let Some(key) = map.next_key::<std::borrow::Cow<'de, str>>()? {
            if key != self.name {
                // Converted and dropped, because `Numbers` has to advance over its numbers.
                let out = &mut Vec::new();
                map.next_value_seed(Item { out, numbers })?;
            } else if found.is_some() {
                return Err(Error::custom(format!(
                    "the member {:?} is there twice",
                    self.name
                )));
            } else {
                let mut out = Vec::with_capacity(self.len);
                map.next_value_seed(Item {
                    out: &mut out,
                    numbers,
                })?;
                found = Some(out);
            }
        }
        Ok(found)
    }
}

/// Appends the deserialized value to `out`.
struct Item<'a, 'j> {
    out: &'a mut Vec<u8>,
    numbers: &'a mut Numbers<'j>,
}

impl<'j> Item<'_, 'j> {
    fn inner(&mut self) -> Item<'_, 'j> {
        Item {
            out: self.out,
            numbers: self.numbers,
        }
    }

    /// Writes the current number, given as the library has read it. Must be called once for each number, in their
    /// order.
    fn number<E: Error>(self, value: f64, short: impl FnOnce(&mut Vec<u8>)) -> Result<(), E> {
        if self.numbers.next_if_long(self.out).map_err(E::custom)? {
            return Ok(());
        }
        if value.abs() <= SAFE_MAX as f64 {
            short(self.out);
        } else {
            number(self.out, value);
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Item<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Item<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<(), E> {
        self.out.push(if value { TRUE } else { FALSE });
        Ok(())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.number(value as f64, |out| match u64::try_from(value) {
            Ok(value) => head(out, UNSIGNED, value),
            Err(_) => head(out, NEGATIVE, !value as u64),
        })
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.number(value as f64, |out| head(out, UNSIGNED, value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        self.number(value, |out| number(out, value))
    }

    fn visit_str<E>(self, value: &str) -> Result<(), E> {
        text(self.out, value);
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.out.push(NULL);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<(), A::Error> {
        let start = open(self.out);
        let mut items = 0;
        while seq.next_element_seed(self.inner())?.is_some() {
            items += 1;
        }
        close(self.out, start, ARRAY, items);
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let start = open(self.out);
        let mut items = 0;
        while map.next_key_seed(self.inner())?.is_some() {
            map.next_value_seed(self.inner())?;
            items += 1;
        }
        close(self.out, start, MAP, items);
        Ok(())
    }
}

/// Leaves room for a head of one byte, which is enough for most.
fn open(out: &mut Vec<u8>) -> usize {
    out.push(0);
    out.len() - 1
}

/// Writes the head. The content moves only when the head is longer than a byte.
fn close(out: &mut Vec<u8>, start: usize, major: u8, items: u64) {
    let mut real = Vec::new();
    head(&mut real, major, items);
    out.splice(start..=start, real);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::cbor::{json, whole};

    fn convert(json: &[u8]) -> serde_json::Result<Vec<u8>> {
        super::convert(json, Writer::JavaScript)
    }

    fn convert_member(json: &[u8], name: &str) -> serde_json::Result<Option<Vec<u8>>> {
        super::convert_member(json, name, Writer::JavaScript)
    }

    use proptest::prelude::*;
    use serde_json::{Value, json};

    #[test]
    fn json_becomes_the_shortest_cbor() {
        assert_eq!(
            convert(br#"[1,-1,"a",null,true,false,3.5,{"k":[]}]"#).unwrap(),
            [
                0x88, 1, 0x20, 0x61, b'a', 0xf6, 0xf5, 0xf4, 0xfb, 0x40, 0x0c, 0, 0, 0, 0, 0, 0, 0xa1, 0x61,
                b'k', 0x80
            ]
        );
        assert_eq!(
            convert(b"1700000000000").unwrap(),
            [0x1b, 0, 0, 1, 0x8b, 0xcf, 0xe5, 0x68, 0]
        );
        assert_eq!(convert(b"5.0").unwrap(), [5]);
        assert_eq!(
            convert(b"-9007199254740991").unwrap(),
            [0x3b, 0, 0x1f, 255, 255, 255, 255, 255, 254]
        );
        let long = format!("[{}]", vec!["0"; 300].join(","));
        assert_eq!(convert(long.as_bytes()).unwrap()[..4], [0x99, 1, 44, 0]);
    }

    #[test]
    fn long_integers_keep_every_digit() {
        let read = |json: &str, writer| {
            let member = format!("{{\"x\":[0,{json},123456789012345678901],\"args\":{json},\"y\":1e3}}");
            let value = super::convert(json.as_bytes(), writer).unwrap();
            let found = super::convert_member(member.as_bytes(), "args", writer).unwrap();
            assert_eq!(found.as_ref(), Some(&value), "{json}");
            ciborium::from_reader::<ciborium::Value, _>(&value[..]).unwrap()
        };
        for digits in [
            "9007199254740992",
            "9007199254740993",
            "1234567890123456789",
            "-1234567890123456789",
            "18446744073709551615",
            "-9223372036854775808",
            "18446744073709551617",
            "170141183460469231731687303715884105727",
            "-170141183460469231731687303715884105728",
            "1152921504606847000",
        ] {
            let value = ciborium::Value::from(digits.parse::<i128>().unwrap());
            assert_eq!(read(digits, Writer::Any), value);
            let nested = format!("[1.5,{{\"\\\"12345678901234567890\":[{digits},7]}}]");
            let ciborium::Value::Array(items) = read(&nested, Writer::Any) else {
                panic!("{nested}")
            };
            assert_eq!(items[1].as_map().unwrap()[0].1.as_array().unwrap()[0], value);
            let is_written_by_javascript = ["9007199254740992", "1152921504606847000"].contains(&digits);
            assert_eq!(
                read(digits, Writer::JavaScript) == value,
                !is_written_by_javascript,
                "{digits}"
            );
        }
        // 2^60 as JavaScript writes it: a float, as it is in its other encodings.
        assert_eq!(
            read("1152921504606847000", Writer::JavaScript),
            ciborium::Value::Float(2f64.powi(60))
        );
        assert_eq!(read("1e18", Writer::Any), ciborium::Value::Float(1e18));
        assert_eq!(
            read("9007199254740991.0", Writer::Any),
            9_007_199_254_740_991u64.into()
        );
        let long = "9".repeat(3000);
        assert!(super::convert(long.as_bytes(), Writer::Any).is_err());
    }

    #[test]
    fn integers_beyond_the_largest_float_keep_every_digit_up_to_8192_bits() {
        for digits in [308, 309, 2466].map(|len| "9".repeat(len)) {
            let body = format!(r#"{{"x":{digits},"args":[{digits},"{digits}",-{digits},7,"\ud83d"]}}"#);
            let mut out = Vec::new();
            json::write(
                &convert_member(body.as_bytes(), "args").unwrap().unwrap(),
                &mut out,
            )
            .unwrap();
            let expected = json!([
                ["$BigInt", digits],
                digits,
                ["$BigInt", format!("-{digits}")],
                7,
                "\u{fffd}"
            ]);
            assert_eq!(serde_json::from_slice::<Value>(&out).unwrap(), expected);
            convert(body.as_bytes()).unwrap();
            for wrong in [
                format!("0{digits}"),
                format!("{digits}9.5"),
                format!("[{digits} 1]"),
            ] {
                convert(wrong.as_bytes()).unwrap_err();
            }
        }
        let error = convert("9".repeat(2468).as_bytes()).unwrap_err().to_string();
        assert!(error.contains("1024"), "{error}");
    }

    #[test]
    fn half_a_character_is_replaced_and_whole_ones_stay() {
        for (json, text) in [
            (r#""see \ud83d""#, "see \u{fffd}"),
            (
                r#""\ude00 \uD83D\uDE00 \ud83d\ud83d\ude00""#,
                "\u{fffd} 😀 \u{fffd}😀",
            ),
            (r#""\\ud83d \ud83d""#, "\\ud83d \u{fffd}"),
        ] {
            let mut expected = Vec::new();
            super::text(&mut expected, text);
            assert_eq!(convert(json.as_bytes()).unwrap(), expected, "{json}");
            let member = format!("{{\"args\":{json}}}");
            assert_eq!(convert_member(member.as_bytes(), "args").unwrap(), Some(expected));
        }
        assert_eq!(
            convert(b"\xef\xbb\xbf[1]").unwrap(),
            [0x81, 1],
            "a byte order mark"
        );
        assert_eq!(read::<String>(b"\xef\xbb\xbf\"\\ud83d\"").unwrap(), "\u{fffd}");
        for wrong in [r#""\ud83"#, r#""\ud83d"#, r#""\udxyz""#, "\\"] {
            convert(wrong.as_bytes()).unwrap_err();
        }
    }

    #[test]
    fn a_member_is_found_among_others() {
        assert_eq!(
            convert_member(br#"{"x":{"args":[9]},"args":[1]}"#, "args").unwrap(),
            Some(vec![0x81, 1])
        );
        assert_eq!(convert_member(b"{}", "args").unwrap(), None);
        for wrong in [
            &b"[]"[..],
            b"",
            b"{",
            b"{}{}",
            br#"{"args":[],"args":[]}"#,
            b"\xff",
            br#"{"args":[1,]}"#,
        ] {
            assert!(convert_member(wrong, "args").is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn nesting_is_bounded() {
        let deep = [vec![b'['; 100_000], vec![b']'; 100_000]].concat();
        assert!(convert(&deep).is_err());
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::Bool),
            (-9_007_199_254_740_991..9_007_199_254_740_991i64).prop_map(|v| json!(v)),
            (-1e6..1e6f64).prop_map(|v| json!(v + 0.5_f64.copysign(v))),
            "[a-z\\\\\"漢]{0,6}".prop_map(Value::String),
        ];
        leaf.prop_recursive(5, 60, 30, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..30).prop_map(Value::Array),
                prop::collection::btree_map("[a-z]{0,3}", inner, 0..30)
                    .prop_map(|m| Value::Object(m.into_iter().collect())),
            ]
        })
    }

    /// Numbers compare by what they are: `5.0` comes back as `5`.
    fn same(a: &Value, b: &Value) -> bool {
        match (a, b) {
            (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
            (Value::Array(a), Value::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            (Value::Object(a), Value::Object(b)) => {
                a.len() == b.len() && a.iter().all(|(k, v)| b.get(k).is_some_and(|b| same(v, b)))
            }
            _ => a == b,
        }
    }

    proptest! {
        #[test]
        fn json_survives_the_way_through_cbor(value in value()) {
            let bytes = convert(value.to_string().as_bytes()).unwrap();
            prop_assert!(whole(&bytes).is_ok());
            let mut out = Vec::new();
            json::write(&bytes, &mut out).unwrap();
            let back: Value = serde_json::from_slice(&out).unwrap();
            prop_assert!(same(&back, &value), "{} {}", back, value);
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            let _ = convert(&bytes);
            let _ = convert_member(&bytes, "args");
        }
    }
}
