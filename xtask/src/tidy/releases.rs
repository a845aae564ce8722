//! The manual describes the present: only the changelog and the pages on upgrading name a past release or the number of a data layout.
//!
//! Code blocks and the names of files may show a version. "An earlier release" names none, and is needed to explain compatibility.

use super::{CHANGELOG, Finding};

const OLDER_RELEASES: &str = "docs/reference/releases.md";
const EXEMPT: [&str; 4] = [
    CHANGELOG,
    "docs/guide/upgrading.md",
    OLDER_RELEASES,
    // A measurement names the build that was measured.
    "bench/results/README.md",
];

/// The versions and commits in the headings of the changelog.
pub(super) fn names(changelog: &str) -> Vec<&str> {
    let is_version = |word: &str| word.contains('.') && word.split('.').all(is_number);
    let is_commit = |word: &str| word.len() >= 7 && word.chars().all(|c| c.is_ascii_hexdigit());
    let headings = changelog.lines().filter(|line| line.starts_with("## "));
    headings
        .flat_map(words)
        .map(bare)
        .filter(|word| is_version(word) || is_commit(word))
        .collect()
}

/// Finds each release or layout that a page names, also across the end of a line. `released` comes from [`names`].
pub(super) fn check(path: &str, text: &str, released: &[&str]) -> Vec<Finding> {
    if !path.ends_with(".md") || EXEMPT.contains(&path) {
        return Vec::new();
    }
    let mut findings = Vec::new();
    let mut before = String::new();
    for (line, content) in prose(text) {
        for word in words(content) {
            if let Some(name) = named(&before, bare(word), released) {
                findings.push(Finding {
                    path: path.to_owned(),
                    line,
                    message: format!(
                        "names {name:?}: describe the present, or move this to {OLDER_RELEASES}"
                    ),
                });
            }
            before = word.to_lowercase();
        }
    }
    findings
}

/// The name that ends with `word`. The word before it keeps its punctuation, so no name spans two sentences.
fn named(before: &str, word: &str, released: &[&str]) -> Option<String> {
    match before {
        "layout" | "layouts" if is_number(word) => Some(format!("{before} {word}")),
        "first" | "second" | "third" if word == "release" => Some(format!("{before} {word}")),
        _ => released.contains(&word).then(|| word.to_owned()),
    }
}

/// The lines outside code blocks, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Splits at white space and at the marks of Markdown.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|c: char| c.is_whitespace() || "`*[]()'\"".contains(c))
        .filter(|word| !word.is_empty())
}

fn bare(word: &str) -> &str {
    word.trim_end_matches(|c: char| c.is_ascii_punctuation())
}

fn is_number(word: &str) -> bool {
    word.parse::<u32>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The line and the name of each finding.
    fn found(path: &str, text: &str) -> Vec<String> {
        let shown =
            |finding: &Finding| format!("{} {}", finding.line, finding.message.split('"').nth(1).unwrap());
        check(path, text, &["0.1.1", "e0019ae"])
            .iter()
            .map(shown)
            .collect()
    }

    #[test]
    fn names_come_from_the_headings_of_releases() {
        let changelog = "## [Unreleased]\nThis will be 0.1.2.\n### RivetKit 3.0.0\n\
                         ## 0.1.1: commit `e0019ae`, 2026-12-31\n## 0.1.0, first release: commit `cba1c21`\n";
        assert_eq!(names(changelog), ["0.1.1", "e0019ae", "0.1.0", "cba1c21"]);
    }

    #[test]
    fn releases_and_layouts_are_found_with_their_line() {
        for (text, expected) in [
            ("Fine.\nNodes before 0.1.1.", "2 0.1.1"),
            ("as `e0019ae` did", "1 e0019ae"),
            ("**Layout 6** is a note", "1 layout 6"),
            ("With [layout 8](a.md), a send", "1 layout 8"),
            ("data layouts\n  2 to 8", "2 layouts 2"),
            ("of the first release.", "1 first release"),
            ("```\ncode\n```\n0.1.1's files", "4 0.1.1"),
        ] {
            assert_eq!(found("docs/guide/sends.md", text), [expected], "{text}");
        }
    }

    #[test]
    fn other_numbers_file_names_and_code_are_left_alone() {
        for text in [
            "10.0.1.1, 0.1.10 and RivetKit 2.2.1",
            "`clinch-0.1.1.tgz`",
            "1. Raise the layout.\n2. Take a backup.",
            "| `layout` | 2 |",
            "an earlier release",
            "1. Run:\n   ```console\n   version 0.1.1\n   ```",
        ] {
            assert_eq!(found("README.md", text), [""; 0], "{text}");
        }
    }

    #[test]
    fn pages_on_upgrading_and_source_files_may_name_the_past() {
        for path in ["CHANGELOG.md", "docs/guide/upgrading.md", "storage/src/layout.rs"] {
            assert_eq!(found(path, "0.1.1 has layout 7"), [""; 0], "{path}");
        }
    }
}
