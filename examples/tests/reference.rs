//! The references of actor options, hooks and error codes agree with the code.
//!
//! Not here: the HTTP status of each error, which a unit test of the gateway compares.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const ACTORS: &str = include_str!("../../docs/reference/actors.md");
const ERRORS: &str = include_str!("../../docs/reference/errors.md");

/// Routers and runners handle these, so no caller gets them.
const INTERNAL: [&str; 2] = ["guard.elsewhere", "runner.replaced"];

fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let rest = text.split_once(start).expect(start).1;
    rest.split_once(end).map_or(rest, |(part, _)| part)
}

/// The names in the first column of all tables.
fn names(page: &str) -> BTreeSet<&str> {
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `"));
    rows.filter_map(|row| row.split(['`', '(']).next()).collect()
}

fn is_in_name(c: char) -> bool {
    c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_'
}

#[test]
fn actors_page_and_rustdoc_have_all_options_and_hooks_of_the_macro() {
    let rustdoc = include_str!("../../crates/macros/src/lib.rs").replace("/// ", "");
    for (title, source, list) in [
        (
            "| option |",
            include_str!("../../crates/macros/src/attr.rs"),
            "const KNOWN",
        ),
        (
            "| hook |",
            include_str!("../../crates/macros/src/method.rs"),
            "const HOOKS",
        ),
    ] {
        let table = between(ACTORS, title, "\n\n");
        let known = between(between(source, list, ";\n"), "=", ";").split(|c| !is_in_name(c));
        assert_eq!(names(table), known.filter(|name| !name.is_empty()).collect());
        assert!(rustdoc.contains(table), "the macro has another table {title}");
    }
}

#[test]
fn actors_page_has_the_default_of_each_option() {
    let defaults = format!("{:#?}", clinch::ActorOptions::default());
    let fields: Vec<_> = defaults
        .lines()
        .filter_map(|line| line.trim().split_once(": "))
        .collect();
    assert!(fields.len() >= 20, "{defaults}");
    for (name, value) in fields {
        let value = match value {
            "Some(" => between(&defaults, &format!("{name}: Some("), ",").trim(),
            _ => value.trim_end_matches(','),
        };
        let expected = match (value, value.parse::<u64>()) {
            ("false", _) => "off".to_owned(),
            ("None", _) => "the caller's".to_owned(),
            (_, Ok(bytes)) if bytes % (1 << 30) == 0 => format!("{}GiB", bytes >> 30),
            (_, Ok(bytes)) if bytes % (1 << 20) == 0 => format!("{}MiB", bytes >> 20),
            _ => value.to_lowercase(),
        };
        let shown = between(ACTORS, &format!("| `{name}` | "), " |");
        assert_eq!(shown.trim_matches(['`', '"']), expected, "{name}");
    }
}

/// Adds the source files below `path`, without their tests and without white space.
fn add_sources(path: PathBuf, sources: &mut Vec<(PathBuf, String)>) {
    if path.is_dir() {
        for entry in std::fs::read_dir(path).expect("a folder") {
            add_sources(entry.expect("an entry").path(), sources);
        }
    } else if path.extension().is_some_and(|end| end == "rs") && !path.to_string_lossy().ends_with("tests.rs")
    {
        let text = std::fs::read_to_string(&path).expect("a source file");
        let code = between(&text, "", "mod tests {");
        sources.push((path, code.split_whitespace().collect()));
    }
}

/// The value of a string literal, or of the nearest constant with this name.
fn value_of<'a>(argument: &'a str, file: &Path, sources: &'a [(PathBuf, String)]) -> Option<&'a str> {
    let value = if argument.starts_with('"') {
        argument.trim_matches('"')
    } else {
        let start = format!("const{}:&str=\"", argument.rsplit(':').next()?);
        let is_shared = argument.contains("group::") || argument.contains("code::");
        let (_, text) = sources
            .iter()
            .filter(|(path, text)| {
                (!is_shared || path.ends_with("types/src/error.rs")) && text.contains(&start)
            })
            .max_by_key(|(path, _)| path.iter().zip(file).take_while(|(a, b)| a == b).count())?;
        between(text, &start, "\"")
    };
    value.chars().all(is_in_name).then_some(value)
}

#[test]
fn errors_page_has_each_error_that_the_code_constructs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut sources = Vec::new();
    for package in ["node", "node/cli", "node/example-actors", "node/server"] {
        add_sources(root.join(package).join("src"), &mut sources);
    }
    for name in ["actor", "client", "gateway", "runner", "shard", "sql", "types"] {
        add_sources(root.join("crates").join(name).join("src"), &mut sources);
    }
    let mut constructed = BTreeSet::new();
    for (file, text) in &sources {
        let text = text
            .replace("Self::new(", "Error::new(")
            .replace("::guard(", "Error::new(\"guard\",")
            .replace("query_error(\"", "Error::new(\"guard\",\"query_");
        for call in text.split("Error::new(").skip(1) {
            let mut values = call
                .split(',')
                .map_while(|argument| value_of(argument, file, &sources));
            if let Some(group) = values.next().filter(|group| *group != "user")
                && let Some(code) = values.next()
            {
                constructed.insert(format!("{group}.{code}"));
            }
        }
    }
    assert!(constructed.len() > 100, "{constructed:?}");

    let mut listed = names(ERRORS);
    listed.extend(INTERNAL);
    let missing: Vec<_> = constructed
        .iter()
        .filter(|error| !listed.remove(error.as_str()))
        .collect();
    // The remaining codes reach their constructor in a variable, or are the reason of a close.
    listed.retain(|error| {
        let (code, reason) = (format!("\"{}\"", between(error, ".", " ")), format!("\"{error}"));
        *error != "user.*"
            && !sources
                .iter()
                .any(|(_, text)| text.contains(&code) || text.contains(&reason))
    });
    assert!(
        missing.is_empty() && listed.is_empty(),
        "only the code has {missing:?}, only the page {listed:?}"
    );
}

#[test]
fn code_of_each_guide_is_compiled() {
    let guides = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/guide");
    for guide in std::fs::read_dir(guides).expect("the guides").flatten() {
        let name = guide.file_name().to_string_lossy().into_owned();
        let included = include_str!("../src/lib.rs").contains(&format!("guide/{name}"));
        let is_guide = name.ends_with(".md") && name != "README.md";
        assert!(included || !is_guide, "{name} is not compiled");
    }
}
