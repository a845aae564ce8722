//! A serializer around ciborium's that uses the human-readable form of types that have one: `"10.0.0.1"`, not four
//! bytes.
//!
//! serde expects this form in values that it had to buffer (tagged, untagged and flattened types), and so do JavaScript
//! clients. ciborium has no option for it, so this wrapper sets it. Everything else is unchanged, including tags.

use std::cell::{Cell, RefCell};

use serde::ser::{
    Serialize, SerializeMap, SerializeSeq, SerializeStruct, SerializeStructVariant, SerializeTuple,
    SerializeTupleStruct, SerializeTupleVariant, Serializer,
};

use super::DEPTH_MAX;

/// The type name with which a CBOR tag and its content are passed to ciborium.
const TAG: &str = "@@TAG@@";

/// A value, a serializer or an open collection. All of them are wrapped. Otherwise inner values would use ciborium's
/// serializer directly.
pub(super) struct Textual<'a, T> {
    inner: T,
    place: Place<'a>,
}

/// What was seen while a value was written. Each note asks for a check that costs more than the writing did.
#[derive(Default)]
pub(super) struct Notes {
    /// A value that serde cannot buffer: an integer of 128 bits, however small, or a tag.
    pub(super) unbuffered: Cell<bool>,
    /// The value may nest deeper than [`DEPTH_MAX`].
    pub(super) deep: Cell<bool>,
    /// The fields with `skip_serializing_if` that were left out, each once.
    pub(super) left_out: RefCell<Vec<LeftOut>>,
}

/// A field of a struct or variant: [`Place::owner`], and the address of its name.
pub(super) type LeftOut = (usize, usize);

/// Where in a value the serializer is.
#[derive(Clone, Copy)]
struct Place<'a> {
    notes: &'a Notes,
    /// Collections and variants around the place.
    depth: usize,
    /// Tells the struct or variant around the place from most others.
    owner: usize,
}

impl Place<'_> {
    #[inline]
    fn deeper(self) -> Self {
        let depth = self.depth + 1;
        // A variant with fields is two levels of CBOR, and a long integer in it is a third.
        if 2 * depth >= DEPTH_MAX {
            self.notes.deep.set(true);
        }
        Self { depth, ..self }
    }

    /// The variants of an internally tagged enum all have the enum's name, so the number of fields counts too.
    #[inline]
    fn in_struct(self, name: &str, variant: &str, len: usize) -> Self {
        let owner = name.as_ptr().addr() ^ variant.as_ptr().addr().rotate_left(16) ^ len.rotate_right(8);
        Self {
            owner,
            ..self.deeper()
        }
    }

    fn leave_out(self, name: &'static str) {
        let (field, mut left_out) = (
            (self.owner, name.as_ptr().addr()),
            self.notes.left_out.borrow_mut(),
        );
        if !left_out.contains(&field) {
            left_out.push(field);
        }
    }
}

impl<'a, T> Textual<'a, T> {
    pub(super) fn outermost(inner: T, notes: &'a Notes) -> Self {
        Self::new(
            inner,
            Place {
                notes,
                depth: 0,
                owner: 0,
            },
        )
    }

    #[inline]
    fn new(inner: T, place: Place<'a>) -> Self {
        Self { inner, place }
    }
}

impl<T: Serialize + ?Sized> Serialize for Textual<'_, &T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.inner.serialize(Textual::new(serializer, self.place))
    }
}

macro_rules! forward {
    ($($method:ident($($arg:ident: $ty:ty),*);)*) => {$(
        #[inline]
        fn $method(self, $($arg: $ty),*) -> Result<S::Ok, S::Error> {
            self.inner.$method($($arg),*)
        }
    )*};
}

macro_rules! forward_collection {
    ($($method:ident -> $collection:ident($($arg:ident: $ty:ty),*);)*) => {$(
        #[inline]
        fn $method(self, $($arg: $ty),*) -> Result<Self::$collection, S::Error> {
            Ok(Textual::new(self.inner.$method($($arg),*)?, self.place.deeper()))
        }
    )*};
}

