//! Makes a program fail that starts a runner after it has lost the preload.
//!
//! The program gets a value of [`VARIABLE`] that RivetKit refuses, and quotes, when a registry starts. Only the preload hides it.

use std::process::Command;

const VARIABLE: &str = "RIVETKIT_RUNTIME_MODE";
/// The preload knows it by its first word.
const VALUE: &str = "clinch: this runner has lost the preload, because NODE_OPTIONS or BUN_OPTIONS was replaced. Keep the inherited \
    value in the script or .npmrc, as in NODE_OPTIONS=\"--your-option $NODE_OPTIONS\", or start the program directly, as in \
    clinch runner -- node server.mjs";

/// Sets the variable if the command gets the preload, unless the user has a value for it.
pub(super) fn add(command: &mut Command, has_preload: bool) {
    // One `clinch runner` may start another.
    if std::env::var_os(VARIABLE).is_some_and(|given| given != VALUE) {
        return;
    }
    match has_preload && !is_in_a_file() {
        true => command.env(VARIABLE, VALUE),
        false => command.env_remove(VARIABLE),
    };
}

/// Bun and `node --env-file` read such a file before the preload runs, and would keep our value.
fn is_in_a_file() -> bool {
    let entries = std::fs::read_dir(".").into_iter().flatten().flatten();
    entries
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().contains(".env") && path.is_file())
        .any(|path| std::fs::read_to_string(path).is_ok_and(|text| text.contains(VARIABLE)))
}
