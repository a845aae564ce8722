//! Actor keys: a list of text components, the two text formats of keys, and the slot of a key.
//!
//! Invariant: the slot of a key never changes, in any process, release or architecture. Golden values in the tests
//! check this. `std::hash::Hash` is not used, since its byte stream is not stable.

use std::fmt;

use bincode::{Decode, Encode};

use crate::{Slot, limits};

/// The key of an actor, unique per namespace and actor type. It may be empty, for a type with a single actor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Encode, Decode)]
pub struct Key(Vec<String>);

/// Why a key is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// One component is too long.
    #[error(
        "key component {index} has {len} characters, at most {} are allowed",
        limits::KEY_COMPONENT_MAX
    )]
    Component {
        /// The index of the component, from 0.
        index: usize,
        /// Its length in characters.
        len: usize,
    },
    /// All components together, with their separators, are too long.
    #[error("key has {len} bytes, at most {} are allowed", limits::KEY_MAX)]
    Whole {
        /// Length of the serialized form in bytes.
        len: usize,
    },
}

impl Key {
    /// Checks the limits ([`limits::KEY_COMPONENT_MAX`], [`limits::KEY_MAX`]).
    pub fn new(components: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, KeyError> {
        let key = Self(components.into_iter().map(Into::into).collect());
        key.check()?;
        Ok(key)
    }

    /// The key without components.
    pub fn empty() -> Self {
        Self(Vec::new())
    }

    /// Checks the limits of a key that was decoded from outside data.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn check(&self) -> Result<(), KeyError> {
        for (index, component) in self.0.iter().enumerate() {
            // Text has at most as many characters as bytes, so most components need no count.
            if component.len() > limits::KEY_COMPONENT_MAX {
                let len = component.chars().count();
                if len > limits::KEY_COMPONENT_MAX {
                    return Err(KeyError::Component { index, len });
                }
            }
        }
        // Even with every byte escaped, most keys are far below the limit.
        if self
            .0
            .iter()
            .map(|component| 2 * component.len() + 3)
            .sum::<usize>()
            <= limits::KEY_MAX
        {
            return Ok(());
        }
        match self.serialized_len() {
            len if len > limits::KEY_MAX => Err(KeyError::Whole { len }),
            _ => Ok(()),
        }
    }

    /// Length of the serialized form in bytes, computed without writing it, since every call needs it.
    fn serialized_len(&self) -> usize {
        let of = |component: &String| match component.len() {
            0 => 2,
            len => len + component.bytes().filter(|b| matches!(b, b'\\' | b'/')).count(),
        };
        let separators = self.0.len().saturating_sub(1);
        if self.0.is_empty() {
            1
        } else {
            self.0.iter().map(of).sum::<usize>() + separators
        }
    }

    /// The components, in order.
    pub fn components(&self) -> &[String] {
        &self.0
    }

    /// The serialized form, the inverse of [`Key::parse`]. No two keys have the same one. Commands, routes and logs use it.
    /// It is hashed and stored, so its bytes never change.
    pub fn escaped(&self) -> String {
        if self.0.is_empty() {
            return "/".to_owned();
        }
        let mut text = String::with_capacity(self.serialized_len());
        for (index, component) in self.0.iter().enumerate() {
            if index > 0 {
                text.push('/');
            }
            if component.is_empty() {
                text.push_str("\\0");
            }
            for c in component.chars() {
                if c == '\\' || c == '/' {
                    text.push('\\');
                }
                text.push(c);
            }
        }
        text
    }

