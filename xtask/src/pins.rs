//! Versions that work with our lock file, but may break a program that depends on Clinch and has a lock file of its own.
//!
//! A *companion* of a crate is one of its dependencies whose name begins with its own, as `openraft-rt` of `openraft`. They are released
//! together, and only the same versions are tested together. So an exact pin of a crate needs exact pins of its companions.
//! Not here: building such a program with the newest versions of the registry (`.ci/dependents`).

use std::collections::BTreeSet;

use serde_json::Value as Json;

fn text<'a>(value: &'a Json, member: &str) -> &'a str {
    value[member].as_str().unwrap_or_default()
}

/// The name of each dependency that users of a package get too, and whether it is pinned exactly.
fn dependencies(package: &Json) -> impl Iterator<Item = (&str, bool)> {
    let all = package["dependencies"].as_array().into_iter().flatten();
    all.filter(|dependency| dependency["kind"] != "dev")
        .map(|dependency| (text(dependency, "name"), text(dependency, "req").starts_with('=')))
}

/// The pre-releases and the companions without a pin among the packages of `cargo metadata`.
pub(crate) fn problems(packages: &[Json]) -> Vec<String> {
    let (ours, others): (Vec<_>, Vec<_>) = packages.iter().partition(|package| package["source"].is_null());
    // A pin in a test or a tool does not reach users.
    let product = ours.into_iter().filter(|package| package["publish"].is_null());
    let pinned: BTreeSet<&str> = product
        .flat_map(dependencies)
        .filter_map(|(name, is_exact)| is_exact.then_some(name))
        .collect();
    let is_used = |name: &str| others.iter().any(|package| package["name"] == name);
    let mut problems = Vec::new();
    for package in &others {
        let (name, version) = (text(package, "name"), text(package, "version"));
        if version
            .split('+')
            .next()
            .is_some_and(|number| number.contains('-'))
        {
            problems.push(format!(
                "{name} {version} is a pre-release: use a released version"
            ));
        }
        for (other, is_exact) in dependencies(package).filter(|_| pinned.contains(name)) {
            if other.starts_with(name) && is_used(other) && !is_exact && !pinned.contains(other) {
                problems.push(format!(
                    "{name} is pinned exactly, but accepts later versions of {other}: pin that too, in a crate that depends on {name}"
                ));
            }
        }
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn problems_with(version: &str, second: &Json) -> Vec<String> {
        let needs = |name: &str| json!({ "name": name, "req": "^1" });
        problems(&[
            json!({ "name": "clinch", "dependencies": [{ "name": "raft", "req": "=1.0.0" }, second] }),
            json!({ "name": "xtask", "publish": [], "dependencies": [{ "name": "raft-rt", "req": "=1.0.0" }] }),
            json!({ "name": "raft", "version": version, "source": "registry",
                    "dependencies": [needs("raft-rt"), needs("raft-unused"), needs("toml")] }),
            json!({ "name": "raft-rt", "version": "1.0.0", "source": "registry" }),
            json!({ "name": "toml", "version": "1.0.0+spec-1.1", "source": "registry" }),
        ])
    }

    #[test]
    fn pre_releases_and_companions_without_a_pin_are_found() {
        let pin = json!({ "name": "raft-rt", "req": "=1.0.0" });
        assert_eq!(problems_with("1.0.0", &pin), [""; 0]);
        assert!(problems_with("1.0.0-alpha.3", &pin)[0].contains("raft 1.0.0-alpha.3 is a pre-release"));
        for no_pin in [
            json!({ "name": "raft-rt", "req": "^1" }),
            json!({ "name": "raft-rt", "req": "=1.0.0", "kind": "dev" }),
        ] {
            assert!(problems_with("1.0.0", &no_pin)[0].contains("later versions of raft-rt"));
        }
    }
}
