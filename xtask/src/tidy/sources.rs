//! Rules for Rust files under `src`: their first line, their length, and types whose fields must stay private. The length also
//! holds for JavaScript and TypeScript.

use super::Finding;

/// Maximum lines of a file. A longer file has more than one purpose.
const LINES_MAX: usize = 800;
/// Number of lines above which a file is listed as a note.
const LINES_NOTE: usize = 400;

/// Structs that connect parts. If other code could reach their fields, each part could change all others.
const CLOSED: &[(&str, &str)] = &[("crates/shard/src/shard/mod.rs", "pub struct Shard {")];

/// The preload, which is made of modules that have the limit, and a link to it.
const GENERATED: [&str; 2] = [
    "crates/runner/preload/durable.mjs",
    "bench/src/compare/durable.mjs",
];

fn is_source(path: &str) -> bool {
    path.ends_with(".rs") && path.split('/').any(|part| part == "src")
}

fn is_script(path: &str) -> bool {
    let endings = [".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".tsx"];
    endings.iter().any(|ending| path.ends_with(ending)) && !GENERATED.contains(&path)
}

/// A file starts with a description and does not exceed the maximum length.
pub(super) fn check(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    if !is_source(path) && !is_script(path) {
        return findings;
    }
    if is_source(path) && !text.starts_with("//!") {
        findings.push(Finding {
            path: path.to_owned(),
            line: 1,
            message: "does not start with `//!`: what the file is for, its invariant, what is not here"
                .to_owned(),
        });
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        findings.push(Finding {
            path: path.to_owned(),
            line: 0,
            message: format!("has {lines} lines, at most {LINES_MAX} are allowed: split it by what it does"),
        });
    }
    findings.extend(visible_fields(path, text));
    findings
}

/// A struct of [`CLOSED`] has no visible field.
fn visible_fields(path: &str, text: &str) -> Vec<Finding> {
    let finding = |line: usize, message: String| Finding {
        path: path.to_owned(),
        line,
        message,
    };
    let closed = CLOSED.iter().filter(|(file, _)| *file == path);
    closed
        .flat_map(|(_, head)| {
            let mut lines = text.lines().enumerate().skip_while(|(_, line)| line != head);
            if lines.next().is_none() {
                return vec![finding(
                    0,
                    format!("has no `{head}`: adjust `CLOSED` in {}", file!()),
                )];
            }
            let fields = lines.take_while(|(_, line)| *line != "}");
            let visible = fields.filter(|(_, line)| line.trim_start().starts_with("pub"));
            visible
                .map(|(at, line)| {
                    let field = line.trim();
                    finding(
                        at + 1,
                        format!("`{field}` is visible: add a method to the part that does it"),
                    )
                })
                .collect()
        })
        .collect()
}

/// A note for a file that approaches the limit.
pub(super) fn note(path: &str, text: &str) -> Option<Finding> {
    let lines = text.lines().count();
    (is_source(path) && lines > LINES_NOTE && lines <= LINES_MAX).then(|| Finding {
        path: path.to_owned(),
        line: 0,
        message: format!("has {lines} lines, aim below {LINES_NOTE}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(lines: usize) -> String {
        format!("//! Text.\n{}", "\n".repeat(lines - 1))
    }

    #[test]
    fn a_file_may_have_800_lines_and_is_mentioned_from_401() {
        let path = "node/server/src/driver/mod.rs";
        assert_eq!((check(path, &file(400)), note(path, &file(400))), (vec![], None));
        assert!(check(path, &file(401)).is_empty() && note(path, &file(401)).is_some());
        assert!(check(path, &file(800)).is_empty());
        let long = check(path, &file(801));
        assert_eq!(long.len(), 1);
        assert!(
            long[0].message.contains("has 801 lines, at most 800"),
            "{}",
            long[0]
        );
        assert!(
            check("node/tests/long.rs", &file(900)).is_empty(),
            "tests are not under src"
        );
    }

    #[test]
    fn javascript_may_have_800_lines_unless_it_is_generated() {
        let path = "crates/runner/preload/src/gate.mjs";
        assert_eq!(check(path, &"\n".repeat(800)), []);
        assert_eq!(check(path, &"\n".repeat(801)).len(), 1);
        assert_eq!(check(GENERATED[0], &"\n".repeat(801)), []);
    }

    #[test]
    fn a_source_file_without_an_introduction_is_found() {
        let findings = check("crates/types/src/lib.rs", "use std::fmt;\n");
        assert_eq!((findings.len(), findings[0].line), (1, 1));
        assert!(check("crates/types/README.md", "text\n").is_empty());
    }

    #[test]
    fn a_visible_field_of_the_shard_is_found() {
        let path = "crates/shard/src/shard/mod.rs";
        let shard = |field: &str| {
            format!("//! Text.\npub struct Shard {{\n    calls: Calls,\n    {field}\n}}\npub fn f() {{}}\n")
        };
        assert_eq!(check(path, &shard("actors: Actors,")), vec![]);
        for field in ["pub actors: Actors,", "pub(crate) actors: Actors,"] {
            let findings = check(path, &shard(field));
            assert_eq!((findings.len(), findings[0].line), (1, 4), "{field}");
        }
        assert_eq!(check(path, "//! Text.\n").len(), 1, "the struct has moved");
        assert_eq!(check("crates/shard/src/calls.rs", "//! Text.\n"), vec![]);
    }
}
