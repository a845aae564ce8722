//! The runner's side of protocol 8, as far as the simulated runner needs it. It shares no code with the product.

/// A message that is being written.
#[derive(Default, Clone)]
pub(crate) struct Out(pub(crate) Vec<u8>);

impl Out {
    pub(crate) fn raw(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.0.extend_from_slice(bytes.as_ref());
        self
    }

    pub(crate) fn data(self, data: impl AsRef<[u8]>) -> Self {
        let data = data.as_ref();
        match data.len() {
            short @ ..0x80 => self.raw([short as u8]),
            long => self.raw([long as u8 | 0x80, u8::try_from(long >> 7).unwrap()]),
        }
        .raw(data)
    }

    /// An optional number that is there.
    pub(crate) fn some(self, number: u64) -> Self {
        self.raw([1]).raw(number.to_le_bytes())
    }

    /// A list of pages with the same content.
    pub(crate) fn pages(self, numbers: &[u32], page: &[u8]) -> Self {
        let list = self.raw([numbers.len() as u8]);
        numbers
            .iter()
            .fold(list, |list, number| list.raw(number.to_le_bytes()).data(page))
    }
}

/// The rest of a message that is being read.
pub(crate) struct In<'a>(pub(crate) &'a [u8]);

impl In<'_> {
    pub(crate) fn take<const N: usize>(&mut self) -> [u8; N] {
        let (first, rest) = self.0.split_first_chunk().unwrap();
        self.0 = rest;
        *first
    }

    pub(crate) fn byte(&mut self) -> u8 {
        self.take::<1>()[0]
    }

    pub(crate) fn u32(&mut self) -> u32 {
        u32::from_le_bytes(self.take())
    }

    pub(crate) fn u64(&mut self) -> u64 {
        u64::from_le_bytes(self.take())
    }

    pub(crate) fn data(&mut self) -> Vec<u8> {
        let len = match usize::from(self.byte()) {
            short @ ..0x80 => short,
            low => low & 0x7f | usize::from(self.byte()) << 7,
        };
        self.0.split_off(..len).unwrap().to_vec()
    }

    pub(crate) fn text(&mut self) -> String {
        String::from_utf8(self.data()).unwrap()
    }
}

/// The first message of a runner with one actor name.
pub(crate) fn hello(name: &str, is_durable: bool) -> Out {
    let names = &[name, "clinch.durable"][..=usize::from(is_durable)];
    let list = Out::default().raw([0, 1, names.len() as u8]);
    names
        .iter()
        .fold(list, |list, name| list.data(name).data("{}"))
        .raw([0])
}

/// The beginning of a request about SQLite.
pub(crate) fn sqlite(tag: u8, number: u32, actor: &str) -> Out {
    Out::default().raw([tag]).raw(number.to_le_bytes()).data(actor)
}

/// The request for the pages 1 to 3.
pub(crate) fn get_pages(number: u32, actor: &str, generation: u32) -> Out {
    let pages = [1_u32, 2, 3].map(u32::to_le_bytes).concat();
    sqlite(7, number, actor)
        .raw([3])
        .raw(pages)
        .some(generation.into())
        .raw([0])
}
