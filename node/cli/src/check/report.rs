//! The findings of a check: grouped by type and cause, each with some examples and its remedy.
//!
//! Invariant: the size of a report does not grow with the number of actors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use clinch_shard::stored::StoredActor;
use clinch_types::text::visible;
use serde::Serialize;
use serde_json::{Value, json};

use crate::terminal::grouped;

/// Actors that are named for each finding.
const EXAMPLES_MAX: usize = 3;
/// Findings of one kind for one type. Further causes are counted in one more.
const CAUSES_MAX: usize = 32;
/// Characters that are kept of what was found. It may quote a stored value.
const FOUND_MAX: usize = 400;
/// The code of the only finding that is no fault of the program.
const UNCHECKED_DATABASE: &str = "unchecked-database";
/// What no check reads.
const NEVER_READ: &str =
    "never checked: KV entries, items of collections, queue messages, pending sends and TypeScript actors";

/// What this program would misread of one actor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Problem {
    NoCode,
    Damaged,
    /// The versions of the state and of the code.
    TooNew(u32, u32),
    Undecodable(String),
    /// The path of the field, and whether changes of that state would fail.
    UnknownField(String, bool),
    UnknownAction(String),
    Misfit(String),
    /// The action, and what it ignores.
    IgnoresArguments(String, String),
    /// Why the run of a workflow would be parked.
    Parks(String),
    /// Why the SQL migrations do not fit the database.
    Migration(String),
    UncheckedDatabase(String),
}

impl Problem {
    /// Its code, what was found, and the remedy.
    fn described(&self, name: &str) -> (&'static str, String, String) {
        match self {
            Self::NoCode => (
                "no-code",
                "this program has no such type, so these actors could not be called".into(),
                format!(
                    "register the type. If it was renamed, keep its name: `#[clinch::actor(name = {name:?})]`. If it is gone, \
                     destroy its actors"
                ),
            ),
            Self::Damaged => (
                "damaged-state",
                "the stored state is damaged".into(),
                "replace it with `clinch actors state --replace`, or destroy the actor".into(),
            ),
            Self::TooNew(stored, ours) => (
                "newer-state",
                format!("the state has version {stored}, and this program has version {ours}"),
                format!("deploy a build that has `version = {stored}` and reads that shape"),
            ),
            Self::Undecodable(cause) => (
                "unreadable-state",
                format!("the state does not decode: {cause}"),
                "give a new field `#[serde(default)]`. For other changes, raise `version` and read the old shape in `migrate`".into(),
            ),
            Self::UnknownField(path, refuses) => {
                let effect = if *refuses { "changes of the state may fail" } else { "writes would keep it" };
                let field = path.rsplit('.').next().unwrap_or(path);
                (
                    "skipped-fields",
                    format!("the field `{path}` of the state is unknown, and {effect}"),
                    format!(
                        "if it was renamed, add `#[serde(alias = {field:?})]`. To remove it, raise `version`, or declare it as \
                         `#[serde(default, skip_serializing)] {field}: serde::de::IgnoredAny`"
                    ),
                )
            }
            Self::UnknownAction(action) => (
                "unknown-action",
                format!("a schedule would not fire: there is no `&mut self` action {action:?}"),
                format!("if it was renamed, add `#[action(alias = {action:?})]`. Otherwise keep it until its schedules are gone"),
            ),
            Self::Misfit(cause) => (
                "unreadable-arguments",
                format!("a schedule would not fire: {cause}"),
                "make a new argument an `Option` and put it last, or keep the old action and add another one".into(),
            ),
            Self::IgnoresArguments(action, what) => (
                "skipped-arguments",
                format!("a schedule of {action:?} would fire without {what}"),
                "keep arguments until their schedules are gone, and give a renamed field `#[serde(alias)]`".into(),
            ),
            Self::Migration(why) => (
                "sql-migration",
                format!("the actor would not wake: {why}"),
                "keep each migration that has run, with its text. If a new one fails, correct it or the rows before you deploy".into(),
            ),
            Self::UncheckedDatabase(why) => (
                UNCHECKED_DATABASE,
                format!("the migrations were not tried on the database: {why}"),
                "check again when the cause is gone".into(),
            ),
            Self::Parks(why) => (
                "parked-run",
                format!("a run would be parked: {why}"),
                "if the code has changed, keep what unfinished runs have recorded. For a new operation, raise `#[workflow(version = ..)]` and test \
                 `w.version()`. For a removed one, write `w.removed(name)`. A run that \
                 is parked already is reported until it continues or is discarded"
                    .into(),
            ),
        }
    }

    /// Whether its text may quote stored values, which differ from actor to actor.
    fn quotes_values(&self) -> bool {
        matches!(self, Self::Undecodable(_) | Self::Misfit(_) | Self::Migration(_))
    }
}

/// An actor that has a problem.
#[derive(Debug, Serialize)]
pub(super) struct Example {
    pub(super) namespace: String,
    pub(super) key: String,
    pub(super) id: String,
}

impl Example {
    pub(super) fn of(actor: &StoredActor) -> Self {
        Self {
            namespace: actor.namespace.clone(),
            key: actor.key.clone(),
            id: actor.id.to_string(),
        }
    }
}

#[derive(Debug, Serialize)]
struct Finding {
    name: String,
    code: &'static str,
    found: String,
    remedy: String,
    /// The number of actors that have it.
    actors: u64,
    examples: Vec<Example>,
    /// The id of the last of them. The problems of an actor follow each other.
    #[serde(skip)]
    last: String,
}

