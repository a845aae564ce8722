//! Reads a row as a Rust value: a struct or a map by the names of the columns, a tuple in their order, and all else from the only column.

use ciborium::Value;
use serde::de::value::MapDeserializer;
use serde::de::value::SeqDeserializer;
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

use crate::cbor::{Coerce, CoerceError};

/// A row as a `T`, or why it does not fit.
pub fn read_row<T: DeserializeOwned>(columns: &[String], values: Vec<Value>) -> Result<T, String> {
    T::deserialize(Row { columns, values }).map_err(|error| {
        let (columns, wanted) = (columns.join(", "), std::any::type_name::<T>());
        format!("a row of ({columns}) does not fit {wanted}: {error}")
    })
}

/// A row as a map by the names of its columns.
pub fn named(columns: &[String], values: impl IntoIterator<Item = Value>) -> Value {
    Value::Map(columns.iter().cloned().map(Value::Text).zip(values).collect())
}

/// Adds its position to each name that an earlier column has, because a map has each key once.
pub fn distinct(mut names: Vec<String>) -> Vec<String> {
    for at in 0..names.len() {
        while names[..at].contains(&names[at]) {
            names[at] += &format!(":{}", at + 1);
        }
    }
    names
}

struct Row<'a> {
    columns: &'a [String],
    values: Vec<Value>,
}

/// One value of a row. Its errors name the column.
struct Cell<'a> {
    column: &'a str,
    value: Value,
}

impl<'a> Row<'a> {
    fn cells(self) -> impl Iterator<Item = Cell<'a>> {
        self.columns
            .iter()
            .zip(self.values)
            .map(|(column, value)| Cell { column, value })
    }

    fn only(self) -> Result<Cell<'a>, CoerceError> {
        let count = self.values.len();
        let only = self.cells().next().filter(|_| count == 1);
        only.ok_or_else(|| {
            CoerceError::custom(format!("it has {count} columns: read it as a tuple or a struct"))
        })
    }
}

/// Implements methods of a deserializer by passing them on.
macro_rules! pass_on {
    ($to:ident: $($method:ident($($argument:ident: $type:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, CoerceError> {
            self.$to(|inner| inner.$method($($argument,)* visitor))
        }
    )*};
}

/// The methods that read one value in the same way for rows and cells.
macro_rules! pass_on_values {
    ($to:ident) => {
        pass_on! { $to:
            deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
            deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
            deserialize_f32() deserialize_f64() deserialize_char() deserialize_str() deserialize_string()
            deserialize_bytes() deserialize_byte_buf() deserialize_identifier() deserialize_unit()
            deserialize_unit_struct(name: &'static str)
            deserialize_enum(name: &'static str, variants: &'static [&'static str])
        }
    };
}

impl<'a> Row<'a> {
    fn single<T>(self, read: impl FnOnce(Cell<'a>) -> Result<T, CoerceError>) -> Result<T, CoerceError> {
        read(self.only()?)
    }
}

impl<'de> Deserializer<'de> for Row<'_> {
    type Error = CoerceError;

    pass_on_values!(single);
    pass_on!(single: deserialize_bool() deserialize_option());
    serde::forward_to_deserialize_any!(map struct ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        MapDeserializer::new(self.cells().map(|cell| (cell.column, cell))).deserialize_any(visitor)
    }

    /// A `Vec<u8>` is the only column if that is a blob.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        match self.values[..] {
            [Value::Bytes(_)] => self.only()?.deserialize_seq(visitor),
            _ => SeqDeserializer::new(self.cells()).deserialize_any(visitor),
        }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, CoerceError> {
        SeqDeserializer::new(self.cells()).deserialize_any(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        visitor.visit_newtype_struct(self)
    }
}

impl Cell<'_> {
    fn coerced<T>(self, read: impl FnOnce(Coerce) -> Result<T, CoerceError>) -> Result<T, CoerceError> {
        let (column, is_null) = (self.column, self.value.is_null());
        read(Coerce::new(self.value)).map_err(|error| match is_null {
            true => CoerceError::custom(format!("column {column} is NULL: read it as an `Option`")),
            false => CoerceError::custom(format!("column {column}: {error}")),
        })
    }
}

impl<'de> IntoDeserializer<'de, CoerceError> for Cell<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Cell<'_> {
    type Error = CoerceError;

    pass_on_values!(coerced);
    pass_on! { coerced:
        deserialize_any() deserialize_ignored_any() deserialize_seq() deserialize_map() deserialize_tuple(len: usize)
        deserialize_tuple_struct(name: &'static str, len: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
    }

    /// SQLite has integers for booleans.
    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        match self.value.as_integer() {
            Some(number) => visitor.visit_bool(i128::from(number) != 0),
            None => self.coerced(|inner| inner.deserialize_bool(visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, CoerceError> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, CoerceError> {
        visitor.visit_newtype_struct(self)
    }
}
