//! The output on the terminal: lines, tables, and a progress line that is updated in place.
//!
//! Invariants: control characters in text of users never reach the terminal. The program continues when the reader of
//! its output has ended. All output therefore goes through this module or the log.

use std::io::{IsTerminal as _, Write as _, stderr, stdout};

use clinch_server::internal::log;
use clinch_types::text;
use unicode_width::UnicodeWidthStr as _;

use super::exit::Outcome;

/// Writes text to stdout. It is no error when the reader of the output has ended, as in `clinch shards | head`.
pub fn print(lines: &str) -> Outcome {
    log::flush();
    let mut out = stdout().lock();
    let lines = text::visible_but(lines, |c| matches!(c, '\n' | '\t'));
    match writeln!(out, "{lines}").and_then(|()| out.flush()) {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Prints a result as JSON, or as text for people.
pub(crate) fn print_as(is_json: bool, json: &serde_json::Value, text: &str) -> Outcome {
    match is_json {
        true => print(&json.to_string()),
        false => print(text),
    }
}

/// Like [`print`], but ignores every error, for commands that continue to run.
pub(crate) fn announce(lines: &str) {
    let _ = print(lines);
}

/// Writes text to stderr, behind the lines of the log so far. Errors are ignored.
pub fn say(lines: &str) {
    log::flush();
    let lines = text::visible_but(lines, |c| matches!(c, '\n' | '\t'));
    let _ = writeln!(stderr().lock(), "{lines}");
}

/// Asks a question on stderr. Returns whether the next line of stdin says yes.
pub(crate) fn is_confirmed(question: &str) -> Outcome<bool> {
    say(&format!("{question} Type yes to go on:"));
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    Ok(matches!(&*answer.trim().to_lowercase(), "y" | "yes"))
}

/// Formats rows as a table. Columns of numbers are aligned to the right. Line breaks in cells are escaped.
pub fn table(head: &[&str], rows: &[Vec<String>]) -> String {
    let shown = |row: &Vec<String>| row.iter().map(|cell| text::visible(cell).into_owned()).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(shown).collect();
    let width = |column: usize| {
        let cells = rows
            .iter()
            .filter_map(|row| row.get(column))
            .map(|cell| cell.width());
        cells.chain([head[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let right = |column: usize| {
        let mut cells = rows.iter().filter_map(|row| row.get(column)).peekable();
        cells.peek().is_some() && cells.all(|cell| cell == "-" || cell.bytes().all(|b| b.is_ascii_digit()))
    };
    let rights: Vec<bool> = (0..head.len()).map(right).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut line = String::new();
        for ((cell, &width), &right) in cells.zip(&widths).zip(&rights) {
            let gap = " ".repeat(width.saturating_sub(cell.width()));
            let (before, after) = if right {
                (gap.as_str(), "")
            } else {
                ("", gap.as_str())
            };
            line.push_str(before);
            line.push_str(cell);
            line.push_str(after);
            line.push_str("  ");
        }
        line.truncate(line.trim_end().len());
        line
    };
    let mut lines = vec![line(&mut head.iter().copied())];
    lines.extend(rows.iter().map(|row| line(&mut row.iter().map(String::as_str))));
    lines.join("\n")
}

/// A number with commas between its thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Shows progress on stderr: in place on a terminal, otherwise as lines.
pub struct Progress {
    in_place: bool,
    /// Length of the current progress line, in columns.
    shown: usize,
}

impl Progress {
    /// Shows nothing yet.
    pub fn new() -> Self {
        Self {
            in_place: stderr().is_terminal(),
            shown: 0,
        }
    }

    /// Whether updates replace each other, so that frequent ones are welcome.
    pub fn is_live(&self) -> bool {
        self.in_place
    }

    /// Shows a state. On a terminal the next one replaces it.
    pub fn update(&mut self, text: &str) {
        if self.in_place {
            self.erase();
            let _ = write!(stderr().lock(), "{text}");
            self.shown = text.width();
        } else {
            say(text);
        }
    }

    /// Writes a permanent line.
    pub fn line(&mut self, text: &str) {
        self.erase();
        say(text);
    }

    fn erase(&mut self) {
        if self.shown > 0 {
            let _ = write!(stderr().lock(), "\r{}\r", " ".repeat(self.shown));
            self.shown = 0;
        }
    }
}

impl Default for Progress {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.erase();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_align_numbers_to_the_right_and_end_without_blanks() {
        let rows = vec![vec!["1".into(), "up".into()], vec!["10".into(), "down".into()]];
        assert_eq!(
            table(&["NODE", "STATE"], &rows),
            "NODE  STATE\n   1  up\n  10  down"
        );
        assert_eq!(table(&["NODE", "STATE"], &[]), "NODE  STATE");
        let rows = [vec!["x\u{1b}[2J\ny\u{202e}".into(), "up".into()]];
        assert_eq!(
            table(&["KEY", "STATE"], &rows),
            "KEY                  STATE\nx\\u001b[2J\\ny\\u202e  up"
        );
    }

    #[test]
    fn tables_count_the_columns_of_wide_and_combined_characters() {
        let rows = ["東京", "e\u{301}"].map(|key| vec![key.to_owned(), "up".into()]);
        assert_eq!(
            table(&["KEY", "STATE"], &rows),
            "KEY   STATE\n東京  up\ne\u{301}     up"
        );
    }

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
    }
}
