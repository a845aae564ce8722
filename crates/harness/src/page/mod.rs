//! The page of a run: one HTML file without scripts and without links to other files.
//!
//! Invariant: text from logs, errors and arguments is escaped.

mod picture;

pub use self::picture::{Second, Span, latency_by_rate, time_line};

/// Text as the content of an element. Control characters and marks that change its direction are shown as escapes.
pub fn escaped(text: impl ToString) -> String {
    let text = text.to_string();
    clinch_types::text::visible_but(&text, |c| matches!(c, '\n' | '\t'))
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

/// A table of texts, or a word that there are none.
pub fn table<const N: usize>(heads: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let heads = heads.map(|head| format!("<th>{head}</th>")).concat();
    let rows = rows.map(|row| {
        format!(
            "<tr>{}</tr>\n",
            row.map(|cell| format!("<td>{}</td>", escaped(cell))).concat()
        )
    });
    match rows.collect::<String>() {
        rows if rows.is_empty() => "<p>None.</p>\n".to_owned(),
        rows => format!("<table><tr>{heads}</tr>\n{rows}</table>\n"),
    }
}

/// The whole page. `body` is HTML.
pub fn document(title: &str, is_clean: bool, body: &str) -> String {
    let (title, class) = (escaped(title), if is_clean { "clean" } else { "broken" });
    format!(
        "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" content=\"width=device-width\">\
         <title>{title}</title><style>{}</style>\n<h1 class=\"{class}\">{title}</h1>\n{body}</html>\n",
        include_str!("page.css")
    )
}
