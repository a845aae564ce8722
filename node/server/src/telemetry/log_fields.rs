//! The fields of a log line.
//!
//! Invariant: a value is one word, or one text in quotes. So no text of a user imitates other fields, whoever logs it, and however.
//! Not here: keeping an event on one line (`log`).

use std::error::Error;
use std::fmt;

use clinch_types::text;
use tracing::field::{Field, Visit};
use tracing_subscriber::field::{RecordFields, VisitOutput as _};
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};

/// The usual format of fields, with quotes where a value needs them.
pub(super) struct QuotedFields;

impl<'w> FormatFields<'w> for QuotedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut visitor = Quoting(DefaultVisitor::new(writer, true));
        fields.record(&mut visitor);
        visitor.0.finish()
    }
}

struct Quoting<'w>(DefaultVisitor<'w>);

impl Visit for Quoting<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.record_str(field, value);
    }

    fn record_error(&mut self, field: &Field, value: &(dyn Error + 'static)) {
        let chain = std::iter::successors(Some(value), |&error| error.source());
        let texts: Vec<String> = chain.map(ToString::to_string).collect();
        self.0.record_str(field, &texts.join(": "));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0.record_debug(field, value);
            return;
        }
        let value = format!("{value:?}");
        let shown = match is_quoted(&value) {
            true => text::visible(&value),
            false => text::field(&value),
        };
        self.0.record_debug(field, &format_args!("{shown}"));
    }
}

/// Whether a value is one text in quotes, as `Debug` writes a string.
fn is_quoted(value: &str) -> bool {
    let Some(mut rest) = value.strip_prefix('"').map(str::chars) else {
        return false;
    };
    while let Some(c) = rest.next() {
        match c {
            '\\' => _ = rest.next(),
            '"' => return rest.as_str().is_empty(),
            _ => {}
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Seek as _};
    use std::sync::Arc;

    use super::*;

    fn line_of(log: impl FnOnce()) -> String {
        let (file, mut line) = (Arc::new(tempfile::tempfile().unwrap()), String::new());
        let subscriber = tracing_subscriber::fmt()
            .with_ansi(false)
            .with_writer(file.clone())
            .fmt_fields(QuotedFields)
            .finish();
        tracing::subscriber::with_default(subscriber, log);
        (&*file).rewind().unwrap();
        (&*file).read_to_string(&mut line).unwrap();
        line
    }

    #[test]
    fn no_value_imitates_fields_or_lines() {
        for (key, shown) in [
            ("harbour/2", "harbour/2"),
            ("a action=pay", r#""a action=pay""#),
            ("a\nERROR", r#""a\nERROR""#),
            ("a\u{1b}[2K", r#""a\u{1b}[2K""#),
            (r#""a" action="pay""#, r#""\"a\" action=\"pay\"""#),
            (r#""a\""#, r#""\"a\\\"""#),
            (r#""a b""#, r#""a b""#),
        ] {
            let line = line_of(|| crate::info!(%key, tries = 3, "it is slow"));
            assert!(
                line.ends_with(&format!("it is slow key={shown} tries=3\n")),
                "{line}"
            );
        }
    }
}
