//! The primitives of the BARE encoding.

/// Why bytes are not a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Malformed {
    #[error("the message ends early")]
    Short,
    #[error("{what} has no case {tag}")]
    Tag { what: &'static str, tag: u8 },
    #[error("a text is not UTF-8")]
    Utf8,
    #[error("a list has {0} items, at most {ITEMS_MAX} are allowed")]
    Items(usize),
    #[error("{0} bytes follow the end of the message")]
    Trailing(usize),
}

/// Most items of a list. An item takes more memory than bytes.
const ITEMS_MAX: usize = 1 << 18;

pub(super) type Read<T> = Result<T, Malformed>;

/// The rest of a message.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    fn array<const N: usize>(&mut self) -> Read<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or(Malformed::Short)?;
        self.0 = rest;
        Ok(*bytes)
    }

    pub(super) fn u8(&mut self) -> Read<u8> {
        self.array().map(u8::from_le_bytes)
    }

    pub(super) fn u16(&mut self) -> Read<u16> {
        self.array().map(u16::from_le_bytes)
    }

    pub(super) fn u32(&mut self) -> Read<u32> {
        self.array().map(u32::from_le_bytes)
    }

    pub(super) fn u64(&mut self) -> Read<u64> {
        self.array().map(u64::from_le_bytes)
    }

    pub(super) fn i64(&mut self) -> Read<i64> {
        self.array().map(i64::from_le_bytes)
    }

    pub(super) fn bool(&mut self) -> Read<bool> {
        match self.u8()? {
            tag @ 2.. => Err(Malformed::Tag { what: "a bool", tag }),
            tag => Ok(tag == 1),
        }
    }

    /// A length, which is at most that of the rest.
    fn len(&mut self) -> Read<usize> {
        let mut len = 0;
        for shift in [0, 7, 14, 21] {
            let byte = self.u8()?;
            len |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 && len <= self.0.len() {
                return Ok(len);
            } else if byte < 0x80 {
                break;
            }
        }
        Err(Malformed::Short)
    }

    pub(super) fn slice(&mut self) -> Read<&'a [u8]> {
        let len = self.len()?;
        let (data, rest) = self.0.split_at(len);
        self.0 = rest;
        Ok(data)
    }

    pub(super) fn data(&mut self) -> Read<Vec<u8>> {
        self.slice().map(<[u8]>::to_vec)
    }

    pub(super) fn text(&mut self) -> Read<String> {
        String::from_utf8(self.data()?).map_err(|_| Malformed::Utf8)
    }

    pub(super) fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<Option<T>> {
        self.bool()?.then(|| read(self)).transpose()
    }

    pub(super) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Read<T>) -> Read<Vec<T>> {
        match self.len()? {
            len @ ..=ITEMS_MAX => (0..len).map(|_| read(self)).collect(),
            len => Err(Malformed::Items(len)),
        }
    }

    pub(super) fn map(&mut self) -> Read<Vec<(String, String)>> {
        self.list(|r| Ok((r.text()?, r.text()?)))
    }
}

/// A message that is being written.
#[derive(Default)]
pub(super) struct Writer(pub(super) Vec<u8>);

impl Writer {
    /// Bytes without a length: tags, and numbers in little endian.
    pub(super) fn raw(&mut self, bytes: impl AsRef<[u8]>) -> &mut Self {
        self.0.extend_from_slice(bytes.as_ref());
        self
    }

    pub(super) fn tag(&mut self, tag: u8) -> &mut Self {
        self.raw([tag])
    }

    pub(super) fn bool(&mut self, value: bool) -> &mut Self {
        self.tag(value.into())
    }

    fn len(&mut self, mut len: usize) -> &mut Self {
        while len >= 0x80 {
            self.tag(len as u8 | 0x80);
            len >>= 7;
        }
        self.tag(len as u8)
    }

    /// Bytes or text, with their length.
    pub(super) fn data(&mut self, data: impl AsRef<[u8]>) -> &mut Self {
        self.len(data.as_ref().len()).raw(data)
    }

    pub(super) fn optional<T>(
        &mut self,
        value: Option<T>,
        write: impl FnOnce(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        match value {
            Some(value) => write(self.tag(1), value),
            None => self.tag(0),
        }
    }

    pub(super) fn list<T>(
        &mut self,
        items: &[T],
        write: impl for<'w> Fn(&'w mut Self, &T) -> &'w mut Self,
    ) -> &mut Self {
        items.iter().fold(self.len(items.len()), write)
    }

    pub(super) fn map(&mut self, pairs: &[(String, String)]) -> &mut Self {
        self.list(pairs, |w, (name, value)| w.data(name).data(value))
    }
}
