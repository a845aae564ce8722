//! The keys of maps as bytes.
//!
//! An integer of any width is [`NEGATIVE`] or [`POSITIVE`], and its lowest 8 bytes, big-endian. Text is [`TEXT`], its bytes with 0xFF after
//! each zero, and [`END`]. A tuple is its parts, one after the other.
//!
//! Invariant: the bytes of keys have the order of the keys, and no key of a type is the start of another. They are stored, so they never
//! change.

use clinch_types::WallMs;

const NEGATIVE: u8 = 1;
const POSITIVE: u8 = 2;
const TEXT: u8 = 3;
const END: [u8; 2] = [0, 1];

/// The type of the keys of a [`Map`](crate::Map): `String`, an integer of up to 64 bits, `bool`, `WallMs`, or a tuple of up to five.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a map",
    note = "a key is a `String`, an integer of up to 64 bits, a `bool`, a `WallMs`, or a tuple of up to five of them"
)]
pub trait MapKey: Sized {
    /// Takes a key from the start of the bytes.
    #[doc(hidden)]
    fn read_key(bytes: &mut &[u8]) -> Option<Self>;
}

/// A value that names a key of type `K`: the key, a reference to it, or the same with `&str` in place of `String`.
#[diagnostic::on_unimplemented(message = "`{Self}` is no key of a map whose keys are `{K}`")]
pub trait AsMapKey<K> {
    /// Appends the bytes of the key.
    #[doc(hidden)]
    fn write_key(&self, out: &mut Vec<u8>);
}

/// The start of keys of type `K`: the first parts of a tuple, or the start of a text.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is no prefix of the keys `{K}`",
    note = "the prefix of a tuple is a shorter tuple, such as `(city,)`"
)]
pub trait MapPrefix<K> {
    /// Appends the bytes with which all such keys begin.
    #[doc(hidden)]
    fn write_prefix(&self, out: &mut Vec<u8>);
}

impl<K, T: AsMapKey<K> + ?Sized> AsMapKey<K> for &T {
    fn write_key(&self, out: &mut Vec<u8>) {
        T::write_key(self, out);
    }
}

impl<K, T: MapPrefix<K> + ?Sized> MapPrefix<K> for &T {
    fn write_prefix(&self, out: &mut Vec<u8>) {
        T::write_prefix(self, out);
    }
}

macro_rules! texts {
    ($($text:ty),*) => {$(
        impl MapPrefix<String> for $text {
            fn write_prefix(&self, out: &mut Vec<u8>) {
                out.push(TEXT);
                for byte in self.bytes() {
                    out.push(byte);
                    out.extend((byte == 0).then_some(0xFF));
                }
            }
        }

        impl AsMapKey<String> for $text {
            fn write_key(&self, out: &mut Vec<u8>) {
                self.write_prefix(out);
                out.extend(END);
            }
        }
    )*};
}

texts!(str, String);

impl MapKey for String {
    fn read_key(bytes: &mut &[u8]) -> Option<Self> {
        let (mut text, mut rest) = (Vec::new(), bytes.strip_prefix(&[TEXT])?);
        while !rest.starts_with(&END) {
            let byte = *rest.first()?;
            text.push(byte);
            rest = rest.get(if byte == 0 { 2 } else { 1 }..)?;
        }
        *bytes = &rest[END.len()..];
        String::from_utf8(text).ok()
    }
}

fn write_integer(number: i128, out: &mut Vec<u8>) {
    out.push(if number < 0 { NEGATIVE } else { POSITIVE });
    out.extend((number as u64).to_be_bytes());
}

fn read_integer(bytes: &mut &[u8]) -> Option<i128> {
    let (&[sign, number @ ..], rest) = bytes.split_first_chunk::<9>()?;
    *bytes = rest;
    match sign {
        NEGATIVE => Some(i64::from_be_bytes(number).into()),
        POSITIVE => Some(u64::from_be_bytes(number).into()),
        _ => None,
    }
}

