//! The W3C trace context, which names one span of a trace.
//!
//! Not here: making spans (`clinch-actor`), exporting them (`clinch-server`).

use std::fmt;

/// A trace id, a span id and flags. Neither id is zero. Its text is the value of the header `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceContext([u8; 25]);

impl TraceContext {
    /// `None` if an id is zero.
    pub fn new(trace_id: u128, span_id: u64, flags: u8) -> Option<Self> {
        let mut bytes = [flags; 25];
        bytes[..16].copy_from_slice(&trace_id.to_be_bytes());
        bytes[16..24].copy_from_slice(&span_id.to_be_bytes());
        Self::from_bytes(bytes)
    }

    /// Reads [`CallRequest::trace`](crate::CallRequest::trace). `None` if an id is zero.
    pub fn from_bytes(bytes: [u8; 25]) -> Option<Self> {
        let context = Self(bytes);
        (context.trace_id() != 0 && context.span_id() != 0).then_some(context)
    }

    /// Reads `00-TRACE-SPAN-FLAGS`.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        parts.next().filter(|version| version.len() == 2)?;
        let mut hex = |digits: usize| {
            // The standard allows lower case only.
            let is_hex = |part: &&str| part.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
            let part = parts.next().filter(|part| part.len() == digits).filter(is_hex)?;
            u128::from_str_radix(part, 16).ok()
        };
        Self::new(hex(32)?, hex(16)?.try_into().ok()?, hex(2)?.try_into().ok()?)
    }

    /// Its form in a request.
    pub fn to_bytes(self) -> [u8; 25] {
        self.0
    }

    /// The id of the trace.
    pub fn trace_id(self) -> u128 {
        u128::from_be_bytes(std::array::from_fn(|at| self.0[at]))
    }

    /// The id of the span.
    pub fn span_id(self) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|at| self.0[16 + at]))
    }

    /// The flags.
    pub fn flags(self) -> u8 {
        self.0[24]
    }

    /// Whether the span is recorded.
    pub fn is_sampled(self) -> bool {
        self.flags() & 1 == 1
    }
}

impl fmt::Display for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span, flags) = (self.trace_id(), self.span_id(), self.flags());
        write!(f, "00-{trace:032x}-{span:016x}-{flags:02x}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_context_keeps_its_text_and_needs_both_ids() {
        let text = "00-0af7651916cd43dd8448eb211c80319c-00ad6b7169203331-01";
        let context = TraceContext::parse(text).unwrap();
        assert_eq!((context.to_string().as_str(), context.is_sampled()), (text, true));
        assert_eq!(TraceContext::from_bytes(context.to_bytes()), Some(context));
        for wrong in [
            text.replace("00ad6b7169203331", "0000000000000000"),
            text.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
            text.replace("-01", "-+1"),
            text.to_uppercase(),
        ] {
            assert_eq!(TraceContext::parse(&wrong), None, "{wrong}");
        }
    }
}