    /// Parses the serialized form: components joined by `/`, with `\` as escape character and `\0` for an empty
    /// component.
    pub fn parse(text: &str) -> Result<Self, KeyError> {
        if text.is_empty() || text == "/" {
            return Ok(Self::empty());
        }
        let mut components = vec![String::new()];
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            let last = components.len() - 1;
            match c {
                '/' => components.push(String::new()),
                '\\' => match chars.next() {
                    // An empty component: the escape adds no character.
                    Some('0') => {}
                    Some(escaped) => components[last].push(escaped),
                    None => components[last].push('\\'),
                },
                other => components[last].push(other),
            }
        }
        Self::new(components)
    }

    /// Parses the value of `rvt-key` in a URL: components joined by `,`, with `\` to escape `\` and `,`, and `\0` for
    /// an empty component. Clients before 3.0 do not escape: a `\` before any other character stands for itself, and
    /// two adjacent commas enclose an empty component.
    ///
    /// # Errors
    /// See [`KeyError`].
    pub fn parse_in_url(text: &str) -> Result<Self, KeyError> {
        if text.is_empty() {
            return Ok(Self::empty());
        }
        let mut components = Vec::new();
        let mut rest = text;
        loop {
            let (component, behind) = first_in_url(rest);
            components.push(component);
            match behind {
                Some(behind) => rest = behind,
                None => return Self::new(components),
            }
        }
    }

    /// The value of `rvt-key` in a URL, before percent-encoding: the inverse of [`Key::parse_in_url`]. Empty for the
    /// empty key.
    pub fn in_url(&self) -> String {
        let written = |component: &String| match component.as_str() {
            "" => "\\0".to_owned(),
            other => other.replace('\\', "\\\\").replace(',', "\\,"),
        };
        self.0.iter().map(written).collect::<Vec<_>>().join(",")
    }
}

/// Splits off the first component of an `rvt-key`. Also returns the text after its comma.
fn first_in_url(text: &str) -> (String, Option<&str>) {
    let mut component = String::new();
    let mut chars = text.char_indices().peekable();
    let mut end = text.len();
    while let Some((at, c)) = chars.next() {
        match c {
            ',' => {
                end = at;
                break;
            }
            '\\' => {
                let escaped = chars.next_if(|(_, next)| matches!(next, '\\' | ','));
                component.push(escaped.map_or('\\', |(_, escaped)| escaped));
            }
            other => component.push(other),
        }
    }
    if &text[..end] == "\\0" {
        component.clear();
    }
    (component, text.get(end + 1..))
}

/// A key of one component is that text, which addresses the same actor again. Any other key is [`Key::escaped`].
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0[..] {
            [only] => f.write_str(only),
            _ => f.write_str(&self.escaped()),
        }
    }
}

/// The slot of an actor: xxh3-64 over length-prefixed parts, modulo [`Slot::COUNT`].
///
/// Hashed bytes: for namespace, actor name and each key component, its length as u32 little-endian, then its bytes.
pub fn slot_of(namespace: &str, name: &str, key: &Key) -> Slot {
    let parts = [namespace, name]
        .into_iter()
        .chain(key.0.iter().map(String::as_str));
    // The limits keep every part far below 4 GiB.
    let hash = joined(
        parts.map(str::as_bytes),
        |len| (len as u32).to_le_bytes(),
        xxhash_rust::xxh3::xxh3_64,
    );
    Slot((hash % u64::from(Slot::COUNT)) as u16)
}

/// A 128-bit identifier for a list of byte strings, the same in every process: the first half of SHA-256 over
/// length-prefixed parts.
///
/// Records are looked up by this identifier alone, so collisions must be infeasible. For a fast hash (xxh3) a collision
/// takes a minute to find, and would give access to actors of other users. The hash does not protect input that can be
/// guessed.
pub fn hash_128(parts: &[&[u8]]) -> u128 {
    let sha_256 = |bytes: &[u8]| ring::digest::digest(&ring::digest::SHA256, bytes);
    let digest = joined(parts.iter().copied(), |len| (len as u64).to_le_bytes(), sha_256);
    let half = digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes");
    u128::from_be_bytes(*half)
}

