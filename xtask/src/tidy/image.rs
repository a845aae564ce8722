//! The build context of the container image has every file of the repository.
//!
//! That is more than a build reads, and so covers what macros include and what build scripts open.
//! Not here: building the image (`.ci/image`).

use super::Finding;

pub(super) const IGNORE_FILE: &str = "deploy/containers/Dockerfile.dockerignore";

/// Applies Docker's rules: a pattern begins at the root, and the last one that matches a file or one of its folders decides.
pub(super) fn check(patterns: &str, files: &[String]) -> Vec<Finding> {
    let finding = |line, message| Finding {
        path: IGNORE_FILE.to_owned(),
        line,
        message,
    };
    let mut rules = Vec::new();
    for (line, text) in (1..)
        .zip(patterns.lines().map(str::trim))
        .filter(|(_, text)| !text.starts_with('#'))
    {
        let parts = text.trim_start_matches('!').split('/');
        let parts: Vec<_> = parts.filter(|part| !matches!(*part, "" | ".")).collect();
        let is_unknown =
            |part: &&str| *part != "**" && (part.matches('*').count() > 1 || part.contains(['?', '[', '\\']));
        if parts.iter().any(is_unknown) {
            return vec![finding(
                line,
                "this check knows only `**`, and one `*` in a name: write a simpler pattern".to_owned(),
            )];
        }
        if !parts.is_empty() {
            rules.push((line, !text.starts_with('!'), parts));
        }
    }
    let dropped = files.iter().filter_map(|file| {
        let path: Vec<_> = file.split('/').collect();
        let (line, drops, _) = rules.iter().rfind(|(_, _, pattern)| covers(pattern, &path))?;
        drops.then(|| {
            finding(
                *line,
                format!("drops {file} from the build context: add an exception with `!`"),
            )
        })
    });
    dropped.collect()
}

fn covers(pattern: &[&str], path: &[&str]) -> bool {
    match (pattern, path) {
        ([], _) => true,
        (_, []) => false,
        (["**", rest @ ..], [_, below @ ..]) => covers(rest, path) || covers(pattern, below),
        ([part, rest @ ..], [name, below @ ..]) => {
            let fits = |(start, end)| name.strip_prefix(start).is_some_and(|name| name.ends_with(end));
            part.split_once('*').map_or(part == name, fits) && covers(rest, below)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_that_drops_a_file_of_the_repository_is_found() {
        let files = ["a/src/target/mod.rs", "a/README.md"].map(str::to_owned);
        for (patterns, lines) in [
            ("# a\n\ntarget\n*.md", &[][..]),
            ("**/target\n**/*.md", &[1, 2]),
            ("**/target\n!a/src/target", &[]),
            ("!a/src/target\n/a/*/target/", &[2]),
            ("[b]", &[1]),
        ] {
            let found: Vec<_> = check(patterns, &files)
                .iter()
                .map(|finding| finding.line)
                .collect();
            assert_eq!(found, lines, "{patterns}");
        }
    }
}