impl<'a, S: Serializer> Serializer for Textual<'a, S> {
    type Ok = S::Ok;
    type Error = S::Error;
    type SerializeSeq = Textual<'a, S::SerializeSeq>;
    type SerializeTuple = Textual<'a, S::SerializeTuple>;
    type SerializeTupleStruct = Textual<'a, S::SerializeTupleStruct>;
    type SerializeTupleVariant = Textual<'a, S::SerializeTupleVariant>;
    type SerializeMap = Textual<'a, S::SerializeMap>;
    type SerializeStruct = Textual<'a, S::SerializeStruct>;
    type SerializeStructVariant = Textual<'a, S::SerializeStructVariant>;

    #[inline]
    fn is_human_readable(&self) -> bool {
        true
    }

    forward! {
        serialize_bool(v: bool);
        serialize_i8(v: i8);
        serialize_i16(v: i16);
        serialize_i32(v: i32);
        serialize_i64(v: i64);
        serialize_u8(v: u8);
        serialize_u16(v: u16);
        serialize_u32(v: u32);
        serialize_u64(v: u64);
        serialize_f32(v: f32);
        serialize_f64(v: f64);
        serialize_char(v: char);
        serialize_str(v: &str);
        serialize_bytes(v: &[u8]);
        serialize_none();
        serialize_unit();
        serialize_unit_struct(name: &'static str);
        serialize_unit_variant(name: &'static str, index: u32, variant: &'static str);
    }

    forward_collection! {
        serialize_seq -> SerializeSeq(len: Option<usize>);
        serialize_tuple -> SerializeTuple(len: usize);
        serialize_tuple_struct -> SerializeTupleStruct(name: &'static str, len: usize);
        serialize_map -> SerializeMap(len: Option<usize>);
    }

    #[inline]
    fn serialize_struct(self, name: &'static str, len: usize) -> Result<Self::SerializeStruct, S::Error> {
        let inner = self.inner.serialize_struct(name, len)?;
        Ok(Textual::new(inner, self.place.in_struct(name, name, len)))
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Self::SerializeStructVariant, S::Error> {
        let inner = self.inner.serialize_struct_variant(name, index, variant, len)?;
        Ok(Textual::new(inner, self.place.in_struct(name, variant, len)))
    }

    #[inline]
    fn serialize_i128(self, v: i128) -> Result<S::Ok, S::Error> {
        self.place.notes.unbuffered.set(true);
        self.inner.serialize_i128(v)
    }

    #[inline]
    fn serialize_u128(self, v: u128) -> Result<S::Ok, S::Error> {
        self.place.notes.unbuffered.set(true);
        self.inner.serialize_u128(v)
    }

    #[inline]
    fn serialize_tuple_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        len: usize,
    ) -> Result<Self::SerializeTupleVariant, S::Error> {
        if name == TAG {
            self.place.notes.unbuffered.set(true);
        }
        let inner = self.inner.serialize_tuple_variant(name, index, variant, len)?;
        Ok(Textual::new(inner, self.place.deeper()))
    }

    #[inline]
    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        self.inner.serialize_some(&Textual::new(value, self.place))
    }

    #[inline]
    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner
            .serialize_newtype_struct(name, &Textual::new(value, self.place))
    }

    #[inline]
    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner
            .serialize_newtype_variant(name, index, variant, &Textual::new(value, self.place.deeper()))
    }
}

macro_rules! collections {
    ($($collection:ident { $($method:ident($($key:ident)?);)* } $(and $skip:ident)?,)*) => {$(
        impl<C: $collection> $collection for Textual<'_, C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(
                    &mut self,
                    $($key: &'static str,)?
                    value: &T,
                ) -> Result<(), C::Error> {
                    self.inner.$method($($key,)? &Textual::new(value, self.place))
                }
            )*

            $(
                fn $skip(&mut self, key: &'static str) -> Result<(), C::Error> {
                    self.place.leave_out(key);
                    self.inner.$skip(key)
                }
            )?

            #[inline]
            fn end(self) -> Result<C::Ok, C::Error> {
                self.inner.end()
            }
        }
    )*};
}

collections! {
    SerializeSeq { serialize_element(); },
    SerializeTuple { serialize_element(); },
    SerializeTupleStruct { serialize_field(); },
    SerializeTupleVariant { serialize_field(); },
    SerializeMap { serialize_key(); serialize_value(); },
    SerializeStruct { serialize_field(key); } and skip_field,
    SerializeStructVariant { serialize_field(key); } and skip_field,
}
