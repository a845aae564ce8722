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
    /// A map of unknown length, as of a struct with a flattened field. serde does not tell which fields it leaves out of that.
    pub(super) flattened: Cell<bool>,
    /// The value may nest deeper than [`DEPTH_MAX`].
    pub(super) deep: Cell<bool>,
    /// The shapes in the value, each once. A value with only one allocates nothing.
    pub(super) first_shape: Cell<Option<Shape>>,
    pub(super) other_shapes: RefCell<Vec<Shape>>,
}

impl Notes {
    #[inline]
    fn add(&self, shape: Shape) {
        match self.first_shape.get() {
            None => self.first_shape.set(Some(shape)),
            Some(first) if first == shape => {}
            Some(_) => {
                let mut others = self.other_shapes.borrow_mut();
                if !others.contains(&shape) {
                    others.push(shape);
                }
            }
        }
    }
}

/// A struct, a variant, or a field that was left out of one: a hash of the addresses of its names.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape(u64);

impl Shape {
    #[inline]
    fn of(name: &str, variant: &str) -> Self {
        Self::default().with(name).with(variant)
    }

    #[inline]
    fn with(self, name: &str) -> Self {
        self.with_number(name.as_ptr().addr())
    }

    #[inline]
    fn with_number(self, number: usize) -> Self {
        Self((self.0.rotate_left(5) ^ number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

/// Where in a value the serializer is.
#[derive(Clone, Copy)]
struct Place<'a> {
    notes: &'a Notes,
    /// Collections and variants around the place.
    depth: usize,
    /// The struct around the place, with its fields so far: the variants of an internally tagged enum all have the enum's name.
    owner: Shape,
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

    #[inline]
    fn in_struct(self, name: &str, variant: &str, len: usize) -> Self {
        Self {
            owner: Shape::of(name, variant).with_number(len),
            ..self.deeper()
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
                owner: Shape::default(),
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
    }

    forward_collection! {
        serialize_seq -> SerializeSeq(len: Option<usize>);
        serialize_tuple -> SerializeTuple(len: usize);
        serialize_tuple_struct -> SerializeTupleStruct(name: &'static str, len: usize);
    }

    #[inline]
    fn serialize_map(self, len: Option<usize>) -> Result<Self::SerializeMap, S::Error> {
        if len.is_none() {
            self.place.notes.flattened.set(true);
        }
        Ok(Textual::new(self.inner.serialize_map(len)?, self.place.deeper()))
    }

    #[inline]
    fn serialize_unit_variant(
        self,
        name: &'static str,
        index: u32,
        variant: &'static str,
    ) -> Result<S::Ok, S::Error> {
        self.place.notes.add(Shape::of(name, variant));
        self.inner.serialize_unit_variant(name, index, variant)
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
        self.place.notes.add(Shape::of(name, variant));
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
        self.place.notes.add(Shape::of(name, variant));
        self.inner
            .serialize_newtype_variant(name, index, variant, &Textual::new(value, self.place.deeper()))
    }
}

macro_rules! collections {
    ($($collection:ident { $($method:ident;)* },)*) => {$(
        impl<C: $collection> $collection for Textual<'_, C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), C::Error> {
                    self.inner.$method(&Textual::new(value, self.place))
                }
            )*

            #[inline]
            fn end(self) -> Result<C::Ok, C::Error> {
                self.inner.end()
            }
        }
    )*};
}

collections! {
    SerializeSeq { serialize_element; },
    SerializeTuple { serialize_element; },
    SerializeTupleStruct { serialize_field; },
    SerializeTupleVariant { serialize_field; },
    SerializeMap { serialize_key; serialize_value; },
}

macro_rules! structs {
    ($($collection:ident),*) => {$(
        impl<C: $collection> $collection for Textual<'_, C> {
            type Ok = C::Ok;
            type Error = C::Error;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, value: &T) -> Result<(), C::Error> {
                self.place.owner = self.place.owner.with(key);
                self.inner.serialize_field(key, &Textual::new(value, self.place))
            }

            fn skip_field(&mut self, key: &'static str) -> Result<(), C::Error> {
                // The shape of the struct must not tell which fields are left out: their combinations are too many.
                self.place.owner = self.place.owner.with(key);
                self.place.notes.add(self.place.owner.with_number(0));
                self.inner.skip_field(key)
            }

            #[inline]
            fn end(self) -> Result<C::Ok, C::Error> {
                self.place.notes.add(self.place.owner);
                self.inner.end()
            }
        }
    )*};
}

structs!(SerializeStruct, SerializeStructVariant);
