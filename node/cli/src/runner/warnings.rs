//! What `clinch runner` says about a command or a variable that will break a later deploy.

use std::ffi::OsStr;
use std::path::Path;

/// These run a script through a shell, which may exit on SIGTERM without passing it on.
const PACKAGE_MANAGERS: [&str; 5] = ["npm", "npx", "pnpm", "pnpx", "yarn"];
const VERSION_VARIABLES: [&str; 3] = [
    "RIVET_ENVOY_VERSION",
    "RIVET_NODE_VERSION",
    "RIVET_RUNNER_VERSION",
];

/// The warning for a program.
pub(super) fn of_program(program: &OsStr) -> Option<String> {
    let name = Path::new(program).file_name().unwrap_or_default();
    let manager = PACKAGE_MANAGERS.into_iter().find(|known| name == *known)?;
    Some(format!(
        "{manager} may not pass SIGTERM on to your program, whose actors then get no graceful shutdown. Start the program \
         directly, as in `clinch runner -- node server.mjs`"
    ))
}

/// Why the version that `variable` reads is refused. RivetKit takes only its first digits, and 32 bits of those.
pub(super) fn wrong_version(variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    VERSION_VARIABLES.into_iter().find_map(|name| {
        let (version, max) = (variable(name)?, u32::MAX);
        (!version.is_empty() && version.trim().parse::<u32>().is_err()).then(|| {
            format!(
                "{name} is {version:?}, so a later build could rank lower. Use a whole number up to {max}, such as that of `date +%s`"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runner_warns_of_a_package_manager() {
        assert_eq!(of_program("node".as_ref()), None);
        assert!(
            of_program("/usr/bin/npm".as_ref())
                .is_some_and(|warning| warning.starts_with("npm may not pass SIGTERM"))
        );
    }

    #[test]
    fn runner_refuses_a_version_that_is_no_number_of_32_bits() {
        let is_refused = |version: &str| {
            wrong_version(|name| (name == "RIVET_ENVOY_VERSION").then(|| version.to_owned())).is_some()
        };
        for version in ["", "0", "4294967295"] {
            assert!(!is_refused(version), "{version}");
        }
        for version in ["1.4.2", "v3", "9d212a0e", "-1", "20270102081500"] {
            assert!(is_refused(version), "{version}");
        }
    }
}
