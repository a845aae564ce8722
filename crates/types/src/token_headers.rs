//! The headers in which a gateway tells the owner of an actor about the token of a call.
//!
//! Invariant: no caller can set [`SUBJECT`]. The others only take rights away, so a caller that sets them gains nothing.
//! Not here: checking tokens (`clinch-gateway`), refusing a call (`clinch-shard`).

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

use crate::ClientContext;

/// The subject of a scoped token, as [`escaped`] writes it.
pub const SUBJECT: &str = "x-clinch-subject";
/// The token allows this action only if it takes `&self`.
pub const READ_ONLY: &str = "x-clinch-read-only";
/// A publishable or scoped token has sent this message.
pub const UNTRUSTED: &str = "x-clinch-untrusted";

/// Escaped in a subject, with all that is not ASCII: the headers of JavaScript cannot hold other text.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

/// A subject in printable ASCII.
pub fn escaped(subject: &str) -> String {
    utf8_percent_encode(subject, ESCAPED).to_string()
}

impl ClientContext {
    /// The subject of its scoped token.
    pub fn subject(&self) -> Option<String> {
        let (_, value) = self.headers.iter().find(|(name, _)| name == SUBJECT)?;
        Some(percent_decode_str(value).decode_utf8_lossy().into_owned())
    }

    /// Adds a header without content, such as [`READ_ONLY`] or [`UNTRUSTED`].
    pub fn mark(&mut self, header: &str) {
        self.headers.push((header.to_owned(), "1".to_owned()));
    }

    /// Whether it has this header.
    pub fn is_marked(&self, header: &str) -> bool {
        self.headers.iter().any(|(name, _)| name == header)
    }
}
