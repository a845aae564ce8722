//! A deserializer for one CBOR value that accepts what JavaScript cannot express exactly.
//!
//! JavaScript has only one number type, sends every integer beyond 32 bits as a float, has no tuple keys, and marks
//! bytes, dates and sets with tags. So an integral float within ±(2^53-1) is accepted as an integer, an integer as a
//! float, text as an integer or boolean if it is a map key, and bytes as a sequence of `u8`. Tags without a meaning
//! here are ignored.

use ciborium::Value;
use serde::de::{self, Deserializer, Unexpected, Visitor};

use super::any::VERBATIM;
use super::inside::{Choice, visit_entries, visit_items};

/// Describes what did not fit.
pub(crate) type CoerceError = de::value::Error;

/// Up to this value every integer has an exact float representation.
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

const TAG_BIGNUM: u64 = 2;
const TAG_NEGATIVE_BIGNUM: u64 = 3;

/// Deserializes one value.
pub(crate) struct Coerce(Value);

impl Coerce {
    pub(crate) fn new(value: Value) -> Self {
        Self(value)
    }

    /// The value without tags that only select a class in JavaScript.
    fn plain(self) -> Self {
        Self(untag(self.0))
    }

    /// The value as an integer, if it is one or is exactly equal to one.
    fn integer(&self) -> Option<Integer> {
        match &self.0 {
            Value::Integer(integer) => Some(Integer::from(i128::from(*integer))),
            Value::Float(float) if float.fract() == 0.0 && float.abs() <= SAFE_INTEGER_MAX => {
                Some(Integer::from(*float as i128))
            }
            Value::Tag(tag, content) => bignum(*tag, content),
            _ => None,
        }
    }

    fn unexpected(&self) -> Unexpected<'_> {
        match &self.0 {
            Value::Bool(x) => Unexpected::Bool(*x),
            Value::Integer(x) => Unexpected::from(*x),
            Value::Float(x) => Unexpected::Float(*x),
            Value::Bytes(_) => Unexpected::Other("byte string"),
            Value::Text(x) => Unexpected::Str(x),
            Value::Array(_) => Unexpected::Seq,
            Value::Map(_) => Unexpected::Map,
            Value::Tag(..) => Unexpected::Other("large integer"),
            Value::Null => Unexpected::Unit,
            _ => Unexpected::Other("unknown value"),
        }
    }

    fn visit_any<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.0 {
            Value::Bool(x) => visitor.visit_bool(x),
            // JavaScript has only one number type: without a requested type, 5.0 is read as 5.
            Value::Float(x) if this.integer().is_none() || (x == 0.0 && x.is_sign_negative()) => {
                visitor.visit_f64(x)
            }
            Value::Text(x) => visitor.visit_string(x),
            Value::Bytes(x) => visitor.visit_byte_buf(x),
            Value::Null => visitor.visit_unit(),
            Value::Array(items) => visit_items(items, visitor),
            Value::Map(entries) => visit_entries(entries, visitor),
            Value::Integer(_) | Value::Float(_) | Value::Tag(..) => this.visit_integer(visitor),
            _ => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
        }
    }

    fn visit_integer<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.integer() {
            Some(Integer::Natural(x)) => match u64::try_from(x) {
                Ok(x) => visitor.visit_u64(x),
                Err(_) => visitor.visit_u128(x),
            },
            Some(Integer::Negative(x)) => match i64::try_from(x) {
                Ok(x) => visitor.visit_i64(x),
                Err(_) => visitor.visit_i128(x),
            },
            None => match this.0 {
                Value::Float(x) if x.fract() == 0.0 && x.is_finite() => Err(rounded(x)),
                _ => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
            },
        }
    }

    fn visit_float<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match &this.0 {
            Value::Float(float) => visitor.visit_f64(*float),
            _ => match this.integer() {
                Some(Integer::Natural(x)) => visitor.visit_f64(x as f64),
                Some(Integer::Negative(x)) => visitor.visit_f64(x as f64),
                None => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
            },
        }
    }
}

