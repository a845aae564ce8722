//! What the packages that Clinch depends on may be: their licences, names and sources, by the rules of `deny.toml`.
//!
//! `cargo deny` reads the same file and checks the same. This needs no installation, and takes a moment.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::{Context, Result};
use serde_json::Value as Json;
use spdx::{Expression, LicenseReq};
use toml::{Table, Value};

/// The rules of `deny.toml` that are checked here.
#[derive(Debug, Default)]
struct Rules {
    licences: BTreeSet<String>,
    /// A package and a licence that it alone may have.
    exceptions: BTreeSet<(String, String)>,
    /// Packages that must not be used, and why.
    banned: Vec<(String, String)>,
}

fn texts(value: Option<&Value>) -> impl Iterator<Item = String> {
    let values = value.and_then(Value::as_array).into_iter().flatten();
    values.filter_map(|value| value.as_str().map(str::to_owned))
}

impl Rules {
    fn of(file: &Table) -> Self {
        let section = |name: &str| file.get(name).and_then(Value::as_table);
        let list = |section: Option<&Table>, name: &str| {
            let entries = section.and_then(|section| section.get(name)?.as_array().cloned());
            entries.unwrap_or_default()
        };
        let text = |entry: &Value, name: &str| {
            entry
                .get(name)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let licences = section("licenses");
        let exceptions = list(licences, "exceptions");
        let exceptions = exceptions.iter().flat_map(|entry| {
            let package = text(entry, "crate");
            texts(entry.get("allow")).map(move |licence| (package.clone(), licence))
        });
        let banned = list(section("bans"), "deny");
        Self {
            licences: texts(licences.and_then(|section| section.get("allow"))).collect(),
            exceptions: exceptions.collect(),
            banned: banned
                .iter()
                .map(|entry| (text(entry, "crate"), text(entry, "reason")))
                .collect(),
        }
    }

    /// What is wrong with a package, as `cargo metadata` describes it.
    fn problem(&self, package: &Json) -> Option<String> {
        let text = |name: &str| package[name].as_str();
        let name = text("name").unwrap_or("a package without a name");
        if let Some((_, reason)) = self.banned.iter().find(|(banned, _)| banned == name) {
            return Some(format!("{name} must not be used: {reason}"));
        }
        // Ours have no source.
        let source = text("source")?;
        if !source.starts_with("registry+") && !source.starts_with("sparse+") {
            return Some(format!(
                "{name} comes from {source}: only packages of the registry are allowed"
            ));
        }
        let Some(licence) = text("license") else {
            return Some(format!("{name} names no licence"));
        };
        let expression = match Expression::parse_mode(licence, spdx::ParseMode::LAX) {
            Ok(expression) => expression,
            Err(error) => {
                return Some(format!(
                    "{name}: the licence {licence:?} cannot be read: {}",
                    error.reason
                ));
            }
        };
        let is_allowed = |wanted: &LicenseReq| {
            let wanted = wanted.license.to_string();
            self.licences.contains(&wanted) || self.exceptions.contains(&(name.to_owned(), wanted))
        };
        if expression.evaluate(is_allowed) {
            None
        } else {
            Some(format!(
                "{name} has the licence {licence}, which deny.toml does not allow"
            ))
        }
    }
}

/// Prints what is wrong with the packages; whether nothing is.
pub(crate) fn run(root: &Path) -> Result<bool> {
    let file = std::fs::read_to_string(root.join("deny.toml")).context("cannot read deny.toml")?;
    let rules = Rules::of(&file.parse().context("deny.toml is not TOML")?);
    let listed = crate::run::metadata(root)?;
    let packages = listed["packages"]
        .as_array()
        .context("cargo metadata has no packages")?;
    let problems: Vec<String> = packages
        .iter()
        .filter_map(|package| rules.problem(package))
        .chain(crate::pins::problems(packages))
        .collect();
    for problem in &problems {
        println!("error: {problem}");
    }
    println!("{} packages, {} problems", packages.len(), problems.len());
    Ok(problems.is_empty())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problem(name: &str, source: &str, licence: &str) -> Option<String> {
        let rules = "
            [licenses]
            allow = ['MIT', 'Apache-2.0']
            exceptions = [{ crate = 'special', allow = ['NCSA'] }]
            [bans]
            deny = [{ crate = 'openssl', reason = 'TLS is rustls' }]";
        let rules = Rules::of(&rules.parse().unwrap());
        rules.problem(&json!({ "name": name, "source": source, "license": licence }))
    }

    #[test]
    fn a_licence_that_is_not_allowed_is_found_and_a_choice_is_enough() {
        let source = "registry+somewhere";
        for fine in [
            "MIT",
            "MIT OR GPL-3.0",
            "MIT/Apache-2.0",
            "(MIT AND Apache-2.0) OR LGPL-2.1",
        ] {
            assert_eq!(problem("a", source, fine), None, "{fine}");
        }
        for wrong in ["GPL-3.0", "MIT AND GPL-3.0", "NCSA", "my own"] {
            let said = problem("a", source, wrong).expect(wrong);
            assert!(said.starts_with("a") && said.contains(wrong), "{said}");
        }
        assert_eq!(problem("special", source, "MIT AND NCSA"), None);
    }

    #[test]
    fn banned_packages_and_other_sources_are_found() {
        let banned = problem("openssl", "registry+somewhere", "MIT");
        assert_eq!(banned.as_deref(), Some("openssl must not be used: TLS is rustls"));
        assert!(problem("a", "git+somewhere", "MIT").is_some_and(|said| said.contains("git+somewhere")));
    }
}
