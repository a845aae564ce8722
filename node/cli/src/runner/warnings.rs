//! What `clinch runner` says about a command or a variable that will break a later deploy.
//!
//! Invariant: nothing here refuses a start.

use std::ffi::OsStr;
use std::path::Path;

/// These run a script through a shell, which may exit on SIGTERM without passing it on.
const PACKAGE_MANAGERS: [&str; 5] = ["npm", "npx", "pnpm", "pnpx", "yarn"];
const VERSION_VARIABLES: [&str; 3] = [
    "RIVET_ENVOY_VERSION",
    "RIVET_NODE_VERSION",
    "RIVET_RUNNER_VERSION",
];

/// The warnings for a program, and for the variables that `variable` reads.
pub(super) fn of_runner(program: &OsStr, variable: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let name = Path::new(program).file_name().unwrap_or_default();
    let manager = PACKAGE_MANAGERS.into_iter().find(|known| name == *known);
    let signal = manager.map(|manager| {
        format!(
            "{manager} may not pass SIGTERM on to your program, whose actors then get no graceful shutdown. Start the program \
             directly, as in `clinch runner -- node server.mjs`"
        )
    });
    let versions = VERSION_VARIABLES.into_iter().filter_map(|name| {
        let (version, max) = (variable(name)?.trim().parse::<u128>().ok()?, u32::MAX);
        (version > max.into()).then(|| {
            format!(
                "{name} is {version}, but RivetKit keeps only 32 bits of it, so a later build can rank lower. Use a number up to \
                 {max}, such as that of `date +%s`"
            )
        })
    });
    signal.into_iter().chain(versions).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warnings(program: &str, version: &str) -> String {
        let variable = |name: &str| (name == "RIVET_ENVOY_VERSION").then(|| version.to_owned());
        of_runner(program.as_ref(), variable).concat()
    }

    #[test]
    fn runner_warns_of_a_package_manager_and_of_a_version_above_32_bits() {
        assert_eq!(warnings("node", "4294967295"), "");
        assert!(warnings("/usr/bin/npm", "1").starts_with("npm may not pass SIGTERM"));
        assert!(warnings("node", "20270102081500").starts_with("RIVET_ENVOY_VERSION is 20270102081500, but"));
    }
}
