//! The order of the folders of `node/server/src`: a folder imports only those below it, and no file lies beside the folders.
//! Also the macros with which the server and the commands log.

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
    let Some(inside) = path.strip_prefix(ROOT).filter(|inside| *inside != "lib.rs") else {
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

/// The macros of `tracing` take their target from the name of the crate, where released filters do not find it.
pub(super) fn check_log_targets(path: &str, text: &str) -> Vec<Finding> {
    if !path.starts_with(ROOT) && !path.starts_with("node/cli/src/") {
        return Vec::new();
    }
    let is_level = |rest| ["error", "warn", "info", "debug", "trace"].contains(&first_word(rest));
    let lines = text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.contains("target: "));
    lines
        .filter(|(_, line)| line.split("tracing::").skip(1).any(is_level))
        .map(|(at, _)| Finding {
            path: path.to_owned(),
            line: at + 1,
            message: format!(
                "logs with a target outside of `clinch::`: use the macros of {ROOT}telemetry/events.rs"
            ),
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
    fn macros_of_tracing_need_a_target_in_the_server() {
        let text = "tracing::warn!(a);\ncrate::warn!(a);\ntracing::info!(target: AUDIT, a);\n";
        assert_eq!(check_log_targets("node/server/src/rpc/mod.rs", text).len(), 1);
        assert_eq!(check_log_targets("storage/src/lib.rs", text), []);
    }

    #[test]
    fn a_file_outside_the_known_folders_is_refused() {
        assert_eq!(check("node/server/src/backup.rs", "").len(), 1);
        assert_eq!(check("node/server/src/lib.rs", "use crate::node;"), []);
    }
}