macro_rules! integers {
    ($($key:ty: $to:expr, $from:expr;)*) => {$(
        impl AsMapKey<$key> for $key {
            fn write_key(&self, out: &mut Vec<u8>) {
                let to: fn($key) -> i128 = $to;
                write_integer(to(*self), out);
            }
        }

        impl MapKey for $key {
            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                read_integer(bytes).and_then($from)
            }
        }
    )*};
    ($($key:ty),*) => {
        integers!($($key: |key| key as i128, |number| number.try_into().ok();)*);
    };
}

integers!(u8, u16, u32, u64, usize, i8, i16, i32, i64, isize);
integers! {
    bool: i128::from, |number| (0..=1).contains(&number).then_some(number == 1);
    WallMs: |time| time.0.into(), |number| number.try_into().ok().map(WallMs);
}

/// `$given` names the part `$key` at `$place`. A tuple of them is a prefix of each tuple with the further parts in `$more`.
macro_rules! tuple {
    (@key ($($given:ident $key:ident $place:tt),*)) => {
        impl<$($key: MapKey),*> MapKey for ($($key,)*) {
            fn read_key(bytes: &mut &[u8]) -> Option<Self> {
                Some(($($key::read_key(bytes)?,)*))
            }
        }

        impl<$($key, $given: AsMapKey<$key>),*> AsMapKey<($($key,)*)> for ($($given,)*) {
            fn write_key(&self, out: &mut Vec<u8>) {
                $(self.$place.write_key(out);)*
            }
        }
    };
    (@prefix ($($given:ident $key:ident $place:tt),*) [$($more:ident)*]) => {
        impl<$($key, $given: AsMapKey<$key>,)* $($more),*> MapPrefix<($($key,)* $($more,)*)> for ($($given,)*) {
            fn write_prefix(&self, out: &mut Vec<u8>) {
                $(self.$place.write_key(out);)*
            }
        }
    };
    ($parts:tt $([$($more:ident)*])*) => {
        tuple!(@key $parts);
        $(tuple!(@prefix $parts [$($more)*]);)*
    };
}

tuple!((P A 0) [B] [B C] [B C D] [B C D E]);
tuple!((P A 0, Q B 1) [C] [C D] [C D E]);
tuple!((P A 0, Q B 1, R C 2) [D] [D E]);
tuple!((P A 0, Q B 1, R C 2, S D 3) [E]);
tuple!((P A 0, Q B 1, R C 2, S D 3, T E 4));

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Key = (String, i64, u64, bool);

    fn bytes<K>(key: impl AsMapKey<K>) -> Vec<u8> {
        let mut out = Vec::new();
        key.write_key(&mut out);
        out
    }

    #[test]
    fn map_keys_keep_their_bytes_and_integers_may_become_wider() {
        let written = bytes::<(String, i8, u8)>(("a\0", -2_i8, 7_u8));
        assert_eq!(
            written,
            b"\x03a\0\xFF\0\x01\x01\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFE\x02\0\0\0\0\0\0\0\x07"
        );
        assert_eq!(
            MapKey::read_key(&mut &written[..]),
            Some(("a\0".to_owned(), -2_i64, 7_i64))
        );
        assert_eq!(<(String, u8, u8)>::read_key(&mut &written[..]), None);
    }

    proptest! {
        #[test]
        fn map_keys_read_back_and_sort_as_their_bytes(
            keys in prop::array::uniform2(("[\0\u{1}aé]{0,3}", prop_oneof![-2..2_i64, any::<i64>()], any::<u64>(), any::<bool>())),
        ) {
            let [one, two] = keys.each_ref().map(bytes::<Key>);
            prop_assert_eq!(one.cmp(&two), keys[0].cmp(&keys[1]));
            prop_assert_eq!(Key::read_key(&mut &one[..]), Some(keys[0].clone()));
        }
    }
}
