//! Keeps the knowledge of released formats in one place each: the markers inside calls, and the numbers of data layouts.
//!
//! Tests and comments may name both.

use super::Finding;

const WIRE: &str = "crates/types/src/wire/";
const MARKERS: [&str; 5] = [
    "\":trusted",
    "$sends",
    " [key: ",
    "has the id of the sender",
    "a call that cannot be read",
];
/// 0xff also ends ranges of keys and items of CBOR, so it counts only beside one of these words.
const BESIDE_CAUSE_MARKER: [&str; 2] = ["params", "cause"];

/// The code that raises and stores the layout itself.
const KNOW_LAYOUTS: [&str; 3] = [
    "crates/types/src/layout.rs",
    "membership/src/layout.rs",
    "storage/src/layout.rs",
];

/// Finds the lines of the product that know a marker or a layout number.
pub(super) fn check(path: &str, text: &str) -> Vec<Finding> {
    let is_product = path.contains("/src/") && !path.starts_with("xtask/") && !path.contains("tests");
    if !is_product || !path.ends_with(".rs") {
        return Vec::new();
    }
    let lines = (1..).zip(text.lines().take_while(|line| *line != "mod tests {"));
    let findings = lines.filter_map(|(line, code)| {
        let message = if code.trim_start().starts_with("//") {
            return None;
        } else if has_marker(code) && !path.starts_with(WIRE) {
            format!("only {WIRE} may know this marker: use the field or variant that it stands for")
        } else if checks_layout(code) && !KNOW_LAYOUTS.contains(&path) {
            format!(
                "compare with a constant of {}, not with a layout number",
                KNOW_LAYOUTS[0]
            )
        } else {
            return None;
        };
        Some(Finding {
            path: path.to_owned(),
            line,
            message,
        })
    });
    findings.collect()
}

fn has_marker(code: &str) -> bool {
    let code = code.to_ascii_lowercase();
    MARKERS.iter().any(|marker| code.contains(marker))
        || code.contains("0xff") && BESIDE_CAUSE_MARKER.iter().any(|word| code.contains(word))
}

/// Whether the line has a name such as `has_layout_8`, or compares a layout with a number.
fn checks_layout(code: &str) -> bool {
    if !code.contains("layout") {
        return false;
    }
    let names_number = |digit| {
        ["<", "<=", ">", ">=", "=="]
            .iter()
            .any(|sign| code.contains(&format!("{digit} {sign} layout")))
            || code.contains("has_layout(") && code.contains(&format!("{digit})"))
    };
    ('0'..='9').any(names_number)
        || code.split("layout").skip(1).any(|after| {
            let rest = after.trim_start_matches("()");
            let mut operands = ["_", " >= ", " > ", " <= ", " < ", " == ", " != "]
                .into_iter()
                .filter_map(|sign| rest.strip_prefix(sign));
            after.starts_with("() >")
                || after.starts_with("() <")
                || operands.any(|operand| operand.starts_with(|c: char| c.is_ascii_digit()))
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FEATURE: &str = "crates/shard/src/feature.rs";

    #[test]
    fn markers_and_layout_numbers_are_found_outside_their_modules() {
        let (wire, table) = ("crates/types/src/wire/request.rs", KNOW_LAYOUTS[0]);
        for (code, home) in [
            ("name == \":trusted\"", wire),
            ("name == \"$sends\"", wire),
            ("text.ends_with(\" [key: first]\")", wire),
            ("params.first() == Some(&0xff)", wire),
            ("const CAUSE: u8 = 0xFF;", wire),
            ("state.has_layout_9()", table),
            ("state.layout() >= NEWEST", table),
            ("if layout == 7 {", table),
            ("if 7 <= layout {", table),
            ("has_layout(&cluster, 7)", table),
        ] {
            let found = [FEATURE, home, "crates/shard/tests/a.rs"].map(|path| check(path, code).len());
            assert_eq!(found, [1, 0, 0], "{code}");
        }
    }

    #[test]
    fn comments_messages_and_unit_tests_may_name_formats() {
        let text = "// $sends\nkey.push(0xff);\nrefuse(\"needs layout 7\");\nmod tests {\nhas_layout_8()";
        assert_eq!(check(FEATURE, text), []);
    }
}
