//! Text from files, settings and other parties: decoding a file, cleaning a one-line setting, and showing untrusted
//! text on a terminal.
//!
//! Not here: opening files, and validating their content.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, BufRead, Read};
use std::path::{Path, PathBuf};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// The text of a file, as [`Reader`] reads it.
///
/// # Errors
/// When it is not text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    io::read_to_string(Reader::new(bytes))
}

/// Reads a file in UTF-8, or in UTF-16 with a byte order mark, and gives UTF-8 without that mark. It replaces nothing: other bytes
/// are an error of the kind `InvalidData`, whose message contains nothing from the file.
pub struct Reader<R> {
    file: R,
    decoder: Decoder,
    /// Decoded, and not yet read.
    text: VecDeque<u8>,
    /// The line that is being decoded, from 1.
    line: usize,
    has_ended: bool,
}

impl<R: BufRead> Reader<R> {
    /// A reader of the file from its beginning.
    pub fn new(file: R) -> Self {
        Self {
            file,
            decoder: UTF_8.new_decoder(),
            text: VecDeque::new(),
            line: 1,
            has_ended: false,
        }
    }
}

impl<R: BufRead> Read for Reader<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.text.is_empty() && !self.has_ended {
            let (bytes, mut part) = (self.file.fill_buf()?, [0; 8192]);
            self.has_ended = bytes.is_empty();
            let (result, read, written) =
                self.decoder
                    .decode_to_utf8_without_replacement(bytes, &mut part, self.has_ended);
            self.file.consume(read);
            // No text has a zero. UTF-16 without its mark has many, and may be valid UTF-8.
            let zero = part[..written].iter().position(|byte| *byte == 0);
            let text = &part[..zero.unwrap_or(written)];
            self.line += text.iter().filter(|byte| **byte == b'\n').count();
            if zero.is_some() || matches!(result, DecoderResult::Malformed(..)) {
                let message = format!(
                    "line {} is not text in UTF-8, or in UTF-16 with a byte order mark: save the file as UTF-8",
                    self.line
                );
                return Err(io::Error::new(io::ErrorKind::InvalidData, message));
            }
            self.text.extend(text);
        }
        self.text.read(out)
    }
}

/// Cleans a one-line setting: removes white space, line ends and invisible characters around it, and the quotes that
/// only a shell would remove.
pub fn setting(text: &str) -> &str {
    let around =
        |c: char| c.is_whitespace() || c.is_control() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{2060}');
    let bare = text.trim_matches(around);
    for quote in ['"', '\''] {
        let inner = bare.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
        if let Some(inner) = inner.filter(|inner| !inner.contains(quote)) {
            return inner.trim_matches(around);
        }
    }
    bare
}

/// An address that is safe to show. Removes a token, as in `http://namespace:token@host:port`, also from an incomplete
/// address.
pub fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url
        .split_once("://")
        .map_or(("", url), |(scheme, rest)| (scheme, rest));
    let bare = rest.rsplit_once('@').map_or(rest, |(_, bare)| bare);
    let host = &bare[..bare.find('/').unwrap_or(bare.len())];
    // A port has at most five digits. Anything else may be a token.
    let is_port = |text: &str| text.len() <= 5 && text.bytes().all(|b| b.is_ascii_digit());
    let shown = match host.rsplit_once(':') {
        Some((host, port)) if !is_port(port) && !port.ends_with(']') => format!("{host}:..."),
        _ => bare.to_owned(),
    };
    match scheme {
        "" => shown,
        scheme => format!("{scheme}://{shown}"),
    }
}

/// Replaces a leading `~` by the home folder, for settings that no shell has expanded.
pub fn at_home(path: &Path, home: Option<PathBuf>) -> PathBuf {
    match (path.strip_prefix("~"), home) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path.to_owned(),
    }
}

/// Whether a character affects more of a terminal than its own position: control characters, line ends, and marks that
/// change the text direction.
fn acts(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}')
}

/// Escapes such characters as in JSON (`\n`, `\u001b`). The text then stays on one line and cannot affect the text
/// around it. JSON keeps its meaning.
pub fn visible(text: &str) -> Cow<'_, str> {
    visible_but(text, |_| false)
}