/// The error for a whole number that is too large to be exact.
fn rounded(x: f64) -> CoerceError {
    let shown = if x.abs() < 1e21 {
        x.to_string()
    } else {
        format!("{x:e}")
    };
    de::Error::custom(format!(
        "{shown} is beyond 2^53, where JavaScript rounds numbers: send an integer, which is a BigInt there"
    ))
}

/// Removes tags that only select a class in JavaScript: typed array, date, set, map. Bignums keep their tag, since it
/// contains the sign.
fn untag(mut value: Value) -> Value {
    loop {
        match value {
            Value::Tag(tag, content) if !is_bignum(tag, &content) => value = *content,
            other => return other,
        }
    }
}

fn is_bignum(tag: u64, content: &Value) -> bool {
    matches!(tag, TAG_BIGNUM | TAG_NEGATIVE_BIGNUM) && matches!(content, Value::Bytes(_))
}

/// An integer of any type. No single Rust type holds both `u128::MAX` and `i128::MIN`.
enum Integer {
    Natural(u128),
    Negative(i128),
}

impl From<i128> for Integer {
    fn from(x: i128) -> Self {
        u128::try_from(x).map_or(Self::Negative(x), Self::Natural)
    }
}

fn bignum(tag: u64, content: &Value) -> Option<Integer> {
    let Value::Bytes(bytes) = content else { return None };
    let digits = &bytes[bytes.iter().position(|b| *b != 0).unwrap_or(bytes.len())..];
    let mut wide = [0; 16];
    wide.get_mut(16usize.checked_sub(digits.len())?..)?
        .copy_from_slice(digits);
    let magnitude = u128::from_be_bytes(wide);
    if tag == TAG_BIGNUM {
        return Some(Integer::Natural(magnitude));
    }
    // A negative bignum is encoded as -1 minus its magnitude.
    Some(Integer::Negative(-1 - i128::try_from(magnitude).ok()?))
}

macro_rules! integers {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
            self.visit_integer(visitor)
        }
    )*};
}

macro_rules! plain {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
            self.visit_any(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Coerce {
    type Error = CoerceError;

    integers! {
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    plain! { deserialize_bool deserialize_char deserialize_str deserialize_string deserialize_map deserialize_identifier }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        super::trace::buffered();
        self.visit_any(visitor)
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        self.visit_float(visitor)
    }

    fn deserialize_f64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        self.visit_float(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        self.deserialize_byte_buf(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.0 {
            Value::Bytes(bytes) => visitor.visit_byte_buf(bytes),
            Value::Text(text) => visitor.visit_string(text),
            Value::Array(items) => visit_items(items, visitor),
            _ => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.0 {
            Value::Array(items) => visit_items(items, visitor),
            Value::Bytes(bytes) => {
                let mut access = de::value::SeqDeserializer::<_, CoerceError>::new(bytes.into_iter());
                let value = visitor.visit_seq(&mut access)?;
                access.end()?;
                Ok(value)
            }
            _ => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _len: usize, visitor: V) -> Result<V::Value, CoerceError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _len: usize,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let mut inner = &self.0;
        while let Value::Tag(_, content) = inner {
            inner = content;
        }
        match inner {
            Value::Null => visitor.visit_none(),
            // Keep the tags: they may be the only difference between a date and a number.
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        if name == VERBATIM {
            return visitor
                .visit_byte_buf(super::to_vec(&self.0).map_err(<CoerceError as de::Error>::custom)?);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.0 {
            Value::Text(variant) => visitor.visit_enum(Choice {
                variant,
                content: None,
            }),
            Value::Map(mut entries) if entries.len() == 1 => match entries.pop() {
                Some((Value::Text(variant), content)) => visitor.visit_enum(Choice {
                    variant,
                    content: Some(content),
                }),
                _ => Err(de::Error::invalid_type(
                    Unexpected::Map,
                    &"a map with the name of a variant as its key",
                )),
            },
            _ => Err(de::Error::invalid_type(
                this.unexpected(),
                &"a variant's name, or a map with it as the only key",
            )),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        super::trace::ignored();
        visitor.visit_unit()
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        let this = self.plain();
        match this.0 {
            Value::Null => visitor.visit_unit(),
            _ => Err(de::Error::invalid_type(this.unexpected(), &visitor)),
        }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        super::trace::struct_from(&self.0, fields);
        self.visit_any(visitor)
    }
}
