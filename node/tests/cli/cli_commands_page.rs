//! Generates the flag tables of `docs/reference/commands.md` from the help of the program. With `UPDATE_REFERENCE` set, it writes the page.

use std::collections::BTreeMap;

use crate::cli_support::stdout_of;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
const HEADING: &str = "\n### `clinch ";
const TABLE: &str = "\n| flag | default | meaning |\n|---|---|---|\n";

/// The short help of each command from `path` down that does something itself.
fn add_commands(path: &[&str], helps: &mut BTreeMap<String, String>) {
    let help = stdout_of(&[path, &["-h"]].concat());
    let lists = help
        .split("\n\n")
        .skip(2)
        .take_while(|part| !part.starts_with("Options:") && !part.starts_with("Arguments:"));
    let below = Vec::from_iter(
        lists
            .flat_map(|list| list.lines().skip(1))
            .filter_map(|line| line.split_whitespace().next()),
    );
    for name in below.iter().filter(|name| **name != "help") {
        add_commands(&[path, &[name]].concat(), helps);
    }
    if below.is_empty() || !rows(&help).is_empty() {
        helps.insert(path.join(" "), help);
    }
}

/// Marks flags and variables as code, and escapes what a table would misread.
fn markdown(text: &str) -> String {
    let word = |word: &str| {
        let bare = word.trim_end_matches([',', ';', '.', ':']);
        match bare.starts_with('-') || bare.contains(['_', '*', '/', '=', '<', '>']) {
            true => format!("`{bare}`{}", &word[bare.len()..]),
            false => word.to_owned(),
        }
    };
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => Vec::from_iter(part.split(' ').map(word)).join(" "),
        _ => format!("`{part}`"),
    });
    String::from_iter(parts).replace('|', "\\|")
}

/// A row for each flag.
fn rows(help: &str) -> Vec<String> {
    let part = |title| {
        help.split("\n\n")
            .find_map(|part| part.strip_prefix(title))
            .unwrap()
    };
    let usage = Vec::from_iter(part("Usage:").split_whitespace());
    // Beside long flags, clap puts each text on the next line.
    let options = part("Options:\n").replace("\n          ", "  ");
    let row = |line: &str| {
        let (flag, text) = line
            .trim()
            .split_once("  ")
            .unwrap_or_else(|| panic!("{line} has no help"));
        let mut text = text.trim().to_owned();
        let mut take = |name: &str| {
            let (before, rest) = text.split_once(&format!(" [{name}: "))?;
            let (value, after) = rest.split_once(']')?;
            let value = value.to_owned();
            text = format!("{before}{after}");
            Some(value)
        };
        let default = take("default").map(|value| {
            if value.contains(' ') {
                markdown(&value)
            } else {
                format!("`{value}`")
            }
        });
        let more = [
            ("possible values", "One of"),
            ("env", "Environment"),
            ("aliases", "Alias"),
            ("alias", "Alias"),
        ]
        .map(|(name, title)| {
            take(name)
                .map(|value| format!(". {title}: `{}`", value.replace(", ", "`, `")))
                .unwrap_or_default()
        });
        let required = usage
            .contains(&flag.split(' ').next().unwrap())
            .then(|| "required".to_owned());
        let flag = flag.replace(['<', '>'], "").replace('|', "\\|");
        format!(
            "| `{flag}` | {} | {}{} |\n",
            default.or(required).unwrap_or_default(),
            markdown(&text),
            more.concat()
        )
        .replace("|  |", "| |")
    };
    options
        .lines()
        .filter(|line| !line.contains("-h, --help") && !line.contains("-V, --version"))
        .map(row)
        .collect()
}

/// Replaces the table of a section, or adds one below its first paragraph.
fn with_table(section: &str, rows: &[String]) -> String {
    let end_of_block = |from: usize| {
        section[from..]
            .find("\n\n")
            .map_or(section.len(), |at| from + at + 1)
    };
    let (from, to) = section
        .find(TABLE)
        .map_or((end_of_block(0), end_of_block(0)), |at| (at, end_of_block(at)));
    [
        &section[..from],
        if rows.is_empty() { "" } else { TABLE },
        &rows.concat(),
        &section[to..],
    ]
    .concat()
}

/// The table of a command lacks the gateway flags if its text links to them.
fn section_of(text: &str, help: &str, shared: &[String]) -> String {
    let mut rows = rows(help);
    if text.contains("(#gateway-flags)") {
        rows.retain(|row| !shared.contains(row));
    }
    HEADING.to_owned() + &with_table(text, &rows)
}

#[test]
fn commands_page_is_generated_from_the_help() {
    let (page, mut helps) = (std::fs::read_to_string(PAGE).unwrap(), BTreeMap::new());
    add_commands(&[], &mut helps);
    let (shared, mut sections) = (rows(&helps["reload"]), page.split(HEADING));
    let mut new = with_table(sections.next().unwrap(), &shared);
    for section in sections {
        // The arguments follow the command, in capital letters or in brackets.
        let words = section.split('`').next().unwrap().split(' ');
        let command = Vec::from_iter(words.take_while(|word| word.starts_with(char::is_lowercase))).join(" ");
        new += &match helps.remove(&command) {
            Some(help) => section_of(section, &help, &shared),
            None if command == "typescript" && !cfg!(feature = "typescript") => format!("{HEADING}{section}"),
            None if command == "openapi" && !cfg!(feature = "openapi") => format!("{HEADING}{section}"),
            None => panic!("the program has no command `{command}`"),
        };
    }
    for (command, help) in helps {
        let link = if rows(&help).contains(&shared[0]) {
            " It takes the [gateway flags](#gateway-flags)."
        } else {
            ""
        };
        new += &section_of(
            &format!("{command}`\n{}.{link}\n", help.lines().next().unwrap()),
            &help,
            &shared,
        );
    }
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        return std::fs::write(PAGE, new).unwrap();
    }
    let first = page.lines().zip(new.lines()).find(|(old, new)| old != new);
    assert!(
        page == new,
        "the page is outdated: run this test with UPDATE_REFERENCE=1\n{first:#?}"
    );
}
