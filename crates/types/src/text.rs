//! Text from files, settings and other parties: decoding a file, cleaning a one-line setting, and showing untrusted
//! text on a terminal.
//!
//! Not here: reading the text, and validating its content.

use std::borrow::Cow;
use std::path::{Path, PathBuf};

/// Why the bytes of a file are not text. The message contains nothing from the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TextError {
    /// UTF-16 or UTF-32. Windows programs call it "Unicode".
    #[error("the file is saved as {encoding}: save it as UTF-8")]
    Encoding {
        /// The name of the encoding.
        encoding: &'static str,
    },
    /// The file uses a code page, or is binary.
    #[error("line {line} is not UTF-8: save the file as UTF-8")]
    NotUtf8 {
        /// The first invalid line, from 1.
        line: usize,
    },
}

/// Decodes the text of a file and removes a byte order mark.
///
/// # Errors
/// When the file uses another encoding than UTF-8.
pub fn decode(bytes: &[u8]) -> Result<&str, TextError> {
    let encoding = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Some("UTF-16"),
        // Without a byte order mark: UTF-16 text in ASCII characters has a zero in every pair of bytes.
        [0, 1..=255, 0, 1..=255, ..] | [1..=255, 0, 1..=255, 0, ..] => Some("UTF-16"),
        _ => None,
    };
    if let Some(encoding) = encoding {
        return Err(TextError::Encoding { encoding });
    }
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    std::str::from_utf8(bytes).map_err(|error| {
        let before = &bytes[..error.valid_up_to()];
        let line = 1 + before.iter().filter(|byte| **byte == b'\n').count();
        TextError::NotUtf8 { line }
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_as_editors_save_it_or_its_encoding_is_named() {
        assert_eq!(decode(b"\xef\xbb\xbfnode = 1\r\n"), Ok("node = 1\r\n"));
        assert_eq!(decode(b""), Ok(""));
        let wide = |order: fn(u16) -> [u8; 2], text: &str| -> Vec<u8> {
            text.encode_utf16().flat_map(order).collect()
        };
        for text in ["node = 1", "\u{feff}node = 1"] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let error = decode(&wide(order, text)).unwrap_err().to_string();
                assert!(
                    error.contains("UTF-16") && error.contains("save it as UTF-8"),
                    "{error}"
                );
            }
        }
        assert_eq!(decode(b"a\nb\nM\xfcnchen"), Err(TextError::NotUtf8 { line: 3 }));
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
