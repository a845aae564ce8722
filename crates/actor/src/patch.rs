//! Patches: the difference between two encodings of a state, or of a page of SQL.
//!
//! A patch is a sequence of steps. Each step skips bytes of the old encoding, copies the next ones, and adds bytes of its own. It is
//! stored as the three lengths (LEB128), followed by the added bytes.
//!
//! Invariant: steps only go forward, so a result is never longer than the old encoding and the patch together. Finding a patch takes
//! time in proportion to the length of the encodings.
//! Not here: which patches are stored (`database::patching`, and `store::states` in `clinch-shard`).

use memchr::memmem;

/// Lengths of the equal runs that end a change, in the order in which they are tried. In a list of similar records, a short run is often
/// found in the wrong record. So short runs are only looked for between long ones.
const ANCHORS: [usize; 2] = [128, 12];
/// How far behind the start of a change the first run is looked for. Each further attempt goes four times as far.
const REACH_FIRST: usize = 16;
/// Bytes that are compared at once.
const BLOCK: usize = 256;

/// The bytes are no patch of this encoding.
#[derive(Debug, PartialEq, Eq)]
pub struct Misfit;

/// The patch that turns `old` into `new`. `None` if it would be longer than `max`.
pub fn diff(old: &[u8], new: &[u8], max: usize) -> Option<Vec<u8>> {
    let mut writer = Writer {
        new,
        max,
        out: Vec::new(),
        old_at: 0,
        new_at: 0,
        copied: (0, 0),
    };
    writer.compare((old, 0), (new, 0), &ANCHORS)?;
    writer.end_step(new.len())?;
    Some(writer.out)
}

/// Writes the steps of a patch.
struct Writer<'a> {
    new: &'a [u8],
    max: usize,
    out: Vec<u8>,
    /// Where the last copy ends, in each encoding.
    old_at: usize,
    new_at: usize,
    /// What the open step skips and copies.
    copied: (usize, usize),
}

impl Writer<'_> {
    /// Finds the equal runs in two parts. Each part comes with its position in its encoding.
    fn compare(&mut self, old: (&[u8], usize), new: (&[u8], usize), anchors: &[usize]) -> Option<()> {
        let Some((&anchor, shorter)) = anchors.split_first() else {
            return Some(());
        };
        let ((mut old, mut old_at), (mut new, mut new_at)) = (old, new);
        let head = equal_start(old, new);
        self.copy(old_at, new_at, head)?;
        (old, old_at, new, new_at) = (&old[head..], old_at + head, &new[head..], new_at + head);
        let tail = equal_end(old, new);
        (old, new) = (&old[..old.len() - tail], &new[..new.len() - tail]);
        while let Some((mut from, mut to)) = find_run(old, new, anchor) {
            let before = equal_end(&old[..from], &new[..to]);
            (from, to) = (from - before, to - before);
            let len = equal_start(&old[from..], &new[to..]);
            self.compare((&old[..from], old_at), (&new[..to], new_at), shorter)?;
            self.copy(old_at + from, new_at + to, len)?;
            (old, old_at) = (&old[from + len..], old_at + from + len);
            (new, new_at) = (&new[to + len..], new_at + to + len);
        }
        self.compare((old, old_at), (new, new_at), shorter)?;
        self.copy(old_at + old.len(), new_at + new.len(), tail)
    }

    /// Notes an equal run.
    fn copy(&mut self, old_at: usize, new_at: usize, len: usize) -> Option<()> {
        if len > 0 {
            self.end_step(new_at)?;
            self.copied = (old_at - self.old_at, len);
            (self.old_at, self.new_at) = (old_at + len, new_at + len);
        }
        Some(())
    }

    /// Writes the open step, which adds the new bytes up to `until`.
    fn end_step(&mut self, until: usize) -> Option<()> {
        let ((skip, copy), added) = (self.copied, &self.new[self.new_at..until]);
        if copy + added.len() == 0 {
            return Some(());
        }
        for mut number in [skip, copy, added.len()] {
            while number >= 0x80 {
                self.out.push(number as u8 | 0x80);
                number >>= 7;
            }
            self.out.push(number as u8);
        }
        (self.out.len() + added.len() <= self.max).then(|| self.out.extend_from_slice(added))
    }
}

