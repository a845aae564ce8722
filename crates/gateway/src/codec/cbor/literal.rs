//! JSON texts that the JSON library would refuse or change although they have a meaning: with a byte order mark, with
//! unpaired surrogates, with integers beyond 2^53.

use std::borrow::Cow;
use std::str;

use super::bignum::from_decimal;
use super::{CborError, SAFE_MAX};

/// An integer with at least as many digits may be beyond 2^53.
const LONG: usize = 16;
/// An integer with at least as many digits may be beyond the largest float.
const HUGE: usize = 309;
/// Some editors on Windows write this in front of a text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The kind of client that wrote a JSON text. It decides what a long integer means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    /// Every integer has the value of its digits.
    Any,
    /// An integer with the digits that JavaScript prints for a number is that number: it prints 2^60 as
    /// 1152921504606847000.
    JavaScript,
}

/// Reads JSON. If that fails, reads it again with unpaired surrogates replaced, which JavaScript writes when a text is
/// cut in the middle of a character.
pub(super) fn mending<T>(
    json: &[u8],
    read: impl Fn(&[u8]) -> serde_json::Result<T>,
) -> serde_json::Result<T> {
    let json = json.strip_prefix(BYTE_ORDER_MARK).unwrap_or(json);
    read(json).or_else(|error| match mended(json) {
        Some(mended) => read(&mended),
        None => Err(error),
    })
}

/// The text with U+FFFD for every unpaired surrogate; `None` if there is none.
fn mended(json: &[u8]) -> Option<Vec<u8>> {
    let unit = |at: usize| {
        let digits = json.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()
    };
    let (mut out, mut at) = (None, 0);
    while at < json.len() {
        at += match (json[at], unit(at)) {
            (b'\\', Some(0xd800..=0xdbff)) if matches!(unit(at + 6), Some(0xdc00..=0xdfff)) => 12,
            (b'\\', Some(0xd800..=0xdfff)) => {
                let out = out.get_or_insert_with(|| json.to_vec());
                out[at + 2..at + 6].copy_from_slice(b"fffd");
                6
            }
            (b'\\', _) => 2,
            _ => 1,
        };
    }
    out
}

/// The numbers of a JSON text, one after the other, as they are written.
pub(super) struct Numbers<'j> {
    /// The part behind the current number; empty from the start if the text has no long integer.
    rest: &'j [u8],
    writer: Writer,
}

impl<'j> Numbers<'j> {
    pub(super) fn of(json: &'j [u8], writer: Writer) -> Self {
        let mut runs = json.split(|byte| !byte.is_ascii_digit());
        let has_long = runs.any(|digits| digits.len() >= LONG);
        let rest = if has_long { json } else { &[] };
        Self { rest, writer }
    }

    /// The text for the JSON library, which refuses an integer beyond the largest float. Each is replaced by a zero and blanks, so that
    /// errors keep their columns. Call it before the first number is read.
    pub(super) fn masked(&self, json: &'j [u8]) -> Cow<'j, [u8]> {
        let (mut masked, mut numbers) = (Cow::Borrowed(json), Self { ..*self });
        while !numbers.rest.is_empty() {
            let number = numbers.next();
            let digits = number.strip_prefix('-').unwrap_or(number);
            if digits.len() >= HUGE
                && !digits.starts_with('0')
                && digits.bytes().all(|byte| byte.is_ascii_digit())
            {
                let end = json.len() - numbers.rest.len();
                let place = &mut masked.to_mut()[end - digits.len()..end];
                place.fill(b' ');
                place[0] = b'0';
            }
        }
        masked
    }

    /// Advances to the next number, and writes it if it is an integer that a float would round.
    pub(super) fn next_if_long(&mut self, out: &mut Vec<u8>) -> Result<bool, CborError> {
        let number = self.next();
        let digits = number.strip_prefix('-').unwrap_or(number);
        let is_long = digits.len() >= LONG
            && digits.bytes().all(|byte| byte.is_ascii_digit())
            && digits.parse::<u64>().map_or(true, |value| value > SAFE_MAX);
        if !is_long || (self.writer == Writer::JavaScript && is_rounded(number)) {
            return Ok(false);
        }
        from_decimal(number, out).map(|()| true)
    }

    /// The next number; empty after the last.
    fn next(&mut self) -> &'j str {
        let mut at = 0;
        let begins = |byte: u8| byte == b'-' || byte.is_ascii_digit();
        while self.rest.get(at).is_some_and(|byte| !begins(*byte)) {
            at += match self.rest[at] {
                b'"' => text_len(&self.rest[at..]),
                _ => 1,
            };
        }
        let rest = self.rest.get(at..).unwrap_or_default();
        let is_part = |byte: &u8| byte.is_ascii_digit() || matches!(byte, b'-' | b'+' | b'.' | b'e' | b'E');
        let len = rest.iter().take_while(|byte| is_part(byte)).count();
        self.rest = &rest[len..];
        str::from_utf8(&rest[..len]).unwrap_or_default()
    }
}

/// The length of the string at the start of `json`, with its quotes.
fn text_len(json: &[u8]) -> usize {
    let mut at = 1;
    while let Some(byte) = json.get(at) {
        at += match byte {
            b'"' => return at + 1,
            b'\\' => 2,
            _ => 1,
        };
    }
    json.len()
}

/// Whether JavaScript prints the number nearest to this integer with the same digits.
fn is_rounded(integer: &str) -> bool {
    // From here on JavaScript prints an exponent.
    const EXPONENT_FROM: f64 = 1e21;
    let value = integer.parse::<f64>().unwrap_or(f64::INFINITY);
    value.abs() < EXPONENT_FROM && value.to_string() == integer
}
