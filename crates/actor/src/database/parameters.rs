//! Converts Rust values to the parameters of SQL.
//!
//! Invariant: a list becomes bytes only if its items have the type `u8`. serde writes a `Vec<u8>` like any list of numbers, so only the
//! types tell them apart. Not here: refusing the other lists (`clinch-sql`, `arguments`).

use std::any::type_name;
use std::fmt::Error as NotBytes;

use ciborium::Value;
use serde::ser::{
    Impossible, Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeTuple, SerializeTupleStruct,
    Serializer,
};

use crate::{Error, cbor};

/// A list for `?`, a map for `:name`, null for no parameter, or the only one.
pub(super) fn value_of(parameters: &impl Serialize) -> Result<Value, Error> {
    let mut all = cbor::value(&cbor::to_vec(parameters)?)?;
    let mut are_bytes = Vec::new();
    // It fails for a single value, which has no list in it.
    let _has_parts = parameters.serialize(Probe::All(&mut are_bytes));
    match &mut all {
        Value::Array(list) => list.iter_mut().zip(are_bytes).for_each(pack),
        Value::Map(named) => named.iter_mut().map(|(_, one)| one).zip(are_bytes).for_each(pack),
        _ => {}
    }
    Ok(all)
}

fn pack((parameter, is_bytes): (&mut Value, bool)) {
    if is_bytes && let Value::Array(items) = &*parameter {
        let byte = |item: &Value| u8::try_from(item.as_integer()?).ok();
        let bytes = Vec::from_iter(items.iter().filter_map(byte));
        *parameter = Value::Bytes(bytes);
    }
}

type Probed = Result<(), NotBytes>;

/// A serializer that looks only at types.
enum Probe<'a> {
    /// For all parameters. Notes for each whether it is a list of `u8`.
    All(&'a mut Vec<bool>),
    /// For one parameter. Fails unless it is such a list.
    One,
}

fn is_byte<T: ?Sized>() -> Probed {
    let is_byte = [type_name::<u8>(), type_name::<&u8>()].contains(&type_name::<T>());
    is_byte.then_some(()).ok_or(NotBytes)
}

impl Probe<'_> {
    fn item<T: Serialize + ?Sized>(&mut self, item: &T) -> Probed {
        match self {
            Self::All(are_bytes) => {
                are_bytes.push(item.serialize(Probe::One).is_ok());
                Ok(())
            }
            Self::One => is_byte::<T>(),
        }
    }
}

macro_rules! not_bytes {
    ($($method:ident($($argument:ty),*) -> $output:ty;)*) => {$(
        fn $method(self, $(_: $argument),*) -> Result<$output, NotBytes> {
            Err(NotBytes)
        }
    )*};
}

impl Serializer for Probe<'_> {
    type Ok = ();
    type Error = NotBytes;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeTupleVariant = Impossible<(), NotBytes>;
    type SerializeStructVariant = Impossible<(), NotBytes>;

    not_bytes! {
        serialize_bool(bool) -> ();
        serialize_i8(i8) -> ();
        serialize_i16(i16) -> ();
        serialize_i32(i32) -> ();
        serialize_i64(i64) -> ();
        serialize_u8(u8) -> ();
        serialize_u16(u16) -> ();
        serialize_u32(u32) -> ();
        serialize_u64(u64) -> ();
        serialize_f32(f32) -> ();
        serialize_f64(f64) -> ();
        serialize_char(char) -> ();
        serialize_str(&str) -> ();
        serialize_bytes(&[u8]) -> ();
        serialize_none() -> ();
        serialize_unit() -> ();
        serialize_unit_struct(&'static str) -> ();
        serialize_unit_variant(&'static str, u32, &'static str) -> ();
        serialize_tuple_variant(&'static str, u32, &'static str, usize) -> Impossible<(), NotBytes>;
        serialize_struct_variant(&'static str, u32, &'static str, usize) -> Impossible<(), NotBytes>;
    }

    /// Vectors and slices come here, with the type of their items even if they have none.
    fn collect_seq<I>(mut self, items: I) -> Probed
    where
        I: IntoIterator,
        <I as IntoIterator>::Item: Serialize,
    {
        if matches!(self, Self::One) {
            return is_byte::<I::Item>();
        }
        items.into_iter().try_for_each(|item| self.item(&item))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Probed {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Probed {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        mut self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Probed {
        self.item(value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, NotBytes> {
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, NotBytes> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, NotBytes> {
        Ok(self)
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, NotBytes> {
        Ok(self)
    }

    fn serialize_struct(self, _: &'static str, _: usize) -> Result<Self, NotBytes> {
        Ok(self)
    }
}

macro_rules! collections {
    ($($collection:ident { $method:ident($($name:ty)?) $(and $key:ident)? })*) => {$(
        impl $collection for Probe<'_> {
            type Ok = ();
            type Error = NotBytes;

            $(
                fn $key<T: Serialize + ?Sized>(&mut self, _: &T) -> Probed {
                    Ok(())
                }
            )?

            fn $method<T: Serialize + ?Sized>(&mut self, $(_: $name,)? value: &T) -> Probed {
                self.item(value)
            }

            fn end(self) -> Probed {
                Ok(())
            }
        }
    )*};
}

collections! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeMap { serialize_value() and serialize_key }
    SerializeStruct { serialize_field(&'static str) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(serde::Serialize)]
    struct Digest([u8; 2]);

    #[derive(serde::Serialize)]
    struct Named {
        ids: Vec<u32>,
        bytes: Option<Vec<u8>>,
    }

    fn are_bytes(parameters: &impl Serialize) -> Vec<bool> {
        match value_of(parameters).unwrap() {
            Value::Map(named) => named.iter().map(|(_, one)| one.is_bytes()).collect(),
            list => list.as_array().unwrap().iter().map(Value::is_bytes).collect(),
        }
    }

    #[test]
    fn only_lists_of_u8_become_bytes() {
        let (bytes, ids) = (vec![1_u8, 2], vec![1_i64, 2]);
        let all = value_of(&(&bytes, &bytes[..], Digest([1, 2]), Some(&bytes))).unwrap();
        assert_eq!(all, Value::Array(vec![Value::Bytes(bytes.clone()); 4]));
        let others = (&ids, &ids[..], [1_u16, 2], (1, 2), serde_json::json!([1, 2]));
        assert_eq!(are_bytes(&others), [false; 5]);
        assert_eq!(are_bytes(&(&bytes[..0], &ids[..0], 7_u8)), [true, false, false]);
        assert_eq!(are_bytes(&vec![bytes.clone()]), [true]);
        assert_eq!(are_bytes(&BTreeMap::from([("a", &bytes)])), [true]);
        let (ids, bytes) = (vec![1], Some(bytes));
        assert_eq!(are_bytes(&Named { ids, bytes }), [false, true]);
    }
}
