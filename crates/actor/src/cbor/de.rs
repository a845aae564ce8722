//! The counterpart of `ser`: a deserializer around ciborium's that reads the human-readable form of types.
//!
//! It also works around values that ciborium writes but cannot read: text and bytes longer than its buffer, integers as
//! keys of a flattened map, and a `()` that serde had to buffer.

use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};

use super::trace;

/// A value, a deserializer, or an access to the content of one. All of them are wrapped. Otherwise inner values would
/// use ciborium's deserializer directly.
pub(super) struct Textual<T> {
    pub(super) inner: T,
    /// Whether identifiers are declared by a type, as fields or variants. The keys of a flattened map are read as
    /// identifiers too, but can have any type. Only these use the slower path.
    declared: bool,
}

impl<T> Textual<T> {
    #[inline]
    fn new(inner: T) -> Self {
        Self {
            inner,
            declared: false,
        }
    }
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Textual<T> {
    #[inline]
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(Textual::new(deserializer)).map(Textual::new)
    }
}

impl<'de, T: DeserializeSeed<'de>> DeserializeSeed<'de> for Textual<T> {
    type Value = T::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<T::Value, D::Error> {
        self.inner.deserialize(Textual {
            inner: deserializer,
            declared: self.declared,
        })
    }
}

macro_rules! forward {
    ($($method:ident($($arg:ident: $ty:ty),*);)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($arg: $ty,)* visitor: V) -> Result<V::Value, D::Error> {
            self.inner.$method($($arg,)* Inside::of(visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Textual<D> {
    type Error = D::Error;

    #[inline]
    fn is_human_readable(&self) -> bool {
        true
    }

    #[inline]
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        trace::buffered();
        self.inner.deserialize_any(Inside {
            null_is_unit: true,
            ..Inside::of(visitor)
        })
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_string(visitor)
    }

    #[inline]
    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.deserialize_byte_buf(visitor)
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        if self.declared {
            self.inner.deserialize_identifier(Inside::of(visitor))
        } else {
            self.deserialize_any(visitor)
        }
    }

    #[inline]
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, D::Error> {
        trace::in_struct(fields, || {
            self.inner
                .deserialize_struct(name, fields, Inside::of_fields(visitor))
        })
    }

    #[inline]
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        trace::ignored();
        self.inner.deserialize_ignored_any(Inside::of(visitor))
    }

    forward! {
        deserialize_bool();
        deserialize_i8();
        deserialize_i16();
        deserialize_i32();
        deserialize_i64();
        deserialize_i128();
        deserialize_u8();
        deserialize_u16();
        deserialize_u32();
        deserialize_u64();
        deserialize_u128();
        deserialize_f32();
        deserialize_f64();
        deserialize_char();
        deserialize_string();
        deserialize_byte_buf();
        deserialize_option();
        deserialize_unit();
        deserialize_unit_struct(name: &'static str);
        deserialize_newtype_struct(name: &'static str);
        deserialize_seq();
        deserialize_tuple(len: usize);
        deserialize_tuple_struct(name: &'static str, len: usize);
        deserialize_map();
        deserialize_enum(name: &'static str, variants: &'static [&'static str]);
    }
}

/// A visitor that passes wrapped deserializers for inner values.
struct Inside<V> {
    visitor: V,
    /// Whether null is passed as `()`, as in JSON, instead of `None`. serde reads a buffered `()` both as a unit and as
    /// an option, but a buffered `None` only as an option.
    null_is_unit: bool,
    /// Whether the keys of a map are declared fields.
    fields: bool,
}

impl<V> Inside<V> {
    #[inline]
    fn of(visitor: V) -> Self {
        Self {
            visitor,
            null_is_unit: false,
            fields: false,
        }
    }

    #[inline]
    fn of_fields(visitor: V) -> Self {
        Self {
            fields: true,
            ..Self::of(visitor)
        }
    }
}

macro_rules! visits {
    ($($method:ident($ty:ty);)*) => {$(
        #[inline]
        fn $method<E: Error>(self, v: $ty) -> Result<V::Value, E> {
            self.visitor.$method(v)
        }
    )*};
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Inside<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.visitor.expecting(f)
    }

    visits! {
        visit_bool(bool);
        visit_i8(i8);
        visit_i16(i16);
        visit_i32(i32);
        visit_i64(i64);
        visit_i128(i128);
        visit_u8(u8);
        visit_u16(u16);
        visit_u32(u32);
        visit_u64(u64);
        visit_u128(u128);
        visit_f32(f32);
        visit_f64(f64);
        visit_char(char);
        visit_borrowed_str(&'de str);
        visit_string(String);
        visit_bytes(&[u8]);
        visit_borrowed_bytes(&'de [u8]);
        visit_byte_buf(Vec<u8>);
    }

    #[inline]
    fn visit_str<E: Error>(self, v: &str) -> Result<V::Value, E> {
        trace::text(v);
        self.visitor.visit_str(v)
    }

    #[inline]
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.visitor.visit_unit()
    }

    #[inline]
    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        if self.null_is_unit {
            self.visitor.visit_unit()
        } else {
            self.visitor.visit_none()
        }
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.visitor.visit_some(Textual::new(deserializer))
    }

    #[inline]
    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.visitor.visit_newtype_struct(Textual::new(deserializer))
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_seq(Textual::new(access))
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        trace::in_map(|| {
            self.visitor.visit_map(Textual {
                inner: access,
                declared: self.fields,
            })
        })
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.visitor.visit_enum(Textual::new(access))
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Textual<A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        self.inner.next_element_seed(Textual::new(seed))
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Textual<A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        trace::next_key(self.declared);
        self.inner.next_key_seed(Textual {
            inner: seed,
            declared: self.declared,
        })
    }

    #[inline]
    fn next_value_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.next_value_seed(Textual::new(seed))
    }

    #[inline]
    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: EnumAccess<'de>> EnumAccess<'de> for Textual<A> {
    type Error = A::Error;
    type Variant = Textual<A::Variant>;

    #[inline]
    fn variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<(T::Value, Self::Variant), A::Error> {
        let (name, content) = self.inner.variant_seed(Textual {
            inner: seed,
            declared: true,
        })?;
        Ok((name, Textual::new(content)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Textual<A> {
    type Error = A::Error;

    #[inline]
    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    #[inline]
    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.newtype_variant_seed(Textual::new(seed))
    }

    #[inline]
    fn tuple_variant<V: Visitor<'de>>(self, len: usize, visitor: V) -> Result<V::Value, A::Error> {
        self.inner.tuple_variant(len, Inside::of(visitor))
    }

    #[inline]
    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, A::Error> {
        trace::in_struct(fields, || {
            self.inner.struct_variant(fields, Inside::of_fields(visitor))
        })
    }
}
