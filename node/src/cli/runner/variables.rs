//! The variables that give a runner its preload, and that keep Rivet's engine from starting.
//!
//! They reach the runtime also through scripts and package managers.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;

// Linux allows 128 KiB for one variable. The rest is for the user's own options.
const _: () = assert!(clinch_runner::PRELOAD.len() / 3 * 4 < 120 << 10);

/// As a URL a module needs no file, which another user could replace.
fn url_of(module: &str) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(module);
    format!("data:text/javascript;base64,{encoded}")
}

/// Makes Node.js, Bun and Deno load the preload.
pub(super) fn add_preload(command: &mut Command) {
    // The name keeps the URL out of stack traces.
    let preload = url_of(&format!(
        "{}//# sourceURL=clinch-preload.mjs",
        clinch_runner::PRELOAD
    ));
    let (import, last) = match may_run_deno(command) {
        // Deno obeys only `--require`, where Node.js takes no URL. Node.js stops reading at a word that is no option, and the variable
        // has no room for a second copy.
        true => (
            url_of(r"await import(/data:\S+/.exec(process.env.BUN_OPTIONS)[0])"),
            format!(" deno --require {preload}"),
        ),
        false => (preload.clone(), String::new()),
    };
    for (name, first, last) in [
        ("NODE_OPTIONS", format!("--import={import}"), &*last),
        ("BUN_OPTIONS", format!("--preload={preload}"), ""),
    ] {
        let inherited = std::env::var_os(name).unwrap_or_default();
        // One `clinch runner` may start another.
        if !inherited.to_string_lossy().contains(&preload) {
            let parts: [OsString; 3] = [format!("{first} ").into(), inherited, last.into()];
            command.env(name, OsString::from_iter(parts));
        }
    }
}

/// Whether the command, or a script of the package in this folder, has the word `deno`.
fn may_run_deno(command: &Command) -> bool {
    let package = std::fs::read("package.json").unwrap_or_default();
    let package: serde_json::Value = serde_json::from_slice(&package).unwrap_or_default();
    let words = command.get_args().chain([command.get_program()]);
    words
        .map(|word| word.to_string_lossy().into_owned())
        .chain([package["scripts"].to_string()])
        .any(|text| {
            text.split(|c: char| !c.is_alphanumeric())
                .any(|word| word == "deno")
        })
}

/// RivetKit 2.3.19 starts Rivet's engine if an endpoint on this machine does not answer, and has no switch against that. So it gets
/// a program that does nothing. The path must exist.
pub(super) fn forbid_other_engine(command: &mut Command) {
    let idle = ["/usr/bin/true", "/bin/true"]
        .into_iter()
        .find(|path| Path::new(path).exists());
    for name in ["RIVET_ENGINE_BINARY", "RIVET_ENGINE_BINARY_PATH"] {
        command.env(name, idle.unwrap_or("/dev/null"));
    }
    command
        .env("RIVET_RUN_SERVICES", "0")
        .env_remove("RIVET_RUN_ENGINE");
}
