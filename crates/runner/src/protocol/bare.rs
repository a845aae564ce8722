//! The primitives of the BARE encoding, for the messages of runners and of clients.
//!
//! Invariant: a number has at most 64 bits, a length does not exceed the rest of its message, and the items of a list are limited.

/// Why bytes are not a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each message describes its variant")]
pub enum Malformed {
    #[error("the message ends early, after {0} bytes")]
    Short(usize),
    #[error("a length is not a 64-bit number")]
    Length,
    #[error("{what} has no case {tag}")]
    Tag { what: &'static str, tag: u8 },
    #[error("a byte is {0}, and must be 0 or 1")]
    Bool(u8),
    #[error("a text is not UTF-8")]
    Utf8,
    #[error("a list has {0} items, at most {ITEMS_MAX} are allowed")]
    Items(usize),
    #[error("{0} bytes after the end of the message")]
    Trailing(usize),
}

/// Most items of a list. An item takes more memory than bytes.
const ITEMS_MAX: usize = 1 << 18;

pub(crate) type Read<T> = Result<T, Malformed>;

/// Decodes a message from start to end.
pub struct Reader<'a> {
    rest: &'a [u8],
    total: usize,
}

impl<'a> Reader<'a> {
    /// Begins at the first byte.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            rest: bytes,
            total: bytes.len(),
        }
    }

    /// Fails if bytes are left.
    pub fn end(&self) -> Read<()> {
        match self.rest.len() {
            0 => Ok(()),
            extra => Err(Malformed::Trailing(extra)),
        }
    }

    /// The number of bytes that have been read.
    pub(crate) fn offset(&self) -> usize {
        self.total - self.rest.len()
    }

    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (bytes, rest) = self
            .rest
            .split_first_chunk()
            .ok_or(Malformed::Short(self.total))?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// One byte.
    pub fn u8(&mut self) -> Read<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Two bytes in little endian.
    pub fn u16(&mut self) -> Read<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// Four bytes in little endian.
    pub fn u32(&mut self) -> Read<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Eight bytes in little endian.
    pub fn u64(&mut self) -> Read<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(crate) fn i64(&mut self) -> Read<i64> {
        self.array().map(i64::from_le_bytes)
    }

    /// A byte that is 0 or 1.
    pub fn bool(&mut self) -> Read<bool> {
        match self.u8()? {
            tag @ 2.. => Err(Malformed::Bool(tag)),
            tag => Ok(tag == 1),
        }
    }

    /// A number in LEB128.
    pub fn uint(&mut self) -> Read<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            // The tenth byte holds the last bit of 64.
            if shift == 63 && byte > 1 {
                break;
            }
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed::Length)
    }

    /// A length, which is at most that of the rest.
    fn len(&mut self) -> Read<usize> {
        match usize::try_from(self.uint()?) {
            Ok(len) if len <= self.rest.len() => Ok(len),
            _ => Err(Malformed::Short(self.total)),
        }
    }

    /// Bytes after their length.
    pub fn slice(&mut self) -> Read<&'a [u8]> {
        let len = self.len()?;
        let (data, rest) = self.rest.split_at(len);
        self.rest = rest;
        Ok(data)
    }

    pub(crate) fn data(&mut self) -> Read<Vec<u8>> {
        self.slice().map(<[u8]>::to_vec)
    }

    pub(crate) fn text(&mut self) -> Read<String> {
        self.str().map(str::to_owned)
    }

    /// Text after its length.
    pub fn str(&mut self) -> Read<&'a str> {
        std::str::from_utf8(self.slice()?).map_err(|_| Malformed::Utf8)
    }

    /// Whether there is a value, and then the value.
    pub fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<Option<T>> {
        self.bool()?.then(|| read(self)).transpose()
    }

    /// Items after their number.
    pub fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        match self.len()? {
            len @ ..=ITEMS_MAX => (0..len).map(|_| read(self)).collect(),
            len => Err(Malformed::Items(len)),
        }
    }

    pub(crate) fn map(&mut self) -> Read<Vec<(String, String)>> {
        self.list(|r| Ok((r.text()?, r.text()?)))
    }
}

/// A message that is being written.
#[derive(Default)]
pub struct Writer(pub Vec<u8>);

impl Writer {
    /// Bytes without a length: tags, and numbers in little endian.
    pub fn raw(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.extend_from_slice(bytes.as_ref());
        self
    }

    /// The case of a union.
    pub fn tag(&mut self, tag: u8) -> &mut Self {
        self.raw([tag])
    }

    /// A byte that is 0 or 1.
    pub fn bool(&mut self, value: bool) -> &mut Self {
        self.tag(value.into())
    }

    /// A number in LEB128.
    pub fn uint(&mut self, mut value: u64) -> &mut Self {
        while value >= 0x80 {
            self.tag(value as u8 | 0x80);
            value >>= 7;
        }
        self.tag(value as u8)
    }

    /// Bytes or text, with their length.
    pub fn data(&mut self, data: impl AsRef<[u8]>) -> &mut Self {
        self.uint(data.as_ref().len() as u64).raw(data)
    }

    /// Whether there is a value, and then the value.
    pub fn optional<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self.tag(1), value),
            None => self.tag(0),
        }
    }

    /// Items, with their number.
    pub fn list<T>(
        &mut self,
        items: &[T],
        write: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        items.iter().fold(self.uint(items.len() as u64), write)
    }

    pub(crate) fn map(&mut self, pairs: &[(String, String)]) -> &mut Self {
        self.list(pairs, |w, (name, value)| w.data(name).data(value))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn list_has_a_limit_of_items() {
        let read = |items: usize| {
            let mut out = Writer::default();
            out.data(vec![0; items]);
            Reader::new(&out.0).list(Reader::u8).map(|list| list.len())
        };
        assert_eq!(read(ITEMS_MAX), Ok(ITEMS_MAX));
        assert_eq!(read(ITEMS_MAX + 1), Err(Malformed::Items(ITEMS_MAX + 1)));
    }

    proptest! {
        #[test]
        fn numbers_survive(value in any::<u64>()) {
            let mut out = Writer::default();
            let mut reader = Reader::new(&out.uint(value).0);
            prop_assert_eq!((reader.uint(), reader.end()), (Ok(value), Ok(())));
        }
    }
}
