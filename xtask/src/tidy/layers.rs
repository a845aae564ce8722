//! The order of the folders of `node/server/src`: a folder imports only those below it, and no file lies beside the folders.

use super::Finding;

const ROOT: &str = "node/server/src/";
/// From the top to the bottom.
const FOLDERS: [&str; 13] = [
    "simulate",
    "node",
    "api",
    "images",
    "replicas",
    "rpc",
    "control",
    "driver",
    "health",
    "memory",
    "config",
    "telemetry",
    "platform",
];

/// Checks the place of a file, and the paths of the form `crate::FOLDER` in its code.
pub(super) fn check(path: &str, text: &str) -> Vec<Finding> {
    let Some(inside) = path
        .strip_prefix(ROOT)
        .filter(|inside| *inside != "lib.rs")
    else {
        return Vec::new();
    };
    let finding = |line, message| Finding {
        path: path.to_owned(),
        line,
        message,
    };
    let level_of = |name: &str| FOLDERS.iter().position(|folder| *folder == name);
    let Some(level) = inside.split('/').next().and_then(level_of) else {
        let message = format!(
            "is in none of the folders {}: move it, or add its folder in {}",
            FOLDERS.join(", "),
            file!()
        );
        return vec![finding(0, message)];
    };
    let code = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim_start().starts_with("//"));
    let used = code.flat_map(|(at, line)| {
        line.split("crate::")
            .skip(1)
            .map(move |rest| (at, first_word(rest)))
    });
    used.filter(|(_, name)| level_of(name).is_some_and(|other| other < level))
        .map(|(at, name)| {
            let own = FOLDERS[level];
            finding(
                at + 1,
                format!("`{own}` uses `{name}`, which is above it: move what both need to `{own}` or below"),
            )
        })
        .collect()
}

fn first_word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .next()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_may_use_only_the_folders_below_it() {
        let text = "//! See [`crate::node`].\nuse crate::driver::Owners;\nuse crate::api::NodeBackend;\n";
        let findings = check("node/server/src/rpc/mod.rs", text);
        assert_eq!(
            findings.iter().map(|finding| finding.line).collect::<Vec<_>>(),
            [3]
        );
        assert_eq!(check("node/server/src/node/mod.rs", text), []);
    }

    #[test]
    fn a_file_outside_the_known_folders_is_refused() {
        assert_eq!(check("node/server/src/backup.rs", "").len(), 1);
        assert_eq!(check("node/server/src/lib.rs", "use crate::node;"), []);
    }
}