/// As [`visible`], but leaves the characters for which `own` returns true, such as the program's own line breaks.
pub fn visible_but(text: &str, own: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.chars().any(|c| acts(c) && !own(c)) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            c if !acts(c) || own(c) => shown.push(c),
            '\n' => shown.push_str("\\n"),
            '\r' => shown.push_str("\\r"),
            '\t' => shown.push_str("\\t"),
            // All escaped characters are below U+10000.
            c => shown.push_str(&format!("\\u{:04x}", u32::from(c))),
        }
    }
    Cow::Owned(shown)
}

/// The value of a field in a log line. It is in quotes, with escapes, if it could otherwise be taken for further fields or lines.
pub fn field(text: &str) -> Cow<'_, str> {
    match text.contains(|c: char| c.is_whitespace() || acts(c) || matches!(c, '"' | '=')) {
        true => Cow::Owned(format!("{text:?}")),
        false => Cow::Borrowed(text),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wide(order: fn(u16) -> [u8; 2], text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn a_file_is_read_as_editors_and_shells_save_it() {
        assert_eq!(decode(b"").unwrap(), "");
        let text = "zone = 'München 🦀'\r\n".repeat(1000);
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.clone().into_bytes(),
            wide(u16::to_le_bytes, &marked),
            wide(u16::to_be_bytes, &marked),
            marked.into_bytes(),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text);
            let byte_by_byte = Reader::new(io::BufReader::with_capacity(1, &bytes[..]));
            assert_eq!(io::read_to_string(byte_by_byte).unwrap(), text);
        }
    }

    #[test]
    fn a_file_that_is_not_text_is_refused_with_its_line() {
        for (bytes, line) in [
            (b"a\nb\nM\xfcnchen".to_vec(), 3),
            (b"a\ncut off \xc3".to_vec(), 2),
            (b"\xff\xfea\0\n\0\x3d\xd8b\0".to_vec(), 2),
            (b"\xff\xfe\0\0a\0\0\0".to_vec(), 1),
            (wide(u16::to_le_bytes, "KEY=a\n"), 1),
            ([&b"KEY=a\n"[..], &wide(u16::to_le_bytes, "URL=b\n")].concat(), 2),
        ] {
            let error = decode(&bytes).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("line {line} is not text")),
                "{bytes:?}: {error}"
            );
        }
    }

    #[test]
    fn setting_text_is_read_as_people_type_it() {
        for typed in [
            "a b",
            " a b\r\n",
            "\u{feff}a b",
            "\"a b\"\r",
            "'a b'",
            "\" a b \"",
            "a b\u{0}",
        ] {
            assert_eq!(setting(typed), "a b", "{typed:?}");
        }
        for kept in ["\"a\", \"b\"", "it's", "\"", "a\"", ""] {
            assert_eq!(setting(kept), kept);
        }
    }

    #[test]
    fn a_tilde_is_the_home_folder() {
        let home = |path: &str| at_home(Path::new(path), Some("/home/a".into()));
        assert_eq!(home("~/data"), Path::new("/home/a/data"));
        for kept in ["/~/data", "data/~", "~data"] {
            assert_eq!(home(kept), Path::new(kept));
        }
    }

    #[test]
    fn an_address_is_shown_without_its_token() {
        for (url, shown) in [
            ("http://shop:sesame@a:1/x", "http://a:1/x"),
            ("shop:ses@me@a:1", "a:1"),
            ("http://shop:sesame", "http://shop:..."),
            ("http://shop:123456", "http://shop:..."),
            ("http://[::1]:1", "http://[::1]:1"),
            ("http://[::1]", "http://[::1]"),
            ("10.0.0.1", "10.0.0.1"),
        ] {
            assert_eq!(without_credentials(url), shown);
        }
    }

    #[test]
    fn text_of_others_stays_one_line_and_harmless() {
        assert_eq!(
            visible("x\u{1b}[2Jy\nz\u{202e}\u{9b}"),
            "x\\u001b[2Jy\\nz\\u202e\\u009b"
        );
        for kept in ["Zoë 👩‍👩‍👧 שלום", "a\\b"] {
            assert!(matches!(visible(kept), Cow::Borrowed(_)), "{kept}");
        }
        assert_eq!(visible_but("a\nb\r", |c| c == '\n'), "a\nb\\r");
    }
}
