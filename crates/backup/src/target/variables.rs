//! Files with lines `NAME=value`, as people write them for a shell, for systemd or for Docker.
//!
//! Not here: escapes and the expansion of variables. A key may have `\` and `$`.

use clinch_types::text;

/// The name and the value in a line. A `#` after white space begins a comment, unless it is within quotes.
pub fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = text::setting(name);
    let name = match name.split_once(char::is_whitespace) {
        Some(("export" | "set" | "SET", name)) => name.trim_start(),
        _ => name,
    };
    (!name.starts_with(['#', ';'])).then(|| (name, quoted(value).unwrap_or_else(|| bare(value))))
}

/// The line that [`assignment`] reads as this name and value, with its line end.
pub fn line(name: &str, value: &str) -> String {
    let quote = match value {
        _ if assignment(&format!("{name}={value}")) == Some((name, value)) => "",
        _ if value.contains('\'') => "\"",
        _ => "'",
    };
    format!("{name}={quote}{value}{quote}\n")
}

fn quoted(value: &str) -> Option<&str> {
    [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')]
        .into_iter()
        .find_map(|(open, close)| {
            let (inner, rest) = value.trim_start().strip_prefix(open)?.split_once(close)?;
            let rest = text::setting(rest);
            (rest.is_empty() || rest.starts_with(['#', ';'])).then(|| inner.trim())
        })
}

fn bare(value: &str) -> &str {
    let mut before_marks = value.match_indices('#').map(|(at, _)| &value[..at]);
    text::setting(
        before_marks
            .find(|before| before.ends_with(char::is_whitespace))
            .unwrap_or(value),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assignment_drops_comments_and_quotes_but_no_part_of_a_key() {
        for (given, value) in [
            ("KEY=a/b= # Amy's, until=May", "a/b="),
            ("\u{feff} export\tKEY = a\t#old\r", "a"),
            ("SET KEY=a", "a"),
            ("KEY=\"a # b\" # \"new\"", "a # b"),
            ("export KEY='a';", "a"),
            ("KEY=“a”", "a"),
            ("KEY=\"it's #1\"", "it's #1"),
            ("KEY=#a#b$c\\;", "#a#b$c\\;"),
            ("KEY='a'b", "'a'b"),
            ("KEY= # none", ""),
        ] {
            assert_eq!(assignment(given), Some(("KEY", value)), "{given}");
            assert_eq!(assignment(&line("KEY", value)), Some(("KEY", value)));
        }
        assert_eq!(
            ["# KEY=a", " #export KEY=a", ";KEY=a", ""].map(assignment),
            [None; 4]
        );
    }
}
