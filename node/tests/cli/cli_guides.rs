//! The settings, variables and commands that the documents show are accepted.

use std::collections::BTreeSet;
use std::path::Path;

use crate::cli_support::nodes::Nodes;
use crate::cli_support::{run, stdout_of, text};

/// The code in the README and the guides: the text between backticks, and the commands of console blocks.
fn shown() -> BTreeSet<String> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let guides = ["docs/guide", "docs/repair"]
        .into_iter()
        .flat_map(|folder| std::fs::read_dir(root.join(folder)).unwrap())
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "md"));
    let others = [
        "README.md",
        "docs/protocol.md",
        "docs/limits.md",
        "docs/performance.md",
        "docs/reference/access.md",
        "docs/reference/backups.md",
        "docs/reference/calls.md",
        "docs/reference/changes.md",
        "docs/reference/deployment.md",
        "docs/reference/images.md",
        "docs/reference/keys.md",
        "docs/reference/messages.md",
        "docs/reference/nodes.md",
        "docs/reference/regions.md",
        "docs/reference/releases.md",
        "docs/reference/runners.md",
        "docs/reference/sql.md",
        "docs/reference/state.md",
        "docs/reference/storage.md",
        "docs/reference/tools.md",
        "docs/reference/workflows.md",
    ]
    .map(|page| root.join(page));
    let mut shown = BTreeSet::new();
    for page in guides.chain(others) {
        let page = std::fs::read_to_string(page).unwrap();
        for prose in page.split("```").step_by(2) {
            shown.extend(
                prose
                    .split('`')
                    .skip(1)
                    .step_by(2)
                    .map(|code| code.replace('\n', " ")),
            );
        }
        shown.extend(
            page.lines()
                .filter_map(|line| line.trim_start().strip_prefix("$ "))
                .map(str::to_owned),
        );
    }
    shown
}

#[test]
fn every_setting_of_the_guides_exists_with_its_variable_and_takes_the_value_that_is_shown() {
    let nodes = Nodes::new();
    let check = |settings: &str| {
        let file = nodes.configure(2, settings);
        stdout_of(&["config", "check", "--json", file.to_str().unwrap()])
    };
    let all: serde_json::Value = serde_json::from_str(&check("")).unwrap();
    let help = stdout_of(&["start", "--help"]);
    let mut checked = 0;
    for code in shown() {
        let (name, value) = code
            .split_once(" = ")
            .map_or((&*code, None), |(name, value)| (name, Some(value)));
        let is_name = name.chars().all(|c| c.is_ascii_lowercase() || ".-".contains(c));
        let setting = match name.split_once('.') {
            Some((section, setting)) if is_name && all[section].is_object() => all[section].get(setting),
            None if value.is_some() && all.get(name).is_some() => all.get(name),
            _ => continue,
        };
        assert!(setting.is_some(), "there is no setting {name}");
        let variable = format!("CLINCH_{}", name.to_uppercase().replace(['.', '-'], "_"));
        assert!(help.split_whitespace().any(|word| word == variable), "{variable}");
        // Capital letters stand for a value of the reader.
        if value.is_some_and(|value| !value.contains(|c: char| c.is_ascii_uppercase())) {
            check(&code);
        }
        checked += 1;
    }
    assert!(checked > 20, "{checked} settings");
}

#[test]
fn every_command_of_the_guides_has_the_flags_and_takes_the_values_that_are_shown() {
    let shown = shown();
    let commands = shown.iter().filter_map(|code| code.strip_prefix("clinch "));
    assert!(commands.clone().count() > 30);
    for command in commands {
        // These flags would take the `--help` below for their value.
        let quoted = ["--sql", "--args"].into_iter().find_map(|flag| {
            let (before, rest) = command.split_once(&format!(" {flag} '"))?;
            Some((before, [flag, rest.split_once('\'')?.0]))
        });
        let words = quoted
            .map_or(command, |(before, _)| before)
            .split_whitespace()
            .chain(quoted.into_iter().flat_map(|(_, words)| words))
            .take_while(|word| !matches!(*word, "#" | "|" | ">" | "--"))
            // A quoted value with blanks.
            .take_while(|word| word.matches('\'').count() != 1);
        let is_given = |word: &&str| !word.chars().all(|c| c.is_ascii_uppercase() || "….".contains(c));
        // The words before `--help` are checked, and nothing is run.
        let args: Vec<&str> = words.take_while(is_given).chain(["--help"]).collect();
        let output = run(&args);
        let said = text(&output.stderr);
        assert!(
            output.status.success() || said.contains("a value is required"),
            "clinch {command}: {said}"
        );
    }
}