/// The hash of all parts, each behind its length. Short inputs need no allocation.
fn joined<'a, const N: usize, T>(
    parts: impl Iterator<Item = &'a [u8]> + Clone,
    length: impl Fn(usize) -> [u8; N],
    hash: impl FnOnce(&[u8]) -> T,
) -> T {
    let total = parts.clone().map(|part| N + part.len()).sum();
    let (mut short, mut long) = ([0; 128], Vec::new());
    let bytes = short.get_mut(..total).unwrap_or_else(|| {
        long.resize(total, 0);
        &mut long
    });
    let mut at = 0;
    for part in parts {
        bytes[at..at + N].copy_from_slice(&length(part.len()));
        bytes[at + N..][..part.len()].copy_from_slice(part);
        at += N + part.len();
    }
    hash(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn key(parts: &[&str]) -> Key {
        Key::new(parts.iter().copied()).unwrap()
    }

    #[test]
    fn serialized_keys_are_those_the_clients_write() {
        assert_eq!(key(&[]).escaped(), "/");
        assert_eq!(key(&["room", "a/b"]).escaped(), r"room/a\/b");
        assert_eq!(
            key(&["k", "a/b", "", r"c\d", "e,f"]).escaped(),
            r"k/a\/b/\0/c\\d/e,f"
        );
        assert_eq!(
            Key::parse(r"k/a\/b/\0/c\\d/e,f").unwrap(),
            key(&["k", "a/b", "", r"c\d", "e,f"])
        );
        assert_eq!(key(&[""]).escaped(), r"\0");
    }

    #[test]
    fn a_key_of_one_component_prints_as_it_is() {
        for text in ["ann", r"CORP\sam", "acme/eu", "/", "", r"\0"] {
            assert_eq!(key(&[text]).to_string(), text);
        }
        assert_eq!(key(&[r"CORP\sam"]).escaped(), r"CORP\\sam");
        assert_eq!(key(&["room", "a/b"]).to_string(), r"room/a\/b");
    }

    #[test]
    fn keys_in_urls_are_read_with_escapes_and_as_older_clients_write_them() {
        for (text, parts) in [
            ("a,b", &["a", "b"][..]),
            (r"a\,b", &["a,b"]),
            (r"a\\,b", &[r"a\", "b"]),
            (r"a\b", &[r"a\b"]),
            (r"a\\b", &[r"a\b"]),
            (r"a\", &[r"a\"]),
            (r"\0", &[""]),
            (r"x\0", &[r"x\0"]),
            (r"\\0", &[r"\0"]),
            ("a,", &["a", ""]),
            (r",\0,", &["", "", ""]),
            (",", &["", ""]),
            (r"k,a/b,\0,c\\d,e\,f", &["k", "a/b", "", r"c\d", "e,f"]),
            ("", &[]),
        ] {
            assert_eq!(Key::parse_in_url(text).unwrap(), key(parts), "{text}");
        }
        assert_eq!(
            key(&["k", "a/b", "", r"c\d", "e,f"]).in_url(),
            r"k,a/b,\0,c\\d,e\,f"
        );
        assert_eq!(key(&[]).in_url(), "");
    }

    #[test]
    fn a_key_over_its_limits_is_refused_with_its_length() {
        assert_eq!(
            Key::new(["a", &"x".repeat(1025)]),
            Err(KeyError::Component { index: 1, len: 1025 })
        );
        let parts = vec!["y".repeat(128); 8];
        assert_eq!(Key::new(parts), Err(KeyError::Whole { len: 8 * 128 + 7 }));
    }

    /// A change here moves every actor of every existing cluster. It must never be made.
    #[test]
    fn the_slot_of_a_key_never_changes() {
        assert_eq!(
            slot_of("default", "counter", &key(&["my-counter"])),
            Slot(GOLDEN[0])
        );
        assert_eq!(slot_of("default", "counter", &key(&[])), Slot(GOLDEN[1]));
        assert_eq!(slot_of("default", "room", &key(&["a", "b"])), Slot(GOLDEN[2]));
        assert_eq!(slot_of("default", "room", &key(&["ab", ""])), Slot(GOLDEN[3]));
        assert_eq!(slot_of("", "ü", &key(&["日本"])), Slot(GOLDEN[4]));
    }
    const GOLDEN: [u16; 5] = [556, 553, 866, 440, 978];

    /// A change here loses every actor of every existing cluster. The expected value is that of `sha256sum`.
    #[test]
    fn the_name_of_a_list_is_half_of_its_sha_256() {
        assert_eq!(hash_128(&[b"a", b"bc"]), GOLDEN_NAME);
        assert_ne!(hash_128(&[b"ab", b"c"]), GOLDEN_NAME);
    }
    const GOLDEN_NAME: u128 = 0x9a8a_cca1_b6c6_c0be_fd3f_bc75_6aed_625d;

    proptest! {
        #[test]
        fn every_key_survives_its_written_forms(parts in prop::collection::vec(r".{0,8}|[,/\\0]{0,4}", 0..6)) {
            let key = Key::new(parts).unwrap();
            prop_assert_eq!(key.serialized_len(), key.escaped().len());
            prop_assert_eq!(&Key::parse(&key.escaped()).unwrap(), &key);
            prop_assert_eq!(Key::parse_in_url(&key.in_url()).unwrap(), key);
        }
    }
}