/// The positions of `len` equal bytes near the starts of both parts. The work grows with the distance from there.
fn find_run(old: &[u8], new: &[u8], len: usize) -> Option<(usize, usize)> {
    let last = new.len().checked_sub(len)?;
    let mut reach = REACH_FIRST;
    loop {
        let far = reach.min(last);
        if old.get(far..far + len) == Some(&new[far..far + len]) {
            return Some((far, far));
        }
        let window = &old[..old.len().min(2 * reach + len)];
        // The near run follows a deletion, and the far one an insertion.
        for to in [REACH_FIRST.min(last), far] {
            if let Some(from) = memmem::find(window, &new[to..to + len]) {
                return Some((from, to));
            }
        }
        if reach >= old.len().max(new.len()) {
            return None;
        }
        reach *= 4;
    }
}

/// How many bytes at the starts are equal.
fn equal_start(one: &[u8], two: &[u8]) -> usize {
    let blocks = std::iter::zip(one.as_chunks::<BLOCK>().0, two.as_chunks::<BLOCK>().0);
    let whole = blocks.take_while(|(one, two)| one == two).count() * BLOCK;
    let bytes = one[whole..].iter().zip(&two[whole..]);
    whole + bytes.take_while(|(one, two)| one == two).count()
}

/// How many bytes at the ends are equal.
fn equal_end(one: &[u8], two: &[u8]) -> usize {
    let blocks = one.rchunks_exact(BLOCK).zip(two.rchunks_exact(BLOCK));
    let whole = blocks.take_while(|(one, two)| one == two).count() * BLOCK;
    let bytes = one[..one.len() - whole].iter().rev();
    let bytes = bytes.zip(two[..two.len() - whole].iter().rev());
    whole + bytes.take_while(|(one, two)| one == two).count()
}

/// An encoding as pieces of a base and of patches. Applying a patch copies no bytes.
pub struct Pieces<'a>(Vec<&'a [u8]>);

impl<'a> Pieces<'a> {
    /// An encoding without patches.
    pub fn of(base: &'a [u8]) -> Self {
        Self(vec![base])
    }

    /// The encoding after a patch.
    ///
    /// # Errors
    /// When the patch is cut off, or reads beyond the end.
    pub fn patched(self, mut patch: &'a [u8]) -> Result<Self, Misfit> {
        let mut out = Vec::with_capacity(self.0.len() + 4);
        let (mut old, mut piece) = (self.0.into_iter(), &[][..]);
        while !patch.is_empty() {
            let (skip, copy, add) = (number(&mut patch)?, number(&mut patch)?, number(&mut patch)?);
            for (mut left, is_kept) in [(skip, false), (copy, true)] {
                while left > 0 {
                    if piece.is_empty() {
                        piece = old.next().ok_or(Misfit)?;
                    }
                    let taken = piece.split_off(..left.min(piece.len())).ok_or(Misfit)?;
                    left -= taken.len();
                    out.extend(is_kept.then_some(taken));
                }
            }
            out.extend(Some(patch.split_off(..add).ok_or(Misfit)?).filter(|added| !added.is_empty()));
        }
        Ok(Self(out))
    }

    /// Whether the pieces are these bytes.
    pub fn is(&self, bytes: &[u8]) -> bool {
        let rest = self
            .0
            .iter()
            .try_fold(bytes, |rest, piece| rest.strip_prefix(*piece));
        rest.is_some_and(<[u8]>::is_empty)
    }

    /// The encoding.
    pub fn join(&self) -> Vec<u8> {
        self.0.concat()
    }
}

/// Takes a number of at most 28 bits from the start.
fn number(bytes: &mut &[u8]) -> Result<usize, Misfit> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        let byte = bytes.split_off_first().ok_or(Misfit)?;
        number |= usize::from(byte & 0x7F) << shift;
        if *byte < 0x80 {
            return Ok(number);
        }
    }
    Err(Misfit)
}