/// The result of a check.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) actors: u64,
    pub(super) schedules: u64,
    /// The TypeScript types that have actors.
    pub(super) unread: BTreeSet<String>,
    /// By type and code, and then by cause.
    findings: BTreeMap<(String, &'static str), BTreeMap<String, Finding>>,
}

impl Report {
    /// Notes a problem of an actor of the type `name`.
    pub(super) fn add(&mut self, name: &str, problem: &Problem, example: Example) {
        let (code, found, remedy) = problem.described(name);
        let mut cause = match problem.quotes_values() {
            true => without_values(&found),
            false => found.clone(),
        };
        let mut found: String = found.chars().take(FOUND_MAX).collect();
        let causes = self.findings.entry((name.to_owned(), code)).or_default();
        if causes.len() >= CAUSES_MAX && !causes.contains_key(&cause) {
            (cause, found) = ("~".to_owned(), format!("further causes, such as: {found}"));
        }
        let finding = causes.entry(cause).or_insert_with(|| Finding {
            name: name.to_owned(),
            code,
            found,
            remedy,
            actors: 0,
            examples: Vec::new(),
            last: String::new(),
        });
        if finding.last != example.id {
            finding.last.clone_from(&example.id);
            finding.actors += 1;
            if finding.examples.len() < EXAMPLES_MAX {
                finding.examples.push(example);
            }
        }
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.findings.values().flat_map(BTreeMap::values)
    }

    /// What is stored and could not be checked, with the remedy.
    fn unchecked(&self) -> Option<String> {
        let names = Vec::from_iter(self.unread.iter().map(String::as_str)).join(", ");
        (!self.unread.is_empty()).then(|| {
            format!(
                "the TypeScript actors of {names}, because only a runner has their code. Test that code with a restored backup, \
                 and pass --rust-only"
            )
        })
    }

    /// Why the check has failed, if it has.
    pub(super) fn failure(&self) -> Option<String> {
        let is_complete = self.unread.is_empty() && self.findings.is_empty();
        match self
            .findings()
            .filter(|finding| finding.code != UNCHECKED_DATABASE)
            .count()
        {
            0 => (!is_complete).then(|| "the check is not complete".to_owned()),
            findings => Some(format!(
                "this program would misread stored data: {}",
                counted(findings as u64, "finding")
            )),
        }
    }

    pub(super) fn as_json(&self) -> Value {
        json!({
            "ok": self.failure().is_none(),
            "actors": self.actors,
            "schedules": self.schedules,
            "findings": self.findings().collect::<Vec<_>>(),
            "unchecked": self.unchecked(),
        })
    }

    pub(super) fn as_text(&self) -> String {
        let mut out = String::new();
        for finding in self.findings() {
            let (name, found) = (visible(&finding.name), visible(&finding.found));
            let _ = writeln!(out, "{name}, {}: {found}", counted(finding.actors, "actor"));
            for Example { namespace, key, id } in &finding.examples {
                let (key, namespace, id) = (visible(key), visible(namespace), visible(id));
                let _ = writeln!(out, "  key {key} in namespace {namespace}, id {id}");
            }
            let _ = writeln!(out, "  remedy: {}\n", visible(&finding.remedy));
        }
        let (actors, schedules) = (counted(self.actors, "actor"), counted(self.schedules, "schedule"));
        let _ = match self.unchecked() {
            Some(unchecked) => writeln!(out, "not checked: {}", visible(&unchecked)),
            None => writeln!(out, "{NEVER_READ}"),
        };
        out + &match self.failure().is_none() {
            true => format!("checked {actors} and {schedules}: this program reads all of them"),
            false => format!("checked {actors} and {schedules}"),
        }
    }
}

fn counted(number: u64, what: &str) -> String {
    format!("{} {what}{}", grouped(number), if number == 1 { "" } else { "s" })
}

/// The beginning of a cause, without the texts and numbers that it quotes.
fn without_values(cause: &str) -> String {
    let cause = cause.replace("\\\\", "").replace("\\\"", "");
    let unquoted = cause.split('"').step_by(2).flat_map(|part| part.split('`'));
    let words = unquoted.filter(|part| part.parse::<f64>().is_err() && part.parse::<bool>().is_err());
    words.flat_map(str::chars).take(FOUND_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn example(number: usize) -> Example {
        Example {
            namespace: "default".into(),
            key: format!("k\u{1b}{number}"),
            id: number.to_string(),
        }
    }

    #[test]
    fn report_does_not_approve_types_that_were_not_read() {
        let mut report = Report::default();
        assert!(report.failure().is_none() && report.as_json()["unchecked"].is_null());
        report.unread.insert("cart".to_owned());
        let text = report.as_text();
        assert!(
            text.contains("TypeScript actors of cart") && !text.contains("reads all"),
            "{text}"
        );
        assert!(report.failure().is_some() && report.as_json()["unchecked"].is_string());
    }

    #[test]
    fn report_groups_causes_that_differ_in_values_and_stays_small() {
        let mut report = Report::default();
        for number in 0..1000 {
            let cause = format!("in `a`: invalid type: integer `-{number}`, string \"x\\\"{number}\"");
            report.add("user", &Problem::Undecodable(cause), example(number));
            for _ in 0..2 {
                report.add(
                    "user",
                    &Problem::UnknownField(format!("f{number}"), false),
                    example(number),
                );
            }
        }
        let actors: Vec<u64> = report.findings().map(|finding| finding.actors).collect();
        assert_eq!(actors[CAUSES_MAX - 1..], [1, 1000 - CAUSES_MAX as u64, 1000]);
        assert!(
            report
                .findings()
                .all(|finding| finding.examples.len() <= EXAMPLES_MAX)
        );
        assert!(!report.as_text().contains('\u{1b}'));
    }
}
